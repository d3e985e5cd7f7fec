//! Derives the states that a crash can leave from a [recording](crate::recording).
//!
//! The operations are applied to a [`Volume`], which knows what is durable. After each operation,
//! [`Replay::crashes`] lists the states that no earlier operation could leave, and [`Replay::export`] writes one of them
//! to a directory. A kill flushes nothing, so one replay follows all processes of a member: see [`Replay::resume`].

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, DirBuilder};
use std::io;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use walkdir::WalkDir;

use super::backing::Backing;
use super::content::WriteOutcome;
use super::holes::{copy_file, is_same};
use super::loss::{LossPlan, sectors};
use super::tree::Kind;
use super::volume::{Inode, Volume};
use super::{Metadata, Options, Survival};
use crate::recording::{Call, Operation};
use crate::rng::SplitMix64;

/// Which of the unsynced changes survive a crash right after an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Crash {
    /// All survive, as when only the process dies.
    Kill,
    /// None survives.
    PowerLoss,
    /// All earlier changes survive, and this many of the sectors that the last write changed.
    Torn(usize),
    /// All survive, except for this one of the sectors that the last write changed.
    Hole(usize),
    /// Only the last write survives. After a directory operation, only directory operations do.
    Alone,
    /// The changes that [`Survival::Subset`] chooses with this seed survive.
    Subset(u64),
    /// All survive, except for the change with this sequence number. A directory operation is lost with those that need
    /// it, and a write with all unsynced data of its file. [`Replay::crashes`] does not list these.
    Without(u64),
}

impl Crash {
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerLoss | Self::Without(_) => "power loss",
            Self::Torn(_) => "torn write",
            Self::Hole(_) | Self::Alone | Self::Subset(_) => "reordered write",
        }
    }
}

/// An operation that changed the files, or made something durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// `create`, `write`, `truncate`, `allocate`, `sync`, `mkdir`, `remove`, `rename` or `link`.
    pub verb: &'static str,
    /// The path after the operation; empty if the file has been removed.
    pub path: PathBuf,
    /// Identifies a regular file within this replay.
    pub file: Option<u64>,
}

/// What the last operation did.
enum Last {
    Nothing,
    /// The sequence number of a write, and its sectors that changed.
    Write(u64, Vec<Range<u64>>),
    Resize,
    Name,
    Sync,
}

pub struct Replay {
    volume: Volume,
    files: HashMap<u64, Arc<Inode>>,
    last: Last,
    /// The volume's number of writebacks before the last operation. A full journal is written back without a sync.
    writebacks: u64,
    /// For each operation of the current process, the time of its return and the latest change before it.
    returns: Vec<(u64, u64)>,
}

/// Copies the directories and regular files in `from` to the new directory `to`.
pub fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    for entry in WalkDir::new(from) {
        let entry = entry?;
        let to = to.join(entry.relative_path());
        if entry.file_type().is_dir() {
            create_dir(&to)?;
        } else if entry.file_type().is_file() {
            copy_file(entry.path(), &to)?;
        }
    }
    Ok(())
}

fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

impl Replay {
    /// Starts from the files in `start`, which count as durable. The replay works in the new directory `scratch`, and
    /// in a sibling of it.
    pub fn new(start: &Path, scratch: &Path, metadata: Metadata) -> io::Result<Self> {
        copy_dir(start, scratch)?;
        let mut volume = Volume::open(
            scratch,
            Options {
                metadata,
                // The size of the recordings is limited already.
                dirty_limit: u64::MAX,
            },
        )?;
        volume.syncs_backing = false;
        Ok(Self {
            volume,
            files: HashMap::new(),
            last: Last::Nothing,
            writebacks: 0,
            returns: Vec::new(),
        })
    }

    /// Continues with the next process, which starts on the directory `found`. Unsynced changes stay unsynced, unless
    /// `found` differs: then the difference becomes durable, and [`Replay::crashes`] lists a power loss.
    pub fn resume(&mut self, found: &Path) -> io::Result<()> {
        self.files.clear();
        self.returns.clear();
        self.last = if self.volume.adopt_differences(found)? {
            Last::Sync
        } else {
            Last::Nothing
        };
        Ok(())
    }

    /// The sequence number of the latest change to contents or directories.
    pub fn last_change(&self) -> u64 {
        self.volume.last_seq()
    }

