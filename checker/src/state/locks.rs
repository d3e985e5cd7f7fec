//! What the records prove about the keys of locks and elections.
//!
//! Lock and Campaign create the key `name/lease`. The key with the lowest create revision under `name/` holds the lock
//! or leads the election.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};

use super::leases::KeptLeases;
use crate::history::{
    Bytes, EventKind, KeyValue, LockRequest, LockResponse, RangeRequest, RangeResponse, Request,
    Response,
};
use crate::model::bounds;
use crate::run::{Class, KeptOp, Op, Run, deletes};

const SECOND: u64 = 1_000_000_000;

/// A response's claim that a key existed from revision `created` to revision `at`.
#[derive(Clone, Copy)]
pub(crate) struct Presence<'a> {
    pub op: &'a Op<'a>,
    pub created: i64,
    pub at: i64,
    /// The key's mod revision at `at`, if known.
    pub modified: Option<i64>,
    pub kv: Option<&'a KeyValue>,
}

/// A response's claim that a key did not exist at revision `at`.
pub(crate) struct Absence<'a> {
    pub op: &'a Op<'a>,
    pub at: i64,
    /// If set, the claim is only that the key did not have this create revision.
    created: Option<i64>,
}

#[derive(Default)]
pub(crate) struct LockKey<'a> {
    pub presences: Vec<Presence<'a>>,
    /// Sorted by revision.
    absences: Vec<Absence<'a>>,
    /// The values that requests may have put.
    pub values: HashSet<&'a [u8]>,
    /// The key-value at the start of the run or segment.
    pub initial: Option<&'a KeyValue>,
    /// The lease in the key's name.
    pub lease: i64,
    /// Whether the key may have been put without a Lock or Campaign, or with another lease.
    pub has_other_writers: bool,
    acquisitions: usize,
    /// For each request that may delete the key: the latest time of its effect, and the earliest time at which it or
    /// one of the following requests was sent. Sorted.
    removals: Vec<(u64, u64)>,
}

impl<'a> LockKey<'a> {
    /// The first evidence of the key, if the key was created only once.
    pub(crate) fn only_creation(&self) -> Option<&Presence<'a>> {
        self.presences.first().filter(|_| self.has_one_creator())
    }

    pub(crate) fn has_one_creator(&self) -> bool {
        self.acquisitions == 1 && !self.has_other_writers
    }

    /// Evidence that the key that was created at revision `created` was gone by revision `at`.
    pub(crate) fn absence(&self, created: i64, at: i64) -> Option<&Absence<'a>> {
        let first = self
            .absences
            .partition_point(|absence| absence.at < created);
        let mut within = self.absences[first..]
            .iter()
            .take_while(|absence| absence.at <= at);
        within.find(|absence| absence.created.is_none_or(|only| only == created))
    }

    fn finish(&mut self, revocations: &[&'a Op<'a>]) {
        for op in revocations {
            self.removals.push((op.latest(), op.call));
            if let Some(at) = op.revision().filter(|_| !self.has_other_writers) {
                self.absences.push(Absence {
                    op,
                    at,
                    created: None,
                });
            }
        }
        self.absences.sort_by_key(|absence| absence.at);
        self.removals.sort_unstable();
        let mut earliest = u64::MAX;
        for (_, sent) in self.removals.iter_mut().rev() {
            earliest = earliest.min(*sent);
            *sent = earliest;
        }
    }
}

/// The requests that may have granted or revoked one lease ID.
#[derive(Default)]
struct LeaseRequests<'a> {
    /// Each grant, with the earliest time at which its lease may expire.
    grants: Vec<(&'a Op<'a>, u64)>,
    revocations: Vec<&'a Op<'a>>,
    /// When the last request was sent that needed the lease and succeeded.
    last_use: u64,
}

