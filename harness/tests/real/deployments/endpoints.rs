//! `run --endpoints` on a store that holds data and has another writer.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use checker::history::{Bytes, PutRequest, RangeRequest, Request, Response};
use client::rpc::{Endpoint, Session};
use failpoints::fixture::{MemberConfig, MemberProcess};
use failpoints::ports::lease;

use super::{GAUNTLET, results};
use crate::support::Gauntlet;

/// A member of the embedded store that the test runs itself.
struct RunningStore {
    _process: MemberProcess,
    config: MemberConfig,
}

impl RunningStore {
    fn start(gauntlet: &Gauntlet, flags: &[&str]) -> Self {
        let (config, dir) = (MemberConfig::new("default"), gauntlet.out.path());
        let mut command = Command::new(GAUNTLET);
        command
            .arg("store")
            .args(config.flags(&dir.join("data")))
            .args(flags);
        Self {
            _process: MemberProcess::spawn(&mut command, dir.join("store.log")),
            config,
        }
    }

    /// Repeats a request until it succeeds.
    fn send(&self, request: &Request) -> Response {
        let address = format!("127.0.0.1:{}", self.config.client.port());
        runner::system::runtime(1).unwrap().block_on(async {
            let mut session = Session::new(&Endpoint { address, tls: None }).unwrap();
            for _ in 0..1200 {
                if let Some(response) = session
                    .call(request, Duration::from_secs(30))
                    .await
                    .response()
                {
                    return response.clone();
                }
                std::thread::sleep(Duration::from_millis(50));
            }
            panic!("{request:?} keeps failing")
        })
    }

    fn put(&self, key: &str, lease: i64) {
        self.send(&Request::Put(PutRequest {
            key: key.into(),
            value: "theirs".into(),
            lease,
            ..PutRequest::default()
        }));
    }

    /// The keys at a revision, each with its version.
    fn keys(&self, revision: i64) -> Vec<(String, i64)> {
        let Response::Range(all) = self.send(&Request::Range(RangeRequest {
            key: Bytes::from([0]),
            range_end: Bytes::from([0]),
            revision,
            ..RangeRequest::default()
        })) else {
            panic!("not a range response")
        };
        Vec::from_iter(all.kvs.iter().map(|kv| (kv.key.to_string(), kv.version)))
    }
}

#[test]
#[ignore = "slow"]
fn runs_hold_beside_another_writer_and_leave_nothing_behind() {
    let gauntlet = Gauntlet::new();
    let store = RunningStore::start(&gauntlet, &[]);
    // The harness uses this key and this lease ID too.
    store.put("gauntlet/last", 0);
    store.send(&Request::LeaseGrant { id: 1, ttl: 3600 });
    store.put("leased", 1);
    let before = store.keys(0);

    let (url, is_over) = (store.config.client.url(), AtomicBool::new(false));
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                store.put("other", 0);
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let args = [
            "run",
            "steady",
            "random-kills",
            "--runs=2",
            "--time=1500ms",
            "--write-budget=16MiB",
            "--endpoints",
            &url,
        ];
        let weight = "--set=traffic.profile.weights.lease_revoke_any=3";
        let runs = std::panic::catch_unwind(|| {
            results(
                gauntlet
                    .command(&args)
                    .args(["--json", weight])
                    .env("GAUNTLET_SEGMENT_SIZE", "50KiB"),
            )
        });
        is_over.store(true, Ordering::Relaxed);
        runs
    });
    let runs = output.unwrap();
    let verdicts = Vec::from_iter(runs.iter().map(|run| &run["verdict"]));
    assert_eq!(verdicts, ["holds", "holds", "skipped"], "{runs:#?}");

    let mut after = store.keys(0);
    assert_eq!(after.pop().unwrap().0, "other");
    assert_eq!(after, before);
    assert_eq!(store.keys(2).len(), 1, "nothing was compacted");
    let leases = store.send(&Request::LeaseList);
    assert!(
        matches!(&leases, Response::Leases { leases, .. } if leases == &["1"]),
        "{leases:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_run_stops_within_its_budget_and_at_an_alarm() {
    let gauntlet = Gauntlet::new();
    // This store does not report its quota.
    let store = RunningStore::start(&gauntlet, &["--quota-backend-bytes=6000000"]);
    store.put("other", 0);
    let endpoints = format!("--endpoints={}", store.config.client.url());
    let args = [
        "run",
        "steady",
        "--runs=2",
        // A longer run would slow down to fit its budget.
        "--time=29s",
        "--set=traffic.value_bytes=30000",
        &endpoints,
    ];
    let runs = results(
        gauntlet
            .command(&args)
            .args(["--json", "--write-budget=500KiB"]),
    );
    let verdicts = Vec::from_iter(runs.iter().map(|run| &run["verdict"]));
    assert_eq!(verdicts, ["inconclusive", "skipped"], "{runs:#?}");
    store.put("other", 0);

    // The first command causes the alarm, and the second finds it.
    for code in [2, 64] {
        let output = gauntlet.call(&[&args[..], &["--write-budget=1GiB"]].concat());
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{message}");
        assert_eq!(message.matches("alarm disarm").count(), 1, "{message}");
        assert_eq!(store.keys(0), [("other".to_owned(), 2)]);
    }
}

#[test]
fn a_mistake_is_rejected_before_anything_is_written() {
    let (gauntlet, port) = (Gauntlet::new(), lease().unwrap());
    let endpoints = format!("--endpoints={}", port.url());
    for (args, expected) in [
        (&[endpoints.as_str()][..], "refused"),
        (&[&endpoints, "--store=embedded"], "cannot be used with"),
        (
            &[&endpoints, "--allow-cluster-wide=auth"],
            "allowed: compact",
        ),
        (&["--user=root:x"], "need --endpoints"),
    ] {
        let output = gauntlet.call(&[&["run", "steady"], args].concat());
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{message}");
        assert!(message.contains(expected), "{message}");
    }
}
