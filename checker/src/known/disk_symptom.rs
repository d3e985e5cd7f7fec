//! The symptoms of known bugs in members' files.

use serde::Deserialize;

/// A defect that `gauntlet inspect` finds in a member's files. A known bug lists the defects that it causes in its
/// `on_disk` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskSymptom {
    /// Members have different committed entries in their WALs.
    SplitWal,
    /// Members diverge at a transaction that writes and has a read that a member can reject.
    RejectableRead,
    /// A member applied entries twice, or will at its next start.
    AppliedTwice,
    /// A member applied entries twice, or will at its next start, in a cluster that has taken a snapshot.
    AppliedTwiceAfterSnapshot,
    /// Members diverge at a request of an authenticated user.
    UserRequest,
    /// A member lacks the effect of an entry that uses a lease with a negative ID.
    NegativeLease,
    /// A member lacks the effect of an entry below its consistent index.
    LostEntry,
    /// A member's revisions are too low.
    RevisionBehind,
    /// A member cannot start from its files.
    CannotStart,
    /// The WAL has a record that is larger than some releases can read.
    LargeRecord,
    /// The database marks a voter as a learner.
    StaleLearner,
    /// The database lists a member that was removed.
    StaleMember,
    /// The WAL file ends inside a record.
    PartialRecord,
    /// The member has yet to install a snapshot that it received.
    PendingSnapshot,
    /// The newest snapshot file is after the WAL's commit index.
    UncommittedSnapshot,
    /// The WAL promotes or updates a member that has been removed since.
    ChangeOfRemovedMember,
    /// The WAL adds a learner between another member's promotion and its removal.
    LearnerAfterSkippedPromotion,
    /// The WAL has a request of the v2 API after the last snapshot.
    V2Request,
    /// The member starts with auth enabled.
    AuthEnabled,
    /// A new cluster would be forced from a member list that has a learner.
    ForcedWithLearner,
    /// A new cluster would be forced from a WAL that adds a learner.
    ForcedAfterLearner,
    /// A new cluster would be forced from a WAL that promotes a learner.
    ForcedAfterPromotion,
    /// The WAL changes the password of a user that has no options.
    PasswordOfOldUser,
    /// The WAL updates the peer URLs of a learner.
    UpdatedLearner,
    /// The database has the effect of an entry that `--force-new-cluster` cut from the WAL.
    DroppedEntry,
    /// A repair would add a member, which may start from the leader's snapshot.
    Joins,
    /// The same, with auth enabled.
    JoinsWithAuth,
    /// A repair would restore a snapshot.
    Restored,
    /// A member cannot start, and its database lacks only entries that list alarms.
    LacksAlarmLists,
}
