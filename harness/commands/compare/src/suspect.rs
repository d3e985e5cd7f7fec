//! Finds the differences between two runs, and follows each through the fresh pairs of runs that retest it.

use std::collections::BTreeSet;

use checker::history::words::count;
use hunter::sequence::Sequence;
use hunter::transcript::ResponseDifference;
use measure::{Tolerance, Unit, Worse};
use reports::suite::comparison::{DifferenceKind, Effect};
use serde_json::Value;

use crate::evidence::{ErrorBudget, PairResult, SequentialTest};
use crate::logs::without_numbers;
use crate::observation::{LIMIT_VIOLATION, METRIC_FAMILY, Observation, Signal};

/// The index of the new build's run in a pair of runs, one per build.
pub(crate) const NEW: usize = 0;
pub(crate) const BASE: usize = 1;

/// The tolerance for counts. An event counts as a difference if only one build has it, and a count of log lines does if
/// it is more than ten times that of the other build.
const COUNT_TOLERANCE: Tolerance = Tolerance {
    absolute: 0.5,
    relative: 9.0,
};
/// The maximum number of pairs of runs that retest a suspected difference.
const PAIRS_MAX: u32 = 40;
/// A suspected violation is dismissed unless it repeats within this many retests. Other differences must repeat in half
/// of their retests.
const VIOLATION_PATIENCE: u32 = 4;
/// A suspected difference is dismissed once its e-value (the evidence for it) falls below this.
const EVIDENCE_MIN: f64 = 0.1;

/// A difference between the builds that one pair of runs showed, and that retests must confirm.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) id: String,
    pub(crate) effect: Effect,
    /// The value that differs, from the build that has the event or the higher value.
    pub(crate) signal: Signal,
    /// The ID of the difference to look for in retests. If the other build did not violate the guarantee at all, any
    /// violation of it counts, since a timing-dependent bug looks different in each run.
    retested_id: String,
    /// The request that differs, and each build's first response.
    response: Option<Box<(ResponseDifference, [Value; 2])>>,
    new_is_higher: bool,
    /// Each build's values so far.
    samples: [Vec<f64>; 2],
    /// The number of retests so far, and the number of them that showed the difference again.
    pub(crate) retests: u32,
    pub(crate) matches: u32,
    /// The statistical test. It starts only once the difference has repeated, so noise does not use up the false-alarm
    /// budget.
    test: Option<SequentialTest>,
}

/// The differences in a pair of runs. `sequence` has the requests, if they were generated.
pub(crate) fn find(pair: &[Observation; 2], sequence: Option<&Sequence>) -> Vec<Suspect> {
    let ids = BTreeSet::from_iter(pair.iter().flat_map(|run| run.signals.keys()));
    let mut suspects = Vec::from_iter(
        ids.into_iter()
            .filter_map(|id| Suspect::of_signal(id, pair)),
    );
    // After a violation or a failed step, gauntlet sends other requests and waits for other times, which counters reflect.
    let has_deviated = |run: &Observation| {
        run.has_kind(DifferenceKind::Violation) || run.has_kind(DifferenceKind::Failure)
    };
    if pair.iter().any(has_deviated) {
        suspects.retain(|suspect| !suspect.id.starts_with("measurement:metric:"));
    }
    // A resource and its growth are one difference. A second test would only use up the false-alarm budget.
    let differing = BTreeSet::from_iter(suspects.iter().map(|suspect| suspect.id.clone()));
    suspects.retain(|suspect| {
        let resource = suspect.id.strip_suffix(measure::GROWTH);
        resource.is_none_or(|resource| !differing.contains(resource))
    });
    // If only the base build violated a guarantee, its wrong responses are the likely reason for different ones.
    let is_fix = |suspect: &Suspect| {
        (suspect.kind(), suspect.effect) == (DifferenceKind::Violation, Effect::Better)
    };
    if let (Some(sequence), Some(new), Some(base)) =
        (sequence, &pair[NEW].transcript, &pair[BASE].transcript)
        && !suspects.iter().any(is_fix)
    {
        for difference in new.differences(base, sequence) {
            let responses = [new, base].map(|transcript| transcript.response(difference.line));
            suspects.push(Suspect::of_response(difference, responses));
        }
    }
    suspects
}

impl Suspect {
    fn new(id: String, effect: Effect, signal: Signal, values: [f64; 2]) -> Self {
        Self {
            retested_id: id.clone(),
            id,
            effect,
            signal,
            response: None,
            new_is_higher: values[NEW] > values[BASE],
            samples: values.map(|value| vec![value]),
            retests: 0,
            matches: 0,
            test: None,
        }
    }

