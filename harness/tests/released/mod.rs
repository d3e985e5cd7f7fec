//! Tests docs/compatibility.md with files that earlier releases wrote, or that were written for them. Directories are
//! named after the releases' commits.
#![allow(clippy::unwrap_used)]

mod all;
mod release_0cc2ca4a;
mod release_2000c472;
mod release_20e1f461;
mod release_214c2cc5;
mod release_2f83fce8;
mod release_4404ce5e;
mod release_4d3046af;
mod release_6a309f8;
mod release_d19831fd;
mod release_d3cf7a03;
mod release_e5edfa34;
use crate::server;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};

use flate2::read::GzDecoder;
use scenarios::plan::{Action, Plan};
use serde_json::Value;
use server::Server;

use self::all::RELEASES;

fn released(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(path)
}

/// Unpacks the stored run of a release.
pub(crate) fn unpack(release: &str, into: &Path) {
    unpack_archive(&format!("{release}/run.tar.gz"), into);
}

pub(crate) fn unpack_archive(archive: &str, into: &Path) {
    let packed = File::open(released(archive)).unwrap();
    std::fs::create_dir_all(into).unwrap();
    tar::Archive::new(GzDecoder::new(packed))
        .unpack(into)
        .unwrap();
}

pub(crate) fn gauntlet(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
    command.args(args).current_dir(dir).output().unwrap()
}

/// Asserts the exit code of a command, and returns its standard output.
#[track_caller]
pub(crate) fn reported(dir: &Path, args: &[&str], code: i32) -> String {
    let output = gauntlet(dir, args);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn has(object: &Value, fields: &[&str]) {
    for field in fields {
        assert!(object.get(field).is_some(), "{field} is gone: {object}");
    }
}

/// Asserts that a plan has the steps of a stored one. A stage must be the same, but may have moved to a file operation.
fn assert_same_steps(plan: &Plan, stored: &Plan) {
    assert_eq!(plan.stages(), stored.stages());
    let [steps, stored] = [plan, stored].map(|plan| {
        let mut steps = plan.steps.clone();
        for step in &mut steps {
            if let Action::Arm(arm) = &mut step.action
                && let Some(stage) = arm.stage()
            {
                let current = stage.kill();
                arm.stage = current.stage;
                arm.at = current.at;
                arm.hit = current.hit;
                arm.called_from = current.called_from;
            }
        }
        steps
    });
    assert_eq!(steps, stored);
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Asserts that `new` has every field of `old`, with the same type. Arrays are compared by their first elements.
#[track_caller]
fn assert_keeps_fields(old: &Value, new: &Value, path: &str) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, old) in old {
                let path = format!("{path}.{name}");
                let Some(new) = new.get(name) else {
                    panic!("{path} is gone")
                };
                assert_keeps_fields(old, new, &path);
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            if let (Some(old), Some(new)) = (old.first(), new.first()) {
                assert_keeps_fields(old, new, &format!("{path}[0]"));
            }
        }
        // An optional field without a value has no type.
        (Value::Null, _) | (_, Value::Null) => {}
        _ => assert_eq!(
            std::mem::discriminant(old),
            std::mem::discriminant(new),
            "{path}: {old} became {new}"
        ),
    }
}

