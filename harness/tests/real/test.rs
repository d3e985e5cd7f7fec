//! `gauntlet test` and `gauntlet fault`, on one member of the embedded store.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use api::pb::etcdserverpb::kv_client::KvClient;
use api::pb::etcdserverpb::lease_client::LeaseClient;
use api::pb::etcdserverpb::watch_client::WatchClient;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio_stream::StreamExt as _;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::reproduce::shell;
use crate::server::Server;
use crate::support::{Gauntlet, processes_naming, text};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// The variable that selects what [`client`] does.
const PROGRAM: &str = "GAUNTLET_TEST_PROGRAM";

const CLUSTER: &str = "name = \"single\"\ntitle = \"One member\"\n\
    [cluster]\nmembers = 1\nheartbeat = \"10 ms\"\nelection = \"100 ms\"\nclient_proxies = true\n";

/// A fault that comes too late for any command here, and that lasts until the run ends.
const LATE_FAULT: &str = "[[step]]\ndo = \"slow_link\"\nafter = \"40 min\"\ntarget = \"m1\"\nclients = \"only\"\ndelay = \"1 ms\"\n";

/// The program that the other tests run under `gauntlet test`.
#[test]
#[ignore = "gauntlet test runs it"]
fn client() {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        match std::env::var(PROGRAM).unwrap().as_str() {
            "put" => drop(put(&connect(), "a", 0).await.unwrap()),
            "websocket" => request_websocket(),
            "steer" => request_each_fault().await,
            "restore" => write_during_restores().await,
            "fixture" => start_own_etcd().await,
            other => panic!("no program {other}"),
        }
    });
}

/// Asks for a watch over a WebSocket, which gauntlet does not record.
fn request_websocket() {
    use std::io::{Read as _, Write as _};
    let endpoint = std::env::var("ETCD_ENDPOINTS").unwrap();
    let mut stream = std::net::TcpStream::connect(endpoint.trim_start_matches("http://")).unwrap();
    stream
        .write_all(b"GET /v3/watch HTTP/1.1\r\nHost: etcd\r\nUpgrade: websocket\r\n\r\n")
        .unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let _ = stream.read_to_end(&mut Vec::new());
}

fn connect() -> Channel {
    let url = std::env::var("ETCD_ENDPOINTS").unwrap();
    Endpoint::new(url).unwrap().connect_lazy()
}

/// Returns the revision of the write.
async fn put(channel: &Channel, key: &str, lease: i64) -> Result<i64, tonic::Status> {
    let request = PutRequest {
        key: key.into(),
        lease,
        ..PutRequest::default()
    };
    let response = KvClient::new(channel.clone()).put(request).await?;
    Ok(response.into_inner().header.unwrap().revision)
}

async fn exists(key: &str) -> bool {
    let request = RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    };
    let response = KvClient::new(connect()).range(request).await.unwrap();
    response.into_inner().count == 1
}

/// Returns a watch that has been created.
async fn watch(start_revision: i64) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest {
        key: "a".into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut responses = WatchClient::new(connect())
        .watch(requests)
        .await
        .unwrap()
        .into_inner();
    assert!(responses.next().await.unwrap().unwrap().created);
    responses
}

fn try_fault(words: &str) -> Output {
    let mut command = Command::new(GAUNTLET);
    command
        .arg("fault")
        .args(words.split(' '))
        .output()
        .unwrap()
}