    fn of_signal(id: &str, pair: &[Observation; 2]) -> Option<Self> {
        let signal = pair.iter().find_map(|run| run.signals.get(id))?;
        let new = pair[NEW].value(id, signal.kind)?;
        let base = pair[BASE].value(id, signal.kind)?;
        if !tolerance(signal).is_exceeded(new, base) {
            return None;
        }
        let is_better = match (signal.kind, &signal.measurement) {
            (DifferenceKind::Endpoint, Some(_)) => (200.0..300.0).contains(&new),
            (DifferenceKind::Endpoint, None) => new > base,
            (_, Some(measurement)) if measurement.worse == Worse::Different => false,
            (_, Some(measurement)) if measurement.worse == Worse::Lower => new > base,
            _ => new < base,
        };
        let effect = if is_better {
            Effect::Better
        } else {
            Effect::Worse
        };
        let mut suspect = Self::new(id.to_owned(), effect, signal.clone(), [new, base]);
        if let Some(guarantee) = &signal.guarantee
            && pair
                .iter()
                .any(|run| run.value(guarantee, signal.kind) == Some(0.0))
        {
            suspect.retested_id.clone_from(guarantee);
        }
        Some(suspect)
    }

    fn of_response(difference: ResponseDifference, responses: [Value; 2]) -> Self {
        let ResponseDifference { call, field, .. } = &difference;
        let id = format!("response:{call}:{}", without_numbers(field));
        let text = format!(
            "The response to {call} differs ({field}). The request is {:.300}",
            difference.request
        );
        let signal = Signal::event(DifferenceKind::Response, &text);
        Self {
            response: Some(Box::new((difference, responses))),
            ..Self::new(id, Effect::Worse, signal, [1.0, 0.0])
        }
    }

    pub(crate) fn kind(&self) -> DifferenceKind {
        self.signal.kind
    }

