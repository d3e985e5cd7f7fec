//! Says when each member was faulty, and when it was first seen to diverge.
//!
//! The headline is about one finding, but a run can have several damaged members. The report's pictures mark all of
//! them, and each only for the time in which it was faulty.

use checker::judge::DefectiveMember;
use checker::verdict::Guarantee;

use super::violation::{first_sign, is_different_data, is_divergence};
use super::{Blame, Story};
use crate::recorded::Recorded;

pub(crate) struct FaultyPeriod {
    pub(crate) member: String,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

/// The periods of the recorded defects that explain a violation. Without one, a member that has diverged or does not
/// recover is faulty from the first sign. Other violations, such as a bad crash state, leave no lasting damage.
pub(crate) fn periods(recorded: &Recorded<'_>, story: &Story) -> Vec<FaultyPeriod> {
    let judgement = recorded.report.judgement;
    let mut periods: Vec<_> = DefectiveMember::all_of(judgement)
        .into_iter()
        .filter(|defect| {
            judgement
                .known
                .iter()
                .any(|known| known.issue == defect.bug)
        })
        .map(|defect| FaultyPeriod {
            member: defect.member,
            from: defect.since,
            until: defect.until.unwrap_or(recorded.end),
        })
        .collect();
    let is_lasting = |guarantee| is_divergence(guarantee) || guarantee == Guarantee::Live;
    if !story.guarantees.proved.parse().is_ok_and(is_lasting) {
        return periods;
    }
    let since = story.since.unwrap_or(recorded.end);
    for member in &story.odd {
        if !periods
            .iter()
            .any(|period| period.member == *member && since <= period.until)
        {
            periods.push(FaultyPeriod {
                member: member.clone(),
                from: since,
                until: recorded.end,
            });
        }
    }
    periods
}

/// When a response first showed that a member had diverged. `None` unless it is blamed for different data at the end.
pub(crate) fn first_divergence(
    recorded: &Recorded<'_>,
    story: &Story,
    member: &str,
) -> Option<u64> {
    let checks = &recorded.report.judgement.checks;
    let check = checks
        .iter()
        .find(|check| check.guarantee == Guarantee::Converges)?;
    let replay = story.guarantees.replay();
    let (finding, blame) = check
        .findings
        .iter()
        .filter(|finding| is_different_data(check.guarantee, finding))
        .map(|finding| {
            (
                finding,
                Blame::of(recorded, check.guarantee, finding, &replay),
            )
        })
        .find(|(_, blame)| blame.members.iter().any(|name| name == member))?;
    if story.odd == [member] && story.guarantees.proved.parse().is_ok_and(is_divergence) {
        return story.since;
    }
    let damaged_at = blame.damaged_since(member, recorded.end);
    first_sign(recorded, check, finding, &[member.to_owned()], damaged_at)
}
