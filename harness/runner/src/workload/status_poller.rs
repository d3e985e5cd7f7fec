//! Polls each member's Status during traffic, to record the leader and each member's progress. Client responses show
//! this only for the members and times that clients happen to query.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use checker::history::Purpose;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::workload::admin::Admin;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Polls until the future is dropped. Each member has at most one request in flight, and a slow member does not delay
/// the others.
pub(crate) async fn watch(admin: &Admin) -> Infallible {
    let admin = admin.apart();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut in_flight = BTreeSet::new();
    let mut tasks = JoinSet::new();
    let mut round = 0;
    loop {
        ticks.tick().await;
        while let Some(finished) = tasks.try_join_next() {
            in_flight.remove(&finished.unwrap_or_default());
        }
        for member in admin.cluster().roster().names().await {
            if in_flight.contains(&member) {
                continue;
            }
            let Some(poll) = admin.cluster().host().begin_poll(&member).await else {
                continue;
            };
            in_flight.insert(member.clone());
            let admin = admin.clone();
            tasks.spawn(async move {
                // This fails if the member has just been removed, which is harmless.
                let status = admin.status(Purpose::Watchdog, round, &member).await;
                drop(poll);
                if matches!(status, Ok(Some(status)) if status.leader != 0) {
                    let _ = admin.probe_recovery(&member).await;
                }
                member
            });
        }
        round += 1;
    }
}
