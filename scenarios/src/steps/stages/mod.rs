//! Named stages of a member's work, at which an `arm` step can fire.
//!
//! A stage is shorthand for a location: a file operation or a function of etcd, and a failpoint. A file operation is
//! preferred, since it outlasts changes of etcd's code. A plan holds the whole location, so it is the same for every store
//! and machine.
//!
//! If no part of the location can be armed, a kill in a defragmentation or an addition falls back to a moment
//! at which the operation is in flight. The records tell the two apart: a kill at the stage leaves a `hit` record with the
//! index of the `arm` step, and the fallback leaves ordinary `kill` records with that index and no `hit`. Its stage is unknown.

mod table;

use failpoints::trace::{Act, Edge};
use serde::Deserialize;

use self::table::FORMER_FUNCTIONS;
pub use self::table::STAGES;
use super::{Action, Arm, Place, Target};
use crate::fields::Fields;
use crate::plan::Plan;

/// The operation that provokes a stage. `compose/faults.toml` has the steps that perform it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StagedOperation {
    Defragment,
    MemberAdd,
    /// A write, and the database commit that follows it.
    Commit,
    Wal,
    /// Sending Raft messages.
    Send,
    Apply,
    MemberUpdate,
    Compact,
    /// A lagging follower installs the leader's snapshot.
    CatchUp,
    Watch,
    /// A watch has more events than its stream accepts.
    BlockedWatch,
}

impl StagedOperation {
    /// The action that performs the operation, unless traffic or several steps do.
    pub fn action(self) -> Option<&'static str> {
        match self {
            Self::Defragment => Some("defragment"),
            Self::MemberAdd => Some("member_add"),
            Self::MemberUpdate => Some("member_update"),
            Self::Compact => Some("compact"),
            Self::Commit
            | Self::Wal
            | Self::Send
            | Self::Apply
            | Self::CatchUp
            | Self::Watch
            | Self::BlockedWatch => None,
        }
    }

    /// Whether one request spans the whole operation, so that a kill can fall back to the time when it is in flight.
    pub fn has_fallback(self) -> bool {
        matches!(self, Self::Defragment | Self::MemberAdd)
    }
}

/// The location of a stage in a stock binary of etcd.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Site {
    /// The `hit`th of these system calls on a path.
    File {
        call: &'static [&'static str],
        path: &'static str,
        hit: u64,
    },
    /// A function, by its names in different releases.
    Function {
        symbol: &'static [&'static str],
        called_from: Option<&'static str>,
    },
}

impl Site {
    fn place(self, edge: Edge) -> Place {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        match self {
            Self::File { call, path, .. } => Place::Syscall {
                call: owned(call),
                path: Some(path.to_owned()),
                edge,
            },
            Self::Function { symbol, .. } => Place::Symbol {
                symbol: owned(symbol),
                edge,
            },
        }
    }

    pub(super) fn called_from(self) -> Option<&'static str> {
        match self {
            Self::File { .. } => None,
            Self::Function { called_from, .. } => called_from,
        }
    }
}

#[derive(Debug, PartialEq)]
pub struct Stage {
    /// The value of `stage` in a scenario file.
    pub name: &'static str,
    pub operation: StagedOperation,
    /// Completes "m2 was killed …". If the operation has a fallback, it follows "during the operation".
    pub phrase: &'static str,
    /// The target of a step that names none: the member that reaches this stage.
    pub(crate) target: &'static str,
    pub(crate) site: Site,
    edge: Edge,
    pub point: &'static str,
    /// The hit of the failpoint that is this stage.
    point_hit: u64,
    /// Text that etcd logs near this stage, which the fallback waits for.
    pub logged: Option<&'static str>,
}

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

    /// A kill at this stage.
    pub fn kill(&self) -> Arm {
        Arm {
            fault: self.name.to_owned(),
            target: Target::All,
            stage: Some(self.name.to_owned()),
            at: Some(self.place()),
            point: Some(self.point.to_owned()),
            hit: self.hit(),
            times: 1,
            called_from: self.site.called_from().map(str::to_owned),
            act: Act::Kill,
            optional: false,
        }
    }

    pub(super) fn place(&self) -> Place {
        self.site.place(self.edge)
    }

    pub(super) fn hit(&self) -> u64 {
        self.hit_at(self.site)
    }

    fn hit_at(&self, site: Site) -> u64 {
        match site {
            Site::File { hit, .. } => hit,
            Site::Function { .. } => self.point_hit,
        }
    }

    /// Whether a fault has this stage's location. Without the name, it may have the location of an older plan.
    fn is_location_of(&self, arm: &Arm) -> bool {
        let site = match &arm.stage {
            Some(name) if name == self.name => self.site,
            Some(_) => return false,
            None => {
                let former = FORMER_FUNCTIONS.iter().find(|(name, _)| *name == self.name);
                former.map_or(self.site, |(_, site)| *site)
            }
        };
        arm.point.as_deref() == Some(self.point)
            && arm.called_from.as_deref() == site.called_from()
            && arm.hit == self.hit_at(site)
            && arm.at == Some(site.place(self.edge))
    }
}

impl Plan {
    /// The stages at which the plan arms faults, in order.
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
        let action = self.stage_of(step)?.operation.action()?;
        (step..self.steps.len()).find(|later| self.steps[*later].action.name() == action)
    }
}

impl Arm {
    /// The stage at which this fault kills, if the kill has a fallback. Every store supports such a fault.
    pub fn kill_stage(&self) -> Option<&'static Stage> {
        self.stage()
            .filter(|stage| self.act == Act::Kill && stage.operation.has_fallback())
    }

    /// The stage whose location this fault has, if any.
    pub fn stage(&self) -> Option<&'static Stage> {
        STAGES.iter().find(|stage| stage.is_location_of(self))
    }

    /// Like [`Self::hit`], if the fault is armed at its failpoint.
    pub fn point_hit(&self) -> u64 {
        self.stage().map_or(self.hit, |stage| stage.point_hit)
    }
}
