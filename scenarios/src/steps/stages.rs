//! Named stages of a defragmentation and of a member addition, at which an `arm` step can fire.
//!
//! A stage is shorthand for a location: a function of etcd, and a failpoint. A plan holds only that location, and
//! [`Arm::stage`] recognizes the stage by it. The plan is therefore the same for every store and machine.
//!
//! If neither the function nor the failpoint can be armed, a kill falls back to a moment at which the operation is in
//! flight. The records tell the two apart: a kill at the stage leaves a `hit` record with the index of the `arm` step,
//! and the fallback leaves ordinary `kill` records with that index and no `hit`. Its stage is unknown.

use failpoints::trace::{Act, Edge};

use super::{Action, Arm, Place};
use crate::fields::Fields;
use crate::plan::Plan;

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
    pub point: &'static str,
    pub(super) hit: u64,
    /// Text that etcd logs near this stage, which the fallback waits for.
    pub logged: Option<&'static str>,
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
        logged: Some("defragmenting"),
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
        logged: Some("defragmenting"),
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
        logged: Some("defragmenting"),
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
        logged: Some("defragmenting"),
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
        logged: Some("added member"),
    },
    Stage {
        name: "leader-sends",
        operation: StagedOperation::MemberAdd,
        phrase: "as it sent a snapshot",
        target: "leader",
        symbol: &["rafthttp.(*snapshotSender).send"],
        edge: Edge::Entry,
        called_from: None,
        point: "beforeSendSnapshot",
        hit: 1,
        logged: Some("database snapshot"),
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
        logged: None,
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
        logged: Some("receiving database snapshot"),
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
        logged: Some("applying snapshot"),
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
        logged: Some("applying snapshot"),
    },
];

impl Stage {
    /// Reads a step's `stage`. The stages of a list take turns, and the seed chooses the first. Consecutive seeds, rounds
    /// or repetitions therefore cover all of them, which sampling would not ensure.
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Option<&'static Self> {
        let field = f.take("stage")?;
        let known = STAGES.each_ref().map(|stage| (stage.name, stage));
        let listed = field.known(&field.string_choices().unwrap_or_default(), "stage", &known);
        let Some(first) = listed.first() else {
            // A placeholder, since the problem has been reported.
            return Some(&STAGES[0]);
        };
        if listed
            .iter()
            .any(|stage| stage.operation != first.operation)
        {
            field.problem("these stages belong to different operations; use one step for each");
        }
        let turn = f
            .draft
            .stage_turns
            .entry(field.place().start)
            .or_insert(f.draft.seed);
        let stage = listed[(*turn % listed.len() as u64) as usize];
        *turn = turn.wrapping_add(1);
        if listed.len() > 1 {
            f.note("stage", stage.name);
        }
        Some(stage)
    }

    pub(super) fn place(&self) -> Place {
        Place::Symbol {
            symbol: self.symbol.iter().map(ToString::to_string).collect(),
            edge: self.edge,
        }
    }
}

impl Plan {
    /// The stages at which the plan arms faults, in order.
    #[doc(hidden)]
    pub fn stages(&self) -> Vec<&'static Stage> {
        (0..self.steps.len())
            .filter_map(|step| self.stage_of(step))
            .collect()
    }

    fn stage_of(&self, step: usize) -> Option<&'static Stage> {
        match &self.steps[step].action {
            Action::Arm(arm) => arm.stage(),
            _ => None,
        }
    }

    /// If this step arms a fault at a stage, the index of the next step that performs the stage's operation.
    pub(crate) fn operation_after(&self, step: usize) -> Option<usize> {
        let action = self.stage_of(step)?.operation.action();
        (step..self.steps.len()).find(|later| self.steps[*later].action.name() == action)
    }
}

impl Arm {
    /// The stage at which this fault kills, if any. Such a fault has the fallback, so every store supports it.
    #[doc(hidden)]
    pub fn kill_stage(&self) -> Option<&'static Stage> {
        if self.act == Act::Kill {
            self.stage()
        } else {
            None
        }
    }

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
