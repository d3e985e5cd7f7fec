//! A finding about crash states reports a crash that never happened in the cluster. It counts as the kill or the power
//! loss that a signature asks for.

use super::defragmentation::has_committed;
use super::{SECOND_NS, Trigger, compaction_before};
use crate::history::CrashWindow;
use crate::history::words::moment;
use crate::run::Run;
use crate::verdict::Finding;

pub(super) fn window<'a>(run: &Run<'a>, finding: &Finding) -> Option<&'a CrashWindow> {
    finding.crash_window(run.crash_states()?)
}

/// Whether the window's reported crash, or the one before it, is more than a kill.
pub(crate) fn loses_power(window: &CrashWindow) -> bool {
    let earlier = window.first_crash.iter().map(|(crash, _)| crash);
    let mut crashes = window.crashes.first().into_iter().chain(earlier);
    crashes.any(|crash| crash != "kill")
}

/// The finding's own crash, if it fulfils the precondition or action `name`.
pub(super) fn find(name: &str, run: &Run<'_>, finding: &Finding) -> Option<Trigger> {
    let window = window(run, finding)?;
    let (at, crash) = (window.at(), window.crashes.first()?);
    let began = window.first.at.min(at);
    let follows_compaction = |within| {
        [began, at]
            .iter()
            .any(|at| compaction_before(run.all_ops(), *at, within).is_some())
    };
    let callers = || window.first.functions.iter().chain(&window.last.functions);
    let is_met = match name {
        "killed" | "killed-under-load" => true,
        // A member that repeats writes has a higher revision at the same index, and not only other keys.
        "killed-before-commit"
            if window.problem.index.is_some() && window.problem.field == "keys" =>
        {
            false
        }
        "killed-before-commit" => !has_committed(run, &window.member, began),
        "power_loss" => loses_power(window),
        "killed-alone" => window
            .has_one_voter
            .unwrap_or_else(|| run.roster().voters.len() == 1),
        // The callers tell, unless the store is not a Go program.
        "killed-in-compaction" | "killed-compacting-delete" if callers().next().is_some() => {
            callers().any(|name| name.contains("ompact"))
        }
        "killed-in-compaction" | "killed-compacting-delete" => follows_compaction(SECOND_NS),
        "interrupted-compaction" => follows_compaction(10 * SECOND_NS),
        _ => false,
    };
    is_met.then(|| Trigger {
        at,
        text: format!(
            "a {crash} of {} at {}",
            window.member,
            moment(window.crashed_at())
        ),
    })
}
