//! Decides which violations of the new build rule out a pass, however rare they are.

use std::collections::BTreeSet;

use reports::suite::comparison::DifferenceKind;
use scenarios::plan::StorePin;

use crate::id::DifferenceId;
use crate::observation::{Observation, Signal};

/// What the base build is known to get wrong.
#[derive(Debug, Default)]
pub(crate) struct BaseViolations {
    /// The names of the known bugs of its release.
    bugs: BTreeSet<String>,
    /// The IDs of its violations that no known bug explains.
    unexplained: BTreeSet<DifferenceId>,
    /// Each scenario with the IDs of its violations.
    by_scenario: BTreeSet<(String, DifferenceId)>,
}

impl BaseViolations {
    pub(crate) fn new(base: &StorePin) -> Self {
        let bugs = scenarios::bugs::of_store(base).into_iter();
        Self {
            bugs: bugs
                .flat_map(|(bug, _)| [bug.name(), bug.id.clone()])
                .collect(),
            ..Self::default()
        }
    }

    pub(crate) fn record(&mut self, scenario: &str, run: &Observation) {
        for id in run.violations() {
            self.by_scenario.insert((scenario.to_owned(), id.clone()));
            if let Some(bug) = &run.signals[id].known_bug {
                self.bugs.insert(bug.clone());
            } else {
                self.unexplained.insert(id.clone());
            }
        }
    }

    /// Whether this is a violation that the base build never had, and that none of its known bugs explains.
    pub(crate) fn is_new(&self, scenario: &str, id: &DifferenceId, signal: &Signal) -> bool {
        id.kind() == DifferenceKind::Violation
            && !self
                .by_scenario
                .contains(&(scenario.to_owned(), id.clone()))
            && !self.unexplained.contains(id)
            && signal
                .known_bug
                .as_ref()
                .is_none_or(|bug| !self.bugs.contains(bug))
    }

    /// Whether this is a new violation of a safety guarantee.
    pub(crate) fn rules_out_pass(
        &self,
        scenario: &str,
        id: &DifferenceId,
        signal: &Signal,
    ) -> bool {
        self.is_new(scenario, id, signal) && !id.is_timed()
    }
}
