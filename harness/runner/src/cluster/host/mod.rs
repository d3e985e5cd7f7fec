//! The processes of members, on this machine or on others: their commands, signals, exits and logs.

pub(super) mod addresses;
pub(super) mod exhaustion;
pub(super) mod exit_watch;
pub(super) mod exits;
pub(super) mod flags;
mod no_fsync;
pub(super) mod remote;
mod signals;
mod stacks;
pub(super) mod starved;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{Effect, How, LogLine};
use client::recorder::Recorder;
use deploy::{Gateway, RunningCluster, accepts_connections};
use failpoints::process::Handle;
use scenarios::plan::StoreKind;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::timeout;

use self::addresses::Addresses;
use super::environment::{Environment, POLL};
use super::instruments::stages::is_etcd;
use super::member::Member;
use super::roster::Roster;
use super::{LogTail, Options, find, find_mut, logs};

/// How long a removal waits for the polls in flight. A member that is paused or cut off does not respond to them.
const POLL_DRAIN_LIMIT: Duration = Duration::from_millis(300);

pub struct Host {
    addresses: Arc<Addresses>,
    environment: Environment,
    token: String,
    options: Arc<Options>,
    recorder: Recorder,
    roster: Arc<Roster>,
}

impl Host {
    pub(super) fn new(
        environment: Environment,
        options: Arc<Options>,
        recorder: Recorder,
        roster: Arc<Roster>,
    ) -> Self {
        Self {
            addresses: Addresses::new(recorder.clone()),
            environment,
            token: format!("gauntlet-{}", std::process::id()),
            options,
            recorder,
            roster,
        }
    }

    pub(super) fn environment(&self) -> &Environment {
        &self.environment
    }

    /// The value of `--initial-cluster-token`.
    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Whether the members are controlled through the commands in a `cmd-file:` store file.
    pub(crate) fn is_remote(&self) -> bool {
        self.environment.remote_site().is_some()
    }

    /// Whether the cluster was already running, so that it may have other writers.
    pub(crate) fn is_shared(&self) -> bool {
        self.environment.gateway.is_some()
    }

    /// The gateway to a cluster that was already running.
    pub(crate) fn gateway(&self) -> Option<&Arc<Gateway>> {
        self.environment.gateway.as_ref()
    }

    /// Whether the harness may request the members' Status.
    pub(crate) fn permits_status(&self) -> bool {
        let cluster = self.environment.running_cluster();
        cluster.is_none_or(RunningCluster::permits_status)
    }

    /// Why a running cluster has no room for more traffic, if it has none.
    pub(crate) fn shortage(&self) -> Option<String> {
        self.environment.running_cluster()?.shortage()
    }

    /// Waits until there is a [shortage](Self::shortage).
    pub(crate) async fn wait_for_shortage(&self) -> String {
        match self.environment.running_cluster() {
            Some(cluster) => cluster.wait_for_shortage().await,
            None => std::future::pending().await,
        }
    }

    /// Exempts the run's final probes from the write budget of a running cluster.
    pub(crate) fn end_traffic(&self) {
        if let Some(gateway) = &self.environment.gateway {
            gateway.set_probing(true);
        }
    }

