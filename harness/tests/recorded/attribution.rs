//! Known or new: a defect planted in the embedded store is new on any etcd release.

use std::collections::HashSet;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::{RUNS, unpack, write};

/// Runs gauntlet in `dir`, and returns its exit code and output.
fn gauntlet(dir: &Path, args: &str) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .current_dir(dir)
        .args(args.split(' '))
        .output()
        .expect("gauntlet");
    let printed = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&printed).into_owned(),
    )
}

/// Rewrites a run's plan to say that it ran on this etcd release, with nothing planted.
fn relabel(dir: &Path, version: &str) {
    let mut plan = runner::judging::read_plan(dir).expect("a plan");
    plan.planted = None;
    plan.store = scenarios::plan::StorePin {
        spec: format!("etcd@{version}"),
        version: version.into(),
        ..Default::default()
    };
    write(dir, "plan.toml", &plan.to_toml());
}

#[test]
fn a_rejected_read_only_transaction_does_not_make_a_hash_defect_known() {
    let put = |key| json!({"call": "KV/Put", "request": {"key": key, "value": "dg=="}});
    let read_compacted = json!({"failure": [], "success": [
        {"requestTxn": {"success": [{"requestRange": {"key": "eA==", "revision": "-4"}}]}},
        {"requestRange": {"key": "eQ==", "revision": "77"}},
    ]});
    let lines = [
        json!({"members": 1, "clients": 1}),
        put("eA=="),
        json!({"call": "KV/Txn", "request": read_compacted}),
        put("eQ=="),
    ];
    let dir = tempfile::tempdir().expect("a directory");
    write(
        dir.path(),
        "r.jsonl",
        &lines
            .iter()
            .map(|line: &Value| format!("{line}\n"))
            .collect::<String>(),
    );
    let (code, printed) = gauntlet(
        dir.path(),
        "hunt --store embedded --bug hash-skips --replay r.jsonl",
    );
    assert_eq!(code, Some(1), "{printed}");
    let run = dir.path().join("hunt/replays/latest");
    let recorded = checker::run::Recorded::read(&run).expect("a run");
    assert!(format!("{:?}", recorded.history.list).contains("required revision"));
    relabel(&run, "3.5.16");
    let (code, printed) = gauntlet(&run, "check .");
    assert_eq!(code, Some(1), "{printed}");
    assert!(
        printed.contains("Matches no known bug's signature."),
        "{printed}"
    );
    assert!(!printed.contains("No fault had been injected"), "{printed}");
}

#[test]
fn the_scenario_of_a_divergence_bug_does_not_explain_a_hash_defect() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(
        &Path::new(RUNS).join("embedded/defrag-crash-hash-skips.tar.gz"),
        dir.path(),
    );
    relabel(dir.path(), "3.5.1");
    let (judgement, _) = runner::judging::judge(dir.path()).expect("a run");
    assert_eq!((judgement.exit, judgement.known), (1, Vec::new()));
}

#[test]
fn a_fixed_bug_that_is_back_is_named_and_stays_new() {
    for (run, version, bug) in [
        (
            "3.6.17/auth-txn-read",
            "3.8.0-alpha.0",
            Some("#18667, fixed in 3.7.0"),
        ),
        (
            "3.5.1/defrag-crash",
            "3.7.4",
            Some("#14685, fixed in 3.5.6"),
        ),
        (
            "3.5.1/compact-crash",
            "3.4.40",
            Some("#17780, fixed in 3.4.32"),
        ),
        ("3.6.17/skipped-put", "3.7.4", None),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&Path::new(RUNS).join(format!("{run}.tar.gz")), dir.path());
        relabel(dir.path(), version);
        let (judgement, story) = runner::judging::judge(dir.path()).expect("a run");
        assert_eq!(judgement.exit, 1, "{run}");
        let named = story.fix.strip_prefix("This resembles ");
        let named = named.and_then(|rest| rest.strip_suffix(". The build may lack the fix."));
        assert_eq!(named, bug, "{run}: {}", story.fix);
    }
}

