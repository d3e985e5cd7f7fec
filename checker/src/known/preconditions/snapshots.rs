//! Preconditions about the snapshots that members received from their leader.

use super::effects::{describe, of_kind};
use super::membership::{describe_join, joins};
use super::{AWAY, Trigger, is_concerned, is_faulty, step, steps};
use crate::history::{EffectKind, ProcessEventKind};
use crate::known::members;
use crate::run::{Run, released};
use crate::verdict::Finding;

pub(super) fn received_snapshot(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    received_by(run, since, |member| is_concerned(finding, member))
}

pub(super) fn leader_received_snapshot(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let leader = members::leader_before(run, finding)?;
    received_by(run, since, |member| member == leader)
}

fn received_by(run: &Run<'_>, since: u64, counts: impl Fn(&str) -> bool) -> Option<Trigger> {
    let mut received = of_kind(run, EffectKind::ReceivedSnapshot, since);
    match received.find(|effect| counts(&effect.member)) {
        Some(effect) => Some(describe(effect, "received a snapshot")),
        None => may_have_received(run, since, counts),
    }
}

/// Older runs have no record of snapshots. There, a member may have received one if it joined or fell behind its peers.
fn may_have_received(run: &Run<'_>, since: u64, counts: impl Fn(&str) -> bool) -> Option<Trigger> {
    if released::has_effects(run) || members::every_member(run).len() < 2 {
        return None;
    }
    let joined = joins(run)
        .find(|start| counts(&start.member))
        .map(describe_join);
    let left = steps(run, AWAY, 0)
        .find(|(_, targets, _)| targets.iter().any(|target| counts(target)))
        .map(|(name, targets, at)| step(name, targets, at));
    let cause = joined.or(left)?;
    Some(Trigger {
        at: cause.at.max(since),
        text: format!("{}, which can need a snapshot", cause.text),
    })
}

pub(super) fn received_two_snapshots(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let start = run
        .all_processes()
        .filter(|event| {
            event.event == ProcessEventKind::Started
                && is_faulty(finding, &event.member)
                && finding.at.is_none_or(|at| event.at <= at)
        })
        .last()?;
    let second = of_kind(run, EffectKind::ReceivedSnapshot, since.max(start.at))
        .filter(|effect| effect.member == start.member)
        .nth(1)?;
    Some(describe(second, "received a second snapshot"))
}

/// Finds a change of accounts while the faulty member was in the cluster, and so could have cached the earlier permissions.
pub(super) fn changed_accounts(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let joined = joins(run).find(|start| finding.odd.contains(&start.member));
    let since = since.max(joined.map_or(0, |start| start.at));
    let change = of_kind(run, EffectKind::ChangedAccounts, since).next()?;
    Some(describe(change, "changed users or roles"))
}
