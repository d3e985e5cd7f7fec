//! Runs random sequences of operations on the volume and the model, and compares the results.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use tempfile::TempDir;

use crate::disk::Options;
use crate::disk::journal::Metadata;
use crate::disk::loss::Survival;
use crate::disk::model::{Model, TreeContents};
use crate::disk::tree::{Ino, ROOT};
use crate::disk::volume::{Inode, Volume};

const PATHS: [&str; 10] = [
    "f", "g", "a", "b", "a/f", "a/g", "b/f", "a/b", "a/b/f", "b/a",
];

#[derive(Clone, Debug)]
enum FileOp {
    Create(usize),
    Mkdir(usize),
    Link(usize, usize),
    Unlink(usize),
    Rmdir(usize),
    Rename(usize, usize),
    /// Opens a file and keeps it open until the power loss.
    Open(usize),
    Write(usize, u16, u16, u8),
    Resize(usize, u16),
    Allocate(usize, u16, u16),
    Punch(usize, u16, u16),
    Sync(usize),
    SyncDirectory(usize),
    SyncAll,
    Lose(Survival, u64),
}

fn survival() -> impl Strategy<Value = (Survival, u64)> {
    let kinds = [Survival::SyncedOnly, Survival::Torn, Survival::Subset];
    (
        proptest::sample::select(kinds.to_vec()).no_shrink(),
        any::<u64>(),
    )
}

fn act() -> impl Strategy<Value = FileOp> {
    let path = || 0..PATHS.len();
    let (at, len) = (|| 0_u16..12_000, || 0_u16..9_000);
    prop_oneof![
        6 => path().prop_map(FileOp::Create),
        4 => path().prop_map(FileOp::Mkdir),
        2 => (path(), path()).prop_map(|(from, to)| FileOp::Link(from, to)),
        3 => path().prop_map(FileOp::Unlink),
        1 => path().prop_map(FileOp::Rmdir),
        5 => (path(), path()).prop_map(|(from, to)| FileOp::Rename(from, to)),
        1 => path().prop_map(FileOp::Open),
        12 => (path(), at(), len(), 1..=255_u8).prop_map(|(p, a, l, b)| FileOp::Write(p, a, l, b)),
        3 => (path(), at()).prop_map(|(p, to)| FileOp::Resize(p, to)),
        2 => (path(), at(), len()).prop_map(|(p, a, l)| FileOp::Allocate(p, a, l)),
        2 => (path(), at(), len()).prop_map(|(p, a, l)| FileOp::Punch(p, a, l)),
        4 => path().prop_map(FileOp::Sync),
        3 => (0..=PATHS.len()).prop_map(FileOp::SyncDirectory),
        1 => Just(FileOp::SyncAll),
        2 => survival().prop_map(|(kind, seed)| FileOp::Lose(kind, seed)),
    ]
}

/// Reads a directory tree, and each path's inode number to identify hard links.
fn read_tree(root: &Path) -> (TreeContents, BTreeMap<String, u64>) {
    let (mut seen, mut same) = (TreeContents::new(), BTreeMap::new());
    let mut todo = vec![String::new()];
    while let Some(prefix) = todo.pop() {
        for entry in fs::read_dir(root.join(&prefix)).unwrap().flatten() {
            let path = format!("{prefix}{}", entry.file_name().to_str().unwrap());
            let meta = entry.metadata().unwrap();
            same.insert(path.clone(), meta.ino());
            if meta.is_dir() {
                todo.push(format!("{path}/"));
                seen.insert(path, None);
            } else {
                seen.insert(path.clone(), Some(fs::read(root.join(path)).unwrap()));
            }
        }
    }
    (seen, same)
}

struct Pair {
    dir: TempDir,
    volume: Volume,
    model: Model,
    open: Vec<Arc<Inode>>,
}

impl Pair {
    fn new(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        fs::create_dir(&root).unwrap();
        Self {
            volume: Volume::open(&root, options).unwrap(),
            model: Model::new(options.metadata),
            open: Vec::new(),
            dir,
        }
    }

    fn read_tree(&self) -> (TreeContents, BTreeMap<String, u64>) {
        read_tree(&self.dir.path().join("data"))
    }

    fn find(&self, path: &str) -> io::Result<Ino> {
        path.split('/')
            .filter(|name| !name.is_empty())
            .try_fold(ROOT, |at, name| self.volume.lookup(at, OsStr::new(name)))
    }