#[test]
fn a_custom_build_has_the_open_bugs_of_its_version() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(
        &Path::new(RUNS).join("3.7.4/lease-keepalive.tar.gz"),
        dir.path(),
    );
    for (version, is_known) in [("3.8.0-alpha.0", true), ("3.6.17", false)] {
        relabel(dir.path(), version);
        let (judgement, _) = runner::judging::judge(dir.path()).expect("a run");
        assert_eq!(judgement.new == 0, is_known, "{}", judgement.summary);
    }
}

#[test]
fn a_misspelt_signature_loads_with_a_warning() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&Path::new(RUNS).join("embedded/steady.tar.gz"), dir.path());
    let row = "\n[[bug]]\nid = \"ours\"\ntitle = \"t\"\ncosts = \"c\"\nseverity = \"minor\"\nsource = \"run\"\n\
               breaks = [\"lease\"]\nreleases = [\"3.5.0..\"]\nshows = { what = \"outlivd\" }\n";
    write(dir.path(), "bugs.toml", row);
    let (code, printed) = gauntlet(dir.path(), "check . --known bugs.toml");
    assert_eq!(code, Some(0), "{printed}");
    let warning =
        r#"warning: bugs.toml:2:1: bug "ours": unknown "what" "outlivd"; did you mean "outlived""#;
    assert!(printed.contains(warning), "{printed}");
}

/// Code that may contain bug IDs, because it does not decide whether a finding is known.
const MAY_NAME_BUGS: [&str; 6] = [
    // Switches that plant a bug: in the embedded store, in the design models, and for a suite's control run.
    "harness/store/src/",
    "scenarios/src/models/",
    "harness/runner/src/campaign/suite/",
    // Notes in the tables of etcd's behaviour, which cite issues as sources.
    "checker/api/src/",
    // Two kinds of finding have the same name as a bug.
    "checker/src/verdict/finding_kind.rs",
    "checker/src/model/difference.rs",
];

/// Comments, tests and example command lines may name bugs too.
#[test]
fn bug_ids_appear_only_in_the_bug_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let entries = |dir: &Path| {
        std::fs::read_dir(dir)
            .into_iter()
            .flatten()
            .map(|entry| entry.expect("an entry").path())
    };
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).expect("the manifest");
    let (_, members) = manifest.split_once("members = [").expect("members");
    let (members, _) = members.split_once(']').expect("a list");
    let members = members.split('"').skip(1).step_by(2);
    let mut paths = Vec::from_iter(members.map(|member| root.join(member).join("src")));
    assert!(paths.iter().all(|path| path.is_dir()), "{paths:?}");
    let (mut files, mut found) = (0, Vec::new());
    while let Some(path) = paths.pop() {
        paths.extend(entries(&path));
        let name = path
            .strip_prefix(&root)
            .expect("a path")
            .display()
            .to_string();
        let is_exempt = name.ends_with("tests.rs")
            || name.contains("/tests/")
            || MAY_NAME_BUGS.iter().any(|prefix| name.starts_with(prefix));
        if is_exempt || path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        files += 1;
        let text = std::fs::read_to_string(&path).expect("a file");
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        found.extend(
            code.lines()
                .filter(|line| names_bug(line))
                .map(|line| format!("{name}: {line}")),
        );
    }
    assert!(files > 200, "{files}");
    assert!(names_bug("let avoids_18667 = true;") && names_bug(r#"find("flipped-bit-cuts")"#));
    assert!(found.is_empty(), "move these to scenarios/bugs: {found:#?}");
}

fn names_bug(line: &str) -> bool {
    static IDS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        let bugs = scenarios::bugs::record().iter();
        bugs.map(|bug| bug.id.trim_start_matches("PR ")).collect()
    });
    let code = line.split("//").next().unwrap_or_default().trim();
    let numbers = code.split(|c: char| !c.is_ascii_digit());
    let mut words = numbers
        .chain(code.split('"'))
        .filter(|word| !word.is_empty());
    !code.starts_with("gauntlet ") && words.any(|word| IDS.contains(word))
}