/// Returns the members that the fault acted on.
fn fault(words: &str) -> String {
    let output = try_fault(words);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Each fault must be visible as soon as its call returns.
async fn request_each_fault() {
    assert_eq!(fault("kill leader"), "m1\n");
    put(&connect(), "a", 0).await.unwrap_err();
    assert_eq!(try_fault("defragment m1").status.code(), Some(2));
    fault("heal");
    for without_effect in ["restart m1", "resume m1"] {
        assert_eq!(try_fault(without_effect).status.code(), Some(2));
    }

    fault("lose_response within=10min");
    put(&connect(), "lost", 0).await.unwrap_err();
    assert!(exists("lost").await);

    let next = put(&connect(), "b", 0).await.unwrap() + 1;
    let mut open = watch(next).await;
    fault("compact_past_watches");
    open.next().await.unwrap().unwrap_err();
    assert!(
        watch(next)
            .await
            .next()
            .await
            .unwrap()
            .unwrap()
            .compact_revision
            > next
    );
    assert!(!exists("gauntlet/compaction").await);

    let mut open = watch(0).await;
    fault("flap_connections count=1");
    open.next().await.unwrap().unwrap_err();

    fault("blackhole_member for=10min");
    let held = tokio::time::timeout(Duration::from_millis(100), exists("b")).await;
    held.unwrap_err();
    fault("heal");
    assert!(exists("b").await);

    assert_eq!(try_fault("kill m9").status.code(), Some(64));
    let url = std::env::var("GAUNTLET_CONTROL").unwrap();
    let mut forged = Command::new(GAUNTLET);
    forged
        .args(["fault", "kill", "m1"])
        .env("GAUNTLET_CONTROL", format!("{url}0"));
    assert_eq!(forged.output().unwrap().status.code(), Some(64));
    assert!(exists("b").await);

    // On a slow machine a lease may expire before the fault has begun.
    loop {
        let grant = LeaseGrantRequest { ttl: 2, id: 0 };
        let lease = LeaseClient::new(connect())
            .lease_grant(grant)
            .await
            .unwrap();
        let is_attached = put(&connect(), "leased", lease.into_inner().id)
            .await
            .is_ok();
        if is_attached && try_fault("expire_leases").status.success() {
            break;
        }
    }
    assert!(!exists("leased").await);
}

/// Writes without a break, while the cluster is replaced from its snapshot. No acknowledged write may be lost.
async fn write_during_restores() {
    let restores = std::thread::spawn(|| [fault("restore m1"), fault("restore m1")]);
    let channel = connect();
    let mut latest = 0;
    while !restores.is_finished() {
        match put(&channel, "a", 0).await {
            Ok(revision) => assert!(std::mem::replace(&mut latest, revision) < revision),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    restores.join().unwrap();
    assert!(put(&connect(), "a", 0).await.unwrap() > latest);
}

/// Starts `etcd` from `PATH`, waits for its ready line, and leaves it running.
async fn start_own_etcd() {
    let port = failpoints::ports::lease().unwrap();
    let url = format!("http://127.0.0.1:{}", port.port());
    let mut etcd = Command::new("etcd");
    etcd.args(["--listen-client-urls", &url]).current_dir("/");
    #[expect(clippy::zombie_processes, reason = "gauntlet must stop it")]
    let mut etcd = etcd.stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(etcd.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("ready to serve client requests")));
    put(&Endpoint::new(url).unwrap().connect_lazy(), "a", 0)
        .await
        .unwrap();
}

/// `gauntlet test single.toml FLAGS -- sh -c SCRIPT`, in which `"$@"` runs [`client`].
fn test_command(gauntlet: &Gauntlet, steps: &str, flags: &[&str], script: &str) -> Command {
    std::fs::write(
        gauntlet.out.path().join("single.toml"),
        format!("{CLUSTER}{steps}"),
    )
    .unwrap();
    let mut command = gauntlet.command(&["test", "single.toml", "--json"]);
    command.args(flags).args(["--", "sh", "-c", script, "sh"]);
    command.arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "test::client"]);
    command.env(PROGRAM, "put");
    command
}

