//! `gauntlet ci --against`, as a pipeline calls it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use crate::support::{Gauntlet, text};

const SCENARIO: &str = "name = 'brief'\ntitle = 'Brief traffic'\n[cluster]\nmembers = 1\nheartbeat = '10 ms'\n\
                        election = '100 ms'\n[traffic]\ntime = '300 ms'\nclients = 1\n";

/// Runs `ci --json` with these arguments. Returns the exit code and the results.
fn compare(gauntlet: &Gauntlet, line: &str) -> (i32, Value) {
    let words = shlex::split(line).unwrap();
    let mut command = gauntlet.command(&["ci", "--json"]);
    let summary = gauntlet.out.path().join("summary.md");
    let output = command.args(words).env("GITHUB_STEP_SUMMARY", summary);
    let output = output.output().unwrap();
    let results = serde_json::from_slice(&output.stdout);
    let results = results.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    (output.status.code().unwrap(), results)
}

#[test]
#[ignore = "slow"]
fn a_different_response_is_reported_everywhere_and_can_be_accepted() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    let put = json!({"requestPut": {"key": "YQ=="}});
    let other_put = json!({"requestPut": {"key": "Yg=="}});
    let txn = json!({"call": "KV/Txn", "request": {"success": [put, other_put]}});
    fs::write(
        dir.join("txn.jsonl"),
        format!("{{\"members\":1,\"clients\":1}}\n{txn}\n"),
    )
    .unwrap();
    let store = format!(
        "cmd:{} store {{etcd_flags}}",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    let line = format!("txn.jsonl --store '{store} --max-txn-ops=1' --against '{store}'");

    let (code, results) = compare(&gauntlet, &line);
    let comparison = &results["comparison"];
    let difference = &comparison["differences"][0];
    assert_eq!(
        (code, &difference["status"]),
        (1, &json!("confirmed")),
        "{results}"
    );
    assert_eq!(
        difference["id"],
        "response:KV/Txn:too many operations in txn request"
    );
    assert_eq!(difference["base"], "accepted");
    assert!(comparison["functions"]["unaimed"].is_string(), "{results}");
    let run = dir
        .join("runs")
        .join(difference["new_dir"].as_str().unwrap());
    assert!(run.join("report.html").is_file());
    for file in ["runs/index.html", "runs/junit_gauntlet.xml", "summary.md"] {
        let report = text(&dir.join(file));
        for part in ["etcdserver: too many", "accepted", "requests.jsonl"] {
            assert!(report.contains(part), "{file} lacks {part}: {report}");
        }
    }

    let known = "[[accept]]\ndifference = 'response:KV/Txn:*'\nreason = 'A lower limit'\n";
    fs::write(dir.join("known.toml"), known).unwrap();
    let command = difference["command"].as_str().unwrap();
    let arguments = command.strip_prefix("gauntlet ci ").unwrap();
    let (code, results) = compare(&gauntlet, &format!("{arguments} --known known.toml"));
    let difference = &results["comparison"]["differences"][0];
    assert_eq!(
        (code, &difference["reason"]),
        (0, &json!("A lower limit")),
        "{results}"
    );
    assert!(!text(&dir.join("runs/junit_gauntlet.xml")).contains("<failure"));
}

/// 3.5.5 and 3.5.16 both compact for a client that has not logged in.
const ANONYMOUS_COMPACTION: &str = r#"{"members":1,"clients":1}
{"call":"Auth/RoleAdd","request":{"name":"root"}}
{"call":"Auth/UserAdd","request":{"name":"root","password":"correct horse of root"}}
{"call":"Auth/UserGrantRole","request":{"role":"root","user":"root"}}
{"call":"Auth/AuthEnable"}
{"call":"KV/Put","request":{"key":"YQ==","value":"MQ=="}}
{"call":"KV/Put","request":{"key":"YQ==","value":"Mg=="}}
{"call":"KV/Compact","user":"","request":{"revision":"2"}}
"#;
/// Only 3.5.5 reports the progress of a watch that has not caught up.
const EARLY_PROGRESS: &str = r#"{"call":"Watch/Watch","request":{"createRequest":{"key":"YQ==","startRevision":"3"}}}
{"call":"Watch/Watch","request":{"progressRequest":{}}}
"#;

