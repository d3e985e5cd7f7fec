//! The failure that a result is about, and how the failures of another run relate to it.

use serde::{Deserialize, Serialize};

use super::{Failure, Likeness};
use crate::history::CrashWindow;
use crate::verdict::{Finding, Guarantee, Judgement};

/// What reruns look for. A run directory stores it in `target.json`, unless it follows from the run's own verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[doc(hidden)]
pub struct Target {
    /// A run that has any of these reproduces the failure.
    pub wanted: Vec<Failure>,
    /// The failures that a build without the bug has too, such as a comparison's base.
    pub background: Vec<Failure>,
    /// The crash states at which a comparison aimed its retests. An unaimed sample would often miss them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<Box<CrashWindow>>,
}

/// How one failure of a rerun relates to a [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Relation {
    Wanted,
    /// A failure of the background, or an unrelated known bug.
    Background,
    /// The run does not show whether the failure is wanted.
    Ambiguous,
    /// An unrelated new violation.
    Other,
}

impl Target {
    /// Chooses among the failures that are not in the background: the new violations, else the known ones, else a failed
    /// step.
    pub fn new(failures: &[Failure], background: Vec<Failure>) -> Self {
        let rank = |failure: &Failure| (failure.is_failed_step(), !failure.is_new());
        let mut own = failures.to_vec();
        own.retain(|failure| !background.iter().any(|other| failure.is_shared_with(other)));
        let best = own.iter().map(rank).min();
        own.retain(|failure| Some(rank(failure)) == best);
        if own.iter().any(Failure::is_crash) {
            own.retain(|failure| !may_follow_crash(failure));
        }
        Self {
            wanted: own,
            background,
            window: None,
        }
    }

    /// Relates each of a run's failures to the target. A new failure is wanted from the likeness `required` on.
    pub fn relate(&self, failures: &[Failure], required: Likeness) -> Vec<Relation> {
        let has_other_crash = failures.iter().any(|failure| {
            failure.is_crash() && self.relation(failure, required) == Relation::Other
        });
        let relations = failures.iter().map(|failure| {
            if has_other_crash && may_follow_crash(failure) {
                Relation::Other
            } else {
                self.relation(failure, required)
            }
        });
        relations.collect()
    }

    /// The failures of a run that are wanted, or are variants of those.
    pub fn select(&self, failures: &[Failure]) -> Vec<Failure> {
        let related = failures
            .iter()
            .zip(self.relate(failures, Likeness::Variant));
        let wanted = related.filter(|(_, relation)| *relation == Relation::Wanted);
        wanted.map(|(failure, _)| failure.clone()).collect()
    }

    /// The finding of a verdict that is the first wanted failure, or else the next.
    pub fn finding<'a>(&self, judgement: &'a Judgement) -> Option<&'a Finding> {
        self.wanted.iter().find_map(|wanted| {
            Failure::each(judgement)
                .filter(|(failure, _)| wanted.likeness(failure) == Likeness::Same)
                .min_by_key(|(failure, _)| failure != wanted)
                .map(|(_, finding)| finding)
        })
    }

    fn relation(&self, failure: &Failure, required: Likeness) -> Relation {
        let wanted = closest(&self.wanted, failure);
        let background = closest(&self.background, failure);
        if background >= Likeness::Variant && background >= wanted {
            return if background == wanted {
                Relation::Ambiguous
            } else {
                Relation::Background
            };
        }
        if !failure.is_new() {
            let has_bug = self.wanted.iter().any(|own| own.has_bug_of(failure));
            // The list may know the wanted failure for this release, but not for the original's.
            let may_be_unlisted =
                wanted == Likeness::Same && self.wanted.iter().any(Failure::is_new);
            return if has_bug && wanted >= Likeness::Variant {
                Relation::Wanted
            } else if may_be_unlisted {
                Relation::Ambiguous
            } else {
                Relation::Background
            };
        }
        match &failure.circumstances.window {
            _ if wanted >= required => Relation::Wanted,
            Some(_) if wanted >= Likeness::Related => Relation::Ambiguous,
            // Stock etcd has many such windows, and each run samples others.
            Some(window) if window.needs_strict_model => Relation::Background,
            // The step may be the one that provokes the wanted failure.
            _ if failure.is_failed_step() => Relation::Ambiguous,
            _ => Relation::Other,
        }
    }
}

/// A cluster that has lost a member may hang, or fail any step.
fn may_follow_crash(failure: &Failure) -> bool {
    matches!(failure.guarantee, Some(Guarantee::Live) | None)
}

fn closest(candidates: &[Failure], failure: &Failure) -> Likeness {
    let likenesses = candidates.iter().map(|candidate| {
        let likeness = candidate.likeness(failure);
        let are_windows =
            candidate.circumstances.window.is_some() && failure.circumstances.window.is_some();
        // One known bug can violate several guarantees. Between windows, the loss is better evidence than a name.
        if candidate.has_bug_of(failure) && !are_windows {
            likeness.max(Likeness::Variant)
        } else {
            likeness
        }
    });
    likenesses.max().unwrap_or(Likeness::Unrelated)
}
