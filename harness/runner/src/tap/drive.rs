//! Takes a run through its phases while external clients send the traffic.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{ObservationRecord, Phase};
use checker::verdict::Guarantee;
use futures_util::future::LocalBoxFuture;
use scenarios::plan::Plan;

use crate::nemesis::Nemesis;
use crate::run::progress::Progress;
use crate::run::{self, Driven, RunOptions, come_to_rest, record, unless_store_fails};
use crate::tap::{Attachment, Tap};
use crate::workload::admin::Admin;
use crate::workload::sampler::Sampler;
use crate::workload::traffic::Gate;
use crate::workload::wind_down;

/// How long recording continues after the clients exit, to capture data still in flight.
const DRAIN_TIME: Duration = Duration::from_millis(50);

/// A cluster that is ready for external clients, and records their traffic.
pub struct TestCluster {
    pub admin: Admin,
    pub nemesis: Nemesis,
    tap: Arc<Tap>,
    _attachment: Attachment,
}

impl TestCluster {
    pub async fn endpoints(&self) -> anyhow::Result<Vec<String>> {
        let cluster = self.admin.cluster();
        let mut urls = Vec::new();
        for member in cluster.names().await {
            let endpoint = cluster.client_endpoint(&member).await?;
            urls.push(format!("http://{}", endpoint.address));
        }
        Ok(urls)
    }

    /// The time in nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.admin.recorder().clock().now()
    }

    /// Records that the clients have exited or are being stopped, so that the end of their watches and leases is
    /// expected.
    pub async fn record_exit(&self) {
        self.tap.command_exited().await;
    }

    pub fn passwords(&self) -> Vec<String> {
        self.tap.passwords()
    }
}

/// Starts the plan's cluster, runs `clients`, and reads the final state. `clients` must also run the plan's fault steps
/// for the traffic phase. Values are recorded as hashes, unless `record_values` is set.
pub async fn drive<T>(
    plan: &Plan,
    options: &RunOptions,
    record_values: bool,
    clients: impl AsyncFnOnce(&TestCluster) -> anyhow::Result<T>,
) -> anyhow::Result<Driven<T>> {
    // A scenario's limits assume its own traffic.
    let mut plan = plan.clone();
    plan.limits.clear();
    plan.tests
        .retain(|guarantee| *guarantee != Guarantee::Limits);
    let plan = &plan;
    let progress = Progress::new("", true);
    let phases = async |admin: &Admin| {
        let cluster = boxed_set_up(plan, admin, record_values).await?;
        let sampler = Sampler::start(admin, plan).await?;
        let result = sampler
            .during(&Gate::default(), clients(&cluster))
            .await??;
        finish(plan, &cluster, &progress, &sampler).await?;
        Ok(result)
    };
    let judged =
        async |admin: &Admin| unless_store_fails(admin, plan, Box::pin(phases(admin))).await;
    let driven = record(plan, options, &progress, judged).await?;
    driven.or_store_failed(options)
}

/// Boxed, like [`finish`], because every crate that calls the generic [`drive`] would otherwise compile it again.
fn boxed_set_up<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    record_values: bool,
) -> LocalBoxFuture<'a, anyhow::Result<TestCluster>> {
    Box::pin(set_up(plan, admin, record_values))
}

fn finish<'a>(
    plan: &'a Plan,
    cluster: &'a TestCluster,
    progress: &'a Progress,
    sampler: &'a Sampler<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        tokio::time::sleep(DRAIN_TIME).await;
        cluster.nemesis.disarm_all().await?;
        come_to_rest(plan, &cluster.admin, progress, &cluster.tap.leases()).await?;
        sampler.finish().await
    })
}

async fn set_up(plan: &Plan, admin: &Admin, record_values: bool) -> anyhow::Result<TestCluster> {
    let tap = Tap::new(admin.recorder().clone(), record_values);
    let how = if record_values {
        "they are"
    } else {
        "hashes; members' data directories have the real values"
    };
    let recorder = admin.recorder();
    let at = recorder.clock().now();
    recorder
        .observe(ObservationRecord::ExternalClients { at })
        .await?;
    recorder
        .note(format!("Values are recorded as {how}."))
        .await?;
    let nemesis = Nemesis::new(plan, admin.clone(), Gate::default());
    nemesis.expect_external_clients();
    run::set_up(plan, admin, &Progress::new("", true), &nemesis).await?;
    let attachment = tap.attach(admin).await;
    wind_down::enter(admin, Phase::Traffic).await?;
    Ok(TestCluster {
        admin: admin.clone(),
        nemesis,
        tap,
        _attachment: attachment,
    })
}