#[track_caller]
fn result_of(output: &Output, exit: i32) -> Value {
    assert_eq!(output.status.code(), Some(exit), "{output:?}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["exit"], exit);
    result
}

fn latest(gauntlet: &Gauntlet, file: &str) -> String {
    text(&gauntlet.out.path().join("runs/latest").join(file))
}

fn wait_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(120), "timed out");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_short_command_is_repeated_until_it_meets_a_fault() {
    let gauntlet = Gauntlet::new();
    let output = test_command(&gauntlet, LATE_FAULT, &[], "\"$@\"")
        .output()
        .unwrap();
    let result = result_of(&output, 0);
    assert_eq!(result["headline"], "Your command passed under 1 fault.");
    assert_eq!(result["run"]["faults"][0]["action"], "slow_link");
    assert!(result["other_runs"].as_array().unwrap().len() >= 2);
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn a_restore_discards_no_write_of_the_command() {
    let gauntlet = Gauntlet::new();
    let mut command = test_command(&gauntlet, "", &["--store=etcd@3.5.16"], "\"$@\"");
    result_of(&command.env(PROGRAM, "restore").output().unwrap(), 0);
}

#[test]
fn a_pause_of_the_commands_clients_is_recorded_as_having_no_effect() {
    let gauntlet = Gauntlet::new();
    let steps = format!("[[step]]\ndo = \"clients_pause\"\n{LATE_FAULT}");
    let mut command = test_command(&gauntlet, &steps, &[], "\"$@\"");
    result_of(&command.output().unwrap(), 0);
    assert!(latest(&gauntlet, "faults.jsonl").contains("clients cannot be paused"));
}

#[test]
fn the_write_whose_response_is_lost_meets_that_fault() {
    let gauntlet = Gauntlet::new();
    let script = r#""$GAUNTLET" fault lose_response within=10min && ! "$@""#;
    let mut command = test_command(&gauntlet, "", &[], script);
    let output = command
        .env("GAUNTLET", env!("CARGO_BIN_EXE_gauntlet"))
        .output()
        .unwrap();
    let result = result_of(&output, 0);
    assert_eq!(result["run"]["faults"][0]["action"], "lose_response");
}

#[test]
fn a_strict_test_does_not_pass_if_any_run_skipped_a_check() {
    let gauntlet = Gauntlet::new();
    let script = format!(r#"if mkdir first-run; then {PROGRAM}=websocket "$@"; fi; "$@""#);
    let output = test_command(&gauntlet, LATE_FAULT, &["--strict"], &script)
        .output()
        .unwrap();
    let result = result_of(&output, 2);
    assert_eq!(result["outcome"], "checks_skipped");
    assert_eq!(result["run"]["faults"][0]["action"], "slow_link");
    assert_eq!(result["run"]["skipped_checks"], serde_json::json!([]));
    assert!(
        result["limits"].to_string().contains("A client used"),
        "{result}"
    );
    assert_eq!(
        gauntlet.call(&["check", "runs/latest"]).status.code(),
        Some(2)
    );
}

#[test]
fn a_failed_http_client_is_told_that_the_store_has_no_gateway() {
    let gauntlet = Gauntlet::new();
    let mut command = test_command(&gauntlet, LATE_FAULT, &[], r#""$@"; exit 56"#);
    let result = result_of(&command.env(PROGRAM, "websocket").output().unwrap(), 6);
    assert!(
        result["hint"].to_string().contains("lacks the protocol"),
        "{result}"
    );
    assert!(
        result["limits"].to_string().contains("no JSON gateway"),
        "{result}"
    );
}

#[test]
fn nothing_passes_if_no_request_met_a_fault() {
    let gauntlet = Gauntlet::new();
    let output = test_command(&gauntlet, LATE_FAULT, &["--after", "1h"], "\"$@\"")
        .output()
        .unwrap();
    let result = result_of(&output, 2);
    assert_eq!(result["other_runs"].as_array().unwrap().len(), 1);
    let check = gauntlet.call(&["check", "runs/latest"]);
    assert_eq!(check.status.code(), Some(2));
    assert!(gauntlet.call(&["report", "runs/latest"]).status.success());
    let printed = String::from_utf8(check.stdout).unwrap();
    for shown in [
        printed,
        latest(&gauntlet, "report.html"),
        latest(&gauntlet, "junit_gauntlet.xml"),
    ] {
        assert!(shown.contains("No request met a fault.") && !shown.contains("passed test"));
    }
    let verdict: Value = serde_json::from_str(&latest(&gauntlet, "verdict.json")).unwrap();
    assert_eq!(verdict["verdict"], "inconclusive");
}

#[test]
fn requested_faults_take_effect_and_a_failure_leads_every_report() {
    let gauntlet = Gauntlet::new();
    let script = "DB_PASSWORD=opal-42 \"$@\" && exit 9";
    let mut command = test_command(&gauntlet, "", &["--seed", "8", "--values"], script);
    let result = result_of(&command.env(PROGRAM, "steer").output().unwrap(), 6);
    let headline = result["headline"].as_str().unwrap();
    assert!(
        headline.starts_with("Your command failed with exit code 9 under"),
        "{result}"
    );
    let again = "gauntlet test single.toml --store embedded --values --seed 8 -- sh -c 'DB_PASSWORD=*** \"$@\" &&";
    assert!(
        result["again"].as_str().unwrap().starts_with(again),
        "{result}"
    );
    let faults = result["run"]["faults"].as_array().unwrap();
    assert!(
        faults
            .iter()
            .any(|fault| fault["action"] == "lose_response" && fault["requested"] == true)
    );
    for file in [
        "report.html",
        "junit_gauntlet.xml",
        "story.json",
        "verdict.json",
        "witness.txt",
    ] {
        assert!(latest(&gauntlet, file).contains(headline), "{file}");
    }
    for file in std::fs::read_dir(gauntlet.out.path().join("runs/latest")).unwrap() {
        let path = file.unwrap().path();
        let content = std::fs::read(&path).unwrap_or_default();
        assert!(
            !String::from_utf8_lossy(&content).contains("opal-42"),
            "{path:?}"
        );
    }
    assert_eq!(
        gauntlet.call(&["check", "runs/latest"]).status.code(),
        Some(6)
    );
}

#[test]
fn a_command_that_hangs_fails_with_a_report() {
    let gauntlet = Gauntlet::new();
    let output = test_command(&gauntlet, "", &["--timeout", "200ms"], "sleep 600")
        .output()
        .unwrap();
    let result = result_of(&output, 6);
    assert_eq!(result["outcome"], "timed_out");
    assert_eq!(result["waiting_for"][0], "No request had been sent.");
}

#[test]
fn child_processes_of_the_command_exit_with_gauntlet() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let gauntlet = Gauntlet::new();
        let dir = gauntlet.out.path();
        // The subshell has a session of its own, and no parent.
        let script = "trap 'touch cleaned; exit' TERM; \
            (setsid sh -c 'touch started; sleep 600; :' \"$PWD/daemon\" &); sleep 600 & wait";
        let mut command = test_command(&gauntlet, "", &[], script);
        let child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        wait_until(|| dir.join("started").exists());
        let daemon = dir.join("daemon").display().to_string();
        assert!(!processes_naming(&daemon).is_empty());
        kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
        let output = child.wait_with_output().unwrap();
        wait_until(|| processes_naming(&daemon).is_empty());
        if signal == Signal::SIGTERM {
            assert_eq!(result_of(&output, 2)["outcome"], "interrupted");
            assert!(dir.join("cleaned").exists());
        }
    }
}

#[test]
fn a_fixture_finds_etcd_in_path_and_its_result_counts() {
    let gauntlet = Gauntlet::new();
    let mut command = test_command(&gauntlet, "", &["--envtest"], "\"$@\" && exit 9");
    let result = result_of(&command.env(PROGRAM, "fixture").output().unwrap(), 6);
    assert_eq!(result["run"]["end"]["code"], 9);
    assert_eq!(result["run"]["requests"], 1);
    assert_eq!(result["store"], "The embedded store kept its guarantees.");
    let unused = gauntlet.call(&["test", "--envtest", "--time=1s", "--", "true"]);
    assert_eq!(unused.status.code(), Some(4));
}

#[test]
#[ignore = "slow"]
fn each_envtest_call_has_its_own_program_with_all_flags() {
    let gauntlet = Gauntlet::new();
    let install = |flags: &[&str]| {
        let mut command = gauntlet.command(&["test", "--envtest", "--time=9s"]);
        let output = command
            .args(flags)
            .env("XDG_CACHE_HOME", gauntlet.out.path())
            .output()
            .unwrap();
        std::path::PathBuf::from(String::from_utf8(output.stdout).unwrap().trim_end())
    };
    let (strict, plain) = (
        install(&["--seed=3", "--after=90s", "--strict", "--values"]),
        install(&[]),
    );
    assert!(text(&strict).contains("--for 9s --after 1m30s --values --strict --seed 3 --as-etcd"));
    assert!(text(&plain).contains("--for 9s --as-etcd"));
}

#[test]
#[ignore = "slow"]
fn a_failure_on_a_sound_store_is_served_reproduced_and_fixed() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    std::fs::write(dir.join("single.toml"), CLUSTER).unwrap();
    let client = format!(
        "gauntlet fault slow_link m1 clients=only delay=1ms && {PROGRAM}=put '{}' --exact test::client --ignored && test -e fixed",
        std::env::current_exe().unwrap().display()
    );
    std::fs::write(dir.join("client.sh"), client).unwrap();
    let printed = shell(dir, "gauntlet test single.toml -- sh client.sh", 6);
    assert!(printed.contains("kept its guarantees"), "{printed}");
    let list = Server::over(&dir.join("runs")).get("/");
    assert!(list.contains("1 failed test"), "{list}");

    let prove = "gauntlet reproduce runs --out again --expect holds --runs 2 \
        --allow-command 'sh client.sh' --allow-command single.toml";
    shell(dir, prove, 1);
    shell(dir, &format!("touch fixed; {prove}"), 0);
}
