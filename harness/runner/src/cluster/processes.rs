//! Starts, signals and waits for members' processes.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use checker::history::{
    Effect, EffectKind, Hang, HangStage, How, LogLine, ObservationRecord, ProcessEvent,
    ProcessEventKind,
};
use failpoints::process::{Handle, SpawnSpec};
use futures_util::future::join_all;
use scenarios::plan::{Planted, PlantedBy, StoreKind};

use super::addresses::Owner;
use super::damage::Damage;
use super::ends::{InjectedFaults, WatchedProcess};
use super::flip_bit::tear_at_sector;
use super::lifecycle::{AlreadyRunning, State};
use super::member::{Life, Member, Running};
use super::tracing::PendingArm;
use super::{Cluster, LogTail, find, find_mut, logs, points, retention, settings, starved};

/// How long a member may take to exit after SIGTERM, in addition to four election timeouts. etcd waits for open
/// streams and then for the transfer of its leadership, each for up to 5 s and two election timeouts.
const TERMINATE_LIMIT: Duration = Duration::from_secs(20);

/// How long etcd waits for the streams of each further listener, in addition to two election timeouts.
const LISTENER_LIMIT: Duration = Duration::from_secs(5);

/// While a member is starved of CPU time, its time limit for shutting down is extended by up to this factor.
const STARVED_LIMITS_MAX: u32 = 4;

/// How long it may take until the exit of a process is noticed.
pub(super) const EXIT_GRACE: Duration = Duration::from_secs(1);

pub(crate) const FORCE_NEW_CLUSTER: &str = "--force-new-cluster";

/// A member did not exit after SIGTERM, and neither a fault nor the machine explains it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ShutdownHang(String);

pub(crate) fn flag_of(planted: &Planted) -> Option<&str> {
    match &planted.by {
        PlantedBy::Flag { flag } => Some(flag),
        PlantedBy::Skip { .. } => None,
    }
}

pub(super) fn make_private(data: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let made = std::fs::DirBuilder::new().mode(0o700).create(data);
    match made {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        made => made.with_context(|| format!("cannot create {}", data.display())),
    }
}

