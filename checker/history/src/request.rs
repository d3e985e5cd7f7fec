//! Recorded v3 API requests, with every field that can affect the response.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::{Bytes, LockRequest, TxnResponse, is_default};

/// A request of the v3 API. `op` in the JSON names the kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", remote = "Self")]
pub enum Request {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRequest),
    Txn(TxnRequest),
    Compact {
        /// Revisions below this one may be discarded.
        revision: i64,
        /// Wait until the compacted revisions are removed from the backend.
        #[serde(default, skip_serializing_if = "is_default")]
        physical: bool,
    },
    LeaseGrant {
        /// The requested ID; 0 lets the store choose.
        #[serde(with = "id_string")]
        id: i64,
        /// The requested TTL, in seconds.
        ttl: i64,
    },
    LeaseRevoke {
        #[serde(with = "id_string")]
        id: i64,
    },
    /// Lease.LeaseKeepAlive: one request and one response.
    LeaseKeepAlive {
        #[serde(with = "id_string")]
        id: i64,
    },
    LeaseTimeToLive {
        #[serde(with = "id_string")]
        id: i64,
        /// Whether the lease's keys were not requested.
        #[serde(default, skip_serializing_if = "is_default")]
        omit_keys: bool,
    },
    LeaseList,
    /// Watch.Watch: the creation of one watcher. Its messages are watch records; the return of
    /// this invocation is the end of the watch.
    Watch(WatchRequest),
    /// Auth.Authenticate: a login. The record has a label for the password, not the password itself.
    Authenticate {
        user: String,
        /// A label that identifies the password, never the password itself.
        password: String,
    },
    Auth(AuthRequest),
    Accounts(AccountsRequest),
    Cluster(ClusterRequest),
    Maintenance(MaintenanceRequest),
    Lock(LockRequest),
}

impl Request {
    /// The name of the request's kind in tables and reports, for example `put`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Range(_) => "range",
            Self::Put(_) => "put",
            Self::Delete(_) => "delete",
            Self::Txn(_) => "txn",
            Self::Compact { .. } => "compact",
            Self::LeaseGrant { .. } => "lease_grant",
            Self::LeaseRevoke { .. } => "lease_revoke",
            Self::LeaseKeepAlive { .. } => "lease_keep_alive",
            Self::LeaseTimeToLive { .. } => "lease_time_to_live",
            Self::LeaseList => "lease_list",
            Self::Watch(_) => "watch",
            Self::Authenticate { .. } => "authenticate",
            Self::Auth(_) => "auth",
            Self::Accounts(_) => "accounts",
            Self::Cluster(_) => "cluster",
            Self::Maintenance(_) => "maintenance",
            Self::Lock(call) => call.kind(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// The field by which a range's result is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RangeRequest {
    pub key: Bytes,
    /// The exclusive end of the range. Empty selects only `key`, and `\0` selects all keys from `key` on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub range_end: Bytes,
    /// At most this many key-values; 0 means all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limit: i64,
    /// The revision to read at; 0 or less means the newest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sort_order: SortOrder,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sort_target: SortTarget,
    /// Served from the member's local state, which may be stale.
    #[serde(default, skip_serializing_if = "is_default")]
    pub serializable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys_only: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub count_only: bool,
    /// Whether the request was sent as KV.RangeStream. The recorded response joins the streamed parts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stream: bool,
    /// Values were requested and returned, but not recorded. The response is checked like a keys-only one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub values_dropped: bool,
    /// Omit keys with a lower mod revision; 0 means no bound. The other mod and create revision filters work likewise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_mod_revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_mod_revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_create_revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_create_revision: i64,
}

impl Request {
    /// Every put, including those in both branches of transactions.
    pub fn puts(&self) -> impl Iterator<Item = &PutRequest> {
        let (own, txn) = match self {
            Self::Put(put) => (Some(put), None),
            Self::Txn(txn) => (None, Some(txn)),
            _ => (None, None),
        };
        let inner = txn.into_iter().flat_map(TxnRequest::ops);
        own.into_iter().chain(inner.filter_map(|op| match op {
            TxnOp::Put(put) => Some(put),
            _ => None,
        }))
    }

    /// Whether the request can change a key.
    pub fn writes(&self) -> bool {
        match self {
            Self::Put(_) | Self::Delete(_) => true,
            Self::Txn(txn) => txn.ops().any(TxnOp::writes),
            _ => false,
        }
    }

