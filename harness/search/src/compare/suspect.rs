//! Finds the differences between two runs, and follows each through the fresh pairs of runs that retest it.

use std::collections::{BTreeMap, BTreeSet};

use crate::hunter::transcript::ResponseDifference;
use checker::history::words::count;
use checker::measure::Unit;
use checker::verdict::Guarantee;
use reports::suite::comparison::record::RecordedFailure;
use reports::suite::comparison::{DifferenceKind, Effect};
use runner::sequence::Sequence;
use serde_json::Value;

use crate::compare::builds::{BASE, BUILD_NAMES, NEW};
use crate::compare::comparable;
use crate::compare::evidence::{ErrorBudget, PairResult, RECHECKS, SequentialTest};
use crate::compare::harm;
use crate::compare::harm::Severity;
use crate::compare::id::{DifferenceId, needs_same_cause};
use crate::compare::logs::without_numbers;
use crate::compare::noise::Noise;
use crate::compare::observation::{Observation, RunStatus, Signal};

/// The maximum number of pairs of runs that retest a suspected difference.
pub(crate) const PAIRS_MAX: u32 = 40;
/// A suspected violation is dismissed unless it repeats within this many retests. Other differences must repeat in half
/// of their retests.
const VIOLATION_PATIENCE: u32 = 4;
/// About how often a violation must repeat to be confirmed, unless it always does.
const APPEARANCES_NEEDED: u32 = 10;
/// A suspected difference is dismissed once its e-value (the evidence for it) falls below this.
const EVIDENCE_MIN: f64 = 0.1;
/// The e-value from which a comparison cannot pass until the test has finished.
const PROBABLE_EVIDENCE: f64 = 8.0;

/// A difference between the builds that one pair of runs showed, and that retests must confirm.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) id: DifferenceId,
    pub(crate) effect: Effect,
    /// The value that differs, from the build that has the event or the higher value.
    pub(crate) signal: Signal,
    /// Whether a related violation counts as a repetition, since a timing-dependent bug looks different in each run. False
    /// if the other build had one too.
    counts_related: bool,
    /// Other violations that both builds have, as earlier retests showed. They do not count.
    background: BTreeSet<DifferenceId>,
    /// The request that differs, and each build's first response.
    response: Option<Box<(ResponseDifference, [Value; 2])>>,
    /// For a surveyed value, the contexts in which it differs. The statistical test uses the first.
    facts: Vec<FactDifference>,
    pub(crate) new_is_higher: bool,
    /// Each build's values so far.
    samples: [Vec<f64>; 2],
    /// The number of retests so far, and the number of them that showed the difference again.
    pub(crate) retests: u32,
    pub(crate) matches: u32,
    /// The same for rehearsals, which are not evidence.
    pub(crate) rehearsals: u32,
    pub(crate) rehearsal_hits: u32,
    /// The statistical test. It starts only once the difference has repeated, so noise does not use up the false-alarm
    /// budget.
    test: Option<SequentialTest>,
}

/// A surveyed value in one context, on each build.
#[derive(Clone, Debug)]
struct FactDifference {
    context: String,
    values: [Option<String>; 2],
}

impl FactDifference {
    /// The build whose value the run has, if any.
    fn build_of(&self, id: &DifferenceId, run: &Observation) -> Option<usize> {
        let value = run.facts.get(&self.context)?.get(id);
        self.values.iter().position(|first| first.as_ref() == value)
    }
}

/// The surveyed values that differ in a pair of runs, unless the base build's own runs disagree on them.
fn find_in_facts(pair: &[Observation; 2], noise: &Noise) -> Vec<Suspect> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let differing = pair[NEW].differing_facts(&pair[BASE]);
    for (id, context) in differing.filter(|(id, context)| noise.is_stable(id, context)) {
        let values = pair.each_ref().map(|run| run.fact(id, context));
        groups
            .entry((id, harm::effect_of_fact(id, values)))
            .or_default()
            .push(FactDifference {
                context: context.to_owned(),
                values: values.map(|value| value.map(str::to_owned)),
            });
    }
    let suspects = groups.into_iter().map(|((id, effect), facts)| Suspect {
        new_is_higher: facts[0].values[NEW] > facts[0].values[BASE],
        facts,
        ..Suspect::new(id.clone(), effect, Signal::event(&id.subject()), [1.0, 0.0])
    });
    suspects.collect()
}

