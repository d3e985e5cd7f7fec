//! Removes old WAL segments and snapshot files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{wal, wal_dir};

const INTERVAL: Duration = Duration::from_secs(30);

/// `--max-wals` and `--max-snapshots`. 0 keeps all files.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) wals: usize,
    pub(crate) snapshots: usize,
}

impl Retention {
    /// Purges now, and then periodically until the process exits. The WAL must have been read.
    pub(crate) fn enforce(self, data_dir: PathBuf) {
        if self.wals == 0 && self.snapshots == 0 {
            return;
        }
        std::thread::spawn(move || {
            loop {
                if let Err(error) = self.purge(&data_dir) {
                    crate::warning!("failed to purge files", "error": format!("{error:#}"));
                }
                std::thread::sleep(INTERVAL);
            }
        });
    }

    fn purge(self, data_dir: &Path) -> anyhow::Result<()> {
        if self.wals > 0 {
            wal::purge(&wal_dir(data_dir), self.wals)?;
        }
        if self.snapshots > 0 {
            let files = data_dir.join("member").join("snap").read_dir()?;
            let mut files = Vec::from_iter(files.flatten().map(|file| file.path()));
            files.retain(|file| file.extension().is_some_and(|end| end == "snap"));
            files.sort();
            let mut old = files.iter().rev().skip(self.snapshots);
            old.try_for_each(std::fs::remove_file)?;
        }
        Ok(())
    }
}
