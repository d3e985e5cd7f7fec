//! Members at the same index have the same state, at any time of a run.

use checker::checks;
use checker::history::{
    AccountsRequest, ClusterRequest, MaintenanceRequest, Member, Outcome, ProcessEventKind,
    Purpose, RangeRequest, Request, Response,
};
use checker::run::{About, Conformance, Recorded, Run};
use checker::verdict::Guarantee::{Converges, Membership};
use checker::verdict::{CheckReport, Finding, Guarantee};
use testkit::cluster::{ALL, End, Sim, everything_at, id, put, status};

use crate::checks::step_records;

/// A cluster that has applied five puts, and is at revision 6 and index 15.
fn cluster() -> Sim {
    let mut sim = Sim::new();
    for value in 0..5 {
        sim.put("m1", "k", &value.to_string());
    }
    sim
}

fn record(sim: &mut Sim, member: &str, request: Request, response: Response) {
    let outcome = Outcome::Ok { response };
    sim.record(Purpose::Comparison, 0, member, None, request, outcome);
}

/// Records a Status response with this revision, applied index and commit index.
fn report_status(sim: &mut Sim, member: &str, revision: i64, applied: u64, committed: u64) {
    let mut response = sim.respond(member, &status());
    if let Response::Status(status) = &mut response {
        status.header.revision = revision;
        status.raft_applied_index = applied;
        status.raft_index = committed;
    }
    record(sim, member, status(), response);
}

fn poll(sim: &mut Sim, members: &[&str], rounds: u32) {
    for round in 0..rounds {
        for member in members {
            sim.ask(Purpose::Watchdog, round, member, None, status(), End::Ok);
        }
    }
}

/// Sends a request to each member between two rounds of Status.
fn compare(sim: &mut Sim, request: &Request, respond: impl Fn(&Sim, &str) -> Response) {
    poll(sim, ALL, 1);
    for member in ALL {
        let response = respond(sim, member);
        record(sim, member, request.clone(), response);
    }
    poll(sim, ALL, 1);
}

fn check(records: &Recorded, guarantee: Guarantee) -> CheckReport {
    let mut run = Run::of(records, About::default());
    run.conformance = Conformance::full();
    checks::one(&run, guarantee).unwrap()
}

fn violations(records: &Recorded) -> Vec<Finding> {
    let mut findings = check(records, Converges).findings;
    findings.retain(|finding| finding.kind.is_some());
    findings
}

fn titles(sim: Sim) -> Vec<String> {
    let findings = violations(&sim.finish());
    findings.into_iter().map(|finding| finding.title).collect()
}

const NONE: [&str; 0] = [];

#[test]
fn a_member_that_skipped_writes_is_found_although_it_is_removed() {
    let mut sim = cluster();
    sim.client("m1", None, put("k", "skipped"), &["m1", "m2"], End::Ok);
    poll(&mut sim, ALL, 3);
    sim.stores.remove("m3");
    sim.membership();
    let [finding] = &violations(&sim.finish())[..] else {
        panic!("expected one violation");
    };
    assert_eq!(
        finding.title,
        "at applied index 16, m3 had revision 6, but m1 and m2 had revision 7"
    );
    assert_eq!(finding.odd, ["m3"]);
    assert_eq!(finding.kind.as_ref().unwrap().field, "behind");
}

#[test]
fn revisions_are_compared_even_if_no_two_indexes_are_equal() {
    for (revision, expected) in [
        (
            3,
            "m3 had revision 3 after applying index 35, but m1 and m2 had revision 11 by then",
        ),
        (
            90,
            "m3 had revision 90 by index 35, but m1 and m2 had revision 51 after applying it",
        ),
    ] {
        let mut sim = cluster();
        for index in [20, 30, 50, 60] {
            for member in ["m1", "m2"] {
                report_status(&mut sim, member, index as i64 - 9, index, index);
            }
        }
        report_status(&mut sim, "m3", revision, 35, 35);
        report_status(&mut sim, "m3", revision, 35, 35);
        let mut findings = violations(&sim.records());
        assert_eq!(findings.remove(0).title, expected);
    }
}

#[test]
fn a_lasting_difference_is_reported_once_with_its_first_sign() {
    let mut sim = cluster();
    sim.client("m1", None, put("k", "skipped"), &["m1", "m2"], End::Ok);
    poll(&mut sim, ALL, 3);
    let polled = sim.now;
    let mut findings = violations(&sim.finish());
    findings.retain(|finding| finding.kind.as_ref().unwrap().what == "revision");
    assert_eq!(findings.len(), 1, "{findings:#?}");
    assert!(findings[0].since.is_some_and(|since| since < polled));
}

