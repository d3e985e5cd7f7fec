//! Members that are controlled through the commands in a `cmd-file:` store file. [`Site`] runs and verifies the
//! commands; this module records their effects in the same form as for local processes.
//!
//! A member whose port closes unexpectedly is recorded as crashed, with exit status -1. The recorded `pid` is not a
//! process ID, but a counter that rises whenever any member starts.

use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, bail};
use checker::history::{
    Cause, How, ObservationRecord, ProcessEvent, ProcessEventKind, is_fatal_line, is_panic_line,
};
use client::connect::guard;
use deploy::Site;
use futures_util::future::join_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Host;
use super::addresses::Owner;
use crate::cluster::ends::InjectedFaults;
use crate::cluster::environment::POLL;
use crate::cluster::member::{Control, Life, Member};
use crate::cluster::{find_mut, logs};

const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// The exit status that is recorded if a member exits by itself. Its real status is unknown.
const UNKNOWN_EXIT: ProcessEventKind = ProcessEventKind::Exited { code: -1 };

const LAST_LINES: usize = 10;

pub(in crate::cluster) struct RemoteState {
    pub(in crate::cluster) client_address: String,
    pub(in crate::cluster) peer_url: String,
    pub(in crate::cluster) is_running: bool,
    pub(in crate::cluster) exits: watch::Sender<()>,
    /// Aborts the forwarding of connections when dropped.
    forwarder: JoinSet<()>,
}

impl RemoteState {
    pub(in crate::cluster) fn new(host: &deploy::Host) -> Self {
        Self {
            client_address: host.client.clone(),
            peer_url: host.peer_url.clone(),
            is_running: false,
            exits: watch::Sender::new(()),
            forwarder: JoinSet::new(),
        }
    }

    /// Forwards the connections of a local port to the member. Client proxies connect only to local ports.
    pub(in crate::cluster) fn forward(&mut self, listener: TcpListener) {
        let address = self.client_address.clone();
        self.forwarder.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                while connections.try_join_next().is_some() {}
                match listener.accept().await {
                    Ok((client, _)) => drop(connections.spawn(relay(client, address.clone()))),
                    Err(_) => tokio::time::sleep(POLL).await,
                }
            }
        });
    }
}

async fn relay(mut client: TcpStream, address: String) -> std::io::Result<()> {
    let mut member = TcpStream::connect(&address).await?;
    guard::admit(&address).await?;
    client.set_nodelay(true)?;
    member.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut member)
        .await
        .map(drop)
}

impl Member {
    fn set_running(&mut self, is_running: bool) {
        if let Control::Remote(remote) = &mut self.control {
            remote.is_running = is_running;
            if !is_running {
                remote.exits.send_replace(());
            }
        }
        self.paused = false;
    }

    /// The log offset and the number of the member's latest process.
    fn latest_process(&self) -> (u64, u32) {
        let latest = self.processes.last();
        latest.map_or((0, 0), |(log_from, process)| (*log_from, process.pid))
    }
}

impl Host {
    pub(in crate::cluster) fn site(&self) -> anyhow::Result<&Site> {
        self.environment
            .remote_site()
            .context("this operation needs remote members, which a `cmd-file:` store file defines")
    }

    async fn update<T>(
        &self,
        name: &str,
        change: impl FnOnce(&mut Member) -> T,
    ) -> anyhow::Result<T> {
        Ok(change(&mut *self.roster.member(name).await?))
    }

    pub(in crate::cluster) async fn start_remote(&self, name: &str) -> anyhow::Result<()> {
        let recorder = &self.recorder;
        let launch = self.update(name, |member| member.launch(name)).await??;
        let (command, log, log_from, number) = {
            let mut members = self.roster.lock().await;
            // Real pids are unknown, so the run's processes are numbered.
            let latest = members.values().map(|member| member.latest_process().1);
            let number = latest.max().unwrap_or(0) + 1;
            let member = find_mut(&mut members, name)?;
            let mut command = Command::new(&member.program.binary);
            command.args(
                member
                    .program
                    .arguments
                    .fill(&self.flags(name, member, Vec::new())),
            );
            let log_from = std::fs::metadata(member.log()).map_or(0, |log| log.len());
            let process = InjectedFaults::new(number, Instant::now(), recorder.clone());
            member.processes.push((log_from, Arc::new(process)));
            self.set_owner(name, member, &Owner::RemoteUp);
            (command, member.log(), log_from, number)
        };
        let at = recorder.clock().now();
        let started = self.site()?.start(name, command).await;
        if let Err(error) = &started {
            self.fetch_log(name).await?;
            // A crash shows that the command did start the store.
            let first = logs::final_lines(&log, log_from, 1).into_iter().next();
            if !first.is_some_and(|line| is_fatal_line(&line) || is_panic_line(&line)) {
                let mut lines = vec![format!("{error:#}")];
                lines.extend(logs::exit_cause(&log, log_from));
                bail!(lines.join("\n    "));
            }
        }
        self.update(name, |member| member.set_running(true)).await?;
        let start = ProcessEvent {
            at,
            member: name.to_owned(),
            pid: number,
            event: ProcessEventKind::Started,
            planned: true,
            causes: Vec::new(),
            last_lines: Vec::new(),
        };
        recorder.observe(ObservationRecord::Process(start)).await?;
        self.roster.announce(name);
        launch.succeed();
        if started.is_err() {
            self.record_remote_exit(name, UNKNOWN_EXIT, Vec::new())
                .await?;
        }
        Ok(())
    }

