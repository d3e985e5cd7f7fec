//! Spreads the write budget of a running cluster over a long run, which would otherwise spend it in its first minutes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use deploy::Gateway;
use scenarios::plan::Plan;

use crate::cluster::Cluster;

/// Shorter runs go at full speed, and stop if the budget is spent.
const LONG_RUN: Duration = Duration::from_secs(30);

/// The share of the budget that is spread over the traffic's time. The rest is for the last round and the final probes.
const SHARE: f64 = 0.8;

#[derive(Clone)]
pub(crate) struct BudgetPace {
    gateway: Arc<Gateway>,
    start: Instant,
    time: Duration,
    budget: u64,
}

impl BudgetPace {
    /// The pace of traffic that starts now; `None` if it needs none.
    pub(crate) fn start(cluster: &Cluster, plan: &Plan) -> Option<Self> {
        let time = Duration::from_millis(plan.traffic.time_ms);
        let gateway = cluster
            .host()
            .gateway()
            .filter(|_| time >= LONG_RUN)?
            .clone();
        Some(Self {
            budget: gateway.cluster().remaining_budget(),
            gateway,
            start: Instant::now(),
            time,
        })
    }

    /// Waits until the time has caught up with the spent part of the budget.
    pub(super) async fn wait(&self) {
        let spent = self.budget - self.gateway.cluster().remaining_budget();
        let due = self.start
            + self
                .time
                .mul_f64(spent as f64 / (SHARE * self.budget.max(1) as f64));
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
    }
}
