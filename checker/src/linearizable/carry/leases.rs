//! Determines the leases that may exist at a boundary, and when they can expire.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};

use super::super::leases::{NANOS, lease_of, time_to_live};
use super::super::operation::{CallResult, Operation, OperationId, Role};
use super::{BoundaryState, Sealed};
use crate::history::{Request, StartLease, StartState};

/// If the store cannot list its leases, a lease without keys is taken to be gone this long after its TTL has passed.
const OVERDUE_MAX: u64 = 3600 * NANOS;

impl<'a> Sealed<'a, '_> {
    pub(super) fn leases(&self, boundary: &BoundaryState, next: &StartState) -> Vec<StartLease> {
        let attached: HashSet<_> = next.keys.iter().map(|kv| kv.lease).collect();
        let late_puts = self.maybe_writes().flat_map(|op| op.request.puts());
        let wanted: HashSet<_> = late_puts.map(|put| put.lease).collect();
        let mut leases = self.granted_leases(boundary.read_at);
        let listed = boundary
            .leases
            .iter()
            .filter(|_| self.may_have_unnamed_leases());
        for id in listed.flat_map(|(ids, _)| ids).chain(&attached) {
            leases.entry(*id).or_insert((
                StartLease {
                    id: *id,
                    ..StartLease::default()
                },
                true,
            ));
        }
        leases.remove(&0);
        leases.retain(|id, (lease, may_remain)| {
            let may_exist = match &boundary.leases {
                // Between the two reads, a lease can get a key and expire.
                Some((listed, revision)) => {
                    listed.contains(id) || *revision != next.revision && wanted.contains(id)
                }
                None => next.at.saturating_sub(lease.earliest_expiry()) < OVERDUE_MAX,
            };
            attached.contains(id) || *may_remain && may_exist
        });
        leases.into_values().map(|(lease, _)| lease).collect()
    }

    /// Whether a lease can exist whose ID is in no known grant.
    fn may_have_unnamed_leases(&self) -> bool {
        let is_unnamed = |op: &Operation<'_>| {
            matches!(
                (op.request, op.seen),
                (Request::LeaseGrant { id: 0, .. }, CallResult::Unknown)
            )
        };
        self.operations.start.dropped.count > 0 || self.operations.all.iter().any(is_unnamed)
    }

    /// Each lease that was inherited or may have been granted, and whether it can have outlived all acknowledged
    /// revocations. If an ID was granted several times, the bounds hold for all of its grants.
    fn granted_leases(&self, until: u64) -> BTreeMap<i64, (StartLease, bool)> {
        let (mut revoked, mut renewed) = (HashMap::new(), HashMap::new());
        for op in self.trusted().filter(|op| op.ret < until) {
            let latest = match (op.role, op.request) {
                (Role::Revoke(_), Request::LeaseRevoke { id }) => revoked.entry(*id).or_insert(0),
                (Role::Renewal(id), _) => renewed.entry(id).or_insert(0),
                _ => continue,
            };
            *latest = op.call.max(*latest);
        }
        let inherited = self.operations.start.leases.iter().map(|lease| (*lease, 0));
        let granted = self.grants().map(|(id, op)| {
            (
                StartLease {
                    id,
                    ttl: time_to_live(op),
                    granted_at: op.call,
                    renewed_at: 0,
                },
                op.ret,
            )
        });
        let mut leases = BTreeMap::new();
        for (grant, returned) in inherited.chain(granted) {
            let (lease, may_remain) = leases.entry(grant.id).or_insert((grant, false));
            lease.ttl = lease.ttl.min(grant.ttl);
            lease.granted_at = lease.granted_at.min(grant.granted_at);
            lease.renewed_at = renewed.get(&grant.id).copied().unwrap_or(lease.renewed_at);
            *may_remain |= revoked.get(&grant.id).is_none_or(|call| *call <= returned);
        }
        leases
    }

    fn grants(&self) -> impl Iterator<Item = (i64, &Operation<'a>)> {
        let grants = self.operations.all.iter().filter(|op| {
            matches!(op.request, Request::LeaseGrant { .. }) && op.role != Role::Nothing
        });
        grants.filter_map(|op| Some((lease_of(op)?, op)))
    }

    /// The grants that are the only source of a lease that a key or an acknowledged request has used.
    pub(super) fn applied_grants(&self, next: &StartState) -> Vec<OperationId> {
        let inherited = self.operations.start.leases.iter();
        let mut sources: HashMap<_, _> = inherited.map(|lease| (lease.id, None)).collect();
        for (id, op) in self.grants() {
            sources
                .entry(id)
                .and_modify(|only| *only = None)
                .or_insert(Some(op.id));
        }
        let mut used = Vec::from_iter(next.keys.iter().map(|kv| kv.lease));
        for op in self.trusted() {
            match op.role {
                Role::Write(_) => op.each_put(|put| used.push(put.lease)),
                Role::Revoke(_) => used.extend(lease_of(op)),
                _ => {}
            }
        }
        used.iter().filter_map(|id| sources.remove(id)?).collect()
    }
}