    /// Runs the `kill` command if `how` is [`How::Killed`], and the `stop` command otherwise.
    pub(in crate::cluster) async fn stop_remote(
        &self,
        name: &str,
        how: How,
        by: &str,
    ) -> anyhow::Result<()> {
        let site = self.site()?;
        self.detect_remote_exit(name).await?;
        if !self.roster.is_running(name).await {
            self.update(name, |member| member.lifecycle.stop()).await?;
            bail!("{name} is not running");
        }
        if how != How::Killed && self.roster.is_paused(name).await {
            self.resume(name).await?;
        }
        let (at, by) = (self.recorder.clock().now(), by.to_owned());
        self.update(name, |member| member.lifecycle.stop()).await?;
        let (stopped, signal) = if how == How::Killed {
            (site.kill(name).await, SIGKILL)
        } else {
            (site.stop(name).await, SIGTERM)
        };
        // A command may fail although it has had its effect.
        if stopped.is_ok() || site.has_exited(name).await? {
            let event = ProcessEventKind::Signalled { signal };
            self.record_remote_exit(name, event, vec![Cause { at, how, by }])
                .await?;
        } else {
            self.update(name, |member| member.lifecycle.cancel_stop())
                .await?;
        }
        stopped
    }

    /// Records the exit of a member that should be running, if its port refuses connections.
    pub(in crate::cluster) async fn detect_remote_exit(&self, name: &str) -> anyhow::Result<()> {
        let running_process = |member: &mut Member| {
            (member.life() == Life::Up && member.is_running()).then(|| member.latest_process())
        };
        let Some(process) = self.update(name, running_process).await? else {
            return Ok(());
        };
        // A step in the background may stop the member meanwhile.
        if !self.site()?.has_exited(name).await?
            || self.update(name, running_process).await? != Some(process)
        {
            return Ok(());
        }
        self.record_remote_exit(name, UNKNOWN_EXIT, Vec::new())
            .await
    }

    async fn record_remote_exit(
        &self,
        name: &str,
        event: ProcessEventKind,
        causes: Vec<Cause>,
    ) -> anyhow::Result<()> {
        let recorder = &self.recorder;
        let at = recorder.clock().now();
        let exited = |member: &mut Member| {
            member.set_running(false);
            self.set_owner(name, member, &Owner::RemoteDown);
            let process = member.processes.last().map(|(_, process)| process.clone());
            (member.log(), member.latest_process(), process)
        };
        let (log, (log_from, number), process) = self.update(name, exited).await?;
        self.fetch_log(name).await?;
        let is_killed = causes.iter().any(|cause| cause.how == How::Killed);
        let last_lines = if is_killed {
            logs::interrupted_report(&log, log_from, LAST_LINES)
        } else {
            logs::final_lines(&log, log_from, LAST_LINES)
        };
        let exit = ProcessEvent {
            at,
            member: name.to_owned(),
            pid: number,
            event,
            planned: !causes.is_empty(),
            causes,
            last_lines,
        };
        if let Some(process) = process {
            process.set_end(exit.clone());
        }
        Ok(recorder.observe(ObservationRecord::Process(exit)).await?)
    }

    /// Copies a member's new log lines into the run directory. Fails only if the recorder has stopped.
    async fn fetch_log(&self, name: &str) -> anyhow::Result<()> {
        let log = self.roster.member(name).await?.log();
        if let Err(error) = self.site()?.fetch_log(name, &log).await {
            let note = format!("the log of {name} is incomplete: {error:#}");
            self.recorder.note(note).await?;
        }
        Ok(())
    }

    pub(in crate::cluster) async fn set_remote_paused(
        &self,
        name: &str,
        paused: bool,
    ) -> anyhow::Result<()> {
        if !self.roster.is_running(name).await {
            bail!("{name} is not running");
        }
        if paused {
            // Even a command that fails may have paused it.
            self.update(name, |member| member.paused = true).await?;
            self.site()?.pause(name).await
        } else {
            self.site()?.resume(name).await?;
            self.update(name, |member| member.paused = false).await
        }
    }

    /// Stops the remote members at the end of a run, and fetches their logs.
    pub(in crate::cluster) async fn stop_remote_members(&self) -> anyhow::Result<()> {
        let Ok(site) = self.site() else {
            return Ok(());
        };
        let how = if site.can_kill() {
            How::Killed
        } else {
            How::Stopped
        };
        let names = self.roster.names_where(Member::is_running).await;
        let stops = names
            .iter()
            .map(|name| self.stop_remote(name, how, "the end of the run"));
        for (name, stopped) in names.iter().zip(join_all(stops).await) {
            if let Err(error) = stopped {
                let note = format!("{name} was not stopped at the end of the run: {error:#}");
                self.recorder.note(note).await?;
                self.fetch_log(name).await?;
            }
        }
        Ok(())
    }
}
