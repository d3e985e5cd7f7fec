use checker::history::ProcessEventKind::{Signalled, Started};
use checker::history::{MaintenanceRequest, Request};
use checker::run::{About, Conformance, Recorded, Run};
use checker::verdict::Verdict::{Holds, NotRun, Violated};
use checker::verdict::{CheckReport, Guarantee};
use serde_json::{Value, from_value, json};
use testkit::cluster::{ALL, End, Sim, id, put};

const FUTURE: (i32, &str) = (
    11,
    "etcdserver: mvcc: required revision is a future revision",
);
const COMPACTED: (i32, &str) = (11, "etcdserver: mvcc: required revision has been compacted");
const DOWNGRADING: (i32, &str) = (9, "etcdserver: cluster has a downgrade job in progress");

pub(super) fn on_etcd(records: &Recorded) -> Run<'_> {
    let mut run = Run::of(records, About::default());
    run.conformance = Conformance::full();
    run.conformance.release = "3.7.4".into();
    run.conformance.flags = vec!["--quota-backend-bytes=65536".into()];
    run
}

/// The violations, each as `KIND FIELD`.
fn kinds(report: &CheckReport) -> Vec<String> {
    assert!([Holds, Violated].contains(&report.verdict), "{report:#?}");
    let kinds = report.findings.iter().flat_map(|finding| &finding.kind);
    kinds
        .map(|kind| format!("{} {}", kind.what, kind.field))
        .collect()
}

fn violations(records: &Recorded) -> Vec<String> {
    kinds(&checker::checks::one(&on_etcd(records), Guarantee::Headers).unwrap())
}

#[track_caller]
fn assert_holds(records: &Recorded) {
    assert_eq!(violations(records), [""; 0]);
}

fn merge(value: &mut Value, changes: &Value) {
    match changes.as_object() {
        Some(fields) => fields
            .iter()
            .for_each(|(name, change)| merge(&mut value[name], change)),
        None => *value = changes.clone(),
    }
}

/// Records a successful request. The header is correct unless `fields` changes it.
pub(super) fn call(sim: &mut Sim, member: &str, request: Value, fields: &Value) {
    let id = sim.invoke(member, None, from_value(request).unwrap());
    let mut response = json!({"header": sim.header(member)});
    merge(&mut response, fields);
    let outcome = json!({"status": "ok", "response": response});
    let record = json!({"type": "return", "id": id, "at": sim.tick(), "outcome": outcome});
    sim.history.push(from_value(record).unwrap());
}

pub(crate) fn lock_with_wrong_key_and_cluster(sim: &mut Sim) {
    let request = json!({"op": "lock", "call": "lock", "name": "n", "lease": "1"});
    let response = json!({"op": "lock", "key": "other", "header": {"cluster_id": "42"}});
    call(sim, "m1", request, &response);
}

fn fail(sim: &mut Sim, request: Value, end: End) {
    sim.client("m2", None, from_value(request).unwrap(), &[], end);
}

pub(super) fn status(sim: &mut Sim, member: &str, changes: &Value) {
    let index = sim.index.to_string();
    let mut response = json!({
        "op": "status", "version": "3.7.4", "leader": id("m1").to_string(),
        "raft_index": index, "raft_applied_index": index, "db_size": 8192,
    });
    merge(&mut response, changes);
    call(
        sim,
        member,
        json!({"op": "maintenance", "call": "status"}),
        &response,
    );
}

pub(super) fn write(sim: &mut Sim, member: &str) {
    for _ in 0..3 {
        let value = sim.now.to_string();
        sim.put(member, "k", &value);
    }
}

/// Runs `middle` at revision 4 and index 13, between correct writes and Status responses of m2.
fn surround(middle: impl FnOnce(&mut Sim)) -> Recorded {
    let mut sim = Sim::new();
    status(&mut sim, "m2", &json!({}));
    write(&mut sim, "m2");
    middle(&mut sim);
    write(&mut sim, "m2");
    status(&mut sim, "m2", &json!({}));
    sim.records()
}

