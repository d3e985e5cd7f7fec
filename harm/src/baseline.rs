//! How a command uses watches when there are no faults.
//!
//! A watch that is dropped on purpose while its member is unreachable looks like one that was lost. The command's run
//! without faults shows which watches it means to keep.

use std::collections::BTreeMap;
use std::path::Path;

use checker::history::{Bytes, ReadError};
use checker::run::{About, Recorded, Run};
use serde::{Deserialize, Serialize};

use crate::clients::{Clients, Process};
use crate::keys::KeyRange;
use crate::watches;

/// The maximum number of entries. Watches of other keys count as not seen.
const WATCHES_MAX: usize = 1_000;

/// The watches of a command's run without faults. Empty if there was no such run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    watches: Vec<BaselineWatch>,
}

/// All watches that the processes of one program had of one key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BaselineWatch {
    program: String,
    key: Bytes,
    range_end: Bytes,
    usage: WatchUsage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WatchUsage {
    /// If every watch stayed open until its process exited: the shortest lifetime, in nanoseconds. Otherwise 0.
    pub kept_for: u64,
    /// Whether a process canceled a watch, and later started another from the current revision.
    pub skips_events: bool,
}

impl WatchUsage {
    /// Combines two usages into the one that expects less of a watch.
    fn merge(self, other: Self) -> Self {
        Self {
            kept_for: self.kept_for.min(other.kept_for),
            skips_events: self.skips_events || other.skips_events,
        }
    }
}

impl Baseline {
    /// Reads a run directory. Fails if the directory has a newer format.
    pub fn read(dir: &Path) -> Result<Self, ReadError> {
        Ok(Self::of(&Run::of(&Recorded::read(dir)?, About::default())))
    }

    pub(crate) fn of(run: &Run<'_>) -> Self {
        let clients = Clients::of(run);
        let mut usages = BTreeMap::new();
        for process in clients.processes() {
            for (range, usage) in watches::usages(run, process) {
                let merged = usages.entry((process.program, range.key, range.end));
                let merged = merged.or_insert(usage);
                *merged = usage.merge(*merged);
            }
        }
        let usages = usages.into_iter().take(WATCHES_MAX);
        let watches = usages.map(|((program, key, range_end), usage)| BaselineWatch {
            program: program.to_owned(),
            key: key.clone(),
            range_end: range_end.clone(),
            usage,
        });
        Self {
            watches: watches.collect(),
        }
    }

    /// How the process's program used its watches of `range`. `watched` are all ranges that the process watches now.
    ///
    /// Keys may contain a random part. A range that the baseline lacks is therefore matched with the ranges of the same
    /// length that only the baseline has.
    pub(crate) fn usage(
        &self,
        process: &Process<'_>,
        range: KeyRange<'_>,
        watched: &[KeyRange<'_>],
    ) -> WatchUsage {
        let mut own = (self.watches.iter()).filter(|watch| watch.program == process.program);
        let renamed = own.clone().filter(|watch| {
            watch.key.as_slice().len() == range.key.as_slice().len()
                && watch.range_end.as_slice().len() == range.end.as_slice().len()
                && !watched.iter().any(|other| watch.is_of(*other))
        });
        let same = own.find(|watch| watch.is_of(range));
        same.map(|watch| watch.usage)
            .or_else(|| renamed.map(|watch| watch.usage).reduce(WatchUsage::merge))
            .unwrap_or_default()
    }
}

impl BaselineWatch {
    fn is_of(&self, range: KeyRange<'_>) -> bool {
        self.key == *range.key && self.range_end == *range.end
    }
}
