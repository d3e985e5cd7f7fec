//! Runs a plan's steps in order, each at its time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::recorder::RecorderGone;
use scenarios::plan::{Event, Plan, Step, StepPhase, Target};
use tokio::task::JoinSet;

use super::events::EventTimeout;
use super::overlap::RunningStep;
use super::schedule::Schedule;
use super::{Nemesis, Tally};
use crate::nemesis::context::stale::{stale_message, tolerates_stale_anchors};
use crate::workload::wind_down;

/// The rest of a round is skipped once its failed steps have taken this long in total, as they do if the store hangs.
const FAILED_STEPS_LIMIT: Duration = Duration::from_secs(19);

/// How often the background steps that outlast all others are checked for being held up by a fault.
const HELD_UP_POLL: Duration = Duration::from_secs(1);

/// The state of the steps of one phase.
pub(super) struct Walk<'a> {
    pub(super) nemesis: &'a Nemesis,
    pub(super) schedule: &'a mut Schedule,
    background: JoinSet<Result<bool, RecorderGone>>,
    /// How long the failed steps of this round have taken.
    time_failing: Duration,
}

impl Nemesis {
    /// Runs a phase's steps in rounds, until `end`. A failed step is recorded, and the run is still checked. If failed
    /// steps take too long, the rest of the round is skipped, and so are all later rounds if the cluster cannot be
    /// healed.
    pub async fn walk(
        &self,
        plan: &Plan,
        phase: StepPhase,
        end: Instant,
        on_step: impl Fn(&str),
    ) -> anyhow::Result<Tally> {
        let mut schedule = Schedule::new(plan, self.admin.cluster(), None);
        Walk::new(self, &mut schedule)
            .run(phase, end, on_step)
            .await?;
        Ok(schedule.tally)
    }

    /// Like [`Self::walk`] for the traffic's steps, but does not return before `end` unless it gives up or is stopped.
    pub(crate) async fn walk_traffic(
        &self,
        schedule: &mut Schedule,
        end: Instant,
        on_step: impl Fn(&str),
    ) -> anyhow::Result<()> {
        let mut walk = Walk::new(self, schedule);
        walk.run(StepPhase::Traffic, end, on_step).await?;
        if !self.has_given_up() {
            walk.idle_until(end, true).await?;
        }
        Ok(())
    }

