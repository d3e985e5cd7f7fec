//! Events that can be the cause of a known bug.

use serde::{Deserialize, Serialize};

use super::{DefectSymptom, StepResult, StoredRevisions};

/// How many revocations of expired leases etcd proposes at a time (`maxPendingRevokes`).
pub const PENDING_REVOCATIONS_MAX: usize = 16;

/// Something that happened to one member, or that it was asked to do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Effect {
    pub at: u64,
    pub member: String,
    pub effect: EffectKind,
}

impl Effect {
    pub fn new(at: u64, member: &str, effect: EffectKind) -> Self {
        let member = member.to_owned();
        Self { at, member, effect }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EffectKind {
    // From the member's log.
    ReceivedSnapshot,
    PurgedWal,
    LoggedRemoval,

    // From the harness.
    /// The paths are relative to the data directory. A list is `None` if it is unknown.
    LostPower {
        /// The files and directories whose creation or rename was lost.
        names: Option<Vec<String>>,
        /// The files that had unsynced data.
        data: Option<Vec<String>>,
    },
    StartedWithFlippedBit,
    CorruptedValue,
    ForcedNewCluster,
    /// The member hung, and goroutines in these functions were waiting for locks.
    Deadlocked {
        functions: Vec<String>,
    },
    /// The member stopped serving, with the deadlock of the run that this one repeats.
    RepeatedDeadlock,

    // Derived from other records. They are stored only in the state that a segment leaves for the next.
    Partitioned,
    TriggeredFault,
    GotDiskFault,
    Restored,
    Compacted,
    Defragmented,
    DefragmentedBehind,
    Emptied,
    Promoted,
    Removed,
    RejectedUpdate,
    ChangedAccounts,
    DeniedWrite,
    RejectedForSpace,
    ListedAlarms,
    LargeWrite,
    OpenedManyWatches,
    KilledUnderLoad,

    /// The member's files were checked after the exit at this time. Its restart recovers this much of them.
    ReadFiles {
        index: u64,
        revision: i64,
    },
    /// The member's state is wrong from this time on.
    Defect {
        symptom: DefectSymptom,
        /// The index of the first WAL entry that the defect concerns, if it concerns one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        entry: Option<u64>,
    },
    /// The member restarted after the exit at this time, and its files were not checked in full.
    UnreadFiles,
    /// The member's database had these revisions at the end of the run. Of members with equal lists, only the first has this,
    /// unless a member was removed (since format 1.16).
    StoredRevisions(StoredRevisions),

    /// The member's log has etcd's `info` lines, and so shows every snapshot that it receives.
    LogsSnapshots,
    /// A step's record of the same time has this result. The member is the step's first target, or else empty.
    EndedStep {
        step: usize,
        result: StepResult,
    },
    /// The member did not serve after a step had altered its files.
    NotServedOnAlteredFiles {
        /// What the harness did about it, such as `was removed`.
        repair: String,
    },
    /// The member began to send a snapshot to a peer.
    SendingSnapshot,
    /// That transfer completed or failed.
    StoppedSendingSnapshot,
    /// The member has all of the snapshot that it began to receive at [`Self::ReceivedSnapshot`].
    SavedReceivedSnapshot,
    /// The member finished installing a snapshot, or panicked while it did so.
    AppliedSnapshot,
    /// The member's wall clock differs from the machine's by this much, from now on.
    ShiftedClock {
        offset_ms: i64,
    },
    /// The member sent a ReadIndex request again, since it got no response in time.
    RetriedReadIndex,
    /// The member closed the database that a received snapshot has replaced.
    ClosedOldDatabase,
    /// The member deleted the database of a received snapshot, because it had saved a newer one.
    DeletedReceivedSnapshot,
    /// In the member's WAL, the record of the snapshot at this index follows that of a newer one.
    SavedOlderSnapshot {
        index: u64,
    },
    /// The member's process has `--unsafe-no-fsync`, whether or not the plan passes it.
    SkipsFsync,
    /// [`PENDING_REVOCATIONS_MAX`] revocations of expired leases timed out together.
    TimedOutRevocations,
    /// The run left out a part of its plan, which is described as `what (why)`. The member is empty.
    LeftOut {
        part: String,
    },
    /// The run went on without an anchor: something of etcd's internals that this build lacks or did not reach. The member is
    /// empty.
    StaleAnchor {
        /// Its name, such as `the metric etcd_server_has_leader`.
        anchor: String,
        /// Completes the sentence, as in `is not exported`.
        why: String,
    },
    /// gauntlet was not running for this long, between `since` and the effect's time. The member is empty. If the
    /// machine slept, the run's clock stood still, and the suspension is longer than that interval.
    Suspended {
        since: u64,
        length_ms: u64,
    },

    /// An effect of a newer format.
    #[serde(other)]
    Other,
}
