//! Starts the process of a member on this machine.
//!
//! The member is [out of the table](super::roster::table) until it has its new process. The phases that get it as an argument
//! must therefore not ask the `Roster` about it or about all members, which would wait for this very launch.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use checker::history::{EffectKind, ObservationRecord, ProcessEvent, ProcessEventKind};
use failpoints::process::{Handle, SpawnSpec};
use scenarios::plan::{Planted, PlantedBy};

use super::ends::{InjectedFaults, WatchedProcess};
use super::host::addresses::Owner;
use super::instruments::points;
use super::instruments::tracing::PendingArm;
use super::member::{Member, Running};
use super::roster::lifecycle::{Join, Launch};
use super::roster::table::Taken;
use super::storage::defects::LeftFiles;
use super::{Cluster, find_mut, record_effect, retention, settings};

pub(crate) const FORCE_NEW_CLUSTER: &str = "--force-new-cluster";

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

struct Launching<'a> {
    /// Declared before `member`, so that a failed launch leaves the member stopped before anything else sees it.
    launch: Launch,
    member: Taken<'a, Member>,
}

/// What the rest of a launch needs after the member has returned to the table.
struct NewProcess {
    handle: Handle,
    injected: Arc<InjectedFaults>,
    binary: PathBuf,
    log: PathBuf,
    log_from: u64,
    join: Option<Join>,
    is_present: bool,
    /// Whether the process waits before its first instruction.
    is_paused: bool,
    pending: Vec<PendingArm>,
}

impl Cluster {
    /// Starts a member. `flag` is an extra flag for this start only.
    pub async fn spawn(&self, name: &str, flag: Option<&str>) -> anyhow::Result<()> {
        if self.host().is_remote() {
            return self.host().start_remote(name).await;
        }
        let mut launching = self.begin_launch(name).await?;
        let member = &mut *launching.member;
        member.is_being_forced |= flag == Some(FORCE_NEW_CLUSTER);
        let flag = flag.or(member.is_being_forced.then_some(FORCE_NEW_CLUSTER));
        self.prepare_files(name, member).await?;
        let spec = self.spawn_spec(name, member, flag)?;
        let log_from = std::fs::metadata(member.log()).map_or(0, |log| log.len());
        let is_forced = flag == Some(FORCE_NEW_CLUSTER)
            || spec
                .args
                .iter()
                .any(|argument| argument == FORCE_NEW_CLUSTER);
        self.storage()
            .check_left_files(name, member, is_forced)
            .await;
        let (files, copy_files) = self.storage().track_files(name, member).await;
        self.record_start_effects(name, member, is_forced).await?;
        let process = self
            .create_process(name, member, spec, log_from, files)
            .await?;
        drop(launching.member);

        self.follow_process(name, &process, copy_files).await?;
        if process.is_paused {
            self.instruments()
                .arm_and_resume(name, process.pending, &process.binary, &process.handle)
                .await;
        }
        launching.launch.succeed();
        Ok(())
    }

