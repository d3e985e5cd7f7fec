//! Detects a client whose lease expired during a fault despite keep-alives, and that never recreated the lease's keys.

use std::collections::{BTreeMap, HashMap};

use crate::history::{Bytes, FaultAction, KeyValue, Request, Response};
use crate::run::{Class, Run};

use super::renewals::{was_disrupted, was_renewing};
use super::{Expiry, Owners, is_grant, lock_name, may_have_succeeded};
use crate::harm::baseline::{Baseline, KeyUsage};
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{ClientFinding, Evidence, HarmKind, Severity, key_list, seconds};
use crate::harm::keys::KeyRange;
use crate::harm::retries::is_still_trying;
use crate::harm::revisions::Revisions;
use crate::harm::{EXIT_TIME, MS, REACTION_TIME};

/// The empty `range_end`, which selects a single key.
static NO_END: Bytes = Bytes::EMPTY;

/// Checks whether the owner of an expired lease recreated the lease's keys. The finding is only a note, which fails no
/// test, if the program may have let the keys expire on purpose, or had no time to restore them.
///
/// `leased_keys` is the result of [`leased_keys`] for the owner's process.
pub(super) fn check<'a>(
    run: &Run<'_>,
    expiry: &Expiry<'_, 'a>,
    owners: &Owners<'_, 'a>,
    revisions: &Revisions<'a>,
    baseline: &Baseline,
    leased_keys: &[KeyRange<'_>],
) -> Option<(Severity, ClientFinding)> {
    let process = expiry.process;
    let (renewal, ttl) = expiry.last_renewal()?;
    let half_ttl = ttl.unsigned_abs().saturating_mul(500 * MS);
    let later = process.requests_since(renewal.call + 1);
    if is_recovering(expiry, later) {
        return None;
    }
    let new_grant = later
        .iter()
        .rfind(|request| is_grant(request) && request.class == Class::Ok);
    let usage_without_faults = |kv: &KeyValue| {
        (baseline.leased_keys).usage(process, KeyRange::new(&kv.key, &NO_END), leased_keys)
    };
    let is_usually_kept_longer = |kv: &KeyValue| {
        let mut requests = expiry.requests.iter();
        let put = requests.find(|request| request.request.puts().any(|put| put.key == kv.key));
        let age = renewal.call.saturating_sub(put.map_or(0, |put| put.call));
        usage_without_faults(kv).is_some_and(|usage| usage.kept_for > age.saturating_add(half_ttl))
    };
    // A fault may come before the first renewals. The run without faults then shows that they would have followed.
    let was_renewing = was_renewing(expiry, renewal, half_ttl)
        || expiry.keys().any(is_usually_kept_longer) && was_disrupted(run, expiry, renewal);
    let granted = new_grant.map_or(0, |grant| grant.latest().saturating_add(REACTION_TIME));
    let deadline = restore_deadline(run, expiry, owners, half_ttl)
        .filter(|_| was_renewing)
        .map(|deadline| deadline.max(granted));
    // A program's last read, just before it exits, may be the only evidence of the expiry.
    let alive_until = process.alive_until.max(process.last_served_at);
    let is_owned_at =
        |kv: &KeyValue, at: u64| at <= alive_until.min(expiry.released_at(&kv.key, renewal.call));

    let mut lost = Vec::from_iter(expiry.keys().filter(|kv| {
        let mut changes = revisions
            .since(expiry.revision.number + 1)
            .iter()
            .flat_map(|revision| &revision.changes);
        let puts_key = |request: &ClientRequest<'_>| {
            may_have_succeeded(request)
                && request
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
    let has_kept_trying = expiry.told_at().is_some() && new_grant.is_none();
    let is_wanted = lost.iter().any(|kv| {
        is_usually_kept_longer(kv)
            || has_kept_trying && usage_without_faults(kv).is_none_or(|usage| usage.kept_for > 0)
    });
    let reaction = if new_grant.is_some() {
        "with a new lease, but attached no key to it"
    } else if later.iter().any(|request| is_grant(request)) {
        "without obtaining a new lease"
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

/// Whether the `later` requests of a lease's owner attached any key to a new lease, or were still trying to.
fn is_recovering(expiry: &Expiry<'_, '_>, later: &[ClientRequest<'_>]) -> bool {
    let uses_other_lease = |request: &ClientRequest<'_>| {
        (request.request.puts()).any(|put| ![0, expiry.lease].contains(&put.lease))
    };
    let attempts = Vec::from_iter(
        later
            .iter()
            .filter(|request| is_grant(request) || uses_other_lease(request)),
    );
    let has_attached = attempts
        .iter()
        .any(|request| !is_grant(request) && may_have_succeeded(request));
    attempts.iter().any(|request| is_grant(request))
        && (has_attached || is_still_trying(expiry.process, &attempts))
}

/// The time by which the owner should have restored its keys. `None` if it may never have learned of the expiry.
fn restore_deadline(
    run: &Run<'_>,
    expiry: &Expiry<'_, '_>,
    owners: &Owners<'_, '_>,
    half_ttl: u64,
) -> Option<u64> {
    let process = expiry.process;
    let patience = REACTION_TIME.saturating_add(earlier_lapse(expiry));
    // The client knows of the expiry from a response, or would if it renewed the lease on a working connection.
    let requests = process.requests.iter();
    let mut later = requests.filter(|request| request.ret >= Some(expiry.gone_at));
    let served = later.find(|request| {
        request.class == Class::Ok && owners.of_request(request) == Some(expiry.owner)
    });
    let served = served.map(|request| request.latest().saturating_add(half_ttl));
    let informed = expiry
        .told_at()
        .into_iter()
        .chain(served)
        .map(|at| at.saturating_add(patience));
    let last = expiry.requests.last()?.connection;
    let reconnected = (last.closed < process.alive_until && !last.closed_by_client)
        .then(|| process.reaction_deadline(last.member, last.closed, patience))
        .flatten()
        .map(|deadline| deadline.max(expiry.gone_at.saturating_add(patience)));
    let mut deadline = informed.chain(reconnected).min()?;
    // No request arrives during an outage, so the client's time starts again after it.
    for step in run.steps() {
        let is_outage = step.kind() == Some(FaultAction::ExpireLeases) && !step.targets.is_empty();
        if is_outage && step.began.is_some_and(|began| began < deadline) {
            deadline = deadline.max(step.ended?.saturating_add(patience));
        }
    }
    Some(deadline)
}

/// How long the owner took to put the keys with this lease after their previous lease had expired; 0 if they had none.
fn earlier_lapse(expiry: &Expiry<'_, '_>) -> u64 {
    let mut lease_ends = HashMap::new();
    let mut previous = 0;
    for request in &expiry.process.requests {
        if let Some(
            Response::LeaseGrant {
                id, ttl: ttl @ 1.., ..
            }
            | Response::LeaseKeepAlive {
                id, ttl: ttl @ 1.., ..
            },
        ) = request.response()
        {
            let ttl = ttl.unsigned_abs().saturating_mul(1_000 * MS);
            lease_ends.insert(*id, request.call.saturating_add(ttl));
        }
        for put in request.request.puts() {
            if put.lease == expiry.lease {
                return lease_ends
                    .get(&previous)
                    .map_or(0, |end| request.call.saturating_sub(*end));
            }
            if put.lease != 0 && expiry.keys().any(|kv| kv.key == put.key) {
                previous = put.lease;
            }
        }
    }
    0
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
