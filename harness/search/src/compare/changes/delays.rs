//! Chooses the functions in which a run delays threads.
//!
//! A race has two sides: the changed code, and the code of the requests that run against it. The second is learnt from
//! generated trials. It consists of the nearby functions that keep running during traffic, unlike those of the startup.
//!
//! Added delays last as long as the traffic, even past a `heal` step.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use failpoints::symbol::{Function, Symbols};
use scenarios::stream::Stream;

use super::{Changes, ETCD_MODULES, is_initializer};
use crate::compare::builds::NEW;
use crate::compare::reach::reach_key;

/// The most machine code that one run delays. More would dilute the budget, and exceed the step's limit of breakpoints.
const BYTES_MAX: u64 = 20_000;

/// A function serves requests if a run has counted this many of its calls.
const RECURRING_HITS: u64 = 10;
/// The most nearby functions whose calls are counted.
const NEIGHBOURS_MAX: usize = 900;

#[derive(Clone, Copy, Debug)]
pub(crate) enum DelayAim<'a> {
    Changed,
    /// Some races need the other goroutine to wait, in unchanged code.
    Opposing,
    Functions(&'a [String]),
}

fn package(function: &str) -> &str {
    let path = function.split(['(', '[']).next().unwrap_or_default();
    let start = path.rfind('/').unwrap_or(0);
    path[start..]
        .find('.')
        .map_or(path, |dot| &path[..start + dot])
}

fn parent(package: &str) -> &str {
    package.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The entries of the functions that may share data with the changed ones, each with a distance. It is 1 for callers and
/// callees, 2 within a package, and 4 between packages of one folder.
pub(super) fn neighbours<'a>(symbols: &'a Symbols, changed: &[Function<'a>]) -> BTreeMap<u64, u64> {
    let entries: HashSet<_> = changed.iter().map(|function| function.entry).collect();
    let packages: BTreeSet<_> = changed
        .iter()
        .map(|function| package(function.name))
        .collect();
    let is_own = |function: &Function<'_>| {
        function.name.starts_with(ETCD_MODULES) && !entries.contains(&function.entry)
    };
    let mut direct = symbols.callers(&entries, symbols.functions().filter(is_own));
    direct.extend(
        changed
            .iter()
            .flat_map(|function| symbols.callees(*function))
            .filter(is_own),
    );
    let direct: HashSet<_> = direct.iter().map(|function| function.entry).collect();
    let parents: BTreeSet<_> = packages.iter().map(|package| parent(package)).collect();
    let distance = |function: Function<'_>| {
        if direct.contains(&function.entry) {
            Some(1)
        } else if packages.contains(package(function.name)) {
            Some(2)
        } else {
            parents
                .contains(parent(package(function.name)))
                .then_some(4)
        }
    };
    let mut near: Vec<_> = symbols
        .functions()
        .filter(|function| is_own(function) && reach_key(function.name).is_some())
        .filter_map(|function| Some((function.entry, distance(function)?)))
        .collect();
    near.sort_by_key(|(_, distance)| *distance);
    near.into_iter().take(NEIGHBOURS_MAX).collect()
}

impl Changes {
    /// The entries of the neighbours that are not yet known to serve requests, each with the number of hits that shows it.
    pub(crate) fn unclassified_neighbours(&self) -> impl Iterator<Item = (u64, u64)> {
        let entries = self.neighbours.keys();
        let unknown = entries.filter(|entry| !self.opposing.contains(entry));
        unknown.map(|entry| (*entry, RECURRING_HITS))
    }

    /// `counts` are the hits of a run of the new build.
    pub(super) fn learn_opposing(&mut self, counts: &BTreeMap<u64, u64>) {
        let entries = self.neighbours.keys();
        self.opposing
            .extend(entries.filter(|entry| counts.get(entry) >= Some(&RECURRING_HITS)));
    }

    /// The names of the functions to delay, sampled by `seed` if they are many. Empty if there is nothing to aim at.
    pub(crate) fn functions_to_delay(&self, aim: DelayAim<'_>, seed: u64) -> Vec<String> {
        let (Some(symbols), true) = (&self.symbols, self.can_trace()) else {
            return Vec::new();
        };
        let symbols = &symbols[NEW];
        let at = |entry: &u64| symbols.function_containing(*entry);
        let mut functions: Vec<_> = match aim {
            DelayAim::Changed if !self.is_patch() => Vec::new(),
            DelayAim::Changed => {
                let own = self.watched.keys().filter(|(build, _)| *build == NEW);
                own.filter_map(|(_, entry)| at(entry)).collect()
            }
            DelayAim::Opposing => self.neighbours.keys().filter_map(at).collect(),
            DelayAim::Functions(patterns) => patterns
                .iter()
                .flat_map(|pattern| symbols.find_all(pattern))
                .collect(),
        };
        let mut stream = Stream::new(seed, "compare/delays");
        functions.sort_by_cached_key(|function| {
            let runs = self.reached_by.contains_key(function.name)
                || self.opposing.contains(&function.entry);
            let distance = self.neighbours.get(&function.entry).unwrap_or(&1);
            (!runs, distance * stream.below(1 << 32))
        });
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for function in functions {
            let size = function.end - function.entry;
            if bytes + size <= BYTES_MAX
                && !is_initializer(function.name)
                && names.insert(function.name)
            {
                bytes += size;
            }
        }
        // An added function has the code of modified or removed ones. Unless the base is delayed in those, a race that both
        // builds have would look new.
        if names.iter().any(|name| self.names.added.contains(*name)) {
            let packages: BTreeSet<_> = names.iter().map(|name| package(name)).collect();
            let replaced = self.names.modified.union(&self.names.removed);
            names.extend(
                replaced
                    .map(String::as_str)
                    .filter(|name| packages.contains(package(name))),
            );
        }
        names.into_iter().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_neighbour_is_counted_until_it_has_recurred_in_one_run() {
        let mut changes = Changes {
            neighbours: [(10, 1), (20, 2), (30, 4)].into(),
            ..Changes::default()
        };
        let counts = [(10, RECURRING_HITS - 1), (20, RECURRING_HITS), (99, 50)];
        for _ in 0..2 {
            changes.learn_opposing(&counts.into());
        }
        assert_eq!(changes.opposing, [20].into());
        let counted = changes.unclassified_neighbours().map(|(entry, _)| entry);
        assert_eq!(counted.collect::<Vec<_>>(), [10, 30]);
    }
}
