//! Builds healthy clusters with the history of a production cluster. Each test case changes a copy of one.

use std::path::{Path, PathBuf};
use std::process::Command;

use api::pb::mvccpb::KeyValue;
use datadir::wal_files;
use nix::sys::signal::Signal;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;

use super::etcd::{Process, Testbed, member_dir, wait_for};
use super::workload::{compact, enable_auth, pad_wal, write};

/// The flag that makes Raft snapshots frequent, so that a short history has several.
pub(super) const SNAPSHOT_OFTEN: &str = "--snapshot-count=40";

/// The files of a cluster that is not running.
pub(super) struct State {
    pub(super) dir: TempDir,
    pub(super) size: usize,
    /// A description of how these files were produced, for failure messages.
    pub(super) history: String,
    /// The key-values that the cluster returned after its last acknowledged write.
    pub(super) acknowledged: Vec<KeyValue>,
    pub(super) has_auth: bool,
}

pub(super) fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp")
        .args(["-aT", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(status.unwrap().success(), "cannot copy {}", from.display());
}

impl State {
    pub(super) fn new(size: usize, history: String) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            size,
            history,
            acknowledged: Vec::new(),
            has_auth: false,
        }
    }

    /// Waits until the running members have saved the cluster version. Until then, the files do not state their release.
    pub(super) fn wait_for_version(&self, testbed: &Testbed) {
        let version = format!("{}.{}.0", testbed.release.major, testbed.release.minor);
        let has_version = |member| {
            let database = datadir::Database::open(&self.database(member));
            let meta = database.and_then(|database| datadir::Meta::read(&database));
            meta.is_ok_and(|meta| meta.cluster_version == version)
        };
        wait_for(|| (0..self.size).all(has_version).then_some(())).expect("a cluster version");
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn member(&self, member: usize) -> PathBuf {
        member_dir(self.path(), member)
    }

    pub(super) fn members(&self) -> Vec<PathBuf> {
        (0..self.size).map(|member| self.member(member)).collect()
    }

    pub(super) fn database(&self, member: usize) -> PathBuf {
        self.member(member).join("member/snap/db")
    }

    /// A copy of the member's database from before the last writes.
    pub(super) fn earlier_database(&self, member: usize) -> PathBuf {
        self.member(member).with_extension("earlier")
    }

    pub(super) fn wal_files(&self, member: usize) -> Vec<PathBuf> {
        let files = wal_files(&self.member(member).join("member/wal"));
        files
            .unwrap_or_default()
            .into_iter()
            .map(|file| file.path)
            .collect()
    }

    pub(super) fn is_purged(&self, member: usize) -> bool {
        self.wal_files(member)
            .first()
            .is_some_and(|file| !file.ends_with("0000000000000000-0000000000000000.wal"))
    }

    pub(super) fn fork(&self, event: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        copy(self.path(), dir.path());
        Self {
            dir,
            size: self.size,
            history: format!("{}, {event}", self.history),
            acknowledged: self.acknowledged.clone(),
            has_auth: self.has_auth,
        }
    }

    pub(super) fn start(&self, testbed: &Testbed, flags: &[&str]) -> Vec<Process> {
        testbed.start_all(self.path(), self.size, flags)
    }

    /// Records the cluster's key-values as `acknowledged`, and waits until the first `running` members have recorded
    /// that all of them are committed.
    pub(super) fn settle(&mut self, testbed: &Testbed, running: usize) {
        pad_wal(testbed, 0, 2, 600);
        self.acknowledged = wait_for(|| testbed.client(0).data().ok()).unwrap();
        (1..running).for_each(|member| drop(testbed.client(member)));
    }

    /// Saves a copy of each member's database, makes a few more writes, and stops or kills the members.
    pub(super) fn finish(
        &mut self,
        testbed: &Testbed,
        mut processes: Vec<Process>,
        is_killed: bool,
        rng: &mut ChaCha8Rng,
    ) {
        for (member, process) in processes.iter_mut().enumerate() {
            process.signal(Signal::SIGSTOP);
            copy(&self.database(member), &self.earlier_database(member));
            process.signal(Signal::SIGCONT);
        }
        write(testbed, 0, rng.random_range(2..12), rng);
        self.settle(testbed, processes.len());
        self.history += if is_killed { ", killed" } else { ", stopped" };
        if !is_killed {
            Process::stop_all(processes);
        }
    }
}

/// Runs one cluster through several stages, and returns a copy of its files after each.
pub(super) fn build(testbed: &Testbed, size: usize, rng: &mut ChaCha8Rng) -> Vec<State> {
    let mut young = State::new(size, format!("{size} member(s) of {}", testbed.release));
    let processes = young.start(testbed, &[]);
    write(testbed, 0, 120, rng);
    young.wait_for_version(testbed);
    young.finish(testbed, processes, true, rng);

    let mut two_files = young.fork("filled a WAL file");
    let mut processes = two_files.start(testbed, &[SNAPSHOT_OFTEN]);
    write(testbed, 0, 40, rng);
    let _ = compact(&testbed.client(0), 20);
    // m3 misses what follows, and catches up by a snapshot.
    processes.truncate(2);
    pad_wal(testbed, 0, 44, 1_500_000);
    write(testbed, 0, 110, rng);
    two_files.finish(testbed, processes, false, rng);

    let mut purged = two_files.fork("purged");
    let processes = purged.start(testbed, &[SNAPSHOT_OFTEN, "--max-wals=1"]);
    write(testbed, 0, 30, rng);
    let is_purged = || {
        (0..size.min(2))
            .all(|member| purged.is_purged(member))
            .then_some(())
    };
    wait_for(is_purged).expect("etcd purges the first WAL file");
    drop(testbed.client(size - 1));
    purged.finish(testbed, processes, false, rng);

    let mut with_auth = purged.fork("enabled auth");
    let processes = with_auth.start(testbed, &[SNAPSHOT_OFTEN]);
    enable_auth(&testbed.client(0));
    with_auth.has_auth = true;
    write(testbed, 0, 60, rng);
    with_auth.finish(testbed, processes, true, rng);
    vec![young, two_files, purged, with_auth]
}
