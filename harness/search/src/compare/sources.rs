//! The one rule that divides the time of the search.
//!
//! A *situation* is a place in the changed code, together with a [`Treatment`] and one feature of the trial, such as an
//! operation or a step. Running it `n` times is worth `ln(1 + n)`, so new situations are worth most. The next trial comes
//! from the [`Source`] that has gained the most per processor second. Each source thus gets time in proportion to the
//! situations that it can reach, and no cost has to be known in advance.
//!
//! One trial of every source would fill a short comparison, so later sources are introduced between trials of the best ones.

use std::collections::{BTreeMap, HashMap};

use crate::compare::changes::Exposure;

/// The number of sources that start at once, and the number of trials after which each further one starts.
const INITIAL_SOURCES: usize = 7;
const TRIALS_PER_INTRODUCTION: usize = 3;

/// What a trial does to the new build, besides running its workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Treatment {
    /// Both builds run, and all results are compared.
    Compared,
    Plain,
    DelayChanged,
    DelayOpposing,
    CrashStates,
    MissingSyncs,
    FailedCall,
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The built-in scenarios and surveys, or those that the user names.
    Listed(Treatment),
    Generated(Treatment),
    Requests,
}

impl Source {
    /// In the order of their first trials.
    const ALL: [Self; 14] = {
        use Treatment as T;
        [
            Self::Listed(T::Compared),
            Self::Generated(T::Plain),
            Self::Generated(T::DelayChanged),
            Self::Listed(T::CrashStates),
            Self::Listed(T::Plain),
            Self::Requests,
            Self::Generated(T::DelayOpposing),
            Self::Listed(T::MissingSyncs),
            Self::Listed(T::DelayChanged),
            Self::Generated(T::CrashStates),
            Self::Listed(T::FailedCall),
            Self::Generated(T::MissingSyncs),
            Self::Listed(T::DelayOpposing),
            Self::Listed(T::Kill),
        ]
    };

    pub(crate) fn treatment(self) -> Treatment {
        match self {
            Self::Listed(treatment) | Self::Generated(treatment) => treatment,
            Self::Requests => Treatment::Compared,
        }
    }

    pub(crate) fn has_crashes(self) -> bool {
        matches!(self.treatment(), Treatment::CrashStates | Treatment::Kill)
    }

