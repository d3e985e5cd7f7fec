use checker::history::ProcessEventKind::{Signalled, Started};
use checker::run::{About, Conformance, Run};
use checker::verdict::Guarantee::Errors;
use checker::verdict::{Finding, Verdict};
use serde_json::{Value, from_value, json};
use testkit::cluster::{End, Sim};

/// Records a request to m1 that fails with the error of this rule.
fn fail(sim: &mut Sim, request: &Value, rule: &str) {
    let rule = api::errors::rule(rule).unwrap();
    send(sim, request, End::Error((rule.codes[0], rule.message)));
}

pub(crate) fn read_that_lacks_a_lease(sim: &mut Sim) {
    let error = End::Error((5, "etcdserver: requested lease not found"));
    send(sim, &json!({"op": "range", "key": "k"}), error);
}

fn send(sim: &mut Sim, request: &Value, end: End) {
    sim.client("m1", None, from_value(request.clone()).unwrap(), &[], end);
}

fn respond(sim: &mut Sim, request: &Value, mut response: Value) {
    let id = sim.invoke("m1", None, from_value(request.clone()).unwrap());
    response["header"] = json!(sim.header("m1"));
    let outcome = json!({"status": "ok", "response": response});
    let record = json!({"type": "return", "id": id, "at": sim.tick(), "outcome": outcome});
    sim.history.push(from_value(record).unwrap());
}

fn succeed(sim: &mut Sim, request: &Value) {
    let response = json!({"op": request["op"], "succeeded": true, "responses": [], "deleted": 1, "kvs": [], "count": 0});
    respond(sim, request, response);
}

/// Checks the requests that `record` adds after a put of the key `k` at revision 2.
fn findings(flags: &[&str], record: impl FnOnce(&mut Sim)) -> Vec<Finding> {
    let mut sim = Sim::new();
    sim.put("m1", "k", "1");
    record(&mut sim);
    let records = sim.records();
    crate::checks::expect(&records, Errors, Verdict::NotRun);
    let mut run = Run::of(&records, About::default());
    run.conformance = Conformance::full();
    run.conformance.flags = flags.iter().map(ToString::to_string).collect();
    let report = checker::checks::one(&run, Errors).unwrap();
    assert!([Verdict::Holds, Verdict::Violated].contains(&report.verdict));
    report.findings
}

fn holds(record: impl FnOnce(&mut Sim)) -> bool {
    findings(&[], record).is_empty()
}

fn with(mut request: Value, field: &str, value: impl Into<Value>) -> Value {
    request[field] = value.into();
    request
}

fn get() -> Value {
    json!({"op": "range", "key": "k"})
}

fn put() -> Value {
    json!({"op": "put", "key": "k", "value": "v"})
}

fn delete(end: &str) -> Value {
    json!({"op": "delete", "key": "a", "range_end": end})
}

fn txn(ops: &[Value]) -> Value {
    json!({"op": "txn", "compare": [], "success": ops, "failure": []})
}

#[test]
fn invalid_requests_must_fail_and_valid_ones_must_not() {
    let keeps_lease = with(put(), "ignore_lease", true);
    let either_branch = with(txn(&[put()]), "failure", vec![put()]);
    let hundred = txn(&vec![get(); 100]);
    for (rule, invalid, valid) in [
        ("empty-key", txn(&[txn(&[with(get(), "key", "")])]), get()),
        ("value-provided", with(put(), "ignore_value", true), put()),
        (
            "lease-provided",
            txn(&[with(keeps_lease.clone(), "lease", "7")]),
            keeps_lease,
        ),
        (
            "duplicate-key",
            txn(&[put(), txn(&[put()])]),
            txn(&[either_branch]),
        ),
        (
            "duplicate-key",
            txn(&[put(), delete("l")]),
            txn(&[put(), delete("k"), delete("k")]),
        ),
        (
            "too-many-ops",
            with(hundred.clone(), "failure", vec![hundred]),
            txn(&[get()]),
        ),
    ] {
        assert!(holds(|sim| fail(sim, &invalid, rule)), "{invalid}");
        assert!(holds(|sim| send(sim, &invalid, End::Timeout)), "{invalid}");
        assert!(!holds(|sim| succeed(sim, &invalid)), "{invalid}");
        assert!(holds(|sim| succeed(sim, &valid)), "{valid}");
        assert!(!holds(|sim| fail(sim, &valid, rule)), "{valid}");
    }
}

