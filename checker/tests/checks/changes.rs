//! Observed rules, on known releases and on newer builds.

use checker::history::{ObservationRecord, Outcome, Response};
use checker::judge::{Options, judge};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::Recorded;
use checker::verdict::{Exit, Guarantee, Judgement};
use serde_json::{Value, from_value, json};
use testkit::cluster::{Sim, id};

use super::headers::{call, on_etcd, status, write};

/// A sound run, to which `middle` adds requests at revision 4.
fn run_with(middle: impl FnOnce(&mut Sim)) -> Recorded {
    let mut sim = Sim::new();
    write(&mut sim, "m2");
    middle(&mut sim);
    write(&mut sim, "m2");
    let mut records = sim.finish();
    // The simulated members report no version or size by themselves.
    for record in &mut records.observations.list {
        if let ObservationRecord::Asked(asked) = record
            && let Outcome::Ok {
                response: Response::Status(status),
            } = &mut asked.outcome
        {
            status.version = "3.7.4".into();
            status.db_size = 8192;
        }
    }
    records
}

fn with_statuses(changes: &[Value]) -> Recorded {
    run_with(|sim| changes.iter().for_each(|change| status(sim, "m2", change)))
}

fn judge_on(records: &Recorded, is_newer_build: bool, bugs: Vec<KnownBug>) -> Judgement {
    let mut run = on_etcd(records);
    run.conformance.records_watch_protocol = true;
    run.conformance.is_newer_build = is_newer_build;
    judge(
        &mut run,
        &Options {
            bugs,
            ..Options::default()
        },
    )
}

fn exit(judgement: &Judgement) -> Exit {
    Exit::of(judgement.exit)
}

#[test]
fn an_observed_rule_binds_only_known_releases() {
    let stale_users = run_with(|sim| {
        let response = json!({"op": "accounts", "header": {"revision": 3}, "listed": []});
        call(
            sim,
            "m3",
            json!({"op": "accounts", "of": "users"}),
            &response,
        );
    });
    let odd_sizes = [
        json!({"db_size": 8193}),
        json!({"db_size": 8195, "db_size_in_use": 5}),
    ];
    let leaders = ["m1", "m3"].map(|name| json!({"header": {"leader_id": id(name).to_string()}}));
    let canceled_with_reason = run_with(|sim| {
        let id = sim.invoke(
            "m2",
            None,
            from_value(json!({"op": "watch", "key": "other"})).unwrap(),
        );
        let header = sim.header("m2");
        let meanwhile = json!({"taken_back": sim.tick()});
        for response in [
            json!({"header": header, "created": true}),
            json!({"header": header, "canceled": true, "cancel_reason": "on request", "meanwhile": meanwhile}),
        ] {
            let message =
                json!({"type": "watch", "id": id, "at": sim.tick(), "response": response});
            sim.history.push(from_value(message).unwrap());
        }
    });
    for (records, rule) in [
        (canceled_with_reason, "cancel reason"),
        (stale_users, "outside the KV service"),
        (with_statuses(&odd_sizes), "whole pages"),
        (with_statuses(&leaders), "at most one leader"),
        (
            with_statuses(&[json!({"storage_version": "9"})]),
            "storage version",
        ),
        (
            with_statuses(&[json!({"errors": ["slow disk"]})]),
            "errors of Status",
        ),
    ] {
        let known = judge_on(&records, false, Vec::new());
        assert_eq!(exit(&known), Exit::Violated, "{rule}");
        assert_eq!(known.changes().count(), 0);

        let newer = judge_on(&records, true, Vec::new());
        assert_eq!((exit(&newer), newer.new), (Exit::Holds, 0), "{newer:#?}");
        let changes: Vec<_> = newer.changes().collect();
        assert!(
            matches!(changes[..], [only] if only.rule.contains(rule)),
            "{changes:?}"
        );
        let mut findings = newer.checks.iter().flat_map(|check| &check.findings);
        assert!(findings.all(|finding| finding.kind.is_none()));
        assert_eq!(
            Judgement::read(json!(newer).to_string().as_bytes()).unwrap(),
            newer
        );
    }
}

#[test]
fn a_rejection_with_an_unknown_message_is_changed_behaviour() {
    for (code, message, changes) in [
        (11, "etcdserver: too old", 1),
        (14, "etcdserver: too old", 0),
        (9, "etcdserver: can only promote a learner member", 0),
    ] {
        let records = run_with(|sim| {
            let request = from_value(json!({"op": "range", "key": "a"})).unwrap();
            let id = sim.invoke("m2", None, request);
            let outcome =
                json!({"status": "error", "code": code, "message": message, "origin": "server"});
            let record = json!({"type": "return", "id": id, "at": sim.tick(), "outcome": outcome});
            sim.history.push(from_value(record).unwrap());
        });
        let newer = judge_on(&records, true, Vec::new());
        assert_eq!(exit(&newer), Exit::Holds);
        assert_eq!(newer.changes().count(), changes);
        assert_eq!(exit(&judge_on(&records, false, Vec::new())), Exit::Holds);
    }
}

#[test]
fn changed_behaviour_hides_no_violation_of_a_documented_rule() {
    for wrong in [
        json!({"db_size": -1}),
        json!({"header": {"cluster_id": "7"}}),
        json!({"header": {"leader_id": "987654"}}),
    ] {
        let records = with_statuses(&[json!({"db_size": 8193}), wrong]);
        let newer = judge_on(&records, true, Vec::new());
        assert_eq!((exit(&newer), newer.new), (Exit::Violated, 1));
        assert_eq!(newer.changes().count(), 1);
        let mut checks = newer.checks.iter();
        let headers = checks
            .find(|check| check.guarantee == Guarantee::Headers)
            .unwrap();
        assert_eq!(headers.summary, headers.findings[0].title);
        assert!(!headers.summary.contains("8193"));
    }
    let lost = run_with(|sim| sim.read_that_goes_back("m2"));
    assert_eq!(exit(&judge_on(&lost, true, Vec::new())), Exit::Violated);
}

#[test]
fn a_known_bug_that_a_newer_build_still_has_is_not_a_change() {
    let bug = KnownBug {
        name: "odd-size".into(),
        title: "odd sizes".into(),
        state: "open".into(),
        breaks: vec![Guarantee::Headers],
        shows: vec![Signature {
            what: vec!["status".into()],
            ..Signature::default()
        }],
        here: Frequency::Unknown,
        marks: Vec::new(),
        own_build: None,
    };
    let newer = judge_on(&with_statuses(&[json!({"db_size": 8193})]), true, vec![bug]);
    assert_eq!((exit(&newer), newer.changes().count()), (Exit::Known, 0));
}

#[test]
fn a_grant_may_leave_its_revision_unset() {
    let records = run_with(|sim| {
        let response =
            json!({"op": "lease_grant", "id": "5", "ttl": 600, "header": {"revision": 0}});
        call(
            sim,
            "m2",
            json!({"op": "lease_grant", "id": "0", "ttl": 600}),
            &response,
        );
        let put = testkit::cluster::put_lease("leased", "v", 5);
        sim.client(
            "m2",
            None,
            put,
            testkit::cluster::ALL,
            testkit::cluster::End::Ok,
        );
    });
    let judgement = judge_on(&records, false, Vec::new());
    assert_eq!(exit(&judgement), Exit::Holds, "{judgement:#?}");
}
