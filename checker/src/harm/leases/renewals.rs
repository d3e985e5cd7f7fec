//! Decides why the renewals of a lease stopped: because of a fault, or because its owner let it expire.

use crate::history::Request;
use crate::run::Run;

use super::{Expiry, reports_lease_gone};
use crate::harm::clients::ClientRequest;
use crate::harm::keys::{KeyRange, reads};
use crate::harm::{CLOSE_SKEW, REACTION_TIME};

/// Whether a fault can explain why no renewal followed `last_success`, or the client still used the lease afterwards.
pub(super) fn was_disrupted(
    run: &Run<'_>,
    expiry: &Expiry<'_, '_>,
    last_success: &ClientRequest<'_>,
) -> bool {
    let connection = last_success.connection;
    // A fault is recorded just before it takes effect.
    let lapse = last_success.call.saturating_sub(CLOSE_SKEW)..expiry.gone_at;
    let was_hit = run.steps().iter().any(|step| {
        step.began.is_some_and(|began| lapse.contains(&began)) && step.has_target(connection.member)
    });
    let mut uses = expiry
        .requests
        .iter()
        .filter(|request| !matches!(request.request, Request::LeaseRevoke { .. }));
    was_hit
        || !connection.closed_by_client && connection.closed < expiry.gone_at
        || uses.any(|request| reports_lease_gone(request))
}

/// Whether this run alone shows that the client meant to keep the lease, as opposed to letting it expire.
pub(super) fn was_renewing(
    expiry: &Expiry<'_, '_>,
    last_success: &ClientRequest<'_>,
    half_ttl: u64,
) -> bool {
    let requests = expiry.requests.iter();
    let renewals =
        requests.filter(|request| matches!(request.request, Request::LeaseKeepAlive { .. }));
    let (succeeded, failed): (Vec<&ClientRequest<'_>>, Vec<_>) =
        renewals.partition(|request| request.call <= last_success.call);
    // One renewal that is sent after the expiry may be a test of that error.
    let has_persisted = matches!(failed[..], [first, .., last] if last.call >= first.call.saturating_add(REACTION_TIME));
    if has_persisted || failed.iter().any(|request| request.call < expiry.gone_at) {
        return true;
    }
    let (last, interval) = match succeeded[..] {
        [] => return false,
        // One success and one failure are not a loop of renewals.
        [_] if failed.len() == 1 => return false,
        [only] => (only, half_ttl),
        [.., previous, last] => (last, last.call - previous.call),
    };
    // Otherwise the renewals must have stopped when their connection broke, which they had never survived.
    let connection = last.connection;
    let next_due = last.call.saturating_add(interval.saturating_mul(3) / 2);
    let is_cut_short = !connection.closed_by_client && connection.closed <= next_due;
    if !failed.is_empty() {
        return is_cut_short;
    }
    // A client that looks for the deletion expected it.
    let mut later = expiry.process.requests_since(last.call).iter();
    let expects_expiry = later.any(|request| {
        let is_about_keys = |range: KeyRange<'_>| expiry.keys().any(|kv| range.contains(&kv.key));
        match request.request {
            Request::LeaseTimeToLive { id, .. } => *id == expiry.lease,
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
