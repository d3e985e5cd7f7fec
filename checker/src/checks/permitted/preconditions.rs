//! The conditions under which a call of the Auth service fails, whoever sends it. Source: the method of `authStore`
//! with the call's name, and `CheckPassword`, in etcd's `auth/store.go`.

use super::Context;
use crate::history::{AccountsRequest, AuthRequest, Request};
use crate::run::{Op, OptionalRule};
use crate::state::accounts::Truth::{self, Maybe, No};
use crate::state::accounts::{AccountsView, AuthError as E, ROOT, is_valid_range};

/// Each error that the call can return, and whether its cause was present.
pub(super) fn failures(context: &Context<'_>, op: &Op<'_>) -> Vec<(E, Truth)> {
    let state = context.state(op);
    match op.request {
        Request::Auth(change) => change_failures(context, state, change),
        Request::Accounts(AccountsRequest::User { user }) => {
            vec![(E::UserNotFound, !state.user_exists(user))]
        }
        Request::Accounts(AccountsRequest::Role { role }) => {
            vec![(E::RoleNotFound, !state.role_exists(role))]
        }
        Request::Authenticate { user, password } => {
            let (exists, is_passwordless) = (state.user_exists(user), state.is_passwordless(user));
            let is_wrong = !exists | is_passwordless | !state.has_password(user, password);
            vec![
                (E::NotEnabled, !state.is_enabled()),
                (E::NoPassword, state.is_enabled() & exists & is_passwordless),
                (E::LoginFailed, state.is_enabled() & is_wrong),
            ]
        }
        _ => Vec::new(),
    }
}

fn change_failures(
    context: &Context<'_>,
    state: AccountsView<'_>,
    change: &AuthRequest,
) -> Vec<(E, Truth)> {
    use AuthRequest as A;
    let no_user = |user| (E::UserNotFound, !state.user_exists(user));
    let no_role = |role| (E::RoleNotFound, !state.role_exists(role));
    let protected = |is_root: bool| (E::InvalidManagement, state.is_enabled() & is_root);
    let invalid_hash = |label: &str| {
        (
            E::NoPassword,
            Maybe & (label.is_empty() || label.starts_with('#')),
        )
    };
    match change {
        A::Enable => vec![
            (E::NoRootUser, !state.user_exists(ROOT)),
            (E::NoRootRole, !state.has_role(ROOT, ROOT)),
        ],
        A::Disable => Vec::new(),
        A::UserAdd { user, password } => vec![
            (E::UserEmpty, user.is_empty().into()),
            (E::UserExists, state.user_exists(user)),
            invalid_hash(password),
        ],
        A::UserDelete { user } => vec![protected(user == ROOT), no_user(user)],
        A::UserChangePassword { user, password } => vec![no_user(user), invalid_hash(password)],
        A::UserGrantRole { user, role } if role == ROOT => vec![no_user(user)],
        A::UserGrantRole { user, role } => vec![no_user(user), no_role(role)],
        A::UserRevokeRole { user, role } => vec![
            protected(user == ROOT && role == ROOT),
            no_user(user),
            (E::RoleNotGranted, !state.has_role(user, role)),
        ],
        A::RoleAdd { role } => vec![
            (E::RoleEmpty, role.is_empty().into()),
            (E::RoleExists, state.role_exists(role)),
        ],
        A::RoleDelete { role } => vec![protected(role == ROOT), no_role(role)],
        A::RoleGrantPermission {
            role,
            key,
            range_end,
            ..
        } => {
            let validates = Maybe | context.run.applies(OptionalRule::PermissionRanges);
            vec![
                (
                    E::InvalidManagement,
                    validates & !is_valid_range(key, range_end),
                ),
                no_role(role),
            ]
        }
        A::RoleRevokePermission {
            role,
            key,
            range_end,
        } => {
            let same = state
                .permissions_of(role)
                .filter(|held| held.key == key && held.range_end == range_end);
            let is_granted = same.map(|held| state.is_granted(held)).max().unwrap_or(No)
                | (Maybe & !state.is_known);
            vec![no_role(role), (E::PermissionNotGranted, !is_granted)]
        }
    }
}
