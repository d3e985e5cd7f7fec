//! Maps directory entries to inodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

pub(super) type Ino = u64;

/// The root directory's inode number, as FUSE requires.
pub(super) const ROOT: Ino = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File,
    Symlink,
}

#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) dir: Ino,
    pub(super) name: OsString,
    pub(super) to: Option<(Ino, Kind)>,
}

/// All directory entries of a volume.
///
/// An unlinked directory keeps its entries. An inode belongs to the tree only if it is reachable from the root.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    dirs: BTreeMap<Ino, BTreeMap<OsString, Ino>>,
    links: BTreeMap<Ino, BTreeSet<(Ino, OsString)>>,
}

impl Tree {
    pub(super) fn new() -> Self {
        Self {
            dirs: BTreeMap::from([(ROOT, BTreeMap::new())]),
            links: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, dir: Ino, name: &OsStr) -> Option<Ino> {
        self.dirs.get(&dir)?.get(name).copied()
    }

    pub(super) fn entries(&self, dir: Ino) -> impl Iterator<Item = (&OsString, Ino)> {
        let entries = self.dirs.get(&dir).into_iter().flatten();
        entries.map(|(name, &ino)| (name, ino))
    }

    pub(super) fn is_empty(&self, dir: Ino) -> bool {
        self.entries(dir).next().is_none()
    }

    pub(super) fn links(&self, ino: Ino) -> usize {
        self.links.get(&ino).map_or(0, BTreeSet::len)
    }

    pub(super) fn parent(&self, ino: Ino) -> Ino {
        let first = self.links.get(&ino).and_then(BTreeSet::first);
        first.map_or(ROOT, |&(dir, _)| dir)
    }

    pub(super) fn apply(&mut self, edit: &Edit) {
        let entries = self.dirs.entry(edit.dir).or_default();
        let before = match edit.to {
            Some((ino, _)) => entries.insert(edit.name.clone(), ino),
            None => entries.remove(&edit.name),
        };
        let link = (edit.dir, edit.name.clone());
        if let Some(before) = before
            && let Some(links) = self.links.get_mut(&before)
        {
            links.remove(&link);
            if links.is_empty() {
                self.links.remove(&before);
            }
        }
        if let Some((ino, kind)) = edit.to {
            self.links.entry(ino).or_default().insert(link);
            if kind == Kind::Directory {
                self.dirs.entry(ino).or_default();
            }
        }
    }

    /// A path from the root to an inode, if it is reachable.
    pub(super) fn path(&self, ino: Ino) -> Option<PathBuf> {
        let mut names = Vec::new();
        let mut at = ino;
        while at != ROOT {
            let (dir, name) = self.links.get(&at)?.first()?;
            names.push(name);
            at = *dir;
            // Valid renames never create a cycle, but a bug must not hang the disk.
            if names.len() > self.links.len() {
                return None;
            }
        }
        Some(names.into_iter().rev().collect())
    }

    /// Lists all reachable entries, each directory before its contents.
    pub(super) fn walk(&self) -> Vec<(PathBuf, Ino)> {
        let mut found = Vec::new();
        let mut todo = vec![(PathBuf::new(), ROOT)];
        let mut seen = BTreeSet::from([ROOT]);
        while let Some((path, dir)) = todo.pop() {
            for (name, ino) in self.entries(dir) {
                let path = path.join(name);
                found.push((path.clone(), ino));
                if self.dirs.contains_key(&ino) && seen.insert(ino) {
                    todo.push((path, ino));
                }
            }
        }
        found
    }

    pub(super) fn prune(&mut self) {
        let mut reached: BTreeSet<Ino> = self.walk().into_iter().map(|(_, ino)| ino).collect();
        reached.insert(ROOT);
        self.dirs.retain(|dir, _| reached.contains(dir));
        for links in self.links.values_mut() {
            links.retain(|(dir, _)| reached.contains(dir));
        }
        self.links.retain(|_, links| !links.is_empty());
    }
}