impl Cluster {
    /// Starts a member. `flag` is an extra flag for this start only.
    pub async fn spawn(&self, name: &str, flag: Option<&str>) -> anyhow::Result<()> {
        if self.is_remote() {
            return self.start_remote(name).await;
        }
        let inner = &self.inner;
        let mut members = inner.members.lock().await;
        let launch = find_mut(&mut members, name)?.launch(name)?;
        self.note_mixed_restore(&mut members, name).await?;
        let member = find_mut(&mut members, name)?;
        member.is_being_forced |= flag == Some(FORCE_NEW_CLUSTER);
        let flag = flag.or(member.is_being_forced.then_some(FORCE_NEW_CLUSTER));
        let data_dir = member.data_dir();
        make_private(&data_dir)?;
        if std::mem::take(&mut member.cut_short) {
            let data = match &inner.disks {
                Some(disks) => disks.of(name).await?.outside(),
                None => data_dir.clone(),
            };
            tokio::task::spawn_blocking(move || tear_at_sector(&data)).await??;
        }
        if let Some(tls) = inner.tls.as_ref().filter(|_| !member.is_service()) {
            tls.show(&member.dir)?;
        }
        let planted = inner.options.planted.as_ref().and_then(flag_of);
        let flags = self.flags(name, member, planted.into_iter().chain(flag).collect());
        let binary = &member.program.binary;
        let mut spec = SpawnSpec::new(&inner.options.launcher, binary, member.log());
        let mut arguments = member.program.arguments.fill(&flags);
        if inner.environment.purges_files {
            retention::enable_purging(&mut arguments);
        }
        for listener in &member.listeners {
            listener.add_to(&mut arguments, flags.plan.tls);
        }
        spec.envs = self.env(&flags);
        settings::pass(&arguments, flags.plan.configured_by, &member.dir, &mut spec)?;
        spec.envs.extend(points::environment(member));
        let log_from = std::fs::metadata(member.log()).map_or(0, |log| log.len());
        // A command without `{data_dir}` keeps its data in its working directory, where disk faults must reach it.
        let has_data_flag = member.program.arguments.uses("data_dir");
        spec.cwd = Some(
            if has_data_flag {
                &member.dir
            } else {
                &data_dir
            }
            .clone(),
        );
        spec.namespaces.extend(member.namespace.clone());
        let disks = inner.disks.iter().map(|disks| disks.namespace());
        spec.namespaces.extend(disks);
        ::tracing::debug!(member = name, binary = %binary.display(), args = ?spec.args, "starting a member");
        let is_forced = spec
            .args
            .iter()
            .any(|argument| argument == FORCE_NEW_CLUSTER)
            || flag == Some(FORCE_NEW_CLUSTER);
        self.check_left_files(name, member, is_forced).await;
        let (files, copy_files) = self.track_files(name, member).await;
        if is_forced {
            self.record_effect(name, EffectKind::ForcedNewCluster)
                .await?;
        }
        let mut flipped = member.flipped.iter();
        if flipped.any(|(path, _)| path.parent().is_some_and(|dir| dir.ends_with("wal"))) {
            self.record_effect(name, EffectKind::StartedWithFlippedBit)
                .await?;
        }
        let started = Instant::now();
        let recording = self.prepare_recording(name, member).await;
        let mut pending = std::mem::take(&mut member.armed_at_start);
        pending.retain(PendingArm::is_wanted);
        self.preset_points(&pending, &member.program.binary, &mut spec.envs)?;
        let is_paused = !pending.is_empty()
            || recording.is_some()
            || inner.tracing.reach.is_some()
            || inner.options.plan.shrink
            || self.has_clocks();
        self.set_owner(name, member, &Owner::Launching);
        let process = match recording {
            Some(_) => inner.spawner.spawn_recorded(spec).await,
            None if is_paused => inner.spawner.spawn_paused(spec).await,
            None => inner.spawner.spawn(spec).await,
        };
        let process = process.with_context(|| format!("cannot start member {name}"))?;
        self.set_owner(name, member, &Owner::Local(process.handle()));
        let pid = process.pid().unsigned_abs();
        if let (Some(proxies), true) = (&inner.proxies, inner.options.plan.peer_proxies) {
            proxies.register(name, process.pid())?;
        }
        let injected = Arc::new(InjectedFaults::new(pid, started, inner.recorder.clone()));
        member.begin(&injected);
        inner.damages.begin(name, &injected);
        let handle = process.handle();
        if inner.options.plan.shrink {
            inner.shrinker.apply(&member.program.binary, &handle).await;
        }
        if self.has_clocks() {
            let installed = member.install_clock(process.pid());
            installed.with_context(|| format!("cannot prepare the clock of {name}"))?;
        }
        if let Some(recording) = recording {
            self.record_member(recording, &data_dir, &handle).await?;
        }
        if let Some(skip) = &inner.skip {
            // Pause it right after it starts, so that the bug is present from the beginning.
            handle.pause()?;
            let start = Instant::now();
            let planting = inner
                .tracing
                .plant(skip, name, &handle, &member.program.binary, &inner.recorder)
                .await;
            planting.with_context(|| format!("cannot plant #{} in {name}", skip.issue))?;
            handle.resume()?;
            let took = start.elapsed().as_millis();
            let note = format!(
                "#{} planted in {name}, which was stopped for {took} ms",
                skip.issue
            );
            inner.recorder.note(note).await?;
        }
        let binary = member.program.binary.clone();
        member.running = Some(Running {
            process,
            binary: binary.clone(),
            log_from,
            injected: injected.clone(),
            files,
            is_hung: false,
            polls: Arc::default(),
        });
        member.processes.push((log_from, injected.clone()));
        member.paused = false;
        let join = member.lifecycle.join();
        let (log, is_present) = (member.log(), member.is_present());
        drop(members);

        let start = ObservationRecord::Process(ProcessEvent {
            at: inner.recorder.clock().now(),
            member: name.to_owned(),
            pid,
            event: ProcessEventKind::Started,
            planned: true,
            causes: Vec::new(),
            last_lines: Vec::new(),
        });
        inner.recorder.observe(start).await?;
        if is_present {
            self.announce(name);
        }
        let exit = injected.watch(WatchedProcess {
            member: name.to_owned(),
            process: handle.clone(),
            tracers: inner.tracing.tracers.clone(),
            damages: inner.damages.clone(),
            disruptions: inner.disruptions.clone(),
            join,
            log,
            log_from,
        });
        tokio::spawn(async {
            exit.await;
            copy_files.await;
        });
        if is_paused {
            let resume = inner.tracing.let_start(&handle, &binary);
            self.arm_and_resume(name, pending, &binary, resume).await;
        }
        launch.succeed();
        Ok(())
    }

    /// Adds a member to the list of started members, which lets its clients start.
    pub(super) fn announce(&self, name: &str) {
        self.inner.present.send_if_modified(|present| {
            let is_new = !present.iter().any(|known| known == name);
            if is_new {
                present.push(name.to_owned());
            }
            is_new
        });
    }

