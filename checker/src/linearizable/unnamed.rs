//! Assigns IDs to lease grants that let the store choose the ID and got no response.
//!
//! The client that asked for such a lease cannot use it, but another can learn its ID by listing leases. So a lease
//! that is used, and whose ID appears in no grant, may come from one of these grants.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};

use super::calls::Calls;
use super::leases::lease_of;
use super::operation::{CallResult, Operation, OperationId, Operations, Role};
use crate::history::{ObservationRecord, Record, Request};

/// Some leases are used although no grant was seen to return their IDs. Returns a copy of the records that assigns
/// those IDs to the grants that got no response, or `None` if there is nothing to assign.
pub(super) fn named(
    history: &[Record],
    observations: &[ObservationRecord],
) -> Option<(Vec<Record>, Vec<ObservationRecord>)> {
    let calls = Calls::of(history, observations);
    let aside = Operations::of(calls.start, calls.aside());
    let mut unnamed = Vec::new();
    let mut granted: HashSet<_> = calls.start.leases.iter().map(|lease| lease.id).collect();
    for op in &aside.all {
        match (op.request, op.seen) {
            (Request::LeaseGrant { id: 0, ttl }, CallResult::Unknown) => {
                unnamed.push((op.call, op.id, *ttl));
            }
            (Request::LeaseGrant { .. }, _) => granted.extend(lease_of(op)),
            _ => {}
        }
    }
    // It is unknown which grant created which lease, so assume the shortest TTL for all.
    let ttl = unnamed.iter().map(|(.., ttl)| *ttl).min()?;
    let mut needed_by = BTreeMap::new();
    for op in &Operations::of(calls.start, calls.all()).all {
        for lease in required_leases(op)
            .into_iter()
            .filter(|id| !granted.contains(id))
        {
            let first = needed_by.entry(lease).or_insert(op.ret);
            *first = op.ret.min(*first);
        }
    }
    // A grant can take effect at any later time, so if any pairing fits real time, pairing in time order does.
    let mut leases = Vec::from_iter(needed_by.into_iter().map(|(lease, by)| (by, lease)));
    leases.sort_unstable();
    unnamed.sort_unstable();
    let pairs = unnamed.iter().zip(leases);
    let ids: HashMap<_, _> = pairs.map(|((_, op, _), (_, id))| (*op, id)).collect();
    if ids.is_empty() {
        return None;
    }

    let name = |op, request: &mut Request| {
        if let Some(&id) = ids.get(&op) {
            *request = Request::LeaseGrant { id, ttl };
        }
    };
    let (mut history, mut observations) = (history.to_vec(), observations.to_vec());
    for record in &mut history {
        if let Record::Invoke(invoke) = record {
            name(OperationId::History(invoke.id), &mut invoke.request);
        }
    }
    for record in &mut observations {
        if let ObservationRecord::Asked(asked) = record {
            name(OperationId::Observation(asked.id), &mut asked.request);
        }
    }
    Some((history, observations))
}

/// The leases that must have existed if the operation took effect.
fn required_leases(op: &Operation) -> Vec<i64> {
    let mut leases = Vec::new();
    match (op.role, op.request) {
        (Role::Renewal(id), _) => leases.push(id),
        (Role::Revoke(_) | Role::MaybeWrite, Request::LeaseRevoke { id }) => leases.push(*id),
        (Role::Write(_) | Role::MaybeWrite, _) => op.each_put(|put| leases.push(put.lease)),
        _ => {}
    }
    leases.retain(|id| *id != 0);
    leases
}
