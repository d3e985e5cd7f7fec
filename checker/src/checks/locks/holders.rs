//! The rules in real time: mutual exclusion, fencing revisions, and errors that deny a holder.

use std::collections::BTreeMap;

use api::errors::messages as errors;

use super::{CarriedLocks, Findings, messages, report, short};
use crate::history::words::timestamp;
use crate::history::{Bytes, LockRequest};
use crate::run::{Op, Run};
use crate::state::locks::Locks;
use crate::verdict::FindingKind;

/// A time in which a client certainly held a lock or led an election.
///
/// A success alone does not prove that. The lease may expire while the response is on its way, and `Election.Campaign`
/// succeeds even if its key was deleted while it waited.
struct Tenure<'a> {
    op: &'a Op<'a>,
    key: Bytes,
    from: u64,
    until: u64,
    is_campaign: bool,
    /// A Lock's header revision, or the revision in a Campaign's leader key.
    fence: i64,
}

impl<'a> Tenure<'a> {
    fn of(locks: &Locks<'_>, op: &'a Op<'a>) -> Option<Self> {
        Self::until(op, locks.intact_until(op)?).filter(|tenure| tenure.from < tenure.until)
    }

    fn until(op: &'a Op<'a>, until: u64) -> Option<Self> {
        let call = op.lock_request().filter(|call| call.acquires())?;
        let response = messages(op).first()?;
        Some(Self {
            op,
            key: call.key()?,
            from: op.ret?,
            until,
            is_campaign: response.leader.is_some(),
            fence: response
                .leader
                .as_ref()
                .map_or(response.header.revision, |leader| leader.rev),
        })
    }
}

pub(super) fn was_holder(locks: &Locks<'_>, op: &Op<'_>) -> bool {
    Tenure::of(locks, op).is_some()
}

/// Returns the number of holders that were judged.
pub(super) fn check<'a>(
    run: &Run<'_>,
    carried: &CarriedLocks,
    locks: &Locks<'_>,
    by_name: &BTreeMap<&Bytes, Vec<&'a Op<'a>>>,
    calls: &[&Op<'_>],
    findings: &mut Findings,
) -> usize {
    let last_holders = carried.last_holders();
    let mut all = BTreeMap::new();
    for (name, ops) in by_name {
        let mut tenures = Vec::from_iter(ops.iter().filter_map(|op| Tenure::of(locks, op)));
        tenures.sort_by_key(|tenure| tenure.from);
        check_exclusion(name, &tenures, findings);
        let last = last_holders.get(*name).and_then(|op| Tenure::until(op, 0));
        let later = tenures
            .iter()
            .filter(|tenure| last.as_ref().is_none_or(|last| last.from < tenure.from));
        check_fencing(name, &Vec::from_iter(last.iter().chain(later)), findings);
        all.insert(*name, tenures);
    }
    for op in calls {
        if locks.lacked_lease(op) {
            let title = format!(
                "a {} call succeeded with a lease that did not exist",
                op.request.kind()
            );
            let rule =
                "Lock, Campaign and Proclaim attach their key to the lease, which must exist.";
            report(findings, FindingKind::LockState, &[op], title, rule);
        }
        if let Some((title, holder)) = false_error(locks, &all, op) {
            let ops = Vec::from_iter(holder.into_iter().chain([*op]));
            let rule = "A lock key lasts until it is deleted, or its lease expires or is revoked.";
            report(findings, FindingKind::LockError, &ops, title, rule);
        }
    }
    all.values()
        .flatten()
        .filter(|tenure| !run.was_judged(tenure.op))
        .count()
}

/// Both calls return only once `waitDeletes` has found no older key.
fn check_exclusion(name: &Bytes, tenures: &[Tenure<'_>], findings: &mut Findings) {
    let Some(mut holder) = tenures.first() else {
        return;
    };
    for next in tenures {
        if next.key != holder.key && next.from < holder.until {
            let verb = if next.is_campaign {
                "led the election"
            } else {
                "held the lock"
            };
            let title = format!(
                "two clients with live leases {verb} {} at {}",
                short(name),
                timestamp(next.from)
            );
            let rule = "Lock and Campaign wait until the previous holder has released the name or lost its lease.";
            report(
                findings,
                FindingKind::TwoHolders,
                &[holder.op, next.op],
                title,
                rule,
            );
        }
        if next.until > holder.until {
            holder = next;
        }
    }
}

/// Keys become the oldest in the order of their creation, and each at a later revision than its predecessor.
fn check_fencing(name: &Bytes, tenures: &[&Tenure<'_>], findings: &mut Findings) {
    for (earlier, later) in tenures.iter().zip(tenures.iter().skip(1)) {
        if earlier.is_campaign == later.is_campaign
            && earlier.key != later.key
            && later.fence <= earlier.fence
        {
            let title = format!(
                "a holder of {} got the fencing revision {} after another had got {}",
                short(name),
                later.fence,
                earlier.fence
            );
            let rule = "Each holder gets a higher revision than the holders before it.";
            report(
                findings,
                FindingKind::Fencing,
                &[earlier.op, later.op],
                title,
                rule,
            );
        }
    }
}

/// Describes an error of `Election.Leader`, `Election.Proclaim` or `Mutex.Lock` whose cause was impossible. Also returns
/// the call that proves it, if there is one.
fn false_error<'a>(
    locks: &Locks<'_>,
    tenures: &BTreeMap<&Bytes, Vec<Tenure<'a>>>,
    op: &Op<'_>,
) -> Option<(String, Option<&'a Op<'a>>)> {
    let (_, message) = op.server_error()?;
    let holder_of = |name: &Bytes| {
        let tenures = tenures.get(name)?;
        let earlier = &tenures[..tenures.partition_point(|tenure| tenure.from < op.call)];
        earlier.last().filter(|tenure| Some(tenure.until) > op.ret)
    };
    let (fact, holder) = match op.lock_request()? {
        LockRequest::Leader { name } if errors::is_election_without_leader(message) => (
            format!("{} had a leader", short(name)),
            Some(holder_of(name)?.op),
        ),
        LockRequest::Proclaim { leader, .. } if errors::is_not_election_leader(message) => {
            let holder = holder_of(&leader.name).filter(|holder| {
                holder.is_campaign && holder.key == leader.key && holder.fence == leader.rev
            })?;
            (
                format!("its sender led {}", short(&leader.name)),
                Some(holder.op),
            )
        }
        _ => {
            let denies_lease = errors::is_lease_not_found(message)
                || errors::is_session_expired(message) && locks.is_only_writer(op);
            (denies_lease && locks.had_lease(op))
                .then(|| ("its lease was alive".to_owned(), None))?
        }
    };
    Some((
        format!(
            "a {} call failed with {message:?} although {fact}",
            op.request.kind()
        ),
        holder,
    ))
}
