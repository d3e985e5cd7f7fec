//! A store that is out of space accepts no more data, and rejects nothing else.

use checker::history::{
    MaintenanceRequest, Outcome, PutRequest, PutResponse, Record, Request, Response,
    ResponseHeader, Return, StatusResponse, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use checker::run::{About, Recorded, Run};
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
