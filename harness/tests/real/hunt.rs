//! `gauntlet hunt`: finding, shrinking and replaying bugs, and the report of each finding.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::{Gauntlet, consecutive_ports, text};

/// Runs gauntlet with these space-separated arguments. Returns the exit code and all output.
fn call(gauntlet: &Gauntlet, words: &str) -> (i32, String) {
    let output = gauntlet.call(&Vec::from_iter(words.split(' ')));
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap(), printed)
}

/// Hunts until a finding satisfies `wanted`, then kills the hunt. Returns the finding's directory.
fn hunt_until(gauntlet: &Gauntlet, words: &str, wanted: impl Fn(&Value) -> bool) -> PathBuf {
    let mut command = gauntlet.command(&Vec::from_iter(words.split(' ')));
    let mut hunt = command.stdout(Stdio::null()).spawn().unwrap();
    let is_wanted = |dir: &PathBuf| {
        let find = std::fs::read(dir.join("find.json"));
        find.is_ok_and(|find| wanted(&serde_json::from_slice(&find).unwrap()))
            && dir.join("run/report.html").exists()
    };
    let began = Instant::now();
    let found = loop {
        let is_over =
            hunt.try_wait().unwrap().is_some() || began.elapsed() > Duration::from_secs(300);
        let finds = std::fs::read_dir(gauntlet.out.path().join("hunt/finds"));
        let found = finds
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .find(is_wanted);
        if found.is_some() || is_over {
            break found;
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    hunt.kill().unwrap();
    hunt.wait().unwrap();
    found.unwrap_or_else(|| panic!("{}", call(gauntlet, "hunt --list").1))
}

fn write(gauntlet: &Gauntlet, file: &str, lines: &[Value]) {
    let path = gauntlet.out.path().join(file);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(
        path,
        String::from_iter(lines.iter().map(|line| format!("{line}\n"))),
    )
    .unwrap();
}

/// A minimal `find.json`, which makes the next hunt replay the requests stored next to it.
pub(crate) fn earlier_find() -> Value {
    let sign = json!({"by": "", "call": "", "what": "", "says": "", "site": ""});
    json!({"name": "old", "sign": sign, "title": "", "explanation": [], "ends_again": false, "times": 1, "tried": []})
}

/// Stores a finding in `dir` whose replay reproduces #22209, a known bug of etcd 3.7.
pub(crate) fn store_known_finding(dir: &Path) {
    let lines = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "KV/Put", "request": {"key": "Yg=="}}),
        json!({"call": "Lease/LeaseGrant", "request": {"ID": "9", "TTL": "300"}}),
        json!({"call": "KV/Put", "request": {"key": "Yw==", "lease": "9"}}),
        json!({"call": "KV/Range", "request": {"key": "Yw==", "keysOnly": true}}),
    ];
    let requests = lines.map(|line| format!("{line}\n")).concat();
    std::fs::create_dir_all(dir).unwrap();
    std::fs::write(dir.join("requests.jsonl"), requests).unwrap();
    std::fs::write(dir.join("find.json"), earlier_find().to_string()).unwrap();
}

