//! Faults are verified by their effect, and members are not blamed for the machine. The store is the embedded one,
//! behind wrapper scripts that misbehave in one way each.

use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Gauntlet, dir_of, processes_naming, text};

/// Defines `store`, which runs the embedded store. A script may first change the variables.
const PRELUDE: &str = r#"
name=$1 data=$2 client=$3 peer=$4 advertised=$5 cluster=$6 state=$7
store() {
  $launcher "$GAUNTLET" store --name "$name" --data-dir "$data" --listen-client-urls "$client" \
    --advertise-client-urls "$client" --listen-peer-urls "$peer" --initial-advertise-peer-urls "$advertised" \
    --initial-cluster "$cluster" --initial-cluster-state "$state" --heartbeat-interval 50 --election-timeout 500
}
"#;

/// Runs the store in a session of its own, as a container runtime would.
const DETACHED: &str =
    "launcher=setsid\n[ -e started ] || { : > started; store & }\nexec sleep 600";

/// Runs the store as a child of the script.
const CHILD: &str = "store";

/// Members exchange their real peer URLs through files, and so bypass the proxies.
const DIRECT_PEERS: &str = r#"
echo "$name=$peer" > url.new && mv url.new url
until [ -e ../m1/url ] && [ -e ../m2/url ] && [ -e ../m3/url ]; do sleep 0.1; done
advertised=$peer cluster=$(cat ../m?/url | paste -sd,)
launcher=exec
store"#;

struct WrappedStore {
    gauntlet: Gauntlet,
    spec: String,
}

struct RunResult {
    code: i32,
    dir: PathBuf,
}

impl WrappedStore {
    fn new(script: &str) -> Self {
        let gauntlet = Gauntlet::new();
        let path = gauntlet.out.path().join("member.sh");
        let binary = env!("CARGO_BIN_EXE_gauntlet");
        std::fs::write(&path, format!("GAUNTLET='{binary}'{PRELUDE}{script}\n")).unwrap();
        let spec = format!(
            "cmd:/bin/sh {} {{name}} {{data_dir}} {{client_url}} {{peer_url}} {{advertised_peer_url}} \
             {{initial_cluster}} {{initial_cluster_state}}",
            path.display()
        );
        Self { gauntlet, spec }
    }

    /// Runs a scenario with these lines in `[cluster]`, and these steps as inline tables.
    fn run(&self, cluster: &str, steps: &str) -> RunResult {
        let scenario = format!(
            "name = \"s\"\ntitle = \"S\"\nstep = [{steps}]\n[cluster]\nheartbeat = \"50 ms\"\n\
             election = \"500 ms\"\n{cluster}\n[traffic]\nprofile = \"writes\"\ntime = \"1 s\"\nclients = 1\nrate = 20\n"
        );
        std::fs::write(self.gauntlet.out.path().join("s.toml"), scenario).unwrap();
        let args = ["./s.toml", "--store", &self.spec, "--seed", "1"];
        let (lines, code) = self.gauntlet.run(&args);
        let dir = dir_of(&lines[0]);
        RunResult { code, dir }
    }
}

impl Drop for WrappedStore {
    /// Kills the detached stores, whose data directories are in this test's own directory.
    fn drop(&mut self) {
        let dir = self.gauntlet.out.path().file_name().unwrap();
        for pid in processes_naming(&format!("/{}/runs/", dir.display())) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }
}

