//! Gives ids to grants that left the id to the store and got no answer.
//!
//! Such a lease is of no use to its owner, but whoever lists leases learns its id. So a lease that is used, and that no
//! grant names, may be of one of these grants.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};

use super::calls::Calls;
use super::leases::lease_of;
use super::operation::{Operation, OperationId, Operations, Role, Seen};
use crate::history::{ObservationRecord, Record, Request};

/// The records with such leases in such grants, if there are both.
pub(super) fn named(
    history: &[Record],
    observations: &[ObservationRecord],
) -> Option<(Vec<Record>, Vec<ObservationRecord>)> {
    let calls = Calls::of(history, observations);
    let aside = Operations::of(calls.aside());
    let mut unnamed = Vec::new();
    let mut granted = HashSet::new();
    for op in &aside.all {
        match (op.request, op.seen) {
            (Request::LeaseGrant { id: 0, ttl }, Seen::Unknown) => {
                unnamed.push((op.call, op.id, *ttl));
            }
            (Request::LeaseGrant { .. }, _) => granted.extend(lease_of(op)),
            _ => {}
        }
    }
    // Which grant made which lease is not known, so each may have had the shortest time.
    let ttl = unnamed.iter().map(|(.., ttl)| *ttl).min()?;
    let mut needed_by = BTreeMap::new();
    for op in &Operations::of(calls.all()).all {
        for lease in used(op).into_iter().filter(|id| !granted.contains(id)) {
            let first = needed_by.entry(lease).or_insert(op.ret);
            *first = op.ret.min(*first);
        }
    }
    // A grant can take effect at any later time: if any pairing fits by time, that of the first with the first does.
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

/// The leases that were there if the operation took effect.
fn used(op: &Operation) -> Vec<i64> {
    let mut leases = Vec::new();
    match (op.role, op.request) {
        (Role::Renewal(id), _) => leases.push(id),
        (Role::Revoke(_) | Role::Maybe, Request::LeaseRevoke { id }) => leases.push(*id),
        (Role::Write(_) | Role::Maybe, _) => op.each_put(|put| leases.push(put.lease)),
        _ => {}
    }
    leases.retain(|id| *id != 0);
    leases
}