/// Runs script `number` of a finding's README against this release, and returns its output.
fn script_prints(gauntlet: &Gauntlet, find: &Path, number: usize, version: &str) -> String {
    let page = text(&find.join("README.md"));
    let script = page.split("```").nth(1 + 2 * number).unwrap();
    let etcd = PathBuf::from(call(gauntlet, &format!("etcd path {version}")).1.trim());
    let path = format!(
        "{}:{}",
        etcd.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let ports = consecutive_ports();
    let mut bash = Command::new("bash");
    bash.env("PATH", path)
        .env("PORT", ports[0].port().to_string())
        .env("TMPDIR", gauntlet.out.path())
        .args(["-c", script.trim_start_matches("sh")]);
    String::from_utf8(bash.output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "needs processor time: shrinking has a time limit"]
fn planted_bug_is_found_shrunk_and_replayed() {
    let gauntlet = Gauntlet::new();
    let hunt = "hunt --store embedded --bug hash-skips --by requests --for 4m --jobs 1 --seed 1";
    let is_it =
        |find: &Value| find["known"].is_null() && find["sign"]["call"] == "Maintenance/HashKV";
    let first = hunt_until(&gauntlet, hunt, is_it);
    // The first hunt was killed before it shrank the finding, so this one resumes shrinking.
    let find = hunt_until(&gauntlet, hunt, |find| {
        is_it(find) && find["tried"][0]["shown"].as_u64() > Some(0)
    });
    assert_eq!(find, first);
    assert!(text(&find.join("README.md")).contains("maintenance/hashkv"));
    let requests = find.join("requests.jsonl");
    // Down from 400. A busy machine has no time to shrink it further.
    assert!(text(&requests).lines().count() < 100, "it is not shrunk");
    let replay = format!("hunt --store embedded --replay {}", requests.display());
    for (words, exit) in [
        (hunt.replace("4m", "0s"), 1),
        ("hunt --list".into(), 1),
        (format!("{replay} --bug hash-skips"), 1),
        (replay, 0),
        (format!("reproduce {}/run", find.display()), 0),
        // The finding does not apply to another build, and a hunt that runs no session does not
        // pass.
        ("hunt --store embedded --for 0s".into(), 4),
    ] {
        let (code, printed) = call(&gauntlet, &words);
        assert_eq!(code, exit, "{words}\n{}{printed}", text(&requests));
    }
}

#[test]
#[ignore = "slow"]
fn a_hunt_that_is_stopped_early_is_inconclusive() {
    let gauntlet = Gauntlet::new();
    let hunt = "hunt --store embedded --by requests --jobs 1 --seed 5 --allow-known --for";
    let mut command = gauntlet.command(&Vec::from_iter(hunt.split(' ').chain(["3h"])));
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    let tested = || {
        let progress = std::fs::read(gauntlet.out.path().join("hunt/hunt.json")).ok()?;
        serde_json::from_slice::<Value>(&progress).ok()?["tested"].as_u64()
    };
    let began = Instant::now();
    while tested() < Some(1) && began.elapsed() < Duration::from_secs(120) {
        std::thread::sleep(Duration::from_millis(50));
    }
    let pid = nix::unistd::Pid::from_raw(child.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{printed}");
    assert!(printed.contains("SIGTERM: stopped after"), "{printed}");
    assert!(printed.contains(" of 3h"), "{printed}");
    assert!(!printed.contains("was found"), "{printed}");

    // A shorter limit that is already used up still hunts.
    let before = tested();
    let (code, printed) = call(&gauntlet, &format!("{hunt} 200ms"));
    assert_eq!(code, 0, "{printed}");
    assert!(printed.contains("Covered in "), "{printed}");
    assert!(tested() > before, "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn known_bugs_are_allowed_and_shrunk_only_on_request() {
    let gauntlet = Gauntlet::new();
    store_known_finding(&gauntlet.out.path().join("hunt/finds/old"));
    let hunt = "hunt --store etcd@3.7.4 --for 1s --jobs 1 --by requests --seed 1";
    for (flag, exit) in [("", 5), (" --allow-known", 0)] {
        let (code, printed) = call(&gauntlet, &format!("{hunt}{flag}"));
        assert_eq!(code, exit, "{printed}");
        assert!(printed.contains("#22209"), "{printed}");
    }
    let (_, listed) = call(&gauntlet, "hunt --list");
    assert!(listed.contains("not shrunk"), "{listed}");
}

#[test]
fn equal_responses_from_two_stores_are_no_finding() {
    let gauntlet = Gauntlet::new();
    let puts = ["YQ==", "Yg=="].map(|key| json!({"requestPut": {"key": key}}));
    let lines = [
        json!({"members": 1, "clients": 1, "twin": {"store": "embedded"}}),
        json!({"call": "KV/Txn", "request": {"success": puts}}),
    ];
    write(&gauntlet, "r.jsonl", &lines);
    let replay = "hunt --replay r.jsonl --store embedded";
    let (code, printed) = call(&gauntlet, replay);
    assert_eq!(code, 0, "{printed}");
}

/// etcd #22209, after a put whose `prev_kv` could have returned the same key.
#[test]
#[ignore = "needs etcd releases"]
fn earlier_finding_is_replayed_and_its_readme_script_reproduces_it() {
    let gauntlet = Gauntlet::new();
    let operations = json!([
        {"requestPut": {"key": "YQ==", "lease": "7", "prevKv": true}},
        {"requestRange": {"key": "YQ==", "keysOnly": true}},
    ]);
    let lines = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "Lease/LeaseGrant", "request": {"ID": "7", "TTL": "600"}}),
        json!({"call": "KV/Txn", "request": {"success": operations}}),
        json!({"call": "restart"}),
        json!({"call": "KV/Range", "request": {"key": "YQ==", "revision": "$revision"}}),
    ];
    write(&gauntlet, "hunt/finds/old/requests.jsonl", &lines);
    write(&gauntlet, "hunt/finds/old/find.json", &[earlier_find()]);
    assert_eq!(call(&gauntlet, "etcd install 3.7.4").0, 0);
    let hunt = "hunt --store etcd@3.7.4 --for 30s --jobs 1 --shrink-known";
    let find = hunt_until(&gauntlet, hunt, |find| find["known"] == "etcd #22209");

    let printed = script_prints(&gauntlet, &find, 0, "3.7.4");
    let with_key = printed.lines().filter(|line| line.contains("YQ=="));
    let has_lease = Vec::from_iter(with_key.map(|line| line.contains("\"lease\"")));
    assert_eq!(has_lease, [false, true], "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn read_with_an_empty_range_end_that_returns_more_keys_is_a_finding() {
    let gauntlet = Gauntlet::new();
    let lines = [
        json!({"members": 1, "clients": 1, "twin": "empty-fields"}),
        // The key is "b", and its value "secret".
        json!({"call": "KV/Put", "request": {"key": "Yg==", "value": "c2VjcmV0"}}),
        json!({"call": "KV/Range", "request": {"key": "YQ=="}}),
    ];
    write(&gauntlet, "hunt/finds/old/requests.jsonl", &lines);
    write(&gauntlet, "hunt/finds/old/find.json", &[earlier_find()]);
    for version in ["3.5.16", "3.7.4"] {
        assert_eq!(call(&gauntlet, &format!("etcd install {version}")).0, 0);
    }
    let replay = "hunt --replay hunt/finds/old/requests.jsonl --store etcd@3.7.4";
    let (code, printed) = call(&gauntlet, replay);
    assert_eq!(code, 0, "{printed}");

    let hunt = "hunt --store etcd@3.5.16 --for 30s --jobs 1";
    let find = hunt_until(&gauntlet, hunt, |find| find["known"] == "empty-range-end");
    for (version, leaks) in [("3.5.16", true), ("3.7.4", false)] {
        let printed = script_prints(&gauntlet, &find, 1, version);
        assert_eq!(printed.contains("secret"), leaks, "{version}: {printed}");
    }
}

/// etcd does not start with the second of these flags alone, and shrinking tries that.
#[test]
#[ignore = "needs etcd releases"]
fn finding_is_shrunk_even_if_a_candidate_cluster_does_not_start() {
    let gauntlet = Gauntlet::new();
    let flags = ["", "Persist"].map(|end| format!("--feature-gates=LeaseCheckpoint{end}=true"));
    let flags = [&flags[..], &["--max-txn-ops=200".into()]].concat();
    // More operations than the default `--max-txn-ops` allows, which then hit etcd #22209.
    let read = json!({"requestRange": {"key": "YQ==", "keysOnly": true}});
    let lines = [
        json!({"members": 1, "clients": 1, "flags": flags}),
        json!({"call": "Lease/LeaseGrant", "request": {"ID": "7", "TTL": "600"}}),
        json!({"call": "KV/Put", "request": {"key": "YQ==", "lease": "7"}}),
        json!({"call": "KV/Txn", "request": {"success": vec![read; 130]}}),
    ];
    write(&gauntlet, "hunt/finds/old/requests.jsonl", &lines);
    write(&gauntlet, "hunt/finds/old/find.json", &[earlier_find()]);
    assert_eq!(call(&gauntlet, "etcd install 3.7.4").0, 0);
    let hunt = "hunt --store etcd@3.7.4 --for 3m --jobs 1 --forget 22209";
    let find = hunt_until(&gauntlet, hunt, |find| {
        find["sign"]["what"] == "content lease" && find["tried"][0]["shown"].as_u64() > Some(0)
    });
    assert!(!text(&find.join("requests.jsonl")).contains("flags"));
}

#[test]
#[ignore = "needs etcd 3.6.17 and 3.7.4"]
fn a_finding_in_a_mixed_cluster_is_a_bug_of_the_release_that_responded() {
    let gauntlet = Gauntlet::new();
    let read = json!({"success": [{"requestRange": {"key": "cQ==", "keysOnly": true}}]});
    let lines = [
        json!({"members": 3, "clients": 1, "mixed": "etcd@3.7.4"}),
        json!({"call": "Lease/LeaseGrant", "member": 3, "request": {"ID": "9", "TTL": "900"}}),
        json!({"call": "KV/Put", "request": {"key": "cQ==", "lease": "9"}}),
        json!({"call": "KV/Txn", "member": 2, "request": read}),
    ];
    write(&gauntlet, "r.jsonl", &lines);
    let (code, printed) = call(
        &gauntlet,
        "hunt --replay r.jsonl --store etcd@3.6.17 --store etcd@3.7.4",
    );
    assert_eq!(code, 5, "{printed}");
    assert!(
        printed.contains("#22209") && printed.contains("Seen on 3.7.4"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn bisect_accepts_the_requests_of_a_finding() {
    let gauntlet = Gauntlet::new();
    let lines = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "Lease/LeaseGrant", "request": {"ID": "7", "TTL": "600"}}),
        json!({"call": "KV/Put", "request": {"key": "YQ==", "lease": "7"}}),
        json!({"call": "KV/Range", "request": {"key": "YQ==", "keysOnly": true}}),
    ];
    write(&gauntlet, "r.jsonl", &lines);
    let words = "bisect r.jsonl --from 3.5.0 --to 3.5.1 --runs 1 --json";
    let output = gauntlet.call(&Vec::from_iter(words.split(' ')));
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    for end in 0..2 {
        let run = &answer["releases"][end]["runs"][0];
        assert_eq!(run["verdict"], "holds", "{run}");
        let played = PathBuf::from(run["dir"].as_str().unwrap()).join("requests.jsonl");
        assert_eq!(text(&played).lines().count(), lines.len());
    }

    for verb in ["run", "reproduce", "shrink"] {
        let (code, printed) = call(&gauntlet, &format!("{verb} r.jsonl"));
        assert_eq!(code, 64, "{printed}");
        assert!(printed.contains("hunt --replay"), "{printed}");
    }
}

#[test]
fn added_member_placeholder_does_not_refer_to_a_joined_member() {
    let gauntlet = Gauntlet::new();
    let lines = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "join", "member": 2}),
        json!({"call": "Cluster/MemberRemove", "request": {"ID": "$added"}}),
    ];
    write(&gauntlet, "r.jsonl", &lines);
    let (code, printed) = call(&gauntlet, "hunt --replay r.jsonl --store embedded");
    assert_eq!(code, 0, "{printed}");
}

