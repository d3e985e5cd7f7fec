//! Derives faults that send a changed function down its error paths.
//!
//! A fault fails one system call on a data file during the call whose error is checked. The store's own code then
//! produces the error, so every resulting state is one that a failing disk can cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use failpoints::symbol::Symbols;
use toml::Table;

use super::files::has_file_io;
use super::hits::{Breakpoint, Hits};
use super::lines::FunctionDiff;

/// An optional `arm` step, valid for both builds, that makes a call in a changed function fail.
#[derive(Clone, Debug)]
pub(crate) struct ErrorFault {
    pub(crate) id: String,
    /// A noun phrase, such as "an I/O error in backend.(*backend).defrag".
    pub(crate) title: String,
    pub(crate) function: String,
    pub(crate) step: Table,
}

#[derive(Debug, Default)]
struct FallibleCall {
    function: String,
    /// Whether the callee is known to do file I/O. If it is not, the fault applies to the whole function.
    has_file_io: bool,
    sites: Vec<Breakpoint>,
    /// The blocks of each changed line that runs only if the call fails.
    lines: Vec<Vec<Breakpoint>>,
}

/// The calls whose errors the changed functions check, by their `called_from` pattern.
#[derive(Debug, Default)]
pub(super) struct ErrorPaths(BTreeMap<String, FallibleCall>);

impl ErrorPaths {
    pub(super) fn of(symbols: [&Symbols; 2], diffs: &[FunctionDiff<'_>]) -> Self {
        let mut calls = BTreeMap::<String, FallibleCall>::new();
        let mut file_io = HashMap::new();
        let is_in_both = |pattern: &String| {
            symbols
                .iter()
                .all(|build| build.return_addresses(pattern).is_ok())
        };
        for &FunctionDiff {
            build,
            name,
            ref listing,
            ref lines,
        } in diffs
        {
            if symbols.iter().any(|build| build.find_all(name).len() != 1) {
                continue;
            }
            for checked in listing.checked_calls() {
                let pattern = checked
                    .callee
                    .filter(|callee| {
                        *file_io
                            .entry(callee.name)
                            .or_insert_with(|| has_file_io(symbols[build], *callee))
                    })
                    .map(|callee| format!("{name} > {}", callee.name))
                    .filter(is_in_both);
                let guarded = lines
                    .iter()
                    .filter(|line| {
                        line.addresses
                            .iter()
                            .all(|address| checked.error_path.contains(address))
                    })
                    .map(|line| {
                        line.addresses
                            .iter()
                            .map(|address| (build, *address))
                            .collect()
                    });
                let (guarded, has_file_io) = (Vec::from_iter(guarded), pattern.is_some());
                if has_file_io || !guarded.is_empty() {
                    let call = calls
                        .entry(pattern.unwrap_or_else(|| name.to_owned()))
                        .or_default();
                    (call.function, call.has_file_io) = (name.to_owned(), has_file_io);
                    call.sites.push((build, checked.address));
                    call.lines.extend(guarded);
                }
            }
        }
        Self(calls)
    }

    pub(super) fn breakpoints(&self) -> impl Iterator<Item = &Breakpoint> {
        self.0.values().flat_map(|call| &call.sites)
    }

    /// Faults for the calls that have run. Calls with file I/O come first, by the number of unreached lines that they
    /// guard. That may be zero, because a change can also break an error path that it does not touch.
    pub(super) fn faults(&self, hits: &Hits) -> Vec<ErrorFault> {
        let unreached = |call: &FallibleCall| {
            call.lines
                .iter()
                .filter(|blocks| !hits.contains_any(blocks))
                .count()
        };
        let mut calls = Vec::from_iter(&self.0);
        calls.retain(|(_, call)| {
            hits.contains_any(&call.sites) && (call.has_file_io || unreached(call) > 0)
        });
        calls.sort_by_key(|(_, call)| Reverse((call.has_file_io, unreached(call))));
        calls
            .iter()
            .map(|(pattern, call)| call.fault(pattern))
            .collect()
    }
}

impl FallibleCall {
    fn fault(&self, pattern: &str) -> ErrorFault {
        let hit = if self.has_file_io {
            vec![1]
        } else {
            vec![1, 1, 2, 3, 5]
        };
        let names = pattern
            .rsplit(" > ")
            .filter_map(|name| name.rsplit('/').next());
        ErrorFault {
            id: pattern.to_owned(),
            title: format!(
                "an I/O error in {}",
                Vec::from_iter(names).join(", called from ")
            ),
            function: self.function.clone(),
            step: toml::toml! {
                "do" = "arm"
                fault = "error path"
                target = "all"
                call = ["openat", "read", "write", "pwrite64", "fsync", "fdatasync", "ftruncate", "fallocate", "renameat", "unlinkat"]
                path = "**/member/**"
                called_from = pattern
                act = "fail"
                hit = hit
                optional = true
            },
        }
    }
}
