//! Follows a removed member until it exits, and records it if it does not.
//!
//! etcd learns of its removal by applying it, or from a peer that rejects its connection. It then logs
//! [`LEARNED`], stops its raft loop and exits without waiting for clients (`EtcdServer.run` in
//! server/etcdserver/server.go). It serves its clients until then. A member that is paused or cut off cannot learn of
//! its removal, so it stays until it is healed, or until a step or the end of the run needs it gone.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};

use checker::history::{ExitObstacle, How, NoExit, ObservationRecord};
use failpoints::process::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ends::InjectedFaults;
use super::host::starved::Waits;
use super::{Cluster, Inner, LogTail};

const LEARNED: &str = "data-dir used by this member must be removed";

/// How long a member may take to learn of its removal. etcd takes up to a second.
const LEARN_LIMIT: Duration = Duration::from_secs(3);

/// The same for a member that has yet to start.
const RESTART_LEARN_LIMIT: Duration = Duration::from_secs(8);

/// How long a member may take to exit after it has learned of its removal. etcd takes milliseconds.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(250);

/// The removed members that are followed in the background.
#[derive(Default)]
pub(super) struct Removals {
    tasks: JoinSet<anyhow::Result<()>>,
    /// Set once something waits for these members, which no step can heal then.
    are_awaited: Arc<AtomicBool>,
}

struct Removal {
    /// Weak, so that dropping the cluster still kills every member at once.
    cluster: Weak<Inner>,
    member: String,
    process: Handle,
    injected: Arc<InjectedFaults>,
    log: LogTail,
    waits: Waits,
    removed_at: u64,
    is_awaited: Arc<AtomicBool>,
    has_slow_fsync: bool,
    learn_limit: Duration,
}

impl Cluster {
    /// Records that the cluster has removed a member. Its exit is awaited in the background, and stops its clients.
    pub(crate) async fn follow_removal(&self, name: &str) -> anyhow::Result<()> {
        if !self.roster().is_running(name).await {
            return self.removed(name).await;
        }
        let log = self.host().log_tail(name).await?;
        let removal = self.removal_of(name, log, LEARN_LIMIT).await?;
        let data = self.roster().mark_removed(name).await?;
        let Some(mut removal) = removal else {
            // The exit of a remote member cannot be followed.
            self.roster().stop_clients(name);
            return Ok(());
        };
        let removals = self.inner.removals.lock();
        let mut removals = removals.unwrap_or_else(PoisonError::into_inner);
        removal.is_awaited = removals.are_awaited.clone();
        removals.tasks.spawn(async move {
            let followed = removal.wait_or_kill().await;
            if let Some(cluster) = removal.cluster() {
                cluster.roster().stop_clients(&removal.member);
            }
            followed?;
            // Even SIGKILL waits for a stalled fsync.
            if timeout(POLL, removal.process.exit()).await.is_ok() {
                data.make_sparse().await;
            }
            Ok(())
        });
        Ok(())
    }

    /// Starts a member that was removed. The returned future waits until it has exited or was killed, and says which.
    pub(crate) async fn start_removed(
        &self,
        name: &str,
    ) -> anyhow::Result<impl Future<Output = anyhow::Result<String>>> {
        self.prepare_removed(name, false).await?;
        let log = self.host().log_tail(name).await?;
        let mut whole_log = self.host().log_tail(name).await?;
        self.spawn(name, None).await?;
        let removal = self.removal_of(name, log, RESTART_LEARN_LIMIT).await?;
        Ok(async move {
            if let Some(mut removal) = removal
                && removal.wait_or_kill().await?
            {
                return Ok(format!(
                    "{name} kept running after its removal, so gauntlet killed it"
                ));
            }
            if whole_log.finds(LEARNED)? {
                return Ok(format!(
                    "{name} exited, since it was permanently removed from the cluster"
                ));
            }
            let exit = self.host().planned_exit(name).await;
            Ok(exit.unwrap_or_else(|| format!("{name} exited")))
        })
    }

    /// `None` if the member has no process.
    async fn removal_of(
        &self,
        name: &str,
        log: LogTail,
        learn_limit: Duration,
    ) -> anyhow::Result<Option<Removal>> {
        let waits = self.host().waits().await;
        let member = &*self.roster().member(name).await?;
        let has_slow_fsync = member.storage.has_slow_fsync();
        Ok(member.running.as_ref().map(|running| Removal {
            cluster: Arc::downgrade(&self.inner),
            member: name.to_owned(),
            process: running.process.handle(),
            injected: running.injected.clone(),
            log,
            waits,
            removed_at: self.inner.recorder.clock().now(),
            is_awaited: Arc::new(AtomicBool::new(true)),
            has_slow_fsync,
            learn_limit: if has_slow_fsync {
                EXIT_LIMIT
            } else {
                learn_limit
            },
        }))
    }