    /// The sequence numbers of the changes that are not durable yet.
    pub fn unsynced_changes(&self) -> BTreeSet<u64> {
        let space = self.volume.space();
        let mut changes: BTreeSet<u64> = space.journal.iter().map(|change| change.seq).collect();
        for inode in space.inodes.values() {
            changes.extend(inode.data().content.unsynced_changes());
        }
        changes
    }

    /// The sequence number of the latest change when an operation began.
    fn last_change_before(&self, operation: &Operation) -> u64 {
        let earlier = self
            .returns
            .partition_point(|(at, _)| *at <= operation.entered_ns);
        self.returns
            .get(earlier)
            .map_or(self.last_change(), |(_, seq)| *seq)
    }

    /// Applies an operation. Returns `None` if it changed nothing. Fails if it does not fit the earlier operations.
    pub fn apply(&mut self, operation: &Operation) -> io::Result<Option<Replayed>> {
        self.returns
            .push((operation.monotonic_ns, self.last_change()));
        self.writebacks = self.volume.writebacks.load(Ordering::Relaxed);
        let before = self.count_unsynced();
        let volume = &self.volume;
        let (verb, path) = match &operation.call {
            Call::Open { file, path } => return self.open(*file, path),
            Call::Write { file, .. }
            | Call::Resize { file, .. }
            | Call::Allocate { file, .. }
            | Call::Sync { file }
            | Call::SyncLastWrite { file } => {
                // An unknown file has been removed, and no crash can bring it back.
                let inode = self.files.get(file).cloned();
                return inode.map_or(Ok(None), |inode| self.modify(&inode, operation));
            }
            Call::SyncDirectory { path } => {
                if let Ok(dir) = volume.find(path) {
                    volume.sync_directory(dir, self.last_change_before(operation))?;
                }
                ("sync", path.as_path())
            }
            Call::SyncAll => volume
                .write_back(self.last_change_before(operation))
                .map(|()| ("sync", Path::new(".")))?,
            Call::Mkdir { path } => {
                let (dir, name) = volume.find_parent(path)?;
                volume.mkdir(dir, name, 0o700)?;
                ("mkdir", path.as_path())
            }
            Call::Remove { path } => {
                volume.remove(path)?;
                ("remove", path.as_path())
            }
            Call::Rename { from, to } => {
                volume.rename(volume.find_parent(from)?, volume.find_parent(to)?, true)?;
                ("rename", to.as_path())
            }
            Call::Link { from, to } => {
                let (dir, name) = volume.find_parent(to)?;
                volume.link(volume.find(from)?, dir, name)?;
                ("link", to.as_path())
            }
            Call::Send { .. } | Call::Unseen { .. } | Call::Full | Call::End { .. } => {
                return Ok(None);
            }
        };
        if self.count_unsynced() == before {
            return Ok(None);
        }
        self.last = if verb == "sync" {
            Last::Sync
        } else {
            Last::Name
        };
        Ok(Some(Replayed {
            verb,
            path: path.to_owned(),
            file: None,
        }))
    }

    fn open(&mut self, file: u64, path: &Path) -> io::Result<Option<Replayed>> {
        let volume = &self.volume;
        self.files
            .retain(|_, inode| volume.inode(inode.ino).is_ok());
        if let Ok(ino) = volume.find(path) {
            self.files.insert(file, volume.open_file(ino)?);
            return Ok(None);
        }
        // Another thread renamed or removed the file before this call was recorded.
        if self
            .files
            .get(&file)
            .is_some_and(|inode| volume.links(inode.ino) > 0)
            || path.to_string_lossy().ends_with(" (deleted)")
        {
            return Ok(None);
        }
        let (dir, name) = volume.find_parent(path)?;
        let inode = volume.create(dir, name, 0o600)?;
        let replayed = Replayed {
            verb: "create",
            path: path.to_owned(),
            file: Some(inode.ino),
        };
        self.files.insert(file, inode);
        self.last = Last::Name;
        Ok(Some(replayed))
    }

