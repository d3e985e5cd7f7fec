//! Diagnoses members from their files: will each start, will it take writes, and does it hold the right data?
//!
//! `startup` takes the steps that etcd takes on one member's files, `release` and `startup_bugs` add what only some
//! releases do, `configuration` computes who votes, and `cluster` relates the members' IDs, alarms and quorum.
//! `replay` checks a database against a WAL, which identifies a faulty member without a majority, and
//! `compare` checks the members against each other, with `lag` for members at different indexes. `advice` turns the
//! findings into commands. The tests in `oracle` check all of this against real etcd.
#![forbid(unsafe_code)]

mod advice;
mod buckets;
mod cluster;
mod compare;
mod configuration;
mod defects;
mod diagnosis;
mod entries;
mod files;
mod first_difference;
mod keys;
mod known;
mod kubernetes;
mod lag;
mod member;
#[cfg(test)]
mod oracle;
mod overview;
mod ownership;
mod release;
mod replay;
mod rights;
mod running;
mod salvage;
mod startup;
mod startup_bugs;
#[cfg(test)]
mod tests;
mod usage;
mod values;
mod witness;

use std::path::{Path, PathBuf};

use datadir::Error;
use reports::inspection::Inspection;
use semver::Version;

pub use self::defects::{find_defects, find_older_snapshots};
pub use self::diagnosis::Options;
use self::diagnosis::diagnose;
pub use self::entries::entries_around_divergence;
pub use self::files::{Files, MemberPath};
pub use self::overview::{describe_wal_entry, inspect_files};
pub use self::running::inspect as inspect_running;
pub use self::salvage::{describe_restore, salvage_member, salvage_source};
pub use self::witness::witness_entries;

/// Inspects the files at `paths`. Fails if a path does not exist, or if none has etcd's files.
fn inspect(paths: &[PathBuf], options: &Options) -> Result<Inspection, Error> {
    diagnose(&Files::find(paths)?.members, options, None)
}

/// Inspects the data directories of a run, except those of the `excluded` members. Returns `None` if fewer than two remain.
pub fn of_run(dir: &Path, release: &str, excluded: &[&str]) -> Option<Inspection> {
    let mut members: Vec<PathBuf> = std::fs::read_dir(dir.join("members"))
        .into_iter()
        .flatten()
        .flatten()
        .filter(|member| !excluded.iter().any(|name| member.file_name() == *name))
        .map(|member| member.path().join("data"))
        .filter(|data| datadir::is_member(data))
        .collect();
    members.sort();
    let options = Options {
        release: Version::parse(release).ok(),
        ..Options::default()
    };
    let several = members.len() > 1;
    several.then(|| inspect(&members, &options).ok())?
}

/// Names each path by the components that distinguish it from the others.
fn names(paths: &[PathBuf]) -> Vec<String> {
    let parts = |path: &PathBuf| -> Vec<String> {
        let parts = path.components();
        parts
            .map(|part| part.as_os_str().to_string_lossy().into_owned())
            .collect()
    };
    let all: Vec<_> = paths.iter().map(parts).collect();
    let shortest = all.iter().map(Vec::len).min().unwrap_or(0);
    let same = |at: &dyn Fn(&Vec<String>) -> Option<String>| {
        let first = all.first().and_then(at);
        all.len() > 1 && first.is_some() && all.iter().all(|path| at(path) == first)
    };
    let start = (0..shortest)
        .take_while(|n| same(&|path| path.get(*n).cloned()))
        .count();
    let from_end = |n: usize| {
        move |path: &Vec<String>| path.len().checked_sub(n + 1).map(|at| path[at].clone())
    };
    let end = (0..shortest - start)
        .take_while(|n| same(&from_end(*n)))
        .count();
    let joined = |parts: &[String]| parts.iter().collect::<PathBuf>().display().to_string();
    let name = |path: &Vec<String>| match path.get(start..path.len() - end) {
        Some(own) if !own.is_empty() => joined(own),
        _ => joined(path),
    };
    all.iter().map(name).collect()
}
