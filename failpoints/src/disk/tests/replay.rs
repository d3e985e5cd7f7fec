//! Tests [`Replay`] against a naive model on generated sequences of calls.
//!
//! The naive model shares no code with the volume. It keeps every change since the start in one list, with a flag that
//! says whether the change is durable. A state is the result of applying some of the changes to an empty disk, and the
//! allowed states are found by trying every subset. One byte of the model stands for a sector.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::disk::{Crash, Metadata, Replay};
use crate::recording::{Call, Operation};
use crate::rng::SplitMix64;

const SECTOR: u64 = 512;
const FILES: [&str; 5] = ["a", "b", "d/a", "d/b", "e/a"];
const DIRECTORIES: [&str; 3] = ["", "d", "e"];
const PUNCH_HOLE: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;

/// The sectors of each file; `None` for a directory.
type State = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// A directory's ID, and a name in it. The root has ID 0, other directories have even IDs, and files have odd ones.
type Slot = (u64, &'static str);

fn is_directory(id: u64) -> bool {
    id.is_multiple_of(2)
}

#[derive(Clone, Debug)]
enum Effect {
    Sector {
        index: usize,
        value: u8,
    },
    Size {
        to: usize,
        shrinks: bool,
    },
    Hole {
        index: usize,
    },
    Name {
        from: Option<Slot>,
        to: Option<Slot>,
        replaced: Option<u64>,
    },
}

#[derive(Clone, Debug)]
struct Change {
    time: u64,
    id: u64,
    effect: Effect,
    is_durable: bool,
}

impl Change {
    fn slots(&self) -> Vec<Slot> {
        match self.effect {
            Effect::Name { from, to, .. } => from.into_iter().chain(to).collect(),
            _ => Vec::new(),
        }
    }

    fn is_name(&self) -> bool {
        matches!(self.effect, Effect::Name { .. })
    }

    fn replaced(&self) -> Option<u64> {
        match self.effect {
            Effect::Name { replaced, .. } => replaced,
            _ => None,
        }
    }

    /// Whether this change can be on the disk only if an older one is.
    fn requires(&self, older: &Self, metadata: Metadata) -> bool {
        let moves_directory = |change: &Self| is_directory(change.id) && change.slots().len() == 2;
        if metadata == Metadata::Strict {
            return self.slots().iter().any(|slot| older.slots().contains(slot))
                || moves_directory(self) && moves_directory(older);
        }
        match older.effect {
            Effect::Name { .. } => self.is_name(),
            _ if older.id != self.id => false,
            _ if self.is_name() => self.replaced().is_some(),
            Effect::Size { shrinks, .. } => shrinks,
            Effect::Hole { .. } => true,
            Effect::Sector { .. } => false,
        }
    }
}

#[derive(Default)]
struct Disk {
    names: BTreeMap<Slot, u64>,
    contents: BTreeMap<u64, Vec<u8>>,
}

impl Disk {
    fn new<'a>(changes: impl Iterator<Item = &'a Change>) -> Self {
        let mut disk = Self::default();
        for change in changes {
            let content = disk.contents.entry(change.id).or_default();
            match change.effect {
                Effect::Sector { index, value } => {
                    content.resize(content.len().max(index + 1), 0);
                    content[index] = value;
                }
                Effect::Size { to, .. } => content.resize(to, 0),
                Effect::Hole { index } if index < content.len() => content[index] = 0,
                Effect::Hole { .. } => {}
                Effect::Name { from, to, .. } => {
                    disk.names.retain(|slot, _| Some(*slot) != from);
                    disk.names.extend(to.map(|slot| (slot, change.id)));
                }
            }
        }
        disk
    }

    fn slot(&self, path: &'static str) -> Option<Slot> {
        let (dir, name) = path.split_once('/').unwrap_or(("", path));
        Some((self.find(dir)?, name))
    }

    fn find(&self, path: &'static str) -> Option<u64> {
        if path.is_empty() {
            return Some(0);
        }
        self.names.get(&self.slot(path)?).copied()
    }

    fn size(&self, id: u64) -> usize {
        self.contents.get(&id).map_or(0, Vec::len)
    }

    fn state(&self) -> State {
        let read = |path| {
            let id = self.find(path)?;
            Some((
                PathBuf::from(path),
                (!is_directory(id)).then(|| self.contents[&id].clone()),
            ))
        };
        FILES
            .into_iter()
            .chain(["d", "e", "e/b"])
            .filter_map(read)
            .collect()
    }
}

struct NaiveModel {
    metadata: Metadata,
    changes: Vec<Change>,
}

impl NaiveModel {
    fn current(&self) -> Disk {
        Disk::new(self.changes.iter())
    }