#[test]
fn overlaps_that_etcd_overlooks_may_have_either_outcome() {
    for request in [
        txn(&[delete("\0"), put()]),
        txn(&[txn(&[put()]), txn(&[delete("l")])]),
    ] {
        assert!(holds(|sim| succeed(sim, &request)));
        assert!(holds(|sim| fail(sim, &request, "duplicate-key")));
    }
}

#[test]
fn a_limit_applies_only_to_the_member_that_has_it() {
    let three = txn(&[get(), get(), get()]);
    for (limited, succeeds, expected) in [
        ("m1", true, Verdict::Violated),
        ("m1", false, Verdict::Holds),
        ("m2", true, Verdict::Holds),
        ("m2", false, Verdict::Violated),
    ] {
        let mut sim = Sim::new();
        sim.put("m1", "k", "1");
        if succeeds {
            succeed(&mut sim, &three);
        } else {
            fail(&mut sim, &three, "too-many-ops");
        }
        let records = sim.records();
        let mut run = Run::of(&records, About::default());
        run.conformance = Conformance::full();
        run.conformance
            .member_flags
            .insert(limited.into(), vec!["--max-txn-ops=2".into()]);
        let report = checker::checks::one(&run, Errors).unwrap();
        assert_eq!(report.verdict, expected, "{limited}, {succeeds}");
    }
}

#[test]
fn limits_follow_the_flags() {
    let three = txn(&[get(), get(), get()]);
    for (flag, may_succeed, may_fail) in [
        ("--max-txn-ops=2", false, true),
        ("--max-txn-ops=3", true, false),
        ("--config-file=a.yaml", true, true),
    ] {
        assert_eq!(
            findings(&[flag], |sim| succeed(sim, &three)).is_empty(),
            may_succeed
        );
        assert_eq!(
            findings(&[flag], |sim| fail(sim, &three, "too-many-ops")).is_empty(),
            may_fail
        );
    }
}

#[test]
fn an_error_needs_a_request_that_can_cause_it() {
    let negative = with(get(), "revision", -1);
    let leases = json!({"op": "lease_list"});
    let status = json!({"op": "maintenance", "call": "status"});
    for (rule, possible, impossible) in [
        ("range-compacted", with(get(), "revision", 1), get()),
        ("range-compacted", txn(&[get(), negative.clone()]), negative),
        ("range-future-revision", with(get(), "revision", 9), status),
        ("lease-not-found", with(put(), "lease", "7"), put()),
        (
            "lease-exists",
            json!({"op": "lease_grant", "id": "7", "ttl": 5}),
            leases,
        ),
        (
            "request-too-large",
            with(put(), "value", "x".repeat(1 << 21)),
            put(),
        ),
        (
            "member-not-found",
            json!({"op": "cluster", "call": "promote", "id": "7"}),
            get(),
        ),
    ] {
        assert!(holds(|sim| fail(sim, &possible, rule)), "{rule}");
        assert!(holds(|sim| fail(sim, &impossible, "no-leader")));
        let found = findings(&[], |sim| (0..3).for_each(|_| fail(sim, &impossible, rule)));
        assert_eq!(
            Vec::from_iter(found.iter().map(|finding| finding.more)),
            [2],
            "{rule}"
        );
    }
}

