//! Chooses which trials (workloads that run once on each build) to run in search of differences, the most promising
//! first.
//!
//! Scenarios are ordered by how well they reach the changed functions (see `reach`). If only a variation reaches one,
//! the surveys also run under it. In the first pass, a scenario outside the suite that reaches no changed function is
//! not run on the base build. The closest trials are repeated with other seeds and variations.
//!
//! Crash states and overlapping requests each get about 40 % of the time that the suite leaves, and less if they reach
//! few lines of the changed functions. A fifth of the crash states are aimed at the file operations of those functions.

mod searches;
mod variations;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use runner::subject::Subject;
use scenarios::Scenario;
use scenarios::stream::Stream;

use self::searches::{BASE_WEIGHT, KINDS, Search};
use self::variations::Variations;
use crate::Options;
use crate::changes::{Changes, DelayAim};
use crate::function_fault::{self, add_delays, add_kill};
use crate::trial::{REQUESTS, Trial, Workload, planned_time};

/// A way to choose a trial.
#[derive(Clone, Copy)]
enum Strategy {
    /// The most relevant scenario that has not run in this round.
    Ranked,
    /// A variation of a trial that came close to the changed lines.
    Closest,
    /// A survey of member states under a new configuration.
    Survey,
    /// A failed call that leads to a changed error path.
    ErrorFault,
    /// Delays or a kill in a changed function.
    FunctionFault,
    Requests,
}

/// The order in which strategies take turns. One that has nothing to run is skipped.
const CYCLE: [Strategy; 21] = {
    use Strategy::{Closest, ErrorFault, FunctionFault, Ranked, Requests, Survey};
    [
        Ranked,
        Ranked,
        Ranked,
        Ranked,
        Closest,
        Closest,
        Ranked,
        ErrorFault,
        Closest,
        FunctionFault,
        Ranked,
        Ranked,
        Survey,
        ErrorFault,
        Closest,
        Ranked,
        Survey,
        Ranked,
        Closest,
        Requests,
        FunctionFault,
    ]
};

/// The faults that a changed function gets in turn, before the next scenario is used.
const FUNCTION_FAULTS: [FunctionFaultKind; 4] = [
    FunctionFaultKind::Delay,
    FunctionFaultKind::KillAtReturn,
    FunctionFaultKind::DelayNeighbours,
    FunctionFaultKind::KillAtEntry,
];

#[derive(Clone, Copy)]
enum FunctionFaultKind {
    Delay,
    DelayNeighbours,
    KillAtEntry,
    KillAtReturn,
}

/// The minimum number of generated request sequences: if the builds differ by a patch, and if they are different
/// releases.
const REQUIRED_SEQUENCES: [u64; 2] = [2, 8];
/// An optional scenario is skipped unless the time limit is this many times as long as its plan.
const RUNS_PER_SCENARIO: u32 = 6;
/// How many times a required scenario is retried if it could not be compared.
const RETRIES_MAX: u32 = 2;
/// Surveys touch everything briefly, so they are slightly relevant to any change.
const SURVEY_RELEVANCE: f64 = 0.1;
/// How many of the most promising failed calls are tried at first. Each cycle adds one.
const ERROR_FAULTS_MIN: usize = 2;
/// In how many scenarios a failed call is tried.
const ERROR_FAULT_ATTEMPTS: usize = 3;
/// The share of the time that the strategies get beside the searches, if all are equally relevant.
const STRATEGIES_SHARE: f64 = 0.2;
/// The part of its planned time for which a strategy's trial occupies two processors.
const STRATEGY_LOAD: f64 = 0.4;
/// The number of varied trials whose closeness is recorded separately from their scenario's.
const CANDIDATES_MAX: usize = 500;

/// A scenario and variations that have run, and from which further trials can be derived.
struct Candidate<'a> {
    scenario: &'a Scenario,
    variations: Vec<String>,
    /// The relevance of the scenario, from 0 to 1.
    relevance: f64,
}

