//! The verdict on recorded restarts.

use checker::history::ObservationRecord;
use checker::verdict::Guarantee::Recovers;
use checker::verdict::Verdict::{self, Holds, Inconclusive, Violated};
use serde_json::{Value, json};
use testkit::cluster::Sim;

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