/// The differences in a pair of runs. `sequence` has the requests, if they were generated.
pub(crate) fn find(
    pair: &[Observation; 2],
    sequence: Option<&Sequence>,
    noise: &Noise,
) -> Vec<Suspect> {
    let ids = BTreeSet::from_iter(pair.iter().flat_map(|run| run.signals.keys()));
    let mut suspects = Vec::from_iter(
        ids.into_iter()
            .filter_map(|id| Suspect::of_signal(id, pair)),
    );
    if !comparable::has_comparable_metrics(pair) {
        suspects.retain(|suspect| !matches!(suspect.id, DifferenceId::MetricValue(_)));
    }
    suspects.retain(|suspect| suspect.can_be_shown_by(pair));
    // A cluster that has failed uses fewer resources, which is not an improvement.
    if pair[NEW].has_deviated() {
        suspects.retain(|suspect| {
            suspect.effect == Effect::Worse || suspect.severity() > Severity::Measured
        });
    }
    // A resource and its growth are one difference. A second test would only use up the false-alarm budget.
    let differing = BTreeSet::from_iter(suspects.iter().map(|suspect| suspect.id.clone()));
    suspects.retain(|suspect| {
        let resource = suspect.id.grown_resource();
        resource.is_none_or(|resource| !differing.contains(&resource))
    });
    if comparable::has_comparable_surveys(pair) {
        suspects.extend(find_in_facts(pair, noise));
    }
    if let (Some(sequence), Some(new), Some(base)) =
        (sequence, &pair[NEW].transcript, &pair[BASE].transcript)
        && comparable::has_comparable_responses(pair)
    {
        let mut differences = new.differences(base, sequence);
        if pair[NEW].has_lost_member() {
            // The violation reports what became of the last request. A difference would also quote that request.
            let last = new.responses.keys().next_back();
            differences.retain(|difference| Some(&difference.line) < last);
        }
        for difference in differences {
            let responses = [new, base].map(|transcript| transcript.response(difference.line));
            suspects.push(Suspect::of_response(difference, responses));
        }
    }
    suspects.retain(|suspect| comparable::is_comparable(&suspect.id, pair));
    suspects
}

/// Whether `run` proves nothing about a suspect, because it stopped before the suspect's step was complete or checked. A crash
/// that the `other` build's run lacks counts as a stop, since the member takes no part in what follows.
pub(crate) fn stops_before(run: &Observation, other: &Observation, suspect: &Suspect) -> bool {
    let step = suspect.signal.origin.step;
    let mut unchecked = run.undecided.iter();
    if run.has_ended_early && unchecked.any(|guarantee| suspect.id.is_violation_of(*guarantee)) {
        return true;
    }
    run.signals.iter().any(|(id, signal)| {
        if id.is_crash() {
            let is_stop = run.has_ended_early || other.value(id) != Some(1.0);
            return is_stop && signal.origin.step <= step;
        }
        let skips_steps = match id {
            DifferenceId::StepFailure(_) => {
                run.status == RunStatus::Inconclusive || run.has_kind(DifferenceKind::Violation)
            }
            _ => id.is_violation_of(Guarantee::Limits) && run.skipped_expectations > 0,
        };
        skips_steps && signal.origin.step < step
    })
}

/// Whether the `other` violation has the evidence of a known bug that does not explain the violation with this ID.
fn has_other_cause(id: &DifferenceId, signal: &Signal, other: &Signal) -> bool {
    other.known_bug.is_some()
        && other.known_bug != signal.known_bug
        && id.violation().is_some_and(needs_same_cause)
}

impl Suspect {
    fn new(id: DifferenceId, effect: Effect, signal: Signal, values: [f64; 2]) -> Self {
        Self {
            counts_related: false,
            background: BTreeSet::new(),
            id,
            effect,
            signal,
            response: None,
            facts: Vec::new(),
            new_is_higher: values[NEW] > values[BASE],
            samples: values.map(|value| vec![value]),
            retests: 0,
            matches: 0,
            rehearsals: 0,
            rehearsal_hits: 0,
            test: None,
        }
    }

