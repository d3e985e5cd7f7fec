//! Decides which violations of the new build rule out a pass, however rare they are.

use std::collections::BTreeSet;

use scenarios::plan::StorePin;

use crate::observation::{Observation, Signal};

/// The guarantees that depend on time limits, so that a single violation may be due to load.
const TIMED: [&str; 2] = ["violation:live", "violation:limits"];

/// What the base build is known to get wrong.
#[derive(Debug, Default)]
pub(crate) struct BaseViolations {
    /// The names of the known bugs of its release.
    bugs: BTreeSet<String>,
    /// The IDs of its violations that no known bug explains.
    unexplained: BTreeSet<String>,
    /// Each scenario with the IDs of its violations.
    by_scenario: BTreeSet<(String, String)>,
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
        for (id, signal) in &run.signals {
            if signal.guarantee.is_none() {
                continue;
            }
            self.by_scenario.insert((scenario.to_owned(), id.clone()));
            if let Some(bug) = &signal.known_bug {
                self.bugs.insert(bug.clone());
            } else {
                self.unexplained.insert(id.clone());
            }
        }
    }

    /// Whether this is a violation that the base build never had, and that none of its known bugs explains.
    pub(crate) fn is_new(&self, scenario: &str, id: &str, signal: &Signal) -> bool {
        signal.guarantee.is_some()
            && !self
                .by_scenario
                .contains(&(scenario.to_owned(), id.to_owned()))
            && !self.unexplained.contains(id)
            && signal
                .known_bug
                .as_ref()
                .is_none_or(|bug| !self.bugs.contains(bug))
    }

    /// Whether this is a new violation of a safety guarantee.
    pub(crate) fn rules_out_pass(&self, scenario: &str, id: &str, signal: &Signal) -> bool {
        self.is_new(scenario, id, signal) && !is_timed(id)
    }
}

/// Whether this is the ID of a violation that depends on a time limit.
pub(crate) fn is_timed(id: &str) -> bool {
    TIMED.iter().any(|guarantee| id.starts_with(guarantee))
}