    /// Waits until every removed member has exited, or has been recorded as not exiting.
    pub(crate) async fn wait_for_removals(&self) -> anyhow::Result<()> {
        let mut removals = {
            let removals = self.inner.removals.lock();
            std::mem::take(&mut *removals.unwrap_or_else(PoisonError::into_inner))
        };
        removals.are_awaited.store(true, Ordering::Relaxed);
        while let Some(followed) = removals.tasks.join_next().await {
            followed??;
        }
        Ok(())
    }
}

impl Removal {
    fn cluster(&self) -> Option<Cluster> {
        self.cluster.upgrade().map(|inner| Cluster { inner })
    }

    /// Waits for a removed member to exit. If it does not, records that and kills it. Returns whether it was killed.
    async fn wait_or_kill(&mut self) -> anyhow::Result<bool> {
        let obstacle = self.wait().await?;
        if let (true, Some(cluster)) = (self.process.is_running(), self.cluster()) {
            let inner = &cluster.inner;
            let no_exit = ObservationRecord::NoExit(NoExit {
                at: inner.recorder.clock().now(),
                member: self.member.clone(),
                removed_at: self.removed_at,
                obstacle,
            });
            if obstacle.is_none() {
                cluster.host().mark_hung(&self.member).await;
                cluster
                    .host()
                    .quit_if_hung(&self.member, "member_remove")
                    .await;
            }
            self.injected.record(How::Killed, "member_remove");
            // It may have exited in the meantime.
            let _ = self.process.kill();
            inner.recorder.observe(no_exit).await?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Waits until the removed member's process exits or its time limit expires. Returns what kept it from exiting, if
    /// that is known.
    async fn wait(&mut self) -> anyhow::Result<Option<ExitObstacle>> {
        let began = Instant::now();
        let mut deadline = began + self.learn_limit;
        let (mut has_learned, mut had_network_fault) = (false, false);
        let (mut disk_operations, mut last_io) = (0, Instant::now());
        let mut last_fault = None;
        while Instant::now() < deadline {
            let fault = match self.cluster() {
                Some(cluster) => isolating_fault(&cluster, &self.member).await?,
                None => return Ok(None),
            };
            if fault.is_some() {
                if self.is_awaited.load(Ordering::Relaxed) {
                    return Ok(fault);
                }
                last_fault = fault;
            }
            if timeout(POLL, self.process.exit()).await.is_ok() {
                return Ok(None);
            }
            if !has_learned && self.log.finds(LEARNED)? {
                has_learned = true;
                deadline = Instant::now() + EXIT_LIMIT;
            }
            if fault.is_some() {
                deadline = deadline.max(Instant::now() + self.learn_limit);
            }
            let Some(cluster) = self.cluster() else {
                return Ok(None);
            };
            // A shutdown waits for requests to peers, which then run into their timeouts.
            had_network_fault |= cluster.network().has_unreachable_member().await?;
            let operations = cluster
                .storage()
                .count_disk_operations(&self.member)
                .await?;
            if operations != disk_operations || self.process.waits_for_io() {
                (disk_operations, last_io) = (operations, Instant::now());
            }
        }
        let Some(cluster) = self.cluster() else {
            return Ok(None);
        };
        let is_stuck = cluster
            .storage()
            .is_stuck_in_fsync(&self.member, EXIT_LIMIT / 2)
            .await?;
        Ok(if last_fault.is_some() {
            last_fault
        } else if !has_learned {
            Some(ExitObstacle::Unaware)
        } else if is_stuck {
            // It would be stuck on any machine.
            Some(ExitObstacle::SlowFsync)
        } else if self.injected.delays.were_active(began) {
            Some(ExitObstacle::ArmedFault)
        } else if had_network_fault {
            Some(ExitObstacle::Network)
        } else if self.waits.is_starved(&self.member) {
            Some(ExitObstacle::Machine)
        } else if self.has_slow_fsync {
            Some(ExitObstacle::SlowFsync)
        } else {
            // It is still working its way through a slow disk.
            (last_io.elapsed() < EXIT_LIMIT / 2).then_some(ExitObstacle::Machine)
        })
    }
}

/// The fault that keeps a member from learning of its removal, if it has one.
async fn isolating_fault(cluster: &Cluster, name: &str) -> anyhow::Result<Option<ExitObstacle>> {
    if cluster.roster().is_paused(name).await {
        return Ok(Some(ExitObstacle::Paused));
    }
    let is_cut = cluster.network().has_cut_peer_link(name).await?;
    Ok(is_cut.then_some(ExitObstacle::Network))
}
