//! Repeats scenarios with the other values of the feature gates that only the new build has.

use checker::history::words::and;
use runner::campaign::Cell;
use scenarios::Scenario;

use super::Agenda;
use crate::compare::builds::NEW;
use crate::compare::trial::{Trial, Workload};

impl Agenda<'_> {
    /// The scenario with all new gates flipped that it allows. `None` if there are none.
    pub(super) fn flip_gates(&self, scenario: &Scenario) -> Option<Trial> {
        // A survey checks nothing without the base.
        if self.new_gates.is_empty() || scenarios::SURVEYS.contains(&scenario.name.as_str()) {
            return None;
        }
        let seed = self.options.seed;
        let cell = Cell::new(scenario, &self.subjects[NEW], seed, self.options.out);
        let flags = cell.applicable_gate_flags(&self.new_gates);
        (!flags.is_empty()).then(|| flipped_trial(scenario, seed, flags))
    }

    /// Requires each scenario once more, with this flag.
    #[cfg(test)]
    pub(crate) fn require_gate(&mut self, flag: &str) {
        for scenario in self.options.required {
            self.queue
                .push_back(flipped_trial(scenario, 1, vec![flag.to_owned()]));
        }
    }
}

fn flipped_trial(scenario: &Scenario, seed: u64, flags: Vec<String>) -> Trial {
    let mut trial = Trial::new(Workload::Scenario(scenario.clone()), seed);
    trial.label = format!("{} {}", scenario.name, flags.join(" "));
    trial.base_lacks = format!("it lacks {}", and(&flags)).into();
    trial.gates = flags;
    trial.is_required = true;
    trial.is_probe = true;
    trial
}
