//! Chooses which trials (workloads with a seed) to run in search of differences.
//!
//! The *required* trials are the suite, the surveys, a few request sequences, the suite under new feature `gates`, and
//! `detours` if nothing else reaches the change. All others come from the `sources`, among
//! which one rule divides the time: the `listed` scenarios, and the `generated` trials, which `steering` aims at the change.
//!
//! The search draws on these workloads:
//!
//! - generated scenarios: as they are, with delayed threads in the changed functions or in the requests that race with
//!   them, or with crash states under either disk model;
//! - built-in scenarios and surveys, the closest to the change first, with other seeds and etcd settings;
//! - scenarios of overlapping requests, with and without delays in the changed functions;
//! - built-in scenarios that reach the change: with crash states, delays, a kill in a changed function, or a file
//!   operation that fails once with EIO if changed lines handle that error;
//! - generated requests, whose responses are compared exactly.
//!
//! The strict disk model is omitted if no changed function itself opens, renames or syncs a file. Otherwise a run first
//! records which writes the base build leaves unsynced at moments such as a rename or an acknowledgement. The new build
//! is then restarted from the states that lose a write which only it leaves unsynced.

mod detours;
mod gates;
mod generated;
mod listed;
mod steering;
mod variations;

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use runner::subject::Subject;
use scenarios::Scenario;
use scenarios::stream::Stream;

use self::generated::Generator;
use self::listed::Listed;
use self::variations::Variations;
use crate::compare::Options;
use crate::compare::builds::{BASE, NEW};
use crate::compare::changes::{Changes, Exposure};
use crate::compare::sources::{Source, Sources, Treatment};
use crate::compare::trial::{Trial, Workload, planned_time};

/// The minimum number of generated request sequences: if the builds differ by a patch, and if they are different
/// releases.
const REQUIRED_SEQUENCES: [u64; 2] = [2, 8];
const REPLACED_SEQUENCES_MAX: u32 = 8;
/// An optional scenario is skipped unless the time limit is this many times as long as its plan.
const RUNS_PER_SCENARIO: u32 = 6;
/// How many times a required scenario is retried if it could not be compared.
const RETRIES_MAX: u32 = 2;
/// Surveys touch everything briefly, so they are slightly relevant to any change.
const SURVEY_RELEVANCE: f64 = 0.1;

pub(crate) struct Agenda<'a> {
    options: &'a Options<'a>,
    subjects: &'a [Subject; 2],
    /// The required trials that have not started.
    queue: VecDeque<Trial>,
    /// Their number at the start.
    required: usize,
    /// The flags that flip the feature gates which only the new build has.
    new_gates: Vec<String>,
    /// `None` until the first is needed.
    detours: Option<VecDeque<Trial>>,
    retries: BTreeMap<String, u32>,
    replaced_sequences: u32,
    sources: Sources,
    listed: Listed<'a>,
    /// `None` if the user names the scenarios.
    generator: Option<Generator<'a>>,
    /// Why trials under the strict model were omitted.
    strict_gap: Option<&'static str>,
    /// Whether a run with crash states has executed a changed line. Until then, the strict model would add nothing.
    pub(crate) have_states_met_change: bool,
}

impl<'a> Agenda<'a> {
    pub(crate) fn new(
        options: &'a Options<'a>,
        subjects: &'a [Subject; 2],
        changes: &Changes,
    ) -> Self {
        // Scenarios that the user names get no variations.
        let (surveys, variations) = if options.generates_requests {
            (
                surveys(options),
                runner::subject::variations(&subjects.each_ref()),
            )
        } else {
            Default::default()
        };
        // The surveys alternate with the most relevant scenarios.
        let mut scenarios = rank(options, changes);
        for (index, survey) in surveys.iter().enumerate() {
            scenarios.insert(scenarios.len().min(2 * index), (survey, SURVEY_RELEVANCE));
        }
        let seed = shard_seed(options);
        let mut agenda = Self {
            options,
            subjects,
            queue: VecDeque::new(),
            required: 0,
            new_gates: runner::subject::new_gates(&subjects[NEW], &subjects[BASE]),
            detours: None,
            retries: BTreeMap::new(),
            replaced_sequences: 0,
            sources: Sources::default(),
            listed: Listed::new(&scenarios, Variations::new(variations.clone(), seed), seed),
            generator: options
                .generates_requests
                .then(|| Generator::new(subjects, variations, seed)),
            strict_gap: None,
            have_states_met_change: false,
        };
        agenda.queue_scenarios(&scenarios, changes);
        agenda.queue_exact_comparisons(&surveys, changes);
        agenda.required = agenda.queue.len();
        agenda
    }

