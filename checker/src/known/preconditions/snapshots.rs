//! Preconditions about the snapshots that members received from their leader.

use api::errors::is_too_many_requests;

use super::effects::{describe, of_kind};
use super::membership::{describe_join, joins};
use super::{
    SECOND_NS, Trigger, all_effects, cited, is_concerned, is_faulty, keeps_away, step, steps,
};
use crate::checks::allowed::CLOCKS_NS;
use crate::history::{EffectKind, ProcessEvent, ProcessEventKind, Request};
use crate::known::members;
use crate::run::{Class, Run, released};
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

pub(super) fn snapshot_since_login(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let login =
        cited(run, finding).find(|op| matches!(op.request, Request::Authenticate { .. }))?;
    received_by(run, since.max(login.call), |member| {
        member == login.member && is_concerned(finding, member)
    })
    .filter(|snapshot| finding.at.is_none_or(|at| snapshot.at <= at))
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
    let left = steps(run, keeps_away, 0)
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
    let start = last_start(run, finding)?;
    let second = of_kind(run, EffectKind::ReceivedSnapshot, since.max(start.at))
        .filter(|effect| effect.member == start.member)
        .nth(1)?;
    Some(describe(second, "received a second snapshot"))
}

/// The start of the faulty member's process that produced a finding.
fn last_start<'a>(run: &Run<'a>, finding: &Finding) -> Option<&'a ProcessEvent> {
    run.all_processes()
        .filter(|event| {
            event.event == ProcessEventKind::Started
                && is_faulty(finding, &event.member)
                && finding.at.is_none_or(|at| event.at <= at)
        })
        .last()
}

/// etcd closes the old database in the background, so a request that began to read it can fail after the snapshot is applied.
pub(super) fn installing_snapshot(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    if !released::has_effects(run) {
        return received_snapshot(run, finding, since);
    }
    let start = last_start(run, finding)?;
    let of_process = |kind| {
        of_kind(run, kind, since.max(start.at)).filter(|effect| {
            effect.member == start.member && finding.at.is_none_or(|at| effect.at <= at)
        })
    };
    let received = of_process(EffectKind::ReceivedSnapshot).next_back()?;
    let has_followed = |kind| of_process(kind).any(|effect| effect.at >= received.at);
    if has_followed(EffectKind::AppliedSnapshot) && has_followed(EffectKind::ClosedOldDatabase) {
        return None;
    }
    Some(describe(received, "began to install a snapshot"))
}

/// etcd updates the applied index that limits proposals with each entry, but not with a snapshot. So the next entry ends
/// the rejections, once it has reached the member.
pub(super) fn overloaded_since_snapshot(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let member = finding.odd.first().or(finding.members.first())?;
    let at = finding.at?;
    let writes = || run.all_ops().filter(|op| op.request.writes());
    let own = writes().filter(|op| op.member == member && op.ret.is_some_and(|ret| ret <= at));
    let rejected = own.max_by_key(|op| op.ret)?;
    if !rejected.failed_with(is_too_many_requests) {
        return None;
    }
    let received = of_kind(run, EffectKind::ReceivedSnapshot, since)
        .rfind(|effect| effect.member == *member && effect.at <= rejected.call)?;
    let has_restarted = run
        .all_processes()
        .any(|event| event.member == *member && (received.at..rejected.call).contains(&event.at));
    let has_later_entry = writes().any(|op| {
        op.class == Class::Ok
            && op.call > received.at + CLOCKS_NS
            && op.latest() + SECOND_NS < rejected.call
    });
    if has_restarted || has_later_entry {
        return None;
    }
    Some(describe(
        received,
        "received a snapshot that no write followed",
    ))
}

pub(super) fn deleted_snapshot(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    if !released::has_snapshot_files(run) {
        return Some(unrecorded(since));
    }
    let mut deletions = of_kind(run, EffectKind::DeletedReceivedSnapshot, since);
    let deletion = deletions.find(|effect| is_faulty(finding, &effect.member))?;
    Some(describe(deletion, "deleted an earlier snapshot"))
}

/// The record has no time, since the WAL is read after the crash. The index in the message connects the two.
pub(super) fn saved_older_snapshot(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    if !released::has_snapshot_files(run) {
        return Some(unrecorded(since));
    }
    let is_in_message = |index: u64| {
        let mut numbers = finding.says.split(|char: char| !char.is_ascii_digit());
        numbers.any(|number| number.parse() == Ok(index))
    };
    all_effects(run)
        .iter()
        .find_map(|effect| match effect.effect {
            EffectKind::SavedOlderSnapshot { index }
                if is_faulty(finding, &effect.member) && is_in_message(index) =>
            {
                Some(Trigger {
                    at: since,
                    text: format!("{} saved the older snapshot {index}", effect.member),
                })
            }
            _ => None,
        })
}

/// Stands in for an event of which the run's format has no record, so that a stored run keeps its verdict.
fn unrecorded(since: u64) -> Trigger {
    Trigger {
        at: since,
        text: "events that this run's format does not record".into(),
    }
}

/// Finds a change of accounts while the faulty member was in the cluster, and so could have cached the earlier permissions.
pub(super) fn changed_accounts(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let joined = joins(run).find(|start| finding.odd.contains(&start.member));
    let since = since.max(joined.map_or(0, |start| start.at));
    let change = of_kind(run, EffectKind::ChangedAccounts, since).next()?;
    Some(describe(change, "changed users or roles"))
}
