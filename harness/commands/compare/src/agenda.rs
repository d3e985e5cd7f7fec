//! Chooses which trials (workloads that run once on each build) to run in search of differences, the most promising
//! first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use runner::subject::Subject;
use scenarios::stream::Stream;
use scenarios::{Overrides, Scenario};

use crate::Options;
use crate::changes::Changes;
use crate::trial::{FunctionFault, REQUESTS, Trial, Workload};

/// In each cycle of this many trials, one sends generated requests and one injects a fault into a changed function.
/// The others run scenarios.
const CYCLE: u64 = 6;
/// The minimum number of generated request sequences: if the builds differ by a patch, and if they are different
/// releases.
const REQUIRED_SEQUENCES: [u64; 2] = [2, 8];
/// A scenario is skipped unless the time limit allows this many runs of it, the number needed to confirm a difference.
const RUNS_PER_SCENARIO: u32 = 10;
/// If the builds differ by a patch, each required scenario is preceded by up to this many optional ones that are more
/// relevant to the patch.
const RELEVANT_PER_REQUIRED: usize = 2;
/// How many times a required scenario is retried if it could not be compared.
const RETRIES_MAX: u32 = 2;

pub(crate) struct Agenda<'a> {
    options: &'a Options<'a>,
    subjects: &'a [Subject; 2],
    /// The scenarios to repeat while there is time, the most relevant first.
    scenarios: Vec<&'a Scenario>,
    queue: VecDeque<Trial>,
    /// The numbers of passes through the scenarios, of trials, of generated sequences and of function faults so far.
    round: u64,
    trials: u64,
    sequences: u64,
    function_faults: BTreeMap<String, usize>,
    retries: BTreeMap<String, u32>,
    /// The names of the workloads that cannot run.
    excluded: BTreeSet<String>,
}

impl<'a> Agenda<'a> {
    pub(crate) fn new(
        options: &'a Options<'a>,
        subjects: &'a [Subject; 2],
        changes: &Changes,
    ) -> Self {
        let mut agenda = Self {
            options,
            subjects,
            scenarios: rank(options, changes),
            queue: VecDeque::new(),
            round: options.runs,
            trials: 0,
            sequences: 0,
            function_faults: BTreeMap::new(),
            retries: BTreeMap::new(),
            excluded: BTreeSet::new(),
        };
        let is_required = |scenario: &&Scenario| {
            let mut required = options.required.iter();
            required.any(|other| std::ptr::eq(other, *scenario))
        };
        let ranked = agenda.scenarios.iter().copied();
        let ranked = ranked.map(|scenario| (scenario, is_required(&scenario)));
        let lead = if changes.is_fully_watched() {
            RELEVANT_PER_REQUIRED
        } else {
            0
        };
        let order = first_round(ranked, lead);
        for sequence in options.sequences {
            agenda.require(Workload::Requests(sequence.clone()), options.seed);
        }
        if options.generates_requests {
            for _ in 0..REQUIRED_SEQUENCES[usize::from(!changes.is_patch())] {
                let trial = agenda.generate_requests();
                agenda.require(trial.workload, trial.seed);
            }
        }
        for &(scenario, is_required) in &order {
            let mut trial = Trial::new(Workload::Scenario(scenario.clone()), options.seed);
            trial.is_required = is_required;
            trial.is_probe = !is_required && changes.is_fully_watched();
            agenda.queue.push_back(trial);
        }
        for round in 1..options.runs {
            for (scenario, _) in order.iter().filter(|(_, is_required)| *is_required) {
                let seed = options.seed.wrapping_add(round);
                agenda.require(Workload::Scenario((*scenario).clone()), seed);
            }
        }
        agenda
    }

    fn require(&mut self, workload: Workload, seed: u64) {
        let mut trial = Trial::new(workload, seed);
        trial.is_required = true;
        self.queue.push_back(trial);
    }

    /// Runs a required scenario again with another seed, unless it has had all of its retries.
    pub(crate) fn retry(&mut self, trial: &Trial) {
        let retries = self.retries.entry(trial.name().to_owned()).or_default();
        if trial.is_required && *retries < RETRIES_MAX {
            *retries += 1;
            self.require(trial.workload.clone(), trial.seed.wrapping_add(1));
        }
    }

    pub(crate) fn exclude(&mut self, name: &str) {
        self.excluded.insert(name.to_owned());
    }

    /// The next required trial.
    pub(crate) fn next_required(&mut self) -> Option<Trial> {
        let index = self.queue.iter().position(|trial| trial.is_required)?;
        self.queue.remove(index)
    }

    /// The next trial to run while the comparison has time left. `None` if nothing can run.
    pub(crate) fn next(&mut self, changes: &Changes) -> Option<Trial> {
        self.trials += 1;
        let is_first_round = self.round == self.options.runs;
        // The first round is the only one that tries new scenarios, so it spends less on function faults.
        let is_fault_due = if is_first_round {
            self.trials % (2 * CYCLE) == 2 * CYCLE - 1
        } else {
            self.trials % 2 == 1
        };
        if is_fault_due && let Some(trial) = self.function_fault(changes) {
            return Some(trial);
        }
        let generates = self.options.generates_requests && !self.excluded.contains(REQUESTS);
        if generates && self.trials.is_multiple_of(CYCLE) {
            let mut trial = self.generate_requests();
            trial.is_probe = changes.is_fully_watched();
            return Some(trial);
        }
        if self.queue.is_empty() {
            self.start_round(changes);
        }
        self.queue.pop_front()
    }

