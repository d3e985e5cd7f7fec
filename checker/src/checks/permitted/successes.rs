//! A request must not succeed if a cause of failure was certain.

use super::needs::{self, AccessPath};
use super::{Context, Contradiction, is_auth_call, preconditions, quote_request};
use crate::history::{AccountsRequest, ClusterRequest, MaintenanceRequest, Purpose, Request};
use crate::run::Op;
use crate::state::accounts::Truth::{self, Maybe, No, Yes};
use crate::state::accounts::{AuthError, ROOT};
use crate::verdict::FindingKind;

pub(super) fn judge(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    wrong_login(context, op)
        .or_else(|| missing_root_role(context, op))
        .or_else(|| {
            let cause = certain_failure(context, op)?.cause();
            Some(Contradiction {
                kind: FindingKind::AuthAccepted,
                claim: format!("accepted {} although {cause}", quote_request(op)),
                rule: format!("etcd rejects this request if {cause}."),
            })
        })
}

/// Source: `CheckPassword` in `auth/store.go`.
fn wrong_login(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    let Request::Authenticate { user, password } = op.request else {
        return None;
    };
    let state = context.state(op);
    let (kind, claim) = if !state.is_enabled().is_possible() {
        return None;
    } else if !state.user_exists(user).is_possible() {
        (
            FindingKind::WrongLogin,
            format!("accepted a login of user {user}, who does not exist"),
        )
    } else if state.has_password(user, password).is_possible() {
        return None;
    } else if state
        .since_start()
        .has_password(user, password)
        .is_possible()
    {
        (
            FindingKind::EarlierPassword,
            format!("accepted an earlier password of user {user}"),
        )
    } else {
        (
            FindingKind::WrongLogin,
            format!("accepted a wrong password of user {user}"),
        )
    };
    let rule = "A login requires an existing user and that user's current password.".to_owned();
    Some(Contradiction { kind, claim, rule })
}

fn missing_root_role(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    // Other calls without a login are reported as `unguarded`.
    let applies = is_auth_call(op.request) || (context.is_strict && op.user.is_some());
    if !applies || !needs_root(context, op).is_certain() || !context.knows_caller(op) {
        return None;
    }
    let state = context.state(op);
    let is_root = op.user.map_or(No, |user| state.has_role(user, ROOT));
    (state.is_enabled() & !is_root)
        .is_certain()
        .then(|| Contradiction {
            kind: FindingKind::NotRoot,
            claim: match op.user {
                Some(user) => format!(
                    "served {} to user {user}, who lacks the root role",
                    quote_request(op)
                ),
                None => format!(
                    "served {} to a client that had not logged in",
                    quote_request(op)
                ),
            },
            rule: "While auth is enabled, this request requires the root role.".to_owned(),
        })
}

/// Whether the request requires the root role; `Maybe` if releases differ. Source: `needAdminPermission`, `UserGet` and
/// `RoleGet` in `apply/auth.go`, `checkMembershipOperationPermission` in `server.go`, and `authMaintenanceServer` in
/// `v3rpc/maintenance.go`.
pub(super) fn needs_root(context: &Context<'_>, op: &Op<'_>) -> Truth {
    use MaintenanceRequest as M;
    let caller = op.user.unwrap_or_default();
    match op.request {
        Request::Accounts(AccountsRequest::User { user }) => (user != caller).into(),
        Request::Accounts(AccountsRequest::Role { role }) => {
            !context.state(op).has_role(caller, role)
        }
        Request::Accounts(AccountsRequest::Status)
        | Request::Cluster(ClusterRequest::List { .. })
        | Request::Maintenance(M::Status | M::AlarmList) => Maybe,
        Request::Auth(_)
        | Request::Accounts(_)
        | Request::Cluster(_)
        | Request::Maintenance(M::Defragment | M::Hash | M::HashKv { .. } | M::Snapshot) => Yes,
        Request::Maintenance(_) | Request::Compact { .. } => Maybe | context.guards_every_call,
        _ => No,
    }
}

pub(super) fn is_invalid_change(context: &Context<'_>, op: &Op<'_>) -> bool {
    matches!(op.request, Request::Auth(_))
        && op.response().is_some()
        && certain_failure(context, op).is_some()
}

fn certain_failure(context: &Context<'_>, op: &Op<'_>) -> Option<AuthError> {
    if !context.is_strict {
        None
    } else if op.purpose == Some(Purpose::AuthOutdated) {
        context
            .state(op)
            .is_enabled()
            .is_certain()
            .then_some(AuthError::InvalidToken)
    } else if is_auth_call(op.request) {
        let mut failures = preconditions::failures(context, op).into_iter();
        failures.find_map(|(error, cause)| cause.is_certain().then_some(error))
    } else if let Some(call) = op.lock_request() {
        let (access, key, end) = needs::of_lock_call(call)?;
        let state = context.state(op);
        (state.is_enabled().is_certain() && !state.may_allow(op.user?, access, (&key, &end)))
            .then_some(AuthError::PermissionDenied)
    } else {
        forbids_only_other_branch(context, op).then_some(AuthError::PermissionDenied)
    }
}

/// A transaction also requires the permissions of the branch that it does not execute. Source: `checkTxnPermission` in
/// `apply/auth.go`.
fn forbids_only_other_branch(context: &Context<'_>, op: &Op<'_>) -> bool {
    let (Request::Txn(_), Some(user)) = (op.request, op.user) else {
        return false;
    };
    let state = context.state(op);
    let is_forbidden = |response| {
        let mut is_forbidden = false;
        needs::each(op.request, response, &mut |need| {
            is_forbidden |=
                need.way == AccessPath::Plain && !state.may_allow(user, need.access, need.range());
        });
        is_forbidden
    };
    state.is_enabled().is_certain() && is_forbidden(None) && !is_forbidden(op.response())
}