    /// Whether two suspected differences are the same, so that retesting one also retests the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.effect == other.effect
            && (self.id == other.id || self.retested_id == other.retested_id)
    }

    /// A score for how unlikely the difference in the first pair of runs is to be noise. It is used to prioritise
    /// retests.
    pub(crate) fn strength(&self, starved: bool) -> f64 {
        let Some(measurement) = &self.signal.measurement else {
            return match self.kind() {
                DifferenceKind::Log => self.signal.value.sqrt().min(4.0),
                _ => 10.0,
            };
        };
        let (new, base) = (self.samples[NEW][0], self.samples[BASE][0]);
        let Tolerance { absolute, relative } = measurement.tolerance;
        let allowed = absolute.max(relative * new.abs().min(base.abs()));
        let excess = ((new - base).abs() / allowed.max(f64::MIN_POSITIVE)).min(10.0);
        match measurement.unit {
            Unit::Seconds | Unit::PerSecond if starved => excess / 4.0,
            // There are hundreds of metrics, and many count events that depend on timing.
            _ if measurement.name.starts_with("metric:") => excess.min(2.0) / 2.0,
            _ => excess,
        }
    }

    fn value_in(&self, run: &Observation) -> Option<f64> {
        let Some((difference, responses)) = self.response.as_deref() else {
            return run.value(&self.retested_id, self.kind());
        };
        let response = run.transcript.as_ref()?.response(difference.line);
        let build = responses.iter().position(|first| *first == response)?;
        Some(if build == NEW { 1.0 } else { 0.0 })
    }

    /// The value that one build is predicted to exceed and the other to stay below. It depends only on earlier pairs of
    /// runs, as the statistical test requires.
    fn threshold(&self) -> f64 {
        let [new, base] = [NEW, BASE].map(|build| self.median(build));
        match self.kind() {
            DifferenceKind::Measurement | DifferenceKind::Log if new > 0.0 && base > 0.0 => {
                (new * base).sqrt()
            }
            DifferenceKind::Measurement => new.midpoint(base),
            DifferenceKind::Endpoint => self.samples[NEW][0].midpoint(self.samples[BASE][0]),
            _ => 0.5,
        }
    }

    fn median(&self, build: usize) -> f64 {
        let mut samples = self.samples[build].clone();
        samples.sort_by(f64::total_cmp);
        samples[samples.len() / 2]
    }

    /// Records a fresh pair of runs.
    pub(crate) fn retest(&mut self, pair: &[Observation; 2], budget: &mut ErrorBudget) {
        let values = [NEW, BASE].map(|build| self.value_in(&pair[build]));
        let threshold = self.threshold();
        let is_like_new = |value: f64| (value > threshold) == self.new_is_higher;
        let result = match values {
            [Some(new), Some(base)] if tolerance(&self.signal).is_exceeded(new, base) => {
                match (is_like_new(new), is_like_new(base)) {
                    (true, false) => PairResult::Match,
                    (false, true) => PairResult::Contradiction,
                    _ => PairResult::Tie,
                }
            }
            _ => PairResult::Tie,
        };
        for (samples, value) in self.samples.iter_mut().zip(values) {
            samples.extend(value);
        }
        self.retests += 1;
        self.matches += u32::from(result == PairResult::Match);
        match &mut self.test {
            Some(test) => test.record(result),
            None if result == PairResult::Match => {
                self.test = Some(budget.start_test(self.signal.kind, self.effect));
            }
            None => {}
        }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.test.as_ref().is_some_and(SequentialTest::is_confirmed)
    }

    pub(crate) fn evidence(&self) -> f64 {
        self.test.as_ref().map_or(1.0, SequentialTest::evidence)
    }

    /// Whether further retests are unlikely to confirm the suspected difference.
    pub(crate) fn is_dismissed(&self) -> bool {
        let is_too_rare = if self.kind() == DifferenceKind::Violation {
            let other_build = if self.new_is_higher { BASE } else { NEW };
            self.retests >= VIOLATION_PATIENCE * (self.matches + 1)
                || 2 * self.runs_with_event(other_build) > self.matches as usize + 1
        } else {
            self.retests > 2 * self.matches
        };
        is_too_rare || self.evidence() < EVIDENCE_MIN || self.retests >= PAIRS_MAX
    }

    pub(crate) fn runs_with_event(&self, build: usize) -> usize {
        let samples = self.samples[build].iter();
        samples.filter(|value| **value > 0.0).count()
    }

    /// The difference in one sentence.
    pub(crate) fn summary(&self) -> String {
        let text = self.signal.text.trim_end_matches('.');
        let build = if self.new_is_higher { "new" } else { "base" };
        let [new, base] = [NEW, BASE].map(|build| match &self.signal.measurement {
            Some(measurement) => measurement.unit.format(self.median(build)),
            None => String::new(),
        });
        match self.kind() {
            DifferenceKind::Violation => {
                let guarantee = self.id.split(':').nth(1).unwrap_or_default();
                let fault = match self.id.strip_prefix(LIMIT_VIOLATION) {
                    Some(kind) if kind.starts_with("expectation") => "fails an expectation".into(),
                    Some(_) => "breaks a limit".into(),
                    None => format!("violates {guarantee}"),
                };
                let known = self.signal.known_bug.iter();
                let known = String::from_iter(known.map(|bug| format!(" This is {bug}.")));
                format!("The {build} build {fault}: {text}.{known}")
            }
            DifferenceKind::Response => format!("{text}."),
            DifferenceKind::Endpoint if self.id.starts_with(METRIC_FAMILY) => {
                format!("Only the {build} build exports the metric {text}.")
            }
            DifferenceKind::Endpoint => format!("{text} returns {new} instead of {base}."),
            DifferenceKind::Failure => format!("{text}. This happens on the {build} build."),
            DifferenceKind::Measurement if self.new_is_higher => {
                format!("{text} rose from {base} to {new}.")
            }
            DifferenceKind::Measurement => format!("{text} fell from {base} to {new}."),
            DifferenceKind::Log => format!("The {build} build logs an error: {text}."),
        }
    }

    /// A build's value over all runs.
    pub(crate) fn describe_value(&self, build: usize) -> String {
        if let Some((difference, _)) = self.response.as_deref() {
            return format!("{:.300}", [&difference.new, &difference.base][build]);
        }
        let (samples, median) = (&self.samples[build], self.median(build));
        let runs = count(samples.len(), "run");
        let event = match (self.kind(), &self.signal.measurement) {
            (_, Some(measurement)) => {
                let [lowest, highest] = [f64::min, f64::max].map(|pick| {
                    let extreme = samples.iter().copied().fold(median, pick);
                    measurement.unit.format(extreme)
                });
                let median = measurement.unit.format(median);
                return if lowest == highest {
                    format!("{median} ({runs})")
                } else {
                    format!("{median} (median of {runs}, {lowest} to {highest})")
                };
            }
            (DifferenceKind::Log, _) => {
                return format!("{} (median of {runs})", count(median as usize, "line"));
            }
            (DifferenceKind::Violation, _) => "violated",
            (DifferenceKind::Endpoint, _) => "exported",
            _ => "failed",
        };
        format!("{event} in {} of {runs}", self.runs_with_event(build))
    }
}

/// The tolerance of a compared value: smaller differences between the builds are ignored.
fn tolerance(signal: &Signal) -> Tolerance {
    let measurement = signal.measurement.as_ref();
    measurement.map_or(COUNT_TOLERANCE, |measurement| measurement.tolerance)
}
