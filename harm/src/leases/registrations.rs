//! Detects a client whose lease expired during a fault despite keep-alives, and that never recreated the lease's keys.

use std::collections::{BTreeMap, HashMap};

use checker::history::{Bytes, KeyValue, Request, Response};
use checker::run::Class;

use super::{Expiry, Owners, lock_name, reports_lease_gone};
use crate::baseline::{Baseline, KeyUsage};
use crate::clients::{ClientRequest, Process};
use crate::finding::{ClientFinding, Evidence, HarmKind, Severity, key_list, seconds};
use crate::keys::{KeyRange, reads};
use crate::revisions::Revisions;
use crate::{EXIT_TIME, MS, REACTION_TIME};

/// The empty `range_end`, which selects a single key.
static NO_END: Bytes = Bytes::EMPTY;

/// Checks whether the owner of an expired lease recreated the lease's keys. The finding is only a note, which fails no
/// test, if the program may have let the keys expire on purpose, or had no time to restore them.
///
/// `leased_keys` is the result of [`leased_keys`] for the owner's process.
pub(super) fn check<'a>(
    expiry: &Expiry<'_, 'a>,
    owners: &Owners<'_, 'a>,
    revisions: &Revisions<'a>,
    baseline: &Baseline,
    leased_keys: &[KeyRange<'_>],
) -> Option<(Severity, ClientFinding)> {
    let process = expiry.process;
    let (renewal, ttl) = expiry.last_renewal()?;
    // A client that is still requesting another lease, or has attached any key to one, is recovering.
    let later = process.requests_since(renewal.call + 1);
    let new_grant =
        (later.iter()).rfind(|request| matches!(request.request, Request::LeaseGrant { .. }));
    let uses_new_lease = |request: &ClientRequest<'_>| {
        (request.request.puts()).any(|put| ![0, expiry.lease].contains(&put.lease))
    };
    if new_grant.is_some_and(|grant| grant.class != Class::Ok || later.iter().any(uses_new_lease)) {
        return None;
    }

    // The client knows of the expiry from a response, or would if it renewed the lease on a working connection.
    let told = expiry
        .requests
        .iter()
        .filter(|request| reports_lease_gone(request))
        .filter_map(|request| request.ret)
        .min();
    let is_served = |request: &&ClientRequest<'_>| {
        request.class == Class::Ok && owners.of_request(request) == Some(expiry.owner)
    };
    let served = process
        .requests_since(expiry.gone_at)
        .iter()
        .find(is_served);
    let half_ttl = ttl.unsigned_abs().saturating_mul(500 * MS);
    let served = served.map(|request| request.latest().saturating_add(half_ttl));
    let last = expiry.requests.last()?.connection;
    let reconnected = (last.closed < process.alive_until && !last.closed_by_client)
        .then(|| process.reaction_deadline(last.member, last.closed, REACTION_TIME))
        .flatten()
        .map(|deadline| deadline.max(expiry.gone_at.saturating_add(REACTION_TIME)));
    let informed = told
        .into_iter()
        .chain(served)
        .map(|at| at.saturating_add(REACTION_TIME));
    let granted = new_grant.map_or(0, |grant| grant.latest().saturating_add(REACTION_TIME));
    let was_renewing = was_renewing(expiry, renewal);
    let deadline = (informed.chain(reconnected).min())
        .filter(|_| was_renewing)
        .map(|deadline| deadline.max(granted));
    // A program's last read, just before it exits, may be the only evidence of the expiry.
    let alive_until = process.alive_until.max(process.last_served_at);
    let is_owned_at =
        |kv: &KeyValue, at: u64| at <= alive_until.min(expiry.released_at(&kv.key, renewal.call));
    let usage_without_faults = |kv: &KeyValue| {
        (baseline.leased_keys).usage(process, KeyRange::new(&kv.key, &NO_END), leased_keys)
    };

    let mut lost = Vec::from_iter(expiry.keys().filter(|kv| {
        let mut changes = revisions
            .since(expiry.revision.number + 1)
            .iter()
            .flat_map(|revision| &revision.changes);
        let puts_key = |request: &ClientRequest<'_>| {
            request
                .request
                .puts()
                .any(|put| put.key == kv.key && put.lease != expiry.lease)
        };
        // Giving up a lock is a correct reaction to its expiry.
        lock_name(kv, revisions).is_none()
            && !later.iter().any(puts_key)
            && !changes.any(|change| change.kv.key == kv.key)
    }));
    let is_overdue = |kv: &KeyValue| deadline.is_some_and(|deadline| is_owned_at(kv, deadline));
    let had_time = lost.iter().any(|kv| is_overdue(kv));
    lost.retain(|kv| {
        let is_usually_kept = || usage_without_faults(kv).is_some_and(|usage| usage.kept_for > 0);
        is_overdue(kv) || !had_time && is_owned_at(kv, expiry.gone_at) && is_usually_kept()
    });
    if lost.is_empty() {
        return None;
    }
    // A client that tries to renew a lease after its expiry still wanted it.
    let has_kept_trying = told.is_some() && new_grant.is_none();
    let is_wanted = lost.iter().any(|kv| {
        let mut requests = expiry.requests.iter();
        let put = requests.find(|request| request.request.puts().any(|put| put.key == kv.key));
        let age = renewal.call.saturating_sub(put.map_or(0, |put| put.call));
        match usage_without_faults(kv) {
            Some(KeyUsage { kept_for: 0, .. }) => false,
            Some(usage) => has_kept_trying || usage.kept_for > age.saturating_add(half_ttl),
            None => has_kept_trying,
        }
    });
    let reaction = if new_grant.is_some() {
        "with a new lease, but attached no key to it"
    } else {
        "without requesting a new lease"
    };
    let doubt = if !was_renewing {
        " It may have stopped renewing the lease on purpose."
    } else if !had_time {
        " It may not have had time to restore the keys: let it run longer to find out."
    } else if is_wanted {
        ""
    } else {
        " It may no longer have needed the keys."
    };
    let keys = key_list(lost.iter().map(|kv| &kv.key));
    let mut evidence = expiry.evidence();
    evidence.push(Evidence::event(
        alive_until,
        format!("the process is still running, without {keys}"),
    ));
    let finding = ClientFinding {
        kind: HarmKind::ExpiredLease,
        client: process.describe(renewal),
        member: renewal.member.to_owned(),
        title: format!("A lease expired, and its owner never put {keys} again"),
        detail: format!(
            "Lease {:x} was last renewed at {} and had expired by {}, which deleted {keys}. The process ran for another \
             {} {reaction}.{doubt}",
            expiry.lease,
            seconds(renewal.call),
            seconds(expiry.gone_at),
            seconds(alive_until - expiry.gone_at)
        ),
        advice:
            "When keep-alives end or return a TTL of 0, grant a new lease and put the keys again."
                .to_owned(),
        from: expiry.gone_at,
        until: alive_until,
        occurrences: 1,
        evidence,
    };
    Some((Severity::mistake_if(had_time && is_wanted), finding))
}

