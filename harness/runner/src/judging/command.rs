//! Chooses the command that a run's result offers to reproduce it.
//!
//! A complete command names every binary that the plan executes, so it must not be built from a plan of unknown
//! origin. A plan that this process has executed is safe: the user has allowed all of it. Such plans are remembered
//! here, because hunts, comparisons and `shrink` write their reports later, from the run directory alone.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use reports::{Report, Story};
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
pub(super) fn complete(story: &mut Story, report: &Report<'_>, typed: bool) {
    // The plan of `gauntlet test` lacks the user's command, so only the test's own record can repeat it.
    if story.test.is_some() {
        return;
    }
    let plan = report.plan;
    if typed && !reports::restarts_kept_state(*report) {
        story.command = Some(reports::typed(plan));
    } else if executed().contains(&reports::reproduce_trusted("", plan)) {
        let dir = short_path(report.dir.as_ref()).to_string_lossy();
        story.command = Some(reports::reproduce_trusted(&dir, plan));
    }
}
