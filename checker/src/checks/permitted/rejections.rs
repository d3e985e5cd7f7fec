//! An auth error requires that its cause was possible during the request.

use std::collections::{BTreeSet, HashMap};

use api::errors::{code, messages};

use super::needs::{self, NO_RANGE_END};
use super::successes::needs_root;
use super::{Context, Contradiction, is_key_request, preconditions, quote_request};
use crate::history::{
    Access, Bytes, ClusterRequest, ErrorOrigin, LockRequest, Outcome, Request, Response,
};
use crate::run::{Class, Op, OptionalRule, Run, Watch, error_text};
use crate::state::accounts::{AuthError, ROOT};
use crate::verdict::FindingKind;

/// The keys that may ever have been attached to each lease.
pub(super) type LeasedKeys<'a> = HashMap<i64, BTreeSet<&'a Bytes>>;

pub(super) fn judge(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    let error = AuthError::of(op)?;
    let mut failures = preconditions::failures(context, op).into_iter();
    if failures.any(|(failure, cause)| failure == error && cause.is_possible())
        || may_reject_caller(context, op, error)
    {
        return None;
    }
    let is_disabled = !context.state(op).is_enabled().is_possible();
    let (kind, claim) = match (op.request, error) {
        (Request::Authenticate { user, .. }, AuthError::LoginFailed) if !is_disabled => (
            FindingKind::PasswordRefused,
            format!("rejected the current password of user {user}"),
        ),
        _ if !context.is_strict => return None,
        _ => {
            let reason = match (error, op.user) {
                (AuthError::PermissionDenied, _) if is_disabled => {
                    "although auth was disabled".to_owned()
                }
                (AuthError::PermissionDenied, Some(user)) => {
                    format!("although user {user} had permission")
                }
                _ => "without cause".to_owned(),
            };
            let claim = format!(
                "rejected {} with {} {reason}",
                quote_request(op),
                error_text(op.outcome?)
            );
            (FindingKind::AuthRejected, claim)
        }
    };
    let rule = format!(
        "The error means that {}. The recorded changes rule that out for this request.",
        error.cause()
    );
    Some(Contradiction { kind, claim, rule })
}

/// The creation of a watch that was canceled for lack of permission, with the equivalent error. Source:
/// `isWatchPermitted` in `v3rpc/watch.go`.
pub(super) fn denied_watch<'a>(
    context: &Context<'_>,
    watch: &Watch<'a>,
) -> Option<(Op<'a>, Outcome)> {
    let first = watch.messages.first()?;
    let op = Op {
        ret: Some(first.at),
        ..watch.op
    };
    let is_denied = messages::is_permission_denied(&first.response.cancel_reason);
    (is_denied && context.run.applies(OptionalRule::WatchDenials) && context.is_defined(&op)).then(
        || {
            let outcome = Outcome::Error {
                code: code::PERMISSION_DENIED,
                message: "etcdserver: permission denied".to_owned(),
                origin: ErrorOrigin::Server,
            };
            (op, outcome)
        },
    )
}

/// Whether the caller's identity can explain the error. Source: `AuthInfoFromCtx`, `isOpPermitted` and
/// `IsAdminPermitted` in `auth/store.go`.
fn may_reject_caller(context: &Context<'_>, op: &Op<'_>, error: AuthError) -> bool {
    let (state, local) = (context.state(op), context.local_state(op));
    let is_unknown = !context.knows_caller(op);
    let may_have_token = is_unknown || op.user.is_some();
    match error {
        // Tokens expire, and 3.4 validates them even if auth is disabled.
        AuthError::InvalidToken => may_have_token,
        _ if matches!(op.request, Request::Authenticate { .. }) => false,
        // A certificate carries the auth revision even while auth is disabled (`AuthInfoFromTLS`), so any concurrent
        // change of accounts outdates it.
        AuthError::OldRevision
            if context.has_certificate_users && local.revisions().count() > 1 =>
        {
            true
        }
        AuthError::OldRevision => {
            // `LeaseTimeToLive` in `v3_server.go` withholds the keys from any caller if auth was enabled meanwhile.
            let may_precede_auth = matches!(
                op.request,
                Request::LeaseTimeToLive {
                    omit_keys: false,
                    ..
                }
            ) && !local.is_enabled().is_certain();
            (may_have_token || may_precede_auth) && state.since_start().is_enabled().is_possible()
        }
        // A member that has not yet enabled auth proposes the request without its user.
        AuthError::UserEmpty => {
            let is_anonymous = is_unknown || op.user.is_none() || may_drop_token(op.request);
            local.is_enabled().is_possible() && (is_anonymous || !local.is_enabled().is_certain())
        }
        _ if !state.is_enabled().is_possible() => false,
        AuthError::UserNotFound => {
            is_unknown
                || op
                    .user
                    .is_some_and(|user| !state.user_exists(user).is_certain())
        }
        AuthError::PermissionDenied => {
            is_unknown
                || op
                    .user
                    .is_none_or(|user| may_lack_permission(context, op, user))
        }
        _ => false,
    }
}

