//! The client that the harness uses to control a disk server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::report::{PowerLoss, Stats, Unsynced};
use super::rule::{Rule, RuleId};
use super::{DiskError, Options, Survival};
use crate::helper::{Helper, RequestError, StartError};

pub(super) const SUBCOMMAND: &str = "__disk";

/// Timeout for a request. Most take milliseconds; the margin is for real syncs on a slow machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum DiskRequest {
    Mount {
        backing: PathBuf,
        at: PathBuf,
        options: Options,
    },
    Unmount,
    Arm(Rule),
    Clear(RuleId),
    Hits(RuleId),
    Acted(RuleId),
    Freeze,
    Thaw,
    PowerLoss(Survival, u64),
    Unsynced,
    Sync,
    Heal,
    Stats,
}

struct Server(Helper);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// A process that serves FUSE mounts in its own mount namespace.
///
/// The process is killed when all clones of this handle and all its [`Disk`]s are dropped. Processes that use a mount
/// then get I/O errors, so stop them first.
#[derive(Clone)]
pub struct DiskServer(Arc<Server>);

impl std::fmt::Debug for DiskServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DiskServer").field(&self.pid()).finish()
    }
}

impl DiskServer {
    /// Starts the process.
    ///
    /// `launcher` is the absolute path of an executable whose `main` calls [`server_main`](super::server_main) first;
    /// normally [`std::env::current_exe`].
    pub async fn start(launcher: &Path) -> Result<Self, DiskError> {
        let helper = Helper::start(launcher, SUBCOMMAND, &[], |()| {}, |_| {}).await;
        let path = launcher.display();
        let helper = helper.map_err(|error| {
            DiskError::Start(match error {
                StartError::Io(error) => format!("{path}: {error}"),
                StartError::Refused(reason) => reason,
                StartError::Silent => format!(
                    "{path} did not act as a disk server: does its main call server_main() first?"
                ),
            })
        })?;
        Ok(Self(Arc::new(Server(helper))))
    }

    pub fn pid(&self) -> u32 {
        self.0.0.pid()
    }

    /// The path of the disk server's mount namespace, which a member enters through
    /// [`SpawnSpec::namespaces`](crate::process::SpawnSpec::namespaces).
    pub fn namespace(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/ns/mnt", self.pid()))
    }

    /// Mounts a disk inside the disk server's mount namespace.
    ///
    /// * `name`: appears in errors and in the mount table; must be unique in this server.
    /// * `backing`: the directory that stores the files. Its initial contents count as durable. A sibling directory
    ///   `<backing>.unsynced` exists while unlinked files must be kept. No other process may change the directory while
    ///   the disk is mounted.
    /// * `at`: an existing directory, which may be `backing` itself. Processes in the namespace then see the mount,
    ///   and other processes see the backing files.
    pub async fn mount(
        &self,
        name: &str,
        backing: &Path,
        at: &Path,
        options: Options,
    ) -> Result<Disk, DiskError> {
        let disk = Disk {
            server: self.clone(),
            name: name.into(),
            at: at.to_owned(),
            backing: backing.to_owned(),
        };
        let backing = backing.to_owned();
        let at = at.to_owned();
        let mount = DiskRequest::Mount {
            backing,
            at,
            options,
        };
        disk.request::<()>(mount).await?;
        Ok(disk)
    }
}

#[derive(Clone, Debug)]
pub struct Disk {
    server: DiskServer,
    name: String,
    at: PathBuf,
    backing: PathBuf,
}

impl Disk {
    /// The directory that stores the disk's files. It includes unsynced data.
    pub fn backing(&self) -> &Path {
        &self.backing
    }

    /// The path through which processes outside the disk server's mount namespace can reach the mount. Requires root.
    pub fn outside(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.server.pid()));
        root.join(self.at.strip_prefix("/").unwrap_or(&self.at))
    }

    pub async fn arm(&self, rule: Rule) -> Result<RuleId, DiskError> {
        self.request(DiskRequest::Arm(rule)).await
    }

    /// Removes a rule and releases the operations that it is delaying. Returns the number of operations that it
    /// affected, or `None` if it was not active.
    pub async fn clear(&self, rule: RuleId) -> Result<Option<u64>, DiskError> {
        self.request(DiskRequest::Clear(rule)).await
    }

    /// The number of operations that an active rule has affected so far.
    pub async fn hits(&self, rule: RuleId) -> Result<Option<u64>, DiskError> {
        self.request(DiskRequest::Hits(rule)).await
    }

    /// The time since an active rule first and last affected an operation; `None` if it has not affected any.
    pub async fn acted(&self, rule: RuleId) -> Result<Option<(Duration, Duration)>, DiskError> {
        self.request(DiskRequest::Acted(rule)).await
    }

    /// Begins a power loss. Once this returns, writes, syncs and directory operations block instead of reaching the
    /// disk. They do not fail, because a real power loss would not show the process an error.
    ///
    /// Next, send SIGKILL to the writers, call [`power_loss`](Self::power_loss), and only then wait for the writers to
    /// exit: a blocked operation keeps a killed process alive.
    pub async fn freeze(&self) -> Result<(), DiskError> {
        self.request(DiskRequest::Freeze).await
    }

    /// Cancels a [`freeze`](Self::freeze) and lets the blocked operations complete.
    pub async fn thaw(&self) -> Result<(), DiskError> {
        self.request(DiskRequest::Thaw).await
    }

    /// Discards unsynced data, except for the part that `survival` keeps, which becomes durable. The same seed and the
    /// same unsynced data give the same loss. Operations blocked by a freeze fail with EIO. Afterwards the disk works
    /// again, and its page cache is empty.
    ///
    /// Send SIGKILL to the writers first: see [`freeze`](Self::freeze). A process that keeps running sees the new
    /// contents of its open files, and gets EIO for files that were lost.
    /// Fails if the backing directory cannot be modified; the state of the disk is then undefined.
    pub async fn power_loss(&self, survival: Survival, seed: u64) -> Result<PowerLoss, DiskError> {
        self.request(DiskRequest::PowerLoss(survival, seed)).await
    }

    /// The data and directory operations that a power loss could discard now.
    pub async fn unsynced(&self) -> Result<Unsynced, DiskError> {
        self.request(DiskRequest::Unsynced).await
    }

    /// Makes all data and directory operations durable, as `sync(1)` does.
    pub async fn sync(&self) -> Result<(), DiskError> {
        self.request(DiskRequest::Sync).await
    }

    /// Removes all rules, releases blocked operations and makes all data durable. The backing directory is then an
    /// ordinary directory.
    pub async fn heal(&self) -> Result<(), DiskError> {
        self.request(DiskRequest::Heal).await
    }

    /// Heals and unmounts the disk. Files that are already open stay usable; new opens see the underlying directory.
    pub async fn unmount(self) -> Result<(), DiskError> {
        self.request(DiskRequest::Unmount).await
    }

    pub async fn stats(&self) -> Result<Stats, DiskError> {
        self.request(DiskRequest::Stats).await
    }

    async fn request<T: DeserializeOwned>(&self, request: DiskRequest) -> Result<T, DiskError> {
        let pending = self.server.0.0.request((&self.name, request));
        match tokio::time::timeout(REQUEST_TIMEOUT, pending).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(RequestError::Refused(reason))) => Err(DiskError::Refused {
                disk: self.name.clone(),
                reason,
            }),
            Ok(Err(RequestError::Gone)) => Err(DiskError::Ended),
            Err(_) => Err(DiskError::Late),
        }
    }
}
