//! Injects the faults that a running test requests.

use anyhow::Context as _;
use checker::history::FaultPhase;
use scenarios::plan::Action;
use serde::{Deserialize, Serialize};

use super::Nemesis;

/// A requested fault that has taken effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultReceipt {
    pub action: String,
    pub members: Vec<String>,
    pub detail: String,
}

impl Nemesis {
    /// Performs an action that is not in the plan, and records it under `step`, which must be unused. Returns once it
    /// has taken effect. A fault for clients that then waits, such as a blackhole, continues in the background.
    pub async fn inject(&self, step: usize, action: &Action) -> anyhow::Result<FaultReceipt> {
        let (members, detail) = if action.is_client_fault() {
            self.inject_client_fault(step, action.clone()).await?
        } else {
            self.inject_action(step, action).await?
        };
        Ok(FaultReceipt {
            action: action.name().to_owned(),
            members,
            detail,
        })
    }

    async fn inject_action(
        &self,
        step: usize,
        action: &Action,
    ) -> anyhow::Result<(Vec<String>, String)> {
        let members = self.targets(action).await?;
        // Other actions may have no effect, since tests also heal as a precaution.
        if matches!(
            action,
            Action::Restart { .. } | Action::Pause { .. } | Action::Resume { .. }
        ) && let Some(why) = self.why_all_unaffected(action, &members).await
        {
            anyhow::bail!("{why}, so {} would have no effect", action.name());
        }
        let begin = (FaultPhase::Begin, String::new());
        self.record(step, action, &members, begin).await?;
        let result = self.act(step, action, &members).await;
        let outcome = match &result {
            Ok(detail) => (FaultPhase::End, detail.clone()),
            Err(error) => (FaultPhase::Failed, format!("{error:#}")),
        };
        self.record(step, action, &members, outcome).await?;
        Ok((members, result?))
    }

    async fn inject_client_fault(
        &self,
        step: usize,
        action: Action,
    ) -> anyhow::Result<(Vec<String>, String)> {
        let mut in_effect = self.client_faults.in_effect.subscribe();
        let members = async {
            let steps = in_effect.wait_for(|steps| steps.contains_key(&step)).await;
            steps.ok()?.get(&step).cloned()
        };
        let nemesis = self.clone();
        let running = tokio::spawn(async move { nemesis.client_step(step, &action).await });
        tokio::select! {
            biased;
            ended = running => Ok((Vec::new(), ended.context("the fault panicked")???)),
            Some(members) = members => Ok((members, String::new())),
        }
    }
}
