//! Indexes puts and deletes by key, with the time span in which each can have taken effect.

use std::collections::{BTreeMap, HashMap};

use crate::history::{Bytes, DeleteRequest, KeyValue, PutRequest, Request, Response, StartState};
use crate::model::in_range;
use crate::run::{self, Class, Op, Run};

/// A put, alone or in a transaction, that may have taken effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub(super) op: Op<'a>,
    /// The value written; `None` if the put kept the key's value (`ignore_value`).
    pub(super) value: Option<&'a Bytes>,
    pub(super) acknowledged: bool,
    /// The latest time at which the put can have taken effect.
    pub(super) latest: u64,
    lease: Lease,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lease {
    None,
    Attached(i64),
    /// The put kept the lease. Holds the lease with which the key began the segment, or 0.
    Unchanged(i64),
}

/// A delete, alone or in a transaction, that may have taken effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Removal<'a> {
    pub(super) op: Op<'a>,
    pub(super) acknowledged: bool,
    /// The latest time at which the delete can have taken effect.
    pub(super) latest: u64,
    start: &'a Bytes,
    end: &'a Bytes,
}

impl Removal<'_> {
    pub(super) fn covers(&self, key: &Bytes) -> bool {
        in_range(key, self.start, self.end)
    }
}

/// All operations that can have changed a key.
#[derive(Debug, Default)]
pub(super) struct KeyChanges<'a> {
    pub(super) writes: BTreeMap<&'a Bytes, Vec<Write<'a>>>,
    /// The keys that existed before the run.
    initial: BTreeMap<&'a Bytes, &'a KeyValue>,
    /// The state that an earlier segment left.
    pub(super) start: Option<&'a StartState>,
    single: HashMap<&'a Bytes, Vec<Removal<'a>>>,
    ranges: Vec<Removal<'a>>,
    /// The latest time at which each lease can have been revoked.
    revoked: HashMap<i64, u64>,
    /// The earliest time at which each lease that was certainly or possibly granted can expire.
    expires: HashMap<i64, u64>,
    /// Requests that certainly succeeded or certainly failed, indexed by the key and value of each put that they
    /// contain, in any branch.
    carried: HashMap<(&'a Bytes, &'a Bytes), Op<'a>>,
}

impl<'a> KeyChanges<'a> {
    /// Indexes a run's writes, except those that certainly had no effect. Rejected requests count as possible writes,
    /// because another check judges whether a rejection really had no effect.
    pub(super) fn of(run: &Run<'a>) -> Self {
        let start = run.start_state();
        let leases = start.leases.iter();
        let mut events = Self {
            start: start.is_inherited().then_some(start),
            expires: leases
                .map(|lease| (lease.id, lease.granted_at.saturating_add(lease.ttl)))
                .collect(),
            initial: run.initial_data().keys,
            ..Self::default()
        };
        for op in &run.ops {
            let in_doubt = matches!(op.class, Class::Refused | Class::Unknown);
            if !in_doubt {
                let puts = op.request.puts().map(|put| ((&put.key, &put.value), *op));
                events.carried.extend(puts);
            }
            if op.class != Class::Definite {
                events.add(op);
            }
        }
        if start.is_inherited() && run.about.differences.expiry_by_key {
            // An earlier segment may have granted the same IDs.
            events.expires.clear();
        }
        events
    }