    fn queue_scenarios(&mut self, ranked: &[(&Scenario, f64)], changes: &Changes) {
        let options = self.options;
        for sequence in options.sequences {
            self.require(Workload::Requests(sequence.clone()), options.seed);
        }
        let has_search = self.has_search();
        for (scenario, _) in ranked {
            if is_optional(options, scenario) {
                continue;
            }
            let mut trial = Trial::new(Workload::Scenario((*scenario).clone()), options.seed);
            trial.is_required = true;
            trial.is_probe = has_search && changes.is_fully_watched() && !trial.is_survey();
            self.queue.push_back(trial.clone());
            if trial.has_crash_states() && self.admit_strict_trial(changes) {
                trial.is_strict = true;
                self.queue.push_back(trial);
            }
            self.queue.extend(self.flip_gates(scenario));
        }
        for round in 1..options.runs {
            for scenario in options.required {
                self.require(
                    Workload::Scenario(scenario.clone()),
                    options.seed.wrapping_add(round),
                );
            }
        }
    }

    /// Requires some generated sequences, and the surveys under the variations that lead to the change.
    fn queue_exact_comparisons(&mut self, surveys: &[&Scenario], changes: &Changes) {
        let related = changes.expected.variations();
        for survey in surveys {
            if changes.is_patch()
                && let Some(varied) = self.listed.variations.apply_only(survey, &related)
            {
                let mut trial = self.listed.varied_trial(&survey.name, varied);
                trial.is_required = true;
                self.queue.push_front(trial);
            }
        }
        if let Some(generator) = &mut self.generator {
            for _ in 0..REQUIRED_SEQUENCES[usize::from(!changes.is_patch())] {
                let position = self.queue.len().min(2 * surveys.len());
                self.queue.insert(position, generator.sequence(true));
            }
        }
    }

    /// Returns whether the strict model can show a difference between the builds. Records the gap if not.
    fn admit_strict_trial(&mut self, changes: &Changes) -> bool {
        let [new, base] = self.subjects;
        self.strict_gap = if new.pin.kind != base.pin.kind {
            Some("the builds are different kinds of store")
        } else if self.has_search() && changes.has_same_syncs {
            Some("no changed function opens or syncs a file by a direct call")
        } else {
            None
        };
        self.strict_gap.is_none()
    }

    fn has_search(&self) -> bool {
        self.options.generates_requests && self.options.time.is_some()
    }

    /// `flipped` are the flags of the new gates under which a run was judged.
    pub(crate) fn not_checked(&self, flipped: &[String]) -> Vec<(String, String)> {
        let mut gaps = Vec::new();
        if let Some(why) = self.strict_gap {
            gaps.push(("crash states".to_owned(), format!("missing syncs ({why})")));
        }
        for flag in &self.new_gates {
            if !flipped.contains(flag) {
                let gap = format!("{flag} (no scenario ran with it)");
                gaps.push(("new feature gates".to_owned(), gap));
            }
        }
        gaps
    }

    fn require(&mut self, workload: Workload, seed: u64) {
        let mut trial = Trial::new(workload, seed);
        trial.is_required = true;
        self.queue.push_back(trial);
    }

    /// Runs a required scenario again with another seed, unless it has had all of its retries.
    pub(crate) fn retry(&mut self, trial: &Trial) {
        let retries = self.retries.entry(trial.name().to_owned()).or_default();
        if trial.is_required && !trial.is_strict && trial.gates.is_empty() && *retries < RETRIES_MAX
        {
            *retries += 1;
            self.require(trial.workload.clone(), trial.seed.wrapping_add(1));
        }
    }

    /// Runs a required scenario again to its end, since a crash that decides nothing has cut it short. A sequence cannot
    /// continue without its only member, so another one is generated.
    pub(crate) fn complete(&mut self, trial: &Trial) {
        if !trial.is_required || trial.outlasts_crashes {
            return;
        }
        if trial.sequence().is_none() {
            let mut whole = trial.clone();
            whole.outlasts_crashes = true;
            whole.source = None;
            self.queue.push_back(whole);
        } else if let Some(generator) = &mut self.generator
            && self.replaced_sequences < REPLACED_SEQUENCES_MAX
        {
            self.replaced_sequences += 1;
            self.queue.push_front(generator.sequence(true));
        }
    }

    pub(crate) fn exclude(&mut self, trial: &Trial) {
        if matches!(trial.workload, Workload::Scenario(_)) {
            self.listed.exclude(&trial.label);
        }
    }

    /// The share of the required trials that has started.
    pub(crate) fn required_progress(&self) -> f64 {
        1.0 - self.queue.len() as f64 / self.required.max(1) as f64
    }

    /// The planned time of the runs of the required trials that have not started.
    pub(crate) fn required_time(&self) -> Duration {
        let time = |trial: &Trial| trial.planned_time() * if trial.is_probe { 1 } else { 2 };
        self.queue.iter().map(time).sum()
    }

    pub(crate) fn next_required(&mut self) -> Option<Trial> {
        let trial = self.queue.pop_front()?;
        self.listed.count_use(trial.name());
        Some(trial)
    }

    /// A trial from the best source that has one. Unless it is required, its plan takes at most `time_left`.
    pub(crate) fn next(&mut self, changes: &Changes, time_left: Duration) -> Option<Trial> {
        self.sources.ranked().into_iter().find_map(|source| {
            let mut trial = self.trial_of(source, changes)?;
            if !trial.is_required && trial.planned_time() > time_left {
                return None;
            }
            trial.source = Some(source);
            self.sources.start(source);
            Some(trial)
        })
    }

