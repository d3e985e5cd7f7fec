//! Defines what the revision in a response header means.
//!
//! Every header has a `revision`, but it orders the request relative to writes only for some kinds of
//! response. A checker that relied on the others would report violations on a correct etcd. The table
//! is based on etcd's source at v3.5.16, v3.5.1 and v3.4.23.
//!
//! ```
//! use api::revisions::{meaning, Meaning, ResponseKind};
//!
//! assert_eq!(meaning(ResponseKind::Put).meaning, Meaning::Exact);
//! assert_eq!(meaning(ResponseKind::Compact).meaning, Meaning::LowerBound);
//! assert_eq!(meaning(ResponseKind::range(true)).meaning, Meaning::MemberLocal);
//! ```
//!
//! # As bounds
//!
//! A request's *place* is the revision of the last write at or before it in the total order of writes.
//! A response's revision R bounds the place as follows:
//!
//! | meaning | place ≤ R | R ≤ place | the store had reached R before the response |
//! |---|---|---|---|
//! | exact | yes | yes | yes |
//! | lower bound (compactions, alarms, downgrades) | yes | no | yes |
//! | member-local | no | only for [`LeaseKeepAlive`](ResponseKind::LeaseKeepAlive) | yes |
//!
//! [`ResponseKind::orders`] and [`ResponseKind::place_at_most`] follow this table. `tests/integration/seen.rs`
//! compares real members' responses under concurrent writes with their raft logs.
//!
//! The table only covers `revision`. `raft_term` is always the member's term just before it responds.

use std::fmt;

/// The relation between a header's revision and the request's position in the order of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Meaning {
    /// The request saw or created exactly this revision. It is the write of this revision, or lies between
    /// that write and the next. Requests that create no revision can share one; it then orders them
    /// relative to writes, but not to each other.
    Exact,
    /// The responding member's revision at some point after the request took effect. The store had reached
    /// this revision before the response, and the request lies at or before it. Does not order the request.
    LowerBound,
    /// The responding member's applied revision at some point while it handled the request. Implies
    /// nothing about other members.
    MemberLocal,
    None,
}

impl fmt::Display for Meaning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exact => "exact",
            Self::LowerBound => "lower bound",
            Self::MemberLocal => "member-local",
            Self::None => "none",
        })
    }
}

/// Response types, grouped by the meaning of their revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ResponseKind {
    RangeLinearizable,
    RangeSerializable,
    Put,
    DeleteRange,
    /// A transaction with a put, a delete, an empty operation or a nested transaction in either branch.
    TxnWrite,
    /// A read-only transaction with at least one linearizable range.
    TxnReadLinearizable,
    /// A transaction with only serializable ranges, or with no operations.
    TxnReadSerializable,
    Compact,
    LeaseGrant,
    LeaseRevoke,
    LeaseKeepAlive,
    LeaseTimeToLive,
    LeaseLeases,
    WatchCreated,
    WatchCanceled,
    WatchEvents,
    /// A periodic or requested progress notification.
    WatchProgress,
    Authenticate,
    /// Enabling or disabling auth, or changing users, roles or permissions.
    AuthChange,
    /// Getting or listing users or roles.
    AuthRead,
    AuthStatus,
    /// Changing or listing members.
    Cluster,
    /// Changing or listing alarms.
    Alarm,
    Status,
    /// The hash of the whole database file.
    Hash,
    /// The hash of the key space up to a revision.
    HashKv,
    Defragment,
    Snapshot,
    MoveLeader,
    Downgrade,
}

impl ResponseKind {
    pub const fn range(serializable: bool) -> Self {
        if serializable {
            Self::RangeSerializable
        } else {
            Self::RangeLinearizable
        }
    }

    /// Classifies a transaction by the top-level operations of both branches: whether any is not a range,
    /// and whether any is a linearizable range.
    pub const fn txn(any_other_than_range: bool, any_linearizable_range: bool) -> Self {
        if any_other_than_range {
            Self::TxnWrite
        } else if any_linearizable_range {
            Self::TxnReadLinearizable
        } else {
            Self::TxnReadSerializable
        }
    }

