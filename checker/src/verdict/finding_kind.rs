//! The table of finding kinds.

use std::fmt;

/// Defines [`FindingKind`]. A row is a variant, its name in files, and its meaning. Rows are grouped by topic.
macro_rules! finding_kinds {
    ($($topic:literal { $($variant:ident $name:literal $meaning:literal;)+ })+) => {
        /// The way in which a guarantee is violated. Files store its name as [`Kind::what`](super::Kind::what).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum FindingKind { $($(#[doc = $meaning] $variant,)+)+ }

        impl FindingKind {
            pub const ALL: &[Self] = &[$($(Self::$variant,)+)+];

            /// The kind's name in `verdict.json` and in known-bug signatures.
            pub const fn name(self) -> &'static str {
                match self { $($(Self::$variant => $name,)+)+ }
            }

            pub fn meaning(self) -> &'static str {
                match self { $($(Self::$variant => $meaning,)+)+ }
            }

            /// The heading under which the manual lists the kind.
            pub fn topic(self) -> &'static str {
                match self { $($(Self::$variant)|+ => $topic,)+ }
            }

            /// Looks up a kind by name. A file from a newer version may contain unknown names.
            #[deny(unreachable_patterns)]
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($($name => Some(Self::$variant),)+)+
                    _ => None,
                }
            }
        }
    };
}

