//! Classifies a rerun. `reproduce`, `shrink` and `bisect` all use [`Evidence::of`], so they mean the same failure.
//!
//! # The same failure
//!
//! `Failure::likeness` in the checker compares two failures. Keys, revisions, members and times never matter. Here it
//! does not matter either whether a failure is a known bug.
//!
//! - A crash is the same if it has the same phase (startup, serving or shutdown) and function. Without a stack trace,
//!   the exit status and message decide. It is a *variant* if its function was moved or renamed.
//! - A hang is the same if it has the same phase and kind, and a variant if only its kind differs.
//! - A bad crash state after a power loss is the same if it loses the same change and, for lost data, has the same
//!   symptom. It is a variant if it only loses the same data.
//! - A bad crash state after a kill is the same if it has the same symptom, and the same file operation at an end of
//!   its window. It is a variant if it has one of the two.
//! - An expectation or a limit must have the same subject and observation, apart from numbers. A failed step must have
//!   the same action and error. These have no variants.
//! - Any other violation is the same if it has the same guarantee, kind, request and field. It is a variant if it
//!   violates the same guarantee, where `linearizable`, `durable` and `converges` count as one.
//!
//! A comparison tells failed steps apart only by their action. A hunt also groups crashes that state the same reason.
//!
//! # The target
//!
//! The *target* is the failure to reproduce: the run's headline with its other symptoms (`Failure::is_symptom_of`), or
//! else its failed step. For a comparison's run it is the regression. That run stores its target, and the failures that
//! the base build has too, in `target.json`. Every report embeds its target, and reruns and shrunk runs inherit it.
//!
//! # Passes
//!
//! A rerun passes if it was checked for the target and has no violation. It also passes if it has only unrelated known
//! bugs, the original's other known bugs, failures of a comparison's base build, or other crash states that need the
//! strict disk model. Another failure can hide the target, so these reruns are not evidence of a fix:
//!
//! - a rerun with a different new failure, after which `reproduce` does not report the build as fixed;
//! - an inconclusive rerun, or one that skipped a limit or an expectation that the original checked;
//! - a rerun with the same known bug, but an unrelated symptom;
//! - a rerun whose failure resembles the target as much as it resembles a failure of the base build, or another known
//!   bug of the original.
//!
//! `reproduce` repeats such an attempt. It gives up when there are at least three, and they outnumber the passes.

use checker::known::{Likeness, Relation, Target};
use checker::verdict::{CheckReport, Exit, FailurePhase, Guarantee, Verdict};
use reports::focus;
use runner::judging;
use runner::run::Outcome;
use serde::Serialize;

use crate::triage::rerun::is_failure;

/// What a rerun says about the original failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    Reproduced,
    /// The run passed, or had only unrelated known bugs and failures of a comparison's base build.
    Passed,
    /// The run had a new failure that is not the original's.
    OtherFailure,
    Inconclusive,
}

impl Evidence {
    /// Classifies a rerun that must have one of the original's findings to reproduce it.
    pub fn by_finding(before: &Outcome, now: &Outcome) -> Self {
        Self::of(&own_target(before), before, now, Likeness::Same)
    }

    /// Classifies a rerun on another build. One bug has different findings from run to run, so a variant of the
    /// failure reproduces it, such as other wrong data.
    pub fn by_guarantee(before: &Outcome, now: &Outcome) -> Self {
        Self::of(&own_target(before), before, now, Likeness::Variant)
    }

    /// Classifies the run `now`. To show that a failure is there, require [`Likeness::Same`]. To show that it is gone,
    /// require [`Likeness::Variant`]. If the target is empty, the run must have the verdict of `before`.
    pub fn of(target: &Target, before: &Outcome, now: &Outcome, required: Likeness) -> Self {
        let relations = target.relate(&now.shown, required);
        if relations.contains(&Relation::Wanted)
            || target.wanted.is_empty() && has_verdict_of(before, now)
        {
            Self::Reproduced
        } else if relations.contains(&Relation::Other)
            || now.shown.is_empty() && has_new_failure(now)
        {
            Self::OtherFailure
        } else if is_absent(target, before, now) {
            Self::Passed
        } else {
            Self::Inconclusive
        }
    }
}

