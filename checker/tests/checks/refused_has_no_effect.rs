use checker::history::{
    Event, EventKind, PutRequest, RangeRequest, Record, Request, TxnOp, TxnRequest, WatchDelivery,
    WatchRequest, WatchResponse,
};
use checker::verdict::Guarantee::RefusedHasNoEffect;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use crate::checks::{cut, expect, says};
use testkit::cluster::{ALL, DENIED, End, Sim, delete, get, put};

const NOBODY: &[&str] = &[];

#[test]
fn rejected_write_that_is_never_observed_holds() {
    let mut sim = Sim::new();
    sim.client(
        "m2",
        Some("alice"),
        put("z/1", "forbidden"),
        NOBODY,
        End::Error(DENIED),
    );
    sim.put("m1", "k", "v");
    let report = expect(&sim.finish(), RefusedHasNoEffect, Holds);
    assert!(report.findings.is_empty());
}

#[test]
fn rejected_write_read_on_another_member_is_reported_with_both_members() {
    let mut sim = Sim::new();
    let refused = sim.client(
        "m2",
        Some("alice"),
        put("b1", "w7"),
        &["m1", "m3"],
        End::Error(DENIED),
    );
    let read = sim.client("m3", None, get("b1"), NOBODY, End::Ok);
    let report = expect(&sim.finish(), RefusedHasNoEffect, Violated);
    says(
        &report,
        &["m2 returned", "permission denied", "on b1", "m3"],
    );
    let first = &report.findings[0];
    assert_eq!(first.operations[..2], [refused, read]);
    assert_eq!(first.members[0], "m2");
    assert!(first.explanation[0].contains("as alice"), "{first:?}");
}

#[test]
fn rejected_write_is_detected_in_final_contents_and_in_watch_events() {
    let mut sim = Sim::new();
    sim.client(
        "m2",
        Some("alice"),
        put("b1", "w7"),
        &["m1"],
        End::Error(DENIED),
    );
    let records = sim.finish();
    says(
        &expect(&records, RefusedHasNoEffect, Violated),
        &["m1 showed"],
    );

    let mut sim = Sim::new();
    let watch = Request::Watch(WatchRequest {
        key: "b1".into(),
        ..WatchRequest::default()
    });
    let id = sim.invoke("m3", None, watch);
    sim.client(
        "m2",
        Some("alice"),
        put("b1", "w7"),
        &["m1"],
        End::Error(DENIED),
    );
    let kv = sim.stores["m1"].keys.values().next().unwrap().clone();
    let at = sim.tick();
    let event = Event {
        kind: EventKind::Put,
        kv,
        prev_kv: None,
    };
    let response = WatchResponse {
        events: vec![event],
        ..WatchResponse::default()
    };
    sim.history
        .push(Record::Watch(WatchDelivery { id, at, response }));
    let mut records = sim.records();
    says(
        &expect(&records, RefusedHasNoEffect, Violated),
        &["m3 showed"],
    );
    cut(&mut records.history, usize::MAX);
    expect(&records, RefusedHasNoEffect, Violated);
}

#[test]
fn final_contents_are_not_evidence_if_the_history_is_truncated() {
    let mut sim = Sim::new();
    sim.client(
        "m2",
        Some("alice"),
        put("b1", "w7"),
        &["m1"],
        End::Error(DENIED),
    );
    let mut records = sim.finish();
    cut(&mut records.history, usize::MAX);
    expect(&records, RefusedHasNoEffect, Holds);
}

#[test]
fn value_that_another_request_also_wrote_is_not_evidence() {
    let mut sim = Sim::new();
    sim.client(
        "m2",
        Some("alice"),
        put("b1", "twice"),
        NOBODY,
        End::Error(DENIED),
    );
    sim.client("m1", None, put("b1", "twice"), ALL, End::Ok);
    says(
        &expect(&sim.finish(), RefusedHasNoEffect, NotRun),
        &["1 rejected write (the request writes no unique value"],
    );
}

#[test]
fn each_rejected_write_gets_its_own_finding() {
    let mut sim = Sim::new();
    for index in 0..3 {
        let request = put("b1", &format!("w{index}"));
        sim.client(
            "m2",
            Some("alice"),
            request,
            &["m1", "m3"],
            End::Error(DENIED),
        );
        sim.client("m1", None, get("b1"), NOBODY, End::Ok);
    }
    assert_eq!(
        expect(&sim.finish(), RefusedHasNoEffect, Violated)
            .findings
            .len(),
        3
    );
}

#[test]
fn rejected_transaction_with_several_puts_is_one_finding() {
    let put_op = |key: &str, value: &str| {
        TxnOp::Put(PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        })
    };
    let read = TxnOp::Range(RangeRequest {
        key: "z".into(),
        ..RangeRequest::default()
    });
    let request = Request::Txn(TxnRequest {
        compare: vec![],
        success: vec![put_op("b1", "w1"), put_op("b2", "w2"), read],
        failure: vec![],
        ..Default::default()
    });
    let mut sim = Sim::new();
    let id = sim.client("m2", Some("alice"), request, NOBODY, End::Error(DENIED));
    sim.apply(&put("b1", "w1"), &["m1"]);
    sim.apply(&put("b2", "w2"), &["m1"]);
    let report = expect(&sim.finish(), RefusedHasNoEffect, Violated);
    assert_eq!(report.findings.len(), 1, "{report:#?}");
    assert_eq!(report.findings[0].operations, [id]);
    let reported = report.findings[0].explanation.join("\n");
    assert!(
        reported.contains("2 values of this request") && reported.contains("evaluates the reads"),
        "{reported}"
    );
}

#[test]
fn timeouts_and_rejected_reads_do_not_count_as_rejected_writes() {
    let mut sim = Sim::new();
    sim.client("m2", Some("alice"), put("b1", "w"), ALL, End::Timeout);
    sim.client("m2", Some("alice"), get("z"), NOBODY, End::Error(DENIED));
    expect(&sim.finish(), RefusedHasNoEffect, NotRun);
}

#[test]
fn rejected_delete_cannot_be_traced() {
    let mut sim = Sim::new();
    sim.client("m2", Some("alice"), delete("z"), NOBODY, End::Error(DENIED));
    expect(&sim.finish(), RefusedHasNoEffect, NotRun);

    // An untraceable write does not prevent the others from being checked.
    let mut sim = Sim::new();
    sim.client("m2", Some("alice"), delete("z"), NOBODY, End::Error(DENIED));
    sim.client(
        "m2",
        Some("alice"),
        put("z", "w"),
        NOBODY,
        End::Error(DENIED),
    );
    expect(&sim.finish(), RefusedHasNoEffect, Holds);
}
