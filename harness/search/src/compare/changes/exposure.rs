//! Weighs what a run of the new build executed, by how close it is to the change.

use std::collections::{BTreeMap, BTreeSet};

use super::Changes;
use crate::compare::builds::NEW;

/// The weight of all changed lines together is 1. These are the weights of the branches that lead to unreached lines, of the
/// whole changed functions, and of a run as such. The last one leads the search while nothing is reached.
const GUARDS_WEIGHT: f64 = 0.3;
const FUNCTIONS_WEIGHT: f64 = 0.3;
const RUN_WEIGHT: f64 = 0.05;

/// The place that every run executes once.
const ANY_RUN: u64 = 0;

/// With more breakpoints on changed lines and function entries than this, their hits are not counted.
const COUNTED_MAX: usize = 300;

/// How often a run executed one place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exposure {
    /// An address in the new build.
    pub(crate) place: u64,
    pub(crate) weight: f64,
    pub(crate) count: u64,
}

impl Exposure {
    pub(crate) fn is_in_change(&self) -> bool {
        self.place != ANY_RUN
    }
}

fn in_new_build<'a>(breakpoints: impl IntoIterator<Item = &'a (usize, u64)>) -> BTreeSet<u64> {
    let own = breakpoints.into_iter().filter(|(build, _)| *build == NEW);
    own.map(|(_, address)| *address).collect()
}

impl Changes {
    /// The addresses of the new build at which a search counts hits, without a limit.
    pub(crate) fn counted_addresses(&self) -> BTreeMap<u64, u64> {
        let addresses = in_new_build(self.lines.blocks().chain(self.watched.keys()));
        if addresses.len() > COUNTED_MAX {
            return BTreeMap::new();
        }
        addresses
            .into_iter()
            .map(|address| (address, u64::MAX))
            .collect()
    }

    /// `counts` are the hits of a run of the new build, by address.
    pub(crate) fn exposures(&self, counts: &BTreeMap<u64, u64>) -> Vec<Exposure> {
        let groups = [
            (in_new_build(self.lines.blocks()), 1.0),
            (
                in_new_build(&self.lines.guards_of_unreached(&self.hits)),
                GUARDS_WEIGHT,
            ),
            (
                &in_new_build(self.watched.keys()) | &self.body,
                FUNCTIONS_WEIGHT,
            ),
        ];
        let of_run = Exposure {
            place: ANY_RUN,
            weight: RUN_WEIGHT,
            count: 1,
        };
        let of_places = counts.iter().filter_map(|(&place, &count)| {
            let groups = groups.iter().filter(|(places, _)| places.contains(&place));
            let weight = groups
                .map(|(places, weight)| weight / places.len() as f64)
                .reduce(f64::max)?;
            Some(Exposure {
                place,
                weight,
                count,
            })
        });
        of_places.chain([of_run]).collect()
    }
}