#[test]
fn runs_of_earlier_releases_can_be_checked_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let known = released("d33d18f/known.toml");
    for main in RELEASES.map(|release| release.commit) {
        unpack(main, &dir.path().join(main));
        let judged = reported(dir.path(), &["check", main, "--json"], 0);
        let judged: Value = serde_json::from_str(&judged).unwrap();
        assert_eq!(judged["verdict"], "holds", "{main}");
        let fields = [
            "major",
            "minor",
            "build",
            "options",
            "complete",
            "verdict",
            "exit",
            "guarantee",
            "checks",
            "operations",
        ];
        has(&judged, &fields);
        let fields = [
            "guarantee",
            "verdict",
            "engine",
            "summary",
            "findings",
            "findings_omitted",
            "figures",
        ];
        has(&judged["checks"][0], &fields);
        let again = reported(
            dir.path(),
            &["check", main, "--known", known.to_str().unwrap()],
            0,
        );
        assert!(!again.contains("differs"), "{again}");
        reported(dir.path(), &["report", main], 0);
        let page = std::fs::read_to_string(dir.path().join(main).join("report.html")).unwrap();
        assert!(reports::plan_in(&page).is_some(), "{main}");
        unpack(main, &dir.path().join(main));
        reported(dir.path(), &["check", main, "--write"], 0);
    }
}