    pub(crate) fn of_signal(id: &DifferenceId, pair: &[Observation; 2]) -> Option<Self> {
        let signal = pair.iter().find_map(|run| run.signals.get(id))?;
        let is_violation = id.kind() == DifferenceKind::Violation;
        let new = pair[NEW].value(id)?;
        // A failure counts even if the base build's run has no verdict.
        let mut base = pair[BASE]
            .value(id)
            .or(harm::is_fault_in_any_release(id).then_some(0.0))?;
        if is_violation && pair[NEW].signals.contains_key(id) {
            let mut of_base = pair[BASE].signals.iter();
            let is_shared = of_base.any(|(other, other_signal)| {
                id.is_repeated_by(other) && !has_other_cause(id, signal, other_signal)
            });
            base = is_shared.into();
        }
        if !signal.tolerance().is_exceeded(new, base) {
            return None;
        }
        let effect = harm::effect_of_number(id, signal.measurement.as_ref(), [new, base]);
        let mut suspect = Self::new(id.clone(), effect, signal.clone(), [new, base]);
        if is_violation {
            suspect.counts_related = true;
            if pair.iter().all(|run| suspect.value_in(run) != Some(0.0)) {
                suspect.counts_related = false;
            }
        }
        Some(suspect)
    }

    fn of_response(difference: ResponseDifference, responses: [Value; 2]) -> Self {
        let ResponseDifference { call, field, .. } = &difference;
        let id = DifferenceId::Response {
            call: call.to_string(),
            field: without_numbers(field),
        };
        let text = format!(
            "The response to {call} differs ({field}). The request is {:.300}",
            difference.request
        );
        let signal = Signal::event(&text);
        Self {
            response: Some(Box::new((difference, responses))),
            ..Self::new(id, Effect::Worse, signal, [1.0, 0.0])
        }
    }

    pub(crate) fn kind(&self) -> DifferenceKind {
        self.id.kind()
    }

    fn can_be_shown_by(&self, pair: &[Observation; 2]) -> bool {
        self.effect != Effect::Better || comparable::can_show_improvement(&self.id, pair)
    }

    pub(crate) fn severity(&self) -> Severity {
        Severity::of(&self.id)
    }

    /// Whether the value is compared without a tolerance.
    pub(crate) fn is_exact(&self) -> bool {
        matches!(
            self.kind(),
            DifferenceKind::Response | DifferenceKind::Endpoint
        )
    }

    /// Whether a member stopped serving without a deadlock.
    pub(crate) fn is_hang(&self) -> bool {
        self.id.is_violation_of(Guarantee::Live) && self.id.is_timed()
    }

    pub(crate) fn is_surveyed(&self) -> bool {
        !self.facts.is_empty()
    }

    /// Whether a difference with this ID counts as a repetition of the suspect.
    pub(crate) fn is_retested_by(&self, id: &DifferenceId) -> bool {
        if self.counts_related {
            self.id.is_related_to(id)
        } else {
            self.id.is_repeated_by(id)
        }
    }

    /// Whether retests of the suspect also retest a failure of the new build.
    pub(crate) fn covers(&self, failure: &RecordedFailure) -> bool {
        self.effect == Effect::Worse
            && match &failure.violation {
                Some(violation) => self.is_retested_by(&DifferenceId::of_violation(violation)),
                None => self.id.is_id_of(failure),
            }
    }

