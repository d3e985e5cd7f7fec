//! Says how the cluster reacted to the faults of a run that passed.
//!
//! A pass shows only that nothing was violated. Its reader also needs to know whether the situation that the scenario
//! aims at ever arose: an election, a snapshot, a lost lease.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::words::{and, count, verb};
use checker::history::{EffectKind, FaultAction, Phase, ProcessEventKind, Request, Response};
use checker::run::Op;
use checker::verdict::Verdict;

use super::Story;
use crate::clock::moment;
use crate::faults::{LandedFault, landed};
use crate::recorded::Recorded;

const SECOND: u64 = 1_000_000_000;

/// Sentences without a full stop. A run without faults has only those about something that happened.
pub(super) fn of(recorded: &Recorded<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    sentences.extend(elections(recorded));
    sentences.extend(catching_up(recorded));
    sentences.extend(lost_leases(recorded));
    sentences.extend(super::rejections::of(recorded));
    sentences
}

/// Names the first faults, as in `m1 was cut off at 0.95 s`, and counts the others by kind. Crashes have their own lines.
pub(super) fn landed_faults(recorded: &Recorded<'_>) -> Option<String> {
    const NAMED_MAX: usize = 6;
    let mut faults = landed(&recorded.faults);
    faults.retain(|fault| !fault.is_crash() || is_power_loss_while_down(recorded, fault));
    faults.sort_by_key(LandedFault::took_effect_at);
    let (named, others) = faults.split_at(faults.len().min(NAMED_MAX));
    let mut phrases: Vec<_> = named.iter().flat_map(LandedFault::phrases).collect();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for fault in others {
        *counts.entry(fault.label()).or_default() += 1;
    }
    let kinds: Vec<_> = counts
        .iter()
        .map(|(kind, count)| format!("{kind} ×{count}"))
        .collect();
    if !kinds.is_empty() {
        phrases.push(format!("and later {}", kinds.join(", ")));
    }
    (!phrases.is_empty()).then(|| phrases.join("; "))
}

fn is_power_loss_while_down(recorded: &Recorded<'_>, fault: &LandedFault<'_, '_>) -> bool {
    let step = fault.step;
    let period = step.from..=step.ended.unwrap_or(step.until);
    let mut events = recorded.run.processes();
    step.kind() == Some(FaultAction::PowerLoss)
        && !events.any(|event| step.targets.contains(&event.member) && period.contains(&event.at))
}

/// Counts the terms in which Status showed a new leader. `None` for a store without terms, and for a single member.
fn elections(recorded: &Recorded<'_>) -> Option<String> {
    let mut terms = BTreeSet::new();
    for asked in recorded.run.asked() {
        if let Some(Response::Status(status)) = asked.outcome.response()
            && status.leader != 0
            && status.header.raft_term > 0
        {
            terms.insert(status.header.raft_term);
        }
    }
    let has_faults = !landed(&recorded.faults).is_empty();
    match terms.len().checked_sub(1)? {
        _ if recorded.members.len() < 2 => None,
        0 if !has_faults => None,
        0 => Some("No election".into()),
        number => Some(count(number, "election")),
    }
}

/// Says which members installed a snapshot, and which of those that started during the run needed none.
fn catching_up(recorded: &Recorded<'_>) -> Vec<String> {
    let with_effect = |kind: EffectKind| {
        recorded
            .effects
            .iter()
            .filter(move |effect| effect.effect == kind)
    };
    let mut snapshots: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for applied in with_effect(EffectKind::AppliedSnapshot) {
        if has_served(recorded, &applied.member, applied.at) {
            snapshots
                .entry(&applied.member)
                .or_default()
                .push(applied.at);
        }
    }
    let mut sentences: Vec<_> = snapshots
        .iter()
        .map(|(member, times)| match times[..] {
            [only] => format!("{member} caught up from a snapshot at {}", moment(only)),
            _ => format!("{member} caught up from {}", count(times.len(), "snapshot")),
        })
        .collect();

    let traffic = recorded
        .run
        .phase_at(Phase::Traffic)
        .unwrap_or(recorded.start);

    let from_log: BTreeSet<_> = recorded
        .run
        .processes()
        .filter(|event| event.event == ProcessEventKind::Started && event.at > traffic)
        .filter(|start| {
            with_effect(EffectKind::ReceivedSnapshot).all(|effect| effect.member != start.member)
                && has_served(recorded, &start.member, start.at)
        })
        // Only a log that would have shown a snapshot rules one out.
        .filter(|start| {
            with_effect(EffectKind::LogsSnapshots).any(|effect| effect.member == start.member)
        })
        // A forced member has no leader to catch up with.
        .filter(|start| {
            with_effect(EffectKind::ForcedNewCluster).all(|effect| effect.member != start.member)
        })
        .map(|start| &start.member)
        .collect();
    if !from_log.is_empty() && recorded.members.len() > 1 {
        sentences.push(format!("{} caught up without a snapshot", and(from_log)));
    }
    sentences
}

