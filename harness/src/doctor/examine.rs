//! Starts the store and runs the probes. If a probe crashes or hangs the store, the rest run on a fresh instance.
//!
//! A probe has three attempts, since an election or overload may disturb it. If all are disturbed, its row is
//! inconclusive. A request counts as having no response after 5 s, or after up to 20 s on a busy machine.

use std::path::Path;
use std::time::{Duration, Instant};

use checker::history::{ErrorOrigin, Outcome, RangeRequest, Request};
use checker::verdict::Exit;
use client::rpc::Session;
use failpoints::process::Temporary;
use runner::campaign::exit_code::store_error;
use runner::campaign::{Cell, runtime};
use runner::cluster::{Cluster, MemberEnded};
use runner::run::progress::Progress;
use runner::run::{Interrupted, has_panicked, record};
use runner::system::console::causes;
use runner::workload::admin::Admin;
use scenarios::Scenario;
use scenarios::plan::AuthPlan;

use crate::doctor::areas;
use crate::doctor::prober::{FailureKind, Prober, RESPONSE_LIMITS};
use crate::doctor::probes::{PROBES, Probe};
use crate::doctor::table::{Conformance, Row, Table};
use crate::doctor::target::Target;

/// The scenario that defines the cluster to probe. The member count in a `cmd-file:` store file takes precedence.
const SCENARIO: &str = r#"
name = "doctor"
title = "Probes of the API"
[cluster]
members = 1
heartbeat = "50 ms"
election = "500 ms"
snapshot_count = 10000
[traffic]
clients = 1
"#;

const START_LIMIT: Duration = Duration::from_secs(50);

/// How long a process may take to exit after its connections close.
const EXIT_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

const BUSY_LOAD_PER_CPU: usize = 4;

/// The number of log lines that are quoted if a member does not start.
const QUOTED_LINES: usize = 5;

/// Probes a store. Fails if it cannot be started. After a signal, the remaining probes are reported as inconclusive.
pub(crate) fn examine(target: &Target) -> anyhow::Result<Table> {
    let out = Temporary::create(tempfile::tempdir)?;
    let scenario = Scenario::parse("doctor", SCENARIO)?;
    // The scenario's traffic is not sent, so it does not matter which features it would need.
    let mut run = Cell::new(&scenario, target.subject(), 1, out.path()).prepare()?;
    // With an auth plan, members use a cheap password hash.
    run.plan.auth = Some(AuthPlan { users: Vec::new() });
    let (runtime, progress) = (runtime()?, Progress::new("doctor", false));
    let (mut rows, mut attempt) = (Vec::new(), 0);
    while rows.len() < PROBES.len() {
        let phases = async |admin: &Admin| {
            Ok(probe_until_broken(admin, &progress, &mut rows, &mut attempt).await)
        };
        let result = runtime.block_on(record(&run.plan, &run.options, &progress, phases));
        match result.and_then(|recorded| recorded.result) {
            Ok(()) => {}
            Err(error) if rows.is_empty() && !error.is::<Interrupted>() => {
                progress.finish();
                let cause = describe_failed_start(&error, out.path());
                return Err(if has_panicked(out.path()) {
                    store_error(Exit::Violated, format!("the store crashed: {cause}"))
                } else {
                    target.start_error(&cause)
                });
            }
            Err(error) => {
                let detail = match error.downcast_ref() {
                    Some(Interrupted { signal, .. }) => format!("interrupted by {signal}"),
                    None => format!("the store did not start again: {}", causes(&error)),
                };
                let rest = PROBES[rows.len()..].iter();
                rows.extend(rest.map(|probe| Row::new(probe, Conformance::Inconclusive, &detail)));
            }
        }
    }
    let mut table = Table::new(target, rows);
    let areas = areas::probe(target.subject(), &table, out.path(), &progress);
    progress.finish();
    table.areas = areas?;
    Ok(table)
}

fn describe_failed_start(error: &anyhow::Error, out: &Path) -> String {
    if error.is::<MemberEnded>() {
        return causes(error);
    }
    let log = std::fs::read(out.join("latest/members/m1/log")).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let last_lines = log.lines().rev().take(QUOTED_LINES);
    let quoted = last_lines.fold(String::new(), |later, line| {
        format!("\n    {line:.300}{later}")
    });
    format!("{}{quoted}", causes(error))
}

