//! Bounds what members leave behind in a long run: logs, WAL and snapshot files, and removed members.
//!
//! Members keep their logs open, and the harness holds offsets into them. Old lines are therefore discarded by punching
//! a hole, which is removed once the members have stopped.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;

use anyhow::Context as _;
use nix::fcntl::{FallocateFlags, fallocate};
use scenarios::plan::{Action, Condition, Event, Plan, Step};

use super::member::{Life, Member};
use super::{Cluster, MEMBERS_DIR, SERVICES_DIR};
use crate::log_lines::open_log;

/// Members purge their files if the traffic is planned to last longer than this.
const KEEP_ALL_MS_MAX: u64 = 120_000;

/// The default flags, and their replacements in a long run. etcd reads every WAL file when it starts, so each file that
/// it keeps without need slows down its restarts.
const PURGING_FLAGS: [(&str, &str); 2] = [
    ("--max-wals=0", "--max-wals=1"),
    ("--max-snapshots=0", "--max-snapshots=5"),
];

/// Logs and removed members are kept for the segment that is being checked, and for the one before it.
const KEPT_SEGMENTS: usize = 2;

/// A log is not trimmed until this much of it can be discarded.
const DISCARDED_BYTES_MIN: u64 = 256 << 10;

/// A member's state at the latest boundaries.
#[derive(Default)]
pub(super) struct Retention {
    /// The length of its log at each boundary, oldest first.
    log_ends: [u64; KEPT_SEGMENTS],
    /// The number of healed boundaries since its removal.
    removed_for: usize,
}

pub(super) fn purges_files(plan: &Plan) -> bool {
    // The time of `gauntlet test` is only a timeout.
    plan.traffic.time_ms > KEEP_ALL_MS_MAX && !plan.external_clients
}

/// Replaces the defaults that keep all files. The plan's own flags come later, and so still take precedence.
pub(super) fn enable_purging(arguments: &mut [String]) {
    for (default, purging) in PURGING_FLAGS {
        if let Some(argument) = arguments.iter_mut().find(|argument| *argument == default) {
            purging.clone_into(argument);
        }
    }
}

impl Cluster {
    /// Discards what only older segments needed. Called once after each boundary.
    pub(crate) async fn discard_old_files(&self, plan: &Plan, healed: bool) -> anyhow::Result<()> {
        let keeps_process = plan.steps.iter().any(searches_log);
        let mut members = self.roster().lock().await;
        for member in members.values_mut() {
            member.trim_log(keeps_process);
            let is_gone = member.life() == Life::Removed && !member.is_running();
            member.retention.removed_for += usize::from(healed && is_gone);
        }
        let is_old = |(_, member): &(String, Member)| member.retention.removed_for > KEPT_SEGMENTS;
        let (old, kept) = std::mem::take(&mut *members).into_iter().partition(is_old);
        *members = kept;
        drop(members);
        for (name, member) in old {
            self.network().remove(&name);
            self.storage().remove(&name).await?;
            let removed = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(&member.dir));
            removed
                .await?
                .with_context(|| format!("cannot delete the files of {name}"))?;
        }
        Ok(())
    }
}

/// Whether the step may look for a line that a running process logged long ago.
fn searches_log(step: &Step) -> bool {
    let event = step.when.as_ref().map(|when| &when.event);
    matches!(event, Some(Event::Log { .. } | Event::NeedsSnapshot { .. }))
        || matches!(&step.action, Action::Expect(expect) if matches!(expect.condition, Condition::Log { .. }))
        || step.action == Action::WaitClusterVersion
}

impl Member {
    fn trim_log(&mut self, keeps_process: bool) {
        let ends = &mut self.retention.log_ends;
        let mut end = std::mem::replace(&mut ends[0], self.searched.offset);
        ends.rotate_left(1);
        if let Some(running) = self.running.as_ref().filter(|_| keeps_process) {
            end = end.min(running.log_from);
        }
        if end >= DISCARDED_BYTES_MIN {
            // On a file system without holes, the log stays whole.
            let _ = discard_start(&self.log(), end);
        }
    }
}

fn discard_start(log: &Path, end: u64) -> io::Result<()> {
    let file = File::options().write(true).open(log)?;
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    Ok(fallocate(&file, hole, 0, end.cast_signed())?)
}

/// Removes the holes from the logs of a run whose processes have stopped.
pub(crate) fn compact_logs(run: &Path) {
    let parents = [MEMBERS_DIR, SERVICES_DIR].map(|parent| run.join(parent).read_dir());
    for member in parents.into_iter().flatten().flatten().flatten() {
        // On a full disk, the log keeps its hole.
        let _ = compact_log(&member.path().join("log"));
    }
}

fn compact_log(log: &Path) -> io::Result<()> {
    let mut rest = open_log(log, 0)?;
    if rest.stream_position()? == 0 {
        return Ok(());
    }
    let copy = log.with_extension("tmp");
    File::create(&copy)
        .and_then(|mut copy| io::copy(&mut rest, &mut copy))
        .and_then(|_| std::fs::rename(&copy, log))
        .or_else(|_| std::fs::remove_file(&copy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_valid_until_a_trimmed_log_is_compacted() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        std::fs::write(&log, "old\n".repeat(5_000) + "kept\nlast\n").unwrap();
        discard_start(&log, 20_000).unwrap();
        let from = |offset| io::read_to_string(open_log(&log, offset).unwrap()).unwrap();
        assert_eq!(
            [4, 20_005, 20_010].map(from),
            ["kept\nlast\n", "last\n", ""]
        );
        compact_log(&log).unwrap();
        assert_eq!(std::fs::read_to_string(&log).unwrap(), "kept\nlast\n");
    }

    #[test]
    fn a_plan_can_still_keep_all_files() {
        let mut arguments = ["--max-wals=0", "--max-wals=0"].map(String::from);
        enable_purging(&mut arguments);
        assert_eq!(arguments, ["--max-wals=1", "--max-wals=0"]);
    }
}
