//! Tracks the functions and lines that differ between the builds, and which of them the runs reach.
//!
//! The changes come from the machine code of the two binaries, so no source is needed, and stripped binaries work. A
//! new function counts wherever the compiler has inlined it. Go's standard library gets no breakpoints. Whole functions
//! are tracked instead of lines if too much differs, or if Go is older than 1.20. Without ptrace or an x86-64 Go binary
//! nothing is tracked, and the scenarios run in random order.
//!
//! A line's count is a lower bound: it counts at most once in 50 ms, and only once in a run whose measurements are
//! compared. `results.json` has the counts in `comparison.line_counts`, and the processor time of each source of trials
//! in `comparison.time_uses`.

mod delays;
mod edited;
mod error_paths;
mod exposure;
mod files;
mod hits;
mod lines;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use failpoints::symbol::{Function, FunctionChanges, Symbols, is_standard};
use reports::suite::comparison::record::LineCount;
use reports::suite::comparison::{ChangedFunctions, ChangedLines};
use runner::cluster::Reached;
use runner::subject::Subject;
use scenarios::plan::StoreKind;

pub(crate) use self::delays::DelayAim;
use self::edited::EditedFunctions;
pub(crate) use self::error_paths::ErrorFault;
pub(crate) use self::exposure::Exposure;
use self::hits::{Breakpoint, Hits};
use self::lines::LineChanges;
use crate::compare::builds::{BASE, NEW};
use crate::compare::reach::ExpectedReach;

/// Up to this many changed functions, the builds differ by a patch. With more, they are different releases.
const PATCH_MAX: usize = 200;
/// With more changed functions than this, only those in etcd's own modules get breakpoints.
const WATCHED_MAX: usize = 2_000;
/// With more line starts in the changed functions than this, only their entries get breakpoints.
const BODY_MAX: usize = 2_000;
const ETCD_MODULES: &str = "go.etcd.io/";
/// The weight of a changed function's entry in a workload's score, relative to a changed line.
const ENTRY_WEIGHT: f64 = 0.01;

/// The code that differs between the builds.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    symbols: Option<[Arc<Symbols>; 2]>,
    /// Why the comparison cannot focus on the changed functions, if it cannot.
    unaimed: Option<String>,
    names: FunctionChanges,
    /// The functions that get breakpoints, by entry address.
    watched: BTreeMap<Breakpoint, String>,
    lines: LineChanges,
    edited: EditedFunctions,
    hits: Hits,
    /// The start of every line of the changed functions in the new build.
    body: BTreeSet<u64>,
    /// The entries of nearby functions in the new build, with their distances.
    neighbours: BTreeMap<u64, u64>,
    /// The neighbours that serve requests.
    opposing: BTreeSet<u64>,
    /// Whether the change is a patch whose functions, and their callers, make no direct call that leads to file I/O.
    pub(crate) is_far_from_files: bool,
    /// Whether it is a patch whose functions neither open nor sync files themselves.
    pub(crate) has_same_syncs: bool,
    /// The workloads that have run with breakpoints.
    traced: BTreeSet<String>,
    /// The scenarios that reached each function in the new build.
    reached_by: BTreeMap<String, BTreeSet<String>>,
    pub(crate) expected: ExpectedReach,
}

/// Whether a function initialises a package, and so runs in every process, before any fault is armed.
fn is_initializer(function: &str) -> bool {
    let name = function.trim_end_matches(|char: char| char.is_ascii_digit() || char == '.');
    name.ends_with(".init") && !name.ends_with(").init")
}

/// The changed functions of one build that can get breakpoints.
fn watched_functions<'a>(symbols: &'a Symbols, names: &FunctionChanges) -> Vec<Function<'a>> {
    let lists = [&names.modified, &names.added, &names.removed];
    let is_changed =
        |function: &Function<'_>| lists.iter().any(|list| list.contains(function.name));
    let mut watched = Vec::from_iter(symbols.functions().filter(is_changed));
    watched.retain(|function| !is_standard(function.name));
    if watched.len() > WATCHED_MAX {
        watched.retain(|function| function.name.starts_with(ETCD_MODULES));
    }
    watched
}

impl Changes {
    pub(crate) fn between(builds: &[Subject; 2]) -> Self {
        let open = |build: &Subject| match build.pin.kind {
            StoreKind::Embedded => Err("the embedded store is not a Go program".to_owned()),
            _ => Symbols::open(&build.program.binary).map_err(|error| error.to_string()),
        };
        // Another store's own modules are unknown, so all count.
        let own_prefix = if builds[NEW].pin.kind == StoreKind::Etcd {
            ETCD_MODULES
        } else {
            ""
        };
        match builds.each_ref().map(open) {
            [Ok(new), Ok(base)] => Self::between_binaries([new, base], own_prefix),
            [Err(why), _] | [_, Err(why)] => Self {
                unaimed: Some(why),
                ..Self::default()
            },
        }
    }