    fn trial_of(&mut self, source: Source, changes: &Changes) -> Option<Trial> {
        let is_strict = source.treatment() == Treatment::MissingSyncs;
        let misses_change = changes.is_fully_watched() && !self.have_states_met_change;
        if is_strict && (misses_change || self.strict_gap.is_some()) {
            return None;
        }
        let mut trial = match source {
            Source::Listed(treatment) => {
                let has_cluster = self
                    .generator
                    .as_mut()
                    .map(|generator| generator.sample_aim().1);
                self.listed.trial(treatment, has_cluster, changes)?
            }
            Source::Generated(treatment) => {
                self.generator.as_mut()?.scenario(treatment, changes)?
            }
            Source::Requests => self.generator.as_mut()?.sequence(false),
        };
        if is_strict && !self.admit_strict_trial(changes) {
            return None;
        }
        trial.is_strict = is_strict;
        trial.is_probe = self.generator.is_some() && changes.is_fully_watched();
        // A scenario of the suite that is wanted now need not run again later.
        let is_same = |required: &Trial| {
            required.label == trial.label
                && required.is_strict == is_strict
                && source != Source::Requests
        };
        let position = self.queue.iter().position(is_same);
        Some(
            position
                .and_then(|index| self.queue.remove(index))
                .unwrap_or(trial),
        )
    }

    /// Records a run of the search that took this many processor seconds. `exposures` are given for the new build.
    pub(crate) fn record(&mut self, trial: &Trial, seconds: f64, exposures: Option<&[Exposure]>) {
        if let (Some(generator), Some(exposures)) = (&mut self.generator, exposures) {
            generator.record(trial, exposures, seconds);
        }
        let Some(source) = trial.source else {
            return;
        };
        self.sources.charge(source, seconds);
        if let Some(exposures) = exposures {
            self.sources.finish(source, &trial.features(), exposures);
        }
    }
}

fn is_optional(options: &Options<'_>, scenario: &Scenario) -> bool {
    options
        .optional
        .iter()
        .any(|other| std::ptr::eq(other, scenario))
}

/// Shards that share a seed must generate different requests and variations.
fn shard_seed(options: &Options<'_>) -> u64 {
    let shard = options.shard.map_or(0, |shard| shard.part as u64);
    options.seed.wrapping_add(shard << 22)
}

fn all_surveys() -> &'static [Scenario] {
    static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
        scenarios::SURVEYS
            .iter()
            .flat_map(|name| scenarios::find(name))
            .collect()
    });
    &ALL
}

/// The surveys that this shard runs.
fn surveys<'a>(options: &Options<'_>) -> Vec<&'a Scenario> {
    let own = all_surveys()
        .iter()
        .enumerate()
        .filter(|(index, _)| options.shard.is_none_or(|shard| shard.has(*index)));
    own.map(|(_, survey)| survey).collect()
}

/// Scales scores so that the highest is 1, unless all are 0.
fn normalize(scores: Vec<f64>) -> Vec<f64> {
    let highest = scores.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    scores.into_iter().map(|score| score / highest).collect()
}

/// The required scenarios and the optional ones that fit into the time, by relevance. Ties are in random order.
fn rank<'a>(options: &'a Options<'a>, changes: &Changes) -> Vec<(&'a Scenario, f64)> {
    let time = options.time.unwrap_or_default();
    let fits = |scenario: &&Scenario| {
        scenarios::workloads::is_workload(scenario)
            || scenarios::overlaps::is_overlap(scenario)
            || planned_time(scenario, options.seed) * RUNS_PER_SCENARIO < time
    };
    let mut scenarios = Vec::from_iter(options.required);
    scenarios.extend(options.optional.iter().filter(fits));
    let scores = normalize(
        scenarios
            .iter()
            .map(|scenario| changes.expected.score(&scenario.name))
            .collect(),
    );
    let mut stream = Stream::new(options.seed, "compare/order");
    let ranked = scenarios.into_iter().zip(scores).map(|(scenario, score)| {
        // Upgrades are slow, and may have to install another release first.
        let penalty = if scenario.releases.is_empty() {
            0.0
        } else {
            0.3
        };
        // The suite has the crash states of a defragmentation and of a join, but none of a member that falls behind.
        let complements_suite = scenario.name.starts_with("states-install");
        (
            score - penalty,
            (!complements_suite, stream.bits()),
            scenario,
        )
    });
    let mut ranked = Vec::from_iter(ranked);
    ranked.sort_by(|left, right| right.0.total_cmp(&left.0).then(left.1.cmp(&right.1)));
    let names = Vec::from_iter(ranked.iter().map(|(.., scenario)| &scenario.name));
    tracing::debug!(?names, "ranked the scenarios");
    ranked
        .into_iter()
        .map(|(score, _, scenario)| (scenario, score.max(0.0)))
        .collect()
}
