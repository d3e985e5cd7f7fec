//! Stops and restarts members' processes.

use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::{Hang, HangStage, How, ObservationRecord};
use futures_util::future::join_all;
use scenarios::plan::StoreKind;

use super::Cluster;
use super::host::starved;
use super::member::{Life, Member};
use super::roster::lifecycle::AlreadyRunning;
use super::storage::damage::Damage;

/// How long a member may take to exit after SIGTERM, in addition to four election timeouts. etcd waits for open
/// streams and then for the transfer of its leadership, each for up to 5 s and two election timeouts.
const TERMINATE_LIMIT: Duration = Duration::from_secs(20);

/// How long etcd waits for the streams of each further listener, in addition to two election timeouts.
const LISTENER_LIMIT: Duration = Duration::from_secs(5);

/// While a member is starved of CPU time, its time limit for shutting down is extended by up to this factor.
const STARVED_LIMITS_MAX: u32 = 4;

/// How long it may take until the exit of a process is noticed.
pub(super) const EXIT_GRACE: Duration = Duration::from_secs(1);

/// A member did not exit after SIGTERM, and neither a fault nor the machine explains it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ShutdownHang(String);

impl Cluster {
    /// Sends SIGKILL, waits for the exit, and returns the former pid. That of a remote member is 0.
    ///
    /// Fails if the member has already exited, unless an injected error, corruption or a disturbed join made it exit. A plan
    /// cannot know whether a member survives such a fault.
    pub async fn kill(&self, name: &str) -> anyhow::Result<i32> {
        if self.host().is_remote() {
            return self
                .host()
                .stop_remote(name, How::Killed, "kill")
                .await
                .map(|()| 0);
        }
        let handle = self.host().plan_end(name, How::Killed, "kill").await?;
        let has_quit = self.host().quit_if_hung(name, "kill").await;
        let signalled = handle.kill();
        if signalled.is_err() && !has_quit && !self.host().exited_after_fault(name).await? {
            self.host().ensure_alive(name).await?;
            signalled?;
        }
        handle.exit().await;
        Ok(handle.pid())
    }

    /// Sends SIGTERM, waits for the exit, and returns the former pid. A paused member is resumed to handle the signal.
    /// Fails if the member does not exit in time. The member is then killed, and a shutdown hang is recorded unless a
    /// fault or the machine explains the delay.
    pub async fn terminate(&self, name: &str) -> anyhow::Result<i32> {
        if self.host().is_remote() {
            return self
                .host()
                .stop_remote(name, How::Stopped, "terminate")
                .await
                .map(|()| 0);
        }
        let handle = self
            .host()
            .plan_end(name, How::Stopped, "terminate")
            .await?;
        if let Err(error) = handle.terminate() {
            self.host().ensure_alive(name).await?;
            return Err(error.into());
        }
        if self.roster().is_paused(name).await {
            self.host().resume(name).await?;
        }
        let election = Duration::from_millis(self.inner.options.plan.election_ms);
        let listeners = u32::try_from(self.inner.options.plan.listeners.len())?;
        let limit = TERMINATE_LIMIT
            + self.storage().time_allowance()
            + 4 * election
            + listeners * (LISTENER_LIMIT + 2 * election);
        let start = Instant::now();
        let had_fault = self.may_delay_shutdown(name, start).await?;
        let waits = self.host().waits().await;
        let _ = tokio::time::timeout(limit, handle.exit()).await;
        let mut is_machine_slow = false;
        // A starved member gets more time, until it is seen idle. Each look takes a second.
        while handle.is_running() {
            let is_starved = waits.is_starved(name);
            is_machine_slow =
                (is_starved || handle.waits_for_io()) && !starved::is_idle(&handle).await;
            if !is_machine_slow || !is_starved || start.elapsed() > STARVED_LIMITS_MAX * limit {
                break;
            }
        }
        // A process that has just exited looks idle too.
        let exited = tokio::time::timeout(EXIT_GRACE, handle.exit()).await;
        if exited.is_ok() {
            return Ok(handle.pid());
        }
        let is_excused =
            had_fault || is_machine_slow || self.may_delay_shutdown(name, start).await?;
        let (seconds, clock) = (start.elapsed().as_secs(), self.inner.recorder.clock());
        let hang = ObservationRecord::Hang(Hang {
            since: clock.at(start),
            at: clock.now(),
            member: name.to_owned(),
            during: HangStage::Shutdown,
        });
        self.host().mark_hung(name).await;
        if !self.host().quit_if_hung(name, "terminate").await {
            handle.kill()?;
        }
        handle.exit().await;
        let message = format!("{name} did not exit within {seconds} s of SIGTERM, and was killed");
        if is_excused {
            bail!(message);
        }
        self.inner.recorder.observe(hang).await?;
        Err(ShutdownHang(message).into())
    }

