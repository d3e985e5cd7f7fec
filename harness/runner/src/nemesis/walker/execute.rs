//! Executes one step, whether the plan, a test's command or healing asks for it.

use checker::history::{self, FaultAction, FaultPhase, StepOutcome};
use client::recorder::RecorderGone;
use futures_util::future::BoxFuture;
use scenarios::plan::{Act, Action};

use super::Nemesis;
use super::events::EventTimeout;
use super::ineffective::NoEffect;
use super::overlap::RunningStep;
use super::requested::FaultReceipt;
use crate::cluster::ShutdownHang;
use crate::nemesis::context::StepContext;
use crate::nemesis::context::targets::check_targets;
use crate::nemesis::faults::clients::{ClientHold, NothingToActOn};
use crate::nemesis::requests::inspect::has_exited;
use crate::workload::admin::Admin;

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

impl Nemesis {
    /// Resolves a step's targets, performs its action, and records its start and its outcome.
    ///
    /// The future is boxed, because every crate that runs steps would otherwise compile all actions again.
    pub(super) fn execute<'a>(&'a self, step: &'a RunningStep) -> BoxFuture<'a, StepResult> {
        Box::pin(async move {
            let (admin, hold) = match self.prepare(step).await {
                Ok(prepared) => prepared,
                Err(error) => {
                    if step.origin != Origin::Unplanned {
                        self.record_failure(step, &[], &error).await?;
                    }
                    return Ok(Err(error));
                }
            };
            let context = self.context(&admin, step.index);
            let result = self.act_and_record(&context, step).await;
            hold.release().await;
            Ok(result?.map(|detail| FaultReceipt {
                action: step.action.name().to_owned(),
                members: step.targets().to_vec(),
                detail,
            }))
        })
    }

    pub(super) fn context<'a>(&'a self, admin: &'a Admin, step: usize) -> StepContext<'a> {
        StepContext::new(
            admin,
            step,
            &self.missed_anchors,
            &self.targets,
            &self.course,
        )
    }

    /// Returns the sender of the step's requests, and the step's hold on the clients. Fails if the step must not begin.
    async fn prepare(&self, step: &RunningStep) -> anyhow::Result<(Admin, ClientHold)> {
        let targets = self.bind_targets(step).await?;
        let mut admin = self.admin.for_step(&step.requests);
        if let Some(via) = &step.via {
            let member = self.targets.resolve_one(&self.admin, via).await;
            let member = member.map_err(|error| error.context("via"))?;
            admin = admin.via(&member);
        }
        self.wait_for_targets(step).await?;
        if step.origin != Origin::Unplanned {
            self.failures.ensure_independent(&step.action, targets)?;
        }
        check_targets(&self.admin, &step.action, targets).await?;
        self.ensure_effect(step).await?;
        let hold = self
            .clients
            .hold(self.admin.cluster(), &step.action)
            .await?;
        Ok((admin, hold))
    }

    async fn act_and_record(
        &self,
        context: &StepContext<'_>,
        step: &RunningStep,
    ) -> Result<anyhow::Result<String>, RecorderGone> {
        let targets = step.targets();
        let action = &step.action;
        // A fault for clients records its own start, once it has chosen members.
        let _running = if action.is_client_fault() {
            Some(self.faults.clients.enter(step.index).await)
        } else {
            let recorder = self.admin.recorder();
            recorder
                .fault(step.index, action.name(), targets, FaultPhase::Begin, "")
                .await?;
            None
        };
        self.note_begin(step);
        let operation = Box::pin(self.act(context, action, targets));
        let result = match self
            .faults
            .armed
            .with_pending_kills(context.admin, action, targets, operation)
            .await
        {
            Err(error) if self.has_unknown_outcome(step) => {
                context.note_interruption();
                Ok(format!(
                    "a fault interrupted it, so its outcome is unknown: {error:#}"
                ))
            }
            Err(_) if self.follows_armed_kill(step).await => {
                context.note_no_effect();
                Ok("an armed fault had already killed the member".into())
            }
            result => result,
        };
        match &result {
            Ok(detail) => {
                let result = context.result().clone();
                self.record_end(step, targets, result, detail).await?
            }
            Err(why) if why.is::<NothingToActOn>() => self.record_no_effect(step, why).await?,
            Err(error) => {
                if error.is::<ShutdownHang>() || self.one_round && is_required(action) {
                    self.course.give_up();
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
            Action::Compact { .. } => cluster.roster().names().await,
            _ => return false,
        };
        for member in &members {
            // A killed member closes its port before it exits.
            if !cluster.host().may_exit(member).await
                || !has_exited(cluster.host().watch_exit(member).await).await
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
        self.course.note_failure();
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

    /// Records that a fault had nothing to act on. That invalidates the run, unless the clients are the user's.
    async fn record_no_effect(
        &self,
        step: &RunningStep,
        why: &anyhow::Error,
    ) -> Result<(), RecorderGone> {
        let name = step.action.name();
        let detail = FaultAction::no_effect_detail(name, &why.to_string());
        // Auth is optional in every scenario that does not enable it.
        let is_optional = self.clients.is_external()
            || step.action == Action::ExpireTokens && !self.admin.auth_is_on();
        let (name, phase) = if is_optional {
            (reports::NO_EFFECT, FaultPhase::End)
        } else {
            (name, FaultPhase::Skipped)
        };
        let recorder = self.admin.recorder();
        recorder.fault(step.index, name, &[], phase, detail).await
    }
}

/// Whether the run is meaningless without this fault.
fn is_required(action: &Action) -> bool {
    matches!(action, Action::Arm(arm) if !arm.optional && arm.act != Act::Report)
}
