//! What an armed fault did when it was hit.

use std::fmt;

use checker::history::{FaultAction, HitKind};
use scenarios::plan::{Act, Action, Arm, Edge, Place};

use super::FaultSpan;

/// It is displayed without a subject or auxiliary verb, as in `killed in backend.defragdb`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HitEffect {
    /// `place` begins with a preposition.
    Killed {
        place: String,
    },
    Held {
        place: String,
    },
    /// Anything else, as a phrase such as `got EIO from fsync`.
    Other(String),
}

impl HitEffect {
    /// `None` unless the span is a hit of one of the plan's faults.
    pub(super) fn of(hit: &FaultSpan<'_>) -> Option<Self> {
        if hit.kind() != Some(FaultAction::Hit) {
            return None;
        }
        Some(match hit.planned? {
            Action::Arm(arm) => Self::of_arm(hit, arm),
            Action::Gofail { failpoint, .. } => {
                Self::Other(format!("reached failpoint {failpoint}"))
            }
            Action::DelayThreads(_) => Self::Other("had its threads delayed".into()),
            other => Self::Other(other.kind().traits().phrase()?.into()),
        })
    }

    fn of_arm(hit: &FaultSpan<'_>, arm: &Arm) -> Self {
        let (_, name) = place_with_preposition(hit, arm);
        match &arm.act {
            Act::Kill => Self::Killed {
                place: describe_place(hit, arm),
            },
            Act::Hold { .. } => Self::Held {
                place: describe_place(hit, arm),
            },
            Act::Skip { .. } => Self::Other(format!("skipped {name}")),
            Act::Report => Self::Other(format!("reached {name}")),
            Act::Fail { errno } => Self::Other(format!("got {errno} from {name}")),
            Act::Short { .. } => Self::Other(format!("had a short {name}")),
        }
    }

    /// The words that follow a member's name in a sentence.
    pub(crate) fn phrase(&self) -> String {
        match self {
            Self::Killed { .. } | Self::Held { .. } => format!("was {self}"),
            Self::Other(phrase) => phrase.clone(),
        }
    }
}

impl fmt::Display for HitEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed { place } => write!(f, "killed {place}"),
            Self::Held { place } => write!(f, "held {place}"),
            Self::Other(phrase) => f.write_str(phrase),
        }
    }
}

/// Describes the location at which an armed fault fired in `hit`, such as `in backend.defragdb`.
pub(crate) fn describe_place(hit: &FaultSpan<'_>, arm: &Arm) -> String {
    let (preposition, place) = place_with_preposition(hit, arm);
    format!("{preposition} {place}")
}

fn place_with_preposition(hit: &FaultSpan<'_>, arm: &Arm) -> (&'static str, String) {
    let is_failpoint = arm.point.is_some() && hit.hit == Some(HitKind::Failpoint);
    if let (Some(stage), Some(Place::Syscall { .. }), false) = (arm.stage(), &arm.at, is_failpoint)
    {
        return ("at", format!("the stage {}", stage.name));
    }
    let (preposition, place) = match arm.at.as_ref().filter(|_| !is_failpoint) {
        Some(
            Place::Symbol {
                symbol: names,
                edge,
            }
            | Place::Syscall {
                call: names, edge, ..
            },
        ) => (
            if *edge == Edge::Entry {
                "in"
            } else {
                "at the end of"
            },
            names.join(" or "),
        ),
        None => (
            "at",
            format!("failpoint {}", arm.point.as_ref().unwrap_or(&arm.fault)),
        ),
    };
    let caller = arm
        .called_from
        .iter()
        .filter(|_| !is_failpoint)
        .map(|caller| format!(", called from {caller}"));
    (preposition, place + &String::from_iter(caller))
}
