//! Simulates crashes by copying the database at a failpoint and opening the copy, and tests what happens
//! while a thread is paused at one. Each planted bug is compared with the correct behaviour.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use crate::support::mvcc::{Member, Setup};
use fail::FailScenario;
use store::backend::{Backend, Bucket, Options};
use store::bugs::Bug;

struct Fixture {
    // Failpoints are process-wide, so only one test at a time may use them.
    _failpoints: FailScenario<'static>,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self {
            _failpoints: FailScenario::setup(),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("db")
    }

    /// Copies the database file the next time that a thread reaches this failpoint. Returns the copy's path.
    fn crash_at(&self, failpoint: &str) -> PathBuf {
        let (path, copy) = (self.path(), self.dir.path().join("crashed"));
        let into = copy.clone();
        let count = AtomicU32::new(0);
        fail::cfg_callback(failpoint, move || {
            if count.fetch_add(1, Ordering::Relaxed) == 0 {
                fs::copy(&path, &into).unwrap();
            }
        })
        .unwrap();
        copy
    }
}

fn batches_of(limit: usize, bug: Option<Bug>) -> Setup {
    Setup {
        compaction_batch_limit: limit,
        ..Setup::default()
    }
    .with(bug)
}

/// Writes a fixed history, up to revision 10.
fn fill(member: &Member) {
    for key in ["a", "b", "a", "c", "b"] {
        member.put(key, "1");
    }
    member.delete("a");
    member.put("a", "2");
    member.put("d", "1");
    member.delete("c");
    member.backend.force_commit();
}

#[test]
fn interrupted_compaction_is_finished_after_a_restart() {
    for failpoint in [
        "compactBeforeCommitScheduledCompact",
        "compactAfterCommitScheduledCompact",
        "compactBeforeCommitBatch",
        "compactAfterCommitBatch",
        "compactBeforeSetFinishedCompact",
        "compactAfterSetFinishedCompact",
    ] {
        let fixture = Fixture::new();
        let setup = batches_of(2, None);
        let member = Member::open(&fixture.path(), setup);
        fill(&member);
        let crashed = fixture.crash_at(failpoint);
        member.compact(10);
        let crashed = Member::open(&crashed, setup);
        assert_eq!(crashed.store.rev(), 10, "{failpoint}");
        if failpoint == "compactBeforeCommitScheduledCompact" {
            assert_eq!(crashed.store.compact_rev(), -1);
            crashed.compact(10);
        }
        assert_eq!(crashed.store.compact_rev(), 10, "{failpoint}");
        crashed.finished(10);
        assert_eq!(crashed.pairs(0), member.pairs(0), "{failpoint}");
        assert_eq!(crashed.changes(10), ["10 delete c"], "{failpoint}");
        for member in [&crashed, &member] {
            member.put("e", "1");
        }
        assert_eq!(crashed.store.hash_kv(0), member.store.hash_kv(0));
        assert_eq!(crashed.backend.hash(), member.backend.hash());
    }
}

/// Writes and deletes three keys, up to revision 7, and interrupts the compaction at 7 after it has deleted
/// everything but before it is marked finished (etcd's TestReproduce17780).
fn revision_after_a_cut_compaction(bug: Option<Bug>) -> i64 {
    let fixture = Fixture::new();
    let setup = batches_of(6, bug);
    let member = Member::open(&fixture.path(), setup);
    for key in ["a", "b", "c"] {
        member.put(key, "1");
    }
    for key in ["a", "b", "c"] {
        member.delete(key);
    }
    let crashed = fixture.crash_at("compactBeforeSetFinishedCompact");
    member.compact(7);
    Member::open(&crashed, setup).store.rev()
}

#[test]
fn interrupted_compaction_does_not_lower_the_revision_unless_17780_is_on() {
    let revision = revision_after_a_cut_compaction;
    assert_eq!(revision(None), 7);
    assert_eq!(revision(Some(Bug::TombstoneCompacted)), 7);
    assert_eq!(revision(Some(Bug::RevisionFalls)), 1);
}

fn changes_from_the_compaction_on(bug: Option<Bug>) -> Vec<String> {
    let fixture = Fixture::new();
    let member = Member::open(&fixture.path(), batches_of(1000, bug));
    member.put("a", "1");
    let deleted = member.delete("a");
    member.put("b", "1");
    member.compact(deleted);
    member.changes(deleted)
}

#[test]
fn a_compaction_keeps_the_tombstone_at_its_revision_unless_18089_is_on() {
    let right = ["3 delete a", "4 put b"];
    assert_eq!(changes_from_the_compaction_on(None), right);
    let wrong = changes_from_the_compaction_on(Some(Bug::TombstoneCompacted));
    assert_eq!(wrong, right[1..]);
}

/// Returns the changes after a crash between two batches of a compaction. The first batch removes a
/// key's creation, and its tombstone is in the second.
fn changes_after_a_cut_compaction(bug: Option<Bug>) -> Vec<String> {
    let fixture = Fixture::new();
    let setup = batches_of(2, bug);
    let member = Member::open(&fixture.path(), setup);
    for key in ["a", "b", "b"] {
        member.put(key, "1");
    }
    let deleted = member.delete("a");
    let crashed = fixture.crash_at("compactAfterCommitBatch");
    member.compact(deleted);
    assert_eq!(member.changes(deleted), ["5 delete a"]);
    let crashed = Member::open(&crashed, setup);
    crashed.finished(deleted);
    crashed.changes(deleted)
}

