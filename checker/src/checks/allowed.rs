//! The excuses for what the plan's own faults do to a sound store: exits, and late events. Unlike the excuses in
//! [`judge`](crate::judge), they leave no doubt, so a check can hold with them.

use std::collections::BTreeMap;

use crate::history::{Cause, FaultAction, ProcessEvent};
use crate::run::{Excuse, Members, Part, Run};
use crate::verdict::FindingKind;

/// The maximum skew between a member's log timestamps and the run's clock.
pub(crate) const CLOCKS_NS: u64 = 100_000_000;

/// A log line can get a time this long after the exit of its process.
pub(super) const SHUTDOWN_NS: u64 = 5_000_000_000;

/// The findings that a held thread can cause.
const LATE: [FindingKind; 2] = [FindingKind::Prompt, FindingKind::Outlived];

/// An excuse for each cause that still lasted when a process exited. It ends with that process.
pub(crate) fn of_exit(exit: &ProcessEvent) -> impl Iterator<Item = Excuse<&Cause>> {
    exit.causes.iter().map(|cause| Excuse {
        cause,
        members: Members::one(&exit.member),
        // A fault that kills at once may be noticed after the exit.
        since: cause.at.saturating_sub(CLOCKS_NS).min(exit.at),
        until: Some(exit.at.saturating_add(SHUTDOWN_NS)),
        part: Part::Kinds(vec![FindingKind::Exit, FindingKind::FatalLine]),
    })
}

/// An excuse for each time span in which a thread was held. Its cause is the index of the step.
pub(super) fn of_holds(run: &Run<'_>) -> Vec<Excuse<usize>> {
    let hold = |step, member, since, until| Excuse {
        cause: step,
        members: Members::one(member),
        since,
        until,
        part: Part::Kinds(LATE.to_vec()),
    };
    let measured = run
        .all_holds()
        .map(|held| hold(held.step, &held.member, held.at, Some(held.until)));
    // A thread may still be held if the segment ends while faults are active.
    let has_ended = !run.ends_unhealed();
    let assumed = hit_spans(run)
        .into_iter()
        .map(|((step, member), (first, last))| {
            hold(step, member, first, has_ended.then_some(last))
        });
    measured.chain(assumed).collect()
}

/// For each step and member whose holds were not measured, the times of the first and the last hit or release.
fn hit_spans<'a>(run: &Run<'a>) -> BTreeMap<(usize, &'a String), (u64, u64)> {
    let mut spans = BTreeMap::new();
    for step in run.steps() {
        if step.kind() == Some(FaultAction::Hit) && !run.about.undelaying.contains(&step.index) {
            let at = step.first_at();
            for member in step.targets {
                spans.entry((step.index, member)).or_insert((at, at)).1 = at;
            }
        }
    }
    spans
}
