//! Starts, stops and pauses remote members, and verifies each command by its effect on the client port.
//!
//! The port must open after `start`, and close after `kill` or `stop`. A member must be silent for a second after
//! `pause`, and respond after `resume`. Only the targeted member is verified: if a command stops another too, that one
//! is reported as crashed or unavailable. A `kill` command that sends SIGTERM goes unnoticed.

use std::fs::{File, OpenOptions};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use client::rpc::Endpoint;

use super::{POLL, Site};
use crate::command::{Finished, Hook};
use crate::deployment::{Host, Remote};
use crate::probe::{Reachability, connect, is_in_use, request_status};

/// How long a fault may take to become observable after the command that injects it has exited.
pub(super) const EFFECT_LIMIT: Duration = Duration::from_secs(5);

/// A member counts as paused if it does not respond for this long.
const SILENCE: Duration = Duration::from_secs(1);

/// The probe timeout for checks of whether a member's port is open, which do not need a response.
const BRIEF_WAIT: Duration = Duration::from_millis(100);

/// What may have to be undone on a remote member. Each flag is set before the command runs.
#[derive(Default)]
pub(super) struct MemberState {
    pub(super) may_run: bool,
    may_be_paused: bool,
    may_have_shifted_clock: bool,
    pub(super) may_have_link_faults: bool,
    /// The length and hash of the `log` command's latest output.
    fetched: (u64, u64),
}

impl Site {
    pub(super) fn remote(&self) -> anyhow::Result<&Remote> {
        let remote = self.deployment.remote.as_ref();
        remote.context("the `cmd-file:` store file defines no remote members")
    }

    pub(super) fn update<T>(&self, name: &str, change: impl FnOnce(&mut MemberState) -> T) -> T {
        change(self.state().members.entry(name.to_owned()).or_default())
    }

    /// Runs one of a member's commands. Fails if the `cmd-file:` store file does not define it, or if it fails.
    pub(super) async fn run(
        &self,
        key: &str,
        hook: &Option<Hook>,
        name: &str,
    ) -> anyhow::Result<Finished> {
        let hook = hook.as_ref();
        let hook =
            hook.with_context(|| format!("the `cmd-file:` store file defines no `{key}` command"))?;
        let command = hook.command(&self.variables(name));
        self.execute(format!("{key} {name}"), name, command)
            .await?
            .check()
    }

    /// Fails if the member's machine neither accepts nor refuses the connection, which says nothing about the member.
    async fn probe_member(&self, name: &str, limit: Duration) -> anyhow::Result<Reachability> {
        let address = self.remote()?.host(name)?.client.clone();
        match connect(&address).await {
            Reachability::Unreachable => {
                bail!("the state of {name} is unknown, because {address} is unreachable")
            }
            Reachability::Refused => Ok(Reachability::Refused),
            _ => request_status(&Endpoint { address, tls: None }, limit).await,
        }
    }