    /// The names of the store's own functions start with `own_prefix`.
    fn between_binaries(binaries: [Symbols; 2], own_prefix: &str) -> Self {
        let symbols = binaries.each_ref();
        let names = symbols[NEW].changes_since(symbols[BASE]);
        let functions = symbols.map(|symbols| watched_functions(symbols, &names));
        let lines = LineChanges::between(symbols, &functions, &names).unwrap_or_default();
        let mut changes = Self {
            edited: EditedFunctions::among(&functions[NEW], own_prefix, &lines, symbols),
            lines,
            names,
            ..Self::default()
        };
        for build in std::iter::once(NEW).chain(changes.is_patch().then_some(BASE)) {
            let entries = functions[build].iter();
            changes.watched.extend(
                entries.map(|function| ((build, function.entry), function.name.to_owned())),
            );
        }
        let names = BTreeSet::from_iter(functions[NEW].iter().map(|function| function.name));
        changes.expected = ExpectedReach::of_functions(&names, symbols, changes.is_patch());
        if changes.is_patch() {
            changes.neighbours = delays::neighbours(symbols[NEW], &functions[NEW]);
        }
        if changes.is_fully_watched() {
            changes.is_far_from_files = [NEW, BASE]
                .into_iter()
                .all(|build| !files::is_near(symbols[build], &functions[build]));
            changes.has_same_syncs = [NEW, BASE]
                .into_iter()
                .all(|build| !files::decides_syncs(symbols[build], &functions[build]));
            let starts = symbols[NEW].line_starts(&functions[NEW]);
            if starts.len() <= BODY_MAX {
                changes.body = starts.iter().map(|start| start.address).collect();
            }
        }
        changes.symbols = Some(binaries.map(Arc::new));
        changes
    }

    pub(crate) fn can_trace(&self) -> bool {
        self.symbols.is_some() && self.unaimed.is_none()
    }

    /// The functions that differ, without their import paths.
    pub(crate) fn short_names(&self) -> BTreeSet<String> {
        [&self.names.modified, &self.names.added, &self.names.removed]
            .into_iter()
            .flatten()
            .filter_map(|name| name.rsplit('/').next())
            .map(str::to_owned)
            .collect()
    }

    /// A warning if the builds were compiled by different versions of Go.
    pub(crate) fn describe_compilers(&self) -> Option<String> {
        let [new, base] = self
            .symbols
            .as_ref()?
            .each_ref()
            .map(|symbols| symbols.go_version());
        let [new, base] = [new?, base?];
        (new != base).then(|| {
            format!(
                "The new build was compiled by {new}, and the base build by {base}. Most functions differ for that reason alone, \
                 so the search cannot aim at the change. Compile both with one version."
            )
        })
    }

    /// The functions that get breakpoints in the new build.
    fn watched_names(&self) -> BTreeSet<&String> {
        let watched = self.watched.iter().filter(|((build, _), _)| *build == NEW);
        watched.map(|(_, name)| name).collect()
    }

    /// Whether few enough functions changed to set a breakpoint on each of them in every run.
    pub(crate) fn is_patch(&self) -> bool {
        self.unaimed.is_none() && self.names.modified.len() + self.names.added.len() <= PATCH_MAX
    }

    /// Whether every changed function has a reliable breakpoint, so that a run without hits executed no changed code.
    pub(crate) fn is_fully_watched(&self) -> bool {
        let watched = self.watched_names();
        self.is_patch()
            && !watched.is_empty()
            && watched.len() == self.names.modified.len() + self.names.added.len()
            && !watched.iter().any(|name| is_initializer(name))
    }

    /// A build's symbol table, and the addresses that get a breakpoint in its next run.
    pub(crate) fn breakpoints(
        &self,
        build: usize,
        is_search: bool,
    ) -> Option<(Arc<Symbols>, Vec<u64>)> {
        let symbols = self.symbols.as_ref()?[build].clone();
        let is_wanted = |name: &String| self.is_patch() || !self.reached_by.contains_key(name);
        let watched = self.watched.iter().filter(|(_, name)| is_wanted(name));
        let mut breakpoints = self.lines.breakpoints(&self.hits);
        breakpoints.extend(watched.map(|(entry, _)| entry));
        if is_search {
            breakpoints.extend(self.body.iter().map(|address| (NEW, *address)));
        }
        breakpoints.retain(|(owner, _)| *owner == build);
        let addresses = Vec::from_iter(breakpoints.iter().map(|(_, address)| *address));
        (self.unaimed.is_none() && !addresses.is_empty()).then_some((symbols, addresses))
    }

