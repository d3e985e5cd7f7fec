//! Collects evidence that the test machine, not the store, made a member fail.

use std::path::Path;

use checker::history::{Exhaustion, MachineProblem, ObservationRecord};

use super::Host;
use crate::cluster::LogTail;

/// With less free space than this, etcd cannot create a WAL segment.
const FULL_BELOW_BYTES: u64 = 64_000_000;

pub(crate) fn free_bytes(path: &Path) -> nix::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(path)?;
    Ok(disk.blocks_available() * disk.fragment_size())
}

/// Looks for a machine problem in a process's log, which begins at offset `from`, and on the disk that holds it.
/// A member cannot log that the disk is full if its log is on that disk.
pub(in crate::cluster) fn find_problem(log: &Path, from: u64) -> Option<(MachineProblem, String)> {
    let mut logged = None;
    if let Ok(mut tail) = LogTail::open(log, from) {
        // An unreadable log is no evidence.
        let _ = tail.each_line(|line| {
            if logged.is_none() {
                let problem = MachineProblem::in_log_line(line);
                logged = problem.map(|problem| (problem, line.trim_end().to_owned()));
            }
        });
    }
    logged.or_else(|| {
        let free = free_bytes(log).ok()?;
        let evidence = format!("Its disk had {} KiB free.", free >> 10);
        (free < FULL_BELOW_BYTES).then_some((MachineProblem::DiskFull, evidence))
    })
}

impl Host {
    /// Records the machine problems of running members. Called when the cluster does not recover.
    pub(crate) async fn record_exhaustion(&self) -> anyhow::Result<()> {
        let mut processes = Vec::new();
        for (name, member) in &*self.roster.lock().await {
            if let Some(running) = member.running.as_ref().filter(|_| member.is_running()) {
                let log = (member.log(), running.log_from);
                processes.push((name.clone(), log, running.injected.clone()));
            }
        }
        for (member, (log, from), injected) in processes {
            if injected.had_injected_errors().await {
                continue;
            }
            if let Some((problem, evidence)) = find_problem(&log, from) {
                let recorder = &self.recorder;
                let exhausted = ObservationRecord::Exhausted(Exhaustion {
                    at: recorder.clock().now(),
                    member,
                    pid: injected.pid,
                    problem,
                    evidence,
                });
                recorder.observe(exhausted).await?;
            }
        }
        Ok(())
    }
}