impl LeaseRequests<'_> {
    /// Whether a grant may have been in force at some time during a successful call.
    fn may_exist(&self, op: &Op<'_>) -> bool {
        let earlier = self
            .revocations
            .iter()
            .filter(|revocation| revocation.latest() < op.call);
        let revoked = earlier.map(|revocation| revocation.call).max().unwrap_or(0);
        self.grants
            .iter()
            .any(|(grant, _)| grant.call <= op.latest() && grant.latest() >= revoked)
    }

    /// The time before which the lease that `op` used cannot have expired. Renewals are no evidence, since a deposed
    /// leader may acknowledge them.
    fn unexpired_until(&self, op: &Op<'_>) -> Option<u64> {
        let earlier = self
            .grants
            .iter()
            .filter(|(grant, _)| grant.latest() < op.call);
        let newest = earlier.map(|(grant, _)| grant.call).max()?;
        let ret = op.ret?;
        let possible = self
            .grants
            .iter()
            .filter(|(grant, _)| grant.latest() >= newest && grant.call <= ret);
        let expiry = possible.map(|(_, expiry)| *expiry).min()?;
        Some(if self.grants.len() == 1 {
            expiry.max(self.last_use)
        } else {
            expiry
        })
    }
}

pub(crate) struct Locks<'a> {
    names: HashSet<&'a [u8]>,
    /// The keys under all names.
    pub keys: BTreeMap<Bytes, LockKey<'a>>,
    leases: HashMap<i64, LeaseRequests<'a>>,
    /// Whether every key and lease comes from a recorded request.
    pub knows_all_writes: bool,
    /// The revision at which this segment starts. Key-values of earlier revisions are not evidence.
    start_revision: Option<i64>,
}