#[test]
fn each_impossible_status_field_is_reported() {
    for (change, kind) in [
        (
            json!({"header": {"cluster_id": "7"}}),
            "identity cluster_id",
        ),
        (
            json!({"header": {"member_id": id("m3").to_string()}}),
            "identity member_id",
        ),
        (json!({"header": {"raft_term": "1"}}), "term raft_term"),
        (json!({"header": {"raft_term": "3"}}), "term raft_term"),
        (json!({"raft_term": 1}), "term raft_term"),
        (json!({"raft_term": 3}), "term raft_term"),
        (
            json!({"header": {"leader_id": "987654"}}),
            "leader leader_id",
        ),
        (
            json!({"header": {"revision": -1}}),
            "header-revision revision",
        ),
        (
            json!({"header": {"revision": 3}}),
            "header-revision revision",
        ),
        (
            json!({"header": {"revision": 5}}),
            "header-revision revision",
        ),
        (json!({"leader": id("m3").to_string()}), "leader leader"),
        (json!({"leader": "987654"}), "leader leader"),
        (json!({"raft_index": "10"}), "status raft_index"),
        (json!({"raft_index": "99"}), "status raft_index"),
        (
            json!({"raft_applied_index": "99"}),
            "status raft_applied_index",
        ),
        (json!({"version": "3.6.17"}), "status version"),
        (
            json!({"storage_version": "9.9.0"}),
            "status storage_version",
        ),
        (json!({"db_size": 0}), "status db_size"),
        (json!({"db_size": 8193}), "status db_size"),
        (json!({"db_size_in_use": 16384}), "status db_size_in_use"),
        (json!({"db_size_quota": 5}), "status db_size_quota"),
        (
            json!({"db_size_quota": 2_i64 << 30}),
            "status db_size_quota",
        ),
        (json!({"downgrade_to": "3.6.0"}), "status downgrade_to"),
    ] {
        let records = surround(|sim| status(sim, "m2", &change));
        let mut found = violations(&records);
        found.dedup();
        assert_eq!(found, [kind], "{change}");
        // A store that has declared nothing is not judged.
        crate::checks::expect(&records, Guarantee::Headers, NotRun);
    }
}

#[test]
fn status_may_be_stale_and_is_not_atomic() {
    assert_holds(&surround(|sim| {
        status(
            sim,
            "m3",
            &json!({"header": {"raft_term": "1", "revision": 1}, "leader": "0"}),
        );
        status(
            sim,
            "m2",
            &json!({"raft_applied_index": "14", "db_size": 4096, "db_size_in_use": 8192, "db_size_quota": 65536}),
        );
    }));
}

#[test]
fn only_key_value_calls_need_a_revision() {
    let unset = |request: Value, mut response: Value| {
        response["header"] = json!({"revision": 0});
        violations(&surround(|sim| call(sim, "m2", request, &response)))
    };
    let maintenance = |call| json!({"op": "maintenance", "call": call});
    let hash = json!({"op": "hash_kv", "hash": 1, "compact_revision": -1, "hash_revision": 4});
    for (request, response) in [
        (
            maintenance("snapshot"),
            json!({"op": "snapshot", "bytes": 544}),
        ),
        (maintenance("defragment"), json!({"op": "defragment"})),
        (
            json!({"op": "maintenance", "call": "hash_kv", "revision": 0}),
            hash,
        ),
        (
            json!({"op": "lease_list"}),
            json!({"op": "leases", "leases": []}),
        ),
        (
            json!({"op": "accounts", "of": "users"}),
            json!({"op": "accounts", "listed": []}),
        ),
    ] {
        assert_eq!(unset(request.clone(), response), [""; 0], "{request}");
    }
    let range = json!({"op": "range", "kvs": [], "count": 0});
    assert_eq!(
        unset(json!({"op": "range", "key": "a"}), range),
        ["header-revision revision"]
    );
}

#[test]
fn the_leader_in_a_header_may_be_unknown_but_is_unique_in_a_term() {
    let name = |leaders: [u64; 2]| {
        violations(&surround(|sim| {
            for leader in leaders {
                status(
                    sim,
                    "m2",
                    &json!({"header": {"leader_id": leader.to_string()}}),
                );
            }
        }))
    };
    assert_eq!(name([id("m1"), 0]), [""; 0]);
    assert_eq!(name([id("m1"), id("m1")]), [""; 0]);
    assert_eq!(name([id("m1"), id("m3")]), ["leader leader_id"]);
}

