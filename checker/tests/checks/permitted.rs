//! The permission guarantee: users read and write only the keys that their roles allow.

use checker::history::{
    Access, AuthRequest, Bytes, ClusterRequest, Event, EventKind, KeyValue, Outcome,
    ProcessEventKind, Purpose, PutRequest, PutResponse, RangeRequest, Record, Request, Response,
    ResponseHeader, Return, Service, TxnOp, TxnOpResponse, TxnRequest, TxnResponse, WatchDelivery,
    WatchRequest, WatchResponse,
};
use checker::run::Recorded;
use checker::verdict::Guarantee::Permitted;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use super::{expect, says};
use testkit::cluster::{ALL, End, Sim, get, put, put_lease};

fn auth(sim: &mut Sim, change: AuthRequest) {
    sim.client("m1", Some("root"), Request::Auth(change), &[], End::Ok);
}

fn prefix(access: Access, key: &str) -> AuthRequest {
    AuthRequest::RoleGrantPermission {
        role: "r".into(),
        access,
        key: key.into(),
        range_end: Bytes::from(key).prefix_end(),
    }
}

fn log_in(sim: &mut Sim, member: &str) {
    let log_in = Request::Authenticate {
        user: "alice".into(),
        password: "secret".into(),
    };
    sim.client(member, None, log_in, &[], End::Ok);
}

/// Enables auth, then records a successful unauthenticated read, which is a violation.
pub(crate) fn read_without_log_in(sim: &mut Sim) {
    auth(sim, AuthRequest::Enable);
    sim.client("m1", None, get("k"), &[], End::Ok);
}

/// A cluster in which alice has `access` to `a/*` and has logged in on m1.
fn may(access: Access) -> Sim {
    let mut sim = Sim::new();
    for (user, role) in [("root", "root"), ("alice", "r")] {
        let password = "secret".into();
        auth(
            &mut sim,
            AuthRequest::UserAdd {
                user: user.into(),
                password,
            },
        );
        let (user, role) = (user.into(), role.into());
        auth(&mut sim, AuthRequest::UserGrantRole { user, role });
    }
    auth(&mut sim, prefix(access, "a/"));
    auth(&mut sim, AuthRequest::Enable);
    log_in(&mut sim, "m1");
    sim
}

fn answered(sim: &mut Sim, request: Request, response: Response) {
    let id = sim.invoke("m1", Some("alice"), request);
    let at = sim.tick();
    let outcome = Outcome::Ok { response };
    let ended = Return { id, at, outcome };
    sim.history.push(Record::Return(ended));
}

fn txn(op: TxnOp) -> TxnRequest {
    TxnRequest {
        success: vec![op],
        ..TxnRequest::default()
    }
}

fn done(answer: TxnOpResponse) -> TxnResponse {
    TxnResponse {
        succeeded: true,
        responses: vec![answer],
        ..TxnResponse::default()
    }
}

const AUTH_FAILED: End = End::Error((
    3,
    "etcdserver: authentication failed, invalid user ID or password",
));

fn password(password: &str) -> Request {
    Request::Auth(AuthRequest::UserChangePassword {
        user: "bob".into(),
        password: password.into(),
    })
}

/// Changes bob's password from "old" to "new" through m1, runs `meanwhile`, then logs bob in on
/// `member` with the password `by`.
fn after_a_change(meanwhile: fn(&mut Sim), member: &str, by: &str, end: End) -> Recorded {
    let mut sim = may(Access::Read);
    let add = AuthRequest::UserAdd {
        user: "bob".into(),
        password: "old".into(),
    };
    auth(&mut sim, add);
    sim.client("m1", Some("root"), password("new"), &[], End::Ok);
    sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
    meanwhile(&mut sim);
    let log_in = Request::Authenticate {
        user: "bob".into(),
        password: by.into(),
    };
    sim.client(member, None, log_in, &[], end);
    sim.finish()
}

#[test]
fn login_requires_the_current_password() {
    for (by, end) in [
        ("new", End::Ok),
        ("old", AUTH_FAILED),
        ("new", End::Timeout),
    ] {
        expect(&after_a_change(|_| {}, "m1", by, end), Permitted, Holds);
    }
    for (by, end, did) in [
        ("old", End::Ok, "accepted an earlier password of user bob"),
        (
            "new",
            AUTH_FAILED,
            "rejected the current password of user bob",
        ),
    ] {
        let records = after_a_change(|_| {}, "m1", by, end);
        says(&expect(&records, Permitted, Violated), &["m1", did]);
    }
}