#[test]
#[ignore = "needs etcd 3.5.5 and 3.5.16"]
fn a_regression_is_not_described_by_a_bug_that_both_builds_have() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    fs::write(
        dir.join("both.jsonl"),
        ANONYMOUS_COMPACTION.to_owned() + &EARLY_PROGRESS.repeat(5),
    )
    .unwrap();
    let (code, results) = compare(
        &gauntlet,
        "both.jsonl --store etcd@3.5.5 --against etcd@3.5.16 --seed 1",
    );
    assert_eq!(code, 1, "{results}");
    let difference = &results["comparison"]["differences"][0];
    let [new, base] = ["new_dir", "base_dir"].map(|field| {
        let run = dir.join("runs").join(difference[field].as_str().unwrap());
        serde_json::from_str::<reports::Story>(&text(&run.join("story.json"))).unwrap()
    });
    assert!(base.sentence.contains("had not logged in"), "{base:?}");
    assert!(new.sentence.contains("received progress"), "{new:?}");
    let bugs: Vec<_> = new.bugs.iter().map(|bug| &bug.name).collect();
    assert_eq!(bugs, ["#15220"]);
    assert_eq!(difference["story"], json!(new));
}

#[test]
fn invalid_arguments_are_named() {
    let gauntlet = Gauntlet::new();
    let known = "[[accept]]\ndifference = 'readyz'\nreason = 'gone'\n";
    fs::write(gauntlet.out.path().join("known.toml"), known).unwrap();
    for (line, expected) in [
        ("--against embedded", "--store"),
        (
            "--store embedded --store embedded --against embedded",
            "pass --store once",
        ),
        ("--store embedded --against ./missing", "--against: "),
        (
            "keys-only --store embedded --against embedded --bug 14685",
            "none of these scenarios reproduces it; try defrag-crash",
        ),
        (
            "--store embedded --against embedded --known known.toml",
            "known.toml:1: ",
        ),
    ] {
        let output = gauntlet
            .command(&["ci"])
            .args(line.split(' '))
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{line}: {error}");
        assert!(error.contains(expected), "{line}: {error}");
    }
}