/// Whether the process that a member had at `at` responded to a later request.
fn has_served(recorded: &Recorded<'_>, member: &str, at: u64) -> bool {
    let mut events = recorded.run.processes();
    let exit = events.find(|event| event.member == member && event.at > at);
    let life = at..exit.map_or(u64::MAX, |exit| exit.at);
    let mut ops = recorded.run.ops.iter();
    ops.any(|op| op.member == member && life.contains(&op.latest()) && op.revision().is_some())
}

/// Counts the leases that were gone at a renewal, although no request had revoked them and an earlier renewal had been sent in time.
fn lost_leases(recorded: &Recorded<'_>) -> Option<String> {
    let mut by_lease: BTreeMap<i64, Vec<&Op<'_>>> = BTreeMap::new();
    for op in recorded.run.traffic() {
        if let (_, Some(Response::LeaseGrant { id, .. }))
        | (Request::LeaseKeepAlive { id } | Request::LeaseRevoke { id }, _) =
            (op.request, op.response())
        {
            by_lease.entry(*id).or_default().push(op);
        }
    }
    let lost = by_lease
        .values()
        .filter(|ops| has_expired_while_renewed(ops))
        .count();
    (lost > 0).then(|| {
        let owners = verb(
            lost,
            "its owner was renewing it",
            "their owners were renewing them",
        );
        format!("{} expired while {owners}", count(lost, "lease"))
    })
}

/// `ops` are the grants, renewals and revocations of one lease, in the order in which they were sent.
fn has_expired_while_renewed(ops: &[&Op<'_>]) -> bool {
    let mut deadline = 0;
    let mut was_in_time = false;
    for op in ops {
        match (op.request, op.response()) {
            (Request::LeaseRevoke { .. }, _) => return false,
            (
                _,
                Some(
                    Response::LeaseGrant { ttl: ttl @ 1.., .. }
                    | Response::LeaseKeepAlive { ttl: ttl @ 1.., .. },
                ),
            ) => {
                deadline = op
                    .call
                    .saturating_add(ttl.unsigned_abs().saturating_mul(SECOND));
                was_in_time = false;
            }
            (_, Some(_)) => return was_in_time || op.call < deadline,
            (_, None) => was_in_time |= op.call < deadline,
        }
    }
    false
}

impl Story {
    /// Names the faults other than crashes: all of a run that passed, or those around a violation.
    pub(crate) fn faults_line(&self) -> Option<String> {
        match self.segments {
            Some(2..) if self.verdict == Verdict::Holds => None,
            _ => self.guarantees.landed.clone(),
        }
    }

    /// The label of [`Self::faults_line`], which omits the fault that the summary tells.
    pub(crate) fn faults_label(&self) -> &'static str {
        if self.guarantees.trigger.is_some() {
            "Other faults"
        } else {
            "Faults"
        }
    }

    /// Says how the cluster reacted in a run that passed.
    pub(crate) fn observed_line(&self) -> Option<String> {
        let line = self.guarantees.observed.join("; ");
        match self.segments {
            _ if line.is_empty() => None,
            Some(number @ 2..) => Some(format!("{line} (in segment {number})")),
            _ => Some(line),
        }
    }
}
