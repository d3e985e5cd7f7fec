//! Chooses the command that a run's result offers to reproduce it.
//!
//! A complete command names every binary that the plan executes, so it must not be built from a plan of unknown
//! origin. A plan that this process has executed is safe: the user has allowed all of it. Such plans are remembered
//! here, because hunts, comparisons and `shrink` write their reports later, from the run directory alone.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use reports::{Report, Story, artifact};
use scenarios::plan::Plan;

use crate::system::console::short_path;

/// The commands of the executed plans, without a run directory.
fn executed() -> MutexGuard<'static, BTreeSet<String>> {
    static EXECUTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    EXECUTED.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn note_executed(plan: &Plan) {
    executed().insert(reports::reproduce_trusted("", plan));
}

/// Replaces the command for an untrusted plan, if the plan is trusted. `typed` says that `gauntlet run` generates it.
///
/// Returns the summary for the run's own pages. In a job's artifact, they are read without the scenario's file, whereas
/// `story` may outlive the run directory.
pub(super) fn complete(story: &mut Story, report: &Report<'_>, typed: bool) -> Story {
    let plan = report.plan;
    let is_trusted = typed || executed().contains(&reports::reproduce_trusted("", plan));
    // The plan of `gauntlet test` lacks the user's command, so only the test's own record can repeat it.
    if story.test.is_some() || !is_trusted {
        return story.clone();
    }
    let dir = report.dir.as_ref();
    artifact::add_run(dir, plan);
    let from_artifact = artifact::reproduce_command(dir, plan);
    story.command = Some(if typed && !reports::restarts_kept_state(*report) {
        reports::typed(plan)
    } else {
        let from_dir = || reports::reproduce_trusted(&short_path(dir).to_string_lossy(), plan);
        from_artifact.clone().unwrap_or_else(from_dir)
    });
    Story {
        command: from_artifact.or_else(|| story.command.clone()),
        ..story.clone()
    }
}
