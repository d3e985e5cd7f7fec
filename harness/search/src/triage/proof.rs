//! Decides how many reruns must pass to show that a failure is gone.
//!
//! For a 1 % chance of a miss, a rate of 20/20 needs 2 passes, 50 % needs 7, 10/20 needs 9, 1/2 needs 22, and a single
//! failed run needs 99. A percentage is taken as exact, while a count of runs is only an estimate.
//!
//! Without `--rate`, `reproduce` measures the rate with up to 30 runs of the faulty build. That build must be an
//! installed release, or the same binary as in the failed run. If it never fails, passes would prove nothing, so
//! `reproduce` stops.

use std::fmt;
use std::str::FromStr;

use runner::campaign::odds::HitCount;

pub use crate::triage::evidence::Evidence;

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
}
