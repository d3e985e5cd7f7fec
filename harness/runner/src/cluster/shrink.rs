//! Reduces the sizes and intervals at which etcd changes its behaviour, and for which it has no flag. They are replaced
//! in the memory of each new process, before its first instruction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use failpoints::process::Handle;
use failpoints::symbol::Symbols;
use scenarios::workloads::CATCH_UP_ENTRIES;
use tokio::sync::Mutex;

use super::tracing::symbols;
use super::{Cluster, Program};

const SECOND: u64 = 1_000_000_000;

/// A description, the functions that use the number, its value in etcd, and its replacement. A binary in which a number
/// is not found keeps it.
const NUMBERS: [(&str, &[&str], u64, u64); 10] = [
    (
        "WAL segments to 16 KiB",
        &["wal.(*WAL).Save"],
        64_000_000,
        16 << 10,
    ),
    (
        "the purge interval to 50 ms",
        &["(*EtcdServer).purgeFile"],
        30 * SECOND,
        SECOND / 20,
    ),
    (
        "the pause of log compaction after a sent snapshot to 100 ms",
        &["(*EtcdServer).sendMergedSnap.func*"],
        30 * SECOND,
        SECOND / 10,
    ),
    (
        "the default catch-up entries to 30",
        &["embed.NewConfig"],
        5_000,
        CATCH_UP_ENTRIES as u64,
    ),
    (
        "defragmentation batches to 20 keys",
        &["backend.(*backend).defrag"],
        10_000,
        20,
    ),
    (
        "restore chunks to 10 keys",
        &["mvcc.(*store).restore"],
        10_000,
        10,
    ),
    (
        "the interval of lease checkpoints to 5 s",
        &["lease.NewLessor", "lease.newLessor"],
        300 * SECOND,
        5 * SECOND,
    ),
    (
        "the queue of a watch stream to 2 responses",
        &["mvcc.(*watchableStore).NewWatchStream"],
        128,
        2,
    ),
    (
        "the interval at which slow watchers catch up to 20 ms",
        &["mvcc.(*watchableStore).syncWatchersLoop"],
        SECOND / 10,
        SECOND / 50,
    ),
    (
        "the time after which a read index is requested again to 20 ms",
        &["(*).requestCurrentIndex"],
        SECOND / 2,
        SECOND / 50,
    ),
];

/// An instruction may have a smaller number as the size of an object or a stack frame. So only variables with it are replaced.
const IMMEDIATE_MIN: u64 = 4_096;

/// The bytes to replace in one binary, and the description of each replacement.
type Replacements = Vec<(&'static str, (Range<u64>, u64))>;

#[derive(Default)]
pub(super) struct Shrinker {
    by_binary: Mutex<BTreeMap<PathBuf, Replacements>>,
    shrunk: Mutex<BTreeSet<&'static str>>,
}

fn find(symbols: &Symbols) -> Replacements {
    let mut found = Vec::new();
    for (what, patterns, old, new) in NUMBERS {
        let functions = patterns
            .iter()
            .flat_map(|pattern| symbols.find_all(pattern));
        for function in functions {
            let mut places = symbols.constants(function, old);
            if old < IMMEDIATE_MIN {
                places.retain(|bytes| !(function.entry..function.end).contains(&bytes.start));
            }
            found.extend(places.into_iter().map(|bytes| (what, (bytes, new))));
        }
    }
    found
}

impl Program {
    /// Whether the executable has any of the numbers. A wrapper that starts etcd has none.
    pub(crate) fn can_shrink(&self) -> bool {
        Symbols::open(&self.binary).is_ok_and(|symbols| !find(&symbols).is_empty())
    }
}

impl Shrinker {
    /// Changes a process that was started paused. Any other program than an etcd executable stays as it is.
    pub(super) async fn apply(&self, binary: &Path, process: &Handle) {
        let mut by_binary = self.by_binary.lock().await;
        // A binary without symbols would otherwise be read again at every start.
        if by_binary.get(binary).is_some_and(Vec::is_empty) {
            return;
        }
        let Ok(symbols) = symbols(binary).await else {
            by_binary.insert(binary.to_owned(), Vec::new());
            return;
        };
        let found = by_binary
            .entry(binary.to_owned())
            .or_insert_with(|| find(&symbols));
        let (descriptions, constants): (Vec<_>, Vec<_>) = found.iter().cloned().unzip();
        if symbols.overwrite(process.pid(), &constants).is_ok() {
            self.shrunk.lock().await.extend(descriptions);
        }
    }
}

impl Cluster {
    /// Describes the numbers that were reduced.
    pub(crate) async fn shrunk(&self) -> Vec<String> {
        self.inner
            .shrinker
            .shrunk
            .lock()
            .await
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
