//! Brings a replayed volume up to date with the directory that a killed process left.
//!
//! A call that was in flight at the kill may have taken effect without being recorded. Guessing that call could derive
//! a state that no disk can have. Its effect is made durable instead, which a kernel may do at any time: a file with
//! different content is synced, and if names differ, everything is.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::backing::Backing;
use super::holes::{copy_content, is_same};
use super::tree::Kind;
use super::volume::Volume;

/// The directories and regular files, each directory before its contents.
fn list_entries(backing: &Backing) -> io::Result<BTreeMap<PathBuf, Kind>> {
    let entries = backing.scan()?.into_iter();
    Ok(entries.filter(|(_, kind)| *kind != Kind::Symlink).collect())
}

impl Volume {
    /// Makes the volume's files equal those in `found`. Returns whether any differed.
    pub(super) fn adopt_differences(&self, found: &Path) -> io::Result<bool> {
        let own = list_entries(&self.backing)?;
        let wanted = list_entries(&Backing::open(found)?)?;
        let mut outdated = Vec::new();
        for (path, kind) in &own {
            if wanted.get(path) != Some(kind)
                || *kind == Kind::File && !is_same(&self.backing.at(path), &found.join(path))?
            {
                outdated.push(path);
            }
        }
        if own == wanted {
            for path in &outdated {
                self.adopt_content(found, path)?;
            }
            return Ok(!outdated.is_empty());
        }
        for path in outdated.iter().rev() {
            self.remove(path)?;
        }
        for (path, kind) in wanted.iter().filter(|(path, _)| self.find(path).is_err()) {
            let (dir, name) = self.find_parent(path)?;
            if *kind == Kind::Directory {
                self.mkdir(dir, name, 0o700)?;
            } else {
                self.create(dir, name, 0o600)?;
                self.adopt_content(found, path)?;
            }
        }
        self.write_back(u64::MAX)?;
        Ok(true)
    }

    fn adopt_content(&self, found: &Path, path: &Path) -> io::Result<()> {
        let inode = self.open_file(self.find(path)?)?;
        let source = File::open(found.join(path))?;
        // On ext4, the sync of a new size commits directory operations too.
        self.resize(&inode, source.metadata()?.len())?;
        self.sync(&inode, u64::MAX)?;
        let file = inode.data().opened()?;
        file.set_len(0)?;
        copy_content(&source, &file)
    }
}
