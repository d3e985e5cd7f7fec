//! Reduces the sizes and intervals at which etcd changes its behaviour, and for which it has no flag. They are replaced
//! in the memory of each new process, before its first instruction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use failpoints::process::Handle;
use failpoints::symbol::Symbols;
use scenarios::workloads::CATCH_UP_ENTRIES;
use tokio::sync::Mutex;

use super::Instruments;
use super::tracing::symbols;
use crate::cluster::Program;

const SECOND: u64 = 1_000_000_000;

struct Number {
    /// Names the number and its replacement, as `WHAT to VALUE`.
    description: &'static str,
    /// The functions that use the number. Any of them may be missing.
    functions: &'static [&'static str],
    old: u64,
    new: u64,
}

/// A binary in which a number is not found keeps it.
const NUMBERS: [Number; 10] = [
    Number {
        description: "WAL segments to 16 KiB",
        functions: &["wal.(*WAL).Save"],
        old: 64_000_000,
        new: 16 << 10,
    },
    Number {
        description: "the purge interval to 50 ms",
        functions: &["(*EtcdServer).purgeFile"],
        old: 30 * SECOND,
        new: SECOND / 20,
    },
    Number {
        description: "the pause of log compaction after a sent snapshot to 100 ms",
        functions: &["(*EtcdServer).sendMergedSnap.func*"],
        old: 30 * SECOND,
        new: SECOND / 10,
    },
    Number {
        description: "the default catch-up entries to 30",
        functions: &["embed.NewConfig"],
        old: 5_000,
        new: CATCH_UP_ENTRIES as u64,
    },
    Number {
        description: "defragmentation batches to 20 keys",
        functions: &["backend.(*backend).defrag*"],
        old: 10_000,
        new: 20,
    },
    Number {
        description: "restore chunks to 10 keys",
        functions: &["mvcc.(*store).restore"],
        old: 10_000,
        new: 10,
    },
    Number {
        description: "the interval of lease checkpoints to 5 s",
        functions: &["lease.NewLessor", "lease.newLessor"],
        old: 300 * SECOND,
        new: 5 * SECOND,
    },
    Number {
        description: "the queue of a watch stream to 2 responses",
        functions: &["mvcc.(*watchableStore).NewWatchStream"],
        old: 128,
        new: 2,
    },
    Number {
        description: "the interval at which slow watchers catch up to 20 ms",
        functions: &["mvcc.(*watchableStore).syncWatchersLoop"],
        old: SECOND / 10,
        new: SECOND / 50,
    },
    Number {
        description: "the time after which a read index is requested again to 20 ms",
        functions: &["(*).requestCurrentIndex"],
        old: SECOND / 2,
        new: SECOND / 50,
    },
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

impl Number {
    /// The bytes of a binary that hold the number.
    fn find(&self, symbols: &Symbols) -> Vec<Range<u64>> {
        let functions = self
            .functions
            .iter()
            .flat_map(|pattern| symbols.find_all(pattern));
        let mut found = Vec::new();
        for function in functions {
            let mut places = symbols.constants(function, self.old);
            if self.old < IMMEDIATE_MIN {
                places.retain(|bytes| !(function.entry..function.end).contains(&bytes.start));
            }
            found.extend(places);
        }
        found
    }
}

fn find(symbols: &Symbols) -> Replacements {
    let replacements = NUMBERS.iter().flat_map(|number| {
        let places = number.find(symbols).into_iter();
        places.map(|bytes| (number.description, (bytes, number.new)))
    });
    replacements.collect()
}

/// Names the numbers that are not found in a binary.
pub(in crate::cluster) fn absent_numbers(symbols: &Symbols) -> impl Iterator<Item = String> {
    NUMBERS
        .iter()
        .filter(|number| number.find(symbols).is_empty())
        .map(|number| format!("the constant for reducing {}", number.description))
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

impl Instruments {
    /// Describes the numbers that were reduced.
    pub(crate) async fn shrunk(&self) -> Vec<String> {
        self.shrinker
            .shrunk
            .lock()
            .await
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
