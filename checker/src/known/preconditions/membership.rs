//! Preconditions about members that joined, were promoted or left, and about upgrades.

use std::collections::BTreeSet;

use super::effects::{describe, of_kind};
use super::{Trigger, is_concerned, is_faulty};
use crate::history::words::moment;
use crate::history::{
    ClusterRequest, EffectKind, FaultAction, ProcessEvent, ProcessEventKind, Request, StepOutcome,
};
use crate::known::members;
use crate::run::{Class, Op, Run};
use crate::verdict::Finding;

/// The first start of each member that the cluster did not begin with.
pub(super) fn joins<'a>(run: &Run<'a>) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
    let founders = run.rosters().next().map(|(_, members)| members);
    let mut seen: BTreeSet<_> = founders
        .unwrap_or_default()
        .iter()
        .map(|member| &member.name)
        .collect();
    let founded_at = run.rosters().next().map_or(u64::MAX, |(at, _)| at);
    run.all_processes().filter(move |event| {
        event.event == ProcessEventKind::Started
            && seen.insert(&event.member)
            && event.at >= founded_at
    })
}

pub(super) fn describe_join(start: &ProcessEvent) -> Trigger {
    Trigger {
        at: start.at,
        text: format!("{} joined at {}", start.member, moment(start.at)),
    }
}

fn joined_if(run: &Run<'_>, since: u64, counts: impl Fn(&str) -> bool) -> Option<Trigger> {
    joins(run)
        .find(|start| start.at >= since && counts(&start.member))
        .map(describe_join)
}

pub(super) fn joined(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    joined_if(run, since, |member| is_faulty(finding, member))
}

pub(super) fn reused_address(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let mut is_reused = false;
    let mut successors = BTreeSet::new();
    for step in run.all_steps() {
        match step.kind() {
            // Of a step in an earlier segment, only the start is known.
            Some(FaultAction::ReuseAddress) => {
                is_reused = step.outcome != StepOutcome::Skipped && !step.outcome.is_failure();
            }
            Some(FaultAction::MemberAdd) if std::mem::take(&mut is_reused) => {
                successors.extend(step.targets.iter().map(String::as_str));
            }
            _ => {}
        }
    }
    joined_if(run, since, |member| {
        successors.contains(member) && is_faulty(finding, member)
    })
}

/// Only a leader that has missed the replacement still sends messages to the predecessor.
pub(super) fn unnoticed_replacement(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let join = reused_address(run, finding, since)?;
    // After a restart, the member may lack entries because it has lost them.
    let has_restarted = run.all_processes().any(|event| {
        event.event == ProcessEventKind::Started
            && finding.odd.contains(&event.member)
            && finding
                .at
                .is_some_and(|at| (join.at + 1..=at).contains(&event.at))
    });
    if has_restarted {
        return None;
    }
    let earlier = || run.all_ops().filter(|op| op.latest() <= join.at);
    let current_term = earlier().filter_map(Op::term).max();
    let (_, roster) = run.rosters().filter(|(at, _)| *at <= join.at).last()?;
    let deposed = roster.iter().map(|member| &member.name).find(|member| {
        let own_term = earlier()
            .filter(|op| op.member == *member)
            .filter_map(Op::term)
            .max();
        own_term < current_term
            && run
                .leaders()
                .any(|status| status.member == *member && status.term() == own_term)
    })?;
    Some(Trigger {
        at: join.at,
        text: format!(
            "{}, which the deposed leader {deposed} had missed",
            join.text
        ),
    })
}

pub(super) fn newcomer_leads_with_auth(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let leader = members::leader_before(run, finding)?;
    joined_if(run, since, |member| {
        member == leader && is_faulty(finding, member) && run.auth_was_on()
    })
}

pub(super) fn learner_with_auth(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let voters = run.roster().voters;
    joined_if(run, since, |member| {
        !voters.contains(member) && is_concerned(finding, member) && run.auth_was_on()
    })
}

pub(super) fn added_learner(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let listed = run
        .rosters()
        .filter(|(_, members)| members.iter().any(|member| member.learner))
        .map(|(at, _)| at);
    // A learner that never started is in no list of the harness.
    let requested = run.all_ops().filter(|op| {
        op.class == Class::Ok
            && matches!(
                op.request,
                Request::Cluster(ClusterRequest::Add { learner: true, .. })
            )
    });
    let times = listed.chain(requested.map(|op| op.call));
    let at = times.filter(|at| *at >= since).min()?;
    let text = format!("a learner was added at {}", moment(at));
    Some(Trigger { at, text })
}

pub(super) fn promoted_and_removed(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    of_kind(run, EffectKind::Promoted, since).find_map(|promotion| {
        let mut removals = of_kind(run, EffectKind::Removed, promotion.at);
        let removal = removals.find(|removal| removal.member == promotion.member)?;
        Some(describe(removal, "was promoted, and then removed"))
    })
}

pub(super) fn failed_forwarded_promotion(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let leader = members::leader_before(run, finding);
    let op = run.all_ops().find(|op| {
        matches!(op.request, Request::Cluster(ClusterRequest::Promote { .. }))
            && op.class != Class::Ok
            && op.call >= since
            && is_concerned(finding, op.member)
            && leader != Some(op.member)
    })?;
    Some(Trigger {
        at: op.call,
        text: format!(
            "a promotion through the follower {} failed ({})",
            op.member, op.id
        ),
    })
}

pub(super) fn learner_left(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let left = of_kind(run, EffectKind::LoggedRemoval, since).find(|left| {
        let had = |kind| {
            of_kind(run, kind, 0).any(|effect| effect.member == left.member && effect.at <= left.at)
        };
        let mut listed = run.rosters().flat_map(|(_, members)| members);
        is_faulty(finding, &left.member)
            && listed.any(|member| member.name == left.member && member.learner)
            && !had(EffectKind::Promoted)
            && !had(EffectKind::Removed)
    })?;
    Some(describe(left, "logged a removal that nobody requested"))
}

/// Finds the first start of a member with a release that no member has run before. The trigger is just before that start,
/// so that the previous release counts as a possible cause.
pub(super) fn changed_release(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let mut seen = BTreeSet::new();
    let processes = run.about.releases.iter();
    let first = processes
        .filter(|process| process.since < u64::MAX && seen.insert(&process.release))
        .skip(1)
        .find(|process| process.since > since)?;
    Some(Trigger {
        at: first.since - 1,
        text: format!(
            "{} started with {} at {}",
            first.member,
            first.release,
            moment(first.since)
        ),
    })
}

/// A signature can name this twice, to require two upgrades.
pub(super) fn promoted_in_upgrade(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let since = since.saturating_add(1);
    let promotion = of_kind(run, EffectKind::Promoted, since).next()?;
    let promotion = describe(promotion, "was promoted");
    let upgrade = changed_release(run, finding, since)?;
    Some(Trigger {
        at: promotion.at.max(upgrade.at),
        text: format!("{} and {}", promotion.text, upgrade.text),
    })
}
