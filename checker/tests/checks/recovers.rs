//! The verdict on recorded restarts.

use checker::history::ObservationRecord;
use checker::known::KnownBug;
use checker::run::About;
use checker::verdict::FindingKind;
use checker::verdict::Guarantee::{Durable, Recovers};
use checker::verdict::Verdict::{self, Holds, Inconclusive, Violated};
use serde_json::{Value, json};
use testkit::cluster::Sim;

use super::consequences::judged;
use super::excuses::bug_after;
use crate::checks::expect;

/// Asserts the verdict on 100 restarts with these further fields.
#[track_caller]
fn assert_verdict(mut record: Value, verdict: Verdict) {
    record["restarted"] = 100.into();
    record["states"] = 1_000.into();
    let mut sim = Sim::new();
    sim.observations.push(ObservationRecord::CrashStates(
        serde_json::from_value(record).unwrap(),
    ));
    expect(&sim.finish(), Recovers, verdict);
}

#[test]
fn one_state_that_was_not_judged_prevents_a_pass() {
    for (reason, count, verdict) in [
        ("no_data", 99, Holds),
        ("no_data", 100, Inconclusive),
        ("removed", 50, Holds),
        ("starved", 1, Inconclusive),
        ("suspended", 1, Inconclusive),
        ("no_log", 1, Inconclusive),
        ("keys_ambiguous", 1, Inconclusive),
        ("of_a_later_format", 1, Inconclusive),
    ] {
        assert_verdict(
            json!({"uncompared": [[{"reason": reason}, count]]}),
            verdict,
        );
    }
}

#[test]
fn an_interrupted_search_keeps_its_violations_and_never_passes() {
    assert_verdict(json!({"was_interrupted": true}), Inconclusive);
    let window = json!({"member": "m1", "problem": {"kind": "cannot-recover"}});
    assert_verdict(
        json!({"was_interrupted": true, "windows": [window]}),
        Violated,
    );
}

#[test]
fn released_records_are_judged_again() {
    assert_verdict(json!({"not_compared": {"it had no WAL yet": 5}}), Holds);
    assert_verdict(
        json!({"not_judged": {"the member rejected a Raft message": 5}}),
        Inconclusive,
    );
}

#[test]
fn a_member_is_not_blamed_for_a_full_disk_or_if_its_control_fails() {
    let window = |line: &str, control: Value| json!({"member": "m1", "problem": {"kind": "cannot-recover", "lines": [line]}, "failed_control": control});
    let panic = window("panic: bad page", Value::Null);
    let full = window(
        r#"{"level":"fatal","error":"no space left on device","sta"#,
        Value::Null,
    );
    let misconfigured = window("invalid flag", json!({"text": "It exited."}));
    assert_verdict(json!({"windows": [full]}), Inconclusive);
    assert_verdict(json!({"windows": [misconfigured]}), Inconclusive);
    assert_verdict(json!({"windows": [full, misconfigured, panic]}), Violated);
}

#[test]
fn only_the_missing_sync_itself_is_more_than_a_resemblance() {
    let rename = json!({"verb": "rename", "path": "member/snap/db", "renamed_from": "member/snap/0a.snap.db"});
    let window = json!({"member": "m1", "crashes": ["power loss"], "lost": {"change": rename},
        "problem": {"kind": "wrong-recovery"}});
    let record = serde_json::from_value(json!({"restarted": 1, "windows": [window]})).unwrap();
    let mut sim = Sim::new();
    sim.observations
        .push(ObservationRecord::CrashStates(record));
    let recorded = sim.finish();
    for (precondition, only_resembles) in [("lost-installation", false), ("killed", true)] {
        let bug = KnownBug {
            own_build: Some("3.7.5".into()),
            ..bug_after(precondition, FindingKind::WrongRecovery, &[Durable])
        };
        let judgement = judged(&recorded, About::default(), Vec::new(), vec![bug]);
        assert_eq!(judgement.known[0].only_resembles, only_resembles);
        assert_eq!(judgement.summary.contains("resembles"), only_resembles);
    }
}

#[test]
fn what_the_recording_shows_is_a_violation_without_a_bad_restart() {
    for kind in ["wrong-commit", "wrong-snapshot", "missing-sync"] {
        let window = json!({"member": "m1", "problem": {"kind": kind}});
        assert_verdict(json!({"windows": [window]}), Violated);
    }
    let harmless = json!({"harmless_syncs": ["m1 renamed a to b."]});
    assert_verdict(harmless, Holds);
}
