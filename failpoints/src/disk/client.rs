//! The harness's side of a disk server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::report::{PowerLoss, Stats, Unsynced};
use super::rule::{Rule, RuleId};
use super::{DiskError, Options, Survival};
use crate::helper::{AskError, Helper, StartError};

/// The first argument of a disk server.
pub(super) const MARK: &str = "__disk";

/// How long the server may take for an order. Most take milliseconds; the
/// rest is for real syncs on a slow machine.
const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Act {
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
    Heal,
    Stats,
}

struct Server(Helper);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// A process that serves FUSE mounts in a mount namespace of its own.
///
/// Dropping the last of it and its [`Disk`]s kills the process. Processes on a
/// mount get errors from then on; end them first.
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
    /// `launcher` is an executable that calls [`server_main`](super::server_main)
    /// first, by absolute path; normally [`std::env::current_exe`].
    pub async fn start(launcher: &Path) -> Result<Self, DiskError> {
        let helper = Helper::start(launcher, MARK, &[], |()| {}, |_| {}).await;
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

    /// The pid of the process.
    pub fn pid(&self) -> u32 {
        self.0.0.pid()
    }

    /// Its mount namespace, for
    /// [`SpawnSpec::namespaces`](crate::process::SpawnSpec::namespaces).
    pub fn namespace(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/ns/mnt", self.pid()))
    }

    /// Mounts a disk inside the namespace.
    ///
    /// * `name`: for errors and for the mount table; unique in this server.
    /// * `backing`: the directory that holds the files; all in it is durable
    ///   at first. A directory `<backing>.unsynced` beside it exists while
    ///   something without a name has to be kept. While the disk is mounted,
    ///   nobody else may change the directory.
    /// * `at`: an existing directory, which may be `backing` itself: those in
    ///   the namespace see the mount there, everybody else the plain files.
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
        let mount = Act::Mount {
            backing,
            at,
            options,
        };
        disk.order::<()>(mount).await?;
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
    /// The directory that holds its files: as readers see them, durable or not.
    pub fn backing(&self) -> &Path {
        &self.backing
    }

    /// The mount, as a path for processes outside its namespace. It needs the
    /// privilege to look into the server's process (root).
    pub fn outside(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.server.pid()));
        root.join(self.at.strip_prefix("/").unwrap_or(&self.at))
    }

    /// Puts a rule in force.
    pub async fn arm(&self, rule: Rule) -> Result<RuleId, DiskError> {
        self.order(Act::Arm(rule)).await
    }

    /// Takes a rule out of force; operations it delays go on at once. Says how
    /// many operations it acted on; none if it was not in force.
    pub async fn clear(&self, rule: RuleId) -> Result<Option<u64>, DiskError> {
        self.order(Act::Clear(rule)).await
    }

    /// How many operations a rule in force acted on so far.
    pub async fn hits(&self, rule: RuleId) -> Result<Option<u64>, DiskError> {
        self.order(Act::Hits(rule)).await
    }

    /// How long ago a rule in force acted first, and last; none where it has not.
    pub async fn acted(&self, rule: RuleId) -> Result<Option<(Duration, Duration)>, DiskError> {
        self.order(Act::Acted(rule)).await
    }

    /// The first half of a power loss: from the return on nothing reaches the
    /// disk, neither writes nor syncs nor changes of names. They are held, not
    /// answered, so that nobody sees an error that no power loss would show.
    ///
    /// Then kill who writes (SIGKILL; do not wait for its end, since what is
    /// held keeps it), then call [`power_loss`](Self::power_loss), then wait.
    pub async fn freeze(&self) -> Result<(), DiskError> {
        self.order(Act::Freeze).await
    }

    /// Takes back a [`freeze`](Self::freeze): what was held is done.
    pub async fn thaw(&self) -> Result<(), DiskError> {
        self.order(Act::Thaw).await
    }

    /// Takes everything that is not durable, but for what survives; that is
    /// durable from then on. Draws come from the seed alone: the same one over
    /// the same un-synced data gives the same loss. What a freeze held fails with EIO. Afterwards the
    /// disk is on again, and the page cache holds nothing of it.
    ///
    /// Send SIGKILL to the writers first: see [`freeze`](Self::freeze). Who
    /// lives on regardless finds its open files as they are now, and EIO in
    /// those that are gone.
    /// Fails if the backing directory cannot be changed; the disk is in no defined state then.
    pub async fn power_loss(&self, survival: Survival, seed: u64) -> Result<PowerLoss, DiskError> {
        self.order(Act::PowerLoss(survival, seed)).await
    }

    /// What a power loss could take now.
    pub async fn unsynced(&self) -> Result<Unsynced, DiskError> {
        self.order(Act::Unsynced).await
    }

    /// Takes every rule out of force, lets go what is held and makes everything
    /// durable. The backing directory is a plain one then.
    pub async fn heal(&self) -> Result<(), DiskError> {
        self.order(Act::Heal).await
    }

    /// Heals and unmounts. Processes that still have files open keep them; new
    /// ones see the directory below.
    pub async fn unmount(self) -> Result<(), DiskError> {
        self.order(Act::Unmount).await
    }

    /// Numbers since it was mounted.
    pub async fn stats(&self) -> Result<Stats, DiskError> {
        self.order(Act::Stats).await
    }

    async fn order<T: DeserializeOwned>(&self, act: Act) -> Result<T, DiskError> {
        let asked = self.server.0.0.ask((&self.name, act));
        match tokio::time::timeout(LIMIT, asked).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(AskError::Refused(reason))) => Err(DiskError::Refused {
                disk: self.name.clone(),
                reason,
            }),
            Ok(Err(AskError::Gone)) => Err(DiskError::Ended),
            Err(_) => Err(DiskError::Late),
        }
    }
}
