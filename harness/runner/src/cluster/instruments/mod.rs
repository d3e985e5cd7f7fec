//! What acts inside members' processes: tracers, failpoints, planted bugs, reduced constants and clocks.

pub(super) mod anchors;
pub(super) mod clocks;
pub(super) mod delays;
pub(super) mod points;
pub(super) mod reach;
pub(super) mod shrink;
pub(super) mod stages;
pub(super) mod tracing;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use anyhow::Context as _;
use client::recorder::Recorder;
use failpoints::process::Handle;
use failpoints::trace::Tracers;

use self::clocks::MemberClock;
use self::shrink::Shrinker;
use self::tracing::{PendingArm, Skip, Tracing};
use super::Options;
use super::host::Host;
use super::member::Member;
use super::roster::Roster;

pub struct Instruments {
    tracing: Tracing,
    /// The function that is skipped in every member to plant a bug.
    skip: Option<Skip>,
    shrinker: Shrinker,
    has_clocks: AtomicBool,
    options: Arc<Options>,
    recorder: Recorder,
    host: Arc<Host>,
    roster: Arc<Roster>,
}

/// The state of the instruments that outlasts a member's process.
#[derive(Default)]
pub(super) struct MemberInstruments {
    /// The faults to arm before the member's next process runs.
    armed_at_start: Vec<PendingArm>,
    clock: MemberClock,
}

impl MemberInstruments {
    pub(super) fn clock_offset_ms(&self) -> i64 {
        self.clock.offset_ms
    }

    /// Takes the faults that wait for the process which is about to start.
    pub(super) fn take_pending(&mut self) -> Vec<PendingArm> {
        let mut pending = std::mem::take(&mut self.armed_at_start);
        pending.retain(PendingArm::is_wanted);
        pending
    }
}

impl Instruments {
    pub(super) fn new(
        tracing: Tracing,
        skip: Option<Skip>,
        options: Arc<Options>,
        recorder: Recorder,
        host: Arc<Host>,
        roster: Arc<Roster>,
    ) -> Self {
        Self {
            tracing,
            skip,
            shrinker: Shrinker::default(),
            has_clocks: false.into(),
            options,
            recorder,
            host,
            roster,
        }
    }

    pub(super) fn tracers(&self) -> &Arc<Tracers> {
        &self.tracing.tracers
    }

    /// Whether every process must be changed before its first instruction.
    pub(super) fn needs_paused_start(&self) -> bool {
        self.tracing.reach.is_some() || self.options.plan.shrink || self.has_clocks()
    }

    /// Reduces the constants of a process that was started paused, if the plan asks for that.
    pub(super) async fn shrink(&self, binary: &Path, process: &Handle) {
        if self.options.plan.shrink {
            self.shrinker.apply(binary, process).await;
        }
    }

    /// Gives a member's new process its reduced constants and its clock.
    pub(super) async fn attach(
        &self,
        name: &str,
        member: &mut Member,
        process: &Handle,
    ) -> anyhow::Result<()> {
        self.shrink(&member.program.binary, process).await;
        if self.has_clocks() {
            let installed = member.install_clock(process.pid());
            installed.with_context(|| format!("cannot prepare the clock of {name}"))?;
        }
        Ok(())
    }

    /// Plants the run's bug in a new process, if the bug is a skipped function.
    pub(super) async fn plant(
        &self,
        name: &str,
        process: &Handle,
        binary: &Path,
    ) -> anyhow::Result<()> {
        if let Some(skip) = &self.skip {
            // Pause it right after it starts, so that the bug is present from the beginning.
            process.pause()?;
            let start = Instant::now();
            let planting = self
                .tracing
                .plant(skip, name, process, binary, &self.recorder)
                .await;
            planting.with_context(|| format!("cannot plant #{} in {name}", skip.issue))?;
            process.resume()?;
            let took = start.elapsed().as_millis();
            let note = format!(
                "#{} planted in {name}, which was stopped for {took} ms",
                skip.issue
            );
            self.recorder.note(note).await?;
        }
        Ok(())
    }

    /// Resumes a process that was started paused, with the breakpoints of the run's [`ReachProbe`](super::ReachProbe) if it has one.
    pub(super) async fn let_start(&self, process: &Handle, binary: &Path) {
        match &self.tracing.reach {
            Some(probe) => probe.attach(process, binary, self.tracers()).await,
            // This fails only if the process has exited.
            None => drop(process.resume()),
        }
    }
}
