//! Acts as an `etcd` process: serves clients on its addresses, and spreads their connections over the members.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use reports::test_result::TestRecord;
use runner::campaign::resolve;
use runner::cluster::Cluster;
use runner::subject::EMBEDDED;
use runner::system::runtime;
use runner::system::signals;
use runner::system::usage::usage;
use runner::tap::drive::{TestCluster, drive};
use scenarios::plan::Plan;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::flags::client_addresses;
use crate::tester::command::wait_for_signal;
use crate::tester::execution;
use crate::tester::execution::{JudgedRun, inject_faults, wait_for_first_request};
use crate::tester::options::TestOptions;

/// The maximum number of client connections per address. More wait in the backlog.
const CONNECTIONS_MAX: usize = 400;

/// Serves until SIGTERM or Ctrl-C. `flags` are etcd's. `on_ready` is called once the addresses accept connections.
/// If the flags ask for help or the version, the store replaces this process.
pub(crate) fn serve(
    options: &TestOptions,
    flags: &[String],
    on_ready: impl FnOnce(&[SocketAddr]),
) -> anyhow::Result<JudgedRun> {
    // envtest searches etcd's help for a flag.
    if let [flag] = flags
        && ["--help", "-help", "-h", "--version", "-version"].contains(&flag.as_str())
    {
        let mut store = Command::new(resolve(&options.store, &[])?.program.binary);
        if options.store == EMBEDDED {
            store.arg("store");
        }
        return Err(store.arg(flag).exec().into());
    }
    let addresses = client_addresses(flags, |name| std::env::var(name).ok()).map_err(usage)?;
    signals::intercept();
    let _held = signals::held();
    // SIGTERM is how a fixture stops etcd, so the run is still checked in full.
    let _deferred = signals::defer_exit(std::time::Duration::MAX);
    let prepared = options.prepare()?;
    let plan = &prepared.plan;
    if plan.auth.is_some() {
        let name = options.scenario_name();
        return Err(usage(format!(
            "{name} enables auth, but a test fixture cannot log in: choose a scenario without auth"
        )));
    }
    let clients = async |cluster: &TestCluster| {
        let mut listeners = JoinSet::new();
        for address in &addresses {
            let listener = TcpListener::bind(address).await;
            let listener =
                listener.map_err(|error| usage(format!("cannot listen on {address}: {error}")))?;
            listeners.spawn(accept(listener, cluster.admin.cluster().clone()));
        }
        on_ready(&addresses);
        let record = serve_until_signal(options, plan, cluster).await;
        listeners.shutdown().await;
        record
    };
    let driven = runtime(1)?.block_on(drive(plan, &prepared.options, options.values, clients))?;
    execution::judge(&driven.dir, &driven.result, &prepared.options)
}

async fn serve_until_signal(
    options: &TestOptions,
    plan: &Plan,
    cluster: &TestCluster,
) -> anyhow::Result<TestRecord> {
    let started_at = cluster.now();
    let has_ended = Notify::new();
    let signalled = async {
        wait_for_signal().await;
        let ended_at = cluster.now();
        has_ended.notify_one();
        tokio::join!(cluster.record_exit(), cluster.nemesis.stop());
        Ok(ended_at)
    };
    let faults = async {
        tokio::select! {
            () = wait_for_first_request(cluster, options.after) => {}
            () = has_ended.notified() => return Ok(()),
        }
        inject_faults(cluster, plan).await
    };
    let (ended_at, ()) = tokio::try_join!(signalled, faults)?;
    Ok(TestRecord {
        started_at,
        ended_at,
        is_fixture: true,
        ..options.record(&[])
    })
}

/// Relays each connection to the next member that is running, as a load balancer does.
async fn accept(listener: TcpListener, cluster: Cluster) {
    let mut connections = JoinSet::new();
    for number in 0..usize::MAX {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((client, _)) = listener.accept().await else {
            // Out of file descriptors, or the connection has already closed.
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let cluster = cluster.clone();
        connections.spawn(async move {
            let members = cluster.roster().voters().await;
            for member in members
                .iter()
                .cycle()
                .skip(number % members.len().max(1))
                .take(members.len())
            {
                if cluster.roster().is_running(member).await {
                    // If the member has been removed meanwhile, the client sees a closed connection.
                    let _ = cluster.network().relay_client(member, client).await;
                    break;
                }
            }
        });
    }
}