/// Writes `./etcd`, which is 3.7.4 with functions that return at once, and `brief.toml`. Returns the functions' full names.
fn disable_functions<const N: usize>(gauntlet: &Gauntlet, names: [&str; N]) -> [String; N] {
    let dir = gauntlet.out.path();
    let installed = gauntlet.call(&["etcd", "install", "3.7.4"]);
    assert!(installed.status.success());
    let release = String::from_utf8(gauntlet.call(&["etcd", "path", "3.7.4"]).stdout).unwrap();
    let symbols = failpoints::symbol::Symbols::open(release.trim().as_ref()).unwrap();
    let mut binary = fs::read(release.trim()).unwrap();
    let functions = names.map(|name| symbols.find(name).unwrap());
    for function in functions {
        // Go's linker maps the start of the file to this address. 0xc3 is RET.
        binary[(function.entry - 0x40_0000) as usize] = 0xc3;
    }
    fs::write(dir.join("etcd"), binary).unwrap();
    fs::set_permissions(dir.join("etcd"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(dir.join("brief.toml"), SCENARIO).unwrap();
    functions.map(|function| function.name.to_owned())
}

const PROXY: &str = "etcdmain.startGRPCProxy";
const PATCHED: &str = "--store ./etcd --against etcd@3.7.4";

#[test]
#[ignore = "needs etcd 3.7.4 and ptrace"]
fn a_disabled_function_is_reached_and_reported_by_its_effect() {
    let gauntlet = Gauntlet::new();
    let [livez, proxy] = disable_functions(&gauntlet, ["etcdhttp.installLivezEndpoints", PROXY]);

    let (code, results) = compare(&gauntlet, &format!("brief.toml {PATCHED}"));
    let comparison = &results["comparison"];
    assert_eq!(code, 1, "{results}");
    assert_eq!(
        comparison["differences"][0]["id"], "endpoint:/livez",
        "{results}"
    );
    assert_eq!(comparison["functions"]["reached"], json!([livez]));
    assert_eq!(comparison["functions"]["not_reached"], json!([proxy]));
}

#[test]
#[ignore = "needs etcd 3.7.4 and ptrace"]
fn a_change_is_tested_only_by_code_that_runs_beyond_the_start_up() {
    let restart = "step = [{ do = 'kill', target = 'm1' }, { do = 'restart', target = 'm1' }]";
    // Both only log, and run before a member has served. The second runs for later reads too.
    for (function, expected) in [
        ("embed.print", 2),
        ("txn.WarnOfExpensiveReadOnlyRangeRequest", 0),
    ] {
        let gauntlet = Gauntlet::new();
        let [function, proxy] = disable_functions(&gauntlet, [function, PROXY]);
        let scenario = format!("{restart}\n{SCENARIO}");
        fs::write(gauntlet.out.path().join("brief.toml"), scenario).unwrap();
        // The second shard has no scenario of its own.
        let (code, results) = compare(&gauntlet, &format!("brief.toml {PATCHED} --shard 2/2"));
        assert_eq!(code, expected, "{results}");
        let functions = &results["comparison"]["functions"];
        assert_eq!(functions["reached"], json!([function]));
        assert_eq!(functions["never_ran"][0]["name"], proxy);
    }
}

#[test]
#[ignore = "needs etcd 3.7.4, 3.5.16 and ptrace"]
fn a_function_or_gate_that_the_base_lacks_runs_on_the_new_build_alone() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    // Without reads, no known bug of 3.7 makes the builds differ.
    let writes = format!("{SCENARIO}profile = 'writes'\n");
    let hold = "[[step]]\ndo = 'arm'\ntarget = 'm1'\nfault = 'put'\nsymbol = 'txn.Put'\nact = 'hold'\nfor = '10 ms'\n\
                [[step]]\ndo = 'puts'\nprefix = 'held/'\ncount = 1\n";
    fs::write(
        dir.join("held.toml"),
        writes.replace("brief", "held") + hold,
    )
    .unwrap();
    fs::write(dir.join("brief.toml"), writes).unwrap();
    let (code, results) = compare(
        &gauntlet,
        "brief.toml held.toml --store etcd@3.7.4 --against etcd@3.5.16",
    );
    let coverage = &results["comparison"]["coverage"];
    assert_eq!(code, 0, "{results}");
    assert_eq!(coverage["scenarios"], json!(["brief"]));
    assert_eq!(coverage["new_only"][0][0], "held");
    let flipped = coverage["new_gates"].as_array().unwrap();
    let gate = json!("--feature-gates=PriorityRequest=true");
    assert!(flipped.contains(&gate), "{coverage}");

    let expect = "[[step]]\ndo = 'expect'\ntarget = 'm1'\nlog = 'never logged'\nwithin = '1 s'\n";
    fs::write(dir.join("held.toml"), text(&dir.join("held.toml")) + expect).unwrap();
    // A build that is passed as a path would run the scenario, and report the function as stale.
    let base = String::from_utf8(gauntlet.call(&["etcd", "path", "3.5.16"]).stdout).unwrap();
    let line = format!("held.toml --store etcd@3.7.4 --against '{}'", base.trim());
    let (code, results) = compare(&gauntlet, &line);
    let difference = &results["comparison"]["differences"][0];
    assert_eq!(
        (code, &difference["new_only"]),
        (1, &json!(true)),
        "{results}"
    );
}
