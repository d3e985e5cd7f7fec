//! Finds the fixed bugs whose evidence a new violation has, since a build may lack a fix that its version should have.
//!
//! This attributes nothing. The violation stays new, and so does the exit code.

use super::attribution::{Frequency, KnownBug};
use super::defects;
use super::members::involved;
use crate::run::Run;
use crate::verdict::{Finding, Guarantee, Judgement};

/// The evidence for a bug, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Signature { preconditions: usize },
    Defect,
}

/// The bugs among `fixed` that have the strongest evidence of having caused a new violation of `guarantee`.
pub fn matching<'b>(
    run: &Run<'_>,
    judgement: &Judgement,
    guarantee: Guarantee,
    finding: &Finding,
    fixed: &'b [KnownBug],
) -> Vec<&'b KnownBug> {
    let mut found = Vec::new();
    for bug in fixed {
        found.extend(
            signature_evidence(run, bug, guarantee, finding).map(|evidence| (evidence, bug)),
        );

        if can_follow_damage(bug, guarantee) {
            found.extend(evidence_of_damage(run, judgement, bug).map(|evidence| (evidence, bug)));
        }
    }
    let members = involved(run, finding);
    for occurrence in defects::recorded(run, fixed) {
        let is_damaged = occurrence.damage.iter().any(|damage| {
            members.contains(&damage.member) && finding.at.is_none_or(|at| damage.since <= at)
        });
        if is_damaged && can_follow_damage(occurrence.cause.bug, guarantee) {
            found.push((Evidence::Defect, occurrence.cause.bug));
        }
    }
    let Some(strongest) = found.iter().map(|(evidence, _)| *evidence).max() else {
        return Vec::new();
    };
    fixed
        .iter()
        .filter(|bug| found.contains(&(strongest, bug)))
        .collect()
}

/// A crash is never a consequence; it must match a signature itself.
fn can_follow_damage(bug: &KnownBug, guarantee: Guarantee) -> bool {
    !matches!(guarantee, Guarantee::ProcessStaysUp | Guarantee::Recovers)
        && bug.damages_state()
        && bug.can_break(guarantee)
}

/// The best match among the cluster's new violations. Crash states never happened in the cluster.
fn evidence_of_damage(run: &Run<'_>, judgement: &Judgement, bug: &KnownBug) -> Option<Evidence> {
    judgement
        .checks
        .iter()
        .filter(|check| check.guarantee != Guarantee::Recovers)
        .flat_map(|check| check.violations().map(|finding| (check.guarantee, finding)))
        .filter(|(_, finding)| finding.issue.is_none())
        .filter_map(|(guarantee, finding)| signature_evidence(run, bug, guarantee, finding))
        .max()
}

fn signature_evidence(
    run: &Run<'_>,
    bug: &KnownBug,
    guarantee: Guarantee,
    finding: &Finding,
) -> Option<Evidence> {
    bug.signatures()
        .filter(|signature| !signature.what.is_empty() || bug.breaks.contains(&guarantee))
        // Most violations follow a kill or a snapshot, so such events say little outside the bug's own scenarios.
        .filter(|signature| {
            bug.here != Frequency::Unknown
                || signature.identifies_crash()
                || !signature.has_trigger()
                || signature.names_cause(run, finding)
        })
        .filter(|signature| signature.matches(run, guarantee, finding))
        .map(|signature| Evidence::Signature {
            preconditions: signature.after.len(),
        })
        .max()
}
