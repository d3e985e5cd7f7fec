//! Bounds the times at which leases may have expired.

use hashbrown::HashMap;

use super::operation::{Op, Operation, Operations, Role};
use crate::history::{Request, Response, StartLease};

pub(super) const NANOS: u64 = 1_000_000_000;

pub(super) struct Leases {
    /// Each lease's acknowledged renewals, sorted by return time. An entry has the renewal's return time, and the
    /// latest invocation time of the renewals that had returned by then.
    renewals: HashMap<i64, Vec<(u64, u64)>>,
    /// Grants whose result is unknown, by lease, sorted by invocation time.
    pub maybe_grants: HashMap<i64, Vec<Op>>,
    /// Revocations whose result is unknown, by lease, sorted by invocation time.
    pub maybe_revokes: HashMap<i64, Vec<Op>>,
    /// The earliest time at which each grant's lease can have expired, ascending.
    expiries: Vec<(u64, i64)>,
    /// The leases of the start state.
    inherited: HashMap<i64, StartLease>,
}

impl Leases {
    pub(super) fn of(operations: &Operations) -> Self {
        let inherited = || operations.start.leases.iter();
        let mut this = Self {
            renewals: HashMap::new(),
            maybe_grants: HashMap::new(),
            maybe_revokes: HashMap::new(),
            expiries: inherited()
                .map(|lease| (lease.earliest_expiry(), lease.id))
                .collect(),
            inherited: inherited().map(|lease| (lease.id, *lease)).collect(),
        };
        for &index in &operations.of_leases {
            let op = &operations.all[index];
            if let (Role::Read(_) | Role::MaybeWrite, Request::LeaseGrant { .. }) =
                (op.role, op.request)
                && let Some(lease) = lease_of(op)
            {
                this.expiries
                    .push((op.call.saturating_add(time_to_live(op)), lease));
            }
            match (op.role, op.request) {
                (Role::Renewal(lease), _) => {
                    this.renewals
                        .entry(lease)
                        .or_default()
                        .push((op.ret, op.call));
                }
                (Role::MaybeWrite, Request::LeaseGrant { .. })
                    if let Some(lease) = lease_of(op) =>
                {
                    this.maybe_grants.entry(lease).or_default().push(index);
                }
                (Role::MaybeWrite, Request::LeaseRevoke { id }) => {
                    this.maybe_revokes.entry(*id).or_default().push(index);
                }
                _ => {}
            }
        }
        for renewals in this.renewals.values_mut() {
            renewals.sort_unstable();
            let mut latest = 0;
            for (_, call) in renewals {
                latest = latest.max(*call);
                *call = latest;
            }
        }
        this.expiries.sort_unstable();
        for ops in this
            .maybe_grants
            .values_mut()
            .chain(this.maybe_revokes.values_mut())
        {
            ops.sort_by_key(|op| operations.all[*op].call);
        }
        this
    }

    /// The leases that can have expired by `time`.
    pub(super) fn expirable_by(&self, time: u64) -> impl Iterator<Item = i64> {
        let some = self.expiries.partition_point(|(expiry, _)| *expiry <= time);
        self.expiries[..some].iter().map(|(_, lease)| *lease)
    }

    /// The earliest time, not before `after`, at which a lease can have expired: one TTL after the invocation of its
    /// grant and of every renewal acknowledged by that time. A lease of the start state has no `grant`.
    pub(super) fn earliest_expiry(&self, lease: i64, grant: Option<&Operation>, after: u64) -> u64 {
        let (ttl, first) = match (grant, self.inherited.get(&lease)) {
            (Some(grant), _) => {
                let ttl = time_to_live(grant);
                (ttl, grant.call.saturating_add(ttl))
            }
            (None, Some(inherited)) => (inherited.ttl, inherited.earliest_expiry()),
            (None, None) => return u64::MAX,
        };
        let renewals = self.renewals.get(&lease).map_or(&[][..], Vec::as_slice);
        expiry(after.max(first), ttl, |time| {
            let counted = renewals.partition_point(|(ret, _)| *ret < time);
            counted.checked_sub(1).map_or(0, |last| renewals[last].1)
        })
    }
}

/// The earliest time from `start` on that is at least `ttl` after every renewal acknowledged by then. `renewed_by`
/// returns the latest invocation time of those renewals.
pub(super) fn expiry(start: u64, ttl: u64, renewed_by: impl Fn(u64) -> u64) -> u64 {
    let mut time = start;
    loop {
        let later = time.max(renewed_by(time).saturating_add(ttl));
        if later == time {
            return time;
        }
        time = later;
    }
}

/// The granted TTL in nanoseconds, or a lower bound on it if the grant's result is unknown.
pub(super) fn time_to_live(grant: &Operation) -> u64 {
    let seconds = match (grant.response(), grant.request) {
        (Some(Response::LeaseGrant { ttl, .. }), _) => *ttl,
        // The store may raise a short TTL, but never lowers one.
        (_, Request::LeaseGrant { ttl, .. }) => *ttl,
        _ => 0,
    };
    u64::try_from(seconds).unwrap_or(0).saturating_mul(NANOS)
}

/// The lease ID of a grant or revocation.
pub(super) fn lease_of(op: &Operation) -> Option<i64> {
    match (op.request, op.response()) {
        (_, Some(Response::LeaseGrant { id, .. })) => Some(*id),
        (Request::LeaseGrant { id, .. } | Request::LeaseRevoke { id }, _) => Some(*id),
        _ => None,
    }
}
