//! The state with which the check of locks continues in the next segment of a long run.

use std::collections::BTreeMap;

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::holders::was_holder;
use crate::history::{Bytes, LockRequest, Purpose};
use crate::linearizable::add_dropped_write;
use crate::run::{Class, Op, Run};
use crate::segments::{Carryover, KeptOp, keep_last};
use crate::state::leases::KeptLeases;
use crate::state::locks::Locks;

/// How many calls with an unknown outcome are kept whose key does not exist.
const PENDING_MAX: usize = 512;

/// For how many names the last holder is kept.
const NAMES_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedLocks {
    /// For each lock key that exists, the call that created it, if no other request can have.
    pub creators: Vec<KeptOp>,
    /// The last holder of each name, whose fencing revision the next must exceed.
    last_holders: Vec<KeptOp>,
}

impl CarriedLocks {
    /// The earlier calls whose keys still exist, and the earlier requests of all leases that calls use.
    pub(super) fn evidence(run: &Run<'_>) -> Vec<KeptOp> {
        let creators = run
            .carryover()
            .map_or(&[][..], |earlier| &earlier.locks.creators);
        let ops = creators
            .iter()
            .map(KeptOp::op)
            .chain(run.ops.iter().copied());
        let used: HashSet<_> = ops.filter_map(|op| op.lock_request()?.lease()).collect();
        let mut requests = KeptLeases::before(run).requests(|id| id == 0 || used.contains(&id));
        requests.extend_from_slice(creators);
        requests
    }

    pub(super) fn last_holders<'a>(run: &Run<'a>) -> BTreeMap<&'a Bytes, Op<'a>> {
        let holders = run
            .carryover()
            .into_iter()
            .flat_map(|earlier| &earlier.locks.last_holders);
        holders
            .map(KeptOp::op)
            .filter_map(|op| Some((op.lock_request()?.name()?, op)))
            .collect()
    }

    /// Passes on the holders of a sealed segment, and the calls that may still take effect. `next` must have its keys
    /// and leases.
    pub(crate) fn carry(run: &Run<'_>, next: &mut Carryover) {
        let kept = Self::evidence(run);
        let earlier = run.restore(&kept);
        let locks = std::cell::LazyCell::new(|| Locks::of(run, &earlier));

        let mut holders = Self::last_holders(run);
        for op in earlier
            .iter()
            .chain(&run.ops)
            .filter(|op| op.class != Class::Definite)
        {
            let Some((call, key)) = op.lock_request().and_then(|call| Some((call, call.key()?)))
            else {
                continue;
            };
            if next.start.get(&key).is_some()
                && call.acquires()
                && locks.keys[&key].has_one_creator()
            {
                next.locks.creators.push(KeptOp::of(op));
            }
            if let Some(name) = call.name()
                && was_holder(&locks, op)
                && holders.get(name).is_none_or(|last| last.ret < op.ret)
            {
                holders.insert(name, *op);
            }
        }
        carry_open_calls(run, next);
        let last_holders = &mut next.locks.last_holders;
        last_holders.extend(holders.values().map(KeptOp::of));
        last_holders.sort_by_key(|holder| holder.ret);
        keep_last(last_holders, NAMES_MAX);
    }
}

/// Passes on the calls that are in flight, and those with an unknown outcome that can still change their key.
fn carry_open_calls(run: &Run<'_>, next: &mut Carryover) {
    // The start state also has the leases that expired after its keys were read.
    let may_exist = |id| {
        next.leases.kept.may_exist(id)
            || next
                .start
                .leases
                .binary_search_by_key(&id, |lease| lease.id)
                .is_ok()
    };
    let (mut open, mut pending) = (Vec::new(), Vec::new());
    for op in run.traffic().iter().filter(|op| op.class == Class::Unknown) {
        let Some(call) = op.lock_request() else {
            continue;
        };
        if op.ret.is_none() || call.key().is_some_and(|key| next.start.get(&key).is_some()) {
            open.push(op);
        } else if lease_of(call).is_some_and(may_exist) {
            pending.push(op);
        }
    }
    let dropped: HashSet<_> = keep_last(&mut pending, PENDING_MAX)
        .iter()
        .map(|op| op.id.number())
        .collect();
    for implied in run.asked_for(Purpose::Implied) {
        if implied.request.writes() && dropped.contains(&u64::from(implied.round)) {
            add_dropped_write(&mut next.start.dropped, &implied.request);
        }
    }
    let calls = open.into_iter().chain(pending).map(KeptOp::of);
    next.history.extend(calls.flat_map(KeptOp::into_records));
}

/// The lease of the key that a call writes.
fn lease_of(call: &LockRequest) -> Option<i64> {
    let LockRequest::Unlock { key } = call else {
        return call.lease();
    };
    let suffix = key.as_slice().rsplit(|byte| *byte == b'/').next()?;
    i64::from_str_radix(std::str::from_utf8(suffix).ok()?, 16).ok()
}
