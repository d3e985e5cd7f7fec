mod segments;

use checker::history::{KeyValue, LeaderKey, LockRequest, LockResponse, Request, Response};
use checker::linearizable::{self, Options, Outcome};
use checker::run::{Recorded, Records};
use checker::verdict::FindingKind::{
    self, Fencing, LockError, LockState, LockWithoutKey, TwoHolders, WrongHolder,
};
use checker::verdict::Guarantee::Locks;
use checker::verdict::Verdict::{Holds, NotRun, Violated};
use serde_json::{from_value, json};
use testkit::builder::{
    Builder, Ends, Error, Unknown, get, got, grant, granted, header, kv, leased, put, put_at,
    revoke, revoked,
};

use crate::checks::expect;

/// Calls on the name `n`, with the leases 1 and 2, which last for 10 s. Times are in milliseconds.
#[derive(Clone)]
struct Script(Builder);

impl Script {
    fn new() -> Self {
        let mut builder = Builder::default();
        for lease in [1, 2] {
            builder.op((0, 1), 1, grant(lease, 10), granted(1, lease, 10));
        }
        Self(builder)
    }

    fn send(&self, at: u64, request: Request, outcome: Ends) -> Self {
        self.wait((at, at + 1), request, outcome)
    }

    fn wait(&self, time: (u64, u64), request: Request, outcome: Ends) -> Self {
        let mut script = self.clone();
        script.0.op(time, 1, request, outcome);
        script
    }

    fn records(&self) -> Recorded {
        let mut records = Recorded {
            history: Records::whole(self.0.records.clone()),
            ..Recorded::default()
        };
        records.add_implied_requests();
        records
    }

    /// Whether the history is linearizable. The fast path and the search must agree.
    fn is_linearizable(&self) -> bool {
        let records = self.records();
        let [fast, searched] = [true, false].map(|fast_path| {
            let options = Options {
                fast_path,
                ..Options::default()
            };
            matches!(
                linearizable::check(&records.history.list, &records.observations.list, &options),
                Outcome::Holds { .. }
            )
        });
        assert_eq!(fast, searched);
        fast
    }

    #[track_caller]
    fn holds(&self) {
        expect(&self.records(), Locks, Holds);
        assert!(self.is_linearizable());
    }

    #[track_caller]
    fn passes_without_a_holder(&self) {
        expect(&self.records(), Locks, NotRun);
    }

    #[track_caller]
    fn violates(&self, kind: FindingKind) {
        let report = expect(&self.records(), Locks, Violated);
        assert!(
            report
                .findings
                .iter()
                .any(|finding| finding.finding_kind() == Some(kind)),
            "{report:#?}"
        );
    }
}

fn respond(revision: i64, fill: impl FnOnce(&mut LockResponse)) -> Ends {
    let mut response = LockResponse {
        header: header(revision),
        ..Default::default()
    };
    fill(&mut response);
    Ends::Ok(Response::Lock(Box::new(response)))
}

fn done(revision: i64) -> Ends {
    respond(revision, |_| ())
}

fn lock(lease: i64) -> Request {
    Request::Lock(LockRequest::Lock {
        name: "n".into(),
        lease,
    })
}

fn locked(lease: i64, revision: i64) -> Ends {
    respond(revision, |response| {
        response.key = format!("n/{lease}").into()
    })
}

fn unlock(lease: i64) -> Request {
    Request::Lock(LockRequest::Unlock {
        key: format!("n/{lease}").into(),
    })
}

fn campaign(lease: i64, value: &str) -> Request {
    Request::Lock(LockRequest::Campaign {
        name: "n".into(),
        lease,
        value: value.into(),
    })
}

fn leader_key(lease: i64, rev: i64) -> LeaderKey {
    LeaderKey {
        name: "n".into(),
        key: format!("n/{lease}").into(),
        rev,
        lease,
    }
}

fn elected(lease: i64, revision: i64) -> Ends {
    respond(revision, |response| {
        response.leader = Some(leader_key(lease, revision))
    })
}

fn proclaim() -> Request {
    Request::Lock(LockRequest::Proclaim {
        leader: leader_key(1, 2),
        value: "new".into(),
    })
}

