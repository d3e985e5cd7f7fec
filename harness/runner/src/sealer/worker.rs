//! Checks sealed segments on a thread of its own, which reuses its memory from one segment to the next.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::{Context as _, bail};
use checker::history::Folder;
use checker::verdict::Verdict;
use tokio::sync::watch;

use super::LongRun;
use crate::judging;
use crate::judging::sealed::{self as files, SegmentStart};
use crate::system::output::write_own;

enum Status {
    /// The run may go on after this many segments.
    Passed(u32),
    /// A segment ends the run.
    Failed,
    Error(String),
}

pub(super) struct Worker {
    numbers: SyncSender<u32>,
    status: watch::Receiver<Status>,
}

impl Worker {
    pub(super) fn start(run: PathBuf, budget: u64, progress: Arc<LongRun>) -> anyhow::Result<Self> {
        let (numbers, sealed) = sync_channel(1);
        let (report, status) = watch::channel(Status::Passed(0));
        let check_all = move || {
            let mut first_unclean = None;
            for number in sealed {
                let checked = check(&run, number, budget, &mut first_unclean, &progress);
                report
                    .send_replace(checked.unwrap_or_else(|why| Status::Error(format!("{why:#}"))));
            }
        };
        let thread = std::thread::Builder::new().name("checker".into());
        thread.spawn(check_all)?;
        Ok(Self { numbers, status })
    }

    /// Starts to check a segment. The previous one must have passed.
    pub(super) fn check(&self, number: u32) {
        // If the thread has panicked, `has_passed` says so.
        let _ = self.numbers.send(number);
    }

    /// Waits until segment `number` has passed, or any has failed.
    pub(super) async fn has_passed(&self, number: u32) -> anyhow::Result<bool> {
        let mut status = self.status.clone();
        let status = status.wait_for(|now| !matches!(now, Status::Passed(last) if *last < number));
        match &*status.await.context("the check of a segment panicked")? {
            Status::Passed(_) => Ok(true),
            Status::Failed => Ok(false),
            Status::Error(why) => bail!("{why}"),
        }
    }
}

/// Checks a sealed segment as a run does, and returns whether the run goes on.
pub fn check_sealed(run: &Path, number: u32) -> anyhow::Result<bool> {
    let status = check(run, number, u64::MAX, &mut None, &LongRun::default())?;
    Ok(matches!(status, Status::Passed(_)))
}

/// `first_unclean` is the first segment that was inconclusive or had a known bug. Its records explain the run's verdict.
fn check(
    run: &Path,
    number: u32,
    budget: u64,
    first_unclean: &mut Option<u32>,
    progress: &LongRun,
) -> anyhow::Result<Status> {
    let dir = files::path(run, number);
    let checked = judging::judge_sealed(&dir, SegmentStart::read(Folder::Dir(&dir))?)?;
    let verdict = serde_json::to_vec_pretty(&checked.judgement)?;
    write_own(&dir.join("verdict.json"), &verdict)?;
    files::append_summary(run, &checked.summary)?;
    progress.add_checked(checked.summary.requests);
    let Some(next) = checked.next else {
        return Ok(Status::Failed);
    };
    next.write(run)?;
    if checked.summary.verdict != Verdict::Holds {
        first_unclean.get_or_insert(number);
    }
    files::prune(run, budget, *first_unclean)?;
    Ok(Status::Passed(number))
}