    /// Its name in reports.
    pub(crate) fn describe(self) -> String {
        let workloads = match self {
            Self::Listed(Treatment::Plain) => "Scenarios of overlapping requests",
            Self::Listed(_) => "Scenarios",
            Self::Generated(_) => "Generated trials",
            Self::Requests => "Generated requests",
        };
        let treatment = match self.treatment() {
            Treatment::Compared => " on both builds",
            Treatment::Plain => "",
            Treatment::DelayChanged => " with delays in the changed functions",
            Treatment::DelayOpposing => " with delays in the opposing requests",
            Treatment::CrashStates => " with crash states",
            Treatment::MissingSyncs => " under the strict disk model",
            Treatment::FailedCall => " with a failed call",
            Treatment::Kill => " with a kill in a changed function",
        };
        format!("{workloads}{treatment}")
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    /// The numbers of trials.
    started: u32,
    finished: u32,
    processor_seconds: f64,
    gain: f64,
}

impl Account {
    /// A running trial is assumed to cost the average, and to gain nothing. A source may have missed the change by chance, so
    /// it is credited with a part of `best_gain`, which shrinks with each of its trials.
    fn gain_per_second(self, best_gain: f64) -> f64 {
        match (self.started, self.finished) {
            // The source waits for its first result, unless all others do too.
            (started, 0) => -f64::from(started),
            (started, finished) => {
                let cost = self.processor_seconds * f64::from(started) / f64::from(finished);
                (self.gain + best_gain / f64::from(1 + finished).powi(2)) / cost.max(f64::EPSILON)
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sources {
    accounts: BTreeMap<Source, Account>,
    /// By treatment and feature, how often each place has run.
    situations: HashMap<(Treatment, String), HashMap<u64, u64>>,
}

impl Sources {
    /// The best source comes first.
    pub(crate) fn ranked(&self) -> Vec<Source> {
        let gains = self.accounts.values().map(|account| account.gain);
        let best_gain = gains.fold(0.0, f64::max);
        let trials: u32 = self.accounts.values().map(|account| account.started).sum();
        let later_trials = (trials as usize).saturating_sub(INITIAL_SOURCES);
        let has_room =
            self.accounts.len() < INITIAL_SOURCES + later_trials / TRIALS_PER_INTRODUCTION;
        let rate = |source: &Source| match self.accounts.get(source) {
            Some(account) => account.gain_per_second(best_gain),
            None if has_room => f64::INFINITY,
            None => 0.0,
        };
        let mut sources = Source::ALL.to_vec();
        sources.sort_by(|left, right| rate(right).total_cmp(&rate(left)));
        sources
    }

    pub(crate) fn start(&mut self, source: Source) {
        self.accounts.entry(source).or_default().started += 1;
    }

    /// Adds the cost of a run of either build.
    pub(crate) fn charge(&mut self, source: Source, processor_seconds: f64) {
        self.accounts.entry(source).or_default().processor_seconds += processor_seconds;
    }

    /// Records what the new build executed in a trial with these features.
    pub(crate) fn finish(&mut self, source: Source, features: &[String], exposures: &[Exposure]) {
        let account = self.accounts.entry(source).or_default();
        account.finished += 1;
        for feature in features {
            let key = (source.treatment(), feature.clone());
            let counts = self.situations.entry(key).or_default();
            for exposure in exposures {
                let count = counts.entry(exposure.place).or_default();
                let before = (*count as f64).ln_1p();
                *count += exposure.count;
                account.gain += exposure.weight * ((*count as f64).ln_1p() - before);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHEAP: Source = Source::Generated(Treatment::Plain);
    const COSTLY: Source = Source::Generated(Treatment::CrashStates);

    /// The seconds that two sources get, if the costly one reaches this many places and the cheap one reaches two.
    fn divide(costly_places: u64) -> [f64; 2] {
        let mut sources = Sources::default();
        let features = ["put".to_owned()];
        for _ in 0..500 {
            let mut ranked = sources.ranked().into_iter();
            let source = ranked
                .find(|source| [CHEAP, COSTLY].contains(source))
                .unwrap();
            let exposure = |place| Exposure {
                place,
                weight: 1.0,
                count: 40,
            };
            let places = if source == CHEAP { 2 } else { costly_places };
            let exposures: Vec<_> = (0..places).map(exposure).collect();
            sources.start(source);
            sources.charge(source, if source == CHEAP { 1.0 } else { 4.0 });
            sources.finish(source, &features, &exposures);
        }
        [CHEAP, COSTLY].map(|source| sources.accounts[&source].processor_seconds)
    }

    #[test]
    fn time_follows_the_situations_that_a_source_reaches_and_not_its_cost() {
        for (places, ratio) in [(1, 0.5), (2, 1.0), (8, 4.0)] {
            let [cheap, costly] = divide(places);
            let error = costly / cheap / ratio;
            assert!((0.75..1.25).contains(&error), "{places}: {cheap} {costly}");
        }
    }

    #[test]
    fn a_source_that_reaches_nothing_gets_several_trials_and_little_time() {
        let [cheap, costly] = divide(0);
        assert!((12.0..0.1 * cheap).contains(&costly), "{cheap} {costly}");
    }

    #[test]
    fn later_sources_are_introduced_between_trials_of_the_others() {
        let mut sources = Sources::default();
        let exposure = Exposure {
            place: 1,
            weight: 1.0,
            count: 1,
        };
        let mut introductions = Vec::new();
        for trial in 0..40 {
            let source = sources.ranked()[0];
            if !sources.accounts.contains_key(&source) {
                introductions.push(trial);
            }
            sources.start(source);
            sources.charge(source, 1.0);
            sources.finish(source, &["put".to_owned()], &[exposure]);
        }
        assert_eq!(
            introductions[INITIAL_SOURCES - 1..],
            [6, 10, 13, 16, 19, 22, 25, 28]
        );
    }

    #[test]
    fn without_results_every_source_has_a_trial_before_any_has_two() {
        let mut sources = Sources::default();
        for expected in Source::ALL.iter().cycle().take(2 * Source::ALL.len()) {
            assert_eq!(sources.ranked()[0], *expected);
            sources.start(*expected);
        }
    }
}