#[test]
fn runs_of_earlier_releases_are_served_from_any_subdirectory() {
    let runs = tempfile::tempdir().unwrap();
    let places = [
        "tiny/20261223T234158.409Z-1-20202",
        "nights/of/the/year/2026/12/24/copied from there",
        "short/20261226T190235.476Z-6-1",
        "short/20261228T102411.909Z-6-1",
        "short/20261229T094600.000Z-6-1",
        "short/20261230T030040.000Z-6-1",
        "short/20261231T042500.000Z-6-1",
        "short/20270101T093800.000Z-6-1",
        "short/20270102T044800.000Z-6-1",
        "short/20270102T233000.000Z-6-1",
        "short/20270104T033000.000Z-6-1",
        "short/20270104T224400.000Z-6-1",
    ];
    for (release, place) in RELEASES.iter().zip(places) {
        unpack(release.commit, &runs.path().join(place));
    }
    // A directory with only a plan is not a run.
    std::fs::create_dir(runs.path().join("plans")).unwrap();
    let plan = runs.path().join(places[0]).join("plan.toml");
    std::fs::copy(plan, runs.path().join("plans/plan.toml")).unwrap();
    let results = released("d33d18f/results.json");
    std::fs::create_dir(runs.path().join("suite")).unwrap();
    std::fs::copy(results, runs.path().join("suite/results.json")).unwrap();

    unpack_archive("6a309f8/suite.tar.gz", &runs.path().join("other-shard"));

    let server = Server::over(runs.path());
    let get = |path: &str| {
        let mut stream = TcpStream::connect(&server.address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    let list = get("/");
    assert!(
        list.contains("14 runs") && !list.contains("was interrupted"),
        "{list}"
    );
    assert!(list.contains("The embedded store passed tiny."), "{list}");
    let reports = [
        "/tiny/20261223T234158.409Z-1-20202/report.html",
        "/nights/of/the/year/2026/12/24/copied%20from%20there/report.html",
    ];
    for report in reports {
        assert!(list.contains(&format!(".{report}")), "{report}: {list}");
        assert!(get(report).starts_with("HTTP/1.1 200"), "{report}");
    }
    assert!(get("/?q=tiny&page=0").contains("1 run<"));
    let pair = "/?run=tiny%2F20261223T234158.409Z-1-20202\
                &run=nights%2Fof%2Fthe%2Fyear%2F2026%2F12%2F24%2Fcopied+from+there";
    assert!(get(pair).starts_with("HTTP/1.1 200"));
}

#[test]
fn json_of_an_imported_history_keeps_its_released_fields() {
    let dir = tempfile::tempdir().unwrap();
    let log = "INFO  jepsen.util - 0 :invoke :read nil\nINFO  jepsen.util - 0 :ok :read nil\n";
    std::fs::write(dir.path().join("jepsen.log"), log).unwrap();
    let judged = reported(dir.path(), &["check", "jepsen.log", "--json"], 0);
    let judged: Value = serde_json::from_str(&judged).unwrap();
    let fields = [
        "build",
        "file",
        "format",
        "model",
        "operations",
        "cut",
        "verdict",
        "exit",
        "harness_fault",
    ];
    has(&judged, &fields);
    assert_eq!(judged["check"]["verdict"], "holds");
    assert_eq!(judged["checks"][0], judged["check"]);
}

#[test]
fn json_of_a_run_keeps_its_released_fields() {
    let dir = tempfile::tempdir().unwrap();
    let mine = "name = \"mine\"\ntitle = \"Mine\"\n[cluster]\nmembers = 1\n[traffic]\ntime = \"30 ms\"\n\
                clients = 1\n";
    std::fs::write(dir.path().join("mine.toml"), mine).unwrap();
    // An archiver may have turned the `latest` link into a directory.
    std::fs::create_dir_all(dir.path().join("runs/latest/members")).unwrap();
    let line = reported(dir.path(), &["run", "mine.toml", "--json"], 0);
    let line: Value = serde_json::from_str(&line).unwrap();
    let fields = [
        "scenario",
        "store",
        "version",
        "seed",
        "verdict",
        "guarantee",
        "broken",
        "exit",
        "as_expected",
        "ops",
        "faults",
        "faults_failed",
        "time_to_verdict_ms",
        "dir",
        "known",
        "new",
        "sentence",
        "rounds",
    ];
    has(&line, &fields);
    let summary = std::fs::read(dir.path().join("runs/summary.json")).unwrap();
    let summary: Value = serde_json::from_slice(&summary).unwrap();
    let mut line = line;
    let measurements = line.as_object_mut().unwrap().remove("measurements");
    assert!(measurements.is_some_and(|list| list[0]["name"].is_string()));
    assert_eq!(summary, Value::Array(vec![line]));
}

#[test]
fn json_of_an_audit_keeps_its_released_fields() {
    let dir = tempfile::tempdir().unwrap();
    let reported = gauntlet(dir.path(), &["audit", "etcd@3.5.1", "--json"]);
    let reported: Value = serde_json::from_slice(&reported.stdout).unwrap();
    has(&reported, &["version", "bugs"]);
    let fields = ["id", "title", "costs", "severity", "mended_in", "open_in"];
    has(&reported["bugs"][0], &fields);
}

#[test]
fn json_of_a_selftest_keeps_its_released_fields() {
    let dir = tempfile::tempdir().unwrap();
    let args = "selftest --healthy-only --quick --scenario steady --json";
    let args: Vec<_> = args.split(' ').collect();
    let row: Value = serde_json::from_str(&reported(dir.path(), &args, 0)).unwrap();
    let fields = "bug scenario runs as_expected result broken undecided median_ms dirs exit";
    has(&row, &fields.split(' ').collect::<Vec<_>>());
    let results = std::fs::read(dir.path().join("runs/selftest.json")).unwrap();
    let results: Value = serde_json::from_slice(&results).unwrap();
    has(&results, &["build", "quick", "first_seed", "exit"]);
    assert_eq!(results["rows"], Value::Array(vec![row]));
}

#[test]
fn github_action_keeps_its_released_inputs() {
    let action = concat!(env!("CARGO_MANIFEST_DIR"), "/../action.yml");
    let action = std::fs::read_to_string(action).unwrap();
    let (_, inputs) = action.split_once("\ninputs:\n").unwrap();
    let (inputs, _) = inputs.split_once("\nruns:\n").unwrap();
    for input in ["store", "suite", "args", "out"] {
        let found = inputs.lines().any(|line| line == format!("  {input}:"));
        assert!(found, "{input}");
    }
}

#[test]
fn archives_come_from_the_address_in_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let install = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .args(["etcd", "install", "3.5.16", "--from", "archive"])
        .env("GAUNTLET_ETCD_BASE_URL", "http://127.0.0.1:1/mirror")
        .env("XDG_CACHE_HOME", dir.path())
        .env("HOME", dir.path())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&install.stderr);
    assert!(
        !install.status.success() && errors.contains("127.0.0.1:1/mirror"),
        "{errors}"
    );
}