    /// The violations of a run that count as its repetition. A crash elsewhere does not if a known bug explains it.
    pub(crate) fn repetitions<'r>(&self, run: &'r Observation) -> impl Iterator<Item = &'r Signal> {
        run.violations()
            .filter(|id| self.is_retested_by(id) && !self.background.contains(id))
            .filter(|id| {
                self.id.is_repeated_by(id) || !id.is_crash() || run.signals[*id].known_bug.is_none()
            })
            .map(|id| &run.signals[id])
            .filter(|other| !has_other_cause(&self.id, &self.signal, other))
    }

    /// About how many more pairs of runs would confirm a violation.
    pub(crate) fn pairs_needed(&self) -> f64 {
        let rate = f64::from(1 + self.matches + self.rehearsal_hits)
            / f64::from(2 + self.retests + self.rehearsals);
        f64::from(APPEARANCES_NEEDED.saturating_sub(self.matches).max(1)) / rate
    }

    /// Whether two suspected differences are the same, so that retesting one also retests the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.effect == other.effect
            && self.is_retested_by(&other.id)
            && other.is_retested_by(&self.id)
    }

    /// A score for how unlikely the difference in the first pair of runs is to be noise. It is used to prioritise
    /// retests.
    pub(crate) fn strength(&self, starved: bool) -> f64 {
        let Some(measurement) = &self.signal.measurement else {
            return match &self.id {
                DifferenceId::Log(_) => self.signal.value.sqrt().min(4.0) / 2.0,
                // A metric with labels appears at its first event, which may depend on timing.
                DifferenceId::Metric { .. } if self.facts.is_empty() => 2.0,
                // If only one build rejects a request, all other fields differ too.
                DifferenceId::Response { field, .. } if field == "error" => 15.0,
                _ => 10.0,
            };
        };
        let excess = self
            .signal
            .excess(self.samples[NEW][0], self.samples[BASE][0]);
        match measurement.unit {
            Unit::Seconds | Unit::PerSecond if starved => excess / 2.0,
            // There are hundreds of metrics, and many count events that depend on timing.
            _ if matches!(self.id, DifferenceId::MetricValue(_)) => excess.min(2.0) / 2.0,
            _ => excess,
        }
    }

    fn value_in(&self, run: &Observation) -> Option<f64> {
        if self.kind() == DifferenceKind::Violation {
            let has_it =
                self.repetitions(run).next().is_some() || run.has_stalled && self.is_hang();
            return run.has_verdict().then_some(has_it.into());
        }
        let Some((difference, responses)) = self.response.as_deref() else {
            return run.value(&self.id);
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

    fn compare_values(&mut self, pair: &[Observation; 2]) -> PairResult {
        let [new, base] = pair;
        let values = [(new, base), (base, new)].map(|(run, other)| {
            self.value_in(run)
                .filter(|value| *value > 0.0 || !stops_before(run, other, self))
        });
        let threshold = self.threshold();
        let is_like_new = |value: f64| (value > threshold) == self.new_is_higher;
        let result = match values {
            [Some(new), Some(base)] if self.signal.tolerance().is_exceeded(new, base) => {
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
        result
    }

    fn compare_facts(&mut self, pair: &[Observation; 2]) -> PairResult {
        let repeats = |fact: &FactDifference| {
            [NEW, BASE]
                .into_iter()
                .all(|build| fact.build_of(&self.id, &pair[build]) == Some(build))
        };
        // The context must be chosen before the test starts.
        let tested = if self.test.is_some() {
            &self.facts[..1]
        } else {
            &self.facts
        };
        if !tested.iter().any(repeats) {
            return PairResult::Tie;
        }
        self.facts.retain(repeats);
        PairResult::Match
    }

    /// Records a fresh pair of runs. The test of a suspect that `is_pursued` counts its first repetition too.
    pub(crate) fn retest(
        &mut self,
        pair: &[Observation; 2],
        budget: &mut ErrorBudget,
        is_pursued: bool,
    ) {
        if self.id.is_missed_step() {
            self.matches += u32::from(self.compare_values(pair) == PairResult::Match);
            self.retests += 1;
            return;
        }
        if is_pursued && self.test.is_none() {
            self.test = Some(budget.start_safety_test());
        }
        let result = if !self.can_be_shown_by(pair) {
            PairResult::Tie
        } else if self.facts.is_empty() {
            self.compare_values(pair)
        } else {
            self.compare_facts(pair)
        };
        let other = &pair[if self.new_is_higher { BASE } else { NEW }];
        self.background.extend(
            other
                .violations()
                .filter(|id| !self.id.is_repeated_by(id))
                .cloned(),
        );
        self.retests += 1;
        self.matches += u32::from(result == PairResult::Match);
        match &mut self.test {
            Some(test) => test.record(result),
            None if result == PairResult::Match => {
                self.test = Some(budget.start_test(self.kind(), self.effect));
            }
            None => {}
        }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.test.as_ref().is_some_and(SequentialTest::is_confirmed)
    }

    /// How many retests are worth running at the same time.
    pub(crate) fn parallel_retests(&self) -> u32 {
        match &self.test {
            Some(test) if self.matches >= 2 || self.kind() <= DifferenceKind::Response => {
                test.matches_needed(self.matches + 3)
            }
            _ => 1,
        }
    }

    /// Whether this is probably a regression, although its test has not finished.
    pub(crate) fn is_probable_regression(&self) -> bool {
        self.effect == Effect::Worse && self.evidence() >= PROBABLE_EVIDENCE
    }

    fn evidence(&self) -> f64 {
        self.test.as_ref().map_or(1.0, SequentialTest::evidence)
    }

    /// Whether further retests are unlikely to confirm the suspected difference.
    pub(crate) fn is_dismissed(&self) -> bool {
        let is_too_rare = if self.kind() == DifferenceKind::Violation {
            let other_build = if self.new_is_higher { BASE } else { NEW };
            self.retests >= VIOLATION_PATIENCE * (self.matches + 1)
                || 2 * self.runs_with_event(other_build) > self.matches as usize + 1
        } else if self.facts.is_empty() {
            self.retests > 2 * self.matches
        } else {
            // A survey omits what it cannot observe in time, so a real difference may miss a pair.
            3 * self.retests > 4 * self.matches + 1
        };
        is_too_rare || self.evidence() < EVIDENCE_MIN || !self.has_retests_left()
    }

    pub(crate) fn has_retests_left(&self) -> bool {
        // However often a step misses its anchor, the build may only have moved its code. Retests merely rule out chance.
        if self.id.is_missed_step() {
            return self.retests < RECHECKS;
        }
        // Runs of the base build that stop before a violation cannot confirm it.
        let is_futile = self.kind() == DifferenceKind::Violation
            && self.retests >= VIOLATION_PATIENCE * self.samples[BASE].len() as u32;
        self.retests < PAIRS_MAX && !is_futile
    }

    pub(crate) fn runs_with_event(&self, build: usize) -> usize {
        let samples = self.samples[build].iter();
        samples.filter(|value| **value > 0.0).count()
    }

    /// The difference in one sentence.
    pub(crate) fn summary(&self) -> String {
        let text = self.signal.text.trim_end_matches('.');
        if let Some((fact, others)) = self.facts.split_first() {
            let others = (!others.is_empty())
                .then(|| format!(", and in {}", count(others.len(), "other case")));
            return format!(
                "{text} differs on {}{}.",
                fact.context,
                others.unwrap_or_default()
            );
        }
        let build = BUILD_NAMES[if self.new_is_higher { NEW } else { BASE }];
        let [new, base] = [NEW, BASE].map(|build| match &self.signal.measurement {
            Some(measurement) => measurement.unit.format(self.median(build)),
            None => String::new(),
        });
        match (&self.id, self.kind()) {
            (DifferenceId::Violation(failure), _) => {
                let guarantee = failure.guarantee.map_or("", Guarantee::name);
                let fault = if !self.id.is_violation_of(Guarantee::Limits) {
                    format!("violates {guarantee}")
                } else if failure.kind[0].starts_with("expectation") {
                    "fails an expectation".into()
                } else {
                    "breaks a limit".into()
                };
                let known = self.signal.known_bug.iter();
                let known = String::from_iter(known.map(|bug| format!(" It resembles {bug}.")));
                let loss = self
                    .signal
                    .origin
                    .window
                    .as_ref()
                    .and_then(|window| window.describe_loss());
                let loss = loss.map(|loss| format!(" {loss}")).unwrap_or_default();
                format!("The {build} build {fault}: {text}.{loss}{known}")
            }
            (DifferenceId::Metric { .. }, _) => {
                format!("Only the {build} build exports the metric {text}.")
            }
            (_, DifferenceKind::Violation | DifferenceKind::Response) => format!("{text}."),
            (_, DifferenceKind::Endpoint) => format!("{text} returns {new} instead of {base}."),
            (_, DifferenceKind::Failure) => format!("{text}. This happens on the {build} build."),
            (_, DifferenceKind::Measurement) => {
                let change = if self.new_is_higher { "rose" } else { "fell" };
                format!("{text} {change} from {base} to {new}.")
            }
            (_, DifferenceKind::Log) => format!("The {build} build logs an error: {text}."),
            (_, DifferenceKind::Behaviour) => format!("On the {build} build, {text}"),
        }
    }

    /// A build's value over all runs.
    pub(crate) fn describe_value(&self, build: usize) -> String {
        if let Some(fact) = self.facts.first() {
            return format!("{:.300}", fact.values[build].as_deref().unwrap_or("absent"));
        }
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
            (DifferenceKind::Behaviour, _) => "seen",
            _ => "failed",
        };
        format!("{event} in {} of {runs}", self.runs_with_event(build))
    }
}
