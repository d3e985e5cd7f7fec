//! Responses as recorded, field for field.

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::{Bytes, LockResponse, is_default};

fn zero() -> i64 {
    0
}

/// The header of every response. What its revision means depends on the request: see
/// `api::revisions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseHeader {
    #[serde(with = "id_string")]
    pub cluster_id: u64,
    #[serde(with = "id_string")]
    pub member_id: u64,
    pub revision: i64,
    #[serde(with = "id_string")]
    pub raft_term: u64,
    /// The leader as the member knew it; 0 if it knew none, and before etcd 3.8.
    #[serde(default, skip_serializing_if = "is_default", with = "id_string")]
    pub leader_id: u64,
}

impl ResponseHeader {
    /// The sentinel revision for a compaction response whose header was not recorded, as in reports of etcd's
    /// robustness test.
    pub const UNRECORDED: i64 = -1;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    pub key: Bytes,
    pub create_revision: i64,
    pub mod_revision: i64,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
    pub value: Bytes,
    /// The lease that the key is attached to; 0 means none.
    #[serde(
        default = "zero",
        skip_serializing_if = "is_default",
        with = "id_string"
    )]
    pub lease: i64,
}

/// A response of the v3 API. `op` in the JSON names the kind, as in the request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", remote = "Self")]
pub enum Response {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteResponse),
    Txn(TxnResponse),
    Compact {
        header: ResponseHeader,
    },
    LeaseGrant {
        header: ResponseHeader,
        #[serde(with = "id_string")]
        id: i64,
        /// Time to live granted, in seconds.
        ttl: i64,
    },
    LeaseRevoke {
        header: ResponseHeader,
    },
    LeaseKeepAlive {
        header: ResponseHeader,
        #[serde(with = "id_string")]
        id: i64,
        /// Time to live from now, in seconds; 0 means that the lease is gone.
        ttl: i64,
    },
    LeaseTimeToLive {
        header: ResponseHeader,
        #[serde(with = "id_string")]
        id: i64,
        /// Time left, in seconds; -1 means that the lease is gone.
        ttl: i64,
        /// Time to live granted, in seconds.
        granted_ttl: i64,
        keys: Vec<Bytes>,
    },
    /// A watch ended: closed by the client, or canceled by the store (then the last watch record
    /// says why).
    WatchEnd {
        messages: u64,
        /// What the client did on the watch stream after the watch's last message.
        #[serde(default, skip_serializing_if = "is_default")]
        meanwhile: Meanwhile,
    },
    /// The response to a login. The token is replaced by its number in the run.
    Authenticate {
        header: ResponseHeader,
        token: u64,
    },
    Auth {
        header: ResponseHeader,
    },
    Cluster {
        header: ResponseHeader,
        members: Vec<Member>,
        /// The new member of a MemberAdd response; `None` for other calls and before format 1.9.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        added: Option<Box<Member>>,
    },
    /// A Status response. It is boxed, because it would otherwise increase the size of every record.
    Status(Box<StatusResponse>),
    HashKv(HashKvResponse),
    Defragment {
        header: ResponseHeader,
    },
    MoveLeader {
        header: ResponseHeader,
    },
    Alarms {
        header: ResponseHeader,
        /// Alarms raised, as `member id: kind`.
        alarms: Vec<String>,
    },
    Downgrade {
        header: ResponseHeader,
        version: String,
    },
    Leases {
        header: ResponseHeader,
        /// The lease IDs, in hexadecimal.
        leases: Vec<String>,
    },
    Accounts {
        header: ResponseHeader,
        /// Users, roles, or permissions, in the order of their names.
        listed: Vec<String>,
        /// The revision of the auth store. Only AuthStatus has it, from format 1.9 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        auth_revision: Option<u64>,
    },
    Snapshot {
        header: ResponseHeader,
        /// Bytes of the snapshot, its checksum included.
        bytes: u64,
    },
    /// The response to a unary call of the Lock or Election service.
    Lock(Box<LockResponse>),
    /// The messages that an Election.Observe stream delivered before it was closed.
    Observe {
        messages: Vec<LockResponse>,
    },
}

