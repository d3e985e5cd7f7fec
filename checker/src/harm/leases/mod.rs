//! Harm to the owners of leases that expired.
//!
//! An expiry is not harm in itself: a correct client notices it, and stops or starts again. It is harm if the owner
//! kept writing as the holder of a lock ([`locks`]), never restored the keys it had announced ([`registrations`]), or
//! kept putting keys with the dead lease ([`reuse`]).

mod locks;
mod registrations;
mod renewals;
mod reuse;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::history::{Bytes, EventKind, KeyValue, Outcome, Request, Response};
use crate::run::{Class, Op, OperationId, Run};
use crate::verdict::Guarantee;
use api::errors::messages;

pub(crate) use self::registrations::usages;
use crate::harm::baseline::Baseline;
use crate::harm::clients::{ClientRequest, Clients, Process};
use crate::harm::finding::{Evidence, Findings, key_list};
use crate::harm::keys::{KeyRange, compared, deletes, reads};
use crate::harm::limits::{unmodelled, uses_lock_service};
use crate::harm::revisions::{Cause, Revision, Revisions};

/// Identifies the owner of leases within a process: a group of connections that share leases, which approximates one
/// etcd client object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct OwnerId {
    process: u32,
    series: u32,
}

/// The owner of every client request, and the requests that name each lease.
struct Owners<'c, 'a> {
    by_request: HashMap<OperationId, OwnerId>,
    by_lease: HashMap<i64, Vec<(&'c Process<'a>, ClientRequest<'a>)>>,
}

/// A lease that expired with keys attached.
struct Expiry<'c, 'a> {
    lease: i64,
    revision: &'c Revision<'a>,
    /// The time by which the lease had certainly expired.
    gone_at: u64,
    process: &'c Process<'a>,
    owner: OwnerId,
    /// The requests of the owner's process that name the lease.
    requests: Vec<ClientRequest<'a>>,
}

pub(crate) fn check<'a>(
    run: &Run<'_>,
    clients: &Clients<'a>,
    revisions: &Revisions<'a>,
    baseline: &Baseline,
    findings: &mut Findings,
) {
    if uses_lock_service(run)
        || unmodelled(run).any(|(_, affects)| Guarantee::Lease.is_limited_by(affects))
    {
        return;
    }
    let processes = clients.processes();
    let reused = BTreeSet::from_iter(processes.flat_map(|process| reuse::check(process, findings)));
    let is_expiry = |revision: &&Revision<'_>| matches!(revision.cause, Cause::Expiry { .. });
    let mut expired = revisions.since(0).iter().filter(is_expiry).peekable();
    if expired.peek().is_none() {
        return;
    }
    let owners = Owners::of(clients);
    let expiries = Vec::from_iter(
        expired.filter_map(|revision| Expiry::of(run, &owners, revisions, revision)),
    );
    locks::check(&expiries, &owners, revisions, findings);
    let mut leased_keys = HashMap::new();
    for expiry in expiries
        .iter()
        .filter(|expiry| !reused.contains(&expiry.lease))
    {
        let keys = leased_keys
            .entry(expiry.process.id)
            .or_insert_with(|| registrations::leased_keys(expiry.process));
        if let Some(finding) = registrations::check(run, expiry, &owners, revisions, baseline, keys)
        {
            findings.add(expiry.process.id, "registration".to_owned(), finding);
        }
    }
}

/// The leases that a request grants, renews, revokes or attaches keys to.
fn leases_of(op: &Op<'_>) -> Vec<i64> {
    match (op.request, op.response()) {
        (_, Some(Response::LeaseGrant { id, .. }))
        | (Request::LeaseKeepAlive { id } | Request::LeaseRevoke { id }, _) => vec![*id],
        (request, _) => request
            .puts()
            .map(|put| put.lease)
            .filter(|lease| *lease != 0)
            .collect(),
    }
}