#[test]
fn a_key_is_missing_only_after_a_possible_delete_or_expiry() {
    let may_be_missing = |record: fn(&mut Sim)| {
        holds(|sim| {
            record(sim);
            fail(sim, &with(put(), "ignore_lease", true), "put-key-not-found");
        })
    };
    assert!(!may_be_missing(|sim| succeed(sim, &delete("k"))));
    assert!(may_be_missing(|sim| succeed(sim, &txn(&[delete("l")]))));
    assert!(may_be_missing(|sim| succeed(
        sim,
        &with(put(), "lease", "7")
    )));
    assert!(!may_be_missing(|sim| {
        succeed(sim, &delete("l"));
        succeed(sim, &put());
    }));
    assert!(may_be_missing(|sim| {
        send(sim, &delete("l"), End::Timeout);
        succeed(sim, &put());
    }));
}

#[test]
fn only_a_compaction_in_progress_overtakes_a_stream() {
    let compact = json!({"op": "compact", "revision": 2});
    let stream = with(get(), "stream", true);
    assert!(holds(|sim| {
        send(sim, &compact, End::Timeout);
        fail(sim, &stream, "range-compacted");
    }));
    assert!(!holds(|sim| {
        succeed(sim, &compact);
        fail(sim, &stream, "range-compacted");
    }));
}

#[test]
fn a_process_does_not_call_its_own_revision_a_future_one() {
    let read = |sim: &mut Sim, revision: i64| {
        let request = with(with(get(), "serializable", true), "revision", revision);
        fail(sim, &request, "range-future-revision");
    };
    assert!(!holds(|sim| read(sim, 2)));
    assert!(holds(|sim| {
        sim.put("m2", "k", "2");
        read(sim, 3);
    }));
    assert!(holds(|sim| {
        sim.process("m1", Signalled { signal: 9 }, true);
        sim.process("m1", Started, true);
        read(sim, 2);
    }));
}

#[test]
fn a_response_has_the_requested_form() {
    let request = json!({"op": "lease_time_to_live", "id": "7"});
    let response =
        json!({"op": "lease_time_to_live", "id": "7", "ttl": 1, "granted_ttl": 5, "keys": ["k"]});
    assert!(holds(|sim| respond(sim, &request, response.clone())));
    assert!(!holds(|sim| respond(sim, &request, json!({"op": "auth"}))));
    assert!(!holds(|sim| respond(
        sim,
        &with(request, "omit_keys", true),
        response
    )));
}

#[test]
fn a_watch_gets_its_chosen_id() {
    for (chosen, is_correct) in [(0, true), (5, true), (6, false)] {
        let create = |sim: &mut Sim| {
            let request = json!({"op": "watch", "key": "k", "watch_id": chosen});
            let id = sim.invoke("m1", None, from_value(request).unwrap());
            let response = json!({"created": true, "watch_id": 5});
            let record = json!({"type": "watch", "id": id, "at": sim.tick(), "response": response});
            sim.history.push(from_value(record).unwrap());
        };
        assert_eq!(holds(create), is_correct);
    }
}

#[test]
fn kinds_of_request_that_never_succeeded_are_counted() {
    let mut sim = Sim::new();
    for request in [get(), get(), put()] {
        send(&mut sim, &request, End::Timeout);
    }
    succeed(&mut sim, &put());
    let records = sim.records();
    let counts = Run::of(&records, About::default()).never_succeeded();
    assert_eq!(Vec::from_iter(counts), [("range", 2)]);
}

#[test]
fn a_redacted_value_is_as_large_as_the_original() {
    for (length, is_valid) in [(1_700_000, true), (1_000, false)] {
        let value = checker::history::Bytes::from("v".repeat(length)).redacted(7);
        let put = json!({"op": "put", "key": "k", "value": value});
        let too_large = End::Error((3, "etcdserver: request is too large"));
        assert_eq!(holds(|sim| send(sim, &put, too_large)), is_valid);
    }
}

#[test]
fn a_compaction_does_not_overtake_a_transaction_that_reads_the_current_revision() {
    let error = End::Error((
        2,
        "applyTxn: failed Range: mvcc: required revision has been compacted",
    ));
    assert!(!holds(|sim| send(sim, &txn(&[get()]), error)));
    assert!(holds(|sim| send(
        sim,
        &txn(&[with(get(), "revision", 1)]),
        error
    )));
}
