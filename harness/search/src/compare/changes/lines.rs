//! Finds the source lines that only one build has, and the breakpoints that show whether they run.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use failpoints::symbol::{
    ChangedLine, Function, FunctionChanges, Listing, Precision, SourceLine, SourceMap, Symbols,
    import_root, unnumbered,
};
use reports::suite::comparison::ChangedLines;
use reports::suite::comparison::record::LineCount;

use super::error_paths::ErrorPaths;
use super::hits::{Breakpoint, Hits};
use crate::compare::builds::{BASE, NEW};

/// With more changed functions or lines than this, only functions are tracked.
const FUNCTIONS_MAX: usize = 1_000;
const LINES_MAX: usize = 2_000;
/// If more functions than this differ only in details such as field offsets, a type has changed, and not their lines.
const FINE_MAX: usize = 3;
/// The weight of a branch that leads to an unreached line, relative to a line.
const GUARD_WEIGHT: f64 = 0.1;
const ETCD_REPOSITORY: &str = "go.etcd.io/etcd/";

#[derive(Debug, Default)]
struct WatchedLine {
    function: String,
    /// The line's blocks, in every function into which it was inlined.
    blocks: Vec<Breakpoint>,
    guards: Vec<Breakpoint>,
}

#[derive(Debug, Default)]
pub(super) struct LineChanges {
    /// The lines by file, build and number.
    lines: BTreeMap<(String, usize, u32), WatchedLine>,
    pub(super) error_paths: ErrorPaths,
}

/// The functions of each build whose names are equal apart from the numbers of closures.
type Counterparts<'a> = [Vec<Function<'a>>; 2];

/// A function of one build, with its changed lines.
pub(super) struct FunctionDiff<'a> {
    pub(super) build: usize,
    pub(super) name: &'a str,
    pub(super) listing: Listing<'a>,
    pub(super) lines: Vec<ChangedLine<'a>>,
}

/// Compares each function with its most similar counterpart. Empty if no line differs.
fn diff<'a>(
    sources: [SourceMap<'a>; 2],
    group: &Counterparts<'a>,
    precision: Precision,
) -> Vec<FunctionDiff<'a>> {
    let mut diffs = Vec::new();
    for build in [NEW, BASE] {
        for function in &group[build] {
            let Some(listing) = Listing::of(sources[build], *function, precision) else {
                return Vec::new();
            };
            diffs.push(FunctionDiff {
                build,
                name: function.name,
                listing,
                lines: Vec::new(),
            });
        }
    }
    for index in 0..diffs.len() {
        let FunctionDiff { build, listing, .. } = &diffs[index];
        let others = diffs.iter().filter(|other| other.build != *build);
        let mut lines = others
            .map(|other| listing.lines_missing_from(Some(&other.listing)))
            .min_by_key(Vec::len)
            .unwrap_or_else(|| listing.lines_missing_from(None));
        lines.retain(|line| line.source.file.ends_with(".go"));
        diffs[index].lines = lines;
    }
    diffs.retain(|diff| !diff.lines.is_empty());
    diffs
}

/// Adds the lines of functions that only one build has, wherever they were inlined. Such a function may have no code of
/// its own, or a copy that nothing calls.
fn add_inlined_lines<'a>(diffs: &mut [FunctionDiff<'a>], sources: [SourceMap<'a>; 2]) {
    let names: [HashSet<_>; 2] =
        sources.map(|source| source.function_names().map(unnumbered).collect());
    for diff in diffs {
        let others = &names[if diff.build == NEW { BASE } else { NEW }];
        let lines = diff
            .listing
            .inlined_lines(|function| !others.contains(unnumbered(function)));
        diff.lines.extend(lines);
    }
}

/// A line's file: relative to etcd's repository if it is in there, and otherwise as the compiler recorded it.
fn repository_path(source: SourceLine<'_>) -> String {
    let Some(name) = source.function.strip_prefix(ETCD_REPOSITORY) else {
        return source.file.to_owned();
    };
    // A closure in an inlined function is named after the caller's package, so a trimmed path is more reliable.
    let (directory, file) = source.file.rsplit_once('/').unwrap_or(("", source.file));
    let package = name.split('.').next().unwrap_or_default();
    let trimmed = directory.strip_prefix(ETCD_REPOSITORY);
    let mut parts = Vec::from_iter(trimmed.unwrap_or(package).split('/'));
    parts
        .iter_mut()
        .for_each(|part| *part = part.split('@').next().unwrap_or_default());
    // Only the client's major version is also a directory.
    if !parts.starts_with(&["client", "v3"]) {
        parts.retain(|part| *part != "v3");
    }
    parts.push(file);
    parts.join("/")
}