    /// The key's version at the end of the previous segment.
    pub(super) fn inherited(&self, key: &Bytes) -> Option<&'a KeyValue> {
        self.start?.get(key)
    }

    /// Finds a request that contains a put of this key and value, and that certainly succeeded or certainly failed.
    /// Used to explain a value that no put can have written: that request failed, or took its other branch.
    pub(super) fn carrier(&self, key: &'a Bytes, value: &'a Bytes) -> Option<&Op<'a>> {
        self.carried.get(&(key, value))
    }

    fn add(&mut self, op: &Op<'a>) {
        op.visit_writes(&mut |write, execution| {
            let is_certain = op.class == Class::Ok && execution.is_taken;
            match write {
                run::Write::Put(put) => self.put(op, put, is_certain),
                run::Write::Delete(delete) => self.delete(op, delete, is_certain),
            }
        });
        match op.request {
            Request::LeaseRevoke { id } => {
                let latest = self.revoked.entry(*id).or_default();
                *latest = (*latest).max(op.latest());
            }
            Request::LeaseGrant { id, ttl } => {
                let (id, ttl) = match op.response() {
                    Some(Response::LeaseGrant { id, ttl, .. }) => (*id, *ttl),
                    _ => (*id, *ttl),
                };
                let ttl = u64::try_from(ttl)
                    .unwrap_or(0)
                    .saturating_mul(1_000_000_000);
                let earliest = op.call.saturating_add(ttl);
                let expiry = self.expires.entry(id).or_insert(earliest);
                *expiry = (*expiry).min(earliest);
            }
            _ => {}
        }
    }

    fn put(&mut self, op: &Op<'a>, put: &'a PutRequest, acknowledged: bool) {
        let lease = match (put.ignore_lease, put.lease) {
            (true, _) => Lease::Unchanged(self.inherited(&put.key).map_or(0, |kv| kv.lease)),
            (false, 0) => Lease::None,
            (false, id) => Lease::Attached(id),
        };
        self.writes.entry(&put.key).or_default().push(Write {
            op: *op,
            value: (!put.ignore_value).then_some(&put.value),
            acknowledged,
            latest: op.latest(),
            lease,
        });
    }

    fn delete(&mut self, op: &Op<'a>, delete: &'a DeleteRequest, acknowledged: bool) {
        let removal = Removal {
            op: *op,
            acknowledged,
            latest: op.latest(),
            start: &delete.key,
            end: &delete.range_end,
        };
        if delete.range_end.is_empty() {
            self.single.entry(&delete.key).or_default().push(removal);
        } else {
            self.ranges.push(removal);
        }
    }

    pub(super) fn removals(&self, key: &Bytes) -> impl Iterator<Item = &Removal<'a>> {
        let single = self.single.get(key).into_iter().flatten();
        single.chain(self.ranges.iter().filter(|removal| removal.covers(key)))
    }

    /// The latest time at which a put of `value` to `key` can have taken effect; `None` if there is no such put.
    pub(super) fn latest_write(&self, key: &Bytes, value: &Bytes) -> Option<u64> {
        let writes = self.writes.get(key).into_iter().flatten();
        let times = writes
            .filter(|write| write.value == Some(value))
            .map(|write| write.latest);
        let is_initial = self.initial.get(key).is_some_and(|kv| kv.value == *value);
        times.chain(is_initial.then_some(0)).max()
    }

    /// The latest time at which a delete, or a lease's expiry or revocation, can have removed the key. A lease removes
    /// a key only while it is attached, so the lease of a completed put cannot remove the value of a later put.
    pub(super) fn latest_removal(&self, key: &Bytes, read_until: u64) -> RemovalBound<'_, 'a> {
        let explicit = self.removals(key).map(|removal| removal.latest).max();
        let writes = self.writes.get(key).map_or([].as_slice(), Vec::as_slice);
        let leased = writes
            .iter()
            .filter_map(|write| Some(self.lease_end(write, writes, read_until)?.min(write.latest)))
            .max();
        RemovalBound {
            events: self,
            writes,
            read_until,
            others: explicit.max(leased),
        }
    }

    /// The latest time at which the lease of a put can have expired or been revoked; `None` if neither is possible.
    fn lease_end(&self, write: &Write<'a>, writes: &[Write<'a>], read_until: u64) -> Option<u64> {
        match write.lease {
            Lease::None => None,
            Lease::Attached(id) => self.end_of(id, read_until),
            Lease::Unchanged(inherited) => writes
                .iter()
                .filter_map(|other| match other.lease {
                    Lease::Attached(id) => self.end_of(id, read_until),
                    _ => None,
                })
                .chain(self.end_of(inherited, read_until))
                .max(),
        }
    }

    fn end_of(&self, id: i64, read_until: u64) -> Option<u64> {
        if id == 0 {
            return None;
        }
        let expired = match self.expires.get(&id) {
            Some(earliest) => (*earliest <= read_until).then_some(u64::MAX),
            None => Some(u64::MAX),
        };
        expired.max(self.revoked.get(&id).copied())
    }
}

/// The latest time at which a key can have been removed.
pub(super) struct RemovalBound<'e, 'a> {
    events: &'e KeyChanges<'a>,
    writes: &'e [Write<'a>],
    read_until: u64,
    others: Option<u64>,
}

impl<'a> RemovalBound<'_, 'a> {
    /// Whether anything can have removed a key-value that an earlier segment left.
    pub(super) fn explains_inherited(&self, kv: &KeyValue) -> bool {
        self.others.is_some() || self.events.end_of(kv.lease, self.read_until).is_some()
    }

    /// Whether a delete, or a lease's expiry or revocation, can have removed this write's value.
    pub(super) fn explains(&self, write: &Write<'a>) -> bool {
        let own = self.events.lease_end(write, self.writes, self.read_until);
        self.others
            .max(own)
            .is_some_and(|latest| latest >= write.op.call)
    }
}