#[test]
fn a_defragmentation_can_come_between_the_two_sizes() {
    assert_holds(&surround(|sim| {
        let defragment = Request::Maintenance(MaintenanceRequest::Defragment);
        sim.invoke("m2", None, defragment);
        status(sim, "m2", &json!({"db_size_in_use": 16384}));
    }));
}

#[test]
fn a_new_leader_may_come_with_the_old_term() {
    assert_holds(&surround(|sim| {
        status(sim, "m3", &json!({"leader": id("m3").to_string()}));
        sim.put("m2", "k", "appended by the deposed leader");
        sim.term += 1;
    }));
}

#[test]
fn a_restarted_member_may_report_an_old_term_until_it_writes() {
    let restart = |writes| {
        surround(|sim| {
            status(sim, "m3", &json!({}));
            sim.process("m3", Signalled { signal: 9 }, true);
            sim.process("m3", Started, true);
            sim.term = 1;
            status(
                sim,
                "m3",
                &json!({"raft_index": "3", "raft_applied_index": "3"}),
            );
            if writes {
                write(sim, "m3");
            }
            sim.term = 2;
        })
    };
    assert_holds(&restart(false));
    let mut records = restart(true);
    assert_eq!(violations(&records), ["term raft_term"]);

    // A restore starts a new log.
    let at = on_etcd(&records).processes().last().unwrap().at;
    let step = ["begin", "end"].map(|phase| json!({"type": "fault", "step": 0, "at": at, "action": "restore", "targets": [], "phase": phase}));
    records.faults.list = from_value(json!(step)).unwrap();
    assert_holds(&records);
}

#[test]
fn watch_messages_have_the_members_identity() {
    let records = surround(|sim| {
        let id = sim.invoke(
            "m2",
            None,
            from_value(json!({"op": "watch", "key": "k"})).unwrap(),
        );
        let message = json!({"type": "watch", "id": id, "at": sim.tick(), "response": {"header": sim.header("m3")}});
        sim.history.push(from_value(message).unwrap());
    });
    assert_eq!(violations(&records), ["identity member_id"]);
}

#[test]
fn only_local_calls_may_have_a_stale_revision() {
    let stale = |request, op| {
        let response = json!({"op": op, "header": {"revision": 3}, "leases": [], "listed": []});
        surround(|sim| call(sim, "m3", request, &response))
    };
    assert_holds(&stale(json!({"op": "lease_list"}), "leases"));
    let users = stale(json!({"op": "accounts", "of": "users"}), "accounts");
    assert_eq!(violations(&users), ["header-revision revision"]);
}

#[test]
fn the_revisions_of_a_diverged_member_are_not_reported_again() {
    for (applied_on, is_reported) in [(ALL, true), (&ALL[..2], false)] {
        let mut sim = Sim::new();
        sim.client("m1", None, put("k", "1"), applied_on, End::Ok);
        let response = json!({"op": "auth", "header": {"revision": 1}});
        call(
            &mut sim,
            "m3",
            json!({"op": "auth", "change": "role_add", "role": "r"}),
            &response,
        );
        let records = sim.finish();
        let mut run = Run::of(&records, About::default());
        run.conformance = Conformance::full();
        let judgement = checker::judge::judge(&mut run, &Default::default());
        assert_eq!(judgement.verdict, Violated);
        assert_eq!(
            judgement
                .broken()
                .any(|guarantee| guarantee == Guarantee::Headers),
            is_reported
        );
    }
}

#[test]
fn headers_inside_a_transaction_follow_its_first_change() {
    let txn = |revisions: [i64; 3], term: &str| {
        let (read, write) = (
            json!({"op": "range", "key": "a"}),
            json!({"op": "put", "key": "b", "value": ""}),
        );
        let request =
            json!({"op": "txn", "compare": [], "success": [read, write, read], "failure": []});
        let responses = ["range", "put", "range"].iter().zip(revisions).map(|(op, revision)| {
            let header = json!({"cluster_id": "0", "member_id": "0", "raft_term": term, "revision": revision});
            json!({"op": op, "header": header, "kvs": [], "count": 0})
        });
        let response =
            json!({"op": "txn", "succeeded": true, "responses": Vec::from_iter(responses)});
        surround(|sim| {
            sim.apply(&put("b", ""), ALL);
            call(sim, "m2", request, &response);
        })
    };
    assert_holds(&txn([4, 5, 5], "0"));
    assert_eq!(violations(&txn([4, 5, 5], "9")), ["identity responses"]);
    for revisions in [[5, 5, 5], [4, 4, 5], [4, 5, 4], [0, 5, 5]] {
        assert_eq!(
            violations(&txn(revisions, "0")),
            ["header-revision responses"]
        );
    }
}

