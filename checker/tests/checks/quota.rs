//! A store that is out of space accepts no more data, and rejects nothing else.

use checker::history::{
    LockRequest, MaintenanceRequest, Outcome, PutRequest, PutResponse, Record, Request, Response,
    ResponseHeader, Return, StatusResponse, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use checker::run::{About, Conformance, Recorded, Run};
use checker::verdict::Guarantee::Quota;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use super::{expect, says};
use testkit::cluster::{ALL, End, Sim, delete, get, put, status as status_request};

const FULL: End = End::Error((8, "etcdserver: mvcc: database space exceeded"));

fn answered(sim: &mut Sim, request: Request, response: Response) {
    let id = sim.invoke("m1", None, request);
    let at = sim.tick();
    let outcome = Outcome::Ok { response };
    sim.history.push(Record::Return(Return { id, at, outcome }));
}

fn alarms(sim: &mut Sim, request: MaintenanceRequest, alarms: &[&str]) {
    let alarms = alarms.iter().map(ToString::to_string).collect();
    let header = ResponseHeader::default();
    answered(
        sim,
        Request::Maintenance(request),
        Response::Alarms { header, alarms },
    );
}

fn full() -> Sim {
    let mut sim = Sim::new();
    alarms(&mut sim, MaintenanceRequest::AlarmList, &["8e9e: Nospace"]);
    sim
}

/// Clears the alarm and finishes the run.
fn finish(mut sim: Sim) -> Recorded {
    alarms(
        &mut sim,
        MaintenanceRequest::AlarmClear {
            member: 1,
            corrupt: false,
        },
        &[],
    );
    sim.finish()
}

/// Records a put that succeeds during a NOSPACE alarm, which is a violation.
pub(crate) fn put_when_full(sim: &mut Sim) {
    alarms(sim, MaintenanceRequest::AlarmList, &["8e9e: Nospace"]);
    sim.put("m1", "full", "v");
}

#[test]
fn check_is_skipped_without_an_alarm() {
    let mut sim = Sim::new();
    alarms(&mut sim, MaintenanceRequest::AlarmList, &[]);
    sim.put("m1", "k", "v");
    expect(&sim.finish(), Quota, NotRun);
}

#[test]
fn full_store_must_reject_puts_and_nothing_else() {
    let mut sim = full();
    sim.client("m2", None, put("k", "v"), &[], FULL);
    sim.client("m2", None, get("k"), &[], End::Ok);
    sim.client("m2", None, delete("k"), ALL, End::Ok);
    expect(&finish(sim), Quota, Holds);

    let mut took = full();
    took.put("m2", "k", "v");
    let report = expect(&finish(took), Quota, Violated);
    says(&report, &["m2 accepted a put", "out of space"]);

    let mut locked = full();
    locked.client("m2", None, delete("k"), &[], FULL);
    let report = expect(&finish(locked), Quota, Violated);
    says(&report, &["m2 rejected a delete"]);
}

#[test]
fn put_in_a_nested_transaction_counts_as_a_put() {
    let inner = TxnRequest {
        success: vec![TxnOp::Put(PutRequest::default())],
        ..TxnRequest::default()
    };
    let answer = |response| TxnResponse {
        succeeded: true,
        responses: vec![response],
        ..TxnResponse::default()
    };
    let mut sim = full();
    let outer = TxnRequest {
        success: vec![TxnOp::Txn(inner)],
        ..TxnRequest::default()
    };
    let nested = answer(TxnOpResponse::Put(PutResponse::default()));
    let response = Response::Txn(answer(TxnOpResponse::Txn(nested)));
    answered(&mut sim, Request::Txn(outer), response);
    let report = expect(&sim.finish(), Quota, Violated);
    let kind = report.findings[0].kind.as_ref().unwrap();
    assert_eq!(kind.what, "added-by-nested-txn");
}

#[test]
fn writes_may_succeed_once_an_alarm_disarm_was_sent() {
    let clear = || MaintenanceRequest::AlarmClear {
        member: 1,
        corrupt: false,
    };
    let mut sim = full();
    sim.client("m2", None, put("k", "v"), &[], FULL);
    alarms(&mut sim, clear(), &[]);
    sim.put("m2", "k", "v");
    expect(&sim.finish(), Quota, Holds);

    // The alarm is raised again.
    let mut again = full();
    alarms(&mut again, clear(), &[]);
    alarms(&mut again, MaintenanceRequest::AlarmList, &["1: Nospace"]);
    again.put("m2", "k", "v");
    expect(&again.finish(), Quota, Violated);
}

/// Records a status response with this database size.
fn size(sim: &mut Sim, db_size: i64) {
    let status = StatusResponse {
        db_size,
        ..StatusResponse::default()
    };
    answered(sim, status_request(), Response::Status(Box::new(status)));
}

#[test]
fn member_over_its_quota_must_reject_puts_even_without_an_alarm() {
    let judged = |sim: Sim, quota| {
        let about = About {
            quota,
            ..About::default()
        };
        checker::checks::one(&Run::of(&sim.finish(), about), Quota).unwrap()
    };
    let filled = |from, to| {
        let mut sim = Sim::new();
        size(&mut sim, from);
        sim.put("m1", "k", "v");
        sim.put("m2", "k", "other members may have room");
        size(&mut sim, to);
        sim
    };
    let report = judged(filled(100, 120), Some(100));
    assert_eq!(report.verdict, Violated, "{report:#?}");
    says(&report, &["m1 accepted a put", "over the quota"]);
    let why = report.findings[0].explanation.join(" ");
    assert!(why.contains("had 100 bytes, and the quota is 100"), "{why}");
    assert_eq!(report.findings[0].more, 0);

    assert_eq!(judged(filled(100, 120), None).verdict, NotRun);
    assert_eq!(judged(filled(99, 120), Some(100)).verdict, NotRun);
    assert_eq!(judged(filled(100, 50), Some(100)).verdict, NotRun);

    let mut sim = Sim::new();
    size(&mut sim, 100);
    let (name, lease) = ("n".into(), 1);
    let lock = Request::Lock(LockRequest::Lock { name, lease });
    answered(&mut sim, lock, Response::Lock(Box::default()));
    size(&mut sim, 100);
    let (records, mut about) = (sim.finish(), About::default());
    about.quota = Some(100);
    let mut run = Run::of(&records, about);
    run.conformance = Conformance::full();
    says(
        &checker::checks::one(&run, Quota).unwrap(),
        &["accepted a lock", "over the quota"],
    );

    // A defragmentation freed space, which was then used up again.
    let mut sim = Sim::new();
    size(&mut sim, 100);
    let defragment = MaintenanceRequest::Defragment;
    let header = ResponseHeader::default();
    let done = Response::Defragment { header };
    answered(&mut sim, Request::Maintenance(defragment), done);
    sim.put("m1", "k", "v");
    size(&mut sim, 100);
    assert_eq!(judged(sim, Some(100)).verdict, NotRun);
}

#[test]
fn a_member_is_judged_by_its_own_quota() {
    let mut sim = Sim::new();
    size(&mut sim, 100);
    sim.put("m1", "k", "v");
    size(&mut sim, 100);
    let records = sim.finish();
    for (common, member, own, expected) in [
        (None, "m1", 100, Violated),
        (None, "m2", 100, NotRun),
        (Some(100), "m1", -1, NotRun),
        (Some(100), "m2", 500, Violated),
    ] {
        let mut run = Run::of(&records, About::default());
        run.about.quota = common;
        run.conformance
            .member_flags
            .insert(member.into(), vec![format!("--quota-backend-bytes={own}")]);
        let report = checker::checks::one(&run, Quota).unwrap();
        assert_eq!(report.verdict, expected, "{common:?}, {own} on {member}");
    }
}

const CORRUPT: End = End::Error((15, "etcdserver: corrupt cluster"));

/// The kinds of violation in a run of this etcd release with these flags.
fn kinds(mut sim: Sim, release: &str, flags: &[&str]) -> Vec<String> {
    sim.phase(checker::history::Phase::Liveness);
    sim.statuses();
    let records = sim.records();
    let mut run = Run::of(&records, About::default());
    run.conformance = Conformance::full();
    run.conformance.release = release.into();
    run.conformance.flags = flags.iter().map(ToString::to_string).collect();
    let findings = checker::checks::one(&run, Quota).unwrap().findings;
    findings
        .into_iter()
        .filter_map(|finding| Some(finding.kind?.what))
        .collect()
}

fn raise(corrupt: bool) -> MaintenanceRequest {
    MaintenanceRequest::AlarmRaise {
        member: 42,
        corrupt,
    }
}

fn clear(corrupt: bool) -> MaintenanceRequest {
    MaintenanceRequest::AlarmClear {
        member: 42,
        corrupt,
    }
}

#[test]
fn an_alarms_error_needs_a_possible_alarm() {
    for (error, corrupt, flag) in [
        (FULL, false, "--quota-backend-bytes=9"),
        (CORRUPT, true, "--corrupt-check-time=1s"),
    ] {
        let rejected = |mut sim: Sim| {
            sim.client("m2", None, put("k", "v"), &[], error);
            sim
        };
        assert_eq!(kinds(rejected(Sim::new()), "3.7.4", &[]), ["no-alarm"]);
        assert!(kinds(rejected(Sim::new()), "3.7.4", &[flag]).is_empty());
        let mut pending = Sim::new();
        pending.invoke("m1", None, Request::Maintenance(raise(corrupt)));
        alarms(&mut pending, clear(corrupt), &[]);
        assert!(kinds(rejected(pending), "3.7.4", &[]).is_empty());
    }
}

#[test]
fn alarm_calls_return_exactly_the_active_alarms() {
    let active = "2a: Nospace";
    for request in [MaintenanceRequest::AlarmList, raise(false), clear(false)] {
        for list in [
            &[active][..],
            &[],
            &[active, active],
            &[active, "2b: Nospace"],
        ] {
            let mut sim = Sim::new();
            alarms(&mut sim, raise(false), &[active]);
            alarms(&mut sim, request.clone(), list);
            let expected = Vec::from_iter((list != [active]).then_some("alarm"));
            assert_eq!(kinds(sim, "3.7.4", &[]), expected, "{request:?} {list:?}");
        }
    }
}

#[test]
fn status_may_report_a_cleared_alarm_but_not_an_invented_one() {
    for (error, violations) in [
        ("memberID:42  alarm:NOSPACE ", 0),
        ("alarm:NOSPACE", 1),
        ("etcdserver: no leader", 1),
        ("fire", 1),
    ] {
        let mut sim = Sim::new();
        alarms(&mut sim, raise(false), &["2a: Nospace"]);
        alarms(&mut sim, clear(false), &["2a: Nospace"]);
        let status = StatusResponse {
            leader: 1,
            errors: vec![error.into()],
            ..StatusResponse::default()
        };
        answered(
            &mut sim,
            status_request(),
            Response::Status(Box::new(status)),
        );
        assert_eq!(kinds(sim, "3.7.4", &[]).len(), violations, "{error}");
    }
}

#[test]
fn corrupt_alarm_forbids_writes_unless_an_old_release_replaced_it() {
    for (release, expected) in [("3.7.4", &["written-when-corrupt"][..]), ("3.5.5", &[])] {
        let mut sim = Sim::new();
        alarms(&mut sim, raise(true), &["2a: Corrupt"]);
        alarms(&mut sim, raise(false), &["2a: Nospace"]);
        alarms(&mut sim, clear(false), &["2a: Nospace"]);
        sim.put("m2", "k", "v");
        alarms(&mut sim, clear(true), &["2a: Corrupt"]);
        assert_eq!(kinds(sim, release, &[]), expected);
    }
}

#[test]
fn alarms_apply_to_lock_calls() {
    let lock = Request::Lock(LockRequest::Lock {
        name: "n".into(),
        lease: 1,
    });
    let unlock = Request::Lock(LockRequest::Unlock { key: "n/1".into() });
    for (corrupt, alarm, message) in [
        (
            false,
            "2a: Nospace",
            "etcdserver: mvcc: database space exceeded",
        ),
        (true, "2a: Corrupt", "etcdserver: corrupt cluster"),
    ] {
        let mut sim = Sim::new();
        sim.client("m1", None, lock.clone(), &[], End::Error((2, message)));
        assert_eq!(kinds(sim, "3.7.4", &[]), ["no-alarm"]);
        for (request, is_forbidden) in [(&lock, true), (&unlock, corrupt)] {
            let mut sim = Sim::new();
            alarms(&mut sim, raise(corrupt), &[alarm]);
            sim.client("m1", None, lock.clone(), &[], End::Error((2, message)));
            answered(&mut sim, request.clone(), Response::Lock(Box::default()));
            alarms(&mut sim, clear(corrupt), &[alarm]);
            assert_eq!(kinds(sim, "3.7.4", &[]).len(), usize::from(is_forbidden));
        }
    }
}
