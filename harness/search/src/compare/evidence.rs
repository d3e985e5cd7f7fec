//! The sequential test that decides whether a suspected difference is real.
//!
//! Each fresh pair of runs is a bet on the suspect. The suspect predicts on which side of a threshold each build falls.
//! If the builds are equal and the two runs are independent, a pair matches that prediction with probability at most
//! 1/4, and contradicts it equally often, however the machine's load changes from pair to pair. A bet that pays `a` for a
//! match, `b` for a tie and `c` for a contradiction is therefore at best fair if `a + 2b + c <= 4` and `b <= 1`. By
//! Ville's inequality, the product of fair bets ever reaches `1/p` with probability at most `p`.
//!
//! [`ErrorBudget`] gives each suspect its own `p`, so that all of them sum to less than [`FALSE_ALARM_RATE`]. A suspect
//! gets it after its first match. A violation that the base build never had gets it at once, with the largest share.
//!
//! A violation that appears every time is confirmed after six pairs. One that appears only sometimes must appear about
//! eleven times. Other differences need at least eight pairs.

use std::collections::BTreeMap;

use reports::suite::comparison::{DifferenceKind, Effect};

/// The highest probability that a whole comparison of two equal builds reports a regression.
pub(crate) const FALSE_ALARM_RATE: f64 = 0.01;

/// The number of retests that an open failure gets however late it occurs. As many passes clear a single timeout.
pub(crate) const RECHECKS: u32 = runner::campaign::resolution::RECHECKS as u32;

/// Whether one pair of runs matches a suspected difference, contradicts it, or does neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PairResult {
    Match,
    Tie,
    Contradiction,
}

/// The bets that make up the sequential test: each one's initial weight, and its payout for each [`PairResult`]. The
/// first is best for a difference that appears in every pair of runs, the third for one that appears rarely, and the
/// last for a symptom that the base build also has at times.
const BETS: [(f64, [f64; 3]); 4] = [
    (0.35, [4.0, 0.0, 0.0]),
    (0.15, [3.0, 0.5, 0.0]),
    (0.4, [2.0, 1.0, 0.0]),
    (0.1, [1.6, 1.0, 0.4]),
];

#[derive(Clone, Debug)]
pub(crate) struct SequentialTest {
    /// The probability with which this test may confirm a difference between equal builds.
    error_rate: f64,
    bets: [f64; BETS.len()],
}

impl SequentialTest {
    pub(crate) fn record(&mut self, result: PairResult) {
        for (value, (_, payouts)) in self.bets.iter_mut().zip(BETS) {
            *value *= payouts[result as usize];
        }
    }

    /// The evidence for the difference (an e-value). It starts at 1.
    pub(crate) fn evidence(&self) -> f64 {
        self.bets.iter().sum()
    }

    /// How many more matching pairs would confirm the difference, up to `limit`.
    pub(crate) fn matches_needed(&self, limit: u32) -> u32 {
        let mut test = self.clone();
        let needed = (1..limit).find(|_| {
            test.record(PairResult::Match);
            test.is_confirmed()
        });
        needed.unwrap_or(limit)
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.evidence() * self.error_rate >= 1.0
    }
}

/// Divides the false-alarm rate among an unknown number of tests.
#[derive(Debug, Default)]
pub(crate) struct ErrorBudget {
    /// The number of tests that were started, by effect and group.
    started: BTreeMap<(Effect, u8), u32>,
}

impl ErrorBudget {
    /// Starts the statistical test of a suspected difference. Kinds of difference are grouped, and each group has a
    /// fixed share of the false-alarm rate, so that noisy measurements do not weaken the tests of violations. A group's
    /// n-th test gets `1 / (n (n + 1))` of that share. Improvements have their own budget.
    pub(crate) fn start_test(&mut self, kind: DifferenceKind, effect: Effect) -> SequentialTest {
        let (group, share) = match kind {
            DifferenceKind::Violation => (0, 0.1),
            DifferenceKind::Response | DifferenceKind::Endpoint => (1, 0.15),
            DifferenceKind::Failure
            | DifferenceKind::Measurement
            | DifferenceKind::Log
            | DifferenceKind::Behaviour => (2, 0.15),
        };
        self.start(effect, group, share)
    }

    /// Starts the test of a safety violation that the base build never had. These have the largest share.
    pub(crate) fn start_safety_test(&mut self) -> SequentialTest {
        self.start(Effect::Worse, 3, 0.6)
    }

    fn start(&mut self, effect: Effect, group: u8, share: f64) -> SequentialTest {
        let started = self.started.entry((effect, group)).or_default();
        *started += 1;
        let number = f64::from(*started);
        SequentialTest {
            error_rate: FALSE_ALARM_RATE * share / (number * (number + 1.0)),
            bets: BETS.map(|(share, _)| share),
        }
    }
}

#[cfg(test)]
mod tests {
    use scenarios::stream::Stream;

    use super::*;

    const KINDS: [DifferenceKind; 3] = [
        DifferenceKind::Violation,
        DifferenceKind::Endpoint,
        DifferenceKind::Log,
    ];

    /// Whether 40 pairs confirm a symptom that each build has in this percentage of its runs.
    fn confirms(mut test: SequentialTest, percent: [u64; 2], stream: &mut Stream) -> bool {
        (0..40).any(|_| {
            test.record(match percent.map(|percent| stream.below(100) < percent) {
                [true, false] => PairResult::Match,
                [false, true] => PairResult::Contradiction,
                _ => PairResult::Tie,
            });
            test.is_confirmed()
        })
    }

    #[test]
    fn every_bet_is_at_best_fair_and_the_budget_is_never_exceeded() {
        for (_, [matched, tied, contradicted]) in BETS {
            assert!(matched + 2.0 * tied + contradicted <= 4.0 && tied <= 1.0);
        }
        let mut budget = ErrorBudget::default();
        let tests = (0..3_000).map(|number| budget.start_test(KINDS[number % 3], Effect::Worse));
        let mut tests = Vec::from_iter(tests);
        tests.extend((0..1_000).map(|_| budget.start_safety_test()));
        assert!(tests.iter().map(|test| test.error_rate).sum::<f64>() < FALSE_ALARM_RATE);
        assert!((tests[0].evidence() - 1.0).abs() < 1e-9);
    }

    #[test]
    fn a_flaky_symptom_of_both_builds_stays_within_the_false_alarm_rate() {
        let mut stream = Stream::new(1, "false alarms");
        let has_false_alarm = |_: &u32| {
            let mut budget = ErrorBudget::default();
            let mut tests = KINDS.iter().cycle().take(6);
            tests.any(|kind| {
                confirms(
                    budget.start_test(*kind, Effect::Worse),
                    [50, 50],
                    &mut stream,
                )
            })
        };
        assert!((0..500).filter(has_false_alarm).count() <= 5);
    }

    #[test]
    fn a_violation_in_most_runs_of_one_build_is_confirmed() {
        let mut stream = Stream::new(1, "power");
        let start = || ErrorBudget::default().start_safety_test();
        assert!((0..100).all(|_| confirms(start(), [70, 0], &mut stream)));
        assert_eq!(start().matches_needed(40), 5);
    }

    #[test]
    fn a_violation_in_12_of_38_runs_and_in_none_of_the_base_is_confirmed() {
        let mut test = ErrorBudget::default().start_safety_test();
        // The first of the twelve only made it a suspect.
        for pair in 0..37 {
            test.record(if pair < 26 {
                PairResult::Tie
            } else {
                PairResult::Match
            });
        }
        assert!(test.is_confirmed());
    }
}
