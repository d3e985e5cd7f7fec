//! Preconditions about the snapshots that members received from their leader.

use api::errors::is_too_many_requests;

use super::effects::{describe, of_kind};
use super::membership::{describe_join, joins};
use super::{Trigger, all_effects, is_concerned, is_faulty, keeps_away, step, steps};
use crate::history::EffectKind;
use crate::known::members;
use crate::run::{Run, released};
use crate::verdict::Finding;

pub(super) fn received_snapshot(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let counts = |member: &str| is_concerned(finding, member);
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

/// etcd updates the applied index that limits proposals with each entry, but not with a snapshot.
pub(super) fn overloaded_since_snapshot(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let member = finding.odd.first().or(finding.members.first())?;
    let at = finding.at?;
    let writes = run.all_ops().filter(|op| op.request.writes());
    let own = writes.filter(|op| op.member == member && op.ret.is_some_and(|ret| ret <= at));
    let rejected = own.max_by_key(|op| op.ret)?;
    if !rejected.failed_with(is_too_many_requests) {
        return None;
    }
    let received = of_kind(run, EffectKind::ReceivedSnapshot, since)
        .rfind(|effect| effect.member == *member && effect.at <= rejected.call)?;
    Some(describe(received, "received a snapshot"))
}

/// The record has no time, since the WAL is read after the crash. The index in the message connects the two.
pub(super) fn saved_older_snapshot(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    if !released::has_snapshot_files(run) {
        let text = "events that this run's format does not record".into();
        return Some(Trigger { at: since, text });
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

/// Finds a change of accounts while the faulty member was in the cluster, and so could have cached the earlier permissions.
pub(super) fn changed_accounts(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let joined = joins(run).find(|start| finding.odd.contains(&start.member));
    let since = since.max(joined.map_or(0, |start| start.at));
    let change = of_kind(run, EffectKind::ChangedAccounts, since).next()?;
    Some(describe(change, "changed users or roles"))
}