#[test]
fn a_run_of_the_users_build_only_resembles_a_bug_unless_the_user_accepts_it() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&Path::new(RUNS).join("3.7.4/steady.tar.gz"), dir.path());
    let resembles = |args| {
        let (code, printed) = gauntlet(dir.path(), args);
        assert_eq!(code, Some(5), "{printed}");
        printed.contains("resembles")
    };
    relabel(dir.path(), "3.7.4");
    assert!(!resembles("check ."));
    let mut plan = runner::judging::read_plan(dir.path()).expect("a plan");
    plan.store.spec = "bin/etcd".into();
    write(dir.path(), "plan.toml", &plan.to_toml());
    assert!(resembles("check ."));
    let accept = |id, rest| format!("[[accept]]\ndifference = 'bug:{id}'\nreason = 'r'\n{rest}");
    for (rest, expected) in [("", false), ("scenario = 'other'", true)] {
        write(dir.path(), "bugs.toml", &accept("22209", rest));
        assert_eq!(resembles("check . --known bugs.toml"), expected);
    }
    write(dir.path(), "bugs.toml", &accept("22290", ""));
    let (code, printed) = gauntlet(dir.path(), "check . --known bugs.toml");
    assert_eq!(code, Some(64), "{printed}");
    assert!(
        printed.contains("bugs.toml:1:1: there is no such bug"),
        "{printed}"
    );
}

#[test]
fn only_a_users_entry_names_a_scenario_that_shadows_a_built_in_one() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(
        &Path::new(RUNS).join("embedded/steady-old-reads.tar.gz"),
        dir.path(),
    );
    relabel(dir.path(), "3.5.16");
    let row = "[[bug]]\nid = \"ours\"\ntitle = \"t\"\ncosts = \"c\"\nseverity = \"data\"\nsource = \"run\"\n\
               breaks = [\"serializable\"]\nreleases = [\"3.5.0..\"]\nscenarios = [\"compact-rewrite\"]\n";
    write(dir.path(), "bugs.toml", row);
    let mut plan = runner::judging::read_plan(dir.path()).expect("a plan");
    plan.scenario = "compact-rewrite".into();
    let by_scenario = |plan: &scenarios::plan::Plan, args| {
        write(dir.path(), "plan.toml", &plan.to_toml());
        gauntlet(dir.path(), args)
            .1
            .contains("the scenario, in nearly every run")
    };
    assert!(by_scenario(&plan, "check . --json"));
    plan.shadows_built_in = true;
    assert!(!by_scenario(&plan, "check . --json"));
    assert!(by_scenario(&plan, "check . --json --known bugs.toml"));
}

/// In both runs, a member denies transactions that read and write. Only in the second is a read the sole reason.
#[test]
fn a_denied_transaction_points_to_its_read_only_if_that_is_forbidden() {
    for (run, bug) in [("auth-member-add", "14571"), ("auth-txn-read", "18667")] {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(
            &Path::new(RUNS).join(format!("embedded/{run}-{bug}.tar.gz")),
            dir.path(),
        );
        relabel(dir.path(), "3.5.5");
        let mut plan = runner::judging::read_plan(dir.path()).expect("a plan");
        plan.scenario = "mine".into();
        write(dir.path(), "plan.toml", &plan.to_toml());
        let (judgement, _) = runner::judging::judge(dir.path()).expect("a run");
        let known = Vec::from_iter(judgement.known.into_iter().map(|known| known.issue));
        assert_eq!((known, judgement.new), (vec![format!("etcd #{bug}")], 0));
    }
}

/// In each run, a step skips a function of etcd some seconds after the trigger of a known bug.
#[test]
fn a_trigger_explains_no_harm_that_it_cannot_have_caused() {
    for name in [
        "skipped-event-after-damage",
        "skipped-event-after-empty-txn",
        "skipped-event-beside-18667",
        "skipped-put-after-empty-txn",
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(
            &Path::new(RUNS).join(format!("3.6.17/{name}.tar.gz")),
            dir.path(),
        );
        let judgement = runner::judging::judgement(dir.path()).expect("a run");
        assert_eq!(judgement.exit, 1, "{name}: {}", judgement.summary);
    }
}
