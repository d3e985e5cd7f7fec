//! A kind of request that never succeeds on a healthy cluster violates `live`.

use checker::history::{LockRequest, RangeRequest, Request, TxnOp, TxnRequest, WatchRequest};
use checker::judge::Options;
use checker::run::{About, Conformance, Recorded, Run};
use checker::verdict::{Exit, Guarantee, Judgement, Verdict};
use testkit::cluster::{DENIED, End, MS, Sim, get};

use crate::checks::holds;

const KEEP_ALIVE: Request = Request::LeaseKeepAlive { id: 7 };
const BROKEN: End = End::Error((2, "not a primary lessor"));

/// Sends a request to m1 several times. Each ends after `wait_ms`, and `meanwhile` runs while it is open.
fn repeat(request: &Request, times: usize, wait_ms: u64, end: End, meanwhile: fn(&mut Sim)) -> Sim {
    let mut sim = Sim::new();
    write(&mut sim);
    for _ in 0..times {
        let id = sim.invoke("m1", None, request.clone());
        let sent = sim.now;
        meanwhile(&mut sim);
        sim.now = sim.now.max(sent + wait_ms * MS);
        sim.end(id, "m1", request, end);
        sim.now = sim.now.max(sent + 600 * MS);
    }
    sim.now += 1000 * MS;
    sim
}

fn write(sim: &mut Sim) {
    sim.put("m1", "k", &format!("v{}", sim.now));
}

fn judge(records: &Recorded, tests: &[Guarantee]) -> Judgement {
    let about = About {
        clients: true,
        ..About::default()
    };
    let mut run = Run::of(records, about);
    run.conformance = Conformance::full();
    run.conformance.records_watch_protocol = true;
    let options = Options {
        tests: tests.to_vec(),
        ..Options::default()
    };
    checker::judge::judge(&mut run, &options)
}

/// The kinds of request that violate `live`.
fn failing(sim: Sim) -> Vec<String> {
    let checks = judge(&sim.finish(), &[]).checks.into_iter();
    let live = checks.filter(|check| check.guarantee == Guarantee::Live);
    live.flat_map(|check| check.findings)
        .filter_map(|finding| Some(finding.kind?.request))
        .collect()
}

fn lock() -> Request {
    Request::Lock(LockRequest::Lock {
        name: "lock".into(),
        lease: 7,
    })
}

fn compact(physical: bool) -> Request {
    Request::Compact {
        revision: 2,
        physical,
    }
}

#[test]
fn any_kind_that_hangs_or_fails_beside_prompt_writes_violates_live() {
    for request in [
        KEEP_ALIVE,
        Request::LeaseGrant { id: 7, ttl: 2 },
        Request::Txn(TxnRequest::default()),
        Request::Watch(WatchRequest::default()),
        compact(false),
        lock(),
    ] {
        for (wait_ms, end) in [(1000, End::Timeout), (0, BROKEN)] {
            let sim = repeat(&request, 3, wait_ms, end, write);
            assert_eq!(failing(sim), [request.kind()]);
        }
    }
}

#[test]
fn rejections_blocking_calls_and_short_timeouts_are_not_failures() {
    let no_space = End::Error((8, "etcdserver: mvcc: database space exceeded"));
    let grant = Request::LeaseGrant { id: 7, ttl: 2 };
    let observe = Request::Lock(LockRequest::Observe { name: "e".into() });
    let scan = Request::Txn(TxnRequest {
        success: vec![TxnOp::Range(RangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            ..RangeRequest::default()
        })],
        ..TxnRequest::default()
    });
    for (request, wait_ms, end) in [
        (scan, 1000, End::Timeout),
        (KEEP_ALIVE, 0, End::Error(DENIED)),
        (KEEP_ALIVE, 0, End::Error((12, "unknown service"))),
        (KEEP_ALIVE, 200, End::Timeout),
        (grant, 0, no_space),
        (lock(), 0, End::Error((2, "mutex: session is expired"))),
        (observe, 1000, End::Timeout),
        (compact(true), 1000, End::Timeout),
    ] {
        let sim = repeat(&request, 9, wait_ms, end, write);
        assert_eq!(failing(sim), [""; 0], "{request:?}");
    }
}

#[test]
fn failures_count_only_on_a_healthy_member() {
    let outages: [fn(&mut Sim); 5] = [
        |_| {},
        |sim| {
            sim.put("m2", "k", &format!("v{}", sim.now));
        },
        |sim| {
            sim.term += 1;
            write(sim);
        },
        |sim| {
            sim.client("m1", None, get("k"), &[], End::Timeout);
            write(sim);
        },
        |sim| {
            let put = testkit::cluster::put("k", &format!("v{}", sim.now));
            let id = sim.invoke("m1", None, put.clone());
            sim.now += 400 * MS;
            sim.apply(&put, testkit::cluster::ALL);
            sim.end(id, "m1", &put, End::Ok);
        },
    ];
    for (index, meanwhile) in outages.into_iter().enumerate() {
        let sim = repeat(&KEEP_ALIVE, 9, 1000, End::Timeout, meanwhile);
        assert_eq!(failing(sim), [""; 0], "{index}");
    }
    let mut held = repeat(&KEEP_ALIVE, 9, 1000, End::Timeout, write);
    held.observations.extend(holds("m2", 0..12, 900));
    assert_eq!(failing(held), [""; 0]);
}

#[test]
fn a_write_right_after_a_timeout_shows_health_except_in_a_hunt() {
    let mut sim = Sim::new();
    for _ in 0..3 {
        let id = sim.invoke("m1", None, KEEP_ALIVE);
        sim.now += 1000 * MS;
        sim.end(id, "m1", &KEEP_ALIVE, End::Timeout);
        write(&mut sim);
    }
    let records = sim.finish();
    for (is_hunt, verdict) in [(false, Verdict::Violated), (true, Verdict::Holds)] {
        let about = About {
            clients: true,
            ..About::default()
        };
        let mut run = Run::of(&records, about);
        run.conformance.is_hunt = is_hunt;
        let report = checker::checks::one(&run, Guarantee::Live).unwrap();
        assert_eq!(report.verdict, verdict);
    }
}

#[test]
fn one_success_clears_a_kind() {
    let mut sim = repeat(&KEEP_ALIVE, 9, 1000, End::Timeout, write);
    sim.client("m2", None, KEEP_ALIVE, &[], End::Ok);
    assert_eq!(failing(sim), [""; 0]);
}

#[test]
fn locks_may_wait_for_the_key_of_a_call_that_met_an_outage() {
    let mut sim = repeat(&lock(), 1, 1000, End::Timeout, |_| {});
    for _ in 0..9 {
        let id = sim.invoke("m1", None, lock());
        write(&mut sim);
        sim.now += 1000 * MS;
        sim.end(id, "m1", &lock(), End::Timeout);
    }
    assert_eq!(failing(sim), [""; 0]);
}

#[test]
fn too_few_failures_leave_a_scenario_with_tests_inconclusive() {
    let txn = Request::Txn(TxnRequest::default());
    let idle: fn(&mut Sim) = |_| {};
    let tests = [Guarantee::Linearizable];
    for (request, meanwhile, tests, expected) in [
        (&txn, idle, &tests[..], Exit::Inconclusive),
        (&compact(false), write, &tests, Exit::Inconclusive),
        (&compact(false), idle, &tests, Exit::Holds),
        (&txn, write, &[], Exit::Holds),
    ] {
        let records = repeat(request, 2, 1000, End::Timeout, meanwhile).finish();
        let judgement = judge(&records, tests);
        assert_eq!(judgement.exit, expected.code(), "{judgement:#?}");
    }
}
