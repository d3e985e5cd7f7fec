//! Every command that gauntlet prints is pasted into a shell, and must show the failure again.
//!
//! Each test makes one kind of result, from a bug that needs no luck. [`Reader`] takes the commands from the log,
//! `witness.txt`, the HTML pages, the JUnit file, GitHub's summary and annotations, and the issue pages. A test also
//! lists the kinds of command that it expects, so it fails if one is no longer found. All paths have a space.
//!
//! `crash_states` runs the commands that start etcd on a crash state, and `shrink` runs the scripts of shrunk plans.

pub(crate) mod elsewhere;
pub(crate) mod extract;
mod reader;

use runner::judging::read_verdict;
use search::hunter::symptom::Symptom;
use serde_json::json;

use self::reader::{Failure, Reader};
use crate::support::{BUGS, COMPACTED_WATCH, CONTENDED, shell_in, write_build};

const WRONG_PREVIOUS_VALUE: Failure<'_> = Failure {
    exit: 1,
    symptom: "VIOLATED linearizable",
};
const MISSED_EVENT: Failure<'_> = Failure {
    exit: 1,
    symptom: "VIOLATED watch",
};

const TWO_PUTS: &str = r#"{"call":"KV/Txn","request":{"success":[{"requestPut":{"key":"YQ=="}},{"requestPut":{"key":"Yg=="}}]}}"#;
const REJECTED_PUTS: Failure<'_> = Failure {
    exit: 1,
    symptom: "too many operations",
};

/// A reader with the builds `new build/etcd`, which has these flags, and `base build/etcd`.
fn with_builds(flags: &str) -> Reader {
    let reader = Reader::new();
    write_build(&reader.path("new build/etcd"), flags);
    write_build(&reader.path("base build/etcd"), "");
    reader.write("my scenario.toml", CONTENDED);
    reader.write(
        "my bugs.toml",
        "[[accept]]\ndifference = 'bug:22209'\nreason = 'it is harmless'\n",
    );
    reader
}

fn comparison(input: &str) -> String {
    format!(
        "gauntlet ci '{input}' --store 'new build/etcd' --against 'base build/etcd' --known 'my bugs.toml' --seed 1 --out 'my runs'"
    )
}

/// Leaves a hunt that was stopped right after these requests had failed, and returns the command that resumes it. The
/// hunt then shrinks and reports that finding, and has no time to search for others.
fn stopped_hunt(reader: &Reader, requests: &str, stores: &[&str], flags: &str) -> String {
    let mut hunt = format!("gauntlet hunt {flags}");
    for store in stores {
        hunt += &format!(" --store '{store}'");
    }
    reader.write("my hunt/finds/first/requests.jsonl", requests);
    let replay = format!("{hunt} --replay 'my hunt/finds/first/requests.jsonl' --out scratch");
    shell_in(&reader.path(""), &replay).output().unwrap();
    let judgement = read_verdict(&reader.path("scratch/replays/latest")).unwrap();
    std::fs::remove_dir_all(reader.path("scratch")).unwrap();

    let mut finding = crate::hunt::earlier_find();
    let (failure, _) = checker::known::Failure::each(&judgement).next().unwrap();
    finding["sign"] = json!(Symptom::from(&failure));
    finding["store"] = stores[0].into();
    finding["pending"] = true.into();
    reader.write("my hunt/finds/first/find.json", &finding.to_string());
    let progress =
        json!({"stores": stores, "first_seed": 0, "spent_s": 0, "tested": 1, "finds": ["first"]});
    reader.write("my hunt/hunt.json", &progress.to_string());
    format!("{hunt} --for 0s --out 'my hunt'")
}

#[test]
#[ignore = "slow"]
fn a_run() {
    let run = "gauntlet run 'my scenario.toml' --bug prev-kv --set 'traffic.time=150 ms' --known 'my bugs.toml' --out 'my runs'";
    assert_eq!(with_builds("").follow(run, &WRONG_PREVIOUS_VALUE), ["run"]);
}

#[test]
#[ignore = "needs processor time: shrinking has a time limit"]
fn a_suite_and_the_next_steps_of_its_reproduction() {
    let suite = "gauntlet ci 'my scenario.toml' --store 'new build/etcd' --known 'my bugs.toml' --seed 1 --out 'my runs'";
    assert_eq!(
        with_builds(BUGS).follow(suite, &WRONG_PREVIOUS_VALUE),
        ["reproduce", "reproduce report.html", "run", "shrink"]
    );
}

