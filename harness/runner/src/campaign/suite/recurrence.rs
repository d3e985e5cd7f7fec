//! Decides whether a failure is too frequent to be the rare bug whose evidence it has.
//!
//! A regression can leave the same evidence as a race in the same code. Only the rate then tells them apart, so a job on
//! the user's own build repeats the first run that had the failure, until enough repeats have had it or have lacked it. They have
//! its seed and gates, and so its cluster, victims and traffic. They have no delays, which would provoke the race.

use reports::suite::{Cell, Outcome, Run};
use scenarios::bugs::{self, Bug};

/// A failure is frequent if this many runs have it, including the first.
const FAILURES_MIN: usize = 4;

/// This many conclusive runs without the failure end the repetitions.
const PASSES_MIN: usize = 4;

/// The most rounds of repetitions. Each has at least one run, so only inconclusive runs can leave a rate undecided.
pub(super) const ROUNDS_MAX: usize = FAILURES_MIN + PASSES_MIN - 2;

/// How often the conclusive runs of one plan on one store had a rare bug's failure.
pub(super) struct Recurrence {
    pub(super) bug: &'static Bug,
    pub(super) seed: u64,
    pub(super) gates: Vec<String>,
    failures: usize,
    passes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rate {
    Rare,
    Frequent,
    /// At least this many further runs are needed.
    Undecided(usize),
}

impl Recurrence {
    /// One for each rare bug that excuses a run of the cell.
    pub(super) fn all_of(cell: &Cell) -> Vec<Self> {
        let of_bug = |bug| {
            let first = cell.runs.iter().find(|run| is_excused_by(run, bug))?;
            let same_plan = || {
                cell.runs
                    .iter()
                    .filter(|run| run.seed == first.seed && run.gates == first.gates)
            };
            let failures = same_plan().filter(|run| is_excused_by(run, bug)).count();
            let conclusive = same_plan()
                .filter(|run| run.outcome == Outcome::Passed || run.has_only_known_bugs());
            Some(Self {
                bug,
                seed: first.seed.parse().ok()?,
                gates: first.gates.clone(),
                failures,
                passes: conclusive.count() - failures,
            })
        };
        rare_bugs(&cell.bugs, &cell.scenario)
            .filter_map(of_bug)
            .collect()
    }

    pub(super) fn rate(&self) -> Rate {
        if self.failures >= FAILURES_MIN {
            Rate::Frequent
        } else if self.passes >= PASSES_MIN {
            Rate::Rare
        } else {
            Rate::Undecided((FAILURES_MIN - self.failures).min(PASSES_MIN - self.passes))
        }
    }

    /// Completes "It resembles the bug, but …".
    pub(super) fn describe(&self) -> String {
        let runs = self.failures + self.passes;
        format!(
            "that bug is rare, and {} of {runs} runs failed in this way",
            self.failures
        )
    }
}

/// The named bugs that are rare in this scenario.
pub(super) fn rare_bugs<'a>(
    named: &'a [reports::Bug],
    scenario: &'a str,
) -> impl Iterator<Item = &'static Bug> + 'a {
    named
        .iter()
        .filter_map(|bug| bugs::find(&bug.name))
        .filter(|bug| bug.is_rare_in(scenario))
}

/// Whether a run passes the job because of this bug. Such a run must keep its story.
pub(super) fn is_excused_by(run: &Run, bug: &Bug) -> bool {
    let mut named = run.story.iter().flat_map(|story| &story.bugs);
    run.has_only_known_bugs() && named.any(|named| bugs::find(&named.name) == Some(bug))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The rate of #18055 in runs that had it (`k`), passed (`p`) or were inconclusive (`?`). Capitals have another seed.
    fn rate(scenario: &str, outcomes: &str) -> Option<Rate> {
        let bugs = json!([{"name": "#18055"}]);
        let story = json!({"verdict": "violated", "scenario": "", "store": "", "sentence": "", "bugs": bugs});
        let run = |letter: char| {
            let seed = if letter.is_uppercase() { "2" } else { "1" };
            let (outcome, story) = match letter.to_ascii_lowercase() {
                'k' => ("known", Some(&story)),
                'p' => ("kept", None),
                _ => ("undecided", None),
            };
            json!({"seed": seed, "outcome": outcome, "exit": 0, "summary": "", "time_to_verdict_ms": 0, "story": story})
        };
        let runs: Vec<_> = outcomes.chars().map(run).collect();
        let cell = json!({"scenario": scenario, "title": "", "store": 0, "outcome": "known", "bugs": bugs, "runs": runs});
        let recurrences = Recurrence::all_of(&serde_json::from_value(cell).unwrap());
        recurrences.first().map(Recurrence::rate)
    }

    #[test]
    fn runs_are_repeated_until_enough_have_the_failure_or_lack_it() {
        for (outcomes, expected) in [
            ("k", Rate::Undecided(3)),
            ("PPPPk", Rate::Undecided(3)),
            ("kKKKKK", Rate::Undecided(3)),
            ("kppp?", Rate::Undecided(1)),
            ("kkk??", Rate::Undecided(1)),
            ("kpppp", Rate::Rare),
            ("kkkpppp", Rate::Rare),
            ("kkkk", Rate::Frequent),
            ("kpkpkpk", Rate::Frequent),
        ] {
            assert_eq!(rate("mine", outcomes), Some(expected), "{outcomes}");
        }
    }

    #[test]
    fn a_bug_is_not_rare_in_its_own_scenario() {
        assert_eq!(rate("two-snapshots", "kkkkkk"), None);
    }
}