/// A member can exit before the response to its removal, so its exit is expected from the time of
/// the request.
#[test]
#[ignore = "needs etcd releases"]
fn removal_explains_the_exit_of_any_member_but_the_last_voter() {
    let gauntlet = Gauntlet::new();
    assert_eq!(call(&gauntlet, "etcd install 3.7.4").0, 0);
    for (members, exit, is_expected) in [(3, 0, true), (1, 1, false)] {
        let lines = [
            json!({"members": members, "clients": 1, "flags": ["--strict-reconfig-check=false"]}),
            json!({"call": "Cluster/MemberRemove", "request": {"ID": "$member1"}}),
        ];
        write(&gauntlet, "r.jsonl", &lines);
        let (code, printed) = call(&gauntlet, "hunt --replay r.jsonl --store etcd@3.7.4");
        assert_eq!(code, exit, "{members} members: {printed}");
        let run = gauntlet.out.path().join("hunt/replays/latest");
        let observations = text(&run.join("observations.jsonl"));
        assert_eq!(observations.contains(r#""how":"removed""#), is_expected);
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn calls_that_depend_on_an_earlier_call_succeed() {
    let gauntlet = Gauntlet::new();
    let learner = json!({"peerURLs": ["http://127.0.0.1:$port1"], "isLearner": true});
    let lines = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "Cluster/MemberAdd", "request": learner}),
        json!({"call": "Cluster/MemberRemove", "request": {"ID": "$added"}}),
        json!({"call": "Election/Campaign", "request": {"name": "YQ=="}}),
        json!({"call": "Election/Observe", "request": {"name": "YQ=="}}),
    ];
    write(&gauntlet, "hunt/finds/old/requests.jsonl", &lines);
    write(&gauntlet, "hunt/finds/old/find.json", &[earlier_find()]);
    call(
        &gauntlet,
        "hunt --store etcd@3.7.4 --for 500ms --jobs 1 --by requests",
    );
    let progress = text(&gauntlet.out.path().join("hunt/hunt.json"));
    let progress: Value = serde_json::from_str(&progress).unwrap();
    let count = |call: &str, outcome: usize| progress["calls"][call][outcome].as_u64().unwrap_or(0);
    let (accepted, timed_out) = (0, 2);
    assert_ne!(count("Cluster/MemberRemove", accepted), 0, "{progress}");
    // A busy machine can miss the short timeout of Observe. The hunter's unit tests check that timeout.
    let observed = count("Election/Observe", accepted) + count("Election/Observe", timed_out);
    assert_ne!(observed, 0, "{progress}");
}

#[test]
fn hunt_waits_briefly_for_a_locked_directory_then_fails() {
    let gauntlet = Gauntlet::new();
    let other = std::fs::File::open(gauntlet.out.path()).unwrap();
    other.lock().unwrap();
    let hunt = "hunt --store embedded --for 0s --out .";
    let (code, printed) = call(&gauntlet, hunt);
    assert_eq!(code, 64, "{printed}");
    assert!(printed.contains("another hunt is using it"), "{printed}");
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(1));
        other.unlock().unwrap();
    });
    let (code, printed) = call(&gauntlet, hunt);
    assert_eq!(code, 4, "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn hunt_continues_after_its_executable_is_deleted() {
    let gauntlet = Gauntlet::new();
    assert_eq!(call(&gauntlet, "etcd install 3.5.1").0, 0);
    let (dir, copy) = (gauntlet.out.path(), gauntlet.out.path().join("gauntlet"));
    // Copy in another process: a file cannot be executed while a fork of this one has it open for
    // writing.
    let mut cp = Command::new("cp");
    let copied = cp.arg(env!("CARGO_BIN_EXE_gauntlet")).arg(&copy).status();
    assert!(copied.unwrap().success());
    let mut hunt = Command::new(&copy);
    hunt.args("hunt --store etcd@3.5.1 --by requests --for 1s --jobs 1 --seed 1".split(' '));
    let mut hunt = hunt.current_dir(dir).stdout(Stdio::null()).spawn().unwrap();
    std::fs::remove_file(copy).unwrap();
    hunt.wait().unwrap();
    let progress: Value = serde_json::from_str(&text(&dir.join("hunt/hunt.json"))).unwrap();
    assert_ne!(progress["tested"], 0, "{progress}");
}

