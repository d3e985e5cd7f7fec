//! Planted bugs, all disabled by default. Each is a few lines next to the correct code, guarded by
//! `bugs.has(Bug::…)`, and [`harm`](crate::harm) records its wrong results. `scenarios/bugs/` lists their effects and the scenarios that catch them.

use std::fmt;
use std::str::FromStr;

macro_rules! bugs {
    ($($variant:ident $id:literal $about:literal;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Bug { $(#[doc = $about] $variant),+ }

        impl Bug {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The etcd issue or advisory ID, or a name for a bug that etcd never had.
            pub fn id(self) -> &'static str {
                match self { $(Self::$variant => $id),+ }
            }
        }
    };
}

bugs! {
    DefragIndex "14685" "a defragmentation commits without the consistent index";
    EmptyPermissions "14571" "the permission cache is not rebuilt from a snapshot, so uncached users are denied";
    StalePermissions "13883" "permissions cached before a snapshot stay in effect after it";
    IndexBeforeData "13766" "the consistent index is set, and may be committed, before the entry's data";
    ReplyBeforeLog "14370" "a single-member cluster applies and responds before the entry is in the WAL";
    ProgressAhead "15220" "a requested progress notification overtakes events that are still to be sent";
    WatchRepeats "15271" "after a snapshot, watchers receive duplicate events";
    WatchSkips "17529" "a slow watcher that falls behind a compaction skips events instead of being cancelled";
    RevisionFalls "17780" "a crash during a compaction makes the revision decrease";
    TombstoneCompacted "18089" "a compaction drops the tombstone at its own revision";
    RewriteCompacted "22376" "a compaction drops a key that was deleted and put again at the compaction revision";
    TombstoneRestored "19179" "a restart forgets a tombstone whose key's creation was compacted, so that the next compaction drops it";
    TxnReadsStripped "18667" "members other than the proposer strip reads from a transaction before checking it";
    WatchEarly "20221" "after a snapshot, a watcher of a future revision receives earlier events";
    DefragSnapshot "20271" "a defragmentation renames its copy over a database just received in a snapshot";
    StaleReadIndex "20418" "a retried read index request accepts the response to an earlier attempt";
    AuthRevisionLost "11651" "the auth revision is not saved, and is lost in a crash";
    EarlyExpiry "early-expiry" "a renewed lease expires at its original deadline";
    PrevKv "prev-kv" "a put returns the previous value as of its proposal, not its apply";
    DeposedRead "deposed-read" "a leader serves linearizable reads without confirming its leadership with a quorum";
    HashSkips "hash-skips" "HashKV skips the oldest revision of a member that was restarted";
    LearnerVotes "learner-votes" "a learner's acknowledgement counts as a voter's";
    NestedCost "PR 22139" "puts in nested transactions bypass the quota";
    PromotionLost "promotion-lost" "a promotion is not saved, so a restarted member sees a learner again";
    WatchSilent "watch-silent" "a watch stops receiving events fifty revisions after it caught up";
    OldReads "old-reads" "serializable reads are served from a copy that is refreshed ten times per second";
    LeaseStays "lease-stays" "leases never expire";
    NestedTxn "CVE-2026-33343" "nested transactions are not checked for permissions";
    PutInTxn "CVE-2026-44283" "a put in a transaction skips the permission checks for `prev_kv` and its lease";
    WatchToTheEnd "GHSA-xg4h-6gfc-h4m8" "an open-ended watch only needs permission for its first key";
    NoLogIn "CVE-2026-33413" "lease, member, alarm and compaction requests are served without authentication";
    LeaseKeys "PR 15815" "any client can list a lease's keys";
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.id())
    }
}

impl FromStr for Bug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = text.trim_start_matches('#');
        Self::ALL
            .iter()
            .copied()
            .find(|bug| bug.id() == id)
            .ok_or_else(|| {
                let known: Vec<_> = Self::ALL.iter().map(|bug| bug.id()).collect();
                format!("no such bug; allowed: {}", known.join(", "))
            })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs(u64);

impl Bugs {
    pub fn with(self, bug: Bug) -> Self {
        Self(self.0 | 1 << bug as u32)
    }

    pub fn has(self, bug: Bug) -> bool {
        self.0 & 1 << bug as u32 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Bug> {
        Bug::ALL.iter().copied().filter(move |bug| self.has(*bug))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_found_by_its_id() {
        for bug in Bug::ALL {
            assert_eq!(bug.id().parse(), Ok(*bug));
            let bugs = Bugs::default().with(*bug);
            assert_eq!(bugs.iter().collect::<Vec<_>>(), [*bug]);
        }
        assert_eq!("#14685".parse(), Ok(Bug::DefragIndex));
        assert!("1".parse::<Bug>().unwrap_err().contains("14685, 14571"));
    }
}
