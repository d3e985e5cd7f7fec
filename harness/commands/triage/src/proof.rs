//! Decides whether reruns show that a failure is gone: what each rerun counts as, and how many must pass.

use std::fmt;
use std::str::FromStr;

use checker::known::Failure;
use checker::verdict::{Cases, Exit, Guarantee, Judgement, Verdict};
use runner::campaign::Outcome;
use runner::campaign::odds::HitCount;
use runner::run::judging;
use serde::Serialize;

use crate::rerun::{is_failure, is_reproduced, wanted_failures};

/// What a rerun says about the original failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    Reproduced,
    /// The run passed, or had only unrelated known bugs.
    Passed,
    /// The run had a new failure that is not the original's.
    OtherFailure,
    Inconclusive,
}

impl Evidence {
    /// Classifies a rerun that must have one of the original's findings to reproduce it.
    pub fn by_finding(before: &Outcome, now: &Outcome) -> Self {
        match now.exit() {
            _ if is_reproduced(before, now) => Self::Reproduced,
            Exit::Holds | Exit::Known => Self::Passed,
            _ if is_failure(now) && now.exit() != Exit::Inconclusive => Self::OtherFailure,
            _ => Self::Inconclusive,
        }
    }

    /// Classifies a rerun on another build. One bug has different findings from run to run, and is known only for some
    /// versions, so any new violation of the same guarantee reproduces it.
    pub fn by_guarantee(before: &Outcome, now: &Outcome) -> Self {
        let any_pair = |test: fn(&Failure, &Failure) -> bool| {
            wanted_failures(before).any(|old| now.shown.iter().any(|new| test(old, new)))
        };
        if any_pair(|old, new| new.is_new() && new.guarantee == old.guarantee)
            || any_pair(|old, new| new.known.iter().any(|bug| old.known.contains(bug)))
        {
            return Self::Reproduced;
        }
        match Self::by_finding(before, now) {
            // A known bug with the same symptom cannot be told from the original failure.
            Self::Passed
                if any_pair(|old, new| {
                    (old.guarantee, &old.kind) == (new.guarantee, &new.kind)
                }) =>
            {
                Self::Inconclusive
            }
            Self::Passed if has_skipped_check(before, now) => Self::Inconclusive,
            evidence => evidence,
        }
    }
}

/// Whether a rerun left a guarantee that the original violated inconclusive, checked none of them, or skipped a limit
/// that the original checked. A known bug that stops the cluster can cause that, and so can an older release.
fn has_skipped_check(before: &Outcome, now: &Outcome) -> bool {
    let Some(Ok(judgement)) = now.dir.as_deref().map(judging::read_verdict) else {
        return false;
    };
    if before.broken.contains(&Guarantee::Limits) {
        let original = before
            .dir
            .as_deref()
            .and_then(|dir| judging::read_verdict(dir).ok());
        let skipped_before = original.as_ref().map_or(&[][..], skipped_limits);
        if skipped_limits(&judgement)
            .iter()
            .any(|cases| !skipped_before.contains(cases))
        {
            return true;
        }
    }
    let checks = judgement
        .checks
        .iter()
        .filter(|check| before.broken.contains(&check.guarantee));
    let verdicts = Vec::from_iter(checks.map(|check| check.verdict));
    verdicts.contains(&Verdict::Inconclusive)
        || !verdicts.is_empty() && verdicts.iter().all(|verdict| *verdict == Verdict::NotRun)
}

fn skipped_limits(judgement: &Judgement) -> &[Cases] {
    let mut checks = judgement.checks.iter();
    let limits = checks.find(|check| check.guarantee == Guarantee::Limits);
    limits.map_or(&[], |check| &check.coverage.not_judged)
}

/// How often a build with the bug fails.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FailureRate {
    /// A probability that the user states.
    Stated(f64),
    Measured(HitCount),
}

impl FailureRate {
    /// The rate in a job's other runs. The original run was chosen because it failed, so it is not a sample.
    pub fn of_job(hits: HitCount) -> Self {
        Self::Measured(HitCount {
            shown: hits.shown.min(hits.runs).saturating_sub(1),
            runs: hits.runs.saturating_sub(1),
        })
    }