pub(crate) struct Agenda<'a> {
    options: &'a Options<'a>,
    subjects: &'a [Subject; 2],
    /// The scenarios to repeat while there is time, each with its relevance, the most relevant first.
    scenarios: Vec<(&'a Scenario, f64)>,
    surveys: VecDeque<&'a Scenario>,
    searches: [Search<'a>; KINDS.len()],
    /// The seconds that the strategies' trials have had.
    spent: f64,
    variations: Variations,
    /// The candidates by the label under which their reach is recorded.
    candidates: BTreeMap<String, Candidate<'a>>,
    queue: VecDeque<Trial>,
    /// The number of required trials at the start.
    required: usize,
    /// The numbers of passes through the scenarios, of turns in [`CYCLE`] and of generated sequences so far.
    round: u64,
    turns: usize,
    sequences: u64,
    /// How many trials were derived from each scenario, changed function and failed call.
    uses: BTreeMap<String, usize>,
    retries: BTreeMap<String, u32>,
    /// The names of the workloads that cannot run.
    excluded: BTreeSet<String>,
    has_omitted_strict_trial: bool,
}

impl<'a> Agenda<'a> {
    pub(crate) fn new(
        options: &'a Options<'a>,
        subjects: &'a [Subject; 2],
        changes: &Changes,
    ) -> Self {
        // Scenarios that the user names run as they are written.
        let (surveys, variations) = if options.generates_requests {
            (
                surveys(options),
                runner::subject::variations(&subjects.each_ref()),
            )
        } else {
            Default::default()
        };
        let mut scenarios = rank(options, changes);
        let searches = KINDS.each_ref().map(|kind| Search::new(kind, &scenarios));
        scenarios.retain(|(scenario, _)| !is_searched(scenario) || !is_optional(options, scenario));
        let mut agenda = Self {
            options,
            subjects,
            scenarios,
            searches,
            spent: 0.0,
            surveys,
            variations: Variations::new(variations, shard_seed(options)),
            candidates: BTreeMap::new(),
            queue: VecDeque::new(),
            required: 0,
            round: options.runs,
            turns: 0,
            sequences: 0,
            uses: BTreeMap::new(),
            retries: BTreeMap::new(),
            excluded: BTreeSet::new(),
            has_omitted_strict_trial: false,
        };
        agenda.queue_first_round(changes);
        agenda.required = agenda.count_required();
        agenda
    }

    fn queue_first_round(&mut self, changes: &Changes) {
        let options = self.options;
        for sequence in options.sequences {
            self.require(Workload::Requests(sequence.clone()), options.seed);
        }
        // The surveys alternate with the most relevant scenarios.
        let mut order = self.scenarios.clone();
        for (index, survey) in self.surveys.iter().enumerate() {
            order.insert(order.len().min(2 * index), (survey, SURVEY_RELEVANCE));
        }
        for (scenario, relevance) in order {
            let mut trial = Trial::new(Workload::Scenario(scenario.clone()), options.seed);
            trial.is_required = !is_optional(options, scenario);
            trial.is_probe = !trial.is_required && changes.is_fully_watched();
            self.candidates.insert(
                trial.label.clone(),
                Candidate {
                    scenario,
                    variations: Vec::new(),
                    relevance,
                },
            );
            self.queue.push_back(trial.clone());
            if trial.is_required && trial.has_crash_states() && self.admit_strict_trial() {
                trial.is_strict = true;
                self.queue.push_back(trial);
            }
        }
        let related = changes.expected.variations();
        for survey in self.surveys.clone() {
            let varied = self.variations.apply_only(survey, &related);
            if let Some(varied) = varied.filter(|_| changes.is_patch()) {
                let mut trial = self.varied_trial(survey, SURVEY_RELEVANCE, varied);
                trial.is_required = true;
                self.queue.push_front(trial);
            }
        }
        if options.generates_requests {
            for _ in 0..REQUIRED_SEQUENCES[usize::from(!changes.is_patch())] {
                let mut trial = self.generate_requests();
                trial.is_required = true;
                self.queue
                    .insert(self.queue.len().min(2 * self.surveys.len()), trial);
            }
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

    /// Returns whether the strict model, which depends on the kind of store, treats both builds alike. Records the gap if not.
    fn admit_strict_trial(&mut self) -> bool {
        let [new, base] = self.subjects;
        self.has_omitted_strict_trial = new.pin.kind != base.pin.kind;
        !self.has_omitted_strict_trial
    }

    pub(crate) fn not_checked(&self) -> Option<(String, String)> {
        let gap = "missing syncs (the builds are different kinds of store)";
        self.has_omitted_strict_trial
            .then(|| ("crash states".to_owned(), gap.to_owned()))
    }

    fn require(&mut self, workload: Workload, seed: u64) {
        let mut trial = Trial::new(workload, seed);
        trial.is_required = true;
        self.queue.push_back(trial);
    }

    /// Runs a required scenario again with another seed, unless it has had all of its retries.
    pub(crate) fn retry(&mut self, trial: &Trial) {
        let retries = self.retries.entry(trial.name().to_owned()).or_default();
        if trial.is_required && !trial.is_strict && *retries < RETRIES_MAX {
            *retries += 1;
            self.require(trial.workload.clone(), trial.seed.wrapping_add(1));
        }
    }

    pub(crate) fn exclude(&mut self, trial: &Trial) {
        if trial.has_added_fault() {
            return;
        }
        self.candidates.remove(&trial.label);
        if trial.variations.is_empty() {
            self.excluded.insert(trial.name().to_owned());
            self.surveys.retain(|survey| survey.name != trial.name());
            for search in &mut self.searches {
                search.exclude(trial.name());
            }
        }
    }

    fn count_required(&self) -> usize {
        self.queue.iter().filter(|trial| trial.is_required).count()
    }

    /// The share of the required trials that has started.
    pub(crate) fn required_progress(&self) -> f64 {
        1.0 - self.count_required() as f64 / self.required.max(1) as f64
    }

    /// The planned time of both builds' runs of the required trials that have not started.
    pub(crate) fn required_time(&self) -> Duration {
        self.queue
            .iter()
            .filter(|trial| trial.is_required)
            .map(|trial| 2 * trial.planned_time())
            .sum()
    }

    pub(crate) fn next_required(&mut self) -> Option<Trial> {
        let index = self.queue.iter().position(|trial| trial.is_required)?;
        self.queue.remove(index)
    }

    /// The next trial that is required, or whose plan takes at most `time_left`. It comes from the search, or from the
    /// strategies, whichever has had the least of its share.
    pub(crate) fn next(&mut self, changes: &Changes, time_left: Duration) -> Option<Trial> {
        let relevance = self
            .scenarios
            .iter()
            .map(|(_, relevance)| *relevance)
            .fold(0.0, f64::max);
        let usage = |source: &Option<usize>| match source {
            Some(search) => self.searches[*search].usage(changes),
            None => self.spent / (STRATEGIES_SHARE * (BASE_WEIGHT + relevance)),
        };
        let mut sources: Vec<_> = (0..KINDS.len()).map(Some).chain([None]).collect();
        sources.sort_by(|left, right| usage(left).total_cmp(&usage(right)));
        sources.into_iter().find_map(|source| match source {
            Some(search) => {
                let mut trial =
                    self.searches[search].next(changes, shard_seed(self.options), time_left)?;
                trial.is_strict = trial.is_strict && self.admit_strict_trial();
                Some(trial)
            }
            None => self.next_of_strategies(changes, time_left),
        })
    }

    fn next_of_strategies(&mut self, changes: &Changes, time_left: Duration) -> Option<Trial> {
        let trial = (0..CYCLE.len()).find_map(|_| {
            let strategy = CYCLE[self.turns % CYCLE.len()];
            self.turns += 1;
            let trial = self.choose(strategy, changes)?;
            (trial.is_required || trial.planned_time() <= time_left).then_some(trial)
        })?;
        self.spent += STRATEGY_LOAD * trial.planned_time().as_secs_f64();
        Some(trial)
    }

    fn choose(&mut self, strategy: Strategy, changes: &Changes) -> Option<Trial> {
        match strategy {
            Strategy::Ranked => {
                if self.queue.is_empty() {
                    self.start_round(changes);
                }
                self.queue.pop_front()
            }
            Strategy::Closest => {
                let label = self.by_promise(changes, |_| true).into_iter().next()?;
                let Candidate {
                    scenario,
                    variations,
                    relevance,
                } = &self.candidates[&label];
                let (scenario, relevance) = (*scenario, *relevance);
                let have_helped = changes.reach_score(&label) > changes.reach_score(&scenario.name);
                let kept = if have_helped {
                    variations.clone()
                } else {
                    Vec::new()
                };
                Some(self.vary(scenario, relevance, &kept))
            }
            Strategy::Survey => {
                let survey = *self.surveys.front()?;
                self.surveys.rotate_left(1);
                Some(self.vary(survey, SURVEY_RELEVANCE, &[]))
                    .filter(|trial| !trial.variations.is_empty())
            }
            Strategy::ErrorFault => self.error_fault(changes),
            Strategy::FunctionFault => self.function_fault(changes),
            Strategy::Requests
                if self.options.generates_requests && !self.excluded.contains(REQUESTS) =>
            {
                let mut trial = self.generate_requests();
                trial.is_probe = changes.is_fully_watched();
                Some(trial)
            }
            Strategy::Requests => None,
        }
    }

    fn uses(&self, name: &str) -> usize {
        self.uses.get(name).copied().unwrap_or(0)
    }

    /// Counts a use, and returns the number of earlier ones.
    fn count_use(&mut self, name: &str) -> usize {
        self.uses
            .insert(name.to_owned(), self.uses(name) + 1)
            .unwrap_or(0)
    }

    fn fresh_seed(&self) -> u64 {
        shard_seed(self.options).wrapping_add(self.turns as u64)
    }

    /// The labels of the wanted candidates, starting with those that came closest to the changed lines, are relevant,
    /// and were rarely used.
    fn by_promise(&self, changes: &Changes, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let wanted = Vec::from_iter(self.candidates.iter().filter(|(label, _)| is_wanted(label)));
        let closeness = normalize(
            wanted
                .iter()
                .map(|(label, _)| changes.reach_score(label))
                .collect(),
        );
        let mut scored = Vec::from_iter(wanted.into_iter().zip(closeness).map(
            |((label, candidate), closeness)| {
                let uses = self.uses(&candidate.scenario.name) as f64;
                (
                    (0.02 + closeness.powi(2)) * (0.2 + candidate.relevance) / (1.0 + uses),
                    label,
                )
            },
        ));
        scored.sort_by(|left, right| right.0.total_cmp(&left.0));
        scored.into_iter().map(|(_, label)| label.clone()).collect()
    }

    /// A trial of the scenario with a new seed and, if any apply, with variations.
    fn vary(&mut self, scenario: &'a Scenario, relevance: f64, kept: &[String]) -> Trial {
        self.count_use(&scenario.name);
        let varied = self.variations.apply(scenario, kept);
        self.varied_trial(
            scenario,
            relevance,
            varied.unwrap_or_else(|| (scenario.clone(), Vec::new())),
        )
    }

    fn varied_trial(
        &mut self,
        scenario: &'a Scenario,
        relevance: f64,
        (varied, variations): (Scenario, Vec<String>),
    ) -> Trial {
        let mut trial = Trial::new(Workload::Scenario(varied), self.fresh_seed());
        trial.variations.clone_from(&variations);
        if !variations.is_empty() && self.candidates.len() < CANDIDATES_MAX {
            trial.label = format!("{} #{}", scenario.name, self.turns);
            self.candidates.insert(
                trial.label.clone(),
                Candidate {
                    scenario,
                    variations,
                    relevance,
                },
            );
        }
        trial
    }

    /// Queues every scenario with a new seed, the closest first.
    fn start_round(&mut self, changes: &Changes) {
        let seed = self.options.seed.wrapping_add(self.round);
        self.round += 1;
        self.scenarios
            .retain(|(scenario, _)| !self.excluded.contains(&scenario.name));
        let score = |scenario: &Scenario| changes.reach_score(&scenario.name);
        self.scenarios
            .sort_by(|left, right| score(right.0).total_cmp(&score(left.0)));
        let workloads = self
            .scenarios
            .iter()
            .map(|(scenario, _)| Workload::Scenario((*scenario).clone()));
        self.queue
            .extend(workloads.map(|workload| Trial::new(workload, seed)));
    }

    fn generate_requests(&mut self) -> Trial {
        let seed = shard_seed(self.options).wrapping_add(self.sequences);
        self.sequences += 1;
        let sequence = hunter::transcript::generate(seed, self.subjects.each_ref());
        Trial::new(Workload::Requests(sequence), seed)
    }

    /// The scenarios that execute a function as they are written, the most promising first. Surveys are left out,
    /// because they have no traffic that would reveal the harm of a fault.
    fn scenarios_reaching(&self, changes: &Changes, function: &str) -> Vec<&'a Scenario> {
        let reaching = changes.workloads_reaching(function);
        let labels = self.by_promise(changes, |label| {
            reaching.contains(&label) && !scenarios::SURVEYS.contains(&label)
        });
        let candidates = labels.iter().map(|label| &self.candidates[label]);
        let plain = candidates.filter(|candidate| candidate.variations.is_empty());
        plain.map(|candidate| candidate.scenario).collect()
    }

    fn error_fault(&mut self, changes: &Changes) -> Option<Trial> {
        let faults = changes
            .error_faults()
            .into_iter()
            .take(ERROR_FAULTS_MIN + self.turns / CYCLE.len());
        let usable = faults.filter(|fault| {
            self.uses(&fault.id) < ERROR_FAULT_ATTEMPTS
                && !self.scenarios_reaching(changes, &fault.function).is_empty()
        });
        let fault = usable.min_by_key(|fault| self.uses(&fault.id))?;
        let scenarios = self.scenarios_reaching(changes, &fault.function);
        let scenario = scenarios[self.count_use(&fault.id) % scenarios.len()];
        let scenario = function_fault::add_step(scenario, "fail", &fault.title, fault.step)?;
        Some(Trial::new(
            Workload::ErrorFault(scenario),
            self.fresh_seed(),
        ))
    }

    /// Delays threads or kills a member, in a scenario that reaches the changed function tested least so far.
    fn function_fault(&mut self, changes: &Changes) -> Option<Trial> {
        let functions = changes.fault_sites().map(|(function, _)| function);
        let function = functions.min_by_key(|function| self.uses(function))?;
        let number = self.count_use(function);
        let scenarios = self.scenarios_reaching(changes, function);
        let scenario = scenarios.get(number / FUNCTION_FAULTS.len() % scenarios.len().max(1))?;
        let delay = |aim| {
            add_delays(
                scenario,
                &changes.functions_to_delay(aim, self.fresh_seed()),
            )
        };
        let scenario = match FUNCTION_FAULTS[number % FUNCTION_FAULTS.len()] {
            FunctionFaultKind::Delay => delay(DelayAim::Functions(std::slice::from_ref(function))),
            FunctionFaultKind::KillAtReturn => add_kill(scenario, function, "return"),
            FunctionFaultKind::DelayNeighbours => delay(DelayAim::Neighbours),
            FunctionFaultKind::KillAtEntry => add_kill(scenario, function, "entry"),
        }?;
        Some(Trial::new(
            Workload::FunctionFault(scenario),
            self.fresh_seed(),
        ))
    }
}

fn is_searched(scenario: &Scenario) -> bool {
    KINDS.iter().any(|kind| (kind.has)(scenario))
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

/// The surveys that this shard runs.
fn surveys<'a>(options: &Options<'_>) -> VecDeque<&'a Scenario> {
    static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
        scenarios::SURVEYS
            .iter()
            .flat_map(|name| scenarios::find(name))
            .collect()
    });
    let own = ALL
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
        is_searched(scenario) || planned_time(scenario, options.seed) * RUNS_PER_SCENARIO < time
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
        (score - penalty, stream.bits(), scenario)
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
