//! Records which workloads hit each breakpoint, and how often.

use std::collections::{BTreeMap, BTreeSet};

/// The index of a build, and an address in its binary.
pub(super) type Breakpoint = (usize, u64);

#[derive(Debug, Default)]
pub(super) struct Hits(BTreeMap<Breakpoint, BTreeMap<String, u64>>);

impl Hits {
    pub(super) fn insert(&mut self, breakpoint: Breakpoint, workload: &str, count: u64) {
        *self
            .0
            .entry(breakpoint)
            .or_default()
            .entry(workload.to_owned())
            .or_default() += count;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains_any(&self, breakpoints: &[Breakpoint]) -> bool {
        breakpoints
            .iter()
            .any(|breakpoint| self.0.contains_key(breakpoint))
    }

    /// The most hits that any of the breakpoints had.
    pub(super) fn count(&self, breakpoints: &[Breakpoint]) -> u64 {
        let counts = breakpoints
            .iter()
            .filter_map(|breakpoint| self.0.get(breakpoint));
        counts
            .map(|counts| counts.values().sum())
            .max()
            .unwrap_or(0)
    }

    /// One divided by the number of workloads that hit any of the breakpoints, or zero if `workload` hit none.
    pub(super) fn share(&self, breakpoints: &[Breakpoint], workload: &str) -> f64 {
        let workloads = breakpoints
            .iter()
            .filter_map(|breakpoint| self.0.get(breakpoint));
        let workloads = BTreeSet::from_iter(workloads.flat_map(BTreeMap::keys).map(String::as_str));
        if workloads.contains(workload) {
            1.0 / workloads.len() as f64
        } else {
            0.0
        }
    }
}
