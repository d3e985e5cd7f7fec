//! Injects the faults that a running test requests.

use anyhow::Context as _;
use scenarios::plan::Action;
use serde::{Deserialize, Serialize};

use super::Nemesis;
use super::overlap::RunningStep;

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
        let mut in_effect = self.client_faults.in_effect.subscribe();
        let members = async {
            let steps = in_effect.wait_for(|steps| steps.contains_key(&step)).await;
            steps.ok()?.get(&step).cloned()
        };
        let nemesis = self.clone();
        let requested = RunningStep::unplanned(step, action.clone());
        let running = tokio::spawn(async move { nemesis.execute(&requested).await });
        tokio::select! {
            biased;
            ended = running => ended.context("the fault panicked")??,
            Some(members) = members => Ok(FaultReceipt {
                action: action.name().to_owned(),
                members,
                detail: String::new(),
            }),
        }
    }
}