    pub fn reads_in_txn(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.ops().any(|op| matches!(op, TxnOp::Range(_))))
    }
}

impl TxnRequest {
    /// Every operation in both branches, including those of nested transactions.
    pub fn ops(&self) -> impl Iterator<Item = &TxnOp> {
        TxnOp::all_of(&self.success).chain(TxnOp::all_of(&self.failure))
    }

    /// The branch that was executed, according to the response.
    pub fn taken(&self, answer: &TxnResponse) -> &[TxnOp] {
        if answer.succeeded {
            &self.success
        } else {
            &self.failure
        }
    }
}

impl TxnOp {
    /// The operations of a branch, including both branches of nested transactions.
    pub fn all_of(branch: &[Self]) -> impl Iterator<Item = &Self> {
        let mut open: Vec<_> = branch.iter().rev().collect();
        std::iter::from_fn(move || {
            let next = open.pop()?;
            if let Self::Txn(inner) = next {
                open.extend(inner.success.iter().chain(&inner.failure).rev());
            }
            Some(next)
        })
    }

    /// The operation's key or range start; `None` for a nested transaction.
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Range(request) => Some(&request.key),
            Self::Put(request) => Some(&request.key),
            Self::Delete(request) => Some(&request.key),
            Self::Txn(_) => None,
        }
    }

    /// Whether the operation is a put or a delete.
    pub fn writes(&self) -> bool {
        matches!(self, Self::Put(_) | Self::Delete(_))
    }
}

impl RangeRequest {
    /// Whether the range reads the current revision without limit, sorting, filters, `keys_only` or `count_only`.
    pub fn is_plain(&self) -> bool {
        let Self {
            key: _,
            range_end: _,
            limit,
            revision,
            sort_order,
            sort_target,
            serializable: _,
            keys_only,
            count_only,
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            stream: _,
            values_dropped: _,
        } = self;
        let numbers = [
            limit,
            revision,
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
        ];
        numbers.iter().all(|number| **number == 0)
            && *sort_order == SortOrder::None
            && *sort_target == SortTarget::Key
            && !keys_only
            && !count_only
    }

    /// Whether the range has a bound on the mod or create revision.
    pub fn is_filtered(&self) -> bool {
        let mod_bounds = [self.min_mod_revision, self.max_mod_revision];
        mod_bounds != [0; 2] || [self.min_create_revision, self.max_create_revision] != [0; 2]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PutRequest {
    pub key: Bytes,
    /// The value. Values that the harness generates are unique in the run.
    pub value: Bytes,
    /// Lease to attach; 0 means none.
    #[serde(
        default = "zero",
        skip_serializing_if = "is_default",
        with = "id_string"
    )]
    pub lease: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    /// Keep the current value. Fails if the key does not exist.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_value: bool,
    /// Keep the current lease. Fails if the key does not exist.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_lease: bool,
}

fn zero() -> i64 {
    0
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeleteRequest {
    pub key: Bytes,
    /// Exclusive end, as in [`RangeRequest::range_end`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub range_end: Bytes,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
}

/// KV.Txn: executes `success` if all comparisons hold, and `failure` otherwise.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TxnRequest {
    pub compare: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub by: Service,
}

/// A gRPC service whose calls are recorded as transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    #[default]
    Kv,
    /// Lock.Lock of an uncontended name. It creates a key from the name and the lease, unless that key exists.
    Lock,
    /// Election.Campaign of an uncontended name. Like Lock, it creates a key from the name and the lease.
    Election,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", remote = "Self")]
pub enum TxnOp {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRequest),
    Txn(TxnRequest),
}

/// One comparison. If `range_end` is set, it must hold for every key in the range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Compare {
    pub key: Bytes,
    /// Exclusive end, as in [`RangeRequest::range_end`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub range_end: Bytes,
    /// The comparison operator, with the key's stored field on the left and `target` on the right.
    pub result: CompareResult,
    pub target: CompareTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
}

impl CompareResult {
    /// Whether the comparison holds, given the ordering of the stored value relative to the target.
    pub fn admits(self, stored: Ordering) -> bool {
        match self {
            Self::Equal => stored.is_eq(),
            Self::Greater => stored.is_gt(),
            Self::Less => stored.is_lt(),
            Self::NotEqual => stored.is_ne(),
        }
    }
}

/// The target of a comparison. A missing key has version, create revision, mod revision and lease 0; a value comparison
/// on a missing key is false.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareTarget {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    /// The key's lease, as a decimal string.
    Lease(#[serde(with = "id_string")] i64),
}

