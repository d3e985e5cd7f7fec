//! Derives trials from the listed scenarios: the built-in ones and the surveys, or those that the user names.
//!
//! A scenario is the more promising the closer it came to the changed lines, the more relevant `reach` expects it to be, and
//! the less it was used.

use std::collections::BTreeMap;

use scenarios::Scenario;
use scenarios::overlaps::is_overlap;
use scenarios::stream::Stream;

use super::variations::Variations;
use crate::compare::changes::{Changes, DelayAim};
use crate::compare::function_fault::{add_delays, add_kill, add_step};
use crate::compare::sources::Treatment;
use crate::compare::trial::{GENERATED, Trial, Workload};

/// In how many scenarios a failed call is tried.
const ERROR_FAULT_ATTEMPTS: usize = 3;
/// The number of varied trials whose closeness is recorded separately from their scenario's.
const CANDIDATES_MAX: usize = 500;

/// A scenario with variations, from which trials can be derived.
struct Candidate<'a> {
    scenario: &'a Scenario,
    variations: Vec<String>,
    /// The relevance of the scenario, from 0 to 1.
    relevance: f64,
    has_crash_states: bool,
    has_cluster: bool,
    is_overlap: bool,
    /// Orders equally promising candidates.
    rank: usize,
}

pub(super) struct Listed<'a> {
    /// By the label under which their reach is recorded.
    candidates: BTreeMap<String, Candidate<'a>>,
    pub(super) variations: Variations,
    /// How many trials each scenario, changed function and failed call has had.
    uses: BTreeMap<String, usize>,
    seeds: Stream,
}