    /// The addresses of a build whose breakpoints are set again after the start-up.
    pub(crate) fn addresses_to_recheck(&self, build: usize) -> BTreeSet<u64> {
        if build == NEW {
            self.edited.addresses_to_recheck()
        } else {
            BTreeSet::new()
        }
    }

    /// Records which breakpoints a run hit. If tracing fails before any was hit, it is turned off.
    pub(crate) fn record(
        &mut self,
        workload: &str,
        build: usize,
        reached: &Result<Reached, String>,
    ) {
        match reached {
            Ok(reached) => {
                self.traced.insert(workload.to_owned());
                if build == NEW {
                    self.learn_opposing(&reached.counts);
                    self.edited.record(reached);
                }
                for (address, count) in &reached.counts {
                    let breakpoint = (build, *address);
                    self.hits.insert(breakpoint, workload, *count);
                    if let (NEW, Some(name)) = (build, self.watched.get(&breakpoint)) {
                        let workloads = self.reached_by.entry(name.clone()).or_default();
                        workloads.insert(workload.to_owned());
                    }
                }
            }
            Err(why) if self.hits.is_empty() => {
                self.unaimed = Some(format!("members cannot be traced: {why}"));
            }
            Err(_) => {}
        }
    }

    /// Whether one of these addresses of the new build is in a changed line or, if no line is known, in a changed function.
    pub(crate) fn has_reached_change<'a>(
        &self,
        mut addresses: impl Iterator<Item = &'a u64>,
    ) -> bool {
        let blocks = BTreeSet::from_iter(self.lines.blocks().filter(|(build, _)| *build == NEW));
        addresses.any(|address| {
            blocks.is_empty() && !self.neighbours.contains_key(address)
                || blocks.contains(&(NEW, *address))
        })
    }

    /// Scores how close a workload comes to the change. Changed lines weigh most, then branches that lead to unreached
    /// lines, then function entries. Each weighs more if few other workloads reach it. `None` until the workload has run.
    pub(crate) fn reach_score(&self, workload: &str) -> Option<f64> {
        self.traced.get(workload)?;
        let entries = self
            .watched
            .keys()
            .map(|entry| self.hits.share(&[*entry], workload));
        Some(self.lines.score(&self.hits, workload) + ENTRY_WEIGHT * entries.sum::<f64>())
    }

    /// Faults that lead into the error paths of changed functions, the most promising first.
    pub(crate) fn error_faults(&self) -> Vec<ErrorFault> {
        self.lines.error_paths.faults(&self.hits)
    }

    /// Whether a workload has executed this changed function.
    pub(crate) fn has_reached(&self, workload: &str, function: &str) -> bool {
        let workloads = self.reached_by.get(function);
        workloads.is_some_and(|workloads| workloads.contains(workload))
    }

    /// Whether a workload has run with breakpoints.
    pub(crate) fn has_traced(&self, workload: &str) -> bool {
        self.traced.contains(workload)
    }

    /// Whether a workload is known to have executed no changed function so far.
    pub(crate) fn is_missed_by(&self, workload: &str) -> bool {
        let mut reaching = self.reached_by.values();
        self.is_fully_watched()
            && self.traced.contains(workload)
            && !reaching.any(|workloads| workloads.contains(workload))
    }

    /// How often each changed line ran, at least.
    pub(crate) fn line_counts(&self) -> Vec<LineCount> {
        self.lines.counts(&self.hits)
    }

    /// The changed lines. Empty if only functions are tracked, or members cannot be traced.
    pub(crate) fn lines(&self) -> Vec<ChangedLines> {
        if self.unaimed.is_some() {
            return Vec::new();
        }
        self.lines.report(&self.hits)
    }

    /// The changed functions that exist in both builds and were executed.
    pub(crate) fn fault_sites(&self) -> impl Iterator<Item = &String> {
        let reached = self.reached_by.keys();
        reached.filter(|name| self.names.modified.contains(*name) && !is_initializer(name))
    }

    pub(crate) fn report(&self) -> ChangedFunctions {
        let watched = self.watched_names();
        let mut report = ChangedFunctions {
            unaimed: self.unaimed.clone(),
            removed: self.names.removed.iter().cloned().collect(),
            ran_beyond_startup: self.edited.ran_beyond_startup,
            ..ChangedFunctions::default()
        };
        if self.unaimed.is_none() {
            report.never_ran = self.edited.never_ran();
        }
        let mut names = Vec::from_iter(self.names.modified.union(&self.names.added));
        names.sort_by_key(|name| !name.starts_with(ETCD_MODULES));
        for name in names {
            let list = if self.reached_by.contains_key(name) {
                &mut report.reached
            } else if watched.contains(name) && self.unaimed.is_none() {
                &mut report.not_reached
            } else {
                &mut report.not_watched
            };
            list.push(name.clone());
        }
        report
    }
}