    /// Whether this is a response of the KV service. etcd's API lets other calls leave their revision unset, as 0; their
    /// rows only say what its releases do.
    pub const fn is_key_value(self) -> bool {
        matches!(
            self,
            Self::RangeLinearizable
                | Self::RangeSerializable
                | Self::Put
                | Self::DeleteRange
                | Self::TxnWrite
                | Self::TxnReadLinearizable
                | Self::TxnReadSerializable
                | Self::Compact
        )
    }

    /// Whether this kind of response has an exact revision, which orders the request.
    pub fn orders(self) -> bool {
        meaning(self).meaning == Meaning::Exact
    }

    /// Whether the request is ordered at or before its response's revision: it neither saw nor made a later write.
    pub fn place_at_most(self) -> bool {
        matches!(meaning(self).meaning, Meaning::Exact | Meaning::LowerBound)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub kind: ResponseKind,
    pub meaning: Meaning,
    /// The lines in etcd's source that set the revision, as `file:line at tag`.
    pub sources: &'static [&'static str],
    pub note: &'static str,
}

pub fn meaning(kind: ResponseKind) -> &'static Row {
    // The rows are in the order of the enum's variants, which a test checks.
    &ROWS[kind as usize]
}

macro_rules! rows {
    ($($kind:ident $meaning:ident [$($source:literal)+] $note:literal;)+) => {
        &[$(Row {
            kind: ResponseKind::$kind,
            meaning: Meaning::$meaning,
            sources: &[$($source),+],
            note: $note,
        }),+]
    };
}

