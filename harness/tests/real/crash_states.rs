//! Restarts from crash states.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::builds::{call, embedded_store, wrapper};
use crate::support::{Gauntlet, TestDir, dir_of, processes_naming, text};
use crate::workloads::assert_finds_the_defragmentation_bug;

/// Makes puts right before a defragmentation, while the backend commits rarely. The data that it commits is therefore
/// ahead of the last consistent index, and the states that follow are most of the run's.
pub(crate) const DEFRAGMENTS: &str = r#"
name = "defragments"
title = "A defragmentation right after puts"
step = [
  { do = "puts", count = 1, prefix = "k/" },
  { do = "compact", physical = true },
  { do = "puts", count = 5, prefix = "k/" },
  { do = "defragment", target = "m1" },
  { do = "puts", count = 5, prefix = "k/" },
  { do = "defragment", target = "m1" },
]
[cluster]
members = 1
flags = ["--backend-batch-interval=60s"]
[traffic]
profile = "writes"
time = "200 ms"
clients = 1
rate = 10
request_timeout = "30 s"
"#;

/// Holds every WAL write, so that an only member which responds before its sync has ample time to do so.
const HELD_WAL: &str = r#"
name = "held-wal"
title = "Puts while WAL writes are held"
step = [
  { do = "arm", target = "m1", fault = "slow WAL", call = "write", path = "*.wal", times = 0, act = "hold", for = "500 ms" },
  { do = "puts", count = 5, prefix = "k/" },
]
cluster = { members = 1, env = ["GOMAXPROCS=8"] }
traffic = { profile = "writes", time = "200 ms", clients = 1, rate = 5, request_timeout = "30 s" }
"#;

fn recovers(run: &Value) -> Value {
    recovers_in(&dir_of(run))
}

fn recovers_in(dir: &Path) -> Value {
    let verdict = serde_json::to_value(runner::judging::read_verdict(dir).unwrap()).unwrap();
    let mut checks = verdict["checks"].as_array().unwrap().iter();
    checks
        .find(|check| check["guarantee"] == "recovers")
        .unwrap()
        .clone()
}