    fn modify(&mut self, inode: &Inode, operation: &Operation) -> io::Result<Option<Replayed>> {
        let (volume, data) = (&self.volume, &operation.data);
        let (before, mut last) = (self.count_unsynced(), Last::Resize);
        let verb = match operation.call {
            Call::Write { .. } if data.is_empty() => return Ok(None),
            Call::Write { at, .. } => {
                let old = volume.read(inode, at, data.len())?;
                let differs = |sector: &Range<u64>| {
                    let part = (sector.start - at) as usize..(sector.end - at) as usize;
                    old.get(part.clone()) != Some(&data[part])
                };
                let changed = Vec::from_iter(sectors(at..at + data.len() as u64).filter(differs));
                volume.write(inode, at, data, None)?;
                if changed.is_empty() {
                    return Ok(None);
                }
                last = Last::Write(volume.last_seq(), changed);
                "write"
            }
            Call::Resize { to, .. } => volume.resize(inode, to).map(|()| "truncate")?,
            Call::Allocate { mode, at, len, .. } => volume
                .allocate(inode, mode, at..at + len, None)
                .map(|()| "allocate")?,
            Call::SyncLastWrite { .. } => {
                last = Last::Sync;
                volume.sync_last_write(inode, self.last_change_before(operation))?;
                "sync"
            }
            _ => {
                last = Last::Sync;
                volume.sync(inode, self.last_change_before(operation))?;
                "sync"
            }
        };
        if self.count_unsynced() == before {
            return Ok(None);
        }
        self.last = last;
        let path = volume.path(inode.ino).unwrap_or_default();
        Ok(Some(Replayed {
            verb,
            path,
            file: Some(inode.ino),
        }))
    }

    /// The numbers of unsynced changes to contents and to directories.
    fn count_unsynced(&self) -> (usize, usize) {
        let space = self.volume.space();
        let records = space
            .inodes
            .values()
            .map(|inode| inode.data().content.count_unsynced());
        (records.sum(), space.journal.len())
    }

    /// The crashes after the last operation that leave a new state. Of a long write, only three tears and two holes are
    /// listed. [`Crash::PowerLoss`] is listed if, and only if, the operation made something durable.
    pub fn crashes(&self, seed: u64) -> Vec<Crash> {
        let (records, names) = self.count_unsynced();
        let mut crashes = vec![Crash::Kill];
        let is_reordered = match &self.last {
            Last::Nothing => return Vec::new(),
            Last::Sync => return vec![Crash::PowerLoss],
            Last::Write(_, changed) => {
                let count = changed.len();
                let inner = 1 + SplitMix64::new(seed).below(count as u64 - 1) as usize;
                let tears = BTreeSet::from([1, inner, count - 1]);
                crashes.extend(
                    tears
                        .into_iter()
                        .filter(|kept| (1..count).contains(kept))
                        .map(Crash::Torn),
                );
                crashes.extend(
                    [0, inner]
                        .into_iter()
                        .filter(|lost| lost + 1 < count)
                        .map(Crash::Hole),
                );
                records + names > 1
            }
            Last::Resize => false,
            Last::Name => records > 0,
        };
        crashes.extend(is_reordered.then_some(Crash::Alone));
        crashes.extend((records + names > 2).then_some(Crash::Subset(seed)));
        if self.volume.writebacks.load(Ordering::Relaxed) > self.writebacks {
            crashes.push(Crash::PowerLoss);
        }
        crashes
    }