#[test]
fn one_member_against_another_is_not_accused() {
    let mut sim = cluster();
    for _ in 0..3 {
        report_status(&mut sim, "m1", 6, 15, 15);
        report_status(&mut sim, "m2", 5, 15, 15);
    }
    let findings = violations(&sim.records());
    assert_eq!(findings.len(), 1);
    assert_eq!(findings[0].members, ["m1", "m2"]);
    assert!(findings[0].odd.is_empty());
}

/// The Status responses of m3 follow those of the others, which were at revision 3 at index 12, and at 6 at 15.
fn after_others(statuses: &[(i64, u64, u64)], restarts: bool) -> Vec<Finding> {
    let mut sim = cluster();
    for (revision, index) in [(3, 12), (6, 15)] {
        for member in ["m1", "m2"].repeat(3) {
            report_status(&mut sim, member, revision, index, index);
        }
    }
    if restarts {
        sim.process("m3", ProcessEventKind::Exited { code: 0 }, true);
        sim.process("m3", ProcessEventKind::Started, true);
        sim.put("m1", "k", "later");
        poll(&mut sim, &["m1"], 1);
    }
    for &(revision, applied, committed) in statuses {
        report_status(&mut sim, "m3", revision, applied, committed);
    }
    violations(&sim.records())
}

#[test]
fn a_status_may_pair_a_revision_with_an_earlier_or_later_index() {
    // The revision was read before three entries were applied.
    let torn = [(3, 12, 12), (3, 15, 15), (6, 15, 15)];
    // A snapshot leaves the applied index as it was.
    let after_snapshot = [(3, 12, 12), (6, 12, 15), (6, 12, 15), (6, 12, 15)];
    for statuses in [&torn[..], &after_snapshot] {
        assert_eq!(after_others(statuses, false), []);
    }
}

#[test]
fn a_database_may_be_ahead_of_both_indexes_only_after_a_restart() {
    let replaying = [(6, 12, 12); 3];
    assert_eq!(after_others(&replaying, true), []);
    assert_eq!(after_others(&replaying, false).len(), 1);
}

#[test]
fn indexes_of_different_logs_are_not_compared() {
    let mut sim = cluster();
    poll(&mut sim, ALL, 3);
    let steps = step_records("restore", sim.tick(), sim.tick());
    sim.faults.extend(steps);
    for member in ALL.repeat(3) {
        report_status(&mut sim, member, 9, 15, 15);
    }
    assert_eq!(violations(&sim.records()), []);
}

#[test]
fn a_store_without_indexes_is_not_compared() {
    let mut sim = cluster();
    for revision in 1..6 {
        for member in ALL {
            report_status(&mut sim, member, revision, 0, 0);
        }
    }
    assert_eq!(titles(sim), NONE);
}

fn leases(sim: &Sim, member: &str) -> Response {
    let ids = if member == "m2" { 1..2 } else { 1..3 };
    Response::Leases {
        header: sim.header(member),
        leases: ids.map(|id| format!("a{id}")).collect(),
    }
}

#[test]
fn leases_must_be_equal_at_one_index() {
    let mut sim = cluster();
    compare(&mut sim, &Request::LeaseList, leases);
    let expected = "at applied index 15, m2 lacked lease a2, which m1 and m3 had";
    assert_eq!(titles(sim), [expected]);
}

#[test]
fn a_lease_may_expire_during_a_comparison_which_is_then_not_judged() {
    let mut sim = cluster();
    poll(&mut sim, ALL, 1);
    for member in ALL {
        let response = leases(&sim, member);
        record(&mut sim, member, Request::LeaseList, response);
    }
    sim.apply(&Request::LeaseRevoke { id: 0xa2 }, ALL);
    poll(&mut sim, ALL, 1);
    let records = sim.finish();
    assert_eq!(violations(&records), []);
    let summary = check(&records, Converges).summary;
    assert!(summary.contains("3 lease lists (no other"), "{summary}");
}

