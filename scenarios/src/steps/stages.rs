//! Named stages of a defragmentation and of a member addition, at which an `arm` step can fire.
//!
//! A stage is shorthand for a location: a function of etcd, and a failpoint. A plan holds only that location, and
//! [`Arm::stage`] recognizes the stage by it. The plan is therefore the same for every store and machine.
//!
//! If neither the function nor the failpoint can be armed, a kill falls back to a moment at which the operation is in
//! flight. The records tell the two apart: a kill at the stage leaves a `hit` record with the index of the `arm` step,
//! and the fallback leaves ordinary `kill` records with that index and no `hit`. Its stage is unknown.

use failpoints::trace::Edge;

use super::{Arm, Place};

/// An operation that has stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StagedOperation {
    Defragment,
    MemberAdd,
}

impl StagedOperation {
    /// The action that performs the operation.
    pub fn action(self) -> &'static str {
        match self {
            Self::Defragment => "defragment",
            Self::MemberAdd => "member_add",
        }
    }
}

#[derive(Debug, PartialEq)]
#[non_exhaustive]
pub struct Stage {
    /// The value of `stage` in a scenario file.
    pub name: &'static str,
    pub operation: StagedOperation,
    /// Completes "m2 was killed during the operation, …".
    pub phrase: &'static str,
    /// The target of a step that names none: the member that reaches this stage.
    pub(super) target: &'static str,
    symbol: &'static [&'static str],
    edge: Edge,
    pub(super) called_from: Option<&'static str>,
    pub(super) point: &'static str,
    pub(super) hit: u64,
}

pub static STAGES: [Stage; 10] = [
    Stage {
        name: "before-copy",
        operation: StagedOperation::Defragment,
        phrase: "before the copy",
        target: "random",
        symbol: &["backend.defragdb"],
        edge: Edge::Entry,
        called_from: None,
        point: "defragBeforeCopy",
        hit: 1,
    },
    Stage {
        name: "during-copy",
        operation: StagedOperation::Defragment,
        phrase: "during the copy",
        target: "random",
        symbol: &["bbolt.(*Bucket).Put"],
        edge: Edge::Entry,
        called_from: Some("backend.defragdb"),
        point: "copyBeforePut",
        hit: 3,
    },
    Stage {
        name: "before-rename",
        operation: StagedOperation::Defragment,
        phrase: "before the rename",
        target: "random",
        symbol: &["os.rename"],
        edge: Edge::Entry,
        called_from: Some("backend.(*backend).defrag"),
        point: "defragBeforeRename",
        hit: 1,
    },
    Stage {
        name: "after-rename",
        operation: StagedOperation::Defragment,
        phrase: "after the rename",
        target: "random",
        symbol: &["os.rename"],
        edge: Edge::Return,
        called_from: Some("backend.(*backend).defrag"),
        point: "defragAfterRename",
        hit: 1,
    },
    Stage {
        name: "leader-applies",
        operation: StagedOperation::MemberAdd,
        phrase: "as it applied the addition",
        target: "leader",
        symbol: &["membership.(*RaftCluster).AddMember"],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeAddMember",
        hit: 1,
    },
    Stage {
        name: "leader-sends",
        operation: StagedOperation::MemberAdd,
        phrase: "as it sent the snapshot",
        target: "leader",
        symbol: &["rafthttp.(*snapshotSender).send"],
        edge: Edge::Entry,
        called_from: None,
        point: "beforeSendSnapshot",
        hit: 1,
    },
    Stage {
        name: "before-wal",
        operation: StagedOperation::MemberAdd,
        phrase: "before it had a WAL",
        target: "joining",
        symbol: &["wal.Create"],
        edge: Edge::Entry,
        called_from: None,
        point: "beforeCreateWAL",
        hit: 1,
    },
    Stage {
        name: "snapshot-received",
        operation: StagedOperation::MemberAdd,
        phrase: "when it had received the snapshot",
        target: "joining",
        symbol: &["snap.(*Snapshotter).SaveDBFrom"],
        edge: Edge::Return,
        called_from: None,
        point: "raftBeforeSaveSnap",
        hit: 1,
    },
    Stage {
        name: "snapshot-install",
        operation: StagedOperation::MemberAdd,
        phrase: "as it installed the snapshot",
        target: "joining",
        symbol: &[
            "storage.OpenSnapshotBackend",
            "etcdserver.openSnapshotBackend",
        ],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeOpenSnapshot",
        hit: 1,
    },
    Stage {
        name: "auth-recovery",
        operation: StagedOperation::MemberAdd,
        phrase: "as it recovered auth from the snapshot",
        target: "joining",
        symbol: &["auth.(*authStore).Recover"],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeRecoverAuth",
        hit: 1,
    },
];

impl Stage {
    pub(super) fn place(&self) -> Place {
        Place::Symbol {
            symbol: self.symbol.iter().map(ToString::to_string).collect(),
            edge: self.edge,
        }
    }
}

impl Arm {
    /// The stage whose location this fault has, if any.
    #[doc(hidden)]
    pub fn stage(&self) -> Option<&'static Stage> {
        STAGES.iter().find(|stage| {
            self.point.as_deref() == Some(stage.point)
                && self.called_from.as_deref() == stage.called_from
                && self.hit == stage.hit
                && self.at == Some(stage.place())
        })
    }
}
