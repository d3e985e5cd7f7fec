//! Distinguishes a client that is still recovering from one that gave up, or that repeats a request in vain.

use crate::history::{ErrorOrigin, Outcome};
use crate::run::Class;
use api::errors::messages;

use crate::harm::MS;
use crate::harm::clients::{ClientRequest, Process};

/// How long a process may take to retry if it has retried before, and so may be in a backoff.
pub(crate) const RETRY_TIME: u64 = 10_000 * MS;

/// How long a process may take for its first retry. This is longer than common retry delays.
pub(crate) const FIRST_RETRY_TIME: u64 = 3_500 * MS;

/// The gRPC status code that the recorder gives to a successful response that is too large to record.
const UNKNOWN: i32 = 2;

/// Whether etcd will reject a request again unless the client changes it.
fn is_futile(request: &ClientRequest<'_>) -> bool {
    matches!(request.outcome, Some(Outcome::Error { message, .. })
        if messages::is_stale_token(message) || messages::is_compacted(message))
}

/// Whether a process may yet have succeeded, had it run longer. `attempts` are its requests for one purpose, in order.
/// Only the failures after the last success count, and repeating a futile request gains no time.
pub(crate) fn is_still_trying(process: &Process<'_>, attempts: &[&ClientRequest<'_>]) -> bool {
    let mut streaks = attempts.rsplit(|attempt| attempt.class == Class::Ok);
    let failed = streaks.next().unwrap_or_default();
    let futile = failed.iter().rev().take_while(|attempt| is_futile(attempt));
    let failed = &failed[..failed.len() - futile.count().saturating_sub(1)];
    let Some(last) = failed.last() else {
        return false;
    };
    let is_unrecorded = matches!(
        last.outcome,
        Some(Outcome::Error {
            code: UNKNOWN,
            origin: ErrorOrigin::Client,
            ..
        })
    );
    let Some(failed_at) = last.ret.filter(|_| !is_unrecorded) else {
        return true;
    };
    let patience = if failed.len() > 1 {
        RETRY_TIME
    } else {
        FIRST_RETRY_TIME
    };
    let mut later = process.requests_since(failed_at).iter();
    let served = later.find(|request| {
        request.member == last.member && (request.class == Class::Ok || is_futile(request))
    });
    let deadline = served
        .and_then(|request| Some(request.ret?.saturating_add(patience)))
        .or_else(|| process.reaction_deadline(last.member, failed_at, patience));
    deadline.is_none_or(|deadline| deadline > process.alive_until)
}
