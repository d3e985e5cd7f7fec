//! Reads what members' processes use, from `/proc` and their directories. The functions block briefly.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

use super::{Cluster, find};

/// The maximum number of processes of one member, and of files in its data directory, that are read.
const PROCESSES_MAX: usize = 64;
const FILES_MAX: usize = 100_000;

/// The scheduler's statistics of a thread, in nanoseconds since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadTimes {
    pub(crate) running: u64,
    /// Time that it was runnable and waited for a CPU.
    pub(crate) waiting: u64,
}

impl Cluster {
    pub(crate) async fn pid(&self, name: &str) -> Option<i32> {
        let process = self.process(name).await?;
        process.is_running().then(|| process.pid())
    }

    /// The path at which the harness sees a member's data directory, also on a simulated disk.
    pub(crate) async fn visible_data_dir(&self, name: &str) -> anyhow::Result<PathBuf> {
        match &self.inner.disks {
            Some(disks) => Ok(disks.of(name).await?.outside()),
            None => Ok(find(&*self.inner.members.lock().await, name)?.data_dir()),
        }
    }

    /// The log of every member, including removed ones.
    pub(crate) async fn log_files(&self) -> Vec<(String, PathBuf)> {
        let members = self.inner.members.lock().await;
        let logs = members.iter();
        Vec::from_iter(logs.map(|(name, member)| (name.clone(), member.log())))
    }
}

/// A process and its descendants, since a member's command may be a script that starts the store.
fn process_tree(pid: i32) -> Vec<i32> {
    let mut pids = vec![pid];
    for index in 0..PROCESSES_MAX {
        let Some(pid) = pids.get(index) else { break };
        let children = read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let children = children.unwrap_or_default();
        pids.extend(children.split_whitespace().flat_map(str::parse::<i32>));
    }
    pids.truncate(PROCESSES_MAX);
    pids
}

/// The threads of a process and its descendants, by their directories in `/proc`.
pub(crate) fn threads(pid: i32) -> BTreeMap<PathBuf, ThreadTimes> {
    let pids = process_tree(pid).into_iter();
    let tasks = pids.flat_map(|pid| read_dir(format!("/proc/{pid}/task")));
    let read = |dir: PathBuf| {
        let text = read_to_string(dir.join("schedstat")).ok()?;
        let mut numbers = text.split_whitespace().flat_map(str::parse);
        let (running, waiting) = (numbers.next()?, numbers.next()?);
        Some((dir, ThreadTimes { running, waiting }))
    };
    let dirs = tasks.flatten().flatten().map(|task| task.path());
    dirs.filter_map(read).collect()
}

/// Whether a thread is in uninterruptible sleep, which usually means that it waits for a disk.
pub(crate) fn waits_for_io(thread: &Path) -> bool {
    state(thread) == Some('D')
}

/// Whether no thread of a process is running, or waiting for a CPU or a disk.
pub(super) fn is_asleep(pid: i32) -> bool {
    let mut threads = threads(pid).into_keys();
    threads.all(|thread| !matches!(state(&thread), Some('R' | 'D')))
}

fn state(thread: &Path) -> Option<char> {
    let stat = read_to_string(thread.join("stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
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
    let (mut dirs, mut remaining) = (vec![dir.to_owned()], FILES_MAX);
    while let Some(dir) = dirs.pop() {
        for entry in read_dir(dir).ok()?.flatten() {
            remaining = remaining.checked_sub(1)?;
            let path = entry.path();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                dirs.push(path);
            } else {
                let extension = path.extension().unwrap_or_default().to_string_lossy();
                *counts.entry(extension.into_owned()).or_default() += 1;
            }
        }
    }
    Some(counts)
}
