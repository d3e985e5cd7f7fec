//! Learns how much each compared value varies without a change of the build.

use std::collections::{BTreeMap, BTreeSet};

use crate::compare::id::DifferenceId;
use crate::compare::observation::Observation;

#[derive(Debug, Default)]
pub(crate) struct Noise {
    /// The ID and context of each surveyed value that differed between two runs of the base build.
    unstable: BTreeSet<(DifferenceId, String)>,
    by_value: BTreeMap<DifferenceId, Record>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// The largest difference between two runs of the base build, as a multiple of the tolerance.
    spread: f64,
    /// The numbers of trials in which the new build's value was lower, and higher.
    sightings: [u32; 2],
    dismissals: u32,
}

/// The labels of a metric are likely to be equally noisy, so they share a record.
fn key(id: &DifferenceId) -> DifferenceId {
    match id {
        DifferenceId::Metric { name, .. } => DifferenceId::Metric {
            name: name.clone(),
            labels: String::new(),
        },
        _ => id.clone(),
    }
}

impl Noise {
    fn record(&mut self, id: &DifferenceId) -> &mut Record {
        self.by_value.entry(key(id)).or_default()
    }

    /// Learns from two runs of one trial on the base build.
    pub(crate) fn compare_base_runs(&mut self, first: &Observation, later: &Observation) {
        for (id, context) in first.differing_facts(later) {
            self.unstable.insert((id.clone(), context.to_owned()));
            self.record(id).spread = 1.0;
        }
        for (id, signal) in &first.signals {
            if let Some(value) = later.value(id) {
                let excess = signal.excess(signal.value, value);
                let record = self.record(id);
                record.spread = record.spread.max(excess);
            }
        }
    }

    pub(crate) fn is_stable(&self, id: &DifferenceId, context: &str) -> bool {
        !self.unstable.contains(&(id.clone(), context.to_owned()))
    }

    pub(crate) fn count_unstable(&self) -> usize {
        self.unstable.len()
    }

    pub(crate) fn add_sighting(&mut self, id: &DifferenceId, new_is_higher: bool) {
        self.record(id).sightings[usize::from(new_is_higher)] += 1;
    }

    pub(crate) fn add_dismissal(&mut self, id: &DifferenceId) {
        self.record(id).dismissals += 1;
    }

    /// How far a difference in this direction can be trusted. It is at least 1 if nothing speaks against it.
    pub(crate) fn credibility(&self, id: &DifferenceId, new_is_higher: bool) -> f64 {
        let record = self.by_value.get(&key(id)).copied().unwrap_or_default();
        let [agreeing, opposite] =
            [new_is_higher, !new_is_higher].map(|side| record.sightings[usize::from(side)]);
        // Noise in other scenarios must not rule out the retest of a large difference in one.
        let doubts = f64::from(opposite.min(2) + record.dismissals) + record.spread.sqrt().floor();
        f64::from(agreeing.clamp(1, 9)).sqrt() / (1.0 + doubts).powi(2)
    }
}
