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
    /// The failures of a build without the bug, such as a comparison's base, and the original run's other known bugs.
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
    /// step. Known bugs that are not chosen join the background.
    pub fn new(failures: &[Failure], mut background: Vec<Failure>) -> Self {
        let rank = |failure: &Failure| (failure.is_failed_step(), !failure.is_new());
        let mut own = failures.to_vec();
        own.retain(|failure| !background.iter().any(|other| failure.is_shared_with(other)));
        let best = own.iter().map(rank).min();
        let (mut own, mut rest): (Vec<_>, Vec<_>) = own
            .into_iter()
            .partition(|failure| Some(rank(failure)) == best);
        rest.retain(|failure| !failure.is_new() && closest(&own, failure) < Likeness::Same);
        background.extend(rest);
        if own.iter().any(Failure::is_crash) {
            own.retain(|failure| !may_follow_crash(failure));
        }
        Self {
            wanted: own,
            background,
            window: None,
        }
    }

    /// Relates each of a run's failures to the target. A failure is wanted from the likeness `required` on, whether or not it
    /// is a known bug.
    pub fn relate(&self, failures: &[Failure], required: Likeness) -> Vec<Relation> {
        let has_other_crash = failures.iter().any(|failure| {
            failure.is_crash()
                && closest(&self.wanted, failure) < required
                && closest(&self.background, failure) < Likeness::Variant
        });
        let relations = failures
            .iter()
            .map(|failure| match self.relation(failure, required) {
                Relation::Wanted if has_other_crash && may_follow_crash(failure) => {
                    Relation::Ambiguous
                }
                relation => relation,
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
        match &failure.circumstances.window {
            _ if wanted >= required => Relation::Wanted,
            Some(_) if wanted >= Likeness::Related => Relation::Ambiguous,
            // Stock etcd has many such windows, and each run samples others.
            Some(window) if window.needs_strict_model => Relation::Background,
            // Another symptom of the same bug must not pass for a fix.
            None if self.wanted.iter().any(|own| own.has_bug_of(failure)) => Relation::Ambiguous,
            _ if !failure.is_new() => Relation::Background,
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
    let likenesses = candidates
        .iter()
        .map(|candidate| candidate.likeness(failure));
    likenesses.max().unwrap_or(Likeness::Unrelated)
}