/// etcd PR 13541 needs a defragmentation while one function runs, with no concurrent write. About
/// half of the runs reproduce it.
#[test]
#[ignore = "needs etcd releases"]
fn sweep_runs_maintenance_while_a_function_is_held() {
    let gauntlet = Gauntlet::new();
    let part = ["kvsToEvents", "(*watchableStore).notify"].map(|function| {
        let function = format!("go.etcd.io/etcd/server/v3/mvcc.{function}");
        ["entry", "return"].map(|edge| json!({"function": function, "edge": edge, "load": "keys"}))
    });
    let places = Vec::from_iter(part.as_flattened().iter().cycle().take(160));
    let stopped = json!({"stores": ["etcd@3.5.1"], "first_seed": 0, "spent_s": 0, "places_all": places.len()});
    write(&gauntlet, "hunt/places.json", &[json!(places)]);
    write(&gauntlet, "hunt/hunt.json", &[stopped]);
    assert_eq!(call(&gauntlet, "etcd install 3.5.1").0, 0);
    let hunt = "hunt --store etcd@3.5.1 --by places --for 3m --jobs 1";
    hunt_until(&gauntlet, hunt, |find| find["known"] == "etcd PR 13541");
}

#[test]
fn a_replay_does_not_pass_on_requests_that_the_store_cannot_take() {
    let gauntlet = Gauntlet::new();
    let replay = |setup: Value, line: Value| {
        write(&gauntlet, "requests.jsonl", &[setup, line]);
        call(&gauntlet, "hunt --replay requests.jsonl --store embedded")
    };
    let put = json!({"key": "YQ==", "value": "Yw=="});
    let (code, printed) = replay(
        json!({"members": 1, "clients": 1}),
        json!({"call": "KV/Put", "gateway": {}, "request": put}),
    );
    assert_eq!(code, 4, "{printed}");
    assert!(!printed.contains('✓'), "{printed}");

    let (code, printed) = replay(
        json!({"members": 1, "clients": 1, "certificates": true}),
        json!({"call": "KV/Put", "certificate": "alice", "request": put}),
    );
    assert_eq!(code, 64, "{printed}");
    assert!(printed.contains("certificate-users"), "{printed}");
}