#[test]
fn a_restart_keeps_a_tombstone_without_its_creation_unless_19179_is_on() {
    assert_eq!(changes_after_a_cut_compaction(None), ["5 delete a"]);
    let wrong = changes_after_a_cut_compaction(Some(Bug::TombstoneRestored));
    assert_eq!(wrong, [""; 0]);
}

fn hash_changes_with_a_restart(bug: Option<Bug>) -> bool {
    let fixture = Fixture::new();
    let setup = Setup::default().with(bug);
    let member = Member::open(&fixture.path(), setup);
    fill(&member);
    let hash = member.store.hash_kv(0).unwrap();
    drop(member);
    let member = Member::open(&fixture.path(), setup);
    member.store.hash_kv(0).unwrap() != hash
}

#[test]
fn a_hash_is_the_same_after_a_restart_unless_hash_skips_is_on() {
    assert!(!hash_changes_with_a_restart(None));
    assert!(hash_changes_with_a_restart(Some(Bug::HashSkips)));
}

fn backend(fixture: &Fixture, bug: Option<Bug>) -> Backend {
    let options = Options {
        batch_interval: Duration::from_secs(3600),
        batch_limit: 1000,
        bugs: Setup::default().with(bug).bugs,
    };
    Backend::open(&fixture.path(), options).unwrap()
}

#[test]
fn write_reaches_the_file_only_with_the_commit() {
    for (failpoint, expected) in [("beforeCommit", None), ("afterCommit", Some(b"1".to_vec()))] {
        let fixture = Fixture::new();
        let db = backend(&fixture, None);
        let crashed = fixture.crash_at(failpoint);
        db.batch().put(Bucket::Key, b"a", b"1");
        db.force_commit();
        fs::rename(crashed, fixture.dir.path().join("other")).unwrap();
        drop(db);
        fs::rename(fixture.dir.path().join("other"), fixture.path()).unwrap();
        let db = backend(&fixture, None);
        assert_eq!(db.get(Bucket::Key, b"a"), expected, "{failpoint}");
    }
}

/// Pauses a thread at the failpoint for at most `limit`. Returns a receiver that is signalled when the
/// thread arrives, and a sender whose drop releases it.
fn pause_at(failpoint: &str, limit: Duration) -> (mpsc::Receiver<()>, mpsc::Sender<()>) {
    let (arrive, arrived) = mpsc::channel();
    let (release, released) = mpsc::channel();
    let released = Mutex::new(released);
    fail::cfg_callback(failpoint, move || {
        arrive.send(()).unwrap();
        let _ = released.lock().unwrap().recv_timeout(limit);
    })
    .unwrap();
    (arrived, release)
}

#[test]
fn readers_do_not_wait_for_a_commit() {
    let fixture = Fixture::new();
    let db = backend(&fixture, None);
    let (arrived, release) = pause_at("beforeCommit", Duration::from_secs(60));
    db.batch().put(Bucket::Key, b"a", b"1");
    std::thread::scope(|scope| {
        scope.spawn(|| db.force_commit());
        arrived.recv().unwrap();
        let began = std::time::Instant::now();
        assert_eq!(db.get(Bucket::Key, b"a"), Some(b"1".to_vec()));
        assert_eq!(db.range(Bucket::Key, b"", None, 0).len(), 1);
        assert!(began.elapsed() < Duration::from_secs(30));
        drop(release);
    });
}

/// Replaces the database with a snapshot while a defragmentation is paused, writes a key and restarts.
/// Returns the values of the snapshot's key and of the new key.
fn after_a_replacement_during(failpoint: &str, bug: Option<Bug>) -> [Option<Vec<u8>>; 2] {
    let fixture = Fixture::new();
    let db = backend(&fixture, bug);
    db.batch().put(Bucket::Key, b"a", b"new");
    let snapshot = fixture.dir.path().join("snapshot");
    db.copy_to(&snapshot).unwrap();
    db.batch().put(Bucket::Key, b"a", b"old");
    // The correct code waits for the defragmentation, so its pause must end by itself.
    let limit = Duration::from_millis(if bug.is_some() { 60_000 } else { 500 });
    let (arrived, release) = pause_at(failpoint, limit);
    std::thread::scope(|scope| {
        scope.spawn(|| db.defragment().unwrap());
        arrived.recv().unwrap();
        db.replace(&snapshot).unwrap();
        assert_eq!(db.get(Bucket::Key, b"a"), Some(b"new".to_vec()));
        drop(release);
    });
    db.batch().put(Bucket::Key, b"b", b"later");
    db.force_commit();
    assert_eq!(db.get(Bucket::Key, b"a"), Some(b"new".to_vec()));
    drop(db);
    let db = backend(&fixture, bug);
    [db.get(Bucket::Key, b"a"), db.get(Bucket::Key, b"b")]
}

#[test]
fn a_defragmentation_does_not_undo_a_replacement_unless_20271_is_on() {
    for failpoint in ["defragBeforeCopy", "defragBeforeRename"] {
        let after = |bug| after_a_replacement_during(failpoint, bug);
        let right = [Some(b"new".to_vec()), Some(b"later".to_vec())];
        assert_eq!(after(None), right);
        let wrong = [Some(b"old".to_vec()), None];
        assert_eq!(after(Some(Bug::DefragSnapshot)), wrong);
    }
}
