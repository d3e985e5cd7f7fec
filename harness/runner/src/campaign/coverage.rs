//! Aggregates Go code coverage by package, function and scenario.
//!
//! The measured scenarios do not reach this code:
//!
//! - the gRPC proxy, the gateway, discovery, v2 requests and configuration files;
//! - the code for a member that can verify auth tokens but not sign them, because all members get the same flags;
//! - the handling of more than 512 slow watches;
//! - upgrades and downgrades, because only one release is instrumented;
//! - operating system errors, panics for impossible states, and debug strings.
//!
//! The other measure of coverage is `scenarios/skipped.sh`. On etcd 3.6.17, it can skip these functions without a
//! violation:
//!
//! - `treeIndex.Compact`: a compaction then deletes revisions that it should keep. The member crashes if a client reads
//!   one of them, but not every run has such a read.
//! - `WAL.Save`: the member recovers the Raft log from its peers.
//! - `commitTo` and `maybeCommit`: writes wait until the function is no longer skipped, and no response is wrong.
//! - `BackendQuota.Available`: no member raises the alarm that the scenario waits for, so the run is inconclusive.
//!
//! These functions go unnoticed too, and are not in `scenarios/skipped.txt`:
//!
//! - `store.scheduleCompaction`, `backend.defrag` and `WAL.cut`: skipping them only wastes space.
//! - `batchTxBuffered.unsafeCommit` and `WAL.saveState`: the member recovers the unsaved state from the Raft log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::{Duration, SystemTime};

use install::Block;
use reports::coverage::{Coverage, Function, MAJOR, Package, Scenario};

/// Functions that are linked into etcd 3.7.4 but that a member never calls, by package. Most are only called by tests: in a
/// program that looks up methods by name, Go's linker keeps every exported method and its callees.
const UNREACHABLE: &[(&str, &[&str])] = &[
    (
        "storage/mvcc",
        &[
            "(*treeIndex).Equal",
            "(*keyIndex).equal",
            "generation.equal",
            "(*keyIndex).String",
            "(*generation).String",
            "(*writeView).Put",
            "(*writeView).DeleteRange",
            "(*txnReadWrite).Put",
            "(*txnReadWrite).DeleteRange",
        ],
    ),
    // Only for Windows and CIFS, which cannot rename a directory that contains a locked file.
    ("storage/wal", &["(*WAL).renameWALUnlock"]),
    ("lease", &["(*Lease).SetLeaseItem"]),
    (
        "etcdserver",
        &[
            "(*EtcdServer).CutPeer",
            "(*EtcdServer).MendPeer",
            "(*EtcdServer).PauseSending",
            "(*EtcdServer).ResumeSending",
            "(*raftNode).pauseSending",
            "(*raftNode).resumeSending",
        ],
    ),
];

fn is_unreachable(package: &str, function: &str) -> bool {
    let of_package = UNREACHABLE.iter().find(|(name, _)| *name == package);
    of_package.is_some_and(|(_, functions)| functions.contains(&function))
}

/// Functions by file, line and name, each with whether it is linked into the binary.
type Functions<'a> = BTreeMap<(&'a str, u32, &'a str), (Function, bool)>;

pub struct Tally {
    scenarios: Vec<Scenario>,
    /// The full names of the functions in the binary.
    linked: HashSet<String>,
    /// Each block by file and position, with the indexes of the scenarios that executed it.
    blocks: BTreeMap<(String, String), (Block, BTreeSet<usize>)>,
}

