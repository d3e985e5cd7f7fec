//! Collects what the base build gets wrong on any plan. That orders the retests. Only its known bugs affect the `ledger`.

use std::collections::BTreeSet;

use checker::history::MissingSync;
use scenarios::plan::StorePin;

use crate::compare::id::DifferenceId;
use crate::compare::observation::{Observation, Signal};

/// What the base build is known to get wrong.
#[derive(Debug, Default)]
pub(crate) struct BaseViolations {
    /// The names of the known bugs of its release.
    bugs: BTreeSet<String>,
    seen: BTreeSet<DifferenceId>,
    pub(crate) missing_syncs: BTreeSet<MissingSync>,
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

    pub(crate) fn record(&mut self, run: &Observation) {
        self.missing_syncs.extend(run.missing_syncs.iter().cloned());
        for id in run.violations() {
            self.seen.insert(id.clone());
            self.bugs.extend(run.signals[id].known_bug.clone());
        }
    }

    /// Whether a violation matches a known bug of the base build.
    pub(crate) fn has_bug_of(&self, signal: &Signal) -> bool {
        signal
            .known_bug
            .as_ref()
            .is_some_and(|bug| self.bugs.contains(bug))
    }

    /// Whether the base build probably has this violation too.
    pub(crate) fn is_likely(&self, id: &DifferenceId, signal: &Signal) -> bool {
        self.has_bug_of(signal) || self.seen.iter().any(|own| id.is_repeated_by(own))
    }
}
