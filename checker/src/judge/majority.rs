//! Withdraws blame that rests on a majority which may itself be wrong.
//!
//! If members disagree, checks blame the minority. But members that crash together can suffer the same damage, and then
//! outvote a member to which nothing happened. Such a violation stands, but names no faulty member, as after a tie.

use crate::history::ProcessEventKind;
use crate::history::action_traits::Role;
use crate::run::RecordedStep;
use crate::run::{Names, Run};
use crate::verdict::{CheckReport, Finding, FindingKind, Guarantee};

/// Whether a step only waits for its target, reads from it, or sends it client requests.
fn is_harmless(step: &RecordedStep<'_>) -> bool {
    use Role::{Expectation, Load, Probe, Wait};
    step.kind()
        .is_some_and(|action| matches!(action.traits().role, Wait | Load | Probe | Expectation))
}

pub(super) fn withdraw_doubtful_blame(run: &Run<'_>, reports: &mut [CheckReport]) {
    use Guarantee::{Converges, Durable, Linearizable};
    let findings = reports
        .iter_mut()
        .filter(|report| matches!(report.guarantee, Converges | Durable | Linearizable))
        .flat_map(|report| &mut report.findings)
        // A member whose own reads differ is blamed without a vote.
        .filter(|finding| finding.finding_kind() != Some(FindingKind::OwnContent));
    for finding in findings {
        if is_outvoted_by_restarted(run, finding) {
            withdraw(
                finding,
                "Only the other members were restarted, so they may be the faulty ones.",
            );
        } else if is_contradicted_only_by_removed(run, finding) {
            withdraw(
                finding,
                "The other members had been removed, so they may be the faulty ones.",
            );
        }
    }
}

/// A removed member no longer receives writes, so the members that remain seem to be ahead of it.
fn is_contradicted_only_by_removed(run: &Run<'_>, finding: &Finding) -> bool {
    if finding.odd.is_empty() || finding.finding_kind() != Some(FindingKind::Inversion) {
        return false;
    }
    let removed = run.roster().removed;
    let mut others = finding
        .members
        .iter()
        .filter(|member| !finding.odd.contains(member))
        .peekable();
    others.peek().is_some()
        && others.all(|member| {
            let removed_at = removed.get(member.as_str()).copied();
            removed_at.is_some() && removed_at <= finding.at
        })
}

/// Withdraws the blame of a finding that is gone without the members that have a defect, if it blames none of them.
pub(super) fn withdraw_disproved_blame(finding: &mut Finding, defective: &Names) {
    let blames_defective = finding.odd.iter().any(|member| defective.contains(member));
    if !finding.odd.is_empty() && !defective.is_empty() && !blames_defective {
        withdraw(
            finding,
            "Only other members have a defect, so they are the faulty ones.",
        );
    }
}

fn withdraw(finding: &mut Finding, why: &str) {
    finding.odd.clear();
    finding.explanation.push(why.into());
    if let Some(kind) = &mut finding.kind
        && kind.finding_kind() == Some(FindingKind::Revision)
    {
        kind.field = "apart".into();
    }
}

/// Whether all other members had exited before the finding, while the blamed ones had met no fault of their own.
fn is_outvoted_by_restarted(run: &Run<'_>, finding: &Finding) -> bool {
    let (false, Some(seen)) = (finding.odd.is_empty(), finding.at) else {
        return false;
    };
    let roster = run.roster();
    let members = roster.members();
    let is_blamed = |member: &str| finding.odd.iter().any(|odd| odd == member);
    let has_exited = |member: &str| {
        run.processes().any(|event| {
            event.member == member && event.at < seen && event.event != ProcessEventKind::Started
        })
    };
    let is_own_fault = |step: &RecordedStep<'_>| {
        step.first_at() < seen
            && !is_harmless(step)
            && step.targets.len() < members.len()
            && step.targets.iter().any(|target| is_blamed(target))
    };
    members.len() > finding.odd.len()
        && members
            .iter()
            .all(|member| has_exited(member) != is_blamed(member))
        && !run.all_steps().any(is_own_fault)
}