/// The target of a run whose verdict is not at hand.
pub(crate) fn own_target(outcome: &Outcome) -> Target {
    focus::narrow_by_rank(Target::new(&outcome.shown, Vec::new()))
}

fn has_new_failure(outcome: &Outcome) -> bool {
    is_failure(outcome)
        && !matches!(
            outcome.exit(),
            Exit::Holds | Exit::Known | Exit::Inconclusive
        )
}

/// For an original that passed, or whose findings are not stored. Violating any of its guarantees counts.
fn has_verdict_of(before: &Outcome, now: &Outcome) -> bool {
    let has_guarantee = before
        .broken
        .iter()
        .any(|guarantee| now.broken.contains(guarantee));
    (now.verdict == before.verdict || is_failure(before) && is_failure(now))
        && (before.broken.is_empty() || has_guarantee)
}

/// Whether a run was checked for the target and does not have it, whatever else it has.
pub(crate) fn is_absent(target: &Target, before: &Outcome, now: &Outcome) -> bool {
    let relations = target.relate(&now.shown, Likeness::Variant);
    let may_have_it = relations
        .iter()
        .any(|relation| matches!(relation, Relation::Wanted | Relation::Ambiguous));
    let ended_early = now.shown.iter().zip(&relations).any(|(failure, relation)| {
        failure.is_failed_step() && *relation != Relation::Background
            || failure.circumstances.phase == Some(FailurePhase::Startup)
    });
    let has_verdict = now.is_decided() || !now.broken.is_empty();
    if may_have_it || ended_early || !has_verdict {
        return false;
    }
    let Some(Ok(judgement)) = now.dir.as_deref().map(judging::read_verdict) else {
        return now.exit() != Exit::Inconclusive;
    };
    let mut guarantees: Vec<_> = target
        .wanted
        .iter()
        .filter_map(|failure| failure.guarantee)
        .collect();
    if target.wanted.is_empty() {
        guarantees.clone_from(&before.broken);
    }
    if guarantees.is_empty() {
        // Any step may be the one that failed, so all must have run.
        return now.faults_failed == 0
            && judgement
                .checks
                .iter()
                .all(|check| check.verdict != Verdict::Inconclusive);
    }
    let checks = || {
        judgement
            .checks
            .iter()
            .filter(|check| guarantees.contains(&check.guarantee))
    };
    checks().all(is_complete) && checks().any(CheckReport::has_judged_all)
}

/// A bug that stops the cluster can leave a check incomplete, and an older release can skip a limit or an expectation.
fn is_complete(check: &CheckReport) -> bool {
    let skips_limit = check.guarantee == Guarantee::Limits && !check.coverage.not_judged.is_empty();
    check.verdict != Verdict::Inconclusive && !skips_limit
}

#[cfg(test)]
mod tests {
    use checker::known::Failure;
    use checker::verdict::Guarantee::{Durable, Linearizable, Live, ProcessStaysUp, Watch};

    use super::*;

    fn failed(guarantee: Guarantee, kind: &str, known: Option<&str>) -> Outcome {
        let (verdict, exit) = match guarantee {
            Live => (Verdict::Inconclusive, Exit::Liveness),
            _ => (Verdict::Violated, Exit::Violated),
        };
        Outcome {
            verdict: Some(verdict),
            exit: known.map_or(exit, |_| Exit::Known).code(),
            broken: vec![guarantee],
            shown: vec![Failure {
                guarantee: Some(guarantee),
                kind: [kind, "", ""].map(str::to_owned),
                known: Vec::from_iter(known.map(str::to_owned)),
                ..Failure::default()
            }],
            ..Outcome::default()
        }
    }

