//! Orders a suite's cells (pairs of a scenario and a store) and assigns them to shards.
//!
//! Each machine computes the split on its own, so it depends only on the scenarios and the number of stores: not on the
//! seed, the order of the scenarios on the command line, or what the machine can run.

use std::cmp::Reverse;

use scenarios::{Overrides, Scenario};

use crate::campaign::shard::Shard;

/// Scenarios that take much longer than their traffic: they wait for etcd's own timers, or have many steps.
const LONG: [&str; 13] = [
    "downgrade",
    "flipped-bit",
    "corrupt-alarm",
    "endurance",
    "watch-progress",
    "force-new-learner",
    "lease-checkpoints",
    "kubernetes-scale",
    "long-log",
    "upgrade",
    "upgrade-log",
    "upgrade-replace",
    scenarios::recovery::NAME,
];

/// The seed of the plans from which durations are estimated.
const ESTIMATE_SEED: u64 = 0;

/// Pairs every scenario with the index of every store. The longest scenarios come first, so that none runs alone at the
/// end. Those that fixed bugs add to `smoke` come last.
pub(crate) fn order(
    scenarios: &[Scenario],
    stores: usize,
) -> Result<Vec<(&Scenario, usize)>, scenarios::Error> {
    let mut timed = Vec::new();
    for scenario in scenarios {
        let plan = scenarios::plan(scenario, ESTIMATE_SEED, &Overrides::default())?;
        let is_long = LONG.contains(&scenario.name.as_str());
        let is_added = scenarios::smoke::is_added(&scenario.name);
        timed.push((
            (is_added, Reverse((is_long, plan.traffic.time_ms))),
            scenario,
        ));
    }
    timed.sort_by_key(|&(rank, scenario)| (rank, &scenario.name, &scenario.title));
    let on_each_store = |(_, scenario)| (0..stores).map(move |store| (scenario, store));
    Ok(timed.into_iter().flat_map(on_each_store).collect())
}

/// Selects this shard's share of the scenario-and-store pairs, which must be sorted by [`order`].
pub(crate) fn take<T>(cells: Vec<T>, shard: Option<Shard>) -> Vec<T> {
    let cells = cells.into_iter().enumerate();
    let own = cells.filter(|(index, _)| shard.is_none_or(|shard| shard.has(*index)));
    own.map(|(_, cell)| cell).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cell_is_on_one_shard_whatever_the_order_of_the_arguments() {
        let mut library = scenarios::library().to_vec();
        for (stores, parts) in [(1, 2), (2, 5)] {
            let mut taken = Vec::new();
            for part in 1..=parts {
                library.reverse();
                library.rotate_left(part);
                let cells = take(
                    order(&library, stores).unwrap(),
                    Some(Shard { part, parts }),
                );
                taken.extend(
                    cells
                        .iter()
                        .map(|(scenario, store)| (scenario.name.clone(), *store)),
                );
            }
            assert_eq!(taken.len(), library.len() * stores);
            taken.sort();
            taken.dedup();
            assert_eq!(taken.len(), library.len() * stores);
        }
    }
}
