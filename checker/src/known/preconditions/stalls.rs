//! The precondition of bugs in which a stalled leader acts as if it had not been deposed.

use super::effects::of_kind;
use super::{SECOND_NS, Trigger, is_faulty};
use crate::history::words::moment;
use crate::history::{EffectKind, FaultAction, Response};
use crate::run::{Op, Run};
use crate::state::leases::request_timeout_ns;
use crate::verdict::Finding;

/// How long the election of a successor may take, from the start of a stall.
const ELECTION_NS: u64 = 10 * SECOND_NS;

/// How long a proposal that a member made before it knew its successor may take to be applied.
const PROPOSAL_NS: u64 = 2 * SECOND_NS;

/// The finding's time is when the member's proposal was applied.
pub(super) fn deposed_in_stall(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let applied_at = finding.at?;
    find_stall(run, finding, since, queued_at(run, finding, applied_at))
        .or_else(|| find_stall(run, finding, since, applied_at))
}

/// When the member queued a revocation. etcd checks its leadership once for all expired leases, and then proposes 16 at a time. If
/// those are lost, the rest follow once they have timed out (`revokeExpiredLeases` in `etcdserver/server.go`).
fn queued_at(run: &Run<'_>, finding: &Finding, applied_at: u64) -> u64 {
    let timeout = request_timeout_ns(run.about.election_seconds);
    let mut at = applied_at;
    for effect in of_kind(run, EffectKind::TimedOutRevocations, 0).rev() {
        if is_faulty(finding, &effect.member) && effect.at.abs_diff(at) <= PROPOSAL_NS {
            at = effect.at.saturating_sub(timeout);
        }
    }
    at
}

/// The stall in which a faulty member was deposed, if it had not known its successor for long at this time.
fn find_stall(run: &Run<'_>, finding: &Finding, since: u64, at: u64) -> Option<Trigger> {
    let last_as_leader = run
        .leaders()
        .filter(|status| is_faulty(finding, status.member) && status.call <= at)
        .max_by_key(|status| status.call)?;
    let member = last_as_leader.member;
    let in_later_terms = || run.all_ops().filter(|op| op.term() > last_as_leader.term());
    let deposed_at = in_later_terms().map(Op::latest).min()?;
    let informed_at = in_later_terms()
        .filter(|op| op.member == member && names_leader(op))
        .map(Op::latest)
        .min();
    if informed_at.is_some_and(|informed| informed.saturating_add(PROPOSAL_NS) < at) {
        return None;
    }
    let earliest = deposed_at.saturating_sub(ELECTION_NS).max(since);
    let (stalled_at, _) = stalls(run, member, at)
        .into_iter()
        .find(|(start, end)| *start <= at && *end >= earliest)?;
    Some(Trigger {
        at: stalled_at.max(since),
        text: format!(
            "{member} stalled at {}, and was deposed",
            moment(stalled_at)
        ),
    })
}

fn names_leader(op: &Op<'_>) -> bool {
    matches!(op.response(), Some(Response::Status(status)) if status.leader != 0)
}

/// The start and the end of each fault that can have stalled a member. A pause that was not resumed lasts until `now`.
pub(super) fn stalls(run: &Run<'_>, member: &str, now: u64) -> Vec<(u64, u64)> {
    let holds = run.all_holds().filter(|held| held.member == member);
    let mut spans: Vec<_> = holds.map(|held| (held.at, held.until)).collect();
    let own_steps = || run.all_steps().filter(|step| step.has_target(member));
    for step in own_steps() {
        let start = step.first_at();
        let end_action = match step.kind() {
            Some(FaultAction::Pause) => "resume",
            Some(FaultAction::Hit) if !run.about.undelaying.contains(&step.index) => {
                spans.push((start, start));
                continue;
            }
            _ if step.action == "disk_fault" => "disk_heal",
            _ => continue,
        };
        let end = own_steps().find(|end| end.action == end_action && end.first_at() >= start);
        spans.push((start, end.map_or(now, |end| end.last_at())));
    }
    spans
}