    fn slot<'a>(&self, path: &'a str) -> io::Result<(Ino, &'a OsStr)> {
        let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
        Ok((self.find(dir)?, OsStr::new(name)))
    }

    fn with<T>(
        &mut self,
        path: &str,
        act: impl FnOnce(&Volume, &Inode) -> io::Result<T>,
    ) -> io::Result<T> {
        let ino = self.find(path)?;
        if self.model.file(path).is_none() {
            return Err(io::Error::other("not a file"));
        }
        let inode = self.volume.open_file(ino)?;
        let done = act(&self.volume, &inode);
        self.volume.release(&inode);
        done
    }

    /// Applies an operation to the volume and the model, which must agree on whether it succeeds.
    fn act(&mut self, act: &FileOp) {
        let path = |index: &usize| PATHS.get(*index).copied().unwrap_or("");
        let (done, modelled) = match act {
            FileOp::Create(p) => {
                let made = self.slot(path(p)).and_then(|(dir, name)| {
                    let inode = self.volume.create(dir, name, 0o644)?;
                    self.volume.release(&inode);
                    Ok(())
                });
                (made, self.model.make(path(p), false))
            }
            FileOp::Mkdir(p) => {
                let slot = self.slot(path(p));
                let made = slot.and_then(|(dir, name)| self.volume.mkdir(dir, name, 0o755));
                (made.map(|_| ()), self.model.make(path(p), true))
            }
            FileOp::Link(from, to) => {
                let linked = self.find(path(from)).and_then(|ino| {
                    let (dir, name) = self.slot(path(to))?;
                    self.volume.link(ino, dir, name)
                });
                (linked, self.model.link(path(from), path(to)))
            }
            FileOp::Unlink(p) => {
                let slot = self.slot(path(p));
                let gone = slot.and_then(|(dir, name)| self.volume.unlink(dir, name));
                (gone, self.model.unlink(path(p), false))
            }
            FileOp::Rmdir(p) => {
                let slot = self.slot(path(p));
                let gone = slot.and_then(|(dir, name)| self.volume.rmdir(dir, name));
                (gone, self.model.unlink(path(p), true))
            }
            FileOp::Rename(from, to) => {
                let renamed = self
                    .slot(path(from))
                    .and_then(|old| self.volume.rename(old, self.slot(path(to))?, true));
                (renamed, self.model.rename(path(from), path(to)))
            }
            FileOp::Open(p) => {
                if self.model.file(path(p)).is_some() {
                    let ino = self.find(path(p)).unwrap();
                    self.open.push(self.volume.open_file(ino).unwrap());
                }
                return;
            }
            FileOp::Write(p, at, len, byte) => {
                let (at, len) = (usize::from(*at), usize::from(*len));
                let data: Vec<u8> = (0..len)
                    .map(|index| byte.wrapping_add(index as u8))
                    .collect();
                let written = self.with(path(p), |volume, inode| {
                    volume.write(inode, at as u64, &data, None)
                });
                let modelled = self.model.change(path(p), |bytes| {
                    // An empty write changes nothing, whatever its offset.
                    if len > 0 {
                        bytes.resize(bytes.len().max(at + len), 0);
                        bytes[at..at + len].copy_from_slice(&data);
                    }
                });
                (written, modelled)
            }
            FileOp::Resize(p, to) => {
                let resized = self.with(path(p), |volume, inode| {
                    volume.resize(inode, u64::from(*to))
                });
                let to = usize::from(*to);
                (
                    resized,
                    self.model.change(path(p), |bytes| bytes.resize(to, 0)),
                )
            }
            FileOp::Allocate(p, at, len) => {
                let range = u64::from(*at)..u64::from(*at) + u64::from(*len) + 1;
                let end = range.end as usize;
                let done = self.with(path(p), |volume, inode| {
                    volume.allocate(inode, 0, range, None)
                });
                let modelled = self.model.change(path(p), |bytes| {
                    bytes.resize(bytes.len().max(end), 0);
                });
                (done, modelled)
            }
            FileOp::Punch(p, at, len) => {
                let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
                let range = u64::from(*at)..u64::from(*at) + u64::from(*len) + 1;
                let (start, end) = (range.start as usize, range.end as usize);
                let done = self.with(path(p), |volume, inode| {
                    volume.allocate(inode, mode, range, None)
                });
                let modelled = self.model.change(path(p), |bytes| {
                    let end = end.min(bytes.len());
                    bytes[start.min(end)..end].fill(0);
                });
                (done, modelled)
            }
            FileOp::Sync(p) => {
                let synced = self.with(path(p), |volume, inode| volume.sync(inode, u64::MAX));
                (synced, self.model.sync(path(p)))
            }
            FileOp::SyncDirectory(p) => {
                if self.model.sync_directory(path(p)).is_some() {
                    let ino = self.find(path(p)).unwrap();
                    self.volume.sync_directory(ino, u64::MAX).unwrap();
                }
                return;
            }
            FileOp::SyncAll => {
                self.volume.sync_all().unwrap();
                self.model.sync_all();
                let spool = self.dir.path().join("data.unsynced");
                assert!(!spool.exists(), "a plain directory once all is durable");
                assert!(self.volume.unsynced().is_empty());
                return;
            }
            FileOp::Lose(survival, seed) => return self.lose(*survival, *seed),
        };
        assert_eq!(done.is_ok(), modelled.is_some(), "{act:?}: {done:?}");
        assert_eq!(self.read_tree().0, self.model.current(), "after {act:?}");
    }

    fn lose(&mut self, survival: Survival, seed: u64) {
        let report = self.volume.lose(survival, seed).unwrap();
        let (seen, same) = self.read_tree();
        match survival {
            Survival::SyncedOnly => {
                assert_eq!(seen, self.model.synced());
                assert_eq!((report.writes_kept, report.changes_kept), (0, 0));
            }
            Survival::Torn => {
                assert!(self.model.torn(&seen), "{seen:?}\n{:#?}", self.model);
                assert!(report.writes_torn <= 1);
            }
            Survival::Subset => {
                assert!(self.model.plausible(&seen), "{seen:?}\n{:#?}", self.model);
            }
        }
        for inode in self.open.drain(..) {
            self.volume.release(&inode);
        }
        assert!(self.volume.unsynced().is_empty());
        let held = &self.volume.held;
        assert_eq!(held.load(std::sync::atomic::Ordering::Relaxed), 0);
        self.model = Model::settled(self.volume.options.metadata, &seen, &same);
    }
}

