//! The symptom of a failure, as hunts store it.

use serde::{Deserialize, Serialize};

use super::likeness::has_same_reason;
use super::{Failure, Likeness};
use crate::checks::crash_message;
use crate::history::CrashProblem;
use crate::verdict::{FindingKind, Guarantee, constant_words};

/// A finding without its keys, revisions, members and times. `gauntlet hunt` stores it in `find.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Symptom {
    /// The name of the violated guarantee.
    pub by: String,
    /// The request with the wrong response.
    pub call: String,
    /// The kind of finding, followed by the wrong field if there is one.
    pub what: String,
    /// The last log message of a crashed process, without numbers.
    pub says: String,
    /// The functions in which the process crashed, innermost first.
    pub site: String,
}

impl Symptom {
    /// The symptom of one bad crash state. It is equal for all states of a window.
    #[doc(hidden)]
    pub fn of_crash_state(problem: &CrashProblem) -> Self {
        let mut failure = Failure {
            guarantee: Some(Guarantee::Recovers),
            kind: [problem.kind.clone(), String::new(), problem.field.clone()],
            ..Failure::default()
        };
        // The last log line of a member that hangs is arbitrary.
        if problem.kind != FindingKind::RecoveryHang.name() {
            failure.says = constant_words(&crash_message(problem));
        }
        failure.symptom()
    }

    pub fn is_crash(&self) -> bool {
        self.by == Guarantee::ProcessStaysUp.name()
    }

    pub fn is_hang(&self) -> bool {
        self.by == Guarantee::Live.name()
    }

    /// Whether two symptoms are equal, or are crashes in the same function or for the same stated reason.
    pub fn is_same(&self, other: &Self) -> bool {
        let is_same = Failure::from(self).likeness(&other.into()) == Likeness::Same;
        self.by == other.by
            && (is_same || self.is_crash() && has_same_reason(&self.says, &other.says))
    }

    /// A looser [`is_same`](Self::is_same), for comparing runs on different releases. Any two crashes count as alike,
    /// because releases rename functions and reword messages.
    pub fn is_like(&self, other: &Self) -> bool {
        self.is_same(other) || self.is_crash() && other.is_crash()
    }
}

pub(super) fn innermost_function(site: &str) -> &str {
    site.split(" < ").next().unwrap_or_default()
}

/// A defect that `gauntlet inspect` finds in a member's files. A known bug lists the defects that it causes in its
/// `on_disk` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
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

#[cfg(test)]
mod tests {
    use super::*;

    fn crash(says: &str, site: &str) -> Symptom {
        Symptom {
            by: Guarantee::ProcessStaysUp.name().into(),
            says: says.into(),
            site: site.into(),
            ..Symptom::default()
        }
    }

    #[test]
    fn crashes_are_the_same_by_function_or_by_reason() {
        let first = crash(
            "cannot open: no such file",
            "wal.Open < etcdserver.NewServer",
        );
        for (says, site) in [
            ("cannot open: is a directory", "snap.Load"),
            // The log was cut off before the stack trace.
            ("panic: cannot open [recovered]", ""),
            ("panic: index out of range", "wal.Open < etcdserver.apply"),
        ] {
            assert!(first.is_same(&crash(says, site)), "{says}");
        }
        let nil = |site| crash("panic: runtime error: nil pointer", site);
        assert!(!nil("wal.Save").is_same(&nil("auth.Check")));
        assert!(!first.is_same(&nil("wal.Save")));
        assert!(first.is_like(&nil("wal.Save")));
    }
}