    /// Waits until a member accepts connections or exits. The setup reports a member that does neither.
    pub(super) async fn wait_until_listening(&self, name: &str) -> anyhow::Result<()> {
        let Some(site) = &self.environment.site else {
            return Ok(());
        };
        let (address, start) = (self.roster.endpoint(name).await?.address, Instant::now());
        while start.elapsed() < site.deployment().timeout
            && self.roster.is_running(name).await
            && !accepts_connections(&address).await
        {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Expects the member to exit from now on, because it is about to be removed. Stops the harness's polls of the member,
    /// and waits briefly for those in flight.
    pub async fn expect_end(&self, name: &str) -> anyhow::Result<()> {
        let members = self.roster.lock().await;
        let Some(running) = &find(&members, name)?.running else {
            return Ok(());
        };
        running.injected.record(How::Removed, "member_remove");
        let polls = running.polls.clone();
        drop(members);
        let _ = timeout(POLL_DRAIN_LIMIT, polls.write()).await;
        Ok(())
    }

    /// Returns a guard to hold while polling the member's Status or health. `None` if the member is not running, or its
    /// removal has been requested: such a request can crash an etcd member that has applied its own removal (PR 22188).
    pub(crate) async fn begin_poll(&self, name: &str) -> Option<OwnedRwLockReadGuard<()>> {
        let member = self.roster.member(name).await.ok()?;
        let running = member.running.as_ref()?;
        if !member.is_present() || !member.is_running() || running.injected.expects_removal() {
            return None;
        }
        running.polls.clone().try_read_owned().ok()
    }

    /// Undoes [`Roster::set_leaving`] and [`Self::expect_end`], after the cluster has rejected the removal.
    pub(crate) async fn cancel_removal(&self, name: &str) -> anyhow::Result<()> {
        let member = &mut *self.roster.member(name).await?;
        member.lifecycle.set_leaving(false);
        if let Some(running) = &member.running {
            running.injected.forget(How::Removed);
        }
        Ok(())
    }

    /// Whether the member's current process has had a fault that can make it exit.
    pub(crate) async fn may_exit(&self, name: &str) -> bool {
        let may_exit = |member: &Member| Some(member.running.as_ref()?.injected.may_be_fatal());
        self.roster.of(name, may_exit).await.flatten() == Some(true)
    }

    pub async fn process(&self, name: &str) -> Option<Handle> {
        let process = |member: &Member| Some(member.running.as_ref()?.process.handle());
        self.roster.of(name, process).await?
    }

    /// Whether a process in the member's process group listens on its client port.
    pub(crate) async fn owns_client_port(&self, name: &str) -> bool {
        let port = self.roster.of(name, |member| member.client.port()).await;
        match (self.process(name).await, port) {
            (Some(process), Some(port)) => process.listens_on(port),
            _ => false,
        }
    }

    /// Masks the output of a user's command, which can be given secrets.
    pub(crate) fn log_filter(&self) -> Option<failpoints::process::LogFilter> {
        match self.options.store.kind {
            StoreKind::Command => Some(deploy::secrets::mask),
            StoreKind::Etcd | StoreKind::Embedded => None,
        }
    }

    /// Follows a member's log from the start of its current process.
    pub(crate) async fn log_tail(&self, name: &str) -> anyhow::Result<LogTail> {
        let member = &mut *self.roster.member(name).await?;
        let from = member
            .running
            .as_ref()
            .map_or(0, |running| running.log_from);
        let log = member.log();
        LogTail::open(&log, from).with_context(|| format!("cannot read {}", log.display()))
    }

    pub(super) async fn take_fatal_lines(
        &self,
        name: &str,
        effects: &mut Vec<Effect>,
    ) -> anyhow::Result<Vec<LogLine>> {
        let mut members = self.roster.lock().await;
        let (member, clock) = (find_mut(&mut members, name)?, self.recorder.clock());
        let (searched, now) = (member.searched, clock.now());
        let processes = member.processes.iter();
        let segments = Vec::from_iter(processes.map(|(from, injected)| logs::LogSegment {
            from: searched.offset.max(*from),
            pid: injected.pid,
            started: searched.at.max(clock.at(injected.started)),
            ended: injected.ended_at().unwrap_or(now),
        }));
        let found = logs::fatal_lines(
            &member.log(),
            name,
            clock.wall_start(),
            &segments,
            (member.is_running(), searched.clock_offset_ms),
            effects,
        );
        let (lines, offset) = match found {
            // A store on other machines may have no command that fetches its log.
            Err(error) if self.is_remote() && error.kind() == std::io::ErrorKind::NotFound => {
                (Vec::new(), searched.offset)
            }
            found => found.with_context(|| format!("cannot read {}", member.log().display()))?,
        };
        // The lines of a remote member are fetched long after they were logged.
        let at = if self.is_remote() { 0 } else { now };
        member.searched = logs::LogPosition {
            offset,
            at,
            clock_offset_ms: member.instruments.clock_offset_ms(),
        };
        member.processes.drain(..segments.len().saturating_sub(1));
        Ok(lines)
    }

    /// The names of the services, in the order in which the `cmd-file:` store file lists them.
    pub(crate) fn services(&self) -> Vec<String> {
        let sites = self.environment.site.iter();
        let services = sites.flat_map(|site| &site.deployment().services);
        services.map(|service| service.name.clone()).collect()
    }

    pub(crate) fn is_service(&self, name: &str) -> bool {
        let site = self.environment.site.as_ref();
        site.is_some_and(|site| site.deployment().service(name).is_some())
    }

    /// The services that members connect to.
    pub(crate) fn linked_services(&self) -> Vec<String> {
        let command = &self.options.program.arguments;
        let mut services = self.services();
        services.retain(|name| command.uses(&format!("{name}.port")));
        services
    }

    /// The binary of a member's current process, or else of its next one.
    pub(crate) async fn binary_of(&self, name: &str) -> PathBuf {
        let binary = self.roster.of(name, |member| {
            let running = member.running.as_ref();
            match running.filter(|running| running.ended().is_none()) {
                Some(running) => running.binary.clone(),
                None => member.program.binary.clone(),
            }
        });
        binary
            .await
            .unwrap_or_else(|| self.options.program.binary.clone())
    }

    /// Whether members are etcd on this machine, perhaps behind a wrapper.
    pub(crate) fn runs_local_etcd(&self) -> bool {
        !self.is_remote() && is_etcd(&self.options.store)
    }

    /// Whether the member has never served, and has a fault that can stop it.
    pub(crate) async fn is_starting_with_fault(&self, name: &str) -> bool {
        self.roster
            .of(name, |member| member.lifecycle.has_served())
            .await
            == Some(false)
            && self.may_exit(name).await
    }

    /// Whether the member has ever had a process.
    pub(crate) async fn has_started(&self, name: &str) -> bool {
        self.roster
            .of(name, |member| member.running.is_some())
            .await
            == Some(true)
    }

    pub(crate) async fn pid(&self, name: &str) -> Option<i32> {
        let process = self.process(name).await?;
        process.is_running().then(|| process.pid())
    }

    /// The log of every member, including removed ones.
    pub(crate) async fn log_files(&self) -> Vec<(String, PathBuf)> {
        let members = self.roster.lock().await;
        let logs = members.iter();
        Vec::from_iter(logs.map(|(name, member)| (name.clone(), member.log())))
    }
}