#[test]
fn uncertain_password_is_not_a_violation() {
    let doubts: [fn(&mut Sim); 4] = [
        |sim| {
            sim.client("m2", Some("root"), password("old"), &[], End::Timeout);
        },
        // The first change may take effect after the second.
        |sim| {
            sim.client("m2", Some("root"), password("old"), &[], End::Timeout);
            sim.client("m1", Some("root"), password("new"), &[], End::Ok);
        },
        // A change by hash, which may stand for any password.
        |sim| {
            sim.client("m1", Some("root"), password(""), &[], End::Ok);
        },
        |sim| sim.process("m1", ProcessEventKind::Started, true),
    ];
    for (by, end) in [("old", End::Ok), ("new", AUTH_FAILED)] {
        for doubt in doubts {
            expect(&after_a_change(doubt, "m1", by, end), Permitted, Holds);
        }
        // m2 may not have applied the change yet.
        expect(&after_a_change(|_| {}, "m2", by, end), Permitted, Holds);
    }
}

#[test]
fn empty_transaction_needs_no_permission() {
    for (inner, is_allowed) in [
        (TxnRequest::default(), true),
        (txn(TxnOp::Put(PutRequest::default())), false),
    ] {
        let mut sim = may(Access::Read);
        let request = Request::Txn(txn(TxnOp::Txn(inner)));
        let id = sim.invoke("m1", None, request);
        let at = sim.tick();
        let response = Response::Txn(done(TxnOpResponse::Txn(TxnResponse::default())));
        let outcome = Outcome::Ok { response };
        sim.history.push(Record::Return(Return { id, at, outcome }));
        let verdict = if is_allowed { Holds } else { Violated };
        expect(&sim.finish(), Permitted, verdict);
    }
}

#[test]
fn user_may_access_only_permitted_keys() {
    let mut sim = may(Access::ReadWrite);
    sim.client("m1", Some("alice"), put("a/1", "v"), ALL, End::Ok);
    sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
    expect(&sim.finish(), Permitted, Holds);

    for (request, did) in [(put("b/1", "v"), "changed b/1"), (get("b/1"), "read b/1")] {
        let mut sim = may(Access::ReadWrite);
        sim.client("m1", Some("alice"), request, ALL, End::Ok);
        let report = expect(&sim.finish(), Permitted, Violated);
        says(&report, &["user alice", did, "m1"]);
    }
}

#[test]
fn lock_acquired_without_permission_is_a_violation() {
    let mut sim = may(Access::ReadWrite);
    sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
    let lock = Request::Txn(TxnRequest {
        by: Service::Lock,
        ..txn(TxnOp::Put(PutRequest {
            key: "b/lock/1f".into(),
            ..PutRequest::default()
        }))
    });
    let response = Response::Txn(done(TxnOpResponse::Put(PutResponse::default())));
    let granted = Outcome::Ok { response };
    sim.record(Purpose::AuthDenied, 0, "m1", Some("alice"), lock, granted);
    let report = expect(&sim.finish(), Permitted, Violated);
    says(&report, &["user alice", "changed b/lock/1f"]);
}

#[test]
fn range_must_be_covered_by_contiguous_permissions() {
    let whole = || {
        Request::Range(RangeRequest {
            key: "a/".into(),
            range_end: "a1".into(),
            ..RangeRequest::default()
        })
    };
    let mut sim = may(Access::ReadWrite);
    sim.client("m1", Some("alice"), whole(), &[], End::Ok);
    expect(&sim.finish(), Permitted, Violated);

    let mut sim = may(Access::ReadWrite);
    // This prefix begins at the range end of `a/*`.
    auth(&mut sim, prefix(Access::Read, "a0"));
    sim.client("m1", Some("alice"), whole(), &[], End::Ok);
    expect(&sim.finish(), Permitted, Holds);
}

