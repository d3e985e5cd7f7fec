//! Stores the failure that a run is about, if its verdict has others too. The run's reports then open on that failure.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use checker::history::Folder;
use checker::known::Target;

use crate::system::output;

pub const TARGET: &str = "target.json";

pub fn write_target(dir: &Path, target: &Target) -> anyhow::Result<()> {
    output::write_own(&dir.join(TARGET), &serde_json::to_vec_pretty(target)?)
}

pub fn read_target(folder: Folder<'_>) -> anyhow::Result<Option<Target>> {
    match folder.read_text(TARGET) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => serde_json::from_str(&text.context(TARGET)?).context(TARGET),
    }
}
