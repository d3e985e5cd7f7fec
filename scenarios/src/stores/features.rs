//! The etcd features that a store may lack.

use std::fmt;
use std::str::FromStr;

/// Defines `Feature`. Each row has a variant, its name in `--without`, and optionally the etcd releases that have it.
macro_rules! features {
    ($(
        $(#[$about:meta])*
        $variant:ident $name:literal $([$releases:literal])?
    )*) => {
        /// An etcd feature that a store may lack.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature { $($(#[$about])* $variant,)* }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The feature's name, as passed to `--without`.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The etcd releases that have the feature, or `None` if all do.
            pub(super) fn releases(self) -> Option<&'static str> {
                $($(if self == Self::$variant { return Some($releases) })?)*
                None
            }
        }
    };
}

features! {
    Lease "lease"
    Auth "auth"
    Watch "watch"
    /// Compactions that clients ask for.
    Compact "compact"
    Txn "txn"
    RangeStream "range-stream" [">=3.7"]
    Defragment "defragment"
    HashKv "hashkv"
    /// Listing, adding and removing members.
    Membership "membership"
    Learner "learner"
    Snapshot "snapshot"
    Alarm "alarm"
    MoveLeader "move-leader"
    /// Peers connect to the advertised peer URL, so that a proxy can be placed between them.
    PeerProxies "peer-proxies"
    /// Upgrades and downgrades between etcd releases.
    Downgrade "downgrade"
    Tls "tls"
    /// Signed JWT tokens, which every member can verify.
    Jwt "jwt"
    /// Lease checkpoints, which preserve remaining TTLs across leader changes.
    LeaseCheckpoints "lease-checkpoints"
    /// Authentication by the common name of a client certificate.
    CertificateUsers "certificate-users"
    /// The store's own corruption checks, at startup and periodically.
    CorruptionChecks "corruption-checks"
    /// The corruption check after each compaction.
    CompactionChecks "compaction-checks" [">=3.5.5"]
    AutoCompaction "auto-compaction"
    /// etcd's metrics, health endpoints and log messages.
    Monitoring "monitoring"
    /// A WAL and a database in etcd's format and location.
    EtcdLog "etcd-log"
    /// Support for `--force-new-cluster`.
    ForceNewCluster "force-new-cluster"
    /// Clusters of more than one member.
    Clusters "clusters"
    /// Serializable reads, served from a member's local state.
    Serializable "serializable"
    /// Key versions, a response for each operation of a transaction, and delete events with only key and revision.
    Details "details"
    /// Reads and watches of the entire keyspace.
    AllKeys "all-keys"
    /// Timely watch events on a connection that is busy with large responses.
    FairConnections "fair-connections"
    /// A new store is empty and at revision 1.
    EmptyStart "empty-start"
    /// Every revision corresponds to a change of keys. A store without this feature may skip revisions, or spend them
    /// on other requests such as lease grants.
    ConsecutiveRevisions "consecutive-revisions"
    /// When a lease expires, all its keys are deleted at one revision. In a store without this feature, a lease is only
    /// a TTL: each key expires at its own revision, and lease IDs may repeat.
    AtomicExpiry "atomic-expiry"
    /// Puts and deletes in a transaction return the previous key-values if `prev_kv` is set.
    TxnPrevKv "txn-prev-kv"
    /// `DeleteRange` outside a transaction.
    DeleteRange "delete-range"
    /// Sorted ranges, revision filters, and `limit` or `count_only` on a single key.
    RangeOptions "range-options"
    /// `ignore_value` and `ignore_lease`.
    PutOptions "put-options"
    /// Nested transactions, and comparisons of a key range.
    TxnOptions "txn-options"
    /// Watch filters, and watch IDs that the client chooses.
    WatchOptions "watch-options"
    /// `LeaseLeases`.
    LeaseList "lease-list"
    /// The Lock and Election services.
    Locks "locks"
    /// Invalid requests are rejected, such as a put of an empty key or a compaction at a future revision.
    Validation "validation"
    /// Keys-only reads report each key's lease. A store without this feature shares a known bug of etcd.
    KeysOnlyLease "keys-only-lease"
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.iter().find(|feature| feature.name() == text);
        known.copied().ok_or_else(|| {
            let hint = crate::suggest(text, Self::ALL.iter().map(|feature| feature.name()));
            format!("unknown feature {text:?}{hint}")
        })
    }
}
