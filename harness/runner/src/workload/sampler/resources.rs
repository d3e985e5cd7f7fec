//! Reads members' resource usage.

use std::collections::BTreeSet;

use checker::history::{ObservationRecord, Purpose, ResourceSample};
use checker::measure::{HEALTH_PATHS, HTTP_PATHS};
use client::connect::{HttpClient, HttpResponse};
use futures_util::future::try_join_all;
use scenarios::plan::{Plan, StoreKind};

use crate::cluster::usage;
use crate::workload::admin::Admin;

const DB_SIZE: &str = "etcd_mvcc_db_total_size_in_bytes";

/// How often a request is sent to etcd before it counts as unanswered. On a busy machine, one may time out.
const ATTEMPTS: u32 = 3;

pub(super) async fn sample_members(
    admin: &Admin,
    plan: &Plan,
    at_rest: bool,
) -> anyhow::Result<Vec<ResourceSample>> {
    let members = admin.cluster().roster().names().await;
    let samples = members
        .iter()
        .map(|member| sample_member(admin, plan, member, at_rest));
    Ok(try_join_all(samples).await?.into_iter().flatten().collect())
}

async fn sample_member(
    admin: &Admin,
    plan: &Plan,
    member: &str,
    at_rest: bool,
) -> anyhow::Result<Option<ResourceSample>> {
    let cluster = admin.cluster();
    let Some(pid) = cluster.host().pid(member).await else {
        return Ok(None);
    };
    let data_dir = cluster.storage().visible_data_dir(member).await?;
    let read = move || ResourceSample {
        at_rest,
        open_files: usage::open_files(pid),
        memory: usage::memory(pid),
        files: usage::count_files(&data_dir),
        ..ResourceSample::default()
    };
    let mut sample = tokio::task::spawn_blocking(read).await?;
    sample.at = admin.recorder().clock().now();
    member.clone_into(&mut sample.member);
    if cluster.roster().is_paused(member).await || admin.is_stuck(member) {
        return Ok(Some(sample));
    }
    // The embedded store serves only gRPC.
    if plan.store.kind != StoreKind::Embedded {
        let http = HttpClient::new(&cluster.roster().http_endpoint(member).await?)?;
        read_endpoints(&http, plan, &mut sample).await;
    }
    sample.db_size = match sample.metrics.get(DB_SIZE) {
        Some(size) => Some(*size as u64),
        None => {
            let status = admin.status(Purpose::Watchdog, 0, member).await?;
            status.and_then(|status| u64::try_from(status.db_size).ok())
        }
    };
    Ok(Some(sample))
}

/// Records the resources that a member can hold for its clients. Two such samples within a step yield its `held_*`
/// measurements.
pub(crate) async fn record_held_resources(admin: &Admin, member: &str) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    let Some(pid) = cluster.host().pid(member).await else {
        return Ok(());
    };
    let mut sample = ResourceSample {
        at: admin.recorder().clock().now(),
        member: member.to_owned(),
        open_files: tokio::task::spawn_blocking(move || usage::open_files(pid)).await?,
        ..ResourceSample::default()
    };
    let http = HttpClient::new(&cluster.roster().http_endpoint(member).await?)?;
    if let Some(response) = http.get("/metrics").await {
        sample.metrics = checker::measure::parse_metrics(&response.body);
        sample
            .metrics
            .retain(|family, _| checker::measure::is_resource_family(family));
    }
    Ok(admin
        .recorder()
        .observe(ObservationRecord::Resources(sample))
        .await?)
}

/// Reads `/metrics` and the status codes of other paths. Stops at the first request without a response.
async fn read_endpoints(http: &HttpClient, plan: &Plan, sample: &mut ResourceSample) {
    // Another store may not speak HTTP at all.
    let attempts = if plan.store.kind == StoreKind::Etcd {
        ATTEMPTS
    } else {
        1
    };
    let Some(response) = get(http, "/metrics", attempts).await else {
        return;
    };
    sample.http.insert("/metrics".into(), response.status);
    if response.status == 200 {
        sample.metrics = checker::measure::parse_metrics(&response.body);
        let limited = limited_names(plan, "metric:").chain(limited_names(plan, "metric_family:"));
        let limited: BTreeSet<_> = limited.collect();
        // The other families describe the Go runtime and the process.
        sample.metrics.retain(|family, _| {
            ["etcd_", "grpc_", "go_goroutines"]
                .iter()
                .any(|prefix| family.starts_with(prefix))
                || limited.contains(family.as_str())
        });
    }
    let paths: Vec<&str> = if sample.at_rest {
        let limited = limited_names(plan, "http_status:");
        limited.chain(HTTP_PATHS).collect()
    } else {
        HEALTH_PATHS.map(|(path, _)| path).into()
    };
    for path in paths {
        let Some(response) = get(http, path, attempts).await else {
            return;
        };
        sample.http.insert(path.to_owned(), response.status);
    }
}

async fn get(http: &HttpClient, path: &str, attempts: u32) -> Option<HttpResponse> {
    for _ in 0..attempts {
        if let Some(response) = http.get(path).await {
            return Some(response);
        }
    }
    None
}

/// The names of the measurements that have a limit and start with `prefix`, with the prefix removed.
fn limited_names<'a>(plan: &'a Plan, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let limits = plan.limits.iter();
    limits.filter_map(move |limit| limit.measure.as_deref()?.strip_prefix(prefix))
}

/// Records the memory of each running member. Sends no request, since faults may be active.
pub(super) async fn record_memory(admin: &Admin) -> anyhow::Result<()> {
    let (cluster, recorder) = (admin.cluster(), admin.recorder());
    for member in cluster.roster().names().await {
        let Some(pid) = cluster.host().pid(&member).await else {
            continue;
        };
        let sample = ResourceSample {
            at: recorder.clock().now(),
            member,
            memory: tokio::task::spawn_blocking(move || usage::memory(pid)).await?,
            ..ResourceSample::default()
        };
        recorder
            .observe(ObservationRecord::Resources(sample))
            .await?;
    }
    Ok(())
}