    /// Claims a member's next start, and takes the member out of the table.
    async fn begin_launch(&self, name: &str) -> anyhow::Result<Launching<'_>> {
        let mut members = self.roster().lock().await;
        let launch = find_mut(&mut members, name)?.launch(name)?;
        self.storage()
            .note_mixed_restore(&mut members, name)
            .await?;
        let member = self.roster().take(members, name)?;
        Ok(Launching { launch, member })
    }

    async fn prepare_files(&self, name: &str, member: &mut Member) -> anyhow::Result<()> {
        make_private(&member.data_dir())?;
        self.storage().align_torn_write(name, member).await?;
        if let Some(tls) = self.roster().tls().filter(|_| !member.is_service()) {
            tls.show(&member.dir)?;
        }
        Ok(())
    }

    fn spawn_spec(
        &self,
        name: &str,
        member: &Member,
        flag: Option<&str>,
    ) -> anyhow::Result<SpawnSpec> {
        let inner = &self.inner;
        let planted = inner.options.planted.as_ref().and_then(flag_of);
        let flags = self
            .host()
            .flags(name, member, planted.into_iter().chain(flag).collect());
        let binary = &member.program.binary;
        let mut spec = SpawnSpec::new(&inner.options.launcher, binary, member.log());
        spec.log_filter = self.host().log_filter();
        let mut arguments = member.program.arguments.fill(&flags);
        if inner.host.environment().purges_files {
            retention::enable_purging(&mut arguments);
        }
        for listener in &member.listeners {
            listener.add_to(&mut arguments, flags.plan.tls);
        }
        spec.envs = self.host().env(&flags);
        settings::pass(&arguments, flags.plan.configured_by, &member.dir, &mut spec)?;
        spec.envs.extend(points::environment(member));
        // A command without `{data_dir}` keeps its data in its working directory, where disk faults must reach it.
        spec.cwd = Some(if member.program.arguments.uses("data_dir") {
            member.dir.clone()
        } else {
            member.data_dir()
        });
        spec.namespaces.extend(member.namespace.clone());
        spec.namespaces.extend(self.storage().namespace());
        ::tracing::debug!(member = name, binary = %binary.display(), args = ?spec.args, "starting a member");
        Ok(spec)
    }

    async fn record_start_effects(
        &self,
        name: &str,
        member: &Member,
        is_forced: bool,
    ) -> anyhow::Result<()> {
        let recorder = &self.inner.recorder;
        if is_forced {
            record_effect(recorder, name, EffectKind::ForcedNewCluster).await?;
        }
        if member.storage.has_flipped_wal() {
            record_effect(recorder, name, EffectKind::StartedWithFlippedBit).await?;
        }
        Ok(())
    }

    /// Creates and instruments the process, and makes it the member's current one.
    async fn create_process(
        &self,
        name: &str,
        member: &mut Member,
        mut spec: SpawnSpec,
        log_from: u64,
        files: Arc<LeftFiles>,
    ) -> anyhow::Result<NewProcess> {
        let inner = &self.inner;
        let started = Instant::now();
        let recording = self.storage().prepare_recording(name, member).await;
        let instruments = self.instruments();
        let pending = member.instruments.take_pending();
        instruments.preset_points(&pending, &member.program.binary, &mut spec.envs)?;
        let is_paused =
            !pending.is_empty() || recording.is_some() || instruments.needs_paused_start();
        self.host().set_owner(name, member, &Owner::Launching);
        let process = match recording {
            Some(_) => inner.spawner.spawn_recorded(spec).await,
            None if is_paused => inner.spawner.spawn_paused(spec).await,
            None => inner.spawner.spawn(spec).await,
        };
        let process = process.with_context(|| format!("cannot start member {name}"))?;
        self.host()
            .set_owner(name, member, &Owner::Local(process.handle()));
        let pid = process.pid().unsigned_abs();
        self.network().register(name, process.pid())?;
        let injected = Arc::new(InjectedFaults::new(pid, started, inner.recorder.clone()));
        member.begin(&injected);
        self.storage().damages().begin(name, &injected);
        let handle = process.handle();
        instruments.attach(name, member, &handle).await?;
        if let Some(recording) = recording {
            self.storage()
                .record_member(
                    recording,
                    &member.data_dir(),
                    &handle,
                    instruments.tracers(),
                )
                .await?;
        }
        instruments
            .plant(name, &handle, &member.program.binary)
            .await?;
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
        Ok(NewProcess {
            handle,
            injected,
            binary,
            log: member.log(),
            log_from,
            join: member.lifecycle.join(),
            is_present: member.is_present(),
            is_paused,
            pending,
        })
    }

    /// Records the start, lets the member's clients start, and watches for the exit, which `after_exit` follows.
    async fn follow_process(
        &self,
        name: &str,
        process: &NewProcess,
        after_exit: impl Future<Output = ()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let inner = &self.inner;
        let start = ObservationRecord::Process(ProcessEvent {
            at: inner.recorder.clock().now(),
            member: name.to_owned(),
            pid: process.injected.pid,
            event: ProcessEventKind::Started,
            planned: true,
            causes: Vec::new(),
            last_lines: Vec::new(),
        });
        inner.recorder.observe(start).await?;
        if process.is_present {
            self.roster().announce(name);
        }
        let exit = process.injected.clone().watch(WatchedProcess {
            member: name.to_owned(),
            process: process.handle.clone(),
            tracers: self.instruments().tracers().clone(),
            damages: self.storage().damages().clone(),
            disruptions: inner.roster.disruptions().clone(),
            join: process.join,
            log: process.log.clone(),
            log_from: process.log_from,
        });
        tokio::spawn(async {
            exit.await;
            after_exit.await;
        });
        Ok(())
    }
}