impl<'a> Listed<'a> {
    /// Each scenario comes with its relevance.
    pub(super) fn new(
        scenarios: &[(&'a Scenario, f64)],
        variations: Variations,
        seed: u64,
    ) -> Self {
        let candidates = scenarios
            .iter()
            .enumerate()
            .map(|(rank, &(scenario, relevance))| {
                let trial = Trial::new(Workload::Scenario(scenario.clone()), seed);
                let candidate = Candidate {
                    scenario,
                    variations: Vec::new(),
                    relevance,
                    has_crash_states: trial.has_crash_states(),
                    has_cluster: trial.has_cluster(),
                    is_overlap: is_overlap(scenario),
                    rank,
                };
                (scenario.name.clone(), candidate)
            });
        Self {
            candidates: candidates.collect(),
            variations,
            uses: BTreeMap::new(),
            seeds: Stream::new(seed, "compare/listed"),
        }
    }

    pub(super) fn exclude(&mut self, label: &str) {
        self.candidates.remove(label);
    }

    fn uses(&self, name: &str) -> usize {
        self.uses.get(name).copied().unwrap_or(0)
    }

    /// Counts a use, and returns the number of earlier ones.
    pub(super) fn count_use(&mut self, name: &str) -> usize {
        let earlier = self.uses(name);
        self.uses.insert(name.to_owned(), earlier + 1);
        earlier
    }

    /// The labels of the wanted candidates, the most promising first.
    fn by_promise(
        &self,
        changes: &Changes,
        is_wanted: impl Fn(&str, &Candidate<'_>) -> bool,
    ) -> Vec<String> {
        let mut scored: Vec<_> = self
            .candidates
            .iter()
            .filter(|(label, candidate)| is_wanted(label, candidate))
            .map(|(label, candidate)| (label, candidate, changes.reach_score(label)))
            .collect();
        let measured: Vec<_> = scored.iter().filter_map(|(.., score)| *score).collect();
        let best = measured.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
        // A candidate that has not run is expected to come a little closer than the average.
        let expected = (best + measured.iter().sum::<f64>()) / (1 + measured.len()) as f64;
        let promise = |(_, candidate, score): &(&String, &Candidate<'_>, Option<f64>)| {
            let closeness = score.unwrap_or(expected) / best;
            let uses = self.uses(&candidate.scenario.name) as f64;
            // Of two equally relevant scenarios of overlapping requests, the one with a single member is cheaper and denser.
            let cost = if candidate.has_cluster && candidate.is_overlap {
                1.5
            } else {
                1.0
            };
            (0.02 + closeness.powi(2)) * (0.2 + candidate.relevance) / (1.0 + uses) / cost
        };
        scored.sort_by_key(|(_, candidate, _)| candidate.rank);
        scored.sort_by(|left, right| promise(right).total_cmp(&promise(left)));
        scored
            .into_iter()
            .map(|(label, ..)| label.clone())
            .collect()
    }

    /// `None` if no scenario suits the treatment. `has_cluster` chooses among the scenarios that exist in both sizes.
    pub(super) fn trial(
        &mut self,
        treatment: Treatment,
        has_cluster: Option<bool>,
        changes: &Changes,
    ) -> Option<Trial> {
        match treatment {
            Treatment::Compared | Treatment::CrashStates | Treatment::MissingSyncs => {
                self.most_promising(treatment, changes)
            }
            Treatment::Plain => self.overlap(has_cluster, changes),
            Treatment::DelayChanged | Treatment::DelayOpposing | Treatment::Kill => {
                self.function_fault(treatment, changes)
            }
            Treatment::FailedCall => self.error_fault(changes),
        }
    }

    /// A scenario first runs as it is written. Later trials vary it, and keep the variations that brought it closer.
    fn most_promising(&mut self, treatment: Treatment, changes: &Changes) -> Option<Trial> {
        let has_crash_states = treatment.has_crash_states();
        let labels = self.by_promise(changes, |_, candidate| {
            candidate.has_crash_states == has_crash_states && !candidate.is_overlap
        });
        let label = labels.first()?;
        let scenario = self.candidates[label].scenario;
        if self.count_use(&scenario.name) == 0 || has_crash_states {
            return Some(Trial::new(
                Workload::Scenario(scenario.clone()),
                self.seeds.bits(),
            ));
        }
        let kept = if changes.reach_score(label) > changes.reach_score(&scenario.name) {
            self.candidates[label].variations.as_slice()
        } else {
            &[]
        };
        let varied = self.variations.apply(scenario, kept);
        Some(self.varied_trial(
            label,
            varied.unwrap_or_else(|| (scenario.clone(), Vec::new())),
        ))
    }

    /// A scenario of overlapping requests. It first runs with delays in the changed functions, and then, since those can hide a
    /// race, without them.
    fn overlap(&mut self, has_cluster: Option<bool>, changes: &Changes) -> Option<Trial> {
        let is_hard_to_reach = changes.is_missed_by(GENERATED);
        let labels = self.by_promise(changes, |_, candidate| {
            candidate.is_overlap
                && if is_hard_to_reach {
                    candidate.relevance > 0.0
                } else {
                    has_cluster.is_none_or(|wanted| wanted == candidate.has_cluster)
                }
        });
        let scenario = self.candidates[labels.first()?].scenario;
        let seed = self.seeds.bits();
        let functions = changes.functions_to_delay(DelayAim::Changed, seed);
        let is_delayed = self.count_use(&scenario.name).is_multiple_of(2);
        let workload = match add_delays(scenario, &functions) {
            Some(delayed) if is_delayed => Workload::FunctionFault(delayed),
            _ => Workload::Scenario(scenario.clone()),
        };
        Some(Trial::new(workload, seed))
    }

    /// A trial of a variation of the candidate with this label. It becomes a candidate too.
    pub(super) fn varied_trial(&mut self, label: &str, varied: (Scenario, Vec<String>)) -> Trial {
        let (scenario, variations) = varied;
        let mut trial = Trial::new(Workload::Scenario(scenario), self.seeds.bits());
        trial.variations.clone_from(&variations);
        if !variations.is_empty() && self.candidates.len() < CANDIDATES_MAX {
            trial.label = format!("{} #{}", trial.name(), trial.seed);
            let candidate = Candidate {
                variations,
                ..self.candidates[label]
            };
            self.candidates.insert(trial.label.clone(), candidate);
        }
        trial
    }

    /// The scenarios that execute a function as they are written, the most promising first. Surveys are left out,
    /// because they have no traffic that would reveal the harm of a fault, and so are the long scenarios with crash states.
    fn scenarios_reaching(&self, changes: &Changes, function: &str) -> Vec<&'a Scenario> {
        let labels = self.by_promise(changes, |label, candidate| {
            changes.has_reached(label, function)
                && candidate.variations.is_empty()
                && !candidate.has_crash_states
                && !scenarios::SURVEYS.contains(&label)
        });
        labels
            .iter()
            .map(|label| self.candidates[label].scenario)
            .collect()
    }

    fn error_fault(&mut self, changes: &Changes) -> Option<Trial> {
        let fault = changes.error_faults().into_iter().filter(|fault| {
            self.uses(&fault.id) < ERROR_FAULT_ATTEMPTS
                && !self.scenarios_reaching(changes, &fault.function).is_empty()
        });
        let fault = fault.min_by_key(|fault| self.uses(&fault.id))?;
        let scenarios = self.scenarios_reaching(changes, &fault.function);
        let scenario = scenarios[self.count_use(&fault.id) % scenarios.len()];
        let scenario = add_step(scenario, "fail", &fault.title, fault.step)?;
        Some(Trial::new(
            Workload::ErrorFault(scenario),
            self.seeds.bits(),
        ))
    }

    /// Delays threads or kills a member, in a scenario that reaches the changed function that has had this least. Generated
    /// trials are denser, so they get the delays of the functions that they reach.
    fn function_fault(&mut self, treatment: Treatment, changes: &Changes) -> Option<Trial> {
        let key = |function: &str| format!("{treatment:?} {function}");
        let function = changes
            .fault_sites()
            .filter(|function| {
                treatment == Treatment::Kill || !changes.has_reached(GENERATED, function)
            })
            .filter(|function| !self.scenarios_reaching(changes, function).is_empty())
            .min_by_key(|function| self.uses(&key(function)))?;
        let number = self.count_use(&key(function));
        let scenarios = self.scenarios_reaching(changes, function);
        // Each scenario gets two trials in a row.
        let scenario = scenarios[number / 2 % scenarios.len()];
        let seed = self.seeds.bits();
        let scenario = match treatment.delay_aim() {
            Some(aim) => add_delays(scenario, &changes.functions_to_delay(aim, seed)),
            None => add_kill(scenario, function, ["return", "entry"][number % 2]),
        }?;
        Some(Trial::new(Workload::FunctionFault(scenario), seed))
    }
}
