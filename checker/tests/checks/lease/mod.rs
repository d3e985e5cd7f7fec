mod claims;
mod expiry;
mod renewals;
mod segments;

use checker::history::{
    Outcome, PutResponse, RangeRequest, Record, Request, Response, Return, TxnOp, TxnOpResponse,
    TxnRequest, TxnResponse,
};
use checker::run::{About, OperationId, Run};
use checker::verdict::Guarantee::Lease;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use crate::checks::{expect, judge, says};
use testkit::cluster::{ALL, End, NO_LEASE, Sim, get, put_lease};

const SECOND: u64 = 1_000_000_000;
const GRANT: Request = Request::LeaseGrant { id: 7, ttl: 60 };
const REVOKE: Request = Request::LeaseRevoke { id: 7 };
const RENEW: Request = Request::LeaseKeepAlive { id: 7 };

/// A renewal after a revocation, which must not succeed.
pub(crate) const RENEWED_LATE: [Request; 3] = [GRANT, REVOKE, RENEW];

/// Sends the requests sequentially, rotating through the members.
fn asked(requests: &[(Request, End)]) -> Sim {
    let mut sim = Sim::new();
    for ((request, end), member) in requests.iter().zip(ALL.iter().cycle()) {
        sim.client(member, None, request.clone(), ALL, *end);
    }
    sim
}

/// Records a `LeaseTimeToLive` response with this TTL and these attached keys.
fn left(sim: &mut Sim, ttl: i64, keys: &[&str]) {
    let response = Response::LeaseTimeToLive {
        header: sim.header("m2"),
        id: 7,
        ttl,
        granted_ttl: 60,
        keys: keys.iter().map(|key| (*key).into()).collect(),
    };
    respond(
        sim,
        Request::LeaseTimeToLive {
            id: 7,
            omit_keys: false,
        },
        response,
    );
}

#[test]
fn revoked_lease_must_not_be_renewed_or_reported_alive() {
    let late = asked(&RENEWED_LATE.map(|request| (request, End::Ok)));
    let report = expect(&late.finish(), Lease, Violated);
    says(&report, &["lease 7 was renewed through m3", "through m2"]);

    for (ttl, verdict) in [(0, Violated), (-1, Holds)] {
        let mut shown = asked(&[(GRANT, End::Ok), (REVOKE, End::Ok)]);
        left(&mut shown, ttl, &[]);
        expect(&shown.finish(), Lease, verdict);
    }
}

#[test]
fn wrong_rejection_is_not_evidence_against_a_later_renewal() {
    for (terms_behind, kind) in [(0, "ended-early"), (1, "lease-missing old-term")] {
        let mut sim = asked(&[(GRANT, End::Ok)]);
        let mut header = sim.header("m2");
        header.raft_term -= terms_behind;
        respond(
            &mut sim,
            RENEW,
            Response::LeaseKeepAlive {
                header,
                id: 7,
                ttl: 0,
            },
        );
        sim.client("m3", None, RENEW, ALL, End::Ok);
        assert_eq!(
            crate::checks::strict_violations(&sim.finish(), Lease),
            [kind]
        );
    }
}

#[test]
fn renewal_may_succeed_before_or_concurrently_with_the_revocation() {
    let before = asked(&[(GRANT, End::Ok), (RENEW, End::Ok), (REVOKE, End::Ok)]);
    expect(&before.finish(), Lease, Holds);

    let mut beside = asked(&[(GRANT, End::Ok)]);
    let revocation = beside.invoke("m1", None, REVOKE);
    let renewal = beside.invoke("m2", None, RENEW);
    beside.end(revocation, "m1", &REVOKE, End::Ok);
    beside.end(renewal, "m2", &RENEW, End::Ok);
    expect(&beside.finish(), Lease, Holds);

    let unknown = [(GRANT, End::Ok), (REVOKE, End::Timeout), (RENEW, End::Ok)];
    expect(&asked(&unknown).finish(), Lease, Holds);
    expect(&Sim::new().finish(), Lease, NotRun);
}

/// Grants a 60-second lease, waits `seconds`, then writes once per second for `writes` seconds.
fn aged(seconds: u64, writes: u64) -> Sim {
    let mut sim = asked(&[(GRANT, End::Ok)]);
    sim.now += seconds * SECOND;
    for _ in 0..writes {
        sim.put("m1", "k", "v");
        sim.now += SECOND;
    }
    sim
}

#[test]
fn lease_must_not_expire_before_the_ttl_of_its_last_renewal() {
    let gone = (REVOKE, End::Error(NO_LEASE));
    let report = expect(
        &asked(&[(GRANT, End::Ok), gone.clone()]).finish(),
        Lease,
        Violated,
    );
    says(&report, &["lease 7 expired at least 59", "m2"]);
    // The revocation that timed out may have taken effect.
    let unknown = [(GRANT, End::Ok), (REVOKE, End::Timeout), gone];
    expect(&asked(&unknown).finish(), Lease, Holds);

    for (renewed, verdict) in [(false, Holds), (true, Violated)] {
        let mut old = aged(40, 0);
        if renewed {
            old.client("m1", None, RENEW, ALL, End::Ok);
        }
        old.now += 30 * SECOND;
        old.client("m1", None, REVOKE, ALL, End::Error(NO_LEASE));
        expect(&old.finish(), Lease, verdict);
    }
}

