//! The failure that a result is about, and how the failures of another run relate to it.

use serde::{Deserialize, Serialize};

use super::{Failure, Likeness};
use crate::history::CrashWindow;
use crate::verdict::{Finding, Guarantee, Judgement};

/// What reruns look for. A run directory stores it in `target.json`, unless it follows from the run's own verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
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

    /// Wants only the symptoms of `headline`, and that failure first. The other known bugs join the background. Other
    /// new failures do not, since they may be its consequences, and so must not pass for a fix.
    #[must_use]
    pub fn narrow_to(mut self, headline: &Failure) -> Self {
        let mut others: Vec<_> = self
            .wanted
            .extract_if(.., |failure| !failure.is_symptom_of(headline))
            .collect();
        others.retain(|failure| {
            !failure.is_new()
                && !headline.is_new()
                && !failure.has_bug_of(headline)
                && closest(&self.wanted, failure) < Likeness::Same
        });
        self.background.extend(others);
        self.wanted.sort_by_key(|failure| failure != headline);
        self
    }

    /// Whether there are wanted failures, and all of them are bad crash states.
    pub fn wants_crash_states(&self) -> bool {
        !self.wanted.is_empty() && self.wanted.iter().all(Failure::is_crash_state)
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
        let is_same_bug = self.wanted.iter().any(|own| own.has_bug_of(failure));
        match &failure.circumstances.window {
            _ if wanted >= required => Relation::Wanted,
            Some(_) if wanted >= Likeness::Related => Relation::Ambiguous,
            // Another symptom of the same bug must not pass for a fix.
            window if is_same_bug && (window.is_none() || !self.wants_crash_states()) => {
                Relation::Ambiguous
            }
            // Stock etcd has many such windows, and each run samples others.
            Some(window) if window.needs_strict_model => Relation::Background,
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

#[cfg(test)]
mod tests {
    use Guarantee::{Converges, Linearizable, ProcessStaysUp, Recovers, Watch};
    use Relation::{Ambiguous, Background, Other, Wanted};

    use super::*;
    use crate::verdict::WindowIdentity;

    fn failure(guarantee: Guarantee, kind: &str, bug: Option<&str>) -> Failure {
        let mut failure = Failure {
            guarantee: Some(guarantee),
            kind: [kind, "", ""].map(str::to_owned),
            known: bug.into_iter().map(str::to_owned).collect(),
            ..Failure::default()
        };
        if guarantee == Recovers {
            let window = WindowIdentity::of(&CrashWindow::default());
            failure.circumstances.window = Some(Box::new(window));
        }
        failure
    }

    /// How a rerun with only one of the failures relates to a run that had all of them. The first is the headline.
    fn relations(failures: &[Failure]) -> Vec<Relation> {
        let target = Target::new(failures, Vec::new()).narrow_to(&failures[0]);
        let relate = |failure| target.relate(std::slice::from_ref(failure), Likeness::Same)[0];
        failures.iter().map(relate).collect()
    }

    #[test]
    fn a_known_headline_is_reproduced_only_by_its_own_bug() {
        let failures = [
            failure(Converges, "revision", Some("#1")),
            failure(Watch, "unique", Some("#1")),
            failure(Linearizable, "count", Some("#2")),
            failure(Recovers, "missing-sync", Some("#3")),
            failure(Recovers, "wrong-recovery", Some("#1")),
        ];
        assert_eq!(
            relations(&failures),
            [Wanted, Wanted, Background, Background, Ambiguous]
        );
    }

    #[test]
    fn other_new_failures_neither_reproduce_a_headline_nor_pass_for_its_fix() {
        let failures = [
            failure(Converges, "revision", None),
            failure(Converges, "hash", None),
            failure(Linearizable, "previous", None),
            failure(Recovers, "missing-sync", None),
        ];
        assert_eq!(relations(&failures), [Wanted, Wanted, Other, Other]);
        let crashes = ["wal.Save", "auth.Check"].map(|site| Failure {
            site: site.into(),
            ..failure(ProcessStaysUp, "exit", None)
        });
        assert_eq!(relations(&crashes), [Wanted, Other]);
    }
}