fn hash_kv(revision: i64) -> Value {
    json!({"op": "maintenance", "call": "hash_kv", "revision": revision})
}

fn hash(sim: &mut Sim, revision: i64, changes: &Value) {
    let mut response = json!({"op": "hash_kv", "hash": 1, "compact_revision": -1});
    merge(&mut response, changes);
    call(sim, "m2", hash_kv(revision), &response);
}

#[test]
fn impossible_hashes_and_errors_are_reported() {
    for (revision, change, kind) in [
        (3, json!({"hash": 2}), "maintenance hash"),
        (3, json!({"hash_revision": 4}), "maintenance hash_revision"),
        (5, json!({}), "maintenance hash_revision"),
        (
            3,
            json!({"compact_revision": 2}),
            "maintenance compact_revision",
        ),
    ] {
        let records = surround(|sim| {
            hash(sim, 3, &json!({}));
            hash(sim, revision, &change);
        });
        assert_eq!(violations(&records), [kind]);
    }
    for error in [FUTURE, COMPACTED] {
        let records = surround(|sim| fail(sim, hash_kv(4), End::Error(error)));
        assert_eq!(violations(&records), ["maintenance error"]);
    }
}

#[test]
fn hashes_follow_compactions() {
    let compact = || json!({"op": "compact", "revision": 3});
    assert_holds(&surround(|sim| {
        fail(sim, compact(), End::Timeout);
        hash(sim, 4, &json!({}));
        hash(sim, 4, &json!({"hash": 2, "compact_revision": 3}));
        fail(sim, hash_kv(2), End::Error(COMPACTED));
        fail(sim, hash_kv(5), End::Error(FUTURE));
    }));
    let outdated = |revision| {
        surround(|sim| {
            call(sim, "m1", compact(), &json!({"op": "compact"}));
            write(sim, "m2");
            hash(sim, revision, &json!({}));
        })
    };
    // The hash of revision 3 may be cached.
    assert_holds(&outdated(3));
    assert_eq!(violations(&outdated(4)), ["maintenance compact_revision"]);
}

#[test]
fn a_snapshot_ends_with_a_checksum() {
    let snapshot = |bytes: u64| {
        let response = json!({"op": "snapshot", "bytes": bytes, "header": checker::history::ResponseHeader::default()});
        surround(|sim| {
            call(
                sim,
                "m2",
                json!({"op": "maintenance", "call": "snapshot"}),
                &response,
            )
        })
    };
    assert_holds(&snapshot(8192 + 32));
    assert_eq!(violations(&snapshot(8192)), ["maintenance bytes"]);
}

#[test]
fn a_downgrade_is_in_progress_only_once_enabled() {
    let enable =
        |version| json!({"op": "maintenance", "call": "downgrade_enable", "version": version});
    let succeed = |sim: &mut Sim, version| {
        call(
            sim,
            "m2",
            enable(version),
            &json!({"op": "downgrade", "version": "3.7"}),
        )
    };
    assert_holds(&surround(|sim| {
        fail(sim, enable("3.6"), End::Timeout);
        status(sim, "m2", &json!({"downgrade_to": "3.6.0"}));
        fail(sim, enable("3.6"), End::Error(DOWNGRADING));
    }));
    assert_holds(&surround(|sim| succeed(sim, "3.6")));
    let rejected = surround(|sim| fail(sim, enable("3.6"), End::Error(DOWNGRADING)));
    let twice = surround(|sim| (0..2).for_each(|_| succeed(sim, "3.6")));
    for records in [rejected, twice] {
        assert_eq!(violations(&records), ["maintenance downgrade"]);
    }
    assert_eq!(
        violations(&surround(|sim| succeed(sim, "3.7"))),
        ["maintenance version"]
    );
}
