//! Injects the faults that a running test or a request sequence asks for.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::Context as _;
use scenarios::plan::Action;
use serde::{Deserialize, Serialize};

use super::Nemesis;
use super::overlap::RunningStep;
use crate::nemesis::faults::clients::ClientActivity;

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
        let mut in_effect = self.faults.clients.in_effect.subscribe();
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

    pub fn client_activity(&self) -> &ClientActivity {
        self.faults.clients.activity()
    }

    /// The end time of each client-facing fault that ran to completion, by step index.
    pub fn completed_client_faults(&self) -> BTreeMap<usize, Instant> {
        self.faults.clients.completed().clone()
    }
}