/// The keys that a process put with a lease.
pub(super) fn leased_keys<'a>(process: &Process<'a>) -> Vec<KeyRange<'a>> {
    Vec::from_iter(usages(process).into_iter().map(|(range, _)| range))
}

/// For each key that a process put with a lease, how long the process kept that lease alive.
pub(crate) fn usages<'a>(process: &Process<'a>) -> Vec<(KeyRange<'a>, KeyUsage)> {
    let mut first_puts = BTreeMap::new();
    // The time of each lease's last renewal, and the time at which the lease ends.
    let mut leases = HashMap::new();
    let mut deletions = HashMap::new();
    for request in &process.requests {
        for put in request.op.request.puts().filter(|put| put.lease != 0) {
            first_puts
                .entry((&put.key, put.lease))
                .or_insert(request.call);
        }
        match (request.op.request, request.response()) {
            (Request::LeaseKeepAlive { id }, Some(Response::LeaseKeepAlive { ttl, .. })) => {
                let ttl = ttl.unsigned_abs().saturating_mul(1_000 * MS);
                leases.insert(*id, (request.call, request.call.saturating_add(ttl)));
            }
            (Request::LeaseRevoke { id }, _) => {
                leases
                    .entry(*id)
                    .and_modify(|(_, end)| *end = request.call.min(*end));
            }
            (Request::Delete(delete), _) => {
                deletions.insert(&delete.key, request.call);
            }
            _ => {}
        }
    }
    Vec::from_iter(first_puts.into_iter().map(|((key, lease), put_at)| {
        let deleted_at = deletions.get(key).copied().filter(|at| *at > put_at);
        let kept = leases.get(&lease).filter(|(_, end)| {
            let end = deleted_at.map_or(*end, |at| at.min(*end));
            end.saturating_add(EXIT_TIME) >= process.alive_until
        });
        let usage = KeyUsage {
            kept_for: kept.map_or(0, |(renewed_at, _)| renewed_at.saturating_sub(put_at)),
            ..KeyUsage::default()
        };
        (KeyRange::new(key, &NO_END), usage)
    }))
}

/// Whether the client meant to keep the lease, as opposed to letting it expire.
fn was_renewing(expiry: &Expiry<'_, '_>, last_success: &ClientRequest<'_>) -> bool {
    let requests = expiry.requests.iter();
    let renewals =
        requests.filter(|request| matches!(request.request, Request::LeaseKeepAlive { .. }));
    let (succeeded, failed): (Vec<&ClientRequest<'_>>, Vec<_>) =
        renewals.partition(|request| request.call <= last_success.call);
    // One renewal that is sent after the expiry may be a test of that error.
    if failed.iter().any(|request| request.call < expiry.gone_at) {
        return true;
    }
    let [.., previous, last] = succeeded[..] else {
        return false;
    };
    // Otherwise the renewals must have stopped when their connection broke, which they had never survived.
    let connection = last.connection;
    let next_due = last.call + (last.call - previous.call) * 3 / 2;
    let is_cut_short = !connection.closed_by_client && connection.closed <= next_due;
    if !failed.is_empty() {
        return is_cut_short;
    }
    // A client that looks for the deletion expected it.
    let mut later = expiry.process.requests_since(last.call).iter();
    let expects_expiry = later.any(|request| {
        let is_about_keys = |range: KeyRange<'_>| expiry.keys().any(|kv| range.contains(&kv.key));
        match request.request {
            Request::LeaseTimeToLive { id } => *id == expiry.lease,
            Request::Watch(watch) => is_about_keys(KeyRange::new(&watch.key, &watch.range_end)),
            other => {
                request.call < expiry.gone_at.saturating_add(REACTION_TIME)
                    && reads(other)
                        .any(|read| is_about_keys(KeyRange::new(&read.key, &read.range_end)))
            }
        }
    });
    is_cut_short
        && !expects_expiry
        && succeeded
            .iter()
            .all(|request| request.connection.id == connection.id)
}
