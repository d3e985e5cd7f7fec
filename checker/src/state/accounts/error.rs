//! Recognises the errors of etcd's auth store.

use crate::run::Op;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthError {
    PermissionDenied,
    InvalidToken,
    OldRevision,
    NotEnabled,
    LoginFailed,
    NoPassword,
    UserEmpty,
    UserExists,
    UserNotFound,
    RoleEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    PermissionNotGranted,
    NoRootUser,
    NoRootRole,
    InvalidManagement,
}

impl AuthError {
    pub(crate) fn of(op: &Op<'_>) -> Option<Self> {
        Self::parse(op.server_error()?.1)
    }

    /// Some calls return the internal error of `auth/store.go` instead of its counterpart in `rpctypes/error.go`.
    fn parse(message: &str) -> Option<Self> {
        let text = message
            .strip_prefix("etcdserver: ")
            .or_else(|| message.strip_prefix("auth: "))?;
        Some(match text {
            "permission denied" => Self::PermissionDenied,
            "invalid auth token" => Self::InvalidToken,
            "revision of auth store is old" | "revision in header is old" => Self::OldRevision,
            "authentication is not enabled" => Self::NotEnabled,
            "authentication failed, invalid user ID or password" => Self::LoginFailed,
            "authentication failed, password was given for no password user" => Self::NoPassword,
            "user name is empty" => Self::UserEmpty,
            "user name already exists" => Self::UserExists,
            "user name not found" | "user not found" => Self::UserNotFound,
            "role name is empty" => Self::RoleEmpty,
            "role name already exists" => Self::RoleExists,
            "role name not found" => Self::RoleNotFound,
            "role is not granted to the user" => Self::RoleNotGranted,
            "permission is not granted to the role" => Self::PermissionNotGranted,
            "root user does not exist" => Self::NoRootUser,
            "root user does not have root role" => Self::NoRootRole,
            "invalid auth management" => Self::InvalidManagement,
            _ => return None,
        })
    }

    /// The condition that the error reports, as a clause.
    pub(crate) fn cause(self) -> &'static str {
        match self {
            Self::PermissionDenied => "the user lacks a permission",
            Self::InvalidToken => "the request has an invalid token",
            Self::OldRevision => "the request has an outdated token",
            Self::NotEnabled => "auth is disabled",
            Self::LoginFailed => "the user or password is wrong",
            Self::NoPassword => "the user has no password",
            Self::UserEmpty => "a required user name is missing",
            Self::UserExists => "the user already exists",
            Self::UserNotFound => "the user does not exist",
            Self::RoleEmpty => "the role's name is empty",
            Self::RoleExists => "the role already exists",
            Self::RoleNotFound => "the role does not exist",
            Self::RoleNotGranted => "the user does not have the role",
            Self::PermissionNotGranted => "the role does not have the permission",
            Self::NoRootUser => "user root does not exist",
            Self::NoRootRole => "user root does not have the root role",
            Self::InvalidManagement => "the change removes root's access or has an invalid range",
        }
    }
}
