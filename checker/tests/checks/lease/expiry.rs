//! The expiry of leases across elections, restarts and outages.

use checker::history::{
    FaultPhase, FaultRecord, Outcome, ProcessEventKind, Purpose, Request, Response,
};
use checker::run::{About, Records, Run};
use checker::verdict::CheckReport;
use checker::verdict::Guarantee::Lease;
use checker::verdict::Verdict::{Holds, Inconclusive, Violated};

use super::SECOND;
use crate::checks::{expect, says};
use testkit::cluster::{ALL, End, NO_LEASE, Sim, put, put_lease};

const TTL: u64 = 4;

/// A cluster that has just granted lease 9.
fn granted() -> Sim {
    let mut sim = Sim::new();
    let ttl = TTL as i64;
    sim.client("m1", None, Request::LeaseGrant { id: 9, ttl }, ALL, End::Ok);
    sim
}

/// Acknowledges a write through every member in each of these seconds.
fn serve(sim: &mut Sim, seconds: u64) {
    for _ in 0..seconds {
        for member in ALL {
            sim.put(member, "k", "v");
        }
        sim.now += SECOND;
    }
}

/// A cluster that served for each of these numbers of seconds, with an election in between.
fn with_terms(seconds: &[u64]) -> Sim {
    let mut sim = granted();
    for (index, seconds) in seconds.iter().enumerate() {
        sim.term += u64::from(index > 0);
        serve(&mut sim, *seconds);
    }
    sim
}

fn revoke(mut sim: Sim, end: End) -> Sim {
    sim.client("m2", None, Request::LeaseRevoke { id: 9 }, ALL, end);
    sim
}

fn expirations(report: &CheckReport) -> (u64, u64) {
    let count = |cases: &[checker::verdict::Cases]| {
        let expirations = cases
            .iter()
            .filter(|cases| cases.what == "lease expiration");
        expirations.map(|cases| cases.count).sum()
    };
    (
        count(&report.coverage.judged),
        count(&report.coverage.not_judged),
    )
}

#[test]
fn the_deadline_restarts_with_each_term() {
    for terms in [&[1, 12][..], &[3, 6, 6, 12], &[2, 12, 1]] {
        let sim = revoke(with_terms(terms), End::Ok);
        let report = expect(&sim.finish(), Lease, Violated);
        says(&report, &["lease 9 still existed"]);
    }
    // The lease is 21 s old, but no leader had it for long enough.
    let postponed = revoke(with_terms(&[7, 7, 7]), End::Ok);
    let report = expect(&postponed.finish(), Lease, Inconclusive);
    says(&report, &["no lease expired", "elections"]);

    let expired = revoke(with_terms(&[1, 12]), End::Error(NO_LEASE));
    let report = expect(&expired.finish(), Lease, Holds);
    assert_eq!(expirations(&report), (1, 0));
}

#[test]
fn a_new_leader_may_add_an_election_timeout() {
    let records = revoke(with_terms(&[1, 12]), End::Ok).finish();
    let about = About {
        election_seconds: 5,
        ..About::default()
    };
    let report = checker::checks::one(&Run::of(&records, about), Lease).unwrap();
    assert_ne!(report.verdict, Violated, "{report:#?}");
}

#[test]
fn time_without_a_quorum_does_not_count_toward_expiry() {
    let mut sim = with_terms(&[1, 5]);
    for _ in 0..20 {
        sim.client("m1", None, put("k", "v"), &[], End::Timeout);
        sim.now += SECOND;
    }
    serve(&mut sim, 2);
    expect(&revoke(sim, End::Ok).finish(), Lease, Inconclusive);
}

#[test]
fn the_deadline_restarts_with_a_process_even_if_the_store_has_no_terms() {
    for (after_restart, verdict) in [(7, Inconclusive), (12, Violated)] {
        let mut sim = Sim::new();
        sim.term = 0;
        sim.client(
            "m1",
            None,
            Request::LeaseGrant { id: 9, ttl: 4 },
            ALL,
            End::Ok,
        );
        serve(&mut sim, 7);
        sim.process("m1", ProcessEventKind::Started, true);
        serve(&mut sim, after_restart);
        expect(&revoke(sim, End::Ok).finish(), Lease, verdict);
    }
}