impl Tally {
    pub fn new(scenarios: &[scenarios::Scenario], linked: HashSet<String>) -> Self {
        let scenarios = scenarios.iter().map(|scenario| Scenario {
            name: scenario.name.clone(),
            title: scenario.title.clone(),
            runs: 0,
            reached: 0,
            alone: 0,
            why: None,
        });
        Self {
            scenarios: scenarios.collect(),
            linked,
            blocks: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, scenario: usize, blocks: &[Block]) {
        self.scenarios[scenario].runs += 1;
        self.scenarios[scenario].why = None;
        // Skip gauntlet's own wrapper around etcd's main function.
        let theirs = |block: &&Block| block.file.starts_with("go.etcd.io/");
        for block in blocks.iter().filter(theirs) {
            let key = (block.file.clone(), block.place.clone());
            let entry = self.blocks.entry(key);
            let (_, by) = entry.or_insert_with(|| (block.clone(), BTreeSet::new()));
            if block.reached {
                by.insert(scenario);
            }
        }
    }

    /// Whether a member can execute a function. A package's coverage data also lists functions that only tests call.
    fn is_linked(&self, path: &str, function: &str) -> bool {
        // Closures are listed without the name of their enclosing function.
        ["func", "init"].contains(&function)
            || self.linked.contains(&format!("{path}.{function}"))
                && !is_unreachable(&package(path), function)
    }

    pub fn did_not_run(&mut self, scenario: usize, why: &str) {
        let scenario = &mut self.scenarios[scenario];
        scenario.why = (scenario.runs == 0).then(|| why.to_owned());
    }

    pub fn describe(&self, store: &str, began: SystemTime, took: Duration) -> Coverage {
        let mut scenarios = self.scenarios.clone();
        let mut packages: BTreeMap<String, Functions<'_>> = BTreeMap::new();
        for ((file, _), (block, by)) in &self.blocks {
            for scenario in by {
                scenarios[*scenario].reached += block.statements;
                if by.len() == 1 {
                    scenarios[*scenario].alone += block.statements;
                }
            }
            let (path, file) = file.rsplit_once('/').unwrap_or(("", file.as_str()));
            let (name, line) = &block.function;
            let functions = packages.entry(package(path)).or_default();
            let (function, _) = functions
                .entry((file, *line, name.as_str()))
                .or_insert_with(|| {
                    let function = Function {
                        name: name.clone(),
                        place: format!("{file}:{line}"),
                        statements: 0,
                        reached: 0,
                        by: Vec::new(),
                        left: Vec::new(),
                    };
                    (function, self.is_linked(path, name))
                });
            function.statements += block.statements;
            if by.is_empty() {
                function.left.extend(lines(&block.place));
            } else {
                function.reached += block.statements;
            }
            function.by.extend(by);
        }
        let packages = packages.into_iter().map(|(name, functions)| {
            let counts = |(function, linked): (Function, bool)| {
                (function.reached > 0 || linked && function.statements > 0).then_some(function)
            };
            let mut functions: Vec<_> = functions.into_values().filter_map(counts).collect();
            for function in &mut functions {
                function.by.sort_unstable();
                function.by.dedup();
                function.left = match function.reached {
                    0 => Vec::new(),
                    _ => merge_ranges(std::mem::take(&mut function.left)),
                };
            }
            functions.sort_by_key(|function| Reverse(function.statements - function.reached));
            Package {
                name,
                statements: functions.iter().map(|function| function.statements).sum(),
                reached: functions.iter().map(|function| function.reached).sum(),
                functions,
            }
        });
        let mut packages: Vec<_> = packages.filter(|package| package.statements > 0).collect();
        packages.sort_by_key(|package| Reverse(package.statements - package.reached));
        Coverage {
            major: MAJOR,
            minor: 0,
            build: crate::BUILD.into(),
            store: store.into(),
            began: humantime::format_rfc3339_seconds(began).to_string(),
            took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            scenarios,
            packages,
        }
    }
}

/// The first and last line of a block position such as `12.7,15.3`.
fn lines(place: &str) -> Option<(u32, u32)> {
    let line = |end: &str| end.split('.').next()?.parse().ok();
    let (first, last) = place.split_once(',')?;
    Some((line(first)?, line(last)?))
}

fn merge_ranges(mut lines: Vec<(u32, u32)>) -> Vec<(u32, u32)> {
    lines.sort_unstable();
    let mut joined: Vec<(u32, u32)> = Vec::new();
    for (first, last) in lines {
        match joined.last_mut() {
            Some(before) if first <= before.1 + 1 => before.1 = before.1.max(last),
            _ => joined.push((first, last)),
        }
    }
    joined
}

/// Shortens a package path: `go.etcd.io/etcd/server/v3/storage/mvcc` becomes `storage/mvcc`.
fn package(path: &str) -> String {
    let is_major = |part: &str| {
        let digits = part.strip_prefix('v').unwrap_or("");
        !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
    };
    let parts: Vec<_> = path.split('/').filter(|part| !is_major(part)).collect();
    match parts.as_slice() {
        [_, "etcd", "server", rest @ ..] | [_, "etcd", rest @ ..] | [_, rest @ ..]
            if !rest.is_empty() =>
        {
            rest.join("/")
        }
        all => all.join("/"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(place: &str, function: &str, statements: u64, reached: bool) -> Block {
        Block {
            file: "go.etcd.io/etcd/server/v3/auth/store.go".into(),
            place: place.into(),
            function: (
                function.into(),
                place.split('.').next().unwrap().parse().unwrap(),
            ),
            statements,
            reached,
        }
    }

    #[test]
    fn packages_have_short_names() {
        for (path, name) in [
            ("go.etcd.io/etcd/server/v3/storage/mvcc", "storage/mvcc"),
            (
                "go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc",
                "etcdserver/api/v3rpc",
            ),
            ("go.etcd.io/etcd/raft/v3/quorum", "raft/quorum"),
            ("go.etcd.io/raft/v3", "raft"),
        ] {
            assert_eq!(package(path), name);
        }
    }

    #[test]
    fn repeated_runs_count_a_block_once() {
        let library = scenarios::library();
        let linked = ["A", "B"].map(|name| format!("go.etcd.io/etcd/server/v3/auth.{name}"));
        let mut tally = Tally::new(&library[..3], linked.into());
        let first = [
            block("1.2,3.4", "A", 5, true),
            block("9.2,9.4", "B", 3, false),
            block("20.2,21.4", "OfTests", 7, false),
        ];
        let second = [
            block("1.2,3.4", "A", 5, true),
            block("9.2,9.4", "B", 3, true),
        ];
        tally.add(0, &first);
        tally.add(0, &first);
        tally.add(1, &second);
        tally.did_not_run(2, "no root");
        let tallied = tally.describe("etcd 3.7.4", SystemTime::UNIX_EPOCH, Duration::ZERO);
        let counts: Vec<_> = tallied
            .scenarios
            .iter()
            .map(|scenario| (scenario.runs, scenario.reached, scenario.alone))
            .collect();
        assert_eq!(counts, [(2, 5, 0), (1, 8, 3), (0, 0, 0)]);
        assert_eq!(tallied.scenarios[2].why.as_deref(), Some("no root"));
        let [package] = &tallied.packages[..] else {
            panic!("{:?}", tallied.packages)
        };
        assert_eq!((package.statements, package.reached), (8, 8));
        assert_eq!(package.functions[0].by, [0, 1]);
        assert_eq!(package.functions[1].by, [1]);
    }

    /// Some functions have different names in Go's coverage data and in the binary.
    #[test]
    fn executed_function_is_counted_even_if_its_name_is_not_in_the_binary() {
        let mut tally = Tally::new(&scenarios::library()[..1], HashSet::new());
        let blocks = [
            block("1.2,3.4", "A", 5, true),
            block("1.5,3.9", "A", 2, false),
            block("9.2,9.4", "OfTests", 3, false),
        ];
        tally.add(0, &blocks);
        let tallied = tally.describe("etcd 3.7.4", SystemTime::UNIX_EPOCH, Duration::ZERO);
        let [package] = &tallied.packages[..] else {
            panic!("{:?}", tallied.packages)
        };
        assert_eq!((package.statements, package.reached), (7, 5));
        assert_eq!(package.functions[0].left, [(1, 3)]);
    }

    #[test]
    fn adjacent_lines_are_merged() {
        let lines = ["7.2,9.4", "30.1,30.9", "9.4,10.3", "11.2,12.3"].map(|at| lines(at).unwrap());
        assert_eq!(merge_ranges(lines.into()), [(7, 12), (30, 30)]);
    }
}