    /// Sends SIGKILL, waits for the exit, and returns the former pid. That of a remote member is 0.
    ///
    /// Fails if the member has already exited, unless an injected error, corruption or a disturbed join made it exit. A plan
    /// cannot know whether a member survives such a fault.
    pub async fn kill(&self, name: &str) -> anyhow::Result<i32> {
        if self.is_remote() {
            return self
                .stop_remote(name, How::Killed, "kill")
                .await
                .map(|()| 0);
        }
        let handle = self.plan_end(name, How::Killed, "kill").await?;
        let has_quit = self.quit_if_hung(name, "kill").await;
        let signalled = handle.kill();
        if signalled.is_err() && !has_quit && !self.exited_after_fault(name).await? {
            self.ensure_alive(name).await?;
            signalled?;
        }
        handle.exit().await;
        Ok(handle.pid())
    }

    /// Whether the member's process has exited because of an injected error, corruption or a disturbed join.
    async fn exited_after_fault(&self, name: &str) -> anyhow::Result<bool> {
        let members = self.inner.members.lock().await;
        let Some(running) = &find(&members, name)?.running else {
            return Ok(false);
        };
        let end = running.end().await;
        let cause = end.as_ref().and_then(|end| end.excuse());
        Ok(cause.is_some_and(|cause| {
            matches!(cause.how, How::Failed | How::Damaged | How::Unheard)
                || cause.alteration().is_some()
        }))
    }

    /// Sends SIGTERM, waits for the exit, and returns the former pid. A paused member is resumed to handle the signal.
    /// Fails if the member does not exit in time. The member is then killed, and a shutdown hang is recorded unless a
    /// fault or the machine explains the delay.
    pub async fn terminate(&self, name: &str) -> anyhow::Result<i32> {
        if self.is_remote() {
            return self
                .stop_remote(name, How::Stopped, "terminate")
                .await
                .map(|()| 0);
        }
        let handle = self.plan_end(name, How::Stopped, "terminate").await?;
        if let Err(error) = handle.terminate() {
            self.ensure_alive(name).await?;
            return Err(error.into());
        }
        if self.is_paused(name).await {
            self.resume(name).await?;
        }
        let election = Duration::from_millis(self.inner.options.plan.election_ms);
        let listeners = u32::try_from(self.inner.options.plan.listeners.len())?;
        let limit = TERMINATE_LIMIT
            + self.time_allowance()
            + 4 * election
            + listeners * (LISTENER_LIMIT + 2 * election);
        let start = Instant::now();
        let had_fault = self.may_delay_shutdown(name, start).await?;
        let waits = self.waits().await;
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
        self.mark_hung(name).await;
        if !self.quit_if_hung(name, "terminate").await {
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
                || !member.slow_fsyncs.is_empty()
                || member.failing.iter().any(|failing| !failing.is_cleared())
        };
        let options = &self.inner.options;
        Ok(options.store.kind == StoreKind::Command
            || options.failpoints
            || (self.inner.damages).has(name, |damage| matches!(damage, Damage::FlippedReads(_)))
            || self.of(name, has_fault).await != Some(false)
            || self.has_unreachable_member().await?)
    }

    /// Records that the plan is about to stop a running member.
    pub(super) async fn plan_end(&self, name: &str, how: How, by: &str) -> anyhow::Result<Handle> {
        self.wait_for_launch(name).await;
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        let Some(running) = &member.running else {
            bail!("{name} is not running")
        };
        running.injected.record(how, by);
        let handle = running.process.handle();
        if how == How::Killed {
            member.kill_descendants(&handle);
        }
        member.lifecycle.stop();
        Ok(handle)
    }

    pub async fn pause(&self, name: &str) -> anyhow::Result<()> {
        self.set_paused(name, true).await
    }

    pub async fn resume(&self, name: &str) -> anyhow::Result<()> {
        self.set_paused(name, false).await
    }

    async fn set_paused(&self, name: &str, paused: bool) -> anyhow::Result<()> {
        if self.is_remote() {
            return self.set_remote_paused(name, paused).await;
        }
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        let Some(running) = &member.running else {
            bail!("{name} is not running")
        };
        // The process counts pauses, but healing resumes it only once.
        if paused && !member.paused {
            running.process.pause()?;
        } else if !paused {
            running.process.resume()?;
        }
        let pid = running.process.pid();
        member.set_descendants_paused(pid, paused);
        member.paused = paused;
        Ok(())
    }

