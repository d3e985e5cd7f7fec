//! Reads members' resource usage from `/proc` and from their data directories. The functions block briefly.

use std::collections::BTreeMap;
use std::fs::{File, read_dir, read_to_string};
use std::io::Read as _;
use std::path::Path;

use failpoints::process::{Descendant, descendants};
use walkdir::WalkDir;

/// At most this many processes, and this many files in the data directory, are read for one member.
const PROCESSES_MAX: usize = 64;
const FILES_MAX: usize = 100_000;

/// The scheduler's statistics of a thread, in nanoseconds since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadTimes {
    pub(crate) running: u64,
    /// The time that the thread was runnable and waited for a CPU.
    pub(crate) waiting: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ThreadId {
    pid: i32,
    tid: i32,
}

impl ThreadId {
    /// Reads the start of one of the thread's files with a single `read`, since this runs for every thread several times
    /// per second.
    fn read<T>(self, file: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let mut file = File::open(format!("/proc/{}/task/{}/{file}", self.pid, self.tid)).ok()?;
        let mut bytes = [0; 128];
        let length = file.read(&mut bytes).ok()?;
        parse(&String::from_utf8_lossy(&bytes[..length]))
    }

    fn times(self) -> Option<ThreadTimes> {
        self.read("schedstat", |text| {
            let mut numbers = text.split_ascii_whitespace().flat_map(str::parse);
            let (running, waiting) = (numbers.next()?, numbers.next()?);
            Some(ThreadTimes { running, waiting })
        })
    }

    fn state(self) -> Option<char> {
        self.read("stat", |text| text.rsplit_once(") ")?.1.chars().next())
    }

    /// Whether the thread is in uninterruptible sleep, which usually means that it waits for a disk.
    pub(crate) fn waits_for_io(self) -> bool {
        self.state() == Some('D')
    }
}

/// A process and its descendants, since a member's command may be a script that starts the store.
fn process_tree(pid: i32) -> Vec<i32> {
    let descendants = descendants(pid, |_| true);
    let pids = std::iter::once(pid).chain(descendants.iter().map(Descendant::pid));
    pids.take(PROCESSES_MAX).collect()
}

/// The threads of a process and its descendants.
fn thread_ids(pid: i32) -> impl Iterator<Item = ThreadId> {
    process_tree(pid).into_iter().flat_map(|pid| {
        let tasks = read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
        let tids = tasks.filter_map(|task| task.ok()?.file_name().to_str()?.parse().ok());
        tids.map(move |tid| ThreadId { pid, tid })
    })
}

pub(crate) fn threads(pid: i32) -> BTreeMap<ThreadId, ThreadTimes> {
    let with_times = |thread: ThreadId| Some((thread, thread.times()?));
    thread_ids(pid).filter_map(with_times).collect()
}

/// Whether no thread of a process is running, or waiting for a CPU or a disk.
pub(super) fn is_asleep(pid: i32) -> bool {
    thread_ids(pid).all(|thread| !matches!(thread.state(), Some('R' | 'D')))
}

pub(crate) fn open_files(pid: i32) -> Option<u64> {
    sum_over_tree(pid, |pid| {
        Some(read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64)
    })
}

/// Resident anonymous memory in bytes. It excludes the binary and a memory-mapped database.
pub(crate) fn memory(pid: i32) -> Option<u64> {
    sum_over_tree(pid, |pid| {
        let status = read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"))?;
        let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kibibytes << 10)
    })
}

fn sum_over_tree(pid: i32, read: impl Fn(i32) -> Option<u64>) -> Option<u64> {
    let values = process_tree(pid).into_iter().filter_map(read);
    values.reduce(|sum, value| sum + value)
}

/// Counts the files below a directory by extension. `None` if it cannot be read or has too many.
pub(crate) fn count_files(dir: &Path) -> Option<BTreeMap<String, u64>> {
    let mut counts = BTreeMap::new();
    for (index, entry) in WalkDir::new(dir).min_depth(1).into_iter().enumerate() {
        let entry = entry.ok()?;
        if index == FILES_MAX {
            return None;
        }
        if !entry.file_type().is_dir() {
            let extension = entry.path().extension().unwrap_or_default();
            *counts
                .entry(extension.to_string_lossy().into_owned())
                .or_default() += 1;
        }
    }
    Some(counts)
}