impl LineChanges {
    /// `None` if the builds differ too much, or a binary has no usable line table.
    pub(super) fn between<'a>(
        symbols: [&'a Symbols; 2],
        functions: &Counterparts<'a>,
        names: &FunctionChanges,
    ) -> Option<Self> {
        if names.modified.len() + names.added.len() > FUNCTIONS_MAX {
            return None;
        }
        let sources = [SourceMap::of(symbols[NEW])?, SourceMap::of(symbols[BASE])?];
        // The linker adds or drops a library's functions along with their callers, although their source is the same.
        let edited = BTreeSet::from_iter(names.modified.iter().map(|name| import_root(name)));
        let mut groups = BTreeMap::<_, Counterparts<'_>>::new();
        for build in [NEW, BASE] {
            for function in functions[build]
                .iter()
                .filter(|function| edited.contains(import_root(function.name)))
            {
                groups.entry(unnumbered(function.name)).or_default()[build].push(*function);
            }
        }
        let (mut diffs, mut similar) = (Vec::new(), Vec::new());
        for group in groups.values() {
            let found = diff(sources, group, Precision::Coarse);
            similar.extend(found.is_empty().then_some(group));
            diffs.extend(found);
        }
        if similar.len() <= FINE_MAX {
            diffs.extend(
                similar
                    .iter()
                    .flat_map(|group| diff(sources, group, Precision::Fine)),
            );
        }
        add_inlined_lines(&mut diffs, sources);
        let mut changes = Self::default();
        diffs.iter().for_each(|diff| changes.insert(diff));
        diffs.retain(|diff| names.modified.contains(diff.name));
        (changes.lines.len() <= LINES_MAX).then(|| Self {
            error_paths: ErrorPaths::of(symbols, &diffs),
            ..changes
        })
    }

    fn insert(&mut self, diff: &FunctionDiff<'_>) {
        let breakpoint = |address: &u64| (diff.build, *address);
        for line in &diff.lines {
            let key = (repository_path(line.source), diff.build, line.source.line);
            let watched = self.lines.entry(key).or_default();
            line.source.function.clone_into(&mut watched.function);
            watched.blocks.extend(line.addresses.iter().map(breakpoint));
            watched.guards.extend(line.guards.iter().map(breakpoint));
        }
    }

    pub(super) fn guards_of_unreached(&self, hits: &Hits) -> BTreeSet<Breakpoint> {
        let unreached = self
            .lines
            .values()
            .filter(|line| !hits.contains_any(&line.blocks));
        unreached.flat_map(|line| &line.guards).copied().collect()
    }

    pub(super) fn blocks(&self) -> impl Iterator<Item = &Breakpoint> {
        self.lines.values().flat_map(|line| &line.blocks)
    }

    /// Each block, with the function whose source has its line.
    pub(super) fn blocks_by_function(&self) -> impl Iterator<Item = (&str, &Breakpoint)> {
        self.lines.values().flat_map(|line| {
            let blocks = line.blocks.iter();
            blocks.map(|block| (line.function.as_str(), block))
        })
    }

    pub(super) fn breakpoints(&self, hits: &Hits) -> BTreeSet<Breakpoint> {
        let mut breakpoints = self.guards_of_unreached(hits);
        breakpoints.extend(self.blocks());
        breakpoints.extend(self.error_paths.breakpoints());
        breakpoints
    }

    pub(super) fn score(&self, hits: &Hits, workload: &str) -> f64 {
        let lines = self
            .lines
            .values()
            .map(|line| hits.share(&line.blocks, workload));
        let guards = self.guards_of_unreached(hits).into_iter();
        lines
            .chain(guards.map(|guard| GUARD_WEIGHT * hits.share(&[guard], workload)))
            .sum()
    }

    /// The lines of the new build that ran.
    pub(super) fn counts(&self, hits: &Hits) -> Vec<LineCount> {
        let own = self.lines.iter().filter(|((_, build, _), _)| *build == NEW);
        let counts = own.map(|((file, _, number), line)| LineCount {
            file: file.clone(),
            line: *number,
            count: hits.count(&line.blocks),
        });
        counts.filter(|line| line.count > 0).collect()
    }

    pub(super) fn report(&self, hits: &Hits) -> Vec<ChangedLines> {
        let mut ranges =
            Vec::from_iter(
                self.lines
                    .iter()
                    .map(|((file, build, number), line)| ChangedLines {
                        file: file.clone(),
                        first: *number,
                        last: *number,
                        function: line.function.clone(),
                        removed: *build == BASE,
                        reached: hits.contains_any(&line.blocks),
                    }),
            );
        ranges.dedup_by(|next, range| {
            let continues = next.first.checked_sub(1) == Some(range.last)
                && (&next.file, &next.function) == (&range.file, &range.function)
                && (next.removed, next.reached) == (range.removed, range.reached);
            if continues {
                range.last = next.last;
            }
            continues
        });
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_relative_to_the_repository() {
        for (function, file, expected) in [
            (
                "server/v3/lease.(*T).f",
                "/src/x/server/lease/a.go",
                "server/lease/a.go",
            ),
            (
                "client/v3.New",
                "go.etcd.io/etcd/client/v3@v3.7.4/a.go",
                "client/v3/a.go",
            ),
            (
                "server/v3/embed.f.G.func1",
                "go.etcd.io/etcd/client/pkg/v3@v3.7.4/types/a.go",
                "client/pkg/types/a.go",
            ),
        ] {
            let function = &format!("{ETCD_REPOSITORY}{function}");
            assert_eq!(
                repository_path(SourceLine {
                    function,
                    file,
                    line: 1
                }),
                expected
            );
        }
    }
}