/// The meaning of every kind of response, in the order of [`ResponseKind`].
pub static ROWS: &[Row] = rows! {
    RangeLinearizable Exact
        ["server/etcdserver/v3_server.go:121 at v3.5.16"
         "server/etcdserver/apply.go:417 at v3.5.16"
         "server/etcdserver/v3_server.go:117 at v3.5.1"
         "server/etcdserver/apply.go:417 at v3.5.1"
         "etcdserver/v3_server.go:117 at v3.4.23"
         "etcdserver/apply.go:342 at v3.4.23"]
        "The current revision, taken after the read index was confirmed. This also holds for a \
         range at an old revision, whose content is that of the requested revision.";
    RangeSerializable MemberLocal
        ["server/etcdserver/v3_server.go:120 at v3.5.16"
         "server/etcdserver/apply.go:417 at v3.5.16"
         "server/etcdserver/v3_server.go:116 at v3.5.1"
         "server/etcdserver/apply.go:417 at v3.5.1"
         "etcdserver/v3_server.go:116 at v3.4.23"
         "etcdserver/apply.go:342 at v3.4.23"]
        "The revision that this member had applied. The content is this member's state at exactly \
         that revision.";
    Put Exact
        ["server/etcdserver/apply.go:300 at v3.5.16"
         "server/etcdserver/apply.go:300 at v3.5.1"
         "etcdserver/apply.go:225 at v3.4.23"]
        "The put's own revision.";
    DeleteRange Exact
        ["server/etcdserver/apply.go:328 at v3.5.16"
         "server/mvcc/kvstore_txn.go:106 at v3.5.16"
         "server/etcdserver/apply.go:328 at v3.5.1"
         "server/mvcc/kvstore_txn.go:105 at v3.5.1"
         "etcdserver/apply.go:253 at v3.4.23"
         "mvcc/kvstore_txn.go:94 at v3.4.23"]
        "Its own revision if it deleted a key, else the revision of the state that it saw.";
    TxnWrite Exact
        ["server/etcdserver/apply.go:496 at v3.5.16"
         "server/etcdserver/apply.go:484 at v3.5.1"
         "etcdserver/apply.go:388 at v3.4.23"]
        "Its own revision if it changed a key, else the revision of the state that it saw. It \
         goes through the log even when the branch taken only reads.";
    TxnReadLinearizable Exact
        ["server/etcdserver/v3_server.go:164 at v3.5.16"
         "server/etcdserver/apply.go:496 at v3.5.16"
         "server/etcdserver/v3_server.go:160 at v3.5.1"
         "server/etcdserver/apply.go:484 at v3.5.1"
         "etcdserver/v3_server.go:155 at v3.4.23"
         "etcdserver/apply.go:388 at v3.4.23"]
        "Both branches hold ranges only, and at least one of them is not serializable.";
    TxnReadSerializable MemberLocal
        ["server/etcdserver/v3_server.go:163,196 at v3.5.16"
         "server/etcdserver/apply.go:496 at v3.5.16"
         "server/etcdserver/v3_server.go:159,192 at v3.5.1"
         "server/etcdserver/apply.go:484 at v3.5.1"
         "etcdserver/v3_server.go:154,184 at v3.4.23"
         "etcdserver/apply.go:388 at v3.4.23"]
        "No range in either branch is linearizable. This includes two empty branches: a \
         transaction with only comparisons is served from local state.";
    Compact LowerBound
        ["server/etcdserver/v3_server.go:260 at v3.5.16"
         "server/etcdserver/v3_server.go:256 at v3.5.1"
         "etcdserver/v3_server.go:248 at v3.4.23"]
        "Overwritten with the member's current revision after the apply.";
    LeaseGrant Exact
        ["server/etcdserver/apply.go:710,1163 at v3.5.16"
         "server/etcdserver/apply.go:695,1148 at v3.5.1"
         "etcdserver/apply.go:596,1033 at v3.4.23"]
        "The revision at its position in the raft log; it creates no revision.";
    LeaseRevoke Exact
        ["server/etcdserver/apply.go:717,1163 at v3.5.16"
         "server/etcdserver/apply.go:702,1148 at v3.5.1"
         "etcdserver/apply.go:603,1033 at v3.4.23"]
        "The revision of its deletions if the lease had keys, else the revision at its position in \
         the raft log.";
    LeaseKeepAlive MemberLocal
        ["server/etcdserver/api/v3rpc/lease.go:133 at v3.5.16"
         "server/etcdserver/api/v3rpc/lease.go:133 at v3.5.1"
         "etcdserver/api/v3rpc/lease.go:137 at v3.4.23"]
        "Set by the receiving member before the leader renews the lease, so the renewal follows \
         this revision, possibly by many writes. Renewals are not in the raft log.";
    LeaseTimeToLive MemberLocal
        ["server/etcdserver/api/v3rpc/lease.go:74 at v3.5.16"
         "server/etcdserver/api/v3rpc/lease.go:74 at v3.5.1"
         "etcdserver/api/v3rpc/lease.go:70 at v3.4.23"]
        "Set by the receiving member after it gets the leader's response.";
    LeaseLeases MemberLocal
        ["server/etcdserver/v3_server.go:468 at v3.5.16"
         "server/etcdserver/v3_server.go:370 at v3.5.1"
         "etcdserver/v3_server.go:381 at v3.4.23"]
        "";
    WatchCreated MemberLocal
        ["server/etcdserver/api/v3rpc/watch.go:306,329 at v3.5.16"
         "server/etcdserver/api/v3rpc/watch.go:288,308 at v3.5.1"
         "etcdserver/api/v3rpc/watch.go:315,338 at v3.4.23"]
        "The member's revision when the watch was created. A watch without a start revision begins \
         right after it. Since about 3.5.17 it is read just after the creation, so the watch may \
         begin earlier.";
    WatchCanceled MemberLocal
        ["server/etcdserver/api/v3rpc/watch.go:349 at v3.5.16"
         "server/etcdserver/api/v3rpc/watch.go:328 at v3.5.1"
         "etcdserver/api/v3rpc/watch.go:358 at v3.4.23"]
        "The response to a cancel request. A cancellation by compaction is sent like events.";
    WatchEvents MemberLocal
        ["server/etcdserver/api/v3rpc/watch.go:425 at v3.5.16"
         "server/etcdserver/api/v3rpc/watch.go:405 at v3.5.1"
         "etcdserver/api/v3rpc/watch.go:435 at v3.4.23"]
        "The revision of the store when the batch was made: at least that of every event in it, \
         often more. Order events by their own mod_revision.";
    WatchProgress MemberLocal
        ["server/mvcc/watchable_store.go:511 at v3.5.16"
         "server/etcdserver/api/v3rpc/watch.go:363 at v3.5.16"
         "server/mvcc/watchable_store.go:478 at v3.5.1"
         "server/etcdserver/api/v3rpc/watch.go:342 at v3.5.1"
         "mvcc/watchable_store.go:493 at v3.4.23"
         "etcdserver/api/v3rpc/watch.go:372 at v3.4.23"]
        "Guarantees that every event up to it was delivered. In 3.4.23 and 3.5.1, responses to a \
         progress request bypass the event queue and break that guarantee (#15220).";
    Authenticate Exact
        ["server/etcdserver/apply.go:833,1163 at v3.5.16"
         "server/etcdserver/apply.go:818,1148 at v3.5.1"
         "etcdserver/apply.go:726,1033 at v3.4.23"]
        "The revision at its position in the raft log.";
    AuthChange Exact
        ["server/etcdserver/apply.go:815,820,841,865,889,897,1163 at v3.5.16"
         "server/etcdserver/apply.go:800,805,826,850,874,882,1148 at v3.5.1"
         "etcdserver/apply.go:714,719,734,758,782,790,1033 at v3.4.23"]
        "The revision at its position in the raft log; it creates no revision. The auth revision \
         is a separate counter, reported by AuthStatus.";
    AuthRead Exact
        ["server/etcdserver/apply.go:873,905,929,937,1163 at v3.5.16"
         "server/etcdserver/apply.go:858,890,914,922,1148 at v3.5.1"
         "etcdserver/apply.go:766,798,822,830,1033 at v3.4.23"]
        "Goes through the log: the get and list requests for users and roles.";
    AuthStatus Exact
        ["server/etcdserver/apply.go:826,1163 at v3.5.16"
         "server/etcdserver/apply.go:811,1148 at v3.5.1"
         "etcdserver/apply.go:1033 at v3.4.23"]
        "Goes through the log; from 3.5.";
    Cluster None
        ["server/etcdserver/api/v3rpc/member.go:108 at v3.5.16"
         "server/etcdserver/api/v3rpc/member.go:108 at v3.5.1"
         "etcdserver/api/v3rpc/member.go:103 at v3.4.23"]
        "The header has no revision (0).";
    Alarm LowerBound
        ["server/etcdserver/api/v3rpc/maintenance.go:216 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:211 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:225 at v3.4.23"]
        "Filled after the apply, from 3.5. 3.4 sends no header.";
    Status MemberLocal
        ["server/etcdserver/api/v3rpc/maintenance.go:222 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:217 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:230 at v3.4.23"]
        "Not read atomically with raft_applied_index.";
    Hash MemberLocal
        ["server/etcdserver/api/v3rpc/maintenance.go:192 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:187 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:208 at v3.4.23"]
        "Not read atomically with the hash.";
    HashKv MemberLocal
        ["server/etcdserver/api/v3rpc/maintenance.go:203 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:198 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:219 at v3.4.23"]
        "The member's current revision. The hash is of the requested revision, or of this one if \
         none was requested.";
    Defragment None
        ["server/etcdserver/api/v3rpc/maintenance.go:101 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:96 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:100 at v3.4.23"]
        "No header.";
    Snapshot None
        ["server/etcdserver/api/v3rpc/maintenance.go:156 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:151 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:162 at v3.4.23"]
        "No header, or from 3.8 one without a revision.";
    MoveLeader None
        ["server/etcdserver/api/v3rpc/maintenance.go:251 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:246 at v3.5.1"
         "etcdserver/api/v3rpc/maintenance.go:259 at v3.4.23"]
        "No header.";
    Downgrade LowerBound
        ["server/etcdserver/api/v3rpc/maintenance.go:260 at v3.5.16"
         "server/etcdserver/api/v3rpc/maintenance.go:255 at v3.5.1"]
        "Filled after the apply; from 3.5.";
};