    /// Writes the state that this crash leaves now to the new directory `to`.
    pub fn export(&self, crash: Crash, to: &Path) -> io::Result<()> {
        let space = self.volume.space();
        let (survival, seed) = match crash {
            Crash::Kill | Crash::Torn(_) | Crash::Hole(_) => (Survival::Torn, 0),
            Crash::PowerLoss | Crash::Alone | Crash::Without(_) => (Survival::SyncedOnly, 0),
            Crash::Subset(seed) => (Survival::Subset, seed),
        };
        let mut rng = SplitMix64::new(seed);
        let spared = match (survival, crash, &self.last) {
            (_, Crash::Without(seq), _) => space.journal.all_without(seq),
            (Survival::Subset, ..) => space.journal.subset(&mut rng),
            (Survival::Torn, ..) | (_, Crash::Alone, Last::Name) => vec![true; space.journal.len()],
            _ => vec![false; space.journal.len()],
        };
        let last_write = match (&self.last, crash) {
            (Last::Write(seq, changed), Crash::Torn(kept)) => {
                Some((*seq, WriteOutcome::Torn(changed[..kept].to_vec())))
            }
            (Last::Write(seq, changed), Crash::Hole(lost)) => Some((
                *seq,
                WriteOutcome::Torn([&changed[..lost], &changed[lost + 1..]].concat()),
            )),
            (Last::Write(seq, _), Crash::Alone) => Some((*seq, WriteOutcome::Survived)),
            _ => None,
        };
        let kept = || {
            space
                .journal
                .iter()
                .zip(&spared)
                .filter_map(|(change, spared)| spared.then_some(change))
        };
        let mut plan = LossPlan::new(survival, (seed, rng), u64::MAX, kept());
        let mut tree = space.durable.clone();
        kept()
            .flat_map(|change| &change.edits)
            .for_each(|edit| tree.apply(edit));
        create_dir(to)?;
        let mut exported = HashMap::new();
        for (path, ino) in tree.walk() {
            let inode = space.inode(ino)?;
            if inode.kind == Kind::Directory {
                create_dir(&to.join(path))?;
                continue;
            }
            if let Some(other_name) = exported.insert(ino, to.join(&path)) {
                fs::hard_link(other_name, to.join(path))?;
                continue;
            }
            let file = copy_file(&self.volume.location(&space, ino), &to.join(path))?;
            let content = &inode.data().content;
            let loses_data = match crash {
                Crash::Kill => false,
                Crash::Without(lost) => content.unsynced_changes().any(|seq| seq == lost),
                _ => !content.is_durable(),
            };
            if loses_data {
                content.clone().lose(
                    &file,
                    space.journal.metadata,
                    |record| match &last_write {
                        Some((seq, outcome)) if record.seq == *seq => outcome.clone(),
                        _ => plan.outcome(ino, record),
                    },
                )?;
            }
        }
        Ok(())
    }

    /// The path at which a file's current content can be read.
    pub fn location(&self, file: u64) -> PathBuf {
        self.volume.location(&self.volume.space(), file)
    }

