//! The workload of `test`: external clients, whose traffic is recorded at the client proxies.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use checker::history::ObservationRecord;
use checker::verdict::Guarantee;
use futures_util::future::LocalBoxFuture;
use scenarios::plan::Plan;

use crate::nemesis::{ClientControl, Nemesis};
use crate::run::progress::Progress;
use crate::run::{
    Driven, LiveRun, RunOptions, TrafficEnd, Workload, conduct, record, unless_store_fails,
};
use crate::tap::{Attachment, Tap};
use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;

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
        for member in cluster.roster().names().await {
            let endpoint = cluster.roster().client_endpoint(&member).await?;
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
        let mut result = None;
        let slot = &mut result;
        let clients: Clients<'_> = Box::new(move |cluster| {
            Box::pin(async move {
                *slot = Some(clients(&cluster).await?);
                Ok(())
            })
        });
        conduct_external(plan, admin, &progress, record_values, clients).await?;
        result.context("the clients did not run")
    };
    let judged =
        async |admin: &Admin| unless_store_fails(admin, plan, Box::pin(phases(admin))).await;
    let driven = record(plan, options, &progress, judged).await?;
    driven.or_store_failed(options)
}

type Clients<'a> = Box<dyn FnOnce(Rc<TestCluster>) -> LocalBoxFuture<'a, anyhow::Result<()>> + 'a>;

/// Boxed, because every crate that calls the generic [`drive`] would otherwise compile it again.
fn conduct_external<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    progress: &'a Progress,
    record_values: bool,
    clients: Clients<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let recorder = admin.recorder();
        let mut traffic = ExternalTraffic {
            tap: Tap::new(recorder.clone(), record_values),
            clients: Some(clients),
            cluster: None,
        };
        let how = if record_values {
            "they are"
        } else {
            "hashes; members' data directories have the real values"
        };
        let at = recorder.clock().now();
        recorder
            .observe(ObservationRecord::ExternalClients { at })
            .await?;
        recorder
            .note(format!("Values are recorded as {how}."))
            .await?;
        conduct(plan, admin, progress, &mut traffic).await?;
        Ok(())
    })
}

struct ExternalTraffic<'a> {
    tap: Arc<Tap>,
    clients: Option<Clients<'a>>,
    /// Keeps the tap attached until the run ends.
    cluster: Option<Rc<TestCluster>>,
}

impl Workload for ExternalTraffic<'_> {
    fn control(&self) -> ClientControl {
        ClientControl::External
    }

    async fn run(&mut self, live: &LiveRun<'_>) -> anyhow::Result<TrafficEnd> {
        let clients = self
            .clients
            .take()
            .context("the clients have run already")?;
        let cluster = self.cluster.insert(Rc::new(TestCluster {
            admin: live.admin.clone(),
            nemesis: live.nemesis.clone(),
            tap: self.tap.clone(),
            _attachment: self.tap.attach(live.admin).await,
        }));
        let never_paused = Gate::default();
        let traffic = clients(cluster.clone());
        live.sampler.during(&never_paused, traffic).await??;
        Ok(TrafficEnd::Complete)
    }

    async fn drain(&mut self, _: &LiveRun<'_>) -> anyhow::Result<Vec<i64>> {
        tokio::time::sleep(DRAIN_TIME).await;
        Ok(self.tap.leases())
    }
}
