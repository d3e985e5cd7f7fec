//! Samples the variations under which a scenario runs on both builds.

use std::collections::BTreeSet;

use scenarios::Scenario;
use scenarios::stream::Stream;
use scenarios::variation::{self, Variation};

/// The probabilities, in percent, of a variation that the scenario has had before and of one that it has not.
const USED_PERCENT: f64 = 15.0;
const UNUSED_PERCENT: f64 = 45.0;
/// The probability of keeping a variation that led close to the change.
const KEPT_PERCENT: f64 = 90.0;

pub(super) struct Variations {
    all: Vec<Variation>,
    /// The names of the scenarios and variations that were combined.
    used: BTreeSet<(String, String)>,
    stream: Stream,
}

impl Variations {
    pub(super) fn new(all: Vec<Variation>, seed: u64) -> Self {
        Self {
            all,
            used: BTreeSet::new(),
            stream: Stream::new(seed, "compare/variations"),
        }
    }

    /// Applies the supported variations with these names, and no others.
    pub(super) fn apply_only(
        &self,
        scenario: &Scenario,
        names: &[&str],
    ) -> Option<(Scenario, Vec<String>)> {
        let find = |name: &&str| self.all.iter().find(|variation| variation.name == *name);
        variation::apply(scenario, &Vec::from_iter(names.iter().filter_map(find)))
    }

    /// Applies a sample of the variations, which probably includes those named in `kept`. Returns their names too.
    pub(super) fn apply(
        &mut self,
        scenario: &Scenario,
        kept: &[String],
    ) -> Option<(Scenario, Vec<String>)> {
        let mut wanted = Vec::new();
        for variation in &self.all {
            let percent = if kept.contains(&variation.name) {
                KEPT_PERCENT
            } else if self
                .used
                .contains(&(scenario.name.clone(), variation.name.clone()))
            {
                USED_PERCENT
            } else {
                UNUSED_PERCENT
            };
            let rank = self.stream.below(100) as f64 / percent;
            wanted.extend((rank < 1.0).then_some((rank, variation)));
        }
        // Of two incompatible variations, the earlier one applies.
        wanted.sort_by(|left, right| left.0.total_cmp(&right.0));
        let wanted = Vec::from_iter(wanted.into_iter().map(|(_, variation)| variation));
        let (varied, names) = variation::apply(scenario, &wanted)?;
        self.used.extend(
            names
                .iter()
                .map(|name| (scenario.name.clone(), name.clone())),
        );
        Some((varied, names))
    }
}