    /// The regular files, each with its relative path.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let space = self.volume.space();
        let mut files = space.current.walk();
        files.retain(|(_, ino)| {
            space
                .inode(*ino)
                .is_ok_and(|inode| inode.kind == Kind::File)
        });
        files.sort();
        files
    }

    /// A file that is missing from the directory `real`, or only there, or has other content there.
    pub fn find_difference(&self, real: &Path) -> io::Result<Option<PathBuf>> {
        let listed = Backing::open(real)?.scan()?.into_iter();
        let mut rest = BTreeSet::from_iter(
            listed.filter_map(|(path, kind)| (kind == Kind::File).then_some(path)),
        );
        for (path, file) in self.files() {
            if !rest.remove(&path) || !is_same(&self.location(file), &real.join(&path))? {
                return Ok(Some(path));
            }
        }
        Ok(rest.pop_first())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Files = Vec<(String, Vec<u8>)>;

    /// The states after each of these calls, which start from the durable file `old`.
    fn states(metadata: Metadata, calls: Vec<(Call, &[u8])>) -> Vec<Vec<(Crash, Files)>> {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("start")).unwrap();
        fs::write(at("start/old"), "old").unwrap();
        let mut replay = Replay::new(&at("start"), &at("replay"), metadata).unwrap();
        let read = |replay: &Replay, crash| {
            replay.export(crash, &at("state")).unwrap();
            let entries = fs::read_dir(at("state")).unwrap().map(Result::unwrap);
            let mut files: Files = entries
                .map(|it| {
                    (
                        it.file_name().into_string().unwrap(),
                        fs::read(it.path()).unwrap(),
                    )
                })
                .collect();
            fs::remove_dir_all(at("state")).unwrap();
            files.sort();
            (crash, files)
        };
        let after = |(call, data): (Call, &[u8])| match replay
            .apply(&Operation::new(call, data.to_vec()))
            .unwrap()
        {
            Some(_) => replay
                .crashes(1)
                .into_iter()
                .map(|crash| read(&replay, crash))
                .collect(),
            None => Vec::new(),
        };
        calls.into_iter().map(after).collect()
    }

    fn files(files: &[(&str, &[u8])]) -> Files {
        files
            .iter()
            .map(|(name, bytes)| ((*name).to_owned(), bytes.to_vec()))
            .collect()
    }

    fn open(file: u64, path: &str) -> (Call, &'static [u8]) {
        (
            Call::Open {
                file,
                path: path.into(),
            },
            b"",
        )
    }

    #[test]
    fn a_write_is_torn_only_between_sectors_that_it_changes() {
        let new = [[1; 512], [0; 512], [2; 512]].concat();
        let calls = vec![
            open(7, "old"),
            (Call::Write { file: 7, at: 0 }, &[0; 1536][..]),
            (Call::Sync { file: 7 }, b""),
            (Call::Write { file: 7, at: 0 }, &new),
            (Call::Write { file: 7, at: 0 }, &new),
        ];
        let states = states(Metadata::Ordered, calls);
        let state = |sectors: [u8; 3]| files(&[("old", &sectors.map(|byte| [byte; 512]).concat())]);
        let expected = [
            (Crash::Kill, state([1, 0, 2])),
            (Crash::Torn(1), state([1, 0, 0])),
            (Crash::Hole(0), state([0, 0, 2])),
        ];
        assert_eq!(states[3], expected);
        assert_eq!([0, 2, 4].map(|call| states[call].len()), [0, 1, 0]);
    }

    #[test]
    fn a_new_file_can_have_its_name_without_its_data() {
        let calls = || {
            vec![
                open(7, "tmp"),
                (Call::Write { file: 7, at: 0 }, &b"new"[..]),
                (
                    Call::Rename {
                        from: "tmp".into(),
                        to: "new".into(),
                    },
                    b"",
                ),
                (Call::SyncDirectory { path: "".into() }, b""),
            ]
        };
        let states = states(Metadata::Ordered, calls());
        let empty = files(&[("new", b""), ("old", b"old")]);
        assert!(states[2].contains(&(Crash::Alone, empty.clone())));
        assert_eq!(states[3], [(Crash::PowerLoss, empty)]);
    }

    #[test]
    fn only_the_strict_model_loses_the_name_of_a_synced_file() {
        let calls = || {
            vec![
                open(7, "new"),
                (Call::Write { file: 7, at: 0 }, &b"new"[..]),
                (Call::Sync { file: 7 }, b""),
            ]
        };
        assert_eq!(
            states(Metadata::Ordered, calls())[2],
            [(Crash::PowerLoss, files(&[("new", b"new"), ("old", b"old")]))]
        );
        assert_eq!(
            states(Metadata::Strict, calls())[2],
            [(Crash::PowerLoss, files(&[("old", b"old")]))]
        );
    }

    #[test]
    fn one_change_is_lost_on_its_own_as_far_as_the_model_allows() {
        let rename = Call::Rename {
            from: "tmp".into(),
            to: "old".into(),
        };
        let calls = [
            open(7, "tmp"),
            (Call::Write { file: 7, at: 0 }, b"new"),
            (rename, b""),
            open(8, "later"),
        ];
        for (model, lost, content, has_later) in [
            (Metadata::Strict, 0, "old", true),
            (Metadata::Strict, 1, "", true),
            (Metadata::Ordered, 1, "new", true),
            (Metadata::Ordered, 2, "old", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name: &str| dir.path().join(name);
            fs::create_dir(at("start")).unwrap();
            fs::write(at("start/old"), "old").unwrap();
            let mut replay = Replay::new(&at("start"), &at("replay"), model).unwrap();
            let changes = calls.clone().map(|(call, data)| {
                replay.apply(&Operation::new(call, data.to_vec())).unwrap();
                replay.last_change()
            });
            replay
                .export(Crash::Without(changes[lost]), &at("state"))
                .unwrap();
            assert_eq!(fs::read_to_string(at("state/old")).unwrap(), content);
            assert_eq!(at("state/later").exists(), has_later);
        }
    }

    #[test]
    fn a_change_that_was_not_recorded_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().join("real");
        fs::create_dir(&real).unwrap();
        fs::write(real.join("a"), "1").unwrap();
        let replay = Replay::new(&real, &dir.path().join("replay"), Metadata::Ordered).unwrap();
        assert_eq!(replay.find_difference(&real).unwrap(), None);
        for name in ["b", "a"] {
            fs::write(real.join(name), "2").unwrap();
            assert_eq!(replay.find_difference(&real).unwrap(), Some(name.into()));
        }
    }
}