impl<'c, 'a> Owners<'c, 'a> {
    fn of(clients: &'c Clients<'a>) -> Self {
        let mut owners = Self {
            by_request: HashMap::new(),
            by_lease: HashMap::new(),
        };
        for process in clients.processes() {
            // A disjoint-set forest of the connection series that use leases.
            let mut parents = BTreeMap::new();
            let mut first_user = HashMap::new();
            for request in &process.requests {
                for lease in leases_of(request) {
                    owners
                        .by_lease
                        .entry(lease)
                        .or_default()
                        .push((process, *request));
                    let series = request.connection.series;
                    let [own, other] = [series, *first_user.entry(lease).or_insert(series)]
                        .map(|series| root(&parents, series));
                    parents.insert(own.min(other), own.min(other));
                    parents.insert(own.max(other), own.min(other));
                }
            }
            // A client that balances requests over members may not have used a lease on every connection.
            let roots = BTreeSet::from_iter(parents.keys().map(|series| root(&parents, *series)));
            let only_root = roots.first().copied().filter(|_| roots.len() == 1);
            for request in &process.requests {
                let owner = OwnerId {
                    process: process.id,
                    series: only_root.unwrap_or_else(|| root(&parents, request.connection.series)),
                };
                owners.by_request.insert(request.id, owner);
            }
        }
        owners
    }

    fn of_request(&self, op: &Op<'_>) -> Option<OwnerId> {
        self.by_request.get(&op.id).copied()
    }
}

fn root(parents: &BTreeMap<u32, u32>, mut series: u32) -> u32 {
    while let Some(parent) = parents.get(&series).filter(|parent| **parent != series) {
        series = *parent;
    }
    series
}

fn is_grant(op: &Op<'_>) -> bool {
    matches!(op.request, Request::LeaseGrant { .. })
}

fn may_have_succeeded(op: &Op<'_>) -> bool {
    matches!(op.class, Class::Ok | Class::Unknown) && !reports_lease_gone(op)
}

/// Whether a response says that the lease of its request does not exist.
fn reports_lease_gone(op: &Op<'_>) -> bool {
    match op.outcome {
        Some(Outcome::Ok {
            response: Response::LeaseKeepAlive { ttl, .. },
        }) => *ttl <= 0,
        Some(Outcome::Error { message, .. }) => messages::is_lease_not_found(message),
        _ => false,
    }
}

impl<'c, 'a> Expiry<'c, 'a> {
    /// Describes the expiry of a lease. Returns `None` unless the expiry is proven and the lease's owner was running
    /// then.
    fn of(
        run: &Run<'_>,
        owners: &Owners<'c, 'a>,
        revisions: &Revisions<'a>,
        revision: &'c Revision<'a>,
    ) -> Option<Self> {
        let Cause::Expiry { lease } = revision.cause else {
            return None;
        };
        let users = owners.by_lease.get(&lease)?;
        let is_renewal =
            |request: &ClientRequest<'_>| matches!(request.request, Request::LeaseKeepAlive { .. });
        let candidates = users
            .iter()
            .filter(|(_, request)| is_renewal(request) || request.request.writes());
        let (process, request) =
            candidates.max_by_key(|(_, request)| (is_renewal(request), request.call))?;
        let own = users.iter().filter(|(user, _)| user.id == process.id);
        let requests = Vec::from_iter(own.map(|(_, request)| *request));

        // A revocation without a response has the same effect as an expiry.
        let is_revoked = users.iter().any(|(_, request)| {
            matches!(request.request, Request::LeaseRevoke { .. })
                && request.call < revision.known_at
        });
        let gone_at = if revision.is_certain {
            revision.known_at
        } else {
            let told = requests
                .iter()
                .filter(|request| reports_lease_gone(request));
            let told = told.filter_map(|request| request.ret).min();
            let seen = told
                .into_iter()
                .chain(first_read_without_keys(run, revisions, revision))
                .min()?;
            seen.max(revision.known_at)
        };
        (!is_revoked && gone_at <= process.alive_until).then_some(Self {
            lease,
            revision,
            gone_at,
            process,
            owner: owners.of_request(request)?,
            requests,
        })
    }

    fn keys(&self) -> impl Iterator<Item = &KeyValue> {
        self.revision.changes.iter().map(|change| &change.kv)
    }

    /// When a response first told the owner that the lease was gone.
    fn told_at(&self) -> Option<u64> {
        let told = self
            .requests
            .iter()
            .filter(|request| reports_lease_gone(request));
        told.filter_map(|request| request.ret).min()
    }

    /// The last request that certainly extended the lease, with the TTL that it returned.
    fn last_renewal(&self) -> Option<(&ClientRequest<'a>, i64)> {
        self.requests
            .iter()
            .rev()
            .find_map(|request| match request.response()? {
                Response::LeaseGrant { ttl, .. } | Response::LeaseKeepAlive { ttl, .. }
                    if *ttl > 0 =>
                {
                    Some((request, *ttl))
                }
                _ => None,
            })
    }

