//! A finding about crash states reports a crash that never happened in the cluster. It counts as the kill or the power
//! loss that a signature asks for.

use super::defragmentation::has_committed;
use super::{SECOND_NS, Trigger, compaction_before};
use crate::history::words::moment;
use crate::history::{CrashWindow, FaultAction, FileOperation};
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

/// Which crash states meet a precondition.
#[derive(Clone, Copy)]
pub(super) enum CrashRule {
    Never,
    Always,
    PowerLoss,
    /// Those before the first commit after a defragmentation.
    BeforeCommit,
    OfOnlyVoter,
    InCompaction,
    /// Those within ten seconds of a compaction request.
    AfterCompaction,
}

impl CrashRule {
    pub(super) fn of_action(name: &str) -> Self {
        if name == FaultAction::PowerLoss.name() {
            Self::PowerLoss
        } else {
            Self::Never
        }
    }
}

/// The finding's crash, if it falls between the commits of one entry with the checkpoints of several leases.
pub(super) fn split_checkpoint(run: &Run<'_>, finding: &Finding, _: u64) -> Option<Trigger> {
    let window = window(run, finding)?;
    let saves_checkpoint = |operation: &FileOperation| {
        let mut callers = operation.functions.iter();
        callers.any(|name| name.ends_with("(*lessor).Checkpoint"))
    };
    let mut operations = window.around.iter().chain([&window.first, &window.last]);
    operations.any(saves_checkpoint).then(|| Trigger {
        at: window.at(),
        text: format!("{} saved a part of its leases' checkpoints", window.member),
    })
}

/// Whether the member had committed wrong rows by the end of a window.
fn has_wrong_rows(run: &Run<'_>, window: &CrashWindow) -> bool {
    let mut windows = run.crash_states().into_iter().flat_map(|all| &all.windows);
    windows.any(|other| {
        other.member == window.member
            && !other.wrong_rows.is_empty()
            && other.crashed_at() <= window.at()
    })
}

/// Whether a window's state can come from writes that were applied twice. The first of them raises the revision. A transaction
/// can then take its other branch, so that later states have other keys, or a lower revision.
fn may_repeat_writes(run: &Run<'_>, window: &CrashWindow) -> bool {
    let problem = &window.problem;
    let needs_earlier_sign =
        problem.index.is_some() && ["keys", "behind"].contains(&&*problem.field);
    let mut windows = run.crash_states().into_iter().flat_map(|all| &all.windows);
    !needs_earlier_sign
        || windows.any(|other| {
            other.member == window.member
                && other.problem.field == "ahead"
                && other.first.at <= window.first.at
        })
}

/// The finding's own crash, if it meets the rule.
pub(super) fn find(rule: CrashRule, run: &Run<'_>, finding: &Finding) -> Option<Trigger> {
    let window = window(run, finding)?;
    let (at, crash) = (window.at(), window.crashes.first()?);
    let began = window.first.at.min(at);
    let follows_compaction = |within| {
        [began, at]
            .iter()
            .any(|at| compaction_before(run.all_ops(), *at, within).is_some())
    };
    let callers = || window.first.functions.iter().chain(&window.last.functions);
    let is_met = match rule {
        CrashRule::Always => true,
        CrashRule::BeforeCommit if !may_repeat_writes(run, window) => false,
        CrashRule::BeforeCommit => !has_committed(run, &window.member, began),
        CrashRule::PowerLoss => loses_power(window),
        CrashRule::OfOnlyVoter => window
            .has_one_voter
            .unwrap_or_else(|| run.roster().voters.len() == 1),
        // An interrupted compaction leaves the right rows, and only its recovery goes wrong.
        CrashRule::InCompaction if has_wrong_rows(run, window) => false,
        // The callers tell, unless the store is not a Go program.
        CrashRule::InCompaction if callers().next().is_some() => {
            callers().any(|name| name.contains("ompact"))
        }
        CrashRule::InCompaction => follows_compaction(SECOND_NS),
        CrashRule::AfterCompaction => follows_compaction(10 * SECOND_NS),
        CrashRule::Never => false,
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
