//! Decodes logins and the queries of the Auth service.

use api::pb::{authpb, etcdserverpb as pb};
use checker::history::{Access, AccountsRequest, Request, Response};

use super::decode;
use super::recorded::read;
use super::session::password_name_of;
use crate::calls::Call;

pub(super) fn decodes(call: Call) -> bool {
    use Call::{AuthStatus, Authenticate, RoleGet, RoleList, UserGet, UserList};
    matches!(
        call,
        Authenticate | AuthStatus | RoleGet | RoleList | UserGet | UserList
    )
}

pub(super) fn request(call: Call, bytes: &[u8]) -> Option<Request> {
    Some(Request::Accounts(match call {
        Call::Authenticate => {
            let pb::AuthenticateRequest {
                name: user,
                password,
            } = read(bytes)?;
            let password = password_name_of(&password);
            return Some(Request::Authenticate { user, password });
        }
        Call::AuthStatus => AccountsRequest::Status,
        Call::UserList => AccountsRequest::Users,
        Call::RoleList => AccountsRequest::Roles,
        Call::UserGet => AccountsRequest::User {
            user: read::<pb::AuthUserGetRequest>(bytes)?.name,
        },
        Call::RoleGet => AccountsRequest::Role {
            role: read::<pb::AuthRoleGetRequest>(bytes)?.role,
        },
        _ => return None,
    }))
}

/// A login's token is discarded, and recorded as number 0.
pub(super) fn response(call: Call, bytes: &[u8]) -> Option<Response> {
    let mut auth_revision = None;
    let (header, mut listed) = match call {
        Call::Authenticate => {
            let (header, _) = super::recorded::log_in(bytes)?;
            return Some(Response::Authenticate { header, token: 0 });
        }
        Call::AuthStatus => {
            let status: pb::AuthStatusResponse = read(bytes)?;
            auth_revision = Some(status.auth_revision);
            let state = if status.enabled { "on" } else { "off" };
            (status.header, vec![state.to_owned()])
        }
        Call::UserList => {
            read(bytes).map(|pb::AuthUserListResponse { header, users }| (header, users))?
        }
        Call::RoleList => {
            read(bytes).map(|pb::AuthRoleListResponse { header, roles }| (header, roles))?
        }
        Call::UserGet => {
            read(bytes).map(|pb::AuthUserGetResponse { header, roles }| (header, roles))?
        }
        Call::RoleGet => {
            let pb::AuthRoleGetResponse { header, perm } = read(bytes)?;
            (header, perm.into_iter().map(list_entry).collect())
        }
        _ => return None,
    };
    listed.sort();
    Some(Response::Accounts {
        header: decode::header(header),
        listed,
        auth_revision,
    })
}

pub(super) fn access(kind: authpb::permission::Type) -> Access {
    use authpb::permission::Type;
    match kind {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    }
}

fn list_entry(permission: authpb::Permission) -> String {
    access(permission.perm_type()).list_entry(&permission.key.into(), &permission.range_end.into())
}
