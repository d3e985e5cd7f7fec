//! Detects steps that would change nothing, given the state of the cluster when they are due.

use anyhow::bail;
use checker::history::action_traits::ProcessChange;
use scenarios::plan::{Action, Target};

use super::Nemesis;
use super::execute::Origin;
use super::overlap::RunningStep;

/// The cluster is already in the state that a step was to create.
#[derive(Debug, thiserror::Error)]
#[error("{why}, so the step had no effect{advice}")]
pub(super) struct NoEffect {
    why: String,
    advice: &'static str,
}

impl Nemesis {
    /// Fails if a step would have no effect, and says how to name the member that it may have been meant for.
    pub(super) async fn ensure_effect(&self, step: &RunningStep) -> anyhow::Result<()> {
        let action = &step.action;
        let targets = step.targets();
        if step.origin == Origin::Unplanned {
            // Other actions may have no effect, since tests also heal as a precaution.
            use ProcessChange::{Pauses, Resumes, Starts};
            if matches!(action.traits().process, Starts | Pauses | Resumes)
                && let Some(why) = self.why_all_unaffected(action, targets).await
            {
                bail!("{why}, so {} would have no effect", action.name());
            }
            return Ok(());
        }
        if self.is_composed || self.missed_anchors.has_any().await {
            return Ok(());
        }
        if let Some(why) = self.why_ineffective(action).await {
            bail!(NoEffect { why, advice: "" });
        }
        let Some(why) = self.why_all_unaffected(action, targets).await else {
            return Ok(());
        };
        let advice = match action.target() {
            Some(Target::All | Target::Service(_)) => "",
            _ => {
                "; to act on the member of an earlier step, add `as = \"NAME\"` to that step and write \
                 `target = \"NAME\"` in this one"
            }
        };
        bail!(NoEffect { why, advice })
    }

    /// Why an action would affect none of these members. `None` if it may affect one, or has no targets.
    async fn why_all_unaffected(&self, action: &Action, members: &[String]) -> Option<String> {
        let mut reasons = Vec::new();
        for member in members {
            let state = self.why_unaffected(action, member).await?;
            reasons.push(format!("{member} {state}"));
        }
        (!reasons.is_empty()).then(|| reasons.join(", "))
    }

    async fn why_unaffected(&self, action: &Action, member: &String) -> Option<&'static str> {
        let cluster = self.admin.cluster();
        let (is_unaffected, state) = match action {
            // A plan cannot know whether a member survives a fault, which is verified on its own.
            Action::Restart { .. } => (
                cluster.roster().is_running(member).await && !cluster.host().may_exit(member).await,
                "is still running",
            ),
            Action::Kill { .. } | Action::Terminate { .. } => (
                cluster.roster().was_stopped(member).await,
                "is already down",
            ),
            Action::DropConnections { .. } => {
                (cluster.roster().was_stopped(member).await, "is down")
            }
            Action::Pause { .. } => (
                cluster.roster().is_paused(member).await,
                "is already paused",
            ),
            Action::Resume { .. } => (!cluster.roster().is_paused(member).await, "is not paused"),
            Action::HealNetwork { .. } => (
                !cluster.network().has_link_fault(member).await,
                "is not the target of an active network fault",
            ),
            Action::DiskHeal { .. } => (
                !self.faults.disks.has_faulty_disk(member).await,
                "has no disk fault",
            ),
            Action::MemberPromote { .. } => (
                cluster.roster().voters().await.contains(member),
                "is already a voter",
            ),
            // A plan cannot know which members have exceeded their quota.
            Action::AlarmClear { .. } => (
                self.faults.alarms.is_raised_only_for_others(member).await,
                "is not the member whose alarm was raised",
            ),
            _ => return None,
        };
        is_unaffected.then_some(state)
    }

    /// Why an action without a target would have no effect.
    async fn why_ineffective(&self, action: &Action) -> Option<String> {
        Some(match action {
            Action::Disarm { fault }
                if !self.faults.armed.is_armed(fault).await
                    && !self.faults.disks.is_on_a_disk(fault).await =>
            {
                format!("the fault {fault:?} is not armed")
            }
            Action::Release { fault } if !self.faults.armed.may_hold_thread(fault).await => {
                format!("the fault {fault:?} holds no thread")
            }
            Action::ClientsPause if self.clients.is_paused() => "clients are already paused".into(),
            Action::ClientsResume if !self.clients.is_paused() && !self.clients.is_external() => {
                "clients are not paused".into()
            }
            Action::AuthEnable if self.admin.auth_is_on() => "auth is already enabled".into(),
            Action::AuthDisable if !self.admin.auth_is_on() => "auth is not enabled".into(),
            _ => return None,
        })
    }
}
