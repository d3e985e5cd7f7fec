//! Tracks whether the runs have executed the functions that the change has edited.
//!
//! These are fewer than the functions whose machine code differs. A dependency has many functions that the store never
//! calls, and a new field or method shifts offsets in functions that nobody has edited.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use failpoints::symbol::{Function, Symbols};
use reports::suite::comparison::SizedFunction;
use runner::cluster::Reached;

use super::lines::LineChanges;
use crate::compare::builds::NEW;

#[derive(Debug, Default)]
struct EditedFunction {
    bytes: u64,
    /// Its entry and its changed lines in the new build, wherever they were inlined.
    addresses: BTreeSet<u64>,
    has_run: bool,
}

/// The store's own functions that have a changed line or, if no line is known, whose code differs.
#[derive(Debug, Default)]
pub(super) struct EditedFunctions {
    by_name: BTreeMap<String, EditedFunction>,
    pub(super) ran_beyond_startup: bool,
}

impl EditedFunctions {
    /// `changed` are functions of the new build. The names of the store's own start with `own_prefix`.
    pub(super) fn among(
        changed: &[Function<'_>],
        own_prefix: &str,
        lines: &LineChanges,
        symbols: [&Symbols; 2],
    ) -> Self {
        let mut blocks = BTreeMap::<&str, BTreeSet<u64>>::new();
        for (source, &(build, address)) in lines.blocks_by_function() {
            if !source.starts_with(own_prefix) {
                continue;
            }
            let container = symbols[build].function_containing(address);
            for name in std::iter::once(source).chain(container.map(|function| function.name)) {
                let addresses = blocks.entry(name).or_default();
                addresses.extend((build == NEW).then_some(address));
            }
        }
        let knows_lines = lines.blocks().next().is_some();
        let mut edited = Self::default();
        for function in changed {
            let own_blocks = blocks.get(function.name);
            if !function.name.starts_with(own_prefix) || knows_lines && own_blocks.is_none() {
                continue;
            }
            let entry = edited.by_name.entry(function.name.to_owned()).or_default();
            entry.bytes = entry.bytes.max(function.end - function.entry);
            entry.addresses.insert(function.entry);
            entry.addresses.extend(own_blocks.into_iter().flatten());
        }
        edited
    }

    /// Records a run of the new build.
    pub(super) fn record(&mut self, reached: &Reached) {
        for function in self.by_name.values_mut() {
            for address in &function.addresses {
                function.has_run |= reached.counts.contains_key(address);
                self.ran_beyond_startup |= reached.ran_beyond_startup(*address);
            }
        }
    }

    /// The addresses at which a run must tell start-up code from other code. One hit beyond the start-up settles that.
    pub(super) fn addresses_to_recheck(&self) -> BTreeSet<u64> {
        if self.ran_beyond_startup {
            return BTreeSet::new();
        }
        let functions = self.by_name.values();
        functions
            .flat_map(|function| &function.addresses)
            .copied()
            .collect()
    }

    /// The largest come first.
    pub(super) fn never_ran(&self) -> Vec<SizedFunction> {
        let mut functions: Vec<_> = self
            .by_name
            .iter()
            .filter(|(_, function)| !function.has_run)
            .map(|(name, function)| SizedFunction {
                name: name.clone(),
                bytes: function.bytes,
            })
            .collect();
        functions.sort_by_key(|function| Reverse(function.bytes));
        functions
    }
}

#[cfg(test)]
impl super::Changes {
    /// A change of these functions, each with its entry. That is also its size.
    pub(crate) fn of_edits(functions: &[(&str, u64)]) -> Self {
        let mut changes = Self::default();
        for &(name, entry) in functions {
            let function = EditedFunction {
                bytes: entry,
                addresses: [entry].into(),
                has_run: false,
            };
            changes.edited.by_name.insert(name.to_owned(), function);
        }
        changes
    }
}