#[test]
fn non_linearizable_revocation_may_still_have_revoked_the_lease() {
    let mut sim = asked(&[(GRANT, End::Ok)]);
    sim.client("m1", None, REVOKE, ALL, End::Ok);
    let Some(Record::Return(Return {
        id,
        outcome: Outcome::Ok {
            response: Response::LeaseRevoke { header },
        },
        ..
    })) = sim.history.last_mut()
    else {
        panic!("the revocation was answered");
    };
    // The responding member is one revision ahead of the others.
    header.revision += 1;
    let revocation = OperationId::History(*id);
    sim.put("m2", "k", "v");
    sim.client("m2", None, REVOKE, ALL, End::Error(NO_LEASE));
    let records = sim.finish();
    let mut run = Run::of(&records, About::default());
    let judged = checker::judge::judge(&mut run, &Default::default());
    assert!(run.left_out.contains(revocation));
    let lease = judged.checks.iter().find(|check| check.guarantee == Lease);
    assert_ne!(lease.unwrap().verdict, Violated);
}

#[test]
fn lease_must_expire_soon_after_its_ttl_while_the_store_accepts_writes() {
    let ends = |mut sim: Sim, end| {
        sim.client("m2", None, REVOKE, ALL, end);
        sim
    };
    let report = expect(&ends(aged(61, 8), End::Ok).finish(), Lease, Violated);
    says(
        &report,
        &["lease 7 still existed", "after it should have expired"],
    );
    expect(&ends(aged(61, 3), End::Ok).finish(), Lease, Holds);
    expect(&ends(aged(50, 8), End::Ok).finish(), Lease, Holds);
    expect(
        &ends(aged(61, 8), End::Error(NO_LEASE)).finish(),
        Lease,
        Holds,
    );

    let mut renewed = aged(30, 0);
    renewed.client("m1", None, RENEW, ALL, End::Timeout);
    renewed.now += 40 * SECOND;
    (0..8).for_each(|_| {
        renewed.put("m1", "k", "v");
        renewed.now += SECOND;
    });
    expect(&ends(renewed, End::Ok).finish(), Lease, Holds);
}

#[test]
fn lease_is_not_late_while_a_backlog_of_revocations_shrinks() {
    for (revoked_per_second, is_late) in [(1, true), (20, false)] {
        let mut sim = aged(0, 0);
        for id in 8..200 {
            sim.client(
                "m1",
                None,
                Request::LeaseGrant { id, ttl: 60 },
                ALL,
                End::Ok,
            );
        }
        sim.now += 61 * SECOND;
        for second in 0..9 {
            sim.put("m1", "k", "v");
            let list = Response::Leases {
                header: sim.header("m2"),
                leases: (7..200 - second * revoked_per_second)
                    .map(|id| format!("{id:x}"))
                    .collect(),
            };
            respond(&mut sim, Request::LeaseList, list);
            sim.now += SECOND;
        }
        sim.client("m2", None, REVOKE, ALL, End::Ok);
        let violations = crate::checks::strict_violations(&sim.finish(), Lease);
        assert_eq!(
            violations.contains(&"outlived".to_owned()),
            is_late,
            "{violations:?}"
        );
    }
}

#[test]
fn the_granted_ttl_bounds_an_unknown_election_timeout() {
    for (ttl, verdict) in [(99, Holds), (102, Violated)] {
        let mut extended = asked(&[(GRANT, End::Ok)]);
        left(&mut extended, ttl, &[]);
        let records = extended.finish();
        let mut run = Run::of(&records, About::default());
        run.conformance.has_own_command = true;
        let report = checker::checks::one(&run, Lease).unwrap();
        assert_eq!(report.verdict, verdict, "{report:#?}");
    }
}

#[test]
fn reported_ttl_must_not_exceed_the_granted_ttl() {
    let mut long = asked(&[(GRANT, End::Ok)]);
    left(&mut long, 61, &[]);
    let report = expect(&long.finish(), Lease, Violated);
    says(&report, &["m2", "lease 7", "61 of 60 seconds are left"]);
    // A new leader adds one election timeout to every lease.
    for (ttl, verdict) in [(64, Holds), (66, Violated)] {
        let mut extended = asked(&[(GRANT, End::Ok)]);
        left(&mut extended, ttl, &[]);
        let about = About {
            election_seconds: 5,
            ..About::default()
        };
        let records = extended.finish();
        let report = checker::checks::one(&Run::of(&records, about), Lease).unwrap();
        assert_eq!(report.verdict, verdict, "{report:#?}");
    }
}