#[test]
#[ignore = "slow"]
fn a_comparison_with_a_violation() {
    let mut reader = with_builds(BUGS);
    reader.write("my requests.jsonl", COMPACTED_WATCH);
    assert_eq!(
        reader.follow(&comparison("my requests.jsonl"), &MISSED_EVENT),
        ["ci", "hunt --replay", "reproduce"]
    );
}

#[test]
#[ignore = "slow"]
fn a_comparison_with_a_different_response() {
    let mut reader = with_builds("--max-txn-ops=1");
    let cluster = r#"{"members":1,"clients":1}"#;
    reader.write("my requests.jsonl", &format!("{cluster}\n{TWO_PUTS}\n"));
    assert_eq!(
        reader.follow(&comparison("my requests.jsonl"), &REJECTED_PUTS),
        ["ci", "hunt --replay"]
    );
}

#[test]
#[ignore = "slow"]
fn a_hunt_with_a_planted_bug() {
    let mut reader = Reader::new();
    let hunt = stopped_hunt(&reader, COMPACTED_WATCH, &["embedded"], "--bug 18089");
    let failure = Failure {
        exit: 5,
        symptom: "without the delete of a",
    };
    assert_eq!(
        reader.follow(&hunt, &failure),
        ["hunt --list", "hunt --replay"]
    );
}

#[test]
#[ignore = "slow"]
fn a_hunt_with_two_stores() {
    let mut reader = with_builds("--max-txn-ops=1");
    let cluster = r#"{"members":1,"clients":1,"twin":{"store":"base build/etcd"}}"#;
    let hunt = stopped_hunt(
        &reader,
        &format!("{cluster}\n{TWO_PUTS}\n"),
        &["new build/etcd", "base build/etcd"],
        "",
    );
    assert_eq!(reader.follow(&hunt, &REJECTED_PUTS), ["hunt --replay"]);
}

#[test]
#[ignore = "needs etcd 3.6.17 and 3.7.4"]
fn a_hunt_with_a_known_bug_and_its_script() {
    let requests = r#"{"members":1,"clients":1}
{"call":"Lease/LeaseGrant","request":{"ID":"7","TTL":"600"}}
{"call":"KV/Put","request":{"key":"YQ==","lease":"7"}}
{"call":"KV/Range","request":{"key":"YQ==","keysOnly":true}}
"#;
    let mut reader = Reader::new();
    let hunt = stopped_hunt(&reader, requests, &["etcd@3.7.4"], "");
    let failure = Failure {
        exit: 5,
        symptom: "#22209",
    };
    assert_eq!(
        reader.follow(&hunt, &failure),
        ["hunt --list", "hunt --replay"]
    );

    for (release, has_lease) in [("etcd@3.7.4", false), ("etcd@3.6.17", true)] {
        let printed = reader.run_script(&reader.scripts[0], release);
        let (responses, ending) = printed.split_once("Wrong: ").expect(&printed);
        let last = responses.lines().last().unwrap();
        assert!(last.contains("YQ=="), "{printed}");
        assert_eq!(last.contains(r#""lease":"7""#), has_lease, "{printed}");
        for part in ["no lease", "lease 7", "\nRight: "] {
            assert!(ending.contains(part), "{printed}");
        }
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "slow"]
fn a_crash_state() {
    let mut reader = Reader::new();
    reader.write("my scenario.toml", crate::crash_states::DEFRAGMENTS);
    let run = "gauntlet run 'my scenario.toml' --crash-states=10 --bug 14685 --out 'my runs'";
    let failure = Failure {
        exit: 1,
        symptom: "VIOLATED recovers",
    };
    assert_eq!(reader.follow(run, &failure), ["reproduce"]);
}

#[test]
#[ignore = "slow"]
fn a_test_of_the_users_command() {
    let mut reader = with_builds("");
    reader.write(
        "single.toml",
        "name = 'single'\ntitle = 'One member'\ncluster.members = 1\n",
    );
    let test = r#"gauntlet test single.toml --store 'new build/etcd' --out 'my runs' -- sh -c "echo \"it's <\$((6 * 7))>\"; exit 3""#;
    let failure = Failure {
        exit: 6,
        symptom: "it's <42>",
    };
    assert_eq!(reader.follow(test, &failure), ["test"]);
}