#[test]
fn a_lease_that_was_revoked_in_time_is_counted_as_not_judged() {
    let report = expect(&revoke(with_terms(&[3]), End::Ok).finish(), Lease, Holds);
    assert_eq!(expirations(&report), (0, 1));
    let not_judged = "not judged: 1 lease expiration (revoked before the deadline)";
    assert!(report.summary.ends_with(not_judged), "{}", report.summary);
}

#[test]
fn a_late_renewal_or_put_proves_that_a_lease_did_not_expire() {
    for request in [Request::LeaseKeepAlive { id: 9 }, put_lease("a", "v", 9)] {
        let mut sim = with_terms(&[12]);
        sim.client("m3", None, request, ALL, End::Ok);
        expect(&sim.finish(), Lease, Violated);
    }
}

#[test]
fn paused_thread_excuses_a_late_expiry_but_a_skipped_call_does_not() {
    let mut records = revoke(with_terms(&[12]), End::Ok).finish();
    let hit = |second| FaultRecord::Fault {
        step: 3,
        at: second * SECOND,
        action: "hit".into(),
        targets: vec!["m1".into()],
        phase: FaultPhase::End,
        detail: String::new(),
    };
    records.faults = Records::whole(vec![hit(1), hit(12)]);
    for (undelaying, verdict) in [(vec![], Inconclusive), (vec![3], Violated)] {
        let about = About {
            undelaying,
            ..About::default()
        };
        let report = checker::checks::one(&Run::of(&records, about), Lease).unwrap();
        assert_eq!(report.verdict, verdict, "{report:#?}");
    }
}

#[test]
fn only_the_time_of_holds_pauses_the_expiry_limit() {
    for (held_ms, verdict) in [(1, Violated), (1_000, Inconclusive)] {
        let mut records = revoke(with_terms(&[12]), End::Ok).finish();
        let holds = crate::checks::holds("m1", 0..80, held_ms);
        records.observations.list.extend(holds);
        expect(&records, Lease, verdict);
    }
}

fn list(sim: &mut Sim, member: &str) {
    let response = Response::Leases {
        header: sim.header(member),
        leases: vec!["9".into()],
    };
    let outcome = Outcome::Ok { response };
    sim.record(
        Purpose::Watchdog,
        0,
        member,
        None,
        Request::LeaseList,
        outcome,
    );
}

#[test]
fn any_list_shows_an_overdue_lease_unless_its_member_may_lag() {
    let listed_by = |member| {
        let mut sim = granted();
        serve(&mut sim, 1);
        for _ in 0..TTL + 10 {
            sim.put("m1", "k", "v");
            sim.now += SECOND;
        }
        list(&mut sim, member);
        revoke(sim, End::Error(NO_LEASE)).finish()
    };
    expect(&listed_by("m1"), Lease, Violated);
    expect(&listed_by("m2"), Lease, Holds);
}

#[test]
fn a_write_with_an_outdated_term_does_not_extend_that_term() {
    let mut sim = granted();
    serve(&mut sim, 2);
    for _ in 0..4 {
        sim.term += 1;
        serve(&mut sim, TTL);
    }
    sim.term -= 4;
    sim.put("m3", "k", "v");
    sim.term += 4;
    expect(&revoke(sim, End::Ok).finish(), Lease, Inconclusive);
}

#[test]
fn a_leader_that_responds_late_is_not_called_an_election() {
    let mut sim = granted();
    sim.term += 1;
    for _ in 0..TTL + 10 {
        sim.put("m2", "k", "v");
        sim.now += SECOND;
    }
    let report = expect(&revoke(sim, End::Ok).finish(), Lease, Inconclusive);
    says(&report, &["the leader responded too late"]);
}
