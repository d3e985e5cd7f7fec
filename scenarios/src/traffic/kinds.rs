//! The table of operations that clients send.

use serde::{Deserialize, Serialize};

use crate::stores::Feature;

/// Defines `Operation` and `Weights`. Each row has a variant, its name in files, its weight in the `default` profile,
/// and the etcd features that it needs.
macro_rules! weights {
    ($(
        $(#[$about:meta])*
        $variant:ident $name:ident = $default:literal $([$($needs:ident),+])?
    )*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Operation { $($(#[$about])* $variant,)* }

        /// How likely each operation of a [`Profile`](super::Profile) is.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Weights { $($(#[$about])* pub $name: u32,)* }

        impl Default for Weights {
            fn default() -> Self { Self { $($name: $default,)* } }
        }

        impl Operation {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The operation's name in scenario files and plans.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => stringify!($name),)* }
            }

            /// The etcd features that the operation needs.
            pub fn needs(self) -> &'static [Feature] {
                match self { $(Self::$variant => &[$($(Feature::$needs,)+)?],)* }
            }
        }

        impl Weights {
            pub fn none() -> Self { Self { $($name: 0,)* } }

            pub fn of(&self, operation: Operation) -> u32 {
                match operation { $(Operation::$variant => self.$name,)* }
            }

            /// Every operation with its weight, in sampling order.
            pub fn entries(&self) -> Vec<(Operation, u32)> {
                Operation::ALL.iter().map(|operation| (*operation, self.of(*operation))).collect()
            }

            pub(crate) fn of_mut(&mut self, operation: Operation) -> &mut u32 {
                match operation { $(Operation::$variant => &mut self.$name,)* }
            }
        }
    };
}

weights! {
    /// Linearizable range of one key.
    Get get = 16
    /// Serializable range of one key.
    GetSerializable get_serializable = 4 [Serializable]
    /// Linearizable range of one key at a revision this client has seen.
    GetAtRevision get_at_revision = 4
    /// Linearizable range of a prefix.
    List list = 4
    /// Linearizable range of a prefix with a limit.
    ListLimit list_limit = 3
    /// Range of a prefix that returns only the count, or only the keys.
    Count count = 2 [RangeOptions]
    /// Serializable range of a prefix.
    ListSerializable list_serializable = 2 [Serializable]
    /// Linearizable range of a prefix, streamed with KV.RangeStream; some have a limit.
    ListStream list_stream = 2 [RangeStream]
    /// Range of a prefix in some order, by key, version, revision or value; some have a limit, bounds by
    /// revision, or a past revision.
    ListOrdered list_ordered = 3 [RangeOptions]
    /// Put of a unique value; half of them ask for the previous key-value.
    Put put = 30
    /// Put with a lease that this client holds.
    PutLease put_lease = 3 [Lease]
    /// Put with `ignore_value` or `ignore_lease`, which is rejected if the key does not exist.
    PutHalf put_half = 1 [PutOptions]
    /// Delete of one key; half of them ask for the previous key-value.
    Delete delete = 5 [DeleteRange]
    DeletePrefix delete_prefix = 1 [DeleteRange]
    /// Compare-and-set of one key on its mod revision, value or version. If the comparison fails, the key is read.
    TxnCas txn_cas = 10 [Txn]
    /// Transaction of several operations on distinct keys of one prefix.
    TxnMulti txn_multi = 5 [Txn]
    /// Transaction of a hundred reads of all keys, sorted by value; slow if there are many keys.
    TxnSortedReads txn_sorted_reads = 0 [Txn, AllKeys, RangeOptions]
    /// Like `txn_multi`, across prefixes. Off by default: if a user may access only some of them, etcd before 3.7
    /// checks different permissions on the proposing member than on the rest, and members diverge (related to
    /// <https://github.com/etcd-io/etcd/issues/18667>).
    TxnAcrossPrefixes txn_across_prefixes = 0 [Txn]
    /// A put or read of one key by a transaction within a transaction.
    TxnNested txn_nested = 0 [Txn, TxnOptions]
    /// A put that asks for the previous key-value, in a transaction of its own.
    TxnPrevKv txn_prev_kv = 0 [Txn]
    /// A transaction that reads one to three lists and, if it succeeds, one that appends to one or two of them, guarded
    /// by their mod revisions. Lists have their own keys outside the prefixes. Off by default, and for users who lack
    /// permission on those keys.
    ListAppend list_append = 0 [Txn]
    LeaseGrant lease_grant = 2 [Lease]
    LeaseGrantNegative lease_grant_negative = 0 [Lease]
    LeaseRevoke lease_revoke = 1 [Lease]
    LeaseKeepAlive lease_keep_alive = 1 [Lease]
    /// LeaseTimeToLive request that usually also lists the lease's keys.
    LeaseTimeToLive lease_time_to_live = 1 [Lease]
    /// Revocation of a lease that any client has requested.
    LeaseRevokeAny lease_revoke_any = 0 [Lease]
    /// Keep-alive of a lease that any client has requested.
    LeaseKeepAliveAny lease_keep_alive_any = 0 [Lease]
    /// LeaseTimeToLive request, with keys, for a lease that any client has requested.
    LeaseTimeToLiveAny lease_time_to_live_any = 0 [Lease]
    LeaseList lease_list = 1 [Lease, LeaseList]
    /// Compaction at the revision of one of this client's puts. A put is sent first if the client has made none since
    /// its last compaction. This never compacts at a delete; `compact_delete` does that.
    Compact compact = 1 [Compact]
    /// A watch of a prefix or key.
    Watch watch = 2 [Watch]
    /// A watch of all keys from a given key onwards.
    WatchFrom watch_from = 0 [Watch]
    MemberList member_list = 0 [Membership]
    AlarmList alarm_list = 0 [Alarm]
    /// A request that must be rejected: an empty key, a duplicate key, a future revision, or a nonexistent lease.
    Wrong wrong = 1 [Txn, Lease, Compact, Validation, PutOptions, DeleteRange, AtomicExpiry]
    /// A delete of one key. If the key existed, a compaction at exactly the delete's revision follows, and then a watch
    /// of the key from that revision.
    CompactDelete compact_delete = 0 [Compact, Watch, DeleteRange]
    /// A transaction that deletes all keys from one key onwards and puts that key again, followed by a compaction at
    /// exactly the transaction's revision.
    CompactRewrite compact_rewrite = 0 [Compact, Txn]
    /// Keep-alive of the next lease that any client revokes, sent right after the revocation is acknowledged, as by an
    /// owner who is unaware of it. If no lease is revoked within 100 ms, a lease is granted instead.
    LeaseKeepAliveRevoked lease_keep_alive_revoked = 0 [Lease]
    // Requests in the form that the Kubernetes API server sends, which every store for Kubernetes supports.
    /// A put, on condition that the key does not exist.
    KubeCreate kube_create = 0
    /// A put, on condition that the key is unchanged since this client saw it; retried on conflict.
    KubeUpdate kube_update = 0
    /// A delete, on condition that the key is unchanged since this client saw it; retried on conflict.
    KubeDelete kube_delete = 0
    KubeGet kube_get = 0
    /// A paginated list of a prefix at one revision; streamed if the store supports that.
    KubeList kube_list = 0
    /// A read of a nonexistent key, to get the current revision. A list served from a cache waits for that revision.
    KubeRevision kube_revision = 0
    /// Counts the keys of a prefix, with a count-only or a keys-only range.
    KubeCount kube_count = 0
    /// Like `kube_update`, but for a Kubernetes event: its key has a lease that many keys share.
    KubeEvent kube_event = 0 [Lease]
    /// A compaction, coordinated through `compact_rev_key`: the client that wins compacts up to the revision that it
    /// saw on its previous attempt.
    KubeCompact kube_compact = 0 [Compact]
    /// Grants a lease, acquires a lock with it, writes under the lock, and releases it.
    Lock lock = 0 [Locks, Lease, Txn]
    /// Grants a lease, wins an election with it, proclaims a value, and resigns.
    Campaign campaign = 0 [Locks, Lease]
    /// Election.Leader, or a short Election.Observe.
    ElectionLeader election_leader = 0 [Locks]
    /// Revocation of the last lease that any client has requested.
    LeaseRevokeNewest lease_revoke_newest = 0 [Lease]
    /// A conditional transaction, possibly nested, with serializable reads and a put that keeps the value or the lease.
    TxnOptions txn_options = 0 [Txn, TxnOptions, PutOptions]
    /// Replaces the client's token. A client without a password reads a key instead.
    Login login = 0 [Auth]
    /// A transaction that compares a key and only reads, in either branch.
    TxnRead txn_read = 0 [Txn]
    /// Waits briefly for a request of another client or of a step, and then sends one of the client's other operations
    /// for the same key, revision or lease.
    FollowUp follow_up = 0
    /// A put or a get that the client cancels at about the time of its response.
    GiveUp give_up = 0
}
