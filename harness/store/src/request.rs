//! The payload of raft entries: one [`Request`] each, as in etcd's raft_internal.proto.

use api::pb::etcdserverpb as pb;

#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestHeader {
    /// The request ID, used to wake the waiting caller. Unique across members and restarts.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub user: String,
    /// The auth revision at which the request's user was authenticated.
    #[prost(uint64, tag = "3")]
    pub auth_revision: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(message, required, tag = "1")]
    pub header: RequestHeader,
    #[prost(
        oneof = "Body",
        tags = "10, 11, 12, 13, 14, 15, 16, 18, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 40, 41"
    )]
    pub body: Option<Body>,
}

#[allow(clippy::large_enum_variant)]
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Body {
    #[prost(message, tag = "10")]
    Put(pb::PutRequest),
    #[prost(message, tag = "11")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "12")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "13")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "14")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "15")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "16")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "18")]
    Authenticate(Authenticate),
    #[prost(message, tag = "20")]
    AuthEnable(pb::AuthEnableRequest),
    #[prost(message, tag = "21")]
    AuthDisable(pb::AuthDisableRequest),
    #[prost(message, tag = "22")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "23")]
    UserGet(pb::AuthUserGetRequest),
    #[prost(message, tag = "24")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "25")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "26")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "27")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "28")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "29")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "30")]
    RoleGet(pb::AuthRoleGetRequest),
    #[prost(message, tag = "31")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "32")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    /// As in etcd, auth list and status requests also go through the raft log.
    #[prost(message, tag = "40")]
    AuthList(AuthList),
    /// The attributes that a member publishes at startup.
    #[prost(message, tag = "41")]
    Publish(Publish),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Publish {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
}

/// A login whose password has been checked, with the token to activate.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Authenticate {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub simple_token: String,
}

/// A request for the user list, the role list or the auth status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AuthList {
    #[prost(enumeration = "AuthListOf", tag = "1")]
    pub of: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum AuthListOf {
    Users = 0,
    Roles = 1,
    Status = 2,
}
