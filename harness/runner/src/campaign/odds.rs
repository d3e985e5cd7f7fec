//! Statistics for repeated runs: reproduction rates, and the number of runs needed for a confident decision.

use std::fmt;

pub const SURE: f64 = 0.95;

/// The number of runs, and how many of them reproduced the failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct HitCount {
    pub shown: u64,
    pub runs: u64,
}

impl HitCount {
    /// The 95 % Wilson confidence interval of the reproduction rate, in percent.
    pub fn interval(self) -> (f64, f64) {
        if self.runs == 0 {
            return (0.0, 100.0);
        }
        let (n, z) = (self.runs as f64, 1.96_f64);
        let rate = self.shown as f64 / n;
        let middle = rate + z * z / (2.0 * n);
        let spread = z * (rate * (1.0 - rate) / n + z * z / (4.0 * n * n)).sqrt();
        let bound = |value: f64| 100.0 * (value / (1.0 + z * z / n)).clamp(0.0, 1.0);
        (bound(middle - spread), bound(middle + spread))
    }

    /// The probability that a store with the bug passes `held` runs in a row. Uses Laplace smoothing, so that three
    /// reproductions in three runs are not taken as a rate of 100 %.
    pub fn missed(self, held: u64) -> f64 {
        let shows = (self.shown + 1) as f64 / (self.runs + 2) as f64;
        (1.0 - shows).powf(held as f64)
    }

    /// The probability that this side gets at least its share of the failures if `other` has the same rate, by Fisher's exact test.
    pub fn chance_of_lead_over(self, other: Self) -> f64 {
        let choose = |all: u64, some: u64| -> f64 {
            let factor = |index: u64| all.saturating_sub(index) as f64 / (index + 1) as f64;
            (0..some).map(factor).product()
        };
        let failures = self.shown + other.shown;
        let as_uneven: f64 = (self.shown..=failures)
            .map(|own| choose(self.runs, own) * choose(other.runs, failures - own))
            .sum();
        as_uneven / choose(self.runs + other.runs, failures)
    }

    /// Counts one more run.
    pub fn add(&mut self, has_failed: bool) {
        self.shown += u64::from(has_failed);
        self.runs += 1;
    }
}

impl fmt::Display for HitCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (low, high) = self.interval();
        let Self { shown, runs } = self;
        write!(f, "{shown} of {runs} runs ({low:.0} to {high:.0} %)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_wilsons() {
        let rounded = |shown, runs| {
            let (low, high) = HitCount { shown, runs }.interval();
            (low.round() as u32, high.round() as u32)
        };
        assert_eq!(rounded(10, 10), (72, 100));
        assert_eq!(rounded(0, 10), (0, 28));
        assert_eq!(rounded(5, 10), (24, 76));
        assert_eq!(rounded(0, 0), (0, 100));
    }

    #[test]
    fn a_rare_failure_needs_many_passes_to_rule_out() {
        let needed = |shown, runs| (0..).find(|held| HitCount { shown, runs }.missed(*held) < 0.01);
        assert_eq!(needed(3, 3), Some(3));
        assert_eq!(needed(10, 10), Some(2));
        assert_eq!(needed(1, 3), Some(10));
        assert_eq!(needed(1, 20), Some(49));
    }
}