    /// `None` if the nemesis is stopped first.
    pub(super) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => None,
            output = future => Some(output),
        }
    }

    /// Waits for a step's event, if it has one. Returns false, and records the step as failed, if the event does not occur.
    async fn wait_for_event(
        &self,
        step: &Step,
        running: &RunningStep,
    ) -> Result<bool, RecorderGone> {
        if let Some(when) = &step.when
            && let Some(Err(why)) = self.unless_stopped(Box::pin(self.wait(when))).await
        {
            if why.is::<EventTimeout>()
                && Box::pin(self.goes_on_without(&when.event, running)).await?
            {
                return Ok(true);
            }
            self.bind_names(running).await;
            self.record_failure(running, &[], &why).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Binds the target of a step that has not begun, if later steps can refer to the same member.
    async fn bind_names(&self, step: &RunningStep) {
        if step.action.target().is_none_or(Target::is_named) {
            // The step reports the error if it begins.
            let _ = self.bind_targets(step).await;
        }
    }

    /// Runs a background step. One with an event first waits for that, and then for its delay.
    async fn run_in_background(
        &self,
        step: &Step,
        running: &RunningStep,
    ) -> Result<bool, RecorderGone> {
        if step.when.is_some() {
            if !self.wait_for_event(step, running).await? {
                return Ok(false);
            }
            let delay = tokio::time::sleep(Duration::from_micros(step.after_us));
            if self.unless_stopped(delay).await.is_none() {
                return Ok(false);
            }
        }
        Ok(self.execute(running).await?.is_ok())
    }

    /// Whether a step runs although its event did not occur in time, because of a stale anchor.
    async fn goes_on_without(
        &self,
        event: &Event,
        step: &RunningStep,
    ) -> Result<bool, RecorderGone> {
        // A run that needs every fault may still hit this one in a later round.
        let may_be_stale = !self.course.is_off_course()
            && (self.one_round || tolerates_stale_anchors(&self.admin));
        let is_tolerated = match event {
            Event::Hit { fault }
                if may_be_stale && !self.background.has_operation_besides(step) =>
            {
                self.faults
                    .armed
                    .record_if_passed_by(&self.admin, &self.missed_anchors, fault)
                    .await?
            }
            Event::Log { target, text } if may_be_stale => {
                let cluster = self.admin.cluster();
                let stale = match self.targets.resolve_one(&self.admin, target).await {
                    Ok(member) if cluster.roster().is_running(&member).await => {
                        stale_message(&self.admin, &member, text).await
                    }
                    _ => None,
                };
                match stale {
                    Some(stale) => {
                        self.missed_anchors
                            .record(&self.admin, step.index, step.action.name(), stale)
                            .await?
                    }
                    None => false,
                }
            }
            _ => false,
        };
        Ok(is_tolerated || self.missed_anchors.has_any().await)
    }
}

impl<'a> Walk<'a> {
    fn new(nemesis: &'a Nemesis, schedule: &'a mut Schedule) -> Self {
        Self {
            nemesis,
            schedule,
            background: JoinSet::new(),
            time_failing: Duration::ZERO,
        }
    }

    async fn run(
        &mut self,
        phase: StepPhase,
        end: Instant,
        on_step: impl Fn(&str),
    ) -> anyhow::Result<()> {
        while !self.nemesis.has_given_up() && !self.nemesis.is_stopped() {
            let has_time = Instant::now() < end;
            if has_time && phase == StepPhase::Traffic {
                self.schedule.refill()?;
            }
            let starts_round = self.schedule.starts_round();
            let step = self.schedule.plan.steps.get(self.schedule.next);
            let Some(step) = step.filter(|_| has_time || !starts_round).cloned() else {
                break;
            };
            if starts_round {
                self.time_failing = Duration::ZERO;
                self.nemesis.failures.clear();
            }
            if step.phase == phase && self.time_failing < FAILED_STEPS_LIMIT {
                self.seal_before(&step).await?;
                let rounds = &mut self.schedule.tally.rounds;
                *rounds += u64::from(starts_round || *rounds == 0);
                on_step(step.action.name());
                self.start(step).await?;
            }
            self.schedule.next += 1;
        }
        self.finish_background(end).await
    }

    /// Waits for the background steps. After `end`, heals the faults that hold them up, since no step is left to do so.
    async fn finish_background(&mut self, end: Instant) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        loop {
            if let Ok(joined) = tokio::time::timeout(HELD_UP_POLL, self.join_background()).await {
                return joined;
            }
            if (Instant::now() > end || nemesis.is_stopped()) && nemesis.is_held_up().await? {
                let note = "faults were healed early, so that an interrupted step could complete";
                nemesis.admin.recorder().note(note).await?;
                Box::pin(wind_down::heal(&nemesis.admin)).await?;
                return self.join_background().await;
            }
        }
    }

    /// Waits for a step's event, and then for its delay. Returns whether the step is to be run.
    async fn wait_until_due(&mut self, step: &Step, running: &RunningStep) -> anyhow::Result<bool> {
        let (nemesis, began) = (self.nemesis, Instant::now());
        if !nemesis.wait_for_event(step, running).await? {
            self.count(false);
            self.time_failing += began.elapsed();
            return Ok(false);
        }
        let due = Instant::now() + Duration::from_micros(step.after_us);
        self.idle_until(due, false).await?;
        Ok(!nemesis.is_stopped())
    }

    /// Starts a step at its time, and returns once the next step may follow.
    async fn start(&mut self, step: Step) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        let running = Arc::new(RunningStep::planned(self.schedule.next, &step));
        if step.background && step.when.is_some() {
            nemesis.bind_names(&running).await;
            self.spawn(step, running);
            return Ok(());
        }
        if !self.wait_until_due(&step, &running).await? {
            return Ok(());
        }
        if step.background {
            self.spawn(step, running.clone());
            nemesis.wait_until_under_way(&running).await;
            return Ok(());
        }
        let began = Instant::now();
        let is_done = nemesis.execute(&running).await?.is_ok();
        self.count(is_done);
        if !is_done {
            self.time_failing += began.elapsed();
        }
        if self.time_failing >= FAILED_STEPS_LIMIT
            && (self.schedule.starts_round() || nemesis.one_round)
        {
            nemesis.course.give_up();
        }
        Ok(())
    }

    fn spawn(&mut self, step: Step, running: Arc<RunningStep>) {
        let nemesis = self.nemesis.clone();
        nemesis.background.add(running.clone());
        self.background.spawn(async move {
            let is_done = nemesis.run_in_background(&step, &running).await;
            running.end();
            is_done
        });
    }

    /// Counts the background steps that have ended, and returns whether any is still running.
    pub(super) fn poll_background(&mut self) -> anyhow::Result<bool> {
        while let Some(is_done) = self.background.try_join_next() {
            self.count(is_done??);
        }
        Ok(!self.background.is_empty())
    }

    pub(super) async fn join_background(&mut self) -> anyhow::Result<()> {
        while let Some(is_done) = self.background.join_next().await {
            self.count(is_done??);
        }
        Ok(())
    }

    fn count(&mut self, is_done: bool) {
        self.schedule.tally.done += u64::from(is_done);
        self.schedule.tally.failed += u64::from(!is_done);
    }
}
