//! Counts the attempts of `reproduce`, and decides when to stop and what they show.

use checker::history::words::count;
use checker::verdict::Exit;
use runner::campaign::odds::{HitCount, SURE};
use runner::run::Outcome;
use search::triage::proof::{Evidence, FailureRate, percentage};
use search::triage::rerun::{has_failed, verdict_with_guarantees};
use serde::Serialize;

/// A build cannot be judged if its inconclusive runs outnumber both its passes and this.
const INCONCLUSIVE_MAX: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Expected {
    /// The failure is gone.
    Holds,
    /// The failure is still there.
    Violated,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// See the failure once in this many attempts.
    Reproduce(u64),
    /// Count the failures in this many attempts.
    Measure(u64),
    /// See the failure once, or rule it out with this many passes.
    Decide {
        expected: Expected,
        passes: u64,
        rate: FailureRate,
    },
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Tally {
    reproduced: u64,
    passed: u64,
    other_failures: u64,
    inconclusive: u64,
    /// The merged exit code of the attempts that neither held nor were violated.
    #[serde(skip)]
    undecided_exit: Option<Exit>,
}

impl Tally {
    /// Counts an attempt.
    pub(super) fn add(&mut self, evidence: Evidence, outcome: &Outcome) {
        if !outcome.is_decided() {
            let merged = self
                .undecided_exit
                .unwrap_or(Exit::Holds)
                .merge(outcome.exit());
            self.undecided_exit = Some(merged);
        }
        let counter = match evidence {
            Evidence::Reproduced => &mut self.reproduced,
            Evidence::Passed => &mut self.passed,
            Evidence::OtherFailure => &mut self.other_failures,
            Evidence::Inconclusive => &mut self.inconclusive,
        };
        *counter += 1;
    }

    pub(super) fn runs(&self) -> u64 {
        self.reproduced + self.passed + self.other_failures + self.inconclusive
    }

    /// How many more attempts must pass. `None` unless passes can still rule out the failure.
    pub(super) fn passes_left(&self, goal: Goal) -> Option<u64> {
        match goal {
            Goal::Decide { passes, .. } if self.reproduced == 0 => {
                Some(passes.saturating_sub(self.passed))
            }
            _ => None,
        }
    }

    /// Whether to start another attempt. `started` includes the attempts in progress.
    pub(super) fn needs_more(&self, goal: Goal, started: u64) -> bool {
        match goal {
            Goal::Measure(attempts) => started < attempts,
            _ if self.reproduced > 0 => false,
            Goal::Reproduce(attempts) => started < attempts,
            Goal::Decide { passes, .. } => {
                let unusable = self.inconclusive + self.other_failures;
                started - unusable < passes && unusable <= self.passed.max(INCONCLUSIVE_MAX)
            }
        }
    }

    /// The chance that a build with the bug passes as often. `None` unless the failure is ruled out.
    pub(super) fn miss_chance(&self, goal: Goal) -> Option<f64> {
        let Goal::Decide { passes, rate, .. } = goal else {
            return None;
        };
        let is_ruled_out = self.reproduced + self.other_failures == 0 && self.passed >= passes;
        is_ruled_out.then(|| rate.miss_chance(self.passed))
    }

    pub(super) fn exit(&self, goal: Goal) -> Exit {
        let is_reproduced = self.reproduced > 0;
        match goal {
            Goal::Decide { .. } if !is_reproduced && self.miss_chance(goal).is_none() => {
                Exit::Inconclusive
            }
            Goal::Decide { expected, .. } if is_reproduced == (expected == Expected::Violated) => {
                Exit::Holds
            }
            Goal::Decide { .. } => Exit::Violated,
            _ if is_reproduced => Exit::Holds,
            _ => self.undecided_exit.unwrap_or(Exit::Violated),
        }
    }

    pub(super) fn summary(&self, goal: Goal, before: &Outcome) -> String {
        let (shown, attempts) = (self.reproduced, count(self.runs() as usize, "attempt"));
        if !has_failed(before) {
            let verdict = verdict_with_guarantees(before);
            return format!(
                "The original run did not fail. {shown} of {attempts} had its verdict, \"{verdict}\"."
            );
        }
        let mut lines = vec![format!(
            "The failure was reproduced in {shown} of {attempts}."
        )];
        for (number, label) in [
            (self.other_failures, "Failed in another way"),
            (self.inconclusive, "Inconclusive, and so not evidence"),
        ] {
            lines.extend((number > 0).then(|| format!("{label}: {number}.")));
        }
        lines.extend(self.interpretation(goal));
        let sign = match self.miss_chance(goal) {
            Some(_) => '✓',
            None if shown > 0 => return reports::wrap_words(&lines.join(" "), 80).join("\n"),
            None => '?',
        };
        format!(
            "{sign} {}\n{}",
            lines[0],
            reports::rows::note(&lines[1..].join(" "))
        )
    }

    fn interpretation(&self, goal: Goal) -> Option<String> {
        let (shown, runs) = (self.reproduced, self.runs() - self.inconclusive);
        Some(match (goal, self.miss_chance(goal)) {
            (Goal::Decide { rate, .. }, Some(chance)) => format!(
                "The chance of a miss is {}, given {rate}. Whatever the original rate, this build fails in less than {} of runs, with 95 % confidence.",
                percentage(chance),
                percentage(1.0 - (1.0 - SURE).powf(1.0 / runs as f64))
            ),
            (Goal::Measure(_), _) if shown > 0 => {
                let (low, high) = HitCount { shown, runs }.interval();
                format!("The true rate is {low:.0} to {high:.0} %, with 95 % confidence. To test a fix, pass --expect holds --rate {shown}/{runs}.")
            }
            _ if shown > 0 => return None,
            (Goal::Decide { .. }, None) => "This build cannot be judged.".into(),
            _ => "That does not prove a fix: --expect holds runs often enough to state the chance of a miss.".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use Evidence::{Inconclusive, OtherFailure, Passed, Reproduced};

    use super::*;

    #[test]
    fn a_decision_needs_one_failure_or_enough_passes() {
        let goal = |expected| Goal::Decide {
            expected,
            passes: 2,
            rate: FailureRate::Stated(0.9),
        };
        let goals = [Expected::Holds, Expected::Violated].map(goal);
        for (attempts, exits) in [
            (
                &[Passed, Inconclusive, Passed][..],
                [Exit::Holds, Exit::Violated],
            ),
            (
                &[OtherFailure, Passed, Reproduced],
                [Exit::Violated, Exit::Holds],
            ),
            (
                &[Passed, Inconclusive, Inconclusive, Inconclusive],
                [Exit::Inconclusive; 2],
            ),
            (&[Passed, OtherFailure, Passed], [Exit::Inconclusive; 2]),
        ] {
            let mut tally = Tally::default();
            for evidence in attempts {
                assert!(tally.needs_more(goals[0], tally.runs()), "{attempts:?}");
                tally.add(*evidence, &Outcome::default());
            }
            assert!(!tally.needs_more(goals[0], tally.runs()), "{attempts:?}");
            assert_eq!(goals.map(|goal| tally.exit(goal)), exits, "{attempts:?}");
        }
    }
}