    fn durable(&self) -> Disk {
        Disk::new(self.changes.iter().filter(|change| change.is_durable))
    }

    fn unsynced(&self) -> Vec<usize> {
        (0..self.changes.len())
            .filter(|index| !self.changes[*index].is_durable)
            .collect()
    }

    fn make_durable(&mut self, is_covered: impl Fn(&Change) -> bool) {
        for index in self.unsynced().into_iter().rev() {
            let change = &self.changes[index];
            let mut later = self.changes[index + 1..].iter();
            self.changes[index].is_durable = is_covered(change)
                || later.any(|later| later.is_durable && later.requires(change, self.metadata));
        }
    }

    /// Syncs some changes to the content of a file, or a directory, in a call that began at `entered`.
    fn sync(&mut self, id: u64, entered: u64, is_covered: impl Fn(&Change) -> bool) {
        let size = self.durable().size(id);
        self.make_durable(|change| change.id == id && !change.is_name() && is_covered(change));
        let is_resized = self.durable().size(id) != size;
        let is_ext4 = self.metadata == Metadata::Ordered;
        self.make_durable(|change| {
            let is_inside = change.slots().iter().any(|(dir, _)| *dir == id);
            let is_in_transaction = is_resized || change.id == id || change.replaced() == Some(id);
            change.is_name()
                && change.time <= entered
                && (is_inside || is_ext4 && is_in_transaction)
        });
    }

    fn allows(&self, state: &State) -> bool {
        let unsynced = self.unsynced();
        let is_result = |subset: u32| {
            let mut survives = vec![true; self.changes.len()];
            for (bit, index) in unsynced.iter().enumerate() {
                survives[*index] = subset >> bit & 1 == 0;
            }
            let survivors = |from| {
                (from..survives.len())
                    .filter(|index| survives[*index])
                    .map(|index| &self.changes[index])
            };
            let is_required = |index| {
                survivors(index).any(|later| later.requires(&self.changes[index], self.metadata))
            };
            unsynced
                .iter()
                .all(|index| survives[*index] || !is_required(*index))
                && Disk::new(survivors(0)).state() == *state
        };
        (0..1 << unsynced.len()).any(is_result)
    }
}

fn expand(sectors: &[u8]) -> Vec<u8> {
    let sectors: Vec<_> = sectors
        .iter()
        .map(|value| [*value; SECTOR as usize])
        .collect();
    sectors.concat()
}

fn read_state(root: &Path, dir: &Path, state: &mut State) {
    for entry in fs::read_dir(root.join(dir)).unwrap().map(Result::unwrap) {
        let path = dir.join(entry.file_name());
        if entry.path().is_dir() {
            read_state(root, &path, state);
            state.insert(path, None);
        } else {
            let bytes = fs::read(entry.path()).unwrap();
            let sectors: Vec<u8> = bytes.iter().copied().step_by(SECTOR as usize).collect();
            assert_eq!(bytes, expand(&sectors));
            state.insert(path, Some(sectors));
        }
    }
}

/// Makes each call on both models, and compares them.
struct Comparison {
    dir: tempfile::TempDir,
    replay: Replay,
    naive: NaiveModel,
    rng: SplitMix64,
    time: u64,
    process_start: u64,
    /// Whether calls take effect without being recorded, as one that is in flight at a kill.
    is_dying: bool,
    durable: State,
}

impl Comparison {
    fn new(metadata: Metadata, seed: u64) -> Self {
        // Thousands of states are written, which is slow on a disk.
        let dir = tempfile::tempdir_in("/dev/shm")
            .or_else(|_| tempfile::tempdir())
            .unwrap();
        let start = dir.path().join("start");
        fs::create_dir(&start).unwrap();
        Self {
            replay: Replay::new(&start, &dir.path().join("replay"), metadata).unwrap(),
            dir,
            naive: NaiveModel {
                metadata,
                changes: Vec::new(),
            },
            rng: SplitMix64::new(seed),
            time: 1,
            process_start: 0,
            is_dying: false,
            durable: State::new(),
        }
    }

