//! Journals directory operations that are not durable yet.

use std::collections::VecDeque;
use std::ffi::OsStr;

use serde::{Deserialize, Serialize};

use super::tree::{Edit, Ino};
use crate::rng::SplitMix64;

/// Decides when directory operations (create, rename, unlink, …) become durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metadata {
    /// Like ext4's journal in its default mode (`data=ordered`): operations become durable in the order in which they
    /// were made. See [`disk`](super).
    #[default]
    Ordered,
    /// Only the POSIX guarantee: an operation becomes durable when a directory that it changed is synced, independently
    /// of other directories.
    Strict,
}

#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) seq: u64,
    pub(super) what: String,
    pub(super) edits: Vec<Edit>,
    /// The inodes that this directory operation links or unlinks. Their parent directories are in `edits`.
    pub(super) inodes: Vec<Ino>,
    pub(super) moves_directory: bool,
    /// For a rename that replaces an existing file on ext4: the renamed file, whose data becomes durable before the
    /// rename does.
    pub(super) flush: Option<Ino>,
}

impl Change {
    fn is_in(&self, dir: Ino) -> bool {
        self.edits.iter().any(|edit| edit.dir == dir)
    }

    fn slots(&self) -> impl Iterator<Item = (Ino, &OsStr)> {
        self.edits
            .iter()
            .map(|edit| (edit.dir, edit.name.as_os_str()))
    }

    /// Whether this directory operation can become durable only together with the `older` operation.
    fn needs(&self, older: &Self) -> bool {
        (self.moves_directory && older.moves_directory)
            || self
                .slots()
                .any(|slot| older.slots().any(|other| slot == other))
    }
}

#[derive(Debug)]
pub(super) struct Journal {
    pub(super) metadata: Metadata,
    changes: VecDeque<Change>,
}

impl Journal {
    pub(super) fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            changes: VecDeque::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.changes.len()
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Change> {
        self.changes.iter()
    }

    pub(super) fn push(&mut self, change: Change) {
        self.changes.push_back(change);
    }

    /// Removes and returns the directory operations up to `seq` that become durable when this file is synced. `grew`
    /// says whether the sync changed the file's durable size.
    pub(super) fn commit_file(&mut self, ino: Ino, grew: bool, seq: u64) -> Vec<Change> {
        match self.metadata {
            Metadata::Ordered if grew => self.commit_until(seq),
            Metadata::Ordered => self.commit_through(seq, |change| change.inodes.contains(&ino)),
            Metadata::Strict => Vec::new(),
        }
    }

    /// Removes and returns the directory operations up to `seq` that become durable when this directory is synced.
    pub(super) fn commit_directory(&mut self, dir: Ino, seq: u64) -> Vec<Change> {
        match self.metadata {
            Metadata::Ordered => self.commit_through(seq, |change| {
                change.is_in(dir) || change.inodes.contains(&dir)
            }),
            Metadata::Strict => {
                let mut chosen: Vec<bool> = self
                    .changes
                    .iter()
                    .map(|change| change.seq <= seq && change.is_in(dir))
                    .collect();
                self.add_dependencies(&mut chosen);
                self.take(&chosen)
            }
        }
    }

    /// Removes and returns the directory operations up to and including sequence number `seq`, which become durable.
    pub(super) fn commit_until(&mut self, seq: u64) -> Vec<Change> {
        let count = self.changes.partition_point(|change| change.seq <= seq);
        self.changes.drain(..count).collect()
    }

    /// Randomly chooses the directory operations that survive a power loss, within the ordering rules of the `Metadata`
    /// mode.
    pub(super) fn subset(&self, rng: &mut SplitMix64) -> Vec<bool> {
        match self.metadata {
            Metadata::Ordered => {
                let kept = rng.below(self.len() as u64 + 1) as usize;
                (0..self.len()).map(|index| index < kept).collect()
            }
            Metadata::Strict => {
                let mut chosen: Vec<bool> = (0..self.len()).map(|_| rng.coin()).collect();
                self.add_dependencies(&mut chosen);
                chosen
            }
        }
    }

    /// Chooses all directory operations except for the one with this sequence number, and those that need it.
    pub(super) fn all_without(&self, seq: u64) -> Vec<bool> {
        let mut lost: Vec<&Change> = Vec::new();
        let mut chosen = Vec::new();
        for change in &self.changes {
            let is_lost = change.seq == seq
                || lost
                    .iter()
                    .any(|older| self.metadata == Metadata::Ordered || change.needs(older));
            if is_lost {
                lost.push(change);
            }
            chosen.push(!is_lost);
        }
        chosen
    }

    pub(super) fn take(&mut self, chosen: &[bool]) -> Vec<Change> {
        let mut taken = Vec::new();
        let mut left = VecDeque::new();
        for (change, chosen) in self.changes.drain(..).zip(chosen) {
            if *chosen {
                taken.push(change);
            } else {
                left.push_back(change);
            }
        }
        self.changes = left;
        taken
    }

    fn commit_through(&mut self, seq: u64, matches: impl Fn(&Change) -> bool) -> Vec<Change> {
        let count = self
            .changes
            .iter()
            .rposition(|change| change.seq <= seq && matches(change))
            .map_or(0, |last| last + 1);
        self.changes.drain(..count).collect()
    }

    /// Extends `chosen` with the older directory operations that the chosen operations depend on.
    fn add_dependencies(&self, chosen: &mut [bool]) {
        for index in (0..chosen.len()).rev() {
            if !chosen[index] {
                continue;
            }
            let older = self.changes.iter().zip(chosen.iter_mut()).take(index);
            for (older, chosen) in older {
                *chosen |= self.changes[index].needs(older);
            }
        }
    }
}
