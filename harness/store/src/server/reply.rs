//! The responses to applied requests.

use api::pb::etcdserverpb as pb;

use crate::Error;

macro_rules! replies {
    ($($variant:ident $message:ident;)+) => {
        #[allow(clippy::large_enum_variant)]
        #[derive(Clone, Debug)]
        pub enum Reply {
            $($variant(pb::$message)),+,
            Published,
        }

        impl Reply {
            pub(crate) fn header_mut(&mut self) -> Option<&mut Option<pb::ResponseHeader>> {
                match self {
                    $(Self::$variant(message) => Some(&mut message.header)),+,
                    Self::Published => None,
                }
            }
        }

        $(
            impl From<pb::$message> for Reply {
                fn from(message: pb::$message) -> Self {
                    Self::$variant(message)
                }
            }

            impl TryFrom<Reply> for pb::$message {
                type Error = WrongReply;

                fn try_from(reply: Reply) -> Result<Self, WrongReply> {
                    match reply {
                        Reply::$variant(message) => Ok(message),
                        _ => Err(WrongReply),
                    }
                }
            }
        )+
    };
}

/// The response type does not match the request, which is a bug in this store.
#[derive(Clone, Copy, Debug)]
pub struct WrongReply;

pub(crate) type Outcome = Result<Reply, Error>;

impl TryFrom<Reply> for () {
    type Error = WrongReply;

    fn try_from(reply: Reply) -> Result<Self, WrongReply> {
        match reply {
            Reply::Published => Ok(()),
            _ => Err(WrongReply),
        }
    }
}

replies! {
    Put PutResponse;
    DeleteRange DeleteRangeResponse;
    Txn TxnResponse;
    Compaction CompactionResponse;
    LeaseGrant LeaseGrantResponse;
    LeaseRevoke LeaseRevokeResponse;
    Alarm AlarmResponse;
    Authenticate AuthenticateResponse;
    AuthEnable AuthEnableResponse;
    AuthDisable AuthDisableResponse;
    AuthStatus AuthStatusResponse;
    UserAdd AuthUserAddResponse;
    UserGet AuthUserGetResponse;
    UserList AuthUserListResponse;
    UserDelete AuthUserDeleteResponse;
    UserChangePassword AuthUserChangePasswordResponse;
    UserGrantRole AuthUserGrantRoleResponse;
    UserRevokeRole AuthUserRevokeRoleResponse;
    RoleAdd AuthRoleAddResponse;
    RoleGet AuthRoleGetResponse;
    RoleList AuthRoleListResponse;
    RoleDelete AuthRoleDeleteResponse;
    RoleGrantPermission AuthRoleGrantPermissionResponse;
    RoleRevokePermission AuthRoleRevokePermissionResponse;
}