#[test]
fn revoked_permission_no_longer_allows_access() {
    let take = || AuthRequest::RoleRevokePermission {
        role: "r".into(),
        key: "a/".into(),
        range_end: "a0".into(),
    };
    let mut sim = may(Access::ReadWrite);
    auth(&mut sim, take());
    sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
    expect(&sim.finish(), Permitted, Violated);

    // A serializable read may be served before the member applies the revocation.
    let mut sim = may(Access::ReadWrite);
    log_in(&mut sim, "m2");
    auth(&mut sim, take());
    let local = RangeRequest {
        key: "a/1".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    sim.client("m2", Some("alice"), Request::Range(local), &[], End::Ok);
    expect(&sim.finish(), Permitted, Holds);

    let mut sim = may(Access::ReadWrite);
    auth(&mut sim, take());
    auth(&mut sim, prefix(Access::ReadWrite, "a/"));
    sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
    expect(&sim.finish(), Permitted, Holds);
}

#[test]
fn transactions_must_not_bypass_permissions() {
    let before = |key: &str| PutRequest {
        key: key.into(),
        prev_kv: true,
        ..PutRequest::default()
    };
    for (access, verdict) in [(Access::ReadWrite, Holds), (Access::Write, Violated)] {
        let mut sim = may(access);
        let answer = done(TxnOpResponse::Put(PutResponse::default()));
        let asked = Request::Txn(txn(TxnOp::Put(before("a/1"))));
        answered(&mut sim, asked, Response::Txn(answer));
        let report = expect(&sim.finish(), Permitted, verdict);
        if verdict == Violated {
            says(&report, &["the previous value from a put of a/1"]);
        }
    }
    for (key, verdict) in [("a/1", Holds), ("b/1", Violated)] {
        let mut sim = may(Access::ReadWrite);
        let inner = done(TxnOpResponse::Put(PutResponse::default()));
        let asked = Request::Txn(txn(TxnOp::Txn(txn(TxnOp::Put(before(key))))));
        answered(
            &mut sim,
            asked,
            Response::Txn(done(TxnOpResponse::Txn(inner))),
        );
        let report = expect(&sim.finish(), Permitted, verdict);
        if verdict == Violated {
            says(&report, &["b/1 in a nested transaction"]);
        }
    }
}

/// etcd fixed the checks of `prev_kv` and of nested transactions in different releases. Their
/// combination needs a separate finding kind that matches both bugs.
#[test]
fn leaked_previous_value_in_a_nested_transaction_has_its_own_finding_kind() {
    let mut sim = may(Access::Write);
    let put = TxnOp::Put(PutRequest {
        key: "a/1".into(),
        prev_kv: true,
        ..PutRequest::default()
    });
    let inner = done(TxnOpResponse::Put(PutResponse::default()));
    let answer = Response::Txn(done(TxnOpResponse::Txn(inner)));
    answered(&mut sim, Request::Txn(txn(TxnOp::Txn(txn(put)))), answer);
    let report = expect(&sim.finish(), Permitted, Violated);
    let kinds = report.findings.iter().flat_map(|finding| &finding.kind);
    let kinds = Vec::from_iter(kinds.map(|kind| kind.what.as_str()));
    assert_eq!(kinds, ["previous-value-in-nested-txn"]);
}

#[test]
fn watches_and_leases_must_not_leak_forbidden_keys() {
    for (key, verdict) in [("a/2", Holds), ("b/1", Violated)] {
        let mut sim = may(Access::ReadWrite);
        let from = Request::Watch(WatchRequest {
            key: "a/1".into(),
            range_end: Bytes::from(vec![0]),
            ..WatchRequest::default()
        });
        let id = sim.invoke("m1", Some("alice"), from);
        let kv = KeyValue {
            key: key.into(),
            ..KeyValue::default()
        };
        let response = WatchResponse {
            events: vec![Event {
                kind: EventKind::Put,
                kv,
                prev_kv: None,
            }],
            ..WatchResponse::default()
        };
        let at = sim.tick();
        sim.history
            .push(Record::Watch(WatchDelivery { id, at, response }));
        expect(&sim.finish(), Permitted, verdict);

        // m1 checks permissions against its local state, which may lack a key written through m2.
        for (through, verdict) in [("m1", verdict), ("m2", Holds)] {
            let mut sim = may(Access::ReadWrite);
            let put = put_lease(key, "v", 7);
            sim.client(through, Some("root"), put, ALL, End::Ok);
            let left = Response::LeaseTimeToLive {
                header: ResponseHeader::default(),
                id: 7,
                ttl: 1,
                granted_ttl: 1,
                keys: vec![key.into()],
            };
            answered(
                &mut sim,
                Request::LeaseTimeToLive {
                    id: 7,
                    omit_keys: false,
                },
                left,
            );
            expect(&sim.finish(), Permitted, verdict);
        }
    }
}

#[test]
fn lease_may_show_a_key_that_is_concurrently_reattached() {
    let mut sim = may(Access::ReadWrite);
    let put = put_lease("b/1", "v", 7);
    sim.client("m1", Some("root"), put.clone(), ALL, End::Ok);
    let again = sim.invoke("m2", Some("root"), put.clone());
    let left = Response::LeaseTimeToLive {
        header: ResponseHeader::default(),
        id: 7,
        ttl: 1,
        granted_ttl: 1,
        keys: vec!["b/1".into()],
    };
    answered(
        &mut sim,
        Request::LeaseTimeToLive {
            id: 7,
            omit_keys: false,
        },
        left,
    );
    sim.apply(&put, ALL);
    sim.end(again, "m2", &put, End::Ok);
    let report = expect(&sim.finish(), Permitted, Holds);
    assert_eq!(report.findings.len(), 1, "a remark");
}

#[test]
fn unauthenticated_requests_must_be_rejected_once_auth_is_enabled() {
    let list = || Request::Cluster(ClusterRequest::List { linearizable: true });
    let members = || Response::Cluster {
        header: ResponseHeader::default(),
        members: vec![],
        added: None,
    };
    // m1 has served a login, so it knows that auth is enabled. m2 may not know yet.
    for (member, verdict) in [("m1", Violated), ("m2", Holds)] {
        let mut sim = may(Access::ReadWrite);
        sim.client("m1", Some("alice"), get("a/1"), &[], End::Ok);
        let id = sim.invoke(member, None, list());
        let at = sim.tick();
        let outcome = Outcome::Ok {
            response: members(),
        };
        sim.history.push(Record::Return(Return { id, at, outcome }));
        expect(&sim.finish(), Permitted, verdict);
    }
    let mut off = may(Access::ReadWrite);
    auth(&mut off, AuthRequest::Disable);
    off.client("m1", None, get("b/1"), &[], End::Ok);
    expect(&off.finish(), Permitted, NotRun);
    let mut never = Sim::new();
    never.put("m1", "b/1", "v");
    expect(&never.finish(), Permitted, NotRun);
}

#[test]
fn lease_with_forbidden_keys_must_not_be_renewed_revoked_or_listed() {
    let header = ResponseHeader::default;
    let uses = [
        (
            Request::LeaseKeepAlive { id: 7 },
            Response::LeaseKeepAlive {
                header: header(),
                id: 7,
                ttl: 5,
            },
            "renewed the lease of b/1",
        ),
        (
            Request::LeaseRevoke { id: 7 },
            Response::LeaseRevoke { header: header() },
            "revoked the lease of b/1",
        ),
        (
            Request::LeaseList,
            Response::Leases {
                header: header(),
                leases: vec!["1".into(), "7".into()],
            },
            "listed leases, among them that of b/1",
        ),
    ];
    for (request, response, did) in uses {
        let run = |key: &str, then: &dyn Fn(&mut Sim)| {
            let mut sim = may(Access::ReadWrite);
            let put = put_lease(key, "v", 7);
            sim.client("m1", Some("root"), put, ALL, End::Ok);
            then(&mut sim);
            answered(&mut sim, request.clone(), response.clone());
            sim.finish()
        };
        let report = expect(&run("b/1", &|_| {}), Permitted, Violated);
        says(&report, &["user alice", did, "m1"]);
        expect(&run("a/1", &|_| {}), Permitted, Holds);
        // The key is, or may be, no longer attached to the lease.
        let again = |end| {
            move |sim: &mut Sim| {
                sim.client("m1", Some("root"), put("b/1", "w"), ALL, end);
            }
        };
        expect(&run("b/1", &again(End::Ok)), Permitted, Holds);
        expect(&run("b/1", &again(End::Timeout)), Permitted, Holds);
        let granted_again = |sim: &mut Sim| {
            let grant = Request::LeaseGrant { id: 7, ttl: 5 };
            sim.client("m1", Some("root"), grant, ALL, End::Ok);
        };
        expect(&run("b/1", &granted_again), Permitted, Holds);
    }
}