fn resign() -> Request {
    Request::Lock(LockRequest::Resign {
        leader: leader_key(1, 2),
    })
}

fn leader() -> Request {
    Request::Lock(LockRequest::Leader { name: "n".into() })
}

fn led_by(kv: KeyValue, revision: i64) -> Ends {
    respond(revision, |response| response.kv = Some(kv))
}

fn created(lease: i64, value: &str, revision: i64) -> KeyValue {
    leased(
        kv(&format!("n/{lease}"), value, revision, revision, 1),
        lease,
    )
}

fn held() -> Script {
    Script::new().send(10, lock(1), locked(1, 2))
}

fn led() -> Script {
    Script::new().send(10, campaign(1, "a"), elected(1, 2))
}

#[test]
fn a_second_holder_needs_a_possible_release_or_expiry() {
    let second = |script: Script, at| script.wait((20, at), lock(2), locked(2, 4));
    second(held(), 50).violates(TwoHolders);
    second(held().send(60, unlock(1), done(5)), 50).violates(TwoHolders);
    second(held().send(30, unlock(1), done(4)), 50).holds();
    second(held().send(30, unlock(1), Unknown), 50).holds();
    second(held().send(30, revoke(1), Unknown), 50).holds();
    second(held(), 11_000).holds();
    let both_alive = held()
        .send(12_000, revoke(1), revoked(5))
        .send(12_010, revoke(2), revoked(6));
    second(both_alive, 11_000).violates(TwoHolders);
    led()
        .send(20, campaign(2, "b"), elected(2, 3))
        .violates(TwoHolders);
}

#[test]
fn a_timed_out_lock_may_delete_the_key_of_its_retry() {
    let retried = Script::new()
        .send(5, lock(1), Unknown)
        .send(10, lock(1), locked(1, 2));
    retried
        .send(20, lock(2), locked(2, 4))
        .send(30, put("k", "v"), put_at(5))
        .holds();
}

#[test]
fn a_holder_may_acquire_again() {
    held().send(20, lock(1), locked(1, 2)).holds();
    led()
        .send(20, campaign(1, "b"), elected(1, 2))
        .send(30, put("k", "v"), put_at(4))
        .holds();
}

#[test]
fn fencing_revisions_increase() {
    let released = held().send(30, unlock(1), done(4));
    released
        .wait((5, 50), lock(2), locked(2, 2))
        .violates(Fencing);
}

#[test]
fn only_a_campaign_may_succeed_without_its_key() {
    let lost = held()
        .send(25, get("n/2"), got(3, &[created(2, "", 3)]))
        .send(30, revoke(2), revoked(4))
        .send(40, unlock(1), done(5));
    lost.wait((20, 50), lock(2), locked(2, 5))
        .violates(LockWithoutKey);
    lost.wait((20, 50), lock(2), Error(2, "mutex: session is expired"))
        .holds();
    lost.wait((20, 50), campaign(2, ""), elected(2, 3)).holds();
}

#[test]
fn leader_returns_the_current_value_of_the_oldest_key() {
    let queued = led()
        .send(20, campaign(2, "b"), Unknown)
        .send(30, proclaim(), done(4));
    let current = |value| leased(kv("n/1", value, 2, 4, 2), 1);
    let returns = |kv| queued.send(40, leader(), led_by(kv, 4));
    returns(current("new")).holds();
    returns(current("other")).violates(LockState);
    returns(created(1, "a", 2)).violates(LockState);
    returns(created(2, "b", 3)).violates(WrongHolder);
    led()
        .send(20, resign(), done(3))
        .send(30, proclaim(), done(4))
        .violates(LockState);
}

#[test]
fn observe_never_goes_back() {
    let observe = |leaders: [KeyValue; 2]| {
        let messages = leaders
            .map(|kv| LockResponse {
                header: header(kv.mod_revision),
                kv: Some(kv),
                ..Default::default()
            })
            .into();
        let request = Request::Lock(LockRequest::Observe { name: "n".into() });
        let script = led()
            .send(20, resign(), done(3))
            .send(30, campaign(2, "b"), elected(2, 4));
        script.wait((5, 50), request, Ends::Ok(Response::Observe { messages }))
    };
    observe([created(1, "a", 2), created(2, "b", 4)]).holds();
    observe([created(2, "b", 4), created(1, "a", 2)]).violates(FindingKind::LockResponse);
}

