//! Parts of etcd that a store may lack.

use std::fmt;
use std::str::FromStr;

/// Makes the enum of its rows. A row is the feature, its name in `--without`, and the releases of etcd that
/// have it where not all do.
macro_rules! features {
    ($(
        $(#[$about:meta])*
        $variant:ident $name:literal $([$releases:literal])?
    )*) => {
        /// A part of etcd that a store may lack.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature { $($(#[$about])* $variant,)* }

        impl Feature {
            /// Every one of them.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name, as in `--without`.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The releases of etcd that have it; none where all do.
            pub(super) fn releases(self) -> Option<&'static str> {
                $($(if self == Self::$variant { return Some($releases) })?)*
                None
            }
        }
    };
}

features! {
    /// Leases.
    Lease "lease"
    /// Users, roles and permissions.
    Auth "auth"
    /// Watches.
    Watch "watch"
    /// Compactions that clients ask for.
    Compact "compact"
    /// Transactions.
    Txn "txn"
    /// KV.RangeStream.
    RangeStream "range-stream" [">=3.7"]
    /// Maintenance.Defragment.
    Defragment "defragment"
    /// Maintenance.HashKV.
    HashKv "hashkv"
    /// Members that are listed, added and removed.
    Membership "membership"
    /// Learners.
    Learner "learner"
    /// Maintenance.Snapshot.
    Snapshot "snapshot"
    /// Maintenance.Alarm.
    Alarm "alarm"
    /// Maintenance.MoveLeader.
    MoveLeader "move-leader"
    /// Peers that dial the advertised address, where a proxy can be.
    PeerProxies "peer-proxies"
    /// Members that go to another release of etcd, and back.
    Downgrade "downgrade"
    /// TLS.
    Tls "tls"
    /// Tokens that are signed, so that every member knows them.
    Jwt "jwt"
    /// Leaders that note how long leases have yet to live, for those after them.
    LeaseCheckpoints "lease-checkpoints"
    /// Users by the names in their certificates.
    CertificateUsers "certificate-users"
    /// Checks of its own for members that differ, at a start and while it runs.
    CorruptionChecks "corruption-checks"
    /// The same at each compaction.
    CompactionChecks "compaction-checks" [">=3.5.5"]
    /// Compactions that nobody asks for.
    AutoCompaction "auto-compaction"
    /// A log in etcd's form, in etcd's place.
    EtcdLog "etcd-log"
    /// A start with `--force-new-cluster`.
    ForceNewCluster "force-new-cluster"
    /// More than one member.
    Clusters "clusters"
    /// Reads of a member's own state.
    Serializable "serializable"
    /// Versions of keys, an answer to each operation of a transaction, and events of deletes that have nothing but
    /// key and revision.
    Details "details"
    /// Reads and watches of all keys there are.
    AllKeys "all-keys"
    /// Watches that get events in time on a connection that large answers keep busy.
    FairConnections "fair-connections"
    /// New stores that are empty, and at revision 1.
    EmptyStart "empty-start"
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.iter().find(|one| one.name() == text);
        known.copied().ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|one| one.name()).collect();
            format!(
                "there is no {text:?} to be without; allowed: {}",
                names.join(", ")
            )
        })
    }
}
