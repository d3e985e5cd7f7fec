//! Drives a run with external clients: a command, or a test that uses the cluster as one etcd.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checker::history::Phase;
use failpoints::process::{ExitStatus, SpawnSpec, Spawner};
use scenarios::plan::{Plan, StepPhase};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::nemesis::Nemesis;
use crate::run::progress::Progress;
use crate::run::{Driven, RunOptions, come_to_rest, record};
use crate::system::signals;
use crate::system::usage::usage;
use crate::tap::{Conduct, Tap};
use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;
use crate::workload::{setup, wind_down};

/// How long recording continues after the command exits, to capture data still in flight.
const DRAIN_TIME: Duration = Duration::from_millis(50);

/// The source of client traffic.
pub enum Driver {
    Command {
        words: Vec<String>,
        values: bool,
        /// Time before the first fault.
        calm: Duration,
    },
    /// Any client that connects to this address, until a signal arrives.
    Address(SocketAddr),
}

impl Driver {
    fn calm(&self) -> Option<Duration> {
        match self {
            Self::Command { calm, .. } => Some(*calm),
            Self::Address(_) => None,
        }
    }
}

pub struct ClientOutcome {
    pub status: ExitStatus,
    pub took: Duration,
    pub conduct: Conduct,
    /// Why recording stopped early, if it did.
    pub unrecorded: Option<&'static str>,
}

pub async fn drive(
    plan: &Plan,
    options: &RunOptions,
    driver: &Driver,
    progress: &Progress,
) -> anyhow::Result<Driven<ClientOutcome>> {
    let phases = async |admin: &Admin| phases(plan, options, driver, admin, progress).await;
    record(plan, options, progress, phases).await
}

async fn phases(
    plan: &Plan,
    options: &RunOptions,
    driver: &Driver,
    admin: &Admin,
    progress: &Progress,
) -> anyhow::Result<ClientOutcome> {
    let values = matches!(driver, Driver::Command { values: true, .. });
    let tap = Tap::new(admin.recorder().clone(), values);
    let note = if values {
        "Values are recorded as they are."
    } else {
        "Values are recorded as hashes; members' data directories have them as they are."
    };
    admin.recorder().note(note).await?;
    wind_down::enter(admin, Phase::Setup).await?;
    let nemesis = Nemesis::new(plan, admin.clone(), Gate::default());
    tokio::try_join!(
        nemesis.walk(plan, StepPhase::Setup, Instant::now(), |_| ()),
        setup::set_up(admin, plan)
    )?;
    admin.cluster().observe_clients(tap.observer());
    wind_down::enter(admin, Phase::Traffic).await?;

    let began = Instant::now();
    let end = began + Duration::from_millis(plan.traffic.time_ms);
    let client_exited = Notify::new();
    let client = async {
        let status = run_client(driver, options, admin).await?;
        nemesis.end_rounds();
        client_exited.notify_one();
        anyhow::Ok((status, began.elapsed()))
    };
    // The current round of faults is completed, so that the store is checked on whole rounds.
    let faults = async {
        let calm = driver.calm().filter(|_| !plan.steps.is_empty());
        let _ = tokio::time::timeout(calm.unwrap_or_default(), client_exited.notified()).await;
        nemesis.walk(plan, StepPhase::Traffic, end, |_| ()).await
    };
    let ((status, took), _) = tokio::try_join!(client, faults)?;
    tokio::time::sleep(DRAIN_TIME).await;
    nemesis.disarm_all().await?;
    match tap.ended() {
        // With an incomplete history, the members' final state cannot be checked.
        Some(_) => admin.recorder().abandon(),
        None => come_to_rest(plan, admin, progress, &tap.leases()).await?,
    }
    Ok(ClientOutcome {
        status,
        took,
        conduct: tap.conduct(),
        unrecorded: tap.ended(),
    })
}

async fn endpoints(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let mut endpoints = Vec::new();
    for member in admin.cluster().names().await {
        endpoints.push(admin.cluster().client_endpoint(&member).await?.address);
    }
    Ok(endpoints)
}

async fn run_client(
    driver: &Driver,
    options: &RunOptions,
    admin: &Admin,
) -> anyhow::Result<ExitStatus> {
    let endpoints = endpoints(admin).await?;
    let words = match driver {
        Driver::Command { words, .. } => words,
        Driver::Address(address) => return serve(*address, endpoints).await,
    };
    let urls: Vec<_> = endpoints
        .iter()
        .map(|endpoint| format!("http://{endpoint}"))
        .collect();
    let urls = urls.join(",");
    let mut words = words.iter().map(|word| word.replace("{endpoints}", &urls));
    let binary = PathBuf::from(words.next().unwrap_or_default());
    // The empty log path makes the command inherit gauntlet's output.
    let mut spec = SpawnSpec::new(&options.launcher, binary, PathBuf::new());
    spec.args = words.map(Into::into).collect();
    spec.envs = std::env::vars_os().collect();
    for name in ["ETCD_ENDPOINTS", "ETCDCTL_ENDPOINTS"] {
        spec.envs.push((name.into(), urls.clone().into()));
    }
    let process = Spawner::new()?.spawn(spec).await;
    let process = process.map_err(|error| usage(error.to_string()))?;
    Ok(process.exit().await)
}

/// Proxies connections to the members, round-robin.
async fn serve(address: SocketAddr, members: Vec<String>) -> anyhow::Result<ExitStatus> {
    let listener = TcpListener::bind(address).await?;
    let members: Arc<[String]> = members.into();
    let carrying = async {
        for number in 0.. {
            let Ok((mut client, _)) = listener.accept().await else {
                continue;
            };
            let members = members.clone();
            tokio::spawn(async move {
                let member = &members[number % members.len()];
                if let Ok(mut member) = TcpStream::connect(member).await {
                    let _ = client.set_nodelay(true);
                    let _ = member.set_nodelay(true);
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut member).await;
                }
            });
        }
    };
    tokio::select! {
        () = carrying => {}
        () = signals::own() => {}
    }
    Ok(ExitStatus::Code(0))
}