#[test]
fn responses_name_the_callers_key() {
    Script::new()
        .send(10, lock(1), locked(2, 2))
        .violates(FindingKind::LockResponse);
    Script::new()
        .send(10, campaign(1, "a"), elected(2, 2))
        .violates(FindingKind::LockResponse);
    Script::new()
        .send(5, grant(-3, 10), granted(1, -3, 10))
        .send(10, lock(-3), locked(-3, 2))
        .holds();
}

#[test]
fn errors_need_a_possible_cause() {
    for (request, message) in [
        (leader(), "election: no leader"),
        (proclaim(), "election: not leader"),
        (lock(2), "mutex: session is expired"),
        (lock(2), "etcdserver: requested lease not found"),
    ] {
        led()
            .send(20, request.clone(), Error(2, message))
            .violates(LockError);
        led().send(11_000, request, Error(2, message)).holds();
    }
}

#[test]
fn calls_explain_exactly_their_own_revisions() {
    let mut script = Script::new();
    for round in 1..=100 {
        let (at, revision) = (20 * round as u64, 4 * round - 2);
        script = script
            .send(at, lock(1), locked(1, revision))
            .wait((at + 2, at + 8), lock(2), locked(2, revision + 2))
            .send(at + 5, unlock(1), done(revision + 2))
            .send(at + 10, unlock(2), done(revision + 3));
    }
    script.send(3000, put("k", "v"), put_at(402)).holds();
    assert!(
        !script
            .send(3000, put("k", "v"), put_at(403))
            .is_linearizable()
    );
}

#[test]
fn a_put_needs_a_possible_lease() {
    let request = Request::Lock(LockRequest::Proclaim {
        leader: LeaderKey {
            lease: 7,
            ..leader_key(1, 2)
        },
        value: "b".into(),
    });
    let proclaims = |script: Script| script.send(40, request.clone(), done(3));
    proclaims(led()).violates(LockState);
    proclaims(led().send(20, grant(7, 10), Unknown)).passes_without_a_holder();
    Script::new()
        .send(5, revoke(1), revoked(1))
        .send(10, lock(1), locked(1, 2))
        .violates(LockState);
    Script::new()
        .send(5, put("n/7", "v"), put_at(2))
        .send(10, lock(7), locked(7, 2))
        .passes_without_a_holder();
}

#[test]
fn a_key_has_one_create_revision_at_a_time() {
    led()
        .send(20, campaign(1, "a"), elected(1, 3))
        .send(30, proclaim(), done(4))
        .violates(LockState);
    led()
        .send(20, resign(), done(3))
        .send(30, campaign(1, "a"), elected(1, 4))
        .holds();
}

#[test]
fn observe_is_judged_on_keys_from_ordinary_puts() {
    let observe = |leaders: [(&str, &str, i64); 2]| {
        let messages = leaders
            .map(|(key, value, at)| LockResponse {
                header: header(at),
                kv: Some(kv(key, value, 2, 2, 1)),
                ..Default::default()
            })
            .into();
        let puts = ["n/a", "n/b"].map(|key| json!({"op": "put", "key": key, "value": "v"}));
        let txn = json!({"op": "txn", "compare": [], "success": puts, "failure": []});
        let delete = json!({"op": "delete", "key": "n/a"});
        let request = Request::Lock(LockRequest::Observe { name: "n".into() });
        Script::new()
            .send(10, from_value(txn).unwrap(), Unknown)
            .send(20, from_value(delete).unwrap(), Unknown)
            .wait((5, 50), request, Ends::Ok(Response::Observe { messages }))
    };
    observe([("n/a", "v", 2), ("n/b", "v", 3)]).passes_without_a_holder();
    observe([("n/a", "v", 2), ("n/b", "w", 3)]).violates(LockState);
    observe([("n/b", "v", 3), ("n/a", "v", 2)]).violates(FindingKind::LockResponse);
}