/// Whether the member serves the request by sending requests of its own.
fn may_drop_token(request: &Request) -> bool {
    match request {
        Request::Txn(_) => !is_key_request(request),
        _ => matches!(
            request,
            Request::Lock(_) | Request::Cluster(ClusterRequest::Promote { .. })
        ),
    }
}

/// Source: `checkPutAuth`, `checkTxnPermission` and `checkLeasePuts` in `apply/auth.go`; `checkLeaseRenew` and
/// `checkLeaseTimeToLive` in `v3_server.go`.
fn may_lack_permission(context: &Context<'_>, op: &Op<'_>, user: &str) -> bool {
    let state = context.state(op);
    if state.has_role(user, ROOT).is_certain() {
        return false;
    }
    let may_forbid_lease = |id: i64, access| {
        let leased = context.leased_keys.get_or_init(|| leased_keys(context.run));
        let mut keys = leased.get(&id).into_iter().flatten();
        // External clients can attach keys with requests that the history cannot represent.
        context.has_external_clients
            || keys.any(|key| !state.must_allow(user, access, (key, NO_RANGE_END)))
            || may_have_earlier_keys(context.run, id, op)
    };
    match op.request {
        request if is_key_request(request) => {
            let mut may_lack = false;
            needs::each(request, None, &mut |need| {
                may_lack |= !state.must_allow(user, need.access, need.range())
            });
            may_lack
                || request
                    .puts()
                    .any(|put| put.lease != 0 && may_forbid_lease(put.lease, Access::Write))
        }
        Request::LeaseRevoke { id } | Request::LeaseKeepAlive { id, .. } => {
            may_forbid_lease(*id, Access::Write)
        }
        Request::LeaseTimeToLive { id, .. } => may_forbid_lease(*id, Access::Read),
        // The other calls also watch, and a watch may report a bad token as "permission denied".
        Request::Lock(call) if !call.acquires() => {
            needs::of_lock_call(call).is_none_or(|(access, key, end)| {
                let may_lack = |access| !state.must_allow(user, access, (&key, &end));
                may_lack(access)
                    || match call {
                        LockRequest::Proclaim { leader, .. } => {
                            may_lack(Access::Read) || may_forbid_lease(leader.lease, Access::Write)
                        }
                        LockRequest::Resign { .. } => may_lack(Access::Read),
                        _ => false,
                    }
            })
        }
        Request::LeaseList | Request::Lock(_) | Request::Txn(_) => true,
        Request::Watch(watch) => {
            !state.must_allow(user, Access::Read, (&watch.key, &watch.range_end))
        }
        _ => needs_root(context, op).is_possible(),
    }
}

/// Whether an earlier segment may have attached keys to the lease that `op` uses.
fn may_have_earlier_keys(run: &Run<'_>, lease: i64, op: &Op<'_>) -> bool {
    let is_grant = |grant: &Op<'_>| {
        grant.latest() < op.call
            && matches!(grant.response(), Some(Response::LeaseGrant { id, .. }) if *id == lease)
    };
    run.earlier.end.is_some() && !run.unjudged_ops().any(is_grant)
}

fn leased_keys<'a>(run: &Run<'a>) -> LeasedKeys<'a> {
    let mut leased = LeasedKeys::new();
    let ops = run.ops.iter().filter(|op| op.class != Class::Definite);
    for put in ops
        .flat_map(|op| op.request.puts())
        .filter(|put| put.lease != 0)
    {
        leased.entry(put.lease).or_default().insert(&put.key);
    }
    leased
}
