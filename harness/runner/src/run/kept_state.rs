//! Repeats a run by restarting its kept crash state.
//!
//! Which known bug explains a state depends on what preceded it. So the new run directory gets the records of the run that
//! left the state, in which only the observation of crash states is new.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufWriter, Write as _};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use anyhow::Context as _;
use checker::history::archive::{HEAD_BYTES, is_tar, peek};
use checker::history::{
    CrashStates, FaultRecord, Folder, ObservationRecord, Record, StreamRecord as _, in_either_form,
};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::BoxFuture;
use scenarios::plan::Plan;

use super::progress::Progress;
use super::{Driven, RunOptions, record_cluster};
use crate::crash::{self, Focus, KEPT_STATE, KeptResult};
use crate::judging::sealed::{START, SUMMARIES, remove_if_present};
use crate::nemesis::Tally;
use crate::system::console::errln;
use crate::workload::admin::Admin;

/// [`KEPT_STATE`] as Prow names it. Depending on the download, it is still compressed or not.
const STATE_TAR: &str = "crash-state.tar";

/// The files of a run that are needed to judge its kept state. Each may also be compressed.
pub const KEPT_FILES: [&str; 7] = [
    STATE_TAR,
    "plan.toml",
    Record::NAME,
    FaultRecord::NAME,
    ObservationRecord::NAME,
    START,
    SUMMARIES,
];

/// Replaces the [`KEPT_FILES`] in `to` with those in `from`.
pub fn copy_kept_files(from: &Path, to: &Path) -> anyhow::Result<()> {
    for name in KEPT_FILES {
        remove_if_present(&in_either_form(to, name))?;
        let source = in_either_form(from, name);
        if source.is_file() {
            let mut copy = File::create(to.join(source.strip_prefix(from)?))?;
            io::copy(&mut File::open(&source)?, &mut copy)
                .with_context(|| format!("cannot copy {}", source.display()))?;
        }
    }
    restore_gzip(to).with_context(|| format!("cannot copy {STATE_TAR}"))
}

/// Turns a [`STATE_TAR`] in `dir` into the [`KEPT_STATE`].
fn restore_gzip(dir: &Path) -> io::Result<()> {
    let tar = dir.join(STATE_TAR);
    if !tar.exists() {
        return Ok(());
    }
    let (head, mut content) = peek(File::open(&tar)?, HEAD_BYTES)?;
    if !is_tar(&head) {
        return fs::rename(tar, dir.join(KEPT_STATE));
    }
    let mut archive = GzEncoder::new(File::create(dir.join(KEPT_STATE))?, Compression::fast());
    io::copy(&mut content, &mut archive)?;
    archive.finish()?;
    fs::remove_file(tar)
}

/// Starts the plan's binary on the state in `archive`, which another build may have left.
pub async fn restart_kept(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
    archive: &Path,
) -> anyhow::Result<Driven<KeptResult>> {
    let restart = async |admin: &Admin, _: &AtomicBool| restart_member(admin, archive).await;
    record_cluster(plan, options, progress, restart).await
}

fn restart_member<'a>(
    admin: &'a Admin,
    archive: &'a Path,
) -> BoxFuture<'a, anyhow::Result<KeptResult>> {
    Box::pin(crash::restart_kept(admin.cluster(), archive))
}

/// Returns `None` if the plan must run, because the focus is not on a kept state that still fails.
pub(super) async fn record(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
) -> anyhow::Result<Option<Driven<Tally>>> {
    let Some(Focus::Kept(archive)) = &options.controls.focus else {
        return Ok(None);
    };
    let has_records = |dir: &&Path| in_either_form(dir, ObservationRecord::NAME).is_file();
    let Some(original) = archive.parent().filter(has_records) else {
        return Ok(None);
    };
    let Driven {
        dir,
        operations,
        result,
    } = restart_kept(plan, options, progress, archive).await?;
    let KeptResult::FailsAsBefore(states) = result else {
        errln!("The kept crash state did not fail in the same way, so the plan runs again.");
        fs::remove_dir_all(&dir)?;
        return Ok(None);
    };
    copy_kept_files(original, &dir)?;
    write_observations(original, &dir, &states)?;
    Ok(Some(Driven {
        dir,
        operations,
        result: Tally::default(),
    }))
}

fn write_observations(original: &Path, dir: &Path, states: &CrashStates) -> anyhow::Result<()> {
    let name = ObservationRecord::NAME;
    remove_if_present(&in_either_form(dir, name))?;
    let mut output = BufWriter::new(File::create(dir.join(name))?);
    for line in Folder::Dir(original).open(name)?.lines() {
        let mut line = line?;
        if let Ok(ObservationRecord::CrashStates(earlier)) = serde_json::from_str(&line) {
            let mut states = Box::new(states.clone());
            states.strips = earlier.strips;
            line = serde_json::to_string(&ObservationRecord::CrashStates(states))?;
        }
        writeln!(output, "{line}")?;
    }
    Ok(output.flush()?)
}
