//! A member as a process: flags, signals, exit codes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser as _;
use clap::error::ErrorKind;
use tokio::signal::unix::{SignalKind, signal};

use crate::config::{Config, Flags};
use crate::replication::Retention;
use crate::server::{Ending, Server};
use crate::service::Listeners;
use crate::{failpoint, log};

/// The exit code for invalid flags (`EX_USAGE`).
const USAGE: u8 = 64;
/// The variable that makes a member serve local reads without a quorum, so that its crash states can be read.
const SERVE_ALONE: &str = "GAUNTLET_STORE_SERVE_ALONE";
const THREADS: usize = 4;

/// Runs a member until it is stopped. `args` are the flags, without the program name.
///
/// Returns 0 after a clean shutdown and 64 for invalid flags. Exits the process with code 1 after a fatal
/// error, and with code 2 after a panic.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    log::open();
    let args = std::iter::once("etcd".into()).chain(args);
    let flags = match Flags::try_parse_from(args) {
        Ok(flags) if flags.version => {
            println!("etcd Version: {}", crate::ETCD_VERSION);
            println!("gauntlet's embedded store, which imitates that release");
            return ExitCode::SUCCESS;
        }
        Ok(flags) => flags,
        Err(error) => {
            // There is nowhere to report a failure to print.
            let _ = error.print();
            return match error.kind() {
                ErrorKind::DisplayHelp => ExitCode::SUCCESS,
                _ => ExitCode::from(USAGE),
            };
        }
    };
    let retention = Retention {
        wals: flags.max_wals,
        snapshots: flags.max_snapshots,
    };
    let config = match flags.settle() {
        Ok(config) => config,
        Err(error) => {
            log::line(
                "error",
                "failed to verify flags",
                &log::json!({ "error": format!("{error:#}") }),
            );
            return ExitCode::from(USAGE);
        }
    };
    failpoint::panic_hook();
    if let Err(error) = failpoint::start() {
        crate::fatal!("failed to start failpoints", "error": error.to_string());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_all()
        .build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run_member(config, retention)),
        Err(error) => Err(error.into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::fatal!("discovery failed", "error": format!("{error:#}")),
    }
}

async fn run_member(config: Config, retention: Retention) -> anyhow::Result<()> {
    let bugs: Vec<_> = config.bugs.iter().map(|bug| format!("#{bug}")).collect();
    crate::info!("embedded store",
        "name": config.name, "etcd-version": crate::ETCD_VERSION,
        "data-dir": config.data_dir.display().to_string(), "planted-bugs": bugs);
    let listeners = Listeners::bind(&config.listen_client_urls)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let data_dir = config.data_dir.clone();
    let server = Server::start(config).await?;
    retention.enforce(data_dir);
    let ready = async {
        if std::env::var_os(SERVE_ALONE).is_some() {
            server.recover_alone().await;
        } else {
            server.publish().await;
        }
    };
    let serve = async {
        tokio::select! {
            () = ready => listeners.serve(&server).await,
            _ = server.ending() => Ok(()),
        }
    };
    let wait = async {
        let name = tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupt",
            Ending::Removed = server.ending() => return leave().await,
        };
        crate::info!("received signal; shutting down", "signal": name);
    };
    let stop = async {
        wait.await;
        server.stop().await;
        Ok(())
    };
    tokio::try_join!(serve, stop)?;
    Ok(())
}

/// Delays the exit of a removed member, so that its peers learn of the removal first.
async fn leave() {
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    crate::warning!("server error",
        "error": "the member has been permanently removed from the cluster");
    crate::warning!("data-dir used by this member must be removed");
}
