//! Lists the leases during traffic. Clients do not return to a lease that they have abandoned, so only a list shows that it is overdue.

use std::convert::Infallible;
use std::time::Duration;

use checker::history::{Purpose, Request};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};
use tokio::task::JoinSet;

use crate::workload::admin::{Admin, ready_read};
use crate::workload::traffic::Gate;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval if a limit names the measurement `lease_lifetime`.
const LIMIT_INTERVAL: Duration = Duration::from_millis(200);

/// For how long the `lease` check lets a lease outlive its TTL.
const LATE_MAX: Duration = Duration::from_secs(5);

/// Polls until the future is dropped. Without a limit, this begins when the clients' first lease can be overdue, and pauses with them.
pub(super) async fn poll(admin: &Admin, plan: &Plan, clients: &Gate) -> Infallible {
    let mut measures = plan.limits.iter().map(|limit| limit.measure.as_deref());
    let has_limit = measures.any(|measure| measure == Some("lease_lifetime"));
    let profile = &plan.traffic.profile;
    let interval = if has_limit {
        LIMIT_INTERVAL
    } else if profile.weights.lease_grant > 0 && can_list_leases(admin, plan) {
        let ttl = Duration::from_secs(profile.lease_ttl_s.unsigned_abs());
        tokio::time::sleep(ttl.saturating_add(LATE_MAX)).await;
        POLL_INTERVAL
    } else {
        std::future::pending().await
    };
    let admin = admin.apart();
    let (mut lists, mut round) = (JoinSet::new(), 0);
    loop {
        tokio::time::sleep(interval).await;
        while lists.try_join_next().is_some() {}
        if !has_limit && !clients.is_open() {
            continue;
        }
        round += 1;
        let serving = admin.cluster().roster().serving().await;
        let Some(member) = serving.get(round as usize % serving.len().max(1)).cloned() else {
            continue;
        };
        let admin = admin.clone();
        // A member without a leader must not delay the next list.
        lists.spawn(async move {
            admin
                .ask(Purpose::Watchdog, round, &member, ready_read())
                .await?;
            admin
                .ask(Purpose::Watchdog, round, &member, Request::LeaseList)
                .await
        });
    }
}

/// A list of a cluster that others share has an unknown age, and a survey counts every request.
fn can_list_leases(admin: &Admin, plan: &Plan) -> bool {
    !lacks(plan, Feature::LeaseList) && !admin.cluster().host().is_shared() && !plan.has_survey()
}