// Names are part of the file formats. docs/reference/findings.md is generated from this table.
finding_kinds! {
    "Linearizability: contradictions between responses" {
        FirstRevision "first-revision" "a write reports revision 1, which is the empty store's";
        DuplicateRevision "duplicate-revision" "two different writes report the same revision";
        WriteRevision "write-revision" "a write reports another revision than reads and watches show for its value, on a store that may skip revisions";
        Inversion "inversion" "a request reports a lower revision than one that completed before it was sent";
        NotWritten "not-written" "a response shows a key-value that the write at its revision did not write";
        NobodyWrote "nobody-wrote" "a response shows a value that no request wrote";
        LostWrite "lost-write" "a response shows a key without a write that was acknowledged at an earlier revision";
        StaleList "stale-list" "a list lacks a put or delete up to its revision, which a watch from there never delivers";
        StaleTxn "stale-txn" "a conditional write that failed returned an outdated key-value or revision";
        FutureRead "future-read" "a read at a revision beyond the store's succeeded";
        StrangePart "strange-part" "part of a transaction's response reports a revision that does not fit the transaction's";
        PhantomRevision "phantom-revision" "a revision exists that no request can have created";
        RealTime "real-time" "the order that compactions and revision errors require contradicts real time";
        ReadCompacted "read-compacted" "a read at a compacted revision succeeded";
        FutureCompaction "future-compaction" "a compaction at a future revision succeeded";
        CompactedTwice "compacted-twice" "two compactions at the same revision succeeded";
        NeverCompacted "never-compacted" "a request was rejected as compacted, but no such compaction can have been applied";
    }
    "Linearizability: responses that differ from the model's" {
        Count "count" "a range reports the wrong number of keys";
        More "more" "a range reports wrongly whether its limit left keys out";
        Presence "presence" "a response lacks a key that exists, or shows a key that does not";
        Content "content" "a key has the wrong value, revision, version or lease, or differs between members";
        Order "order" "a range returns keys in the wrong order";
        LimitBeforeSort "limit-before-sort" "a sorted range applied its limit first and returned the wrong keys";
        Previous "previous" "a put or delete returns the wrong previous key-value";
        Deleted "deleted" "a delete reports the wrong number of keys";
        Refusal "refusal" "a request failed that had to succeed, or the reverse";
        Branch "branch" "a transaction took the wrong branch";
        Shape "shape" "a response does not have the form that its request asks for, or lacks its revision";
        WrongSuccess "wrong-success" "a request succeeded that had to be rejected";
        NoEffect "no-effect" "a request created a revision without changing a key";
        NoRevision "no-revision" "a lease with keys was revoked without creating a revision";
    }
    "Linearizability: transaction anomalies, named as in Elle" {
        Internal "internal" "a transaction's read contradicts its own earlier reads or writes";
        DuplicateElements "duplicate-elements" "a list contains an element twice";
        UnwrittenRead "unwritten-read" "a list contains an element that no transaction appended";
        G1a "G1a" "a transaction read the write of a failed transaction";
        G1b "G1b" "a transaction read an intermediate state of another transaction";
        OutOfOrder "out-of-order" "a list has one transaction's elements in the wrong order";
        DirtyUpdate "dirty-update" "a committed write builds on the write of a failed transaction";
        IncompatibleOrder "incompatible-order" "two reads of a list disagree on the order of its elements";
        LostUpdate "lost-update" "two transactions read the same version of a key and both updated it";
        G0 "G0" "a cycle of write-write dependencies";
        G0Process "G0-process" "`G0` that needs the order of one client's requests";
        G0Realtime "G0-realtime" "`G0` that needs real-time order";
        G1c "G1c" "a cycle of write-write and write-read dependencies";
        G1cProcess "G1c-process" "`G1c` that needs the order of one client's requests";
        G1cRealtime "G1c-realtime" "`G1c` that needs real-time order";
        GSingle "G-single" "a dependency cycle with exactly one read-write dependency";
        GSingleProcess "G-single-process" "`G-single` that needs the order of one client's requests";
        GSingleRealtime "G-single-realtime" "`G-single` that needs real-time order";
        GNonadjacent "G-nonadjacent" "a dependency cycle with several read-write dependencies, none adjacent";
        GNonadjacentProcess "G-nonadjacent-process" "`G-nonadjacent` that needs the order of one client's requests";
        GNonadjacentRealtime "G-nonadjacent-realtime" "`G-nonadjacent` that needs real-time order";
        G2Item "G2-item" "a dependency cycle with adjacent read-write dependencies";
        G2ItemProcess "G2-item-process" "`G2-item` that needs the order of one client's requests";
        G2ItemRealtime "G2-item-realtime" "`G2-item` that needs real-time order";
    }
    "Durability" {
        Lost "lost" "an acknowledged write is missing from the final state";
        Undeleted "undeleted" "a key is back after an acknowledged delete";
        FromNowhere "from-nowhere" "the final state has a value that no request can have written";
    }
    "Convergence" {
        Revision "revision" "members are at different revisions (field `ahead`, `behind` or `apart`); in a hunt, their keys differ or change at a restart";
        OwnContent "own-content" "a member's serializable and linearizable reads differ at one revision";
        Hash "hash" "members report different hashes; in a hunt also a hash that changes at a restart";
        Compaction "compaction" "members are compacted to different revisions";
        Downgrade "downgrade" "members disagree on the downgrade in progress";
        State "state" "members differ in their `authRevision`, `alarms` or `leases` (the field says which); in a hunt, also users, roles or member lists differ, or any of these changes at a restart";
    }
    "Watches" {
        Filtered "filtered" "a watch delivered an event outside its keys, event types or revisions";
        Ordered "ordered" "a watch delivered events out of revision order";
        Unique "unique" "a watch delivered an event twice";
        Atomic "atomic" "a watch split the events of one revision across responses";
        Bookmarkable "bookmarkable" "a progress notification came before an event that it covers";
        LateProgress "late-progress" "a progress notification named an older revision than an earlier event or notification";
        WatchHeader "watch-header" "a watch response's header has a revision that does not fit its events or the member's revision (field `created` if the response only confirms the watch's creation)";
        Resumable "resumable" "a watch that starts in the past skipped its first events";
        Reliable "reliable" "a watch skipped an event, or delivered one that never happened";
        PrevKv "prev-kv" "an event has a wrong or missing previous key-value";
        IsCreate "is-create" "an event's version or create revision is wrong about whether it created the key";
        Prompt "prompt" "a member that serves other requests delayed a watch for seconds";
        ProgressIgnored "progress-ignored" "a member responded to none of many progress requests";
        CanceledTwice "canceled-twice" "a watch was canceled again after its cancellation (field `compact_revision` if both were for compaction)";
        AfterCancel "after-cancel" "a watch received events or progress after its cancellation";
        UnknownWatch "unknown-watch" "a stream delivered a response for a watch that it does not have";
        NotCreated "not-created" "a watch received messages, but no creation response";
        CanceledWithoutCause "canceled-without-cause" "a valid watch was rejected, or canceled without a request or a compaction";
        WatchMessage "watch-message" "a watch message has fields that contradict each other or the watch's options";
    }
    "Serializable reads" {
        WentBack "went-back" "a running member returned older data than it had returned before";
    }
    "Locks and elections" {
        TwoHolders "two-holders" "two clients with live leases held a lock or led an election at once";
        Fencing "fencing" "a holder's revision is not higher than the previous holder's";
        WrongHolder "wrong-holder" "Lock, Leader or Observe named a key while an older one existed";
        LockWithoutKey "lock-without-key" "a Lock call succeeded although its key had been deleted";
        LockState "lock-state" "a Lock or Election response contradicts the history of its key";
        LockResponse "lock-response" "a Lock or Election response does not fit its request, or Observe goes back";
        LockError "lock-error" "a Lock or Election call failed for the lack of a leader, key or lease that existed";
    }
    "Leases" {
        RenewedWhenGone "renewed-when-gone" "a revoked or expired lease was renewed";
        ShownWhenGone "shown-when-gone" "a revoked or expired lease was reported as alive";
        EndedEarly "ended-early" "a lease expired before its TTL had passed";
        Outlived "outlived" "a lease that was not renewed did not expire";
        UntrueTimeLeft "untrue-time-left" "a member reported an impossible remaining TTL";
        LeaseMissing "lease-missing" "a lease that had to exist was reported as not found, left out of a list, or granted again (field `old-term` for a renewal through a member in an old term)";
        PhantomLease "phantom-lease" "a response or error shows a lease that was never granted, or was already gone";
        LeaseResponse "lease-response" "a lease response has a wrong `id`, `ttl`, `granted_ttl`, `keys` or `leases`, or an `error` without a cause (the field says which)";
    }
    "Permissions" {
        Unguarded "unguarded" "a request succeeded without a login, or used a lease with keys that the user may not access";
        Read "read" "a user read a key without permission";
        Written "written" "a user wrote a key without permission";
        NestedTxn "nested-txn" "a nested transaction bypassed a permission check";
        PreviousValueInTxn "previous-value-in-txn" "a transaction returned a previous value that the user may not read";
        PreviousValueInNestedTxn "previous-value-in-nested-txn" "a nested transaction returned a previous value that the user may not read";
        LeaseKeys "lease-keys" "a lease listed keys that the user may not read";
        LeaseRevoked "lease-revoked" "a user revoked a lease with keys that the user may not write";
        Watched "watched" "a watch delivered a key that the user may not read";
        WatchedToTheEnd "watched-to-the-end" "an open-ended watch delivered a key that the user may not read";
        EarlierPassword "earlier-password" "a login with a replaced password succeeded";
        PasswordRefused "password-refused" "a login with the current password was rejected";
        WrongLogin "wrong-login" "a login succeeded for a user who does not exist, or with a password that the user never had";
        NotRoot "not-root" "a request that requires the root role succeeded without it";
        AuthAccepted "auth-accepted" "an invalid change of accounts, or another request that the auth store had to reject, succeeded";
        AuthRejected "auth-rejected" "a request failed with an auth error whose cause was not possible";
        AuthListing "auth-listing" "a list of users, roles or permissions, or AuthStatus, contradicts the recorded changes";
    }
    "Rejected requests" {
        TookEffect "took-effect" "a rejected write took effect";
    }
    "Consistency of auth" {
        Probe "probe" "a member allows or denies a request contrary to the user's permissions";
        Login "login" "a member rejects a login that other members accept";
        Accounts "accounts" "members list different users or roles";
        TokenRejected "token-rejected" "a member rejects the tokens that it has just issued";
    }
    "Membership" {
        Differs "differs" "members return different member lists";
        Missing "missing" "a member list lacks a member";
        Role "role" "a member list or Status shows a learner as a voter, or the reverse";
        Removed "removed" "a member list shows a removed member";
        NeverAdded "never-added" "a member list shows a member that no request added";
        MemberAttribute "member-attribute" "a member list shows a wrong name or wrong URLs (the field says which)";
        MemberOrder "member-order" "a member list repeats a member, or is not sorted by ID";
        MembershipError "membership-error" "a request failed with an error about members, learners or the leader that had no possible cause";
        MembershipSuccess "membership-success" "a membership change, a leader transfer or a request to a learner succeeded that had to be rejected";
    }
    "Quota" {
        Added "added" "a put succeeded while the store was out of space";
        AddedByNestedTxn "added-by-nested-txn" "a put in a nested transaction succeeded while the store was out of space";
        LeaseGranted "lease-granted" "a lease was granted while the store was out of space";
        Refused "refused" "a request that adds no data was rejected for lack of space";
        Alarm "alarm" "a response reports the wrong alarms (field `errors` for Status)";
        NoAlarm "no-alarm" "a request was rejected because of an alarm that cannot have been active";
        WrittenWhenCorrupt "written-when-corrupt" "a write succeeded during a CORRUPT alarm";
    }
    "Errors" {
        ImpossibleError "impossible-error" "a request failed with an error whose cause cannot have existed";
    }
    "Headers" {
        Identity "identity" "a header has the wrong cluster ID or member ID";
        Term "term" "a member's Raft term decreased, or is older than a write requires";
        Leader "leader" "members name two leaders for one term, or a leader that is not a member";
        HeaderRevision "header-revision" "a header's revision contradicts an earlier or later response, or its transaction";
        Status "status" "Status reports an impossible index, version, size or downgrade";
        Maintenance "maintenance" "a hash, snapshot or downgrade has an impossible response or error";
    }
    "Processes" {
        Exit "exit" "a member exited or crashed, and no fault caused it";
        NoExit "no-exit" "a member logged that it was removed from the cluster, and did not exit";
        FatalLine "fatal-line" "a member logged a panic, a fatal error or a data race";
    }
    "Liveness" {
        Unserved "unserved" "a member does not serve requests after all faults are healed";
        Late "late" "a member caught up too late after all faults were healed";
        Behind "behind" "a member did not catch up after all faults were healed";
        StartupHang "startup-hang" "a new cluster did not start to serve";
        ShutdownHang "shutdown-hang" "a member did not exit after SIGTERM, and no fault explains it";
        NeverSucceeds "never-succeeds" "a kind of request keeps failing on members that serve writes, and never succeeds";
    }
    "Limits" {
        Limit "limit" "a measurement is outside a limit (the field is its name)";
        LogLine "log-line" "a log line appears more or less often than a limit allows";
        Expectation "expectation" "the store did not do what a step expects, such as rejecting a request";
    }
    "Hunts only" {
        Hangs "hangs" "a request gets no response although the members serve other requests";
        InTxn "in-txn" "a request gets a different response inside a transaction";
        Restarted "restarted" "a request gets a different response if members restart before it";
        WithoutRefused "without-refused" "a request gets a different response if earlier rejected requests are left out";
        EmptyFields "empty-fields" "a request gets a different response if its empty fields are encoded explicitly";
        OtherStore "other-store" "a request gets different responses from two stores";
    }
    "Crash states" {
        CannotRecover "cannot-recover" "a member that is restarted from a crash state exits";
        RecoveryHang "recovery-hang" "a member that is restarted from a crash state never serves";
        WrongRecovery "wrong-recovery" "a member that is restarted from a crash state differs from the cluster (field `ahead`, `behind`, `compaction`, `keys`, `history`, `leases`, `accounts`, `alarms` or `members`)";
        LostVote "lost-vote" "a member voted before its vote was durable, or forgets it in a restart";
        LostEntries "lost-entries" "a member acknowledged entries to a leader before they were durable, or lacks them after a restart";
        EarlyResponse "early-response" "a write was acknowledged to a client before it was durable on a majority";
        WrongCommit "wrong-commit" "two commits of a database have the same consistent index and different rows (the field is the bucket)";
        MissingSync "missing-sync" "a file or its rename was not synced before a later operation relied on it (field `data` or `rename`)";
        WrongSnapshot "wrong-snapshot" "two Raft snapshots list different voters or learners, although no membership change lies between them";
    }
}

impl FindingKind {
    /// For a harmless special case, from which clients recover without losing anything, returns the general, harmful
    /// kind.
    pub(crate) fn harmful_form(self) -> Option<Self> {
        match self {
            Self::StaleTxn => Some(Self::LostWrite),
            Self::LateProgress | Self::WatchHeader => Some(Self::Bookmarkable),
            _ => None,
        }
    }
}

impl fmt::Display for FindingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