impl Response {
    pub fn header(&self) -> Option<&ResponseHeader> {
        match self {
            Self::Range(r) => Some(&r.header),
            Self::Put(r) => Some(&r.header),
            Self::Delete(r) => Some(&r.header),
            Self::Txn(r) => Some(&r.header),
            Self::Status(r) => Some(&r.header),
            Self::HashKv(r) => Some(&r.header),
            Self::Compact { header }
            | Self::LeaseGrant { header, .. }
            | Self::LeaseRevoke { header }
            | Self::LeaseKeepAlive { header, .. }
            | Self::LeaseTimeToLive { header, .. }
            | Self::Authenticate { header, .. }
            | Self::Auth { header }
            | Self::Cluster { header, .. }
            | Self::Defragment { header }
            | Self::MoveLeader { header }
            | Self::Alarms { header, .. }
            | Self::Downgrade { header, .. }
            | Self::Leases { header, .. }
            | Self::Accounts { header, .. }
            | Self::Snapshot { header, .. } => Some(header),
            Self::Lock(r) => Some(&r.header),
            Self::WatchEnd { .. } | Self::Observe { .. } => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RangeResponse {
    /// The response header. If the range is part of a transaction, the header may be all zeros; the transaction's own
    /// header then has the revision.
    #[serde(default)]
    pub header: ResponseHeader,
    pub kvs: Vec<KeyValue>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub more: bool,
    /// The number of keys in the range, regardless of the limit.
    pub count: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PutResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    /// The previous key-value, if it was requested and the key existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeleteResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    pub deleted: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prev_kvs: Vec<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TxnResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    pub succeeded: bool,
    /// One response for each operation of the executed branch.
    pub responses: Vec<TxnOpResponse>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", remote = "Self")]
pub enum TxnOpResponse {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteResponse),
    Txn(TxnResponse),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WatchResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    /// The watcher's ID on its stream, or -1 for a broadcast, which is recorded once for each watcher.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watch_id: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub created: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub canceled: bool,
    /// If the watch was canceled because of a compaction, the compact revision; otherwise 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compact_revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cancel_reason: String,
    /// Whether this message is a fragment, so that the rest of its events follow in the next message.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fragment: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Event>,
    /// What the client did on the watch stream between the previous message and this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub meanwhile: Meanwhile,
}

/// What a client did on its watch stream between two messages. Each field is a time, or 0 if the action did not occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meanwhile {
    /// When the client became ready to read this message. Before that it was not reading the stream, or was reading
    /// messages for other watches.
    #[serde(skip_serializing_if = "is_default")]
    pub read_from: u64,
    /// When the client sent its first progress request since the previous message.
    #[serde(skip_serializing_if = "is_default")]
    pub asked_first: u64,
    /// When the client sent its last progress request since the previous message.
    #[serde(skip_serializing_if = "is_default")]
    pub asked_last: u64,
    /// When the client asked to cancel the watch.
    #[serde(skip_serializing_if = "is_default")]
    pub taken_back: u64,
    /// When the client, after traffic had ended, gave up waiting for an event that was due.
    #[serde(skip_serializing_if = "is_default")]
    pub gave_up: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Put,
    Delete,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    pub kind: EventKind,
    /// The key-value; for a delete only key and mod revision are set.
    pub kv: KeyValue,
    /// The previous key-value, if it was requested and is not compacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    pub version: String,
    /// Backend file size in bytes.
    pub db_size: i64,
    /// The leader's member ID; 0 means none.
    #[serde(with = "id_string")]
    pub leader: u64,
    #[serde(with = "id_string")]
    pub raft_index: u64,
    #[serde(with = "id_string")]
    pub raft_applied_index: u64,
    /// Errors that the member reports about itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub learner: bool,
    /// The version of the storage schema; empty before 3.6.
    #[serde(default, skip_serializing_if = "is_default")]
    pub storage_version: String,
    /// The target version of a downgrade in progress; empty if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub downgrade_to: String,
    /// The term, read after the header's. This field and the following ones are `None` before format 1.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_term: Option<u64>,
    /// The size of the backend without its free pages, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_size_in_use: Option<i64>,
    /// The quota in bytes; 0 before etcd 3.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_size_quota: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HashKvResponse {
    #[serde(default)]
    pub header: ResponseHeader,
    pub hash: u32,
    pub compact_revision: i64,
    /// The revision that was hashed; 0 if the store does not report it (before 3.5.10).
    #[serde(default, skip_serializing_if = "is_default")]
    pub hash_revision: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Member {
    #[serde(with = "id_string")]
    pub id: u64,
    /// The member's name; empty until it has started.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Empty until the member has started; `None` before format 1.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_urls: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub learner: bool,
}