    fn choose(&mut self, paths: &[&'static str]) -> &'static str {
        paths[self.rng.below(paths.len() as u64) as usize]
    }

    fn push(&mut self, id: u64, effect: Effect) {
        self.naive.changes.push(Change {
            time: self.time,
            id,
            effect,
            is_durable: false,
        });
    }

    fn export(&self, crash: Crash) -> State {
        let to = self.dir.path().join("state");
        self.replay.export(crash, &to).unwrap();
        let mut state = State::new();
        read_state(&to, Path::new(""), &mut state);
        fs::remove_dir_all(to).unwrap();
        state
    }

    fn compare(&mut self, crashes: &[Crash]) {
        let durable = self.naive.durable().state();
        assert_eq!(self.export(Crash::PowerLoss), durable);
        assert!(durable == self.durable || crashes.contains(&Crash::PowerLoss));
        self.durable = durable;
        for crash in crashes {
            let state = self.export(*crash);
            assert!(self.naive.allows(&state), "{crash:?} leaves {state:?}");
            assert!(*crash != Crash::Kill || state == self.naive.current().state());
        }
    }

    fn apply(&mut self, call: Call, sectors: &[u8], entered: u64) -> Vec<Crash> {
        println!("{entered}..{}: {call:?} {sectors:?}", self.time);
        let mut operation = Operation::new(call, expand(sectors));
        operation.entered_ns = entered;
        operation.monotonic_ns = self.time;
        self.time += 1;
        if self.is_dying {
            return Vec::new();
        }
        let crashes = match self.replay.apply(&operation).unwrap() {
            Some(_) => self.replay.crashes(self.rng.below(1000)),
            None => Vec::new(),
        };
        self.compare(&crashes);
        crashes
    }

    fn apply_change(&mut self, call: Call, sectors: &[u8]) {
        assert!(
            !self
                .apply(call, sectors, self.time)
                .contains(&Crash::PowerLoss)
        );
    }

    fn apply_sync(&mut self, call: Call, entered: u64, sync: impl FnOnce(&mut NaiveModel)) {
        let before = self.naive.unsynced();
        sync(&mut self.naive);
        let changes = self.replay.unsynced_changes();
        let crashes = self.apply(call, &[], entered);
        assert_eq!(
            crashes.is_empty(),
            self.replay.unsynced_changes() == changes
        );
        assert!(crashes.is_empty() || self.naive.unsynced() != before);
    }

    fn open(&mut self) -> Option<u64> {
        let path = self.choose(&FILES);
        let file = self.naive.current().find(path)?;
        self.apply_change(
            Call::Open {
                file,
                path: path.into(),
            },
            &[],
        );
        Some(file)
    }

    fn change_content(&mut self) -> Option<()> {
        let file = self.open()?;
        let size = self.naive.current().size(file);
        let index = self.rng.below(4) as usize;
        let at = index as u64 * SECTOR;
        match self.rng.below(6) {
            0 if index != size => {
                self.push(
                    file,
                    Effect::Size {
                        to: index,
                        shrinks: index < size,
                    },
                );
                self.apply_change(Call::Resize { file, to: at }, &[]);
            }
            1 => {
                let (mode, effect) = if index < size {
                    (PUNCH_HOLE, Effect::Hole { index })
                } else {
                    (
                        0,
                        Effect::Size {
                            to: index + 1,
                            shrinks: false,
                        },
                    )
                };
                self.push(file, effect);
                self.apply_change(
                    Call::Allocate {
                        file,
                        mode,
                        at,
                        len: SECTOR,
                    },
                    &[],
                );
            }
            kind => {
                let time = self.time;
                let value = time as u8;
                let count = 1 + self.rng.below(3) as usize;
                for index in index..index + count {
                    self.push(file, Effect::Sector { index, value });
                }
                self.apply_change(Call::Write { file, at }, &vec![value; count]);
                if kind == 2 && !self.is_dying {
                    let is_covered = |change: &Change| {
                        change.time == time || !matches!(change.effect, Effect::Sector { .. })
                    };
                    self.apply_sync(Call::SyncLastWrite { file }, time - 1, |naive| {
                        naive.sync(file, time, is_covered)
                    });
                }
            }
        }
        Some(())
    }

    fn change_name(&mut self) -> Option<()> {
        let is_file = self.rng.below(4) > 0;
        let paths = if is_file {
            &FILES[..]
        } else {
            &DIRECTORIES[1..]
        };
        let path = self.choose(paths);
        let target = self.choose(paths);
        let disk = self.naive.current();
        let slot = Some(disk.slot(path)?);
        let target_slot = Some(disk.slot(target)?);
        let is_empty = |id| disk.names.keys().all(|(dir, _)| *dir != id);
        let existing = disk.find(path);
        let id = existing.unwrap_or(2 * self.time + u64::from(is_file));
        let other = disk.find(target);
        let (from, to, call) = match (existing, self.rng.below(4)) {
            (None, _) if is_file => (
                None,
                slot,
                Call::Open {
                    file: id,
                    path: path.into(),
                },
            ),
            (None, _) => (None, slot, Call::Mkdir { path: path.into() }),
            (_, 0) if is_empty(id) => (slot, None, Call::Remove { path: path.into() }),
            (_, 1) if is_file && other.is_none() => (
                None,
                target_slot,
                Call::Link {
                    from: path.into(),
                    to: target.into(),
                },
            ),
            _ if other != existing && other.is_none_or(is_empty) => (
                slot,
                target_slot,
                Call::Rename {
                    from: path.into(),
                    to: target.into(),
                },
            ),
            _ => return None,
        };
        let replaced = to.and_then(|slot| disk.names.get(&slot).copied());
        self.push(id, Effect::Name { from, to, replaced });
        self.apply_change(call, &[]);
        Some(())
    }

    fn sync(&mut self) -> Option<()> {
        let entered = self
            .time
            .saturating_sub(1 + self.rng.below(4))
            .max(self.process_start);
        let is_covered = |change: &Change| change.time <= entered;
        match self.rng.below(7) {
            0 => self.apply_sync(Call::SyncAll, entered, |naive| {
                naive.make_durable(is_covered)
            }),
            1..=3 => {
                let path = self.choose(&DIRECTORIES);
                let id = self.naive.current().find(path)?;
                self.apply_sync(
                    Call::SyncDirectory { path: path.into() },
                    entered,
                    |naive| naive.sync(id, entered, is_covered),
                );
            }
            _ => {
                let file = self.open()?;
                self.apply_sync(Call::Sync { file }, entered, |naive| {
                    naive.sync(file, entered, is_covered)
                });
            }
        }
        Some(())
    }

    /// Kills the process, perhaps during a call, and starts the next one.
    fn restart(&mut self) -> Option<()> {
        let recorded = self.naive.changes.len();
        let before = self.naive.current().state();
        self.is_dying = true;
        if self.rng.coin() {
            self.change_content();
        } else {
            self.change_name();
        }
        self.is_dying = false;
        let disk = self.naive.current();
        let count_links = |id| disk.names.values().filter(|other| *other == id).count();
        let has_hard_link = disk.names.values().any(|id| count_links(id) > 1);
        match self.naive.changes.get(recorded).cloned() {
            // A copy of a directory shows neither hard links nor a call that changed nothing.
            Some(change) if disk.state() == before || change.is_name() && has_hard_link => {
                self.naive.changes.truncate(recorded)
            }
            Some(change) if change.is_name() => self.naive.make_durable(|_| true),
            Some(change) => self.naive.sync(change.id, self.time, |_| true),
            None => {}
        }
        let state = self.naive.current().state();
        println!("restart on {state:?}");
        let found = tempfile::tempdir_in(self.dir.path()).unwrap();
        for (path, sectors) in &state {
            match sectors {
                Some(sectors) => fs::write(found.path().join(path), expand(sectors)).unwrap(),
                None => fs::create_dir(found.path().join(path)).unwrap(),
            }
        }
        self.replay.resume(found.path()).unwrap();
        self.process_start = self.time - 1;
        assert_eq!(self.export(Crash::Kill), state);
        let crashes = self.replay.crashes(0);
        assert_eq!(crashes.is_empty(), state == before);
        self.compare(&crashes);
        Some(())
    }
}

fn compare_on_generated_calls(metadata: Metadata) {
    let is_thorough = std::env::var_os("GAUNTLET_THOROUGH").is_some();
    let seeds = if is_thorough { 400 } else { 40 };
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut comparison = Comparison::new(metadata, seed);
        while comparison.time < 60 {
            // A call that does not fit the files is skipped.
            match comparison.rng.below(16) {
                // Keeps the number of subsets small.
                _ if comparison.naive.unsynced().len() > 6 => comparison.sync(),
                0 => comparison.restart(),
                1..=2 => comparison.sync(),
                3..=7 => comparison.change_name(),
                _ => comparison.change_content(),
            };
        }
    }
}

#[test]
fn the_ext4_model_agrees_with_the_naive_one() {
    compare_on_generated_calls(Metadata::Ordered);
}

#[test]
fn the_strict_model_agrees_with_the_naive_one() {
    compare_on_generated_calls(Metadata::Strict);
}

#[test]
fn only_the_strict_model_keeps_a_write_without_the_truncation_before_it() {
    for (metadata, expected) in [(Metadata::Ordered, [1, 1]), (Metadata::Strict, [2, 1])] {
        let mut comparison = Comparison::new(metadata, 0);
        for (call, sectors) in [
            (
                Call::Open {
                    file: 1,
                    path: "a".into(),
                },
                &[][..],
            ),
            (Call::Write { file: 1, at: 0 }, &[1, 1]),
            (Call::SyncAll, &[]),
            (Call::Resize { file: 1, to: 0 }, &[]),
            (Call::Write { file: 1, at: 0 }, &[2]),
        ] {
            comparison
                .replay
                .apply(&Operation::new(call, expand(sectors)))
                .unwrap();
        }
        assert_eq!(
            comparison.export(Crash::Alone)[Path::new("a")],
            Some(expected.to_vec())
        );
    }
}