    /// Queues every scenario with a new seed. Scenarios come first if they execute changed functions that few other
    /// scenarios do.
    fn start_round(&mut self, changes: &Changes) {
        let seed = self.options.seed.wrapping_add(self.round);
        self.round += 1;
        self.scenarios
            .retain(|scenario| !self.excluded.contains(&scenario.name));
        let score = |scenario: &Scenario| changes.reach_score(&scenario.name);
        self.scenarios
            .sort_by(|left, right| score(right).total_cmp(&score(left)));
        let workloads = self
            .scenarios
            .iter()
            .copied()
            .cloned()
            .map(Workload::Scenario);
        self.queue
            .extend(workloads.map(|workload| Trial::new(workload, seed)));
    }

    fn generate_requests(&mut self) -> Trial {
        // Shards that share a seed must generate different requests.
        let shard = self.options.shard.map_or(0, |shard| shard.part as u64);
        let seed = self
            .options
            .seed
            .wrapping_add(self.sequences + (shard << 22));
        self.sequences += 1;
        let sequence = hunter::transcript::generate(seed, self.subjects.each_ref());
        Trial::new(Workload::Requests(sequence), seed)
    }

    /// Builds a trial that injects a fault into the changed function tested least so far, in a scenario that executes
    /// it.
    fn function_fault(&mut self, changes: &Changes) -> Option<Trial> {
        let count = |function: &String| self.function_faults.get(function).copied().unwrap_or(0);
        let sites = changes.fault_sites();
        let sites = sites.filter(|(_, names)| names.iter().any(|name| name != REQUESTS));
        let (function, names) = sites.min_by_key(|(function, _)| count(function))?;
        let number = count(function);
        self.function_faults.insert(function.clone(), number + 1);
        let scenarios = self.scenarios.iter();
        let scenarios = Vec::from_iter(scenarios.filter(|scenario| names.contains(&scenario.name)));
        let kinds = FunctionFault::ALL.len();
        let scenario = scenarios.get(number / kinds % scenarios.len().max(1))?;
        let scenario = FunctionFault::ALL[number % kinds].add_to(scenario, function)?;
        let seed = self.options.seed.wrapping_add(self.trials);
        Some(Trial::new(Workload::FunctionFault(scenario), seed))
    }
}

/// Orders the first pass through the scenarios. `ranked` lists them, the most relevant first, each with whether it is
/// required. At most `lead` optional scenarios run before a required one, and only if they are more relevant.
fn first_round<T>(ranked: impl Iterator<Item = (T, bool)>, lead: usize) -> Vec<(T, bool)> {
    let (mut order, mut waiting) = (Vec::new(), VecDeque::new());
    for entry @ (_, is_required) in ranked {
        if is_required {
            order.extend(waiting.drain(..lead.min(waiting.len())));
            order.push(entry);
        } else {
            waiting.push_back(entry);
        }
    }
    order.extend(waiting);
    order
}

/// The required scenarios and the optional ones that fit into the time, by relevance. Ties are in random order.
fn rank<'a>(options: &'a Options<'a>, changes: &Changes) -> Vec<&'a Scenario> {
    let time = options.time.unwrap_or_default();
    let fits = |scenario: &&Scenario| {
        let plan = scenarios::plan(scenario, options.seed, &Overrides::default());
        plan.is_ok_and(|plan| {
            Duration::from_millis(plan.traffic.time_ms) * RUNS_PER_SCENARIO <= time
        })
    };
    let mut scenarios = Vec::from_iter(options.required);
    scenarios.extend(options.optional.iter().filter(fits));
    let scores = changes.vocabulary.scores(&scenarios);
    let mut stream = Stream::new(options.seed, "compare/order");
    let ranked = scenarios.into_iter().zip(scores).map(|(scenario, score)| {
        // Upgrades are slow, and may have to install another release first.
        let penalty = if scenario.releases.is_empty() {
            0.0
        } else {
            1.0
        };
        (score - penalty, stream.bits(), scenario)
    });
    let mut ranked = Vec::from_iter(ranked);
    ranked.sort_by(|left, right| right.0.total_cmp(&left.0).then(left.1.cmp(&right.1)));
    let ranked = Vec::from_iter(ranked.into_iter().map(|(.., scenario)| scenario));
    let names = Vec::from_iter(ranked.iter().map(|scenario| &scenario.name));
    tracing::debug!(?names, "ranked the scenarios");
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_required_scenario_waits_only_for_a_few_more_relevant_ones() {
        // Capitals are required.
        let order = |ranked: &str, lead| {
            let ranked = ranked.chars().map(|name| (name, name.is_uppercase()));
            String::from_iter(first_round(ranked, lead).iter().map(|(name, _)| name))
        };
        assert_eq!(order("AbcdEfG", 2), "AbcEdfG");
        assert_eq!(order("abcdeF", 2), "abFcde");
        assert_eq!(order("aBcD", 0), "BDac");
    }
}