    /// Whether a member may take arbitrarily long to shut down: a fault was active after `since`, or the store is
    /// not etcd and may wait for its clients to leave.
    async fn may_delay_shutdown(&self, name: &str, since: Instant) -> anyhow::Result<bool> {
        let has_fault = |member: &Member| {
            let running = member.running.as_ref();
            running.is_some_and(|running| running.injected.delays.were_active(since))
                || member.storage.has_slow_fsync()
                || member.storage.has_disk_error()
        };
        let options = &self.inner.options;
        Ok(options.store.kind == StoreKind::Command
            || options.failpoints
            || self
                .storage()
                .damages()
                .has(name, |damage| matches!(damage, Damage::FlippedReads(_)))
            || self.roster().of(name, has_fault).await != Some(false)
            || self.network().has_unreachable_member().await?)
    }

    /// Restarts a stopped member with its existing data. `flag` is an extra flag for this start only.
    pub async fn restart(&self, name: &str, flag: Option<&str>) -> anyhow::Result<()> {
        {
            let member = &*self.roster().member(name).await?;
            if member.is_running() {
                return Err(AlreadyRunning(name.to_owned()).into());
            }
            if member.life() == Life::Removed {
                bail!("{name} has been removed from the cluster and cannot be restarted");
            }
            if member.lifecycle.is_being_added() {
                bail!("{name} is still being added to the cluster");
            }
        }
        if self.host().is_service(name) {
            return self.start_service(name).await;
        }
        self.spawn(name, flag).await
    }

    /// Like [`Self::restart`], but also succeeds if another step has started the member.
    pub(crate) async fn ensure_started(
        &self,
        name: &str,
        flag: Option<&str>,
    ) -> anyhow::Result<()> {
        match self.restart(name, flag).await {
            Err(error) if error.is::<AlreadyRunning>() => Ok(()),
            started => started,
        }
    }

    /// Waits for removed members to exit, then kills every process.
    pub async fn stop(&self) -> anyhow::Result<()> {
        self.storage().end_defect_search();
        self.wait_for_removals().await?;
        self.host().stop_remote_members().await?;
        let names = self
            .roster()
            .names_where(|member| !member.is_service())
            .await;
        join_all(
            names
                .iter()
                .map(|name| self.host().quit_if_hung(name, "the end of the run")),
        )
        .await;
        let mut ends = Vec::new();
        {
            let members = self.roster().lock().await;
            for name in &names {
                let running = members.get(name).and_then(|m| m.running.as_ref());
                if let Some(running) = running.filter(|r| r.ended().is_none()) {
                    running.injected.record(How::Killed, "the end of the run");
                    // Use SIGKILL: the final state has been read by now, and a graceful stop of three members adds a
                    // second to each run.
                    if let Err(error) = running.process.kill()
                        && running.ended().is_none()
                    {
                        return Err(error.into());
                    }
                    ends.push(running.process.handle());
                }
            }
        }
        for end in ends {
            end.exit().await;
        }
        self.storage().heal_disks().await?;
        self.stop_services().await
    }
}