impl<'a> Locks<'a> {
    /// `earlier` are the calls and lease requests that earlier segments have passed on. `creators` are the calls among
    /// them that alone can have created their key.
    pub(crate) fn of(run: &'a Run<'a>, earlier: &'a [Op<'a>], creators: &[KeptOp]) -> Self {
        let ops = earlier.iter().chain(&run.ops);
        let names = ops.clone().filter_map(|op| op.lock_request()?.name());
        let mut locks = Self {
            names: names.map(Bytes::as_slice).collect(),
            keys: BTreeMap::new(),
            leases: HashMap::new(),
            knows_all_writes: !run.about.differences.initial_data
                && !run.shares_cluster()
                && KeptLeases::before(run).is_complete(),
            start_revision: run.earlier.end.map(|end| end.revision),
        };
        let ops = ops.filter(|op| op.class != Class::Definite && !op.is_implied());
        ops.clone().for_each(|op| locks.add_acquisition(op));
        for op in ops {
            locks.add_writes(op);
            locks.add_lease_request(op);
            if !run.left_out.distrusts(op) {
                locks.add_response(op);
            }
        }
        let created: HashSet<_> = creators
            .iter()
            .filter_map(|call| call.op().lock_request()?.key())
            .collect();
        for (name, kv) in run.initial_data().keys {
            locks.update(name, |key| {
                key.has_other_writers |= !created.contains(name);
                key.initial = Some(kv);
                key.values.insert(kv.value.as_slice());
            });
        }
        locks.add_events(run);
        for key in locks.keys.values_mut() {
            let lease = locks.leases.get(&key.lease);
            key.finish(lease.map_or(&[], |lease| &lease.revocations));
        }
        locks
    }

    /// The time before which no other request and no expiry can have deleted the key of a successful Lock or Campaign.
    pub(crate) fn intact_until(&self, op: &Op<'_>) -> Option<u64> {
        let key = self
            .keys
            .get(&op.lock_request()?.key()?)
            .filter(|key| !key.has_other_writers)?;
        let next = key
            .removals
            .partition_point(|(latest, _)| *latest < op.call);
        let removal = key.removals.get(next).map_or(u64::MAX, |(_, sent)| *sent);
        Some(removal.min(self.leases.get(&key.lease)?.unexpired_until(op)?))
    }

    /// Whether a call's lease certainly existed throughout the call.
    pub(crate) fn had_lease(&self, op: &Op<'_>) -> bool {
        let lease = op
            .lock_request()
            .and_then(|call| self.leases.get(&call.lease()?));
        lease.is_some_and(|lease| {
            lease.unexpired_until(op) > op.ret
                && lease
                    .revocations
                    .iter()
                    .all(|revocation| Some(revocation.call) > op.ret)
        })
    }

    /// Whether a successful call needed a lease that was not yet granted or already revoked.
    pub(crate) fn lacked_lease(&self, op: &Op<'_>) -> bool {
        let Some(call) = op
            .lock_request()
            .filter(|_| op.class == Class::Ok && self.knows_all_writes)
        else {
            return false;
        };
        // Lock and Campaign adopt an existing key, whatever its lease.
        let owns_key = || {
            call.key()
                .and_then(|name| self.keys.get(&name))
                .is_some_and(|key| !key.has_other_writers)
        };
        let needs_lease =
            matches!(call, LockRequest::Proclaim { .. }) || call.acquires() && owns_key();
        let may_exist = |id: i64| {
            self.leases
                .get(&id)
                .is_some_and(|lease| lease.may_exist(op))
        };
        // A grant of ID 0 without a response may have created any lease.
        needs_lease && !call.lease().is_none_or(may_exist) && !may_exist(0)
    }

    /// Whether nothing but the expiry or revocation of its lease can have deleted a failed call's key.
    pub(crate) fn is_only_writer(&self, op: &Op<'_>) -> bool {
        let key = op
            .lock_request()
            .and_then(|call| self.keys.get(&call.key()?));
        key.is_some_and(|key| {
            let revocations = self
                .leases
                .get(&key.lease)
                .map_or(0, |lease| lease.revocations.len());
            !key.has_other_writers && key.removals.len() == revocations + 1
        })
    }

    /// Updates what is known about a key, if it is under the name of a lock or election.
    fn update(&mut self, key: &Bytes, update: impl FnOnce(&mut LockKey<'a>)) {
        let bytes = key.as_slice();
        if (0..bytes.len()).any(|end| bytes[end] == b'/' && self.names.contains(&bytes[..end])) {
            update(self.keys.entry(key.clone()).or_default());
        }
    }

    fn add_acquisition(&mut self, op: &Op<'_>) {
        if let Some(call) = op.lock_request().filter(|call| call.acquires())
            && let Some((name, lease)) = call.key().zip(call.lease())
        {
            let key = self.keys.entry(name).or_default();
            key.acquisitions += 1;
            key.lease = lease;
        }
    }

    fn add_writes(&mut self, op: &'a Op<'a>) {
        let removal = (op.latest(), op.call);
        for put in op.request.puts() {
            self.update(&put.key, |key| {
                key.has_other_writers = true;
                key.values.insert(put.value.as_slice());
            });
        }
        for range in deletes(op.request).filter_map(|delete| bounds(&delete.key, &delete.range_end))
        {
            for (_, key) in self.keys.range_mut::<Bytes, _>(range) {
                key.removals.push(removal);
            }
        }
        let Some((call, name)) = op.lock_request().and_then(|call| Some((call, call.key()?)))
        else {
            return;
        };
        self.update(&name, |key| {
            match call {
                LockRequest::Lock { .. } => key.values.extend([b"".as_slice()]),
                LockRequest::Campaign { value, .. } => key.values.extend([value.as_slice()]),
                LockRequest::Proclaim { leader, value } => {
                    key.values.insert(value.as_slice());
                    // With revision 0, the call creates the key.
                    key.has_other_writers |= leader.lease != key.lease || leader.rev == 0;
                }
                _ => key.removals.push(removal),
            }
            if call.acquires() && op.class != Class::Ok {
                key.removals.push(removal);
            }
        });
    }

    fn add_lease_request(&mut self, op: &'a Op<'a>) {
        match (op.request, op.response()) {
            (_, Some(Response::LeaseGrant { id, ttl, .. }))
            | (Request::LeaseGrant { id, ttl }, None) => {
                let ttl = u64::try_from(*ttl).unwrap_or(0).saturating_mul(SECOND);
                self.leases
                    .entry(*id)
                    .or_default()
                    .grants
                    .push((op, op.call.saturating_add(ttl)));
            }
            (Request::LeaseRevoke { id }, response) => {
                let lease = self.leases.entry(*id).or_default();
                lease.revocations.push(op);
                lease.last_use = lease.last_use.max(response.map_or(0, |_| op.call));
            }
            _ => {}
        }
    }

    fn add_response(&mut self, op: &'a Op<'a>) {
        match (op.request, op.response()) {
            (Request::Range(range), Some(Response::Range(response))) => {
                self.add_range(op, range, response)
            }
            (Request::Lock(call), Some(Response::Lock(response))) => {
                self.add_call(op, call, response)
            }
            (_, Some(Response::Observe { messages })) => {
                // The header may be that of a later event.
                for kv in messages.iter().flat_map(|message| &message.kv) {
                    self.add_key_value(op, kv, kv.mod_revision);
                }
            }
            _ => {}
        }
    }

    fn add_range(&mut self, op: &'a Op<'a>, range: &RangeRequest, response: &'a RangeResponse) {
        if !range.is_plain() || range.values_dropped {
            return;
        }
        let at = response.header.revision;
        for kv in &response.kvs {
            self.add_key_value(op, kv, at);
        }
        if response.kvs.is_empty() && range.range_end.is_empty() {
            self.add_absence(op, &range.key, at, None);
        }
    }

    fn add_call(&mut self, op: &'a Op<'a>, call: &LockRequest, response: &'a LockResponse) {
        let at = response.header.revision;
        let (leader, modified) = match (call, &response.leader, &response.kv) {
            (LockRequest::Campaign { .. }, Some(leader), _) => (leader, None),
            (LockRequest::Proclaim { leader, .. }, ..) if leader.rev != 0 => (leader, Some(at)),
            (LockRequest::Leader { .. }, _, Some(kv)) => return self.add_key_value(op, kv, at),
            (LockRequest::Unlock { key }, ..) => return self.add_absence(op, key, at, None),
            (LockRequest::Resign { leader }, ..) => {
                return self.add_absence(op, &leader.key, at, Some(leader.rev));
            }
            _ => return,
        };
        let presence = Presence {
            op,
            created: leader.rev,
            at,
            modified,
            kv: None,
        };
        self.update(&leader.key, |key| key.presences.push(presence));
    }

    fn add_events(&mut self, run: &'a Run<'a>) {
        for watch in &run.watches {
            let op = &watch.op;
            for event in watch
                .messages
                .iter()
                .flat_map(|message| &message.response.events)
            {
                let at = event.kv.mod_revision;
                if Some(at) <= self.start_revision {
                    continue;
                }
                // A transaction can put and delete a key at one revision.
                let Some(key) = self
                    .keys
                    .get_mut(&event.kv.key)
                    .filter(|key| !key.has_other_writers)
                else {
                    continue;
                };
                if event.kind == EventKind::Put {
                    self.add_key_value(op, &event.kv, at);
                    continue;
                }
                key.absences.push(Absence {
                    op,
                    at,
                    created: None,
                });
                if let Some(&Presence { created, .. }) = key.only_creation() {
                    key.presences.push(Presence {
                        op,
                        created,
                        at: at.saturating_sub(1),
                        modified: None,
                        kv: None,
                    });
                }
            }
        }
    }

    fn add_key_value(&mut self, op: &'a Op<'a>, kv: &'a KeyValue, at: i64) {
        if Some(at) < self.start_revision {
            return;
        }
        let presence = Presence {
            op,
            created: kv.create_revision,
            at,
            modified: Some(kv.mod_revision),
            kv: Some(kv),
        };
        self.update(&kv.key, |key| key.presences.push(presence));
    }

    fn add_absence(&mut self, op: &'a Op<'a>, key: &Bytes, at: i64, created: Option<i64>) {
        self.update(key, |key| key.absences.push(Absence { op, at, created }));
    }
}