/// Runs the remaining probes and records their results, until the store breaks and must be replaced. `attempt` counts
/// the earlier attempts at the next probe that gave no usable result.
async fn probe_until_broken(
    admin: &Admin,
    progress: &Progress,
    rows: &mut Vec<Row>,
    attempt: &mut usize,
) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    for member in cluster.roster().names().await {
        admin.wait_ready(&member, START_LIMIT).await?;
    }
    for probe in &PROBES[rows.len()..] {
        progress.now(probe.name);
        let mut row = run_probe(cluster, probe, *attempt).await?;
        let breakdown = find_breakdown(cluster).await?;
        let is_broken = breakdown.is_some();
        if let Some((conformance, detail)) = breakdown {
            row.set_breakdown(conformance, &detail);
        }
        // A request without a response may still take effect, and disturb another attempt or probe.
        let is_unclear = matches!(
            row.result,
            Conformance::Inconclusive | Conformance::NoResponse
        );
        *attempt += 1;
        if row.result != Conformance::Inconclusive || *attempt == RESPONSE_LIMITS.len() {
            rows.push(row);
            *attempt = 0;
        }
        if is_broken || is_unclear {
            break;
        }
    }
    Ok(())
}

/// Whether so many processes compete for the CPUs that any response may be late.
fn is_machine_busy() -> bool {
    let averages = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = averages
        .split('.')
        .next()
        .and_then(|load| load.parse().ok());
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    load.is_some_and(|load: usize| load >= BUSY_LOAD_PER_CPU * cpus)
}

/// Opens a new connection to each member, so that a connection that one probe blocks does not affect the next.
async fn connect(cluster: &Cluster) -> anyhow::Result<Vec<Session>> {
    let mut sessions = Vec::new();
    for member in cluster.roster().names().await {
        sessions.push(Session::new(&cluster.roster().endpoint(&member).await?)?);
    }
    Ok(sessions)
}

async fn run_probe(
    cluster: &Cluster,
    probe: &'static Probe,
    attempt: usize,
) -> anyhow::Result<Row> {
    let prober = Prober::new(connect(cluster).await?, probe.name, attempt);
    let waits = cluster.host().waits().await;
    let result = (probe.run)(&prober).await;
    let rewordings = prober.take_rewordings();
    let Err(failure) = result else {
        let row =
            Row::new(probe, Conformance::Same, "").with_requests(None, prober.into_requests());
        return Ok(row.with_rewordings(rewordings));
    };
    let is_last_attempt = attempt + 1 == RESPONSE_LIMITS.len();
    let had_enough_time = || waits.starved().is_empty() && (is_last_attempt || !is_machine_busy());
    let conformance = match failure.kind {
        FailureKind::Rejected => Conformance::Rejected,
        FailureKind::Different | FailureKind::Incomplete => Conformance::Different,
        FailureKind::TimedOut if had_enough_time() => Conformance::NoResponse,
        FailureKind::TimedOut | FailureKind::Transient => Conformance::Inconclusive,
    };
    let mut row = Row::new(probe, conformance, &failure.detail);
    row.rejection = failure.status.map(|status| status.message().to_owned());
    row.is_incomplete = failure.kind == FailureKind::Incomplete;
    let row = row.with_requests(Some(failure.request), prober.into_requests());
    Ok(row.with_rewordings(rewordings))
}

/// Checks whether every member still responds. If not, returns the result and the description to record for the last
/// probe.
async fn find_breakdown(cluster: &Cluster) -> anyhow::Result<Option<(Conformance, String)>> {
    let waits = cluster.host().waits().await;
    let read = Request::Range(RangeRequest {
        key: "/registry/health".into(),
        ..Default::default()
    });
    let [shortest, .., longest] = RESPONSE_LIMITS;
    let limit = if is_machine_busy() { longest } else { shortest };
    let members = cluster.roster().names().await;
    for (member, mut session) in members.iter().zip(connect(cluster).await?) {
        match session.call(&read, limit).await {
            Outcome::Error { origin, .. } if origin != ErrorOrigin::Server => {}
            _ => continue,
        }
        let start = Instant::now();
        while start.elapsed() < EXIT_LIMIT {
            if let Some(exit) = cluster.host().unexpected_end(member).await {
                return Ok(Some((Conformance::Crashed, exit.to_string())));
            }
            tokio::time::sleep(POLL).await;
        }
        let conformance = if waits.starved().is_empty() {
            Conformance::Hung
        } else {
            Conformance::Inconclusive
        };
        return Ok(Some((conformance, format!("{member} stopped responding"))));
    }
    Ok(None)
}
