//! Stores the failure that a run is about, if its verdict has others too. The run's reports then open on that failure.

use std::path::Path;

use checker::history::Folder;
use checker::known::Target;

use crate::system::output;

pub const TARGET: &str = "target.json";

pub fn write_target(dir: &Path, target: &Target) -> anyhow::Result<()> {
    output::write_own(&dir.join(TARGET), &serde_json::to_vec_pretty(target)?)
}

pub fn read_target(folder: Folder<'_>) -> anyhow::Result<Option<Target>> {
    super::read_optional_json(folder, TARGET)
}