fn options(strict: bool) -> Options {
    let metadata = if strict {
        Metadata::Strict
    } else {
        Metadata::Ordered
    };
    Options {
        metadata,
        ..Options::default()
    }
}

/// Syncing the target directory of a rename also commits the file's earlier creation. A later sync of the source
/// directory must not restore the old name.
#[test]
fn strict_directory_sync_also_commits_the_changes_that_it_depends_on() {
    let [a, b, old, new] = ["a", "b", "a/f", "b/f"].map(|path| {
        let found = PATHS.iter().position(|it| *it == path);
        found.unwrap()
    });
    let mut pair = Pair::new(options(true));
    for act in [
        FileOp::Mkdir(a),
        FileOp::Mkdir(b),
        FileOp::SyncDirectory(PATHS.len()),
        FileOp::Create(old),
        FileOp::Rename(old, new),
        FileOp::SyncDirectory(b),
        FileOp::SyncDirectory(a),
        FileOp::Lose(Survival::SyncedOnly, 0),
    ] {
        pair.act(&act);
    }
    let left: Vec<String> = pair.read_tree().0.into_keys().collect();
    assert_eq!(left, ["a", "b", "b/f"]);
}

/// Covers empty writes explicitly, because the random tests rarely generate them.
#[test]
fn empty_write_does_not_extend_a_file() {
    let mut pair = Pair::new(options(false));
    for act in [
        FileOp::Create(0),
        FileOp::Write(0, 100, 0, 1),
        FileOp::Sync(0),
    ] {
        pair.act(&act);
    }
    pair.act(&FileOp::Lose(Survival::SyncedOnly, 0));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn state_after_a_power_loss_matches_the_model(
        strict in any::<bool>(),
        acts in proptest::collection::vec(act(), 1..60),
        last in survival(),
    ) {
        let mut pair = Pair::new(options(strict));
        for act in &acts {
            pair.act(act);
        }
        pair.act(&FileOp::Lose(last.0, last.1));
    }

    #[test]
    fn power_loss_is_deterministic_for_a_seed(
        strict in any::<bool>(),
        acts in proptest::collection::vec(act(), 1..40),
        last in survival(),
    ) {
        let [mut first, mut second] = [(); 2].map(|()| Pair::new(options(strict)));
        for act in acts.iter().filter(|act| !matches!(act, FileOp::Lose(..))) {
            first.act(act);
            second.act(act);
        }
        let reports = [&first, &second].map(|pair| pair.volume.lose(last.0, last.1).unwrap());
        prop_assert_eq!(first.read_tree().0, second.read_tree().0);
        prop_assert_eq!(&reports[0], &reports[1]);
    }

    /// With a small dirty limit, the oldest writes become durable first, so a power loss restores some past state that
    /// is no older than the last sync.
    #[test]
    fn writes_over_the_dirty_limit_are_flushed_in_order(
        writes in proptest::collection::vec((0..2_usize, 0_u16..12_000, 1_u16..4_000, 1..=255_u8), 1..40),
    ) {
        let mut pair = Pair::new(Options { dirty_limit: 16 << 10, ..Options::default() });
        pair.act(&FileOp::Create(0));
        pair.act(&FileOp::Create(1));
        pair.act(&FileOp::SyncAll);
        let mut past = vec![pair.read_tree().0];
        for (path, at, len, byte) in writes {
            pair.act(&FileOp::Write(path, at, len, byte));
            past.push(pair.read_tree().0);
            let held = pair.volume.held.load(std::sync::atomic::Ordering::Relaxed);
            prop_assert!(held <= 16 << 10, "{}", held);
        }
        pair.volume.lose(Survival::SyncedOnly, 0).unwrap();
        prop_assert!(past.contains(&pair.read_tree().0));
    }
}
