//! Groups crash states by what a recovery can tell apart.
//!
//! A run leaves tens of thousands of states, but etcd's recovery branches on few facts: which files exist, how the indexes
//! in them are ordered, how the WAL ends, and how far a compaction has got. Those facts are a state's *shape*.
//! If a crash has damaged a file, the kind of damage and the facts about that file are the shape instead.
//! A mistake in recovery usually harms every state of some shape, however few states that shape has.
//!
//! The files of other stores, and those of a recovery, are not decoded. There, the kind of operation stands in for them.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use datadir::BUCKETS;
use failpoints::disk::Crash;

use super::commits::DatabaseState;
use super::log::{WalProgress, WalState};
use super::syncs::pattern;
use super::timeline::Operation;

/// The hash of a shape's facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Shape(pub u64);

impl Shape {
    fn of(facts: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        facts.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The files that a data directory has.
#[derive(Default)]
pub(super) struct Names {
    /// The kinds of file, except for those that etcd never reads when it starts.
    patterns: BTreeSet<String>,
    wal_segments: usize,
    /// The index in the name of the oldest WAL segment.
    first_wal_index: u64,
    /// The indexes in the names of the newest Raft snapshot, and of the newest received database.
    snapshot: Option<u64>,
    received: Option<u64>,
}

/// The index with which a file's name ends, if the file has this suffix.
pub(super) fn index_in(path: &Path, suffix: &str) -> Option<u64> {
    let stem = path.file_name()?.to_str()?.strip_suffix(suffix)?;
    u64::from_str_radix(stem.rsplit('-').next()?, 16).ok()
}

impl Names {
    pub(super) fn new(files: &[(PathBuf, u64)]) -> Self {
        let paths = || files.iter().map(|(path, _)| path);
        let indexes = |suffix| paths().filter_map(move |path| index_in(path, suffix));
        let is_spare_segment = |path: &&PathBuf| {
            path.starts_with("member/wal") && path.extension().is_some_and(|it| it == "tmp")
        };
        Self {
            patterns: paths()
                .filter(|path| !is_spare_segment(path))
                .map(|path| pattern(path))
                .collect(),
            wal_segments: indexes(".wal").count(),
            first_wal_index: indexes(".wal").min().unwrap_or(0),
            snapshot: indexes(".snap").max(),
            received: indexes(".snap.db").max(),
        }
    }
}

/// How far etcd's WAL and database have got.
#[derive(Clone, Copy)]
pub(super) struct Contents {
    pub wal: WalState,
    pub database: Option<DatabaseState>,
}

impl Contents {
    /// The facts on which reading and repairing the WAL depends.
    fn wal_shape(self, names: &Names) -> Shape {
        let last = self.wal.last;
        let WalProgress {
            commit,
            snapshot,
            overwritten,
            tail,
            ..
        } = self.wal.progress;
        let of_database = (self.database).map(|database| {
            let index = database.index;
            let of_snapshot: Option<Ordering> = (snapshot > 0).then(|| index.cmp(&snapshot));
            (of_snapshot, index.cmp(&commit), index > last)
        });
        Shape::of((
            tail,
            commit.cmp(&snapshot),
            last.cmp(&commit),
            overwritten > snapshot,
            names.wal_segments > 1,
            of_database,
        ))
    }

    fn shape(self, names: &Names) -> Shape {
        let WalProgress {
            commit,
            snapshot,
            membership_change,
            ..
        } = self.wal.progress;
        let of_names = (
            &names.patterns,
            names.first_wal_index > snapshot,
            names.snapshot > Some(snapshot),
            names.received.map(|index| index.cmp(&snapshot)),
        );
        let of_database = self.database.map(|database| {
            let scheduled = database.scheduled_compaction;
            let is_compacting = scheduled > database.finished_compaction;
            let of_compaction = is_compacting.then_some((
                database.finished_compaction > 0,
                scheduled == database.revision,
            ));
            (membership_change > database.index, of_compaction)
        });
        Shape::of((
            self.wal_shape(names),
            membership_change > commit,
            of_names,
            of_database,
        ))
    }

    /// The buckets in which the database differs from an earlier one, apart from `meta`, which always does.
    fn changed_buckets(self, earlier: Self) -> Vec<&'static str> {
        let digests = |contents: Self| contents.database?.digests;
        let Some((new, old)) = digests(self).zip(digests(earlier)) else {
            return Vec::new();
        };
        let changed = (0..BUCKETS.len()).filter(|bucket| new[*bucket] != old[*bucket]);
        changed
            .map(|bucket| BUCKETS[bucket])
            .filter(|bucket| *bucket != "meta")
            .collect()
    }
}

/// The contents of an etcd member's files around one operation.
pub(super) struct Transition {
    pub before: Contents,
    pub written: Contents,
    pub durable: Contents,
}

/// The shape of the state that a crash after an operation leaves.
pub(super) fn shape(
    crash: Crash,
    operation: &Operation,
    names: &Names,
    contents: Option<&Transition>,
) -> Shape {
    let kind_of_crash = std::mem::discriminant(&crash);
    let Some(contents) = contents else {
        return Shape::of((kind_of_crash, operation.kind, &names.patterns));
    };
    let unsynced: BTreeSet<_> = (operation.unsynced.iter())
        .map(|change| &change.kind)
        .collect();
    let is_decoded = |change: &&Arc<str>| change.ends_with(".wal") || change.ends_with("/db");
    let file = pattern(&operation.path);
    match crash {
        Crash::Kill => match contents.written.changed_buckets(contents.before) {
            // Each kind of state has its own code to load it.
            buckets if buckets.iter().any(|bucket| *bucket != "key") => Shape::of(buckets),
            _ => contents.written.shape(names),
        },
        Crash::PowerLoss if unsynced.iter().all(is_decoded) => contents.durable.shape(names),
        Crash::Torn(_) | Crash::Hole(_) if file.ends_with(".wal") => {
            Shape::of((kind_of_crash, contents.before.wal_shape(names)))
        }
        _ => Shape::of((kind_of_crash, operation.verb, file, unsynced)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 2] = ["member/snap/db", "member/wal/0001-0009.wal"];

    /// The indexes are those of the database, and of the WAL's snapshot, commit and last entry.
    fn shape_of(files: &[&str], [index, snapshot, commit, last]: [u64; 4]) -> Shape {
        let files: Vec<_> = files.iter().map(|path| (path.into(), 0)).collect();
        let mut wal = WalState {
            last,
            ..WalState::default()
        };
        wal.progress.snapshot = snapshot;
        wal.progress.commit = commit;
        let database = Some(DatabaseState {
            index,
            ..DatabaseState::default()
        });
        Contents { wal, database }.shape(&Names::new(&files))
    }

    #[test]
    fn a_shape_has_the_order_of_the_indexes_and_not_their_values() {
        let usual = shape_of(&FILES, [20, 10, 30, 31]);
        assert_eq!(shape_of(&FILES, [700, 600, 701, 900]), usual);
        let others = [
            [9, 10, 30, 31],
            [10, 10, 30, 31],
            [30, 10, 30, 31],
            [20, 10, 30, 30],
            [20, 8, 30, 31],
        ];
        let mut shapes: BTreeSet<_> = others.map(|indexes| shape_of(&FILES, indexes)).into();
        shapes.insert(usual);
        assert_eq!(shapes.len(), others.len() + 1);
    }

    #[test]
    fn a_missing_or_an_extra_file_makes_another_shape() {
        let shape = |files: &[&str]| shape_of(files, [20, 10, 30, 31]);
        let with = |file| shape(&[FILES[0], FILES[1], file]);
        assert_ne!(shape(&FILES[..1]), shape(&FILES));
        assert_ne!(shape(&FILES[1..]), shape(&FILES));
        assert_ne!(with("member/snap/db.tmp.7"), shape(&FILES));
        assert_eq!(with("member/wal/0.tmp"), shape(&FILES));
    }
}