fn with_scenario() -> Gauntlet {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("defragments.toml"), DEFRAGMENTS).unwrap();
    gauntlet
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn the_planted_defragmentation_bug_is_found_without_a_crash_and_reproduced_from_its_state() {
    let gauntlet = with_scenario();
    let (runs, code) = gauntlet.run(&["defragments.toml", "--crash-states=60", "--bug=14685"]);
    let (check, dir) = (recovers(&runs[0]), dir_of(&runs[0]));
    assert_eq!(
        (code, &check["verdict"]),
        (1, &"violated".into()),
        "{check}"
    );
    assert_eq!(check["findings"][0]["issue"], "etcd #14685", "{check}");
    assert!(!text(&dir.join("faults.jsonl")).contains("kill"));
    let title = check["findings"][0]["title"].as_str().unwrap();
    let (crash, _) = title.split_once(" would leave").unwrap();
    let label = crash.replace("a kill", "kill of m1");
    assert!(
        text(&dir.join("report.html")).contains(&format!(">{label}</b>")),
        "the picture lacks {label}"
    );

    let (code, printed) = call(
        &gauntlet,
        &format!("reproduce {} --attempts=1", dir.display()),
    );
    assert_eq!(code, 0, "{printed}");
    let report = text(&gauntlet.out.path().join("runs/latest/report.html"));
    assert!(report.contains("The kept crash state"), "{printed}");
    let again = gauntlet.out.path().join("runs/latest");
    assert_eq!(
        text(&again.join("faults.jsonl")),
        text(&dir.join("faults.jsonl"))
    );
    assert!(!again.join("members/m1/log").exists(), "the workload ran");
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn a_sound_store_recovers_from_its_states() {
    let gauntlet = with_scenario();
    // The store chooses the IDs of these leases.
    let with_leases = DEFRAGMENTS.replace(
        "step = [",
        r#"step = [{ do = "lease_churn", count = 2, prefix = "k/" },"#,
    );
    std::fs::write(gauntlet.out.path().join("leases.toml"), with_leases).unwrap();
    let (runs, code) = gauntlet.run(&["leases.toml", "--crash-states=30"]);
    let check = recovers(&runs[0]);
    assert_eq!((code, &check["verdict"]), (0, &"holds".into()), "{check}");
    assert!(!dir_of(&runs[0]).join("crash-state.tar.gz").exists());
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn a_member_that_cannot_start_on_an_intact_copy_is_not_blamed() {
    let gauntlet = with_scenario();
    let body = format!(
        "case $* in *gauntlet-states-*) exit 1 ;; esac\n{}",
        embedded_store()
    );
    wrapper(&gauntlet, "3.5.16", "--none", &body);
    let (runs, code) = gauntlet.run(&[
        "defragments.toml",
        "--crash-states=5",
        "--store=cmd:./etcd {etcd_flags}",
    ]);
    let check = recovers(&runs[0]).to_string();
    assert!(
        code == 2 && check.contains("even from an intact directory"),
        "{code} {check}"
    );
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn a_write_by_another_process_makes_the_run_inconclusive() {
    let gauntlet = with_scenario();
    // The test writes into the data directory once the member has named it.
    let body = format!(
        "for flag; do case $flag in --data-dir=*) echo \"${{flag#*=}}\" > '{0}/dir'; read _ < '{0}/go' ;; esac; done\n{1}",
        gauntlet.out.path().display(),
        embedded_store()
    );
    wrapper(&gauntlet, "3.5.16", "--none", &body);
    let pipes = ["dir", "go"].map(|name| gauntlet.out.path().join(name));
    for pipe in &pipes {
        nix::unistd::mkfifo(pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    }
    std::thread::spawn(move || {
        let data = PathBuf::from(text(&pipes[0]).trim_end());
        std::fs::write(data.join("unseen"), "data").unwrap();
        std::fs::write(&pipes[1], "\n").unwrap();
    });
    let store = "cmd:./etcd --name={name} --data-dir={data_dir} --listen-client-urls={client_url} --advertise-client-urls={client_url} \
                 --listen-peer-urls={peer_url} --initial-advertise-peer-urls={peer_url} --initial-cluster={initial_cluster}";
    let (runs, code) = gauntlet.run(&[
        "steady",
        "--members=1",
        "--time=200ms",
        "--crash-states=5",
        "--store",
        store,
    ]);
    let check = recovers(&runs[0]).to_string();
    assert!(
        code == 2 && check.contains("unseen has changes that no recorded call made"),
        "{code} {check}"
    );
}

/// Asserts that a scenario finds #14370 in etcd 3.5.4, and nothing in 3.7.5. Returns the directory of the first run.
fn find_early_acknowledgement(gauntlet: &Gauntlet, scenario: &str, states: &str) -> PathBuf {
    let (faulty, _) = gauntlet.run(&[scenario, states, "--store=etcd@3.5.4"]);
    let check = recovers(&faulty[0]);
    assert!(check.to_string().contains("etcd #14370"), "{check}");

    let (fixed, _) = gauntlet.run(&[scenario, states, "--store=etcd@3.7.5"]);
    let check = recovers(&fixed[0]);
    assert_eq!(check["verdict"], "holds", "{check}");
    dir_of(&faulty[0])
}

#[test]
#[ignore = "needs etcd releases"]
fn an_only_member_that_responds_before_its_sync_is_found_and_its_fix_passes() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("held-wal.toml"), HELD_WAL).unwrap();
    // Without a defragmentation, the early acknowledgement is this release's only bad state.
    let dir = find_early_acknowledgement(&gauntlet, "held-wal.toml", "--crash-states=10");
    assert_script_prints_wrong_value(&dir, "3.5.4", "lastindex: ");

    if testkit::is_thorough() {
        find_early_acknowledgement(&gauntlet, "states-alone-busy", "--crash-states=20");
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn a_wrapper_that_fixes_a_port_passes_and_one_that_moves_the_wal_is_inconclusive() {
    let port = failpoints::ports::lease().unwrap();
    let metrics = format!("--listen-metrics-urls=http://127.0.0.1:{}", port.port());
    for (flag, expected) in [(metrics.as_str(), 0), ("--wal-dir=data/other", 2)] {
        let gauntlet = with_scenario();
        call(&gauntlet, "etcd install 3.7.5");
        let (_, etcd) = call(&gauntlet, "etcd path 3.7.5");
        wrapper(
            &gauntlet,
            "3.7.5",
            "--none",
            &format!("exec '{}' {flag} \"$@\"", etcd.trim_end()),
        );
        let (runs, code) =
            gauntlet.run(&["defragments.toml", "--crash-states=20", "--store=./etcd"]);
        assert_eq!(code, expected, "{}", recovers(&runs[0]));
    }
}

/// The text of the element whose start tag contains `marker`.
fn element_text(report: &str, marker: &str) -> String {
    let (_, rest) = report.split_once(marker).unwrap();
    let escaped = rest.split(['>', '<']).nth(1).unwrap();
    [
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ]
    .iter()
    .fold(escaped.into(), |text: String, (entity, letter)| {
        text.replace(entity, letter)
    })
}

/// Runs a report's commands without gauntlet. Returns the wrong and the right value that they announce after `label`.
fn assert_script_prints_wrong_value(dir: &Path, release: &str, label: &str) -> [String; 2] {
    let gauntlet = Gauntlet::new();
    let binary = |release: &str| {
        call(&gauntlet, &format!("etcd install {release}"));
        let (_, path) = call(&gauntlet, &format!("etcd path {release}"));
        PathBuf::from(path.trim_end())
    };
    let report = text(&dir.join("report.html"));
    let script = element_text(&report, "id=\"kept-state\"");
    let [wrong, right] = ["Wrong", "Right"].map(|side| {
        let prefix = format!("# {side}: {label}");
        let value = script.lines().find_map(|line| line.strip_prefix(&prefix));
        value.expect(&script).to_owned()
    });

    // The link's name identifies the script's process.
    let scratch = TestDir::new();
    let etcd = scratch.path().join("etcd");
    std::os::unix::fs::symlink(binary(release), &etcd).unwrap();
    std::os::unix::fs::symlink(binary("3.5.16").with_file_name("etcdctl"), dir.join("ctl"))
        .unwrap();
    let output = Command::new("sh")
        .args(["-c", &script])
        .current_dir(dir)
        .env("ETCD", &etcd)
        .env("ETCDCTL", "./ctl")
        .env("TMPDIR", scratch.path())
        .env("ETCD_WAL_DIR", scratch.path().join("the user's own"))
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        format!("{label}{wrong}\n"),
        "{output:?}"
    );
    assert!(processes_naming(etcd.to_str().unwrap()).is_empty());
    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 1);
    [wrong, right]
}

#[test]
#[ignore = "needs etcd releases"]
fn the_defragmentation_bug_of_a_release_is_found_and_shown_without_gauntlet() {
    let gauntlet = Gauntlet::new();
    assert_finds_the_defragmentation_bug(&gauntlet, "--store=etcd@3.5.5 --crash-states=10", 5);
    let dir = gauntlet.out.path().join("runs/latest");
    let [wrong, right] = assert_script_prints_wrong_value(&dir, "3.5.5", "\"Revision\" : ");
    let finding = recovers_in(&dir)["findings"][0].to_string();
    assert!(
        finding.contains(&format!("revision {wrong}, and the cluster had {right}.")),
        "{finding}"
    );
}