    /// The time at which the process first tried to delete a key or revoke the lease; `u64::MAX` if it never did.
    fn released_at(&self, key: &Bytes, since: u64) -> u64 {
        let mut later = self.process.requests_since(since).iter();
        let release = later.find(|request| {
            *request.request == Request::LeaseRevoke { id: self.lease }
                || deletes(request.request).any(|range| range.contains(key))
                    && (!matches!(request.request, Request::Txn(_))
                        || request.request.puts().next().is_none())
        });
        release.map_or(u64::MAX, |request| request.call)
    }

    /// The evidence for the expiry: the lease's last successful renewal, its first failed renewal, and the expiry
    /// itself.
    fn evidence(&self) -> Vec<Evidence> {
        let mut evidence = Vec::new();
        if let Some((renewal, ttl)) = self.last_renewal() {
            evidence.push(Evidence::request(
                renewal,
                &format!("the last success, with a TTL of {ttl} s"),
            ));
            let mut later = self
                .requests
                .iter()
                .filter(|request| request.call > renewal.call);
            let failed =
                later.find(|request| matches!(request.request, Request::LeaseKeepAlive { .. }));
            evidence.extend(failed.map(|failed| {
                let remark = if reports_lease_gone(failed) {
                    "too late, the lease is gone"
                } else {
                    "no response"
                };
                Evidence::request(failed, remark)
            }));
        }
        let keys = key_list(self.keys().map(|kv| &kv.key));
        let text = format!("lease {:x} has expired, which deleted {keys}", self.lease);
        evidence.push(Evidence::event(self.gone_at, text));
        evidence
    }
}

/// The time of the first response that read one of the expired keys and did not find it.
fn first_read_without_keys(
    run: &Run<'_>,
    revisions: &Revisions<'_>,
    expiry: &Revision<'_>,
) -> Option<u64> {
    let key = &expiry.changes.first()?.kv.key;
    let mut later = revisions.since(expiry.number + 1).iter();
    let recreated =
        later.find(|revision| revision.changes.iter().any(|change| change.kv.key == *key));
    let absent = expiry.number..recreated.map_or(i64::MAX, |revision| revision.number);
    let reads_key = |op: &&Op<'_>| {
        let Request::Range(_) = op.request else {
            return false;
        };
        op.revision()
            .is_some_and(|revision| absent.contains(&revision))
            && reads(op.request).any(|read| {
                read.revision <= 0 && KeyRange::new(&read.key, &read.range_end).contains(key)
            })
    };
    let read = run
        .traffic()
        .iter()
        .filter(reads_key)
        .filter_map(|op| op.ret)
        .min();
    // Creating the key again shows that it was gone, if the request tested for that.
    let created = recreated.and_then(Revision::request).filter(|op| {
        op.class == Class::Ok && compared(op.request).any(|range| range.contains(key))
    });
    read.into_iter().chain(created.and_then(|op| op.ret)).min()
}

/// The name of the lock that a leased key belongs to: the prefix of a key that ends in its lease ID, as in etcd's own
/// recipes, or the key itself if it was created by a transaction that compared it.
fn lock_name(kv: &KeyValue, revisions: &Revisions<'_>) -> Option<Bytes> {
    if kv.lease == 0 {
        return None;
    }
    let suffixes = [format!("{:x}", kv.lease), kv.lease.to_string()];
    let mut prefixes = suffixes
        .iter()
        .filter_map(|suffix| kv.key.as_slice().strip_suffix(suffix.as_bytes()));
    prefixes.next().map(Bytes::from).or_else(|| {
        let creation = creation_of(kv, revisions)?;
        compared(creation.request)
            .any(|range| range.contains(&kv.key))
            .then(|| kv.key.clone())
    })
}

/// The request that created a key.
fn creation_of<'a>(kv: &KeyValue, revisions: &Revisions<'a>) -> Option<&'a Op<'a>> {
    let revision = revisions.since(kv.create_revision).first()?;
    let is_put = revision
        .changes
        .iter()
        .any(|change| change.kind == EventKind::Put && change.kv.key == kv.key);
    revision.request().filter(|_| is_put)
}
