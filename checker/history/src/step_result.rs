//! How a step ended, as data. A fault record's `detail` says the same for people.

use serde::{Deserialize, Serialize};

use crate::{FaultPhase, is_default};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    #[default]
    Done,
    /// A fault interrupted the step's operation, which may or may not have taken effect.
    Interrupted,
    /// The store rejected the step's request.
    Rejected,
    /// The step's request got no response in time, or its event did not occur.
    TimedOut,
    /// The step failed for another reason.
    Failed,
    Skipped,
    /// An optional fault had nothing to act on.
    NoEffect,
    /// The step began, but its end was not recorded.
    Open,
}

impl StepOutcome {
    /// The phase of the step's last record.
    pub fn phase(self) -> FaultPhase {
        match self {
            Self::Done | Self::Interrupted | Self::NoEffect => FaultPhase::End,
            Self::Rejected | Self::TimedOut | Self::Failed => FaultPhase::Failed,
            Self::Skipped => FaultPhase::Skipped,
            Self::Open => FaultPhase::Begin,
        }
    }

    /// Whether the plan allows this outcome.
    pub fn is_as_planned(self) -> bool {
        self.phase() == FaultPhase::End
    }

    pub fn is_failure(self) -> bool {
        self.phase() == FaultPhase::Failed
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Interrupted => "interrupted",
            Self::Rejected => "rejected",
            Self::TimedOut => "timed out",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::NoEffect => "no effect",
            Self::Open => "no end recorded",
        }
    }
}

/// What a record of the action `hit` is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HitKind {
    Failpoint,
    /// A traced thread reached a function or a system call.
    Thread,
    /// A held thread went on, or its process exited.
    Release,
}

/// The data of the fault record that has the same step and time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct StepResult {
    pub outcome: StepOutcome,
    /// The sender and the receiver of each link that a network fault affected.
    #[serde(skip_serializing_if = "is_default")]
    pub links: Vec<(String, String)>,
    #[serde(skip_serializing_if = "is_default")]
    pub hit: Option<HitKind>,
    /// The path of the file on which an armed system call was hit.
    #[serde(skip_serializing_if = "is_default")]
    pub file: Option<String>,
}

impl StepResult {
    pub fn new(outcome: StepOutcome) -> Self {
        Self {
            outcome,
            ..Self::default()
        }
    }

    pub fn of_hit(kind: HitKind, file: Option<String>) -> Self {
        Self {
            hit: Some(kind),
            file,
            ..Self::default()
        }
    }
}
