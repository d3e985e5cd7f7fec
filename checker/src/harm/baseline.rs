//! The baseline: how the user's test command uses watches and leased keys in a run without faults.
//!
//! A watch or a lease that is dropped on purpose while its member is unreachable looks like one that was lost. The
//! baseline shows which watches and leases the test command means to keep.

use std::collections::BTreeMap;
use std::path::Path;

use crate::history::{Bytes, ReadError};
use crate::run::{About, Recorded, Run};
use serde::{Deserialize, Serialize};

use crate::harm::clients::{Clients, Process};
use crate::harm::keys::KeyRange;
use crate::harm::{leases, watches};

/// The maximum number of key ranges in a baseline table. Further ranges are treated as if the program never used them.
const ENTRIES_MAX: usize = 1_000;

/// The watches and leased keys that the user's test command kept alive in a run without faults. Empty if there was no
/// such run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    pub(crate) watches: UsageTable,
    pub(crate) leased_keys: UsageTable,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UsageTable(Vec<UsageEntry>);

/// How all processes of one program used one key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UsageEntry {
    program: String,
    key: Bytes,
    range_end: Bytes,
    usage: KeyUsage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeyUsage {
    /// For how many nanoseconds the watch was open, or the lease was renewed. 0 unless it lasted until the process
    /// exited.
    pub kept_for: u64,
    /// Whether a process canceled a watch, and later started another from the current revision.
    pub skips_events: bool,
    /// The most nanoseconds that a process waited with an open watch before it listed the keys, if it ever did.
    pub list_delay: Option<u64>,
    /// Whether a process listed the watched keys just before it exited.
    pub lists_at_exit: bool,
}

impl KeyUsage {
    /// Combines two observations of how a key range was used, keeping the weaker expectation of the program.
    fn merge(self, other: Self) -> Self {
        Self {
            kept_for: self.kept_for.min(other.kept_for),
            skips_events: self.skips_events || other.skips_events,
            list_delay: self.list_delay.max(other.list_delay),
            lists_at_exit: self.lists_at_exit || other.lists_at_exit,
        }
    }
}

impl Baseline {
    /// Computes the baseline from the directory of a run without faults. Fails if the directory has a newer format.
    pub fn read(dir: &Path) -> Result<Self, ReadError> {
        Ok(Self::of(&Run::of(&Recorded::read(dir)?, About::default())))
    }

    pub(crate) fn of(run: &Run<'_>) -> Self {
        let clients = Clients::of(run);
        Self {
            watches: UsageTable::of(&clients, |process| watches::usages(run, process)),
            leased_keys: UsageTable::of(&clients, leases::usages),
        }
    }
}

impl UsageTable {
    fn of<'a>(
        clients: &Clients<'a>,
        usages_of: impl Fn(&Process<'a>) -> Vec<(KeyRange<'a>, KeyUsage)>,
    ) -> Self {
        let mut usages = BTreeMap::new();
        for process in clients.processes() {
            for (range, usage) in usages_of(process) {
                let merged = usages.entry((process.program, range.key, range.end));
                let merged = merged.or_insert(usage);
                *merged = usage.merge(*merged);
            }
        }
        let usages = usages.into_iter().take(ENTRIES_MAX);
        let entries = usages.map(|((program, key, range_end), usage)| UsageEntry {
            program: program.to_owned(),
            key: key.clone(),
            range_end: range_end.clone(),
            usage,
        });
        Self(entries.collect())
    }

    /// How the process's program used `range` in the run without faults. `current` lists the ranges that the process
    /// watches, or keeps leased, in the present run.
    ///
    /// Keys may contain a random part. If the baseline lacks `range`, it is therefore matched with the baseline's
    /// ranges whose keys have the same length and that are not in `current`.
    pub(crate) fn usage(
        &self,
        process: &Process<'_>,
        range: KeyRange<'_>,
        current: &[KeyRange<'_>],
    ) -> Option<KeyUsage> {
        let mut own = (self.0.iter()).filter(|entry| entry.program == process.program);
        let renamed = own.clone().filter(|entry| {
            entry.key.as_slice().len() == range.key.as_slice().len()
                && entry.range_end.as_slice().len() == range.end.as_slice().len()
                && !current.iter().any(|other| entry.is_of(*other))
        });
        let same = own.find(|entry| entry.is_of(range));
        same.map(|entry| entry.usage)
            .or_else(|| renamed.map(|entry| entry.usage).reduce(KeyUsage::merge))
    }
}

impl UsageEntry {
    fn is_of(&self, range: KeyRange<'_>) -> bool {
        self.key == *range.key && self.range_end == *range.end
    }
}
