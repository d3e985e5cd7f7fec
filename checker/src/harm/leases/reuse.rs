//! Detects a client that keeps putting keys with a lease after etcd has told it that the lease is gone.
//!
//! The rejected puts prove both that the client wanted the keys and that it did not get them, so this check needs
//! neither an order of the history nor a run without faults.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::history::words::count;
use crate::history::{Bytes, Request, Response};
use crate::run::Class;

use super::{is_grant, may_have_succeeded, reports_lease_gone};
use crate::harm::REACTION_TIME;
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{
    ClientFinding, Evidence, Findings, HarmKind, Severity, key_list, seconds,
};
use crate::harm::retries::is_still_trying;

/// Reports the dead leases that a process kept using, and returns their IDs.
pub(super) fn check(process: &Process<'_>, findings: &mut Findings) -> Vec<i64> {
    let mut reported = Vec::new();
    for (lease, puts) in rejected_puts(process) {
        if let Some(finding) = check_lease(process, lease, &puts) {
            findings.add(process.id, "reuse".to_owned(), (Severity::Mistake, finding));
            reported.push(lease);
        }
    }
    reported
}

/// For each lease that a process had and did not revoke, its last puts that were rejected because the lease was gone.
fn rejected_puts<'p, 'a>(process: &'p Process<'a>) -> BTreeMap<i64, Vec<&'p ClientRequest<'a>>> {
    let mut owned = HashSet::new();
    let mut rejected: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for request in &process.requests {
        // The error does not say which of a transaction's leases is gone.
        let leases = BTreeSet::from_iter(super::leases_of(request));
        let Some(&lease) = leases.first().filter(|_| leases.len() == 1) else {
            continue;
        };
        match (request.request, request.response()) {
            (Request::LeaseRevoke { .. }, _) if !reports_lease_gone(request) => {
                owned.remove(&lease);
            }
            (
                _,
                Some(
                    Response::LeaseGrant { .. }
                    | Response::Put(_)
                    | Response::LeaseKeepAlive { ttl: 1.., .. },
                ),
            ) => {
                owned.insert(lease);
                rejected.remove(&lease);
            }
            (Request::Put(_) | Request::Txn(_), _)
                if reports_lease_gone(request) && owned.contains(&lease) =>
            {
                rejected.entry(lease).or_default().push(request);
            }
            _ => {}
        }
    }
    rejected
}

fn check_lease(
    process: &Process<'_>,
    lease: i64,
    puts: &[&ClientRequest<'_>],
) -> Option<ClientFinding> {
    let (first, last) = (puts.first()?, puts.last()?);
    // A client may learn of the expiry from a put, and its other threads need time to learn of it too.
    let told_at = first.ret?;
    let has_persisted = last.call >= told_at.saturating_add(REACTION_TIME)
        && (puts.len() > 2 || last.call.saturating_add(REACTION_TIME) <= process.alive_until);
    let all = puts.iter().flat_map(|request| request.request.puts());
    let keys = BTreeSet::from_iter(all.filter(|put| put.lease == lease).map(|put| &put.key));
    if !has_persisted || is_recovering(process, lease, &keys, last) {
        return None;
    }
    let keys = key_list(keys);
    Some(ClientFinding {
        kind: HarmKind::ExpiredLease,
        client: process.describe(first),
        member: first.member.to_owned(),
        title: format!("A client kept putting {keys} with a lease that no longer existed"),
        detail: format!(
            "From {} to {}, etcd rejected {} because lease {lease:x} was gone. The process never switched to a new lease.",
            seconds(told_at),
            seconds(last.call),
            count(puts.len(), "put")
        ),
        advice: "When etcd returns \"requested lease not found\", grant a new lease and put the keys with it.".to_owned(),
        from: told_at,
        until: process.alive_until.max(last.call),
        occurrences: 1,
        evidence: vec![
            Evidence::request(first, "rejected, the lease is gone"),
            Evidence::request(last, "still uses that lease"),
        ],
    })
}

/// Whether the process switched to a new lease around or after its `last` rejected put, or exited while it tried to.
fn is_recovering(
    process: &Process<'_>,
    lease: i64,
    keys: &BTreeSet<&Bytes>,
    last: &ClientRequest<'_>,
) -> bool {
    let later = process.requests_since(last.call.saturating_sub(REACTION_TIME));
    let new_grants = later
        .iter()
        .filter(|request| is_grant(request) && request.class == Class::Ok);
    let new_leases: HashSet<_> = new_grants
        .clone()
        .flat_map(|grant| super::leases_of(grant))
        .collect();
    let accepted = later.iter().filter(|request| may_have_succeeded(request));
    let mut puts = accepted.flat_map(|request| request.request.puts());
    // A process that grants one lease after another, and uses none, is not about to use the last one.
    let has_just_granted = matches!(Vec::from_iter(new_grants)[..], [grant]
        if grant.latest().saturating_add(REACTION_TIME) > process.alive_until);
    let grants = Vec::from_iter(process.requests.iter().filter(|request| is_grant(request)));
    // The names of keys may contain the lease's ID.
    puts.any(|put| {
        put.lease != lease && (keys.contains(&put.key) || new_leases.contains(&put.lease))
    }) || has_just_granted
        || is_still_trying(process, &grants)
}
