//! Chooses the further scenarios that run, one at a time, while nothing has reached the change.
//!
//! A shard has an arbitrary part of the suite, so whether that part reaches the change is luck. Its detours include the
//! scenarios of the other shards. An unreachable change costs all detours, so they are few.

use std::collections::VecDeque;

use scenarios::Scenario;

use super::{Agenda, all_surveys};
use crate::compare::changes::Changes;
use crate::compare::trial::{Trial, Workload, planned_time};

/// The most built-in scenarios that run because they are related to the change.
const RELATED_MAX: usize = 8;
/// Stands for the code that most scenarios execute, which relates none of them to a change.
const ORDINARY: &str = "steady";

impl Agenda<'_> {
    /// The most promising detour that has not run.
    pub(crate) fn next_detour(&mut self, changes: &Changes) -> Option<Trial> {
        if self.detours.is_none() {
            self.detours = Some(self.list_detours(changes));
        }
        let detours = self.detours.as_mut()?;
        detours.retain(|trial| !changes.has_traced(&trial.label));
        let mut trial = detours.pop_front()?;
        trial.is_required = true;
        trial.is_probe = true;
        Some(trial)
    }

    fn list_detours(&self, changes: &Changes) -> VecDeque<Trial> {
        let seed = self.options.seed;
        let mut trials = VecDeque::new();
        for scenario in self.detour_scenarios(changes) {
            trials.push_back(Trial::new(Workload::Scenario(scenario.clone()), seed));
            trials.extend(self.flip_gates(scenario));
        }
        let related = changes.expected.variations();
        if let Ok(ordinary) = scenarios::find(ORDINARY)
            && let Some((varied, names)) = self.listed.variations.apply_only(&ordinary, &related)
        {
            let mut trial = Trial::new(Workload::Scenario(varied), seed);
            trial.label = format!("{ORDINARY} {}", names.join(" "));
            trial.variations = names;
            trials.push_back(trial);
        }
        trials
    }

    fn detour_scenarios(&self, changes: &Changes) -> Vec<&Scenario> {
        let options = self.options;
        let score = |scenario: &Scenario| changes.expected.score(&scenario.name);
        let mut scenarios: Vec<_> = options.optional.iter().collect();
        if options.generates_requests {
            scenarios.extend(all_surveys());
        }
        scenarios.sort_by_cached_key(|scenario| planned_time(scenario, options.seed));
        scenarios.sort_by(|left, right| score(right).total_cmp(&score(left)));
        // Nothing says what the user's scenarios execute, so each gets its turn.
        if !options.generates_requests {
            return scenarios;
        }
        let is_broad = |name: &str| name == ORDINARY || scenarios::SURVEYS.contains(&name);
        let ranked = scenarios.into_iter().enumerate();
        ranked
            .filter(|(rank, scenario)| {
                *rank < RELATED_MAX && score(scenario) > 0.0 || is_broad(&scenario.name)
            })
            .map(|(_, scenario)| scenario)
            .collect()
    }
}