/// Watch.Watch: creation of one watcher.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WatchRequest {
    pub key: Bytes,
    /// Exclusive end, as in [`RangeRequest::range_end`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub range_end: Bytes,
    /// First revision wanted; 0 means from now.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_revision: i64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub progress_notify: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub filter_put: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub filter_delete: bool,
    /// Allow large messages to be split into fragments.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fragment: bool,
    /// The ID of the watch whose gRPC stream this watch shares; `None` if it opened its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stream: Option<u64>,
    /// Whether the stream asks to be closed if the member has no leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub require_leader: bool,
    /// The ID that the client chose for the watch; 0 if the store chooses it, or if the choice is not recorded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watch_id: i64,
}

impl WatchRequest {
    /// The first key of the range: `\0` if the key is empty, as in `watch.go` of etcd's `v3rpc`.
    pub fn first_key(&self) -> Bytes {
        if self.key.is_empty() {
            Bytes::from([0])
        } else {
            self.key.clone()
        }
    }
}

/// The access that a permission grants to its keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    #[default]
    ReadWrite,
    Read,
    /// Write access without read access.
    Write,
}

impl Access {
    /// A permission as it is stored in [`Response::Accounts`](super::Response::Accounts).
    pub fn list_entry(self, key: &Bytes, range_end: &Bytes) -> String {
        let access = match self {
            Self::ReadWrite => "readwrite",
            Self::Read => "read",
            Self::Write => "write",
        };
        if range_end.is_empty() {
            format!("{access} {key}")
        } else {
            format!("{access} {key} to {range_end}")
        }
    }
}

/// A request to the Auth service, other than a login. Passwords are recorded only as labels.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum AuthRequest {
    Enable,
    Disable,
    UserAdd {
        user: String,
        /// A label that identifies the password, never the password itself. Empty if the user has no password.
        password: String,
    },
    UserDelete {
        user: String,
    },
    UserChangePassword {
        user: String,
        /// A label that identifies the password, never the password itself. Empty if the password was passed as a hash.
        password: String,
    },
    UserGrantRole {
        user: String,
        role: String,
    },
    UserRevokeRole {
        user: String,
        role: String,
    },
    RoleAdd {
        role: String,
    },
    RoleDelete {
        role: String,
    },
    RoleGrantPermission {
        role: String,
        #[serde(default, skip_serializing_if = "is_default")]
        access: Access,
        key: Bytes,
        /// The exclusive end of the permission's key range, as in [`RangeRequest::range_end`].
        range_end: Bytes,
    },
    RoleRevokePermission {
        role: String,
        key: Bytes,
        /// The exclusive end of the permission's key range.
        range_end: Bytes,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "of", rename_all = "snake_case")]
pub enum AccountsRequest {
    Users,
    User { user: String },
    Roles,
    Role { role: String },
    Status,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum ClusterRequest {
    List {
        linearizable: bool,
    },
    Add {
        peer_urls: Vec<String>,
        learner: bool,
    },
    Remove {
        #[serde(with = "id_string")]
        id: u64,
    },
    Promote {
        #[serde(with = "id_string")]
        id: u64,
    },
    Update {
        #[serde(with = "id_string")]
        id: u64,
        peer_urls: Vec<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum MaintenanceRequest {
    Status,
    /// HashKV at a revision; 0 means the newest.
    HashKv {
        revision: i64,
    },
    /// Hash: the hash of the member's whole backend, which may differ between members.
    Hash,
    Defragment,
    MoveLeader {
        #[serde(with = "id_string")]
        target: u64,
    },
    AlarmList,
    /// Maintenance.Alarm: raises an alarm for a member.
    AlarmRaise {
        #[serde(with = "id_string")]
        member: u64,
        /// Whether the alarm is CORRUPT rather than NOSPACE.
        #[serde(default, skip_serializing_if = "is_default")]
        corrupt: bool,
    },
    /// Maintenance.Alarm: clears a member's alarm.
    AlarmClear {
        #[serde(with = "id_string")]
        member: u64,
        /// Whether the alarm is CORRUPT rather than NOSPACE.
        #[serde(default, skip_serializing_if = "is_default")]
        corrupt: bool,
    },
    Snapshot,
    DowngradeValidate {
        /// The minor release to downgrade to, for example `3.6`.
        version: String,
    },
    DowngradeEnable {
        version: String,
    },
    DowngradeCancel,
}