    /// Probes a member until `is_expected` holds. Returns false if it does not within `limit`.
    async fn wait_until(
        &self,
        name: &str,
        (limit, response_limit): (Duration, Duration),
        is_expected: fn(Reachability) -> bool,
    ) -> anyhow::Result<bool> {
        let start = Instant::now();
        loop {
            let is_last = start.elapsed() > limit;
            let has_happened = self
                .probe_member(name, response_limit)
                .await
                .map(is_expected);
            if matches!(has_happened, Ok(true)) || is_last {
                return has_happened;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fails unless connections to a member's addresses are refused. A member may serve clients on another address,
    /// so its peer address counts too.
    pub(super) async fn check_unused(&self, host: &Host) -> anyhow::Result<()> {
        let name = &host.name;
        let mut addresses = vec![("client", host.client.as_str(), "")];
        if !self.remote()?.private_peers {
            let hint = ". If only members can reach it, set `private_peers = true` under [remote]";
            addresses.push(("peer", host.peer_url.trim_start_matches("http://"), hint));
        }
        for (kind, address, hint) in addresses {
            match is_in_use(address).await {
                Ok(is_used) => ensure!(
                    !is_used,
                    "a process already listens on {address}, the {kind} address of {name}. Stop it, or test it with --endpoints"
                ),
                Err(error) => bail!(
                    "cannot tell whether a process listens on {address}, the {kind} address of {name}: {error}. No \
                     command runs unless the connection is refused: check the address, the machine and its firewall{hint}"
                ),
            }
        }
        Ok(())
    }

    pub(super) async fn set_up_member(&self, name: &str) -> anyhow::Result<()> {
        let remote = self.remote()?;
        self.update(name, |_| ());
        if remote.setup.is_some() {
            self.run("setup", &remote.setup, name).await?;
        }
        // Lines from before the run are not part of the member's log. There may be no log yet.
        let _ = self.read_new_log(name).await;
        Ok(())
    }

    /// Runs a member's `start` command, and waits until it listens.
    pub async fn start(&self, name: &str, command: Command) -> anyhow::Result<()> {
        self.update(name, |member| member.may_run = true);
        self.execute(format!("start {name}"), name, command)
            .await?
            .check()?;
        let limits = (self.deployment.timeout, BRIEF_WAIT);
        ensure!(
            self.wait_until(name, limits, Reachability::is_listening)
                .await?,
            "{name} does not listen on {} after its `start` command",
            self.remote()?.host(name)?.client
        );
        Ok(())
    }

    pub async fn kill(&self, name: &str) -> anyhow::Result<()> {
        self.take_down("kill", &self.remote()?.kill, name).await
    }

    /// Stops a member gracefully.
    pub async fn stop(&self, name: &str) -> anyhow::Result<()> {
        self.take_down("stop", &self.remote()?.stop, name).await
    }

    /// Whether the `cmd-file:` store file defines a `kill` command. If not, it defines a `stop` command.
    pub fn can_kill(&self) -> bool {
        self.remote().is_ok_and(|remote| remote.kill.is_some())
    }

    async fn take_down(&self, key: &str, hook: &Option<Hook>, name: &str) -> anyhow::Result<()> {
        self.run(key, hook, name).await?;
        let is_down = |found: Reachability| !found.is_listening();
        if !self
            .wait_until(name, (EFFECT_LIMIT, BRIEF_WAIT), is_down)
            .await?
        {
            bail!("the `{key}` command had no effect: {name} still accepts connections");
        }
        self.note_exit(name);
        Ok(())
    }

    fn note_exit(&self, name: &str) {
        self.update(name, |member| {
            (member.may_run, member.may_be_paused) = (false, false)
        });
    }

    /// Whether a member's machine refuses connections to its client port, which means that the member has exited.
    pub async fn has_exited(&self, name: &str) -> anyhow::Result<bool> {
        let has_exited = connect(&self.remote()?.host(name)?.client).await == Reachability::Refused;
        if has_exited {
            self.note_exit(name);
        }
        Ok(has_exited)
    }

    pub async fn pause(&self, name: &str) -> anyhow::Result<()> {
        self.update(name, |member| member.may_be_paused = true);
        self.run("pause", &self.remote()?.pause, name).await?;
        let is_silent = |found| found != Reachability::Responds;
        if !self
            .wait_until(name, (EFFECT_LIMIT, SILENCE), is_silent)
            .await?
        {
            bail!("the `pause` command had no effect: {name} still responds");
        }
        Ok(())
    }

    /// Sets the difference of a member's wall clock from the true time.
    pub async fn shift_clock(&self, name: &str, offset_ms: i64) -> anyhow::Result<()> {
        let hook = self.remote()?.clock.as_ref();
        let hook = hook.context("the `cmd-file:` store file defines no `clock` command")?;
        self.update(name, |member| member.may_have_shifted_clock = true);
        let mut variables = self.variables(name);
        variables.insert("offset_ms".into(), offset_ms.to_string());
        self.execute(format!("clock {name}"), name, hook.command(&variables))
            .await?
            .check()?;
        self.update(name, |member| {
            member.may_have_shifted_clock = offset_ms != 0
        });
        Ok(())
    }

    pub async fn resume(&self, name: &str) -> anyhow::Result<()> {
        self.run("resume", &self.remote()?.resume, name).await?;
        let responds = |found| found == Reachability::Responds;
        if !self
            .wait_until(name, (self.deployment.timeout, SILENCE), responds)
            .await?
        {
            bail!("{name} does not respond after its `resume` command");
        }
        self.update(name, |member| member.may_be_paused = false);
        Ok(())
    }

    /// Appends a member's new log lines to `log`. Does nothing if the `cmd-file:` store file has no `log` command.
    pub async fn fetch_log(&self, name: &str, log: &Path) -> anyhow::Result<()> {
        let mut log = io::BufWriter::new(OpenOptions::new().create(true).append(true).open(log)?);
        let Some(new) = self.read_new_log(name).await? else {
            return Ok(());
        };
        let mut new = io::BufReader::new(new);
        let mut line = Vec::new();
        while new.read_until(b'\n', &mut line)? > 0 {
            log.write_all(crate::secrets::mask(&String::from_utf8_lossy(&line)).as_bytes())?;
            line.clear();
        }
        log.flush()?;
        Ok(())
    }

    /// Runs the `log` command, and returns its output as a file that is positioned at the first line not fetched
    /// before.
    async fn read_new_log(&self, name: &str) -> anyhow::Result<Option<File>> {
        let remote = self.remote()?;
        if remote.log.is_none() {
            return Ok(None);
        }
        let mut output = self.run("log", &remote.log, name).await?.stdout;
        let all = fingerprint(&mut output, u64::MAX)?;
        let previous = self.update(name, |member| std::mem::replace(&mut member.fetched, all));
        let is_repeated = fingerprint(&mut output, previous.0)? == previous;
        output.seek(SeekFrom::Start(if is_repeated { previous.0 } else { 0 }))?;
        Ok(Some(output))
    }

    /// Undoes what the run may have left on a member's machine. Returns the failures.
    pub(super) async fn close_member(&self, name: &str, state: &MemberState) -> Vec<anyhow::Error> {
        let Ok(remote) = self.remote() else {
            return Vec::new();
        };
        let commands = [
            ("heal", &remote.heal, state.may_have_link_faults),
            ("resume", &remote.resume, state.may_be_paused),
            ("kill", &remote.kill, state.may_run),
            ("stop", &remote.stop, state.may_run && remote.kill.is_none()),
            ("teardown", &remote.teardown, true),
        ];
        let mut failures = Vec::new();
        if state.may_have_shifted_clock {
            failures.extend(self.shift_clock(name, 0).await.err());
        }
        for (key, hook, is_needed) in commands {
            if is_needed && hook.is_some() {
                failures.extend(self.run(key, hook, name).await.err());
            }
        }
        failures
    }
}

/// The length and hash of a file's first `limit` bytes.
fn fingerprint(file: &mut File, limit: u64) -> io::Result<(u64, u64)> {
    file.rewind()?;
    let mut reader = BufReader::new(file.take(limit));
    let (mut length, mut hasher) = (0, DefaultHasher::new());
    loop {
        let chunk = reader.fill_buf()?;
        if chunk.is_empty() {
            return Ok((length, hasher.finish()));
        }
        hasher.write(chunk);
        let read = chunk.len();
        length += read as u64;
        reader.consume(read);
    }
}
