//! A test fixture: a disk server with one disk.

use std::fs;
use std::path::{Path, PathBuf};

use failpoints::disk::{Disk, DiskServer, Options, PowerLoss, Survival};
use tempfile::TempDir;

pub(crate) const SUBJECT: &str = env!("CARGO_BIN_EXE_failpoints-subject");

/// A disk backed by `dir/data`. `at` is its mount as seen from outside the namespace.
pub(crate) struct Bench {
    pub(crate) dir: TempDir,
    pub(crate) server: DiskServer,
    pub(crate) disk: Disk,
    pub(crate) at: PathBuf,
}

impl Bench {
    pub(crate) async fn start() -> Self {
        Self::with(Options::default()).await
    }

    pub(crate) async fn with(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        let server = DiskServer::start(Path::new(SUBJECT)).await.unwrap();
        let disk = server.mount("m1", &data, &data, options).await.unwrap();
        let at = disk.outside();
        Self {
            dir,
            server,
            disk,
            at,
        }
    }

    /// A path in the backing directory.
    pub(crate) fn plain(&self, name: &str) -> PathBuf {
        self.dir.path().join("data").join(name)
    }

    pub(crate) fn at(&self, name: &str) -> PathBuf {
        self.at.join(name)
    }

    pub(crate) async fn lose(&self) -> PowerLoss {
        self.disk.power_loss(Survival::SyncedOnly, 0).await.unwrap()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        names(&self.at)
    }
}

pub(crate) fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().flatten();
    let mut names: Vec<String> = entries
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}