    /// Restarts a stopped member with its existing data. `flag` is an extra flag for this start only.
    pub async fn restart(&self, name: &str, flag: Option<&str>) -> anyhow::Result<()> {
        {
            let members = self.inner.members.lock().await;
            let member = find(&members, name)?;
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
        if self.is_service(name) {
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

    /// Treats members that another process has terminated as down, so that healing restarts them.
    pub(crate) async fn mark_terminated_members_down(&self) {
        for member in self.inner.members.lock().await.values_mut() {
            if let Some(running) = member
                .running
                .as_ref()
                .filter(|_| member.life() == Life::Up)
                && running
                    .end()
                    .await
                    .is_some_and(|end| end.is_termination_request())
            {
                member.lifecycle.stop();
            }
        }
    }

    /// Follows a member's log from the start of its current process.
    pub async fn log_tail(&self, name: &str) -> anyhow::Result<LogTail> {
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        let from = member
            .running
            .as_ref()
            .map_or(0, |running| running.log_from);
        let log = member.log();
        LogTail::open(&log, from).with_context(|| format!("cannot read {}", log.display()))
    }

    /// The members that the plan left paused, and those it left down. Services such as a database are listed before
    /// members, which depend on them.
    pub async fn broken(&self) -> (Vec<String>, Vec<String>) {
        let members = self.inner.members.lock().await;
        let up = |m: &Member| m.life() != Life::Down && m.is_running();
        let paused = members.iter().filter(|(_, m)| m.paused && up(m));
        let mut down = Vec::new();
        for (name, member) in &*members {
            let ended = match (&member.running, member.life()) {
                (_, Life::Down) => member.lifecycle.state() == State::Stopped,
                (Some(running), Life::Up) => {
                    !running.runs_on().await && running.ended_by_plan().await
                }
                _ => false,
            };
            down.extend(ended.then(|| name.clone()));
        }
        down.sort_by_key(|name| !self.is_service(name));
        (paused.map(|(name, _)| name.clone()).collect(), down)
    }

    /// Whether the plan has left a member down or paused, or a link faulty.
    pub(crate) async fn has_outage(&self) -> anyhow::Result<bool> {
        let (_, down) = self.broken().await;
        for member in down {
            // A member whose join failed is down only until its next attempt.
            if self.unexpected_end(&member).await.is_none() {
                return Ok(true);
            }
        }
        self.has_unreachable_member().await
    }

    pub(super) async fn record_effect(&self, name: &str, kind: EffectKind) -> anyhow::Result<()> {
        let recorder = &self.inner.recorder;
        let effect = Effect::new(recorder.clock().now(), name, kind);
        Ok(recorder.observe(ObservationRecord::Effect(effect)).await?)
    }

    /// Records the fatal lines and the effects that were logged since the last call, and the defects of restarted members.
    pub async fn record_fatal_lines(&self) -> anyhow::Result<()> {
        self.finish_file_checks().await?;
        for name in self.names_where(|_| true).await {
            let mut effects = Vec::new();
            let lines = self.take_fatal_lines(&name, &mut effects).await?;
            // The WAL can explain a failed start, also that of a crash state.
            if !lines.is_empty() || self.inner.recordings.is_some() {
                effects.extend(self.effects_in_wal(&name).await?);
            }
            for effect in effects {
                let effect = ObservationRecord::Effect(effect);
                self.inner.recorder.observe(effect).await?;
            }
            if !lines.is_empty() {
                // If a fault explains the lines, the record of the exit says so. Both belong into one segment.
                self.runs_on(&name).await?;
            }
            for line in lines {
                let line = ObservationRecord::FatalLog(line);
                self.inner.recorder.observe(line).await?;
            }
        }
        Ok(())
    }

    async fn take_fatal_lines(
        &self,
        name: &str,
        effects: &mut Vec<Effect>,
    ) -> anyhow::Result<Vec<LogLine>> {
        let mut members = self.inner.members.lock().await;
        let (member, clock) = (find_mut(&mut members, name)?, self.inner.recorder.clock());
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
            clock_offset_ms: member.clock.offset_ms,
        };
        member.processes.drain(..segments.len().saturating_sub(1));
        Ok(lines)
    }

    /// Waits for removed members to exit, then kills every process.
    pub async fn stop(&self) -> anyhow::Result<()> {
        self.inner.defects.end();
        self.wait_for_removals().await?;
        self.stop_remote_members().await?;
        let names = self.names_where(|member| !member.is_service()).await;
        join_all(
            names
                .iter()
                .map(|name| self.quit_if_hung(name, "the end of the run")),
        )
        .await;
        let mut ends = Vec::new();
        {
            let members = self.inner.members.lock().await;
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
        self.heal_disks().await?;
        self.stop_services().await
    }

    /// Whether the member's process keeps running. If a fatal fault is pending, first waits for it to take effect.
    pub async fn runs_on(&self, name: &str) -> anyhow::Result<bool> {
        if self.is_remote() {
            return Ok(self.is_running(name).await);
        }
        let (injected, process) = {
            let members = self.inner.members.lock().await;
            let Some(running) = &find(&members, name)?.running else {
                return Ok(false);
            };
            (running.injected.clone(), running.process.handle())
        };
        Ok(injected.runs_on(&process).await)
    }
}
