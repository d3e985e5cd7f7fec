//! Another store at a member's address gets no writes, and makes the run inconclusive. A member's own wrong cluster ID
//! is a violation. Both stores are the embedded one.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use checker::history::{MaintenanceRequest, Request};
use client::rpc::{Endpoint, Session};
use failpoints::ports::lease;

use crate::builds::{call, embedded_store, wrapper};
use crate::support::{Gauntlet, text, wait_until};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");
const RUN: &str = "run s.toml --store ./etcd --seed 1";

/// Writes the member's client URL to a file in its directory.
const SAVE_URL: &str =
    "for flag; do case $flag in --listen-client-urls=*) echo ${flag#*=} > url;; esac; done";

/// A directory with the script `./etcd` and the scenario `s.toml`, which has one member.
fn prepare(body: &str, cluster: &str, steps: &str) -> Gauntlet {
    let gauntlet = Gauntlet::new();
    wrapper(
        &gauntlet,
        "3.5.16",
        "--gauntlet-*",
        &format!("{SAVE_URL}\n{body}"),
    );
    write_scenario(&gauntlet, cluster, steps);
    gauntlet
}

fn write_scenario(gauntlet: &Gauntlet, cluster: &str, steps: &str) {
    let scenario = format!(
        "name = \"s\"\ntitle = \"S\"\nstep = [{steps}]\n[cluster]\nmembers = 1\n{cluster}\n\
         [traffic]\nprofile = \"writes\"\ntime = \"1 s\"\nclients = 2\nrate = 50\n"
    );
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
}

/// Steps that stop the member with this action, and leave it down.
fn outage(action: &str) -> String {
    format!(
        r#"{{ do = "{action}", target = "m1", when = {{ writes = 5 }} }}, {{ do = "restart", target = "m1", after = "1 h" }}"#
    )
}

/// The flags of a cluster with one member.
fn store_flags(name: &str, data: &Path, client_url: &str, peer_url: &str) -> Vec<String> {
    vec![
        "store".into(),
        format!("--name={name}"),
        format!("--data-dir={}", data.display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster={name}={peer_url}"),
    ]
}

/// A process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn revision_at(url: &str) -> i64 {
    let endpoint = Endpoint {
        address: url.trim_start_matches("http://").to_owned(),
        tls: None,
    };
    let status = Request::Maintenance(MaintenanceRequest::Status);
    let outcome = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut session = Session::new(&endpoint).unwrap();
        session.call(&status, Duration::from_secs(60)).await
    });
    outcome.response().unwrap().header().unwrap().revision
}

/// Runs the command, and starts another store at the member's URL once the first step is done.
fn assert_stranger_is_left_alone(
    gauntlet: &Gauntlet,
    command: &str,
    url: impl FnOnce(&Path) -> String,
) {
    let latest = gauntlet.out.path().join("runs/latest");
    let mut command = gauntlet.command(&command.split(' ').collect::<Vec<_>>());
    let mut run = Running(command.stdout(Stdio::null()).spawn().unwrap());
    wait_until("the member is down", || {
        let faults = std::fs::read_to_string(latest.join("faults.jsonl"));
        faults.is_ok_and(|faults| faults.contains(r#""phase":"end""#))
    });
    let url = url(&latest);
    let peer = lease().unwrap();
    let flags = store_flags(
        "stranger",
        &gauntlet.out.path().join("stranger"),
        &url,
        &peer.url(),
    );
    let stranger = Command::new(GAUNTLET)
        .args(flags)
        .stderr(Stdio::null())
        .spawn();
    let _stranger = Running(stranger.unwrap());

    wait_until("the run has ended", || run.0.try_wait().unwrap().is_some());
    let witness = text(&latest.join("witness.txt"));
    assert_eq!(run.0.wait().unwrap().code(), Some(2), "{witness}");
    let verdict = text(&latest.join("verdict.json"));
    assert!(
        verdict.contains("another cluster, with the ID"),
        "{verdict}"
    );
    assert!(!verdict.contains(r#""violated""#), "{verdict}");
    assert_eq!(revision_at(&url), 1);
}

fn saved_url(run: &Path) -> String {
    text(&run.join("members/m1/url")).trim().to_owned()
}

#[test]
fn a_stranger_is_left_alone_with_and_without_a_proxy() {
    for cluster in ["", "client_proxies = true"] {
        let gauntlet = prepare(&embedded_store(), cluster, &outage("kill"));
        assert_stranger_is_left_alone(&gauntlet, RUN, saved_url);
    }
}

/// Runs the store outside the script's process group, as a container runtime would.
fn detached_store() -> String {
    format!("setsid setpriv --pdeathsig KILL '{GAUNTLET}' store \"$@\" &\nwait")
}

#[test]
fn a_stranger_is_left_alone_while_a_store_outside_its_process_group_is_down() {
    let gauntlet = prepare(&detached_store(), "", &outage("kill"));
    assert_stranger_is_left_alone(&gauntlet, RUN, saved_url);
}

#[test]
fn a_stranger_is_left_alone_while_a_remote_member_is_down() {
    let gauntlet = Gauntlet::new();
    write_scenario(&gauntlet, "", &outage("kill"));
    let dir = gauntlet.out.path();
    let [client, peer] = [(); 2].map(|()| lease().unwrap());
    let flags = store_flags("m1", &dir.join("data"), &client.url(), &peer.url()).join(" ");
    let script = format!(
        "cd '{}'\ncase $1 in\n\
         start) setsid '{GAUNTLET}' {flags} </dev/null >>log 2>&1 & echo $! > pid ;;\n\
         stop) [ ! -e pid ] || {{ kill -9 $(cat pid); rm pid; }} ;;\nesac\n",
        dir.display()
    );
    let path = dir.join("member.sh");
    std::fs::write(&path, script).unwrap();
    let store = format!(
        "[remote]\nmembers = [{{ host = \"127.0.0.1\", client = \"127.0.0.1:{}\", peer = \"127.0.0.1:{}\" }}]\n\
         start = \"sh {path} start\"\nstop = \"sh {path} stop\"\nkill = \"sh {path} stop\"\n",
        client.port(),
        peer.port(),
        path = path.display()
    );
    std::fs::write(dir.join("store.toml"), store).unwrap();
    let command = "run s.toml --store cmd-file:store.toml --seed 1";
    assert_stranger_is_left_alone(&gauntlet, command, |_| client.url());
}

#[test]
fn a_member_that_starts_a_new_cluster_is_a_violation() {
    let forget = r#"if [ -e started ]; then
  rm -rf data/*
  for flag; do shift; case $flag in --initial-cluster-token=*) flag=$flag-new;; esac; set -- "$@" "$flag"; done
fi
: > started"#;
    let steps = r#"{ do = "kill", target = "m1", when = { writes = 5 } }, { do = "restart", target = "m1" }"#;
    for store in [embedded_store(), detached_store()] {
        let gauntlet = prepare(&format!("{forget}\n{store}"), "", steps);
        let (code, printed) = call(&gauntlet, RUN);
        assert_eq!(code, 1, "{printed}");
        let verdict = text(&gauntlet.out.path().join("runs/latest/verdict.json"));
        assert!(verdict.contains("cluster ID"), "{verdict}");
        assert!(!verdict.contains("taken an address"), "{verdict}");
    }
}
