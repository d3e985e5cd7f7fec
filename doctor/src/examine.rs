//! Starts the store and runs the probes. If a probe crashes or hangs the store, the rest run on a new one.

use std::path::Path;
use std::time::{Duration, Instant};

use checker::history::{ErrorOrigin, Outcome, RangeRequest, Request};
use client::rpc::Session;
use runner::campaign::{Cell, runtime};
use runner::cluster::{Cluster, MemberEnded};
use runner::run::progress::Progress;
use runner::run::{Interrupted, record};
use runner::system::console::causes;
use runner::workload::admin::Admin;
use scenarios::Scenario;
use scenarios::plan::AuthPlan;

use crate::prober::{FailureKind, Prober, RESPONSE_LIMIT};
use crate::probes::{PROBES, Probe};
use crate::table::{Conformance, Row, Table};
use crate::target::Target;

/// The cluster that is probed. A store file's number of members takes precedence.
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

/// How often a probe is tried if an election or a busy machine spoils it.
const ATTEMPTS: usize = 3;

/// The number of log lines that are quoted if a member does not start.
const QUOTED_LINES: usize = 5;

/// Probes a store. Fails if it cannot be started.
pub fn examine(target: &Target) -> anyhow::Result<Table> {
    let out = tempfile::tempdir()?;
    let scenario = Scenario::parse("doctor", SCENARIO)?;
    // The scenario's traffic is not sent, so it does not matter which features it would need.
    let mut run = Cell::new(&scenario, target.subject(), 1, out.path()).prepare()?;
    // With an auth plan, members use a cheap password hash.
    run.plan.auth = Some(AuthPlan { users: Vec::new() });
    let (runtime, progress) = (runtime()?, Progress::new("", true));
    let mut rows = Vec::new();
    while rows.len() < PROBES.len() {
        let phases = async |admin: &Admin| Ok(probe_until_broken(admin, &mut rows).await);
        let result = runtime.block_on(record(&run.plan, &run.options, &progress, phases));
        match result.and_then(|recorded| recorded.result) {
            Ok(()) => {}
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Err(error) if rows.is_empty() => {
                return Err(target.start_error(&describe_failed_start(&error, out.path())));
            }
            Err(error) => {
                let detail = format!("the store did not start again: {}", causes(&error));
                let rest = PROBES[rows.len()..].iter();
                rows.extend(rest.map(|probe| Row::new(probe, Conformance::Inconclusive, &detail)));
            }
        }
    }
    Ok(Table::new(target, rows))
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

/// Adds a row for each remaining probe, until the store stops serving.
async fn probe_until_broken(admin: &Admin, rows: &mut Vec<Row>) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    for member in cluster.names().await {
        admin.wait_ready(&member, START_LIMIT).await?;
    }
    for probe in &PROBES[rows.len()..] {
        let mut row = run_probe(cluster, probe).await?;
        let breakdown = find_breakdown(cluster).await?;
        let is_broken = breakdown.is_some();
        if let Some((conformance, detail)) = breakdown {
            row.set_breakdown(conformance, &detail);
        }
        // A probe that had no clear result may have left something behind, such as an alarm.
        let is_unclear = row.result == Conformance::Inconclusive;
        rows.push(row);
        if is_broken || is_unclear {
            break;
        }
    }
    Ok(())
}

/// Opens a new connection to each member, so that a connection that one probe blocks does not affect the next.
async fn connect(cluster: &Cluster) -> anyhow::Result<Vec<Session>> {
    let mut sessions = Vec::new();
    for member in cluster.names().await {
        sessions.push(Session::new(&cluster.endpoint(&member).await?)?);
    }
    Ok(sessions)
}

async fn run_probe(cluster: &Cluster, probe: &'static Probe) -> anyhow::Result<Row> {
    let mut attempt = 0;
    loop {
        let prober = Prober::new(connect(cluster).await?, probe.name, attempt);
        let waits = cluster.waits().await;
        let result = (probe.run)(&prober).await;
        let Err(failure) = result else {
            return Ok(
                Row::new(probe, Conformance::Same, "").with_requests(None, prober.into_requests())
            );
        };
        let conformance = match failure.kind {
            FailureKind::Rejected => Conformance::Rejected,
            FailureKind::Different => Conformance::Different,
            FailureKind::TimedOut if waits.starved().is_empty() => Conformance::NoResponse,
            FailureKind::TimedOut | FailureKind::Transient => Conformance::Inconclusive,
        };
        attempt += 1;
        if conformance != Conformance::Inconclusive
            || attempt == ATTEMPTS
            || find_breakdown(cluster).await?.is_some()
        {
            let row = Row::new(probe, conformance, &failure.detail);
            return Ok(row.with_requests(Some(failure.request), prober.into_requests()));
        }
    }
}

/// Checks whether every member still responds. If not, returns the result and detail for the last probe's row.
async fn find_breakdown(cluster: &Cluster) -> anyhow::Result<Option<(Conformance, String)>> {
    let waits = cluster.waits().await;
    let read = Request::Range(RangeRequest {
        key: "/registry/health".into(),
        ..Default::default()
    });
    let members = cluster.names().await;
    for (member, mut session) in members.iter().zip(connect(cluster).await?) {
        match session.call(&read, RESPONSE_LIMIT).await {
            Outcome::Error { origin, .. } if origin != ErrorOrigin::Server => {}
            _ => continue,
        }
        let start = Instant::now();
        while start.elapsed() < EXIT_LIMIT {
            if let Some(exit) = cluster.unexpected_end(member).await {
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