    /// The probabilities that a build with the bug passes 1, 2, 3, … runs in a row. For a measured rate they are
    /// averaged over all rates that fit the measurement (beta-binomial, with a uniform prior).
    fn miss_chances(self) -> impl Iterator<Item = f64> {
        (0_u32..).map(f64::from).scan(1.0, move |chance, passes| {
            *chance *= match self {
                Self::Stated(rate) => 1.0 - rate,
                Self::Measured(HitCount { shown, runs }) => {
                    ((runs - shown) as f64 + passes + 1.0) / (runs as f64 + passes + 2.0)
                }
            };
            Some(*chance)
        })
    }

    /// The probability that a build with the bug passes this many runs in a row.
    pub fn miss_chance(self, passes: u64) -> f64 {
        self.miss_chances()
            .take(passes as usize)
            .last()
            .unwrap_or(1.0)
    }

    /// The number of passes after which the chance of a miss is at most `chance`. `None` if it exceeds `limit`.
    pub fn passes_needed(self, chance: f64, limit: u64) -> Option<u64> {
        const ROUNDING: f64 = 1.0 + 1e-9;
        let mut chances = (1..=limit).zip(self.miss_chances());
        chances.find_map(|(passes, miss)| (miss <= chance * ROUNDING).then_some(passes))
    }
}

impl FromStr for FailureRate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let measured = || {
            let (shown, runs) = text.split_once('/')?;
            let (shown, runs) = (shown.parse().ok()?, runs.parse().ok()?);
            (1..=runs)
                .contains(&shown)
                .then_some(Self::Measured(HitCount { shown, runs }))
        };
        let rate = measured().or_else(|| parse_percentage(text).ok().map(Self::Stated));
        rate.ok_or_else(|| "expected FAILURES/RUNS with at least one failure, such as 6/20, or a percentage, such as 30%".into())
    }
}

impl fmt::Display for FailureRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stated(rate) => write!(f, "a stated failure rate of {}", percentage(*rate)),
            Self::Measured(HitCount { runs: 0, .. }) => {
                f.write_str("an unmeasured failure rate, with every rate taken as equally likely")
            }
            Self::Measured(hits) => write!(f, "a failure rate of {hits}"),
        }
    }
}

/// Parses a percentage above 0, such as `2.5%`, into a probability.
pub fn parse_percentage(text: &str) -> Result<f64, String> {
    match text
        .strip_suffix('%')
        .map(|number| number.trim().parse::<f64>())
    {
        Some(Ok(percent)) if percent > 0.0 && percent <= 100.0 => Ok(percent / 100.0),
        _ => Err("expected a percentage above 0 and up to 100, such as 5%".into()),
    }
}

/// Formats a probability as a percentage with up to two decimals.
pub fn percentage(probability: f64) -> String {
    if probability < 1e-4 {
        return "under 0.01 %".into();
    }
    format!("{} %", (probability * 1e4).round() / 100.0)
}

#[cfg(test)]
mod tests {
    use checker::verdict::Guarantee::{Durable, Linearizable, Live};

    use super::*;

    #[test]
    fn a_rate_from_fewer_runs_needs_more_passes() {
        let needed = |rate: &str| {
            rate.parse::<FailureRate>()
                .unwrap()
                .passes_needed(0.01, 1000)
        };
        assert_eq!(
            ["50%", "10/20", "1/2", "20/20"].map(needed),
            [7, 9, 22, 2].map(Some)
        );
        assert_eq!(needed("0.01%"), None);
        let single = FailureRate::of_job(HitCount { shown: 1, runs: 1 });
        assert_eq!(single.passes_needed(0.01, 1000), Some(99));
        assert_eq!(percentage(single.miss_chance(3)), "25 %");
        for invalid in ["0/5", "6/5", "0%", "101%", "NaN%", "0.3"] {
            assert!(invalid.parse::<FailureRate>().is_err(), "{invalid}");
        }
    }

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
            (
                &new,
                &failed(Durable, "other", Some("#2")),
                Evidence::Passed,
            ),
            (&new, &hang, Evidence::OtherFailure),
            (&new, &known, Evidence::Inconclusive),
            (&hang, &inconclusive, Evidence::Inconclusive),
        ] {
            assert_eq!(
                Evidence::by_guarantee(before, now),
                evidence,
                "{before:?} {now:?}"
            );
        }
    }
}
