//! Completes a step that starts a member if an armed fault keeps that member from serving.

use std::time::{Duration, Instant};

use super::ArmedFaults;
use crate::nemesis::RESTART_LIMIT;

/// A step waits for the end of a shorter hold. A longer one would leave the member too little of its time to start.
const HOLD_MAX: Duration = RESTART_LIMIT.saturating_sub(Duration::from_secs(5));
const POLL: Duration = Duration::from_millis(100);

impl ArmedFaults {
    /// Awaits a step that starts `member` and waits until it serves. Ends it early if a fault holds that member for long.
    pub(in crate::nemesis) async fn unless_held(
        &self,
        member: &str,
        step: impl Future<Output = anyhow::Result<String>>,
    ) -> anyhow::Result<String> {
        tokio::select! {
            biased;
            result = Box::pin(step) => result,
            fault = self.wait_for_long_hold(member) => {
                Ok(format!("{member} is held by {fault:?}, and was not waited for"))
            }
        }
    }

    /// Returns the fault's name.
    async fn wait_for_long_hold(&self, member: &str) -> String {
        let mut since = Instant::now();
        loop {
            tokio::time::sleep(POLL).await;
            match self.find_holding(member).await {
                Some(name) if since.elapsed() >= HOLD_MAX => return name,
                Some(_) => {}
                None => since = Instant::now(),
            }
        }
    }

    async fn find_holding(&self, member: &str) -> Option<String> {
        let table = self.table.lock().await;
        let holding = table.iter().find(|(_, fault)| {
            let held = fault.held_threads.get(member);
            held.is_some_and(|threads| *threads > 0)
        });
        holding.map(|(name, _)| name.clone())
    }
}