    #[test]
    fn only_a_conclusive_run_without_the_failure_is_a_pass() {
        let new = failed(Durable, "lost", None);
        let known = failed(Durable, "lost", Some("#1"));
        let hang = failed(Live, "hang", None);
        let inconclusive = Outcome {
            verdict: Some(Verdict::Inconclusive),
            exit: Exit::Inconclusive.code(),
            ..Outcome::default()
        };
        for (before, now, evidence) in [
            (&new, &failed(Durable, "other", None), Evidence::Reproduced),
            (&known, &new, Evidence::Reproduced),
            (
                &known,
                &failed(Linearizable, "stale", Some("#1")),
                Evidence::Reproduced,
            ),
            (&hang, &hang, Evidence::Reproduced),
            (&new, &failed(Watch, "unique", Some("#2")), Evidence::Passed),
            (&new, &hang, Evidence::OtherFailure),
            (
                &known,
                &failed(Watch, "unique", Some("#1")),
                Evidence::Inconclusive,
            ),
            (&hang, &inconclusive, Evidence::Inconclusive),
        ] {
            assert_eq!(
                Evidence::by_guarantee(before, now),
                evidence,
                "{before:?} {now:?}"
            );
        }
    }

    #[test]
    fn names_do_not_change_whether_a_failure_is_reproduced() {
        let names = [None, Some("#1"), Some("#2")];
        for (guarantee, kind, expected) in [
            (Durable, "lost", (true, true)),
            (Linearizable, "stale", (false, true)),
            (Watch, "unique", (false, false)),
        ] {
            for before in names.map(|name| failed(Durable, "lost", name)) {
                for now in names.map(|name| failed(guarantee, kind, name)) {
                    let reproduced = (
                        Evidence::by_finding(&before, &now) == Evidence::Reproduced,
                        Evidence::by_guarantee(&before, &now) == Evidence::Reproduced,
                    );
                    assert_eq!(reproduced, expected, "{before:?} {now:?}");
                }
            }
        }
    }

    #[test]
    fn another_known_bug_of_the_original_is_not_a_variant_of_its_new_failure() {
        let known = failed(Linearizable, "content", Some("#1"));
        let mut before = failed(Linearizable, "stale", None);
        before.shown.extend(known.shown.clone());
        assert_eq!(Evidence::by_guarantee(&before, &known), Evidence::Passed);
        assert_eq!(
            Evidence::by_guarantee(&before, &before),
            Evidence::Reproduced
        );
    }

    #[test]
    fn a_failure_of_the_base_neither_reproduces_nor_hides_the_target() {
        let own = failed(Linearizable, "stale", None);
        let shared = failed(Linearizable, "previous", None);
        let both = Outcome {
            shown: [own.shown.clone(), shared.shown.clone()].concat(),
            ..own.clone()
        };
        let target = Target::new(&both.shown, shared.shown.clone());
        for (now, evidence) in [
            (&both, Evidence::Reproduced),
            (&own, Evidence::Reproduced),
            (&shared, Evidence::Passed),
            // It may be a variant of either.
            (&failed(Linearizable, "count", None), Evidence::Inconclusive),
            (&failed(Watch, "unique", None), Evidence::OtherFailure),
        ] {
            for required in [Likeness::Same, Likeness::Variant] {
                assert_eq!(
                    Evidence::of(&target, &both, now, required),
                    evidence,
                    "{now:?}"
                );
            }
        }
    }

    #[test]
    fn the_hang_after_another_crash_reproduces_nothing() {
        let hang = failed(Live, "hang", None);
        let crash = |site: &str| {
            let mut run = failed(ProcessStaysUp, "exit", None);
            run.shown[0].site = site.into();
            run.shown.extend(hang.shown.clone());
            run
        };
        for before in [&crash("wal.Save"), &hang] {
            assert_eq!(
                Evidence::by_guarantee(before, &crash("auth.Check")),
                Evidence::OtherFailure
            );
        }
        let mut known = crash("auth.Check");
        for failure in &mut known.shown {
            failure.known.push("#1".into());
        }
        assert_eq!(
            Evidence::by_guarantee(&hang, &known),
            Evidence::Inconclusive
        );
    }
}
