//! Probes whether FUSE disks work on this machine.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::Options;
use super::client::DiskServer;
use super::loss::Survival;
use super::report::PowerLoss;
use crate::process::Temporary;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

static COUNT: AtomicU64 = AtomicU64::new(0);

struct Scratch(PathBuf);

impl Scratch {
    fn new() -> io::Result<Self> {
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("gauntlet-probe-{}-{count}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Checks that disk faults work on this machine: mounts a disk, writes, simulates a power loss and verifies the
/// result. Takes well under a second. The error says what failed and what to do.
pub async fn probe(launcher: &Path) -> Result<(), String> {
    if let Err(error) = File::options().read(true).write(true).open("/dev/fuse") {
        return Err(format!(
            "/dev/fuse: {error} (load the kernel module `fuse`, and give the container the device)"
        ));
    }
    let scratch =
        Temporary::create(Scratch::new).map_err(|e| format!("the temporary directory: {e}"))?;
    attempt(launcher, &scratch.0)
        .await
        .map_err(|error| error.to_string())
}

async fn attempt(launcher: &Path, dir: &Path) -> Result<(), BoxError> {
    let server = DiskServer::start(launcher).await?;
    let disk = server.mount("probe", dir, dir, Options::default()).await?;
    let at = disk.outside();
    tokio::task::spawn_blocking(move || write(&at)).await??;
    let lost = disk.power_loss(Survival::SyncedOnly, 0).await?;
    let at = disk.outside();
    tokio::task::spawn_blocking(move || check(&at, &lost)).await??;
    Ok(disk.unmount().await?)
}

fn write(at: &Path) -> io::Result<()> {
    let mut file = File::create(at.join("kept"))?;
    file.write_all(b"kept")?;
    file.sync_all()?;
    file.write_all(b" and lost")?;
    fs::write(at.join("lost"), "lost")
}

fn check(at: &Path, lost: &PowerLoss) -> Result<(), BoxError> {
    let left = fs::read(at.join("kept"))?;
    if left != b"kept" || at.join("lost").exists() {
        return Err("a simulated power loss discarded the wrong bytes on this machine".into());
    }
    match (lost.writes_lost, lost.changes_lost) {
        (2, 1) => Ok(()),
        other => Err(format!("a power loss counted {other:?} instead of (2, 1)").into()),
    }
}
