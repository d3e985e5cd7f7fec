//! Polls the members' health endpoints during traffic, as a load balancer or the kubelet does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checker::history::{HealthProbe, ObservationRecord, ResourceSample};
use checker::measure::HEALTH_PATHS;
use client::connect::HttpClient;
use scenarios::plan::{Act, Action, Plan};
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;

use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;

const INTERVAL: Duration = Duration::from_secs(1);

/// The polling interval for an endpoint that one of the scenario's `[[limit]]`s refers to.
const LIMIT_INTERVAL: Duration = Duration::from_millis(500);

/// Lets the end of traffic wait for the probes that a limit counts. A member that does not respond would otherwise have
/// only its earlier, successful probes.
#[derive(Clone, Default)]
pub(super) struct PendingProbes(Arc<RwLock<()>>);

impl PendingProbes {
    /// Waits until each probe in flight has been recorded, at the latest after its timeout.
    pub(super) async fn finish(&self) {
        drop(self.0.write().await);
    }
}

/// Polls every member, including those that join later, until the future is dropped or the recorder stops. Returns at
/// once if there is nothing to poll.
pub(super) async fn poll(
    admin: &Admin,
    plan: &Plan,
    at_start: &[ResourceSample],
    clients: &Gate,
    pending: &PendingProbes,
) -> anyhow::Result<()> {
    let paths = paths_to_poll(plan, at_start);
    if paths.is_empty() || plan.has_survey() {
        return Ok(());
    }
    let mut present = admin.cluster().roster().present();
    let (mut polled, mut tasks) = (BTreeMap::new(), JoinSet::new());
    loop {
        let members = present.borrow_and_update().clone();
        polled.retain(|member, _| members.contains(member));
        for member in members {
            if polled.contains_key(&member) {
                continue;
            }
            // Dropping the sender ends the member's probes.
            let (sender, is_present) = watch::channel(());
            polled.insert(member.clone(), sender);
            let http = HttpClient::new(&admin.cluster().roster().http_endpoint(&member).await?)?;
            for &(path, interval) in &paths {
                let endpoint = HealthEndpoint {
                    admin: admin.clone(),
                    http: http.clone(),
                    member: member.clone(),
                    path,
                    pending: (interval == LIMIT_INTERVAL).then(|| pending.clone()),
                };
                tasks.spawn(endpoint.poll(interval, clients.clone(), is_present.clone()));
            }
        }
        tokio::select! {
            changed = present.changed() => changed?,
            Some(ended) = tasks.join_next() => ended??,
        }
    }
}

/// The store's health endpoints, with intervals. A probe makes a read, which could trigger a fault that is meant for a
/// client's request. Plans with such faults therefore poll only the endpoints that their limits name.
fn paths_to_poll(plan: &Plan, at_start: &[ResourceSample]) -> Vec<(&'static str, Duration)> {
    let has_trigger = plan.steps.iter().any(|step| match &step.action {
        Action::Arm(arm) => arm.act != Act::Report,
        action => matches!(action, Action::Gofail { .. }),
    });
    let has_limit = |name: &str| {
        let mut limits = plan.limits.iter();
        limits.any(|limit| limit.measure.as_deref() == Some(name))
    };
    let exists = |path: &str| {
        let mut statuses = at_start.iter().filter_map(|sample| sample.http.get(path));
        statuses.any(|status| *status != 404)
    };
    let wanted = HEALTH_PATHS
        .into_iter()
        .filter(|(path, name)| exists(path) && (!has_trigger || has_limit(name)));
    let with_interval = |(path, name): (&'static str, &'static str)| {
        let interval = if has_limit(name) {
            LIMIT_INTERVAL
        } else {
            INTERVAL
        };
        (path, interval)
    };
    wanted.map(with_interval).collect()
}

struct HealthEndpoint {
    admin: Admin,
    http: HttpClient,
    member: String,
    path: &'static str,
    /// `None` if no limit counts the probes.
    pending: Option<PendingProbes>,
}

impl HealthEndpoint {
    /// Probes while the member runs, with at most one request in flight.
    async fn poll(
        self,
        interval: Duration,
        clients: Gate,
        is_present: watch::Receiver<()>,
    ) -> anyhow::Result<()> {
        let (cluster, recorder) = (self.admin.cluster(), self.admin.recorder());
        while is_present.has_changed().is_ok() {
            // A scenario pauses its clients to keep the cluster idle.
            if clients.is_open()
                && let Some(_poll) = cluster.host().begin_poll(&self.member).await
            {
                let _pending = match &self.pending {
                    Some(pending) => Some(pending.0.read().await),
                    None => None,
                };
                let at = recorder.clock().now();
                let response = self.http.get(self.path).await;
                let probe = HealthProbe {
                    at,
                    until: recorder.clock().now(),
                    member: self.member.clone(),
                    path: self.path.to_owned(),
                    status: response.map(|response| response.status),
                };
                recorder.observe(ObservationRecord::Health(probe)).await?;
            }
            tokio::time::sleep(interval).await;
        }
        Ok(())
    }
}