/// Records a successful request with this response.
fn respond(sim: &mut Sim, request: Request, response: Response) {
    let id = sim.invoke("m2", None, request);
    let (at, outcome) = (sim.tick(), Outcome::Ok { response });
    sim.history.push(Record::Return(Return { id, at, outcome }));
}

#[test]
fn renewal_must_not_return_more_than_the_granted_ttl() {
    for (grant, ttl, verdict) in [
        (End::Ok, 1, Holds),
        (End::Ok, 60, Holds),
        (End::Ok, 61, Violated),
        // The store may have raised the TTL that was requested.
        (End::Timeout, 61, Holds),
    ] {
        let mut sim = asked(&[(GRANT, grant)]);
        let header = sim.header("m2");
        respond(
            &mut sim,
            RENEW,
            Response::LeaseKeepAlive { header, id: 7, ttl },
        );
        expect(&sim.finish(), Lease, verdict);
    }
}

#[test]
fn a_pass_says_that_clients_lease_lists_were_not_judged() {
    let mut sim = asked(&[(GRANT, End::Ok), (RENEW, End::Ok)]);
    let (header, leases) = (sim.header("m2"), Vec::new());
    respond(
        &mut sim,
        Request::LeaseList,
        Response::Leases { header, leases },
    );
    let report = expect(&sim.finish(), Lease, Holds);
    assert!(report.summary.contains("1 lease list"), "{report:#?}");
}

/// As in etcd #22209, a range in the same transaction omits the lease of a key.
#[test]
fn put_attaches_its_lease_even_if_the_transaction_response_is_wrong() {
    for (key, verdict) in [("k", Holds), ("other", Violated)] {
        let mut sim = asked(&[(GRANT, End::Ok), (put_lease("a", "x", 7), End::Ok)]);
        let request = put_lease("k", "v", 7);
        let Request::Put(put) = request.clone() else {
            panic!("a put");
        };
        let range = RangeRequest {
            key: "a".into(),
            ..RangeRequest::default()
        };
        let txn = TxnRequest {
            success: vec![TxnOp::Range(range), TxnOp::Put(put)],
            ..TxnRequest::default()
        };
        let id = sim.invoke("m1", None, Request::Txn(txn));
        let Response::Range(mut read) = sim.respond("m1", &get("a")) else {
            panic!("an answer to a read");
        };
        read.kvs[0].lease = 0;
        sim.apply(&request, ALL);
        let responses = vec![
            TxnOpResponse::Range(read),
            TxnOpResponse::Put(PutResponse::default()),
        ];
        let response = Response::Txn(TxnResponse {
            header: sim.header("m1"),
            succeeded: true,
            responses,
        });
        let (at, outcome) = (sim.tick(), Outcome::Ok { response });
        sim.history.push(Record::Return(Return { id, at, outcome }));
        left(&mut sim, 50, &["a", key]);
        let judgement = judge(&sim.finish());
        let of_leases = judgement.checks.iter().find(|one| one.guarantee == Lease);
        assert_eq!(of_leases.unwrap().verdict, verdict, "{key}");
    }
}

#[test]
fn a_lease_may_be_granted_again() {
    let ends = [(End::Ok, Holds), (End::Timeout, Holds)];
    for (end, verdict) in ends {
        let again = [
            (GRANT, End::Ok),
            (REVOKE, End::Ok),
            (GRANT, end),
            (RENEW, End::Ok),
        ];
        expect(&asked(&again).finish(), Lease, verdict);
    }
    // An earlier grant may take effect late only if its result is unknown.
    let slow = [
        (GRANT, End::Timeout),
        (GRANT, End::Ok),
        (REVOKE, End::Ok),
        (RENEW, End::Ok),
    ];
    expect(&asked(&slow).finish(), Lease, Holds);
    // A grant that is sent after the renewal returned cannot explain the renewal.
    let later = [
        (GRANT, End::Ok),
        (REVOKE, End::Ok),
        (RENEW, End::Ok),
        (GRANT, End::Ok),
    ];
    expect(&asked(&later).finish(), Lease, Violated);
    // Neither can a grant that was definitely rejected.
    let refused = [
        (GRANT, End::Ok),
        (REVOKE, End::Ok),
        (GRANT, End::Error((9, "etcdserver: lease already exists"))),
        (RENEW, End::Ok),
    ];
    expect(&asked(&refused).finish(), Lease, Violated);
}

/// A new leader extends some leases so that they do not all expire at once.
#[test]
fn ttl_may_exceed_the_grant_when_there_are_a_thousand_leases() {
    let of_many = |ttl| {
        let others = (100..1_100).map(|id| (Request::LeaseGrant { id, ttl: 60 }, End::Ok));
        let mut sim = asked(&Vec::from_iter(
            [(GRANT, End::Ok)].into_iter().chain(others),
        ));
        left(&mut sim, ttl, &[]);
        sim.finish()
    };
    expect(&of_many(62), Lease, Holds);
    expect(&of_many(63), Lease, Violated);
}