#[test]
fn alarms_must_be_equal_at_one_index() {
    let mut sim = cluster();
    compare(&mut sim, &status(), |sim, member| {
        let mut response = sim.respond(member, &status());
        if let (Response::Status(status), "m3") = (&mut response, member) {
            status.errors = vec![format!("memberID:{} alarm:NOSPACE ", id("m1"))];
        }
        response
    });
    let expected = "at applied index 15, m3 had the NOSPACE alarm of m1, which m1 and m2 lacked";
    assert_eq!(titles(sim), [expected]);
}

#[test]
fn member_lists_must_be_equal_at_one_index() {
    let mut sim = cluster();
    let linearizable = false;
    let list = Request::Cluster(ClusterRequest::List { linearizable });
    compare(&mut sim, &list, |sim, member| Response::Cluster {
        header: sim.header(member),
        members: vec![Member {
            id: id("m3"),
            peer_urls: vec!["http://c".into()],
            learner: member == "m1",
            ..Member::default()
        }],
        added: None,
    });
    let findings = check(&sim.finish(), Membership).findings;
    let expected = "at applied index 15, m1 had m3 as a learner at http://c, but m2 and m3 had m3 as a voter at http://c";
    assert!(
        findings.iter().any(|finding| finding.title == expected),
        "{findings:#?}"
    );
}

fn with_auth_states(states: [(u64, &str); 6]) -> Vec<String> {
    let mut sim = cluster();
    for (member, (revision, state)) in ALL.iter().cycle().zip(states) {
        let response = Response::Accounts {
            header: sim.header(member),
            listed: vec![state.into()],
            auth_revision: Some(revision),
        };
        let request = Request::Accounts(AccountsRequest::Status);
        record(&mut sim, member, request, response);
    }
    titles(sim)
}

#[test]
fn the_auth_state_may_change_between_two_members_but_not_go_back() {
    let (old, new, disabled) = ((4, "on"), (7, "on"), (7, "off"));
    assert_eq!(with_auth_states([old, old, disabled, new, new, new]), NONE);
    assert_eq!(
        with_auth_states([old, new, new, old, new, new]),
        ["m1 had auth revision 4, but m2 and m3 had auth revision 7"]
    );
    assert_eq!(
        with_auth_states([new, disabled, new, new, disabled, new]),
        ["m2 had auth off, but m1 and m3 had auth on"]
    );
}

/// Hashes each member at a revision. m3 returns another hash and compact revision than the others.
fn with_hashes(sim: &mut Sim, revision: i64, usual: (u32, i64), of_m3: (u32, i64)) {
    let request = Request::Maintenance(MaintenanceRequest::HashKv { revision });
    compare(sim, &request, |sim, member| {
        let mut response = sim.respond(member, &request);
        if let Response::HashKv(hash) = &mut response {
            (hash.hash, hash.compact_revision) = if member == "m3" { of_m3 } else { usual };
        }
        response
    });
}

const DIFFERENT_HASHES: &str =
    "at revision 6, m3 had hash 00000002, but m1 and m2 had hash 00000001";

#[test]
fn a_different_hash_is_a_violation_although_it_is_repaired() {
    let mut sim = cluster();
    with_hashes(&mut sim, 0, (1, -1), (2, -1));
    assert_eq!(titles(sim), [DIFFERENT_HASHES]);
}

#[test]
fn an_unfinished_compaction_explains_different_hashes_only_without_keys() {
    for has_keys in [false, true] {
        let mut sim = cluster();
        with_hashes(&mut sim, 0, (1, 4), (2, 4));
        let Request::Range(all) = everything_at(true, 6) else {
            unreachable!();
        };
        let count = Request::Range(RangeRequest {
            count_only: true,
            ..all
        });
        let mut response = sim.respond("m1", &count);
        if let Response::Range(range) = &mut response {
            range.count = has_keys.into();
        }
        record(&mut sim, "m1", count, response);
        let expected = has_keys.then_some(DIFFERENT_HASHES);
        assert_eq!(titles(sim), expected.as_slice());
    }
}

#[test]
fn compact_revisions_must_be_equal_unless_a_hash_may_be_cached() {
    let mut sim = cluster();
    with_hashes(&mut sim, 0, (1, 4), (2, -1));
    let expected =
        "at applied index 15, m3 had no compaction, but m1 and m2 had compact revision 4";
    assert_eq!(titles(sim), [expected]);

    let mut sim = cluster();
    with_hashes(&mut sim, 4, (1, 4), (2, -1));
    assert_eq!(titles(sim), NONE);
}