impl RunResult {
    /// Asserts the exit code, and that a file of the run directory contains each of these texts.
    #[track_caller]
    fn expect(&self, code: i32, file: &str, texts: &[&str]) {
        let content = text(&self.dir.join(file));
        assert_eq!(self.code, code, "{}", text(&self.dir.join("witness.txt")));
        for expected in texts {
            assert!(content.contains(expected), "no {expected:?} in {content}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn signals_that_do_not_reach_the_store_are_inconclusive() {
    for (step, reason) in [
        (r#"{ do = "pause", target = "m1" }"#, "SIGSTOP"),
        (r#"{ do = "kill", target = "m1" }"#, "SIGKILL"),
        (r#"{ do = "rolling_restart", target = "all" }"#, "SIGTERM"),
        (r#"{ do = "power_cycle" }"#, "SIGKILL"),
    ] {
        let reason = format!("m1 still responds after {reason}");
        let store = WrappedStore::new(DETACHED);
        store
            .run("members = 1", step)
            .expect(2, "verdict.json", &[&reason]);
    }
}

#[test]
fn faults_reach_a_store_that_is_a_child_of_its_wrapper() {
    let steps = r#"{ do = "slow_link", target = "leader", delay = "5 ms" },
        { do = "puts", count = 1, prefix = "p/" }, { do = "heal_network", target = "all" },
        { do = "pause", target = "m2" }, { do = "resume", target = "m2" },
        { do = "kill", target = "m3" }, { do = "restart", target = "m3" }"#;
    let store = WrappedStore::new(CHILD);
    let run = store.run("peer_proxies = true", steps);
    run.expect(0, "faults.jsonl", &["bytes slowed"]);
    run.expect(0, "story.json", &["\"faults\": 3"]);
}

#[test]
fn network_faults_on_bypassed_proxies_are_inconclusive() {
    let steps = r#"{ do = "drop_connections", target = "m3", phase = "setup" },
        { do = "cut", target = "m1" }, { do = "slow_link", target = "m2", delay = "5 ms" }"#;
    let store = WrappedStore::new(DIRECT_PEERS);
    let reasons = [
        "step 1 (drop_connections) had no effect",
        "2 steps of the plan failed",
        "has passed through the proxies",
    ];
    store
        .run("peer_proxies = true", steps)
        .expect(2, "verdict.json", &reasons);
}

#[test]
#[ignore = "needs root and /dev/fuse"]
fn disk_faults_on_an_unused_disk_are_inconclusive() {
    for step in [
        r#"{ do = "disk_fault", target = "m1", fault = "f", kind = "eio", optional = true }"#,
        r#"{ do = "power_loss", target = "m1" }"#,
    ] {
        let store = WrappedStore::new("echo $$ > \"$data/pid\"\ndata=$PWD/elsewhere\nstore");
        let reasons = [
            "a step of the plan failed",
            "m1 does not write to its simulated disk",
        ];
        store
            .run("members = 1\ndisk = true", step)
            .expect(2, "verdict.json", &reasons);
    }
}

#[test]
fn a_fault_on_a_removed_member_that_has_exited_is_inconclusive() {
    let steps = r#"{ do = "move_leader", target = "m2" }, { do = "member_remove", target = "leader", when = { leads = "m2" } },
        { do = "restart", target = "m2" }, { do = "cut", target = "m2" }"#;
    let store = WrappedStore::new(CHILD);
    store.run("peer_proxies = true", steps).expect(
        2,
        "verdict.json",
        &["m2 is not a member of the cluster"],
    );
}

#[test]
fn a_failpoint_must_be_hit() {
    let mut store = WrappedStore::new("");
    store.spec = "embedded".into();
    let step = |failpoint| {
        format!(
            r#"{{ do = "gofail", target = "m1", failpoint = "{failpoint}", terms = "sleep(1)" }},
               {{ do = "puts", count = 20, prefix = "p/" }}"#
        )
    };
    let run = store.run("members = 1", &step("defragBeforeCopy"));
    run.expect(2, "verdict.json", &["was never hit"]);
    let run = store.run("members = 1", &step("raftBeforeSave"));
    run.expect(0, "faults.jsonl", &["raftBeforeSave: hit"]);
}

#[test]
#[ignore = "slow"]
fn a_member_that_ignores_sigterm_is_reported() {
    let steps = r#"{ do = "terminate", target = "m1" }, { do = "restart", target = "m1" }"#;
    let store = WrappedStore::new("trap '' TERM\nstore\nexec sleep 600");
    let reasons = ["m1 did not exit within", "of SIGTERM, and was killed"];
    store
        .run("members = 1", steps)
        .expect(2, "verdict.json", &reasons);
}

#[test]
fn a_paused_member_handles_sigterm() {
    let steps = r#"{ do = "pause", target = "m1" }, { do = "terminate", target = "m1" },
        { do = "restart", target = "m1" }"#;
    let store = WrappedStore::new("launcher=exec\nstore");
    store.run("members = 1", steps).expect(
        0,
        "members/m1/log",
        &["received signal; shutting down"],
    );
}

#[test]
#[ignore = "slow"]
fn a_removed_member_that_stays_is_a_violation_unless_it_is_paused() {
    let store = WrappedStore::new("store\nexec sleep 600");
    let run = store.run("", r#"{ do = "member_remove", target = "leader" }"#);
    run.expect(1, "verdict.json", &["\"no-exit\"", "did not exit within"]);

    let steps = r#"{ do = "pause", target = "follower", as = "x" }, { do = "member_remove", target = "x" }"#;
    let stated = "did not exit after its removal and was killed: it was paused";
    store.run("", steps).expect(0, "verdict.json", &[stated]);
}

/// A script whose member runs once, and then fails like this at each start.
fn failing_restart(failure: &str) -> WrappedStore {
    WrappedStore::new(&format!(
        "[ -e started ] && {{ {failure}; }}\n: > started\nlauncher=exec\nstore"
    ))
}

const DISK_FULL: &str =
    r#"echo '{"level":"fatal","msg":"cannot write","error":"no space left on device"}'; exit 1"#;

#[test]
#[ignore = "slow"]
fn a_crash_that_the_machine_caused_is_inconclusive() {
    let steps =
        r#"{ do = "kill", target = "m1", after = "500 ms" }, { do = "restart", target = "m1" }"#;
    for (failure, code, reason) in [
        (DISK_FULL, 2, "disk was full for m1"),
        ("kill -KILL $$", 2, "OOM killer"),
        (
            "echo 'runtime/cgo: pthread_create failed'; seq 100; exit 2",
            2,
            "create a thread",
        ),
        ("echo 'panic: corrupt WAL'; exit 2", 1, "corrupt WAL"),
    ] {
        let store = failing_restart(failure);
        let run = store.run("members = 1", steps);
        run.expect(code, "story.json", &[reason]);
        let checked = store.gauntlet.call(&["check", "runs/latest"]);
        assert_eq!(checked.status.code(), Some(code), "{failure}");
    }
}

#[test]
fn a_hunt_does_not_report_a_full_disk_as_a_bug() {
    let store = failing_restart(DISK_FULL);
    let requests = r#"{"members":1,"clients":1}
{"call":"KV/Put","request":{"key":"eA=="}}
{"call":"restart"}
"#;
    std::fs::write(store.gauntlet.out.path().join("r.jsonl"), requests).unwrap();
    let args = ["hunt", "--replay", "r.jsonl", "--store", &store.spec];
    let output = store.gauntlet.call(&args);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(70), "{stderr}");
    assert!(stderr.contains("disk was full for m1"), "{stderr}");
}

#[test]
#[ignore = "needs etcd 3.6.17, root and /dev/fuse"]
fn a_removed_etcd_member_on_a_stuck_disk_is_a_known_bug() {
    let mut store = WrappedStore::new("");
    store.spec = "etcd@3.6.17".into();
    let steps = r#"{ do = "disk_fault", target = "follower", as = "x", fault = "f", kind = "slow_fsync", for = "25 s" },
        { do = "member_remove", target = "x", when = { hit = "f" } }"#;
    let cluster = "disk = true\nflags = [\"--strict-reconfig-check=false\"]";
    store
        .run(cluster, steps)
        .expect(5, "story.json", &["did not exit within", "#14338"]);
}

#[test]
#[ignore = "slow"]
fn steps_that_change_nothing_are_inconclusive() {
    let steps = r#"{ do = "pause", target = "follower", as = "x" }, { do = "resume", target = "all but x" },
        { do = "resume", target = "all" },
        { do = "cut", target = "x" }, { do = "heal_network", target = "all but x" },
        { do = "heal_network", target = "all" },
        { do = "kill", target = "x", background = true }, { do = "drop_connections", target = "x" },
        { do = "restart", target = "leader" }, { do = "restart", target = "all" },
        { do = "clients_pause" }, { do = "clients_pause" }, { do = "clients_resume" }"#;
    let reasons = [
        "is not paused",
        "is down",
        "is not the target of an active network fault",
        "is still running, so the step had no effect; to act on the member of an earlier step, add `as = ",
        "clients are already paused",
    ];
    let store = WrappedStore::new("launcher=exec\nstore");
    let run = store.run("peer_proxies = true", steps);
    run.expect(2, "faults.jsonl", &reasons);
    let faults = text(&run.dir.join("faults.jsonl"));
    assert_eq!(
        faults.matches("had no effect").count(),
        reasons.len(),
        "{faults}"
    );
}
