//! However the harness is killed, its members exit too, and its records are checked as a truncated
//! run.

use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Gauntlet, processes_naming, wait_until};

fn end_in_mid_run(signal: Signal) {
    let gauntlet = Gauntlet::new();
    let mut child = gauntlet
        .command(&[
            "run",
            "steady",
            "--store",
            "etcd@3.5.16",
            "--time",
            "60s",
            "--seed",
            "1",
        ])
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let runs = gauntlet.out.path().join("runs");
    let needle = std::fs::canonicalize(gauntlet.out.path())
        .unwrap()
        .display()
        .to_string();
    let history = runs.join("latest/history.jsonl.gz");
    wait_until("traffic is on", || {
        std::fs::metadata(&history).is_ok_and(|meta| meta.len() > 20_000)
    });
    assert_eq!(
        processes_naming(&format!("{needle}/runs")).len(),
        3,
        "three members run"
    );

    kill(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
    let status = child.wait().unwrap();
    wait_until("every member is gone", || {
        processes_naming(&format!("{needle}/runs")).is_empty()
    });
    if signal == Signal::SIGINT {
        assert_eq!(status.code(), Some(2), "an interrupted run is inconclusive");
    }

    let checked = gauntlet.call(&["check", "runs/latest"]);
    let printed = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert_eq!(checked.status.code(), Some(2), "{printed}");
    assert!(
        printed.contains("verdict: inconclusive (the run was cut short)"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn sigkill_stops_all_members_and_the_run_never_holds() {
    end_in_mid_run(Signal::SIGKILL);
}

#[test]
#[ignore = "needs etcd releases"]
fn ctrl_c_stops_all_members_and_the_run_never_holds() {
    end_in_mid_run(Signal::SIGINT);
}

#[test]
fn a_signal_between_two_runs_ends_the_process() {
    let gauntlet = Gauntlet::new();
    let next = "name = \"next\"\ntitle = \"t\"\n[[step]]\ndo = \"swap\"\ntarget = \"all\"\nstore = \"etcd@3.9.1\"\n\
                [[step]]\ndo = \"rolling_restart\"\ntarget = \"all\"\n";
    std::fs::write(gauntlet.out.path().join("next.toml"), next).unwrap();
    // The second run requests an etcd release from this server, which never responds.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let address = format!("http://{}", server.local_addr().unwrap());
    let mut child = gauntlet
        .command(&[
            "run",
            "steady",
            "./next.toml",
            "--members=1",
            "--time=300ms",
        ])
        .env(install::BASE_URL_VARIABLE, address)
        .env("XDG_CACHE_HOME", gauntlet.out.path())
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let mut asked = None;
    wait_until("the second run's store is installed", || {
        asked = server.accept().ok();
        asked.is_some()
    });
    let start = Instant::now();
    kill(
        Pid::from_raw(child.id().try_into().unwrap()),
        Signal::SIGTERM,
    )
    .unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(2));
    // The download itself would give up after 20 s.
    assert!(start.elapsed() < Duration::from_secs(20));
}
