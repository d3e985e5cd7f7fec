//! Executes one step, whether the plan, a test's command or healing asks for it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use checker::history::{self, FaultPhase, StepOutcome};
use client::recorder::RecorderGone;
use failpoints::network::Link;
use futures_util::future::BoxFuture;
use scenarios::plan::{Act, Action};

use super::clients::{ClientHold, NothingToActOn};
use super::events::EventTimeout;
use super::ineffective::NoEffect;
use super::inspect::has_exited;
use super::overlap::RunningStep;
use super::{FaultReceipt, Nemesis};
use crate::cluster::ShutdownHang;

/// Who asks for a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Plan,
    /// The plan, which goes on meanwhile.
    Background,
    /// A test's command, or healing. If the step cannot begin, only the caller learns of that.
    Unplanned,
}

/// The inner error says why the step did not take effect.
pub(super) type StepResult = Result<anyhow::Result<FaultReceipt>, RecorderGone>;

/// The part of a step's result that only its action knows.
#[derive(Clone, Default)]
pub(super) struct StepNotes(Arc<Mutex<history::StepResult>>);

impl StepNotes {
    fn result(&self) -> MutexGuard<'_, history::StepResult> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note_interruption(&self) {
        self.result().outcome = StepOutcome::Interrupted;
    }

    /// The cluster was already as the step wants it, so the step is not a fault.
    pub(super) fn note_no_effect(&self) {
        self.result().outcome = StepOutcome::NoEffect;
    }

    /// The step could not do its work, so the run is inconclusive.
    pub(super) fn note_skipped(&self) {
        self.result().outcome = StepOutcome::Skipped;
    }

    pub(super) fn note_links(&self, links: &BTreeSet<Link>) {
        let ends = |link: &Link| link.from.clone().zip(link.to.clone());
        self.result().links = links.iter().filter_map(ends).collect();
    }
}

impl Nemesis {
    /// Resolves a step's targets, performs its action, and records its start and its outcome.
    ///
    /// The future is boxed, because every crate that runs steps would otherwise compile all actions again.
    pub(super) fn execute<'a>(&'a self, step: &'a RunningStep) -> BoxFuture<'a, StepResult> {
        Box::pin(async move {
            let (nemesis, hold) = match self.prepare(step).await {
                Ok(prepared) => prepared,
                Err(error) => {
                    if step.origin != Origin::Unplanned {
                        self.record_failure(step, &[], &error).await?;
                    }
                    return Ok(Err(error));
                }
            };
            let result = nemesis.act_and_record(step).await;
            hold.release().await;
            Ok(result?.map(|detail| FaultReceipt {
                action: step.action.name().to_owned(),
                members: step.targets().to_vec(),
                detail,
            }))
        })
    }

    /// Returns the nemesis that sends the step's requests, and its hold on the clients. Fails if the step must not begin.
    async fn prepare(&self, step: &RunningStep) -> anyhow::Result<(Self, ClientHold)> {
        let targets = self.bind_targets(step).await?;
        let mut nemesis = self.clone();
        nemesis.step_notes = StepNotes::default();
        nemesis.admin = self.admin.for_step(&step.requests);
        if let Some(via) = &step.via {
            let member = self.resolve_one(via).await;
            let member = member.map_err(|error| error.context("via"))?;
            nemesis.admin = nemesis.admin.via(&member);
        }
        self.wait_for_targets(step).await?;
        if step.origin != Origin::Unplanned {
            self.failures.ensure_independent(&step.action, targets)?;
        }
        self.check_targets(&step.action, targets).await?;
        self.ensure_effect(step).await?;
        Ok((nemesis, self.hold_clients(&step.action).await?))
    }

    async fn act_and_record(
        &self,
        step: &RunningStep,
    ) -> Result<anyhow::Result<String>, RecorderGone> {
        let targets = step.targets();
        let action = &step.action;
        // A fault for clients records its own start, once it has chosen members.
        let _running = if action.is_client_fault() {
            Some(self.client_faults.enter(step.index).await)
        } else {
            let recorder = self.admin.recorder();
            recorder
                .fault(step.index, action.name(), targets, FaultPhase::Begin, "")
                .await?;
            None
        };
        self.note_begin(step);
        let operation = Box::pin(self.act(step.index, action, targets));
        let result = match self.with_pending_kills(action, targets, operation).await {
            Err(error) if self.has_unknown_outcome(step) => {
                self.step_notes.note_interruption();
                Ok(format!(
                    "a fault interrupted it, so its outcome is unknown: {error:#}"
                ))
            }
            Err(_) if self.follows_armed_kill(step).await => {
                self.step_notes.note_no_effect();
                Ok("an armed fault had already killed the member".into())
            }
            result => result,
        };
        match &result {
            Ok(detail) => {
                let result = self.step_notes.result().clone();
                self.record_end(step, targets, result, detail).await?
            }
            Err(why) if why.is::<NothingToActOn>() => self.record_no_effect(step, why).await?,
            Err(error) => {
                if error.is::<ShutdownHang>() || self.one_round && is_required(action) {
                    self.given_up.store(true, Ordering::Relaxed);
                }
                self.record_failure(step, targets, error).await?
            }
        }
        Ok(result)
    }

    /// Whether a generated step is an operation that was to provoke a kill, which came earlier.
    async fn follows_armed_kill(&self, step: &RunningStep) -> bool {
        let cluster = self.admin.cluster();
        let members = match step.action {
            _ if !self.is_composed || step.requests.is_rejected() => return false,
            Action::Defragment { .. } | Action::Snapshot { .. } => step.targets().to_vec(),
            Action::Compact { .. } => cluster.names().await,
            _ => return false,
        };
        for member in &members {
            // A killed member closes its port before it exits.
            if !cluster.may_exit(member).await
                || !has_exited(cluster.watch_exit(member).await).await
            {
                return false;
            }
        }
        true
    }

    /// Records that a step has failed, after it began to act on `affected`.
    pub(super) async fn record_failure(
        &self,
        step: &RunningStep,
        affected: &[String],
        error: &anyhow::Error,
    ) -> Result<(), RecorderGone> {
        self.off_course.store(true, Ordering::Relaxed);
        if !error.is::<NoEffect>() {
            self.failures.add(step);
        }
        let outcome = if error.is::<EventTimeout>() {
            StepOutcome::TimedOut
        } else {
            step.requests.failure().unwrap_or(StepOutcome::Failed)
        };
        self.record_end(
            step,
            affected,
            history::StepResult::new(outcome),
            &format!("{error:#}"),
        )
        .await
    }

    async fn record_end(
        &self,
        step: &RunningStep,
        targets: &[String],
        result: history::StepResult,
        detail: &str,
    ) -> Result<(), RecorderGone> {
        let recorder = self.admin.recorder();
        recorder
            .end_step(step.index, step.action.name(), targets, result, detail)
            .await
    }
}

/// Whether the run is meaningless without this fault.
fn is_required(action: &Action) -> bool {
    matches!(action, Action::Arm(arm) if !arm.optional && arm.act != Act::Report)
}
