//! Chooses the functions in which a run delays threads.

use std::collections::{BTreeSet, HashSet};

use failpoints::symbol::{Function, Symbols};
use scenarios::stream::Stream;

use super::{Changes, ETCD_MODULES, is_initializer};
use crate::suspect::NEW;

/// The most machine code that one run delays. More would dilute the budget, and exceed the step's limit of breakpoints.
const BYTES_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum DelayAim<'a> {
    Changed,
    /// Some races need the other goroutine to wait, in unchanged code.
    Neighbours,
    Functions(&'a [String]),
}

fn package(function: &str) -> &str {
    let path = function.split(['(', '[']).next().unwrap_or_default();
    let start = path.rfind('/').unwrap_or(0);
    path[start..]
        .find('.')
        .map_or(path, |dot| &path[..start + dot])
}

/// The functions' callers and callees, and then the others in their packages, which share their data.
fn neighbours<'a>(symbols: &'a Symbols, changed: &[Function<'a>]) -> [Vec<Function<'a>>; 2] {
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
    let others = symbols.functions().filter(|function| {
        packages.contains(package(function.name)) && !entries.contains(&function.entry)
    });
    [direct, others.collect()]
}

impl Changes {
    /// The names of the functions to delay, sampled by `seed` if they are many. Empty if there is nothing to aim at.
    pub(crate) fn functions_to_delay(&self, aim: DelayAim<'_>, seed: u64) -> Vec<String> {
        let (Some(symbols), true) = (&self.symbols, self.can_trace()) else {
            return Vec::new();
        };
        let changed: Vec<_> = self
            .watched
            .keys()
            .filter(|(build, _)| *build == NEW && self.is_patch())
            .filter_map(|(_, entry)| symbols[NEW].function_containing(*entry))
            .collect();
        let groups = match aim {
            DelayAim::Changed => changed
                .into_iter()
                .partition(|function| self.reached_by.contains_key(function.name))
                .into(),
            DelayAim::Neighbours => neighbours(&symbols[NEW], &changed),
            DelayAim::Functions(patterns) => [
                patterns
                    .iter()
                    .flat_map(|pattern| symbols[NEW].find_all(pattern))
                    .collect(),
                Vec::new(),
            ],
        };
        let mut stream = Stream::new(seed, "compare/delays");
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for mut group in groups {
            group.sort_by_cached_key(|_| stream.bits());
            for function in group {
                let size = function.end - function.entry;
                if bytes + size <= BYTES_MAX
                    && !is_initializer(function.name)
                    && names.insert(function.name)
                {
                    bytes += size;
                }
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
