//! Auth errors, logins and lists are compared with the recorded changes of accounts.

use checker::history::{
    Access, AccountsRequest as Query, AuthRequest as A, Bytes, LockRequest, Outcome, Purpose,
    RangeRequest, Record, Request, Response, ResponseHeader, TxnOp, TxnRequest, TxnResponse,
    WatchDelivery, WatchRequest, WatchResponse,
};
use checker::run::{About, Conformance, Run};
use checker::verdict::Guarantee::Permitted;
use checker::verdict::Verdict;
use testkit::cluster::{End, Sim, get, put, put_lease};

const DENIED: End = End::Error((7, "etcdserver: permission denied"));
const NO_USER: End = End::Error((9, "etcdserver: user name not found"));
const USER_EMPTY: End = End::Error((3, "etcdserver: user name is empty"));

fn send(sim: &mut Sim, user: &str, request: Request, end: End) {
    sim.client("m1", Some(user), request, &[], end);
}

fn change(sim: &mut Sim, change: A) {
    send(sim, "root", Request::Auth(change), End::Ok);
}

fn add_user(user: &str) -> A {
    A::UserAdd {
        user: user.into(),
        password: "secret".into(),
    }
}

fn delete_user(user: &str) -> A {
    A::UserDelete { user: user.into() }
}

fn grant(access: Access, key: &str, range_end: &str) -> A {
    A::RoleGrantPermission {
        role: "r".into(),
        access,
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn read(key: &str) -> RangeRequest {
    RangeRequest {
        key: Bytes::from(key),
        serializable: true,
        ..RangeRequest::default()
    }
}

/// Auth is enabled at auth revision 7, and alice has the role `r`, which allows the keys from `a` to `b`.
fn cluster() -> Sim {
    let mut sim = Sim::new();
    change(&mut sim, A::RoleAdd { role: "r".into() });
    change(&mut sim, grant(Access::ReadWrite, "a", "b"));
    for (user, role) in [("root", "root"), ("alice", "r")] {
        change(&mut sim, add_user(user));
        change(
            &mut sim,
            A::UserGrantRole {
                user: user.into(),
                role: role.into(),
            },
        );
    }
    change(&mut sim, A::Enable);
    sim
}

fn respond(sim: &mut Sim, user: &str, request: Request, response: Response) {
    sim.record(
        Purpose::Nemesis,
        0,
        "m2",
        Some(user),
        request,
        Outcome::Ok { response },
    );
}

fn list(sim: &mut Sim, user: &str, query: Query, listed: &[&str], auth_revision: Option<u64>) {
    let listed = listed.iter().map(ToString::to_string).collect();
    let response = Response::Accounts {
        header: ResponseHeader::default(),
        listed,
        auth_revision,
    };
    respond(sim, user, Request::Accounts(query), response);
}

fn kinds_in(records: &checker::run::Recorded, conformance: Conformance) -> String {
    let mut run = Run::of(records, About::default());
    run.conformance = conformance;
    let report = checker::checks::one(&run, Permitted).unwrap();
    let kinds = report
        .findings
        .into_iter()
        .filter_map(|finding| Some(finding.kind?.what));
    Vec::from_iter(kinds).join(" ")
}

/// The kinds of the violations after these steps in [`cluster`].
fn kinds(steps: impl FnOnce(&mut Sim)) -> String {
    let mut sim = cluster();
    steps(&mut sim);
    kinds_in(&sim.records(), Conformance::full())
}

#[test]
fn denial_without_auth_is_a_violation_on_a_conforming_store() {
    let mut sim = Sim::new();
    sim.client("m1", None, put("k", "v"), &[], DENIED);
    let records = sim.records();
    assert_eq!(kinds_in(&records, Conformance::full()), "auth-rejected");
    assert_eq!(kinds_in(&records, Conformance::default()), "");
}

#[test]
fn outcome_must_fit_the_accounts() {
    let log_in = |user: &str, password: &str| Request::Authenticate {
        user: user.into(),
        password: password.into(),
    };
    for (user, request, end, expected) in [
        ("alice", get("a1"), DENIED, "auth-rejected"),
        ("alice", get("b"), DENIED, ""),
        ("alice", get("a1"), USER_EMPTY, "auth-rejected"),
        ("root", get("b"), DENIED, "auth-rejected"),
        (
            "root",
            Request::Auth(delete_user("alice")),
            NO_USER,
            "auth-rejected",
        ),
        ("root", Request::Auth(delete_user("eve")), NO_USER, ""),
        (
            "root",
            Request::Auth(delete_user("eve")),
            End::Ok,
            "auth-accepted",
        ),
        (
            "root",
            Request::Auth(delete_user("root")),
            End::Ok,
            "auth-accepted",
        ),
        (
            "root",
            Request::Auth(add_user("alice")),
            End::Ok,
            "auth-accepted",
        ),
        ("alice", Request::Auth(A::Disable), End::Ok, "not-root"),
        ("alice", Request::Auth(A::Disable), DENIED, ""),
        ("alice", log_in("alice", "secret"), End::Ok, ""),
        ("alice", log_in("alice", "guess"), End::Ok, "wrong-login"),
        ("alice", log_in("eve", "secret"), End::Ok, "wrong-login"),
    ] {
        assert_eq!(
            kinds(|sim| send(sim, user, request.clone(), end)),
            expected,
            "{user}: {request:?}"
        );
    }
}

#[test]
fn member_may_use_stale_accounts_until_it_has_caught_up() {
    for (member, expected) in [("m1", "auth-rejected"), ("m2", "")] {
        for (request, end) in [
            (Request::Range(read("a1")), DENIED),
            (put("a1", "v"), USER_EMPTY),
        ] {
            let found = kinds(|sim| {
                sim.client(member, Some("alice"), request, &[], end);
            });
            assert_eq!(found, expected, "{member}");
        }
    }
}

#[test]
fn lease_with_a_forbidden_key_explains_a_denial() {
    for (key, expected) in [("x", ""), ("a2", "auth-rejected")] {
        let found = kinds(|sim| {
            send(sim, "root", put_lease(key, "v", 7), End::Timeout);
            send(sim, "alice", put_lease("a1", "v", 7), DENIED);
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn transaction_needs_the_permissions_of_both_branches() {
    for (key, expected) in [("a1", ""), ("x", "auth-accepted")] {
        let get = RangeRequest {
            serializable: false,
            ..read(key)
        };
        let txn = TxnRequest {
            failure: vec![TxnOp::Range(get)],
            ..TxnRequest::default()
        };
        let response = TxnResponse {
            succeeded: true,
            ..TxnResponse::default()
        };
        assert_eq!(
            kinds(|sim| respond(sim, "alice", Request::Txn(txn), Response::Txn(response))),
            expected
        );
    }
}

#[test]
fn deletion_removes_grants_permanently() {
    let role = || "r".to_owned();
    for changes in [
        [delete_user("alice"), add_user("alice")],
        [A::RoleDelete { role: role() }, A::RoleAdd { role: role() }],
    ] {
        let found = kinds(|sim| {
            for step in changes {
                change(sim, step);
            }
            send(sim, "alice", get("a1"), DENIED);
            send(sim, "alice", get("a1"), End::Ok);
        });
        assert_eq!(found, "read");
    }
}

#[test]
fn lists_must_have_exactly_the_acknowledged_entries() {
    for (query, right, wrong) in [
        (Query::Users, &["alice", "root"][..], &["root"][..]),
        (Query::Roles, &["r"], &["r", "r"]),
        (
            Query::User {
                user: "alice".into(),
            },
            &["r"],
            &["r", "s"],
        ),
        (
            Query::Role { role: "r".into() },
            &["readwrite a to b"],
            &["read a to b"],
        ),
        (Query::Status, &["on"], &["off"]),
    ] {
        assert_eq!(
            kinds(|sim| list(sim, "root", query.clone(), right, None)),
            ""
        );
        assert_eq!(
            kinds(|sim| list(sim, "root", query, wrong, None)),
            "auth-listing"
        );
    }
}

#[test]
fn user_may_read_only_their_own_account() {
    for (user, role, expected) in [("alice", "r", ""), ("root", "root", "not-root")] {
        let query = Query::User { user: user.into() };
        assert_eq!(
            kinds(|sim| list(sim, "alice", query, &[role], None)),
            expected
        );
    }
}

#[test]
fn timed_out_change_may_take_effect_late() {
    for (revision, expected) in [(6, "auth-listing"), (7, ""), (8, ""), (9, "auth-listing")] {
        let found = kinds(|sim| {
            send(
                sim,
                "root",
                Request::Auth(delete_user("alice")),
                End::Timeout,
            );
            send(sim, "alice", get("a1"), End::Ok);
            list(sim, "root", Query::Status, &["on"], Some(revision));
            list(sim, "root", Query::Users, &["root"], None);
            send(sim, "alice", get("a1"), DENIED);
        });
        assert_eq!(found, expected, "{revision}");
    }
}

#[test]
fn grant_may_add_an_equal_entry_if_ranges_share_their_key() {
    let found = kinds(|sim| {
        for _ in 0..2 {
            change(sim, grant(Access::Read, "a", "c"));
        }
        let listed = ["read a to c", "read a to c", "readwrite a to b"];
        list(sim, "root", Query::Role { role: "r".into() }, &listed, None);
    });
    assert_eq!(found, "");
}

#[test]
fn a_replaced_permission_is_a_violation_that_says_if_ranges_share_their_key() {
    // The role has another range from `a`, and none from `x`.
    for (key, end, field) in [("a", "c", "replaced_permission"), ("x", "z", "")] {
        let mut sim = cluster();
        change(&mut sim, grant(Access::ReadWrite, key, end));
        change(&mut sim, grant(Access::Read, key, end));
        let written = if key == "a" { "b" } else { "y" };
        send(&mut sim, "alice", put(written, "v"), End::Ok);
        let [old, new] = ["readwrite", "read"].map(|access| format!("{access} {key} to {end}"));
        let listed = ["readwrite a to b", &old, &new];
        list(
            &mut sim,
            "root",
            Query::Role { role: "r".into() },
            &listed,
            None,
        );
        let records = sim.records();
        let mut run = Run::of(&records, About::default());
        run.conformance = Conformance::full();
        let findings = checker::checks::one(&run, Permitted).unwrap().findings;
        let kinds = findings.iter().filter_map(|finding| finding.kind.as_ref());
        let kinds: Vec<_> = kinds
            .map(|kind| (kind.what.as_str(), kind.field.as_str()))
            .collect();
        assert_eq!(kinds, [("written", field), ("auth-listing", field)]);
    }
}

#[test]
fn a_deleted_user_may_return_only_if_the_new_cluster_can_lack_the_deletion() {
    for (action, is_during_step, expected) in [
        ("sleep", true, Verdict::Violated),
        ("restore", false, Verdict::Violated),
        ("restore", true, Verdict::Inconclusive),
        ("force_new_cluster", false, Verdict::Inconclusive),
    ] {
        let mut sim = cluster();
        let before = sim.tick();
        change(&mut sim, delete_user("alice"));
        let began = if is_during_step { before } else { sim.tick() };
        let step = super::step_records(action, began, sim.tick());
        list(&mut sim, "root", Query::Users, &["alice", "root"], None);
        let mut records = sim.records();
        records.faults.list.extend(step);
        let verdict = super::strict_verdict(&records, Permitted);
        assert_eq!(verdict, expected, "{action}, {is_during_step}");
    }
}

#[test]
fn consequences_of_an_invalid_change_are_not_reported() {
    let found = kinds(|sim| {
        change(sim, delete_user("root"));
        send(sim, "root", get("x"), End::Ok);
        change(sim, add_user("eve"));
    });
    assert_eq!(found, "auth-accepted");
}

#[test]
fn permitted_watch_must_not_be_denied() {
    for (key, release, expected) in [
        ("a1", "3.7.4", "auth-rejected"),
        ("x", "3.7.4", ""),
        ("a1", "3.4.23", ""),
    ] {
        let mut sim = cluster();
        let watch = WatchRequest {
            key: key.into(),
            ..WatchRequest::default()
        };
        let id = sim.invoke("m1", Some("alice"), Request::Watch(watch));
        let response = WatchResponse {
            canceled: true,
            cancel_reason: "etcdserver: permission denied".into(),
            ..WatchResponse::default()
        };
        let at = sim.tick();
        sim.history
            .push(Record::Watch(WatchDelivery { id, at, response }));
        let mut conformance = Conformance::full();
        conformance.release = release.into();
        assert_eq!(kinds_in(&sim.records(), conformance), expected);
    }
}

/// Records a successful request of alice to m1.
fn serve(sim: &mut Sim, request: Request, response: Response) {
    sim.record(
        Purpose::Nemesis,
        0,
        "m1",
        Some("alice"),
        request,
        Outcome::Ok { response },
    );
}

#[test]
fn lock_calls_follow_the_permissions_of_their_keys() {
    for (name, if_denied, if_served) in [("a", "auth-rejected", ""), ("b", "", "auth-accepted")] {
        for call in [
            LockRequest::Leader { name: name.into() },
            LockRequest::Unlock { key: name.into() },
        ] {
            let request = Request::Lock(call);
            assert_eq!(
                kinds(|sim| send(sim, "alice", request.clone(), DENIED)),
                if_denied
            );
            assert_eq!(
                kinds(|sim| serve(sim, request, Response::Lock(Box::default()))),
                if_served
            );
        }
    }
}

#[test]
fn a_denied_revocation_does_not_excuse_a_forbidden_renewal() {
    for (key, is_allowed) in [("a", true), ("z", false)] {
        let found = kinds(|sim| {
            send(sim, "root", put_lease(key, "v", 7), End::Ok);
            sim.client(
                "m1",
                Some("eve"),
                Request::LeaseRevoke { id: 7 },
                &[],
                DENIED,
            );
            let response = Response::LeaseKeepAlive {
                header: sim.header("m1"),
                id: 7,
                ttl: 5,
            };
            serve(sim, Request::LeaseKeepAlive { id: 7 }, response);
        });
        assert_eq!(found.is_empty(), is_allowed, "{found}");
    }
}

#[test]
fn a_bare_hash_may_stand_for_an_equivalent_password() {
    for (label, expected) in [("#01", ""), ("password #01", "wrong-login")] {
        let login = Request::Authenticate {
            user: "alice".into(),
            password: label.into(),
        };
        assert_eq!(kinds(|sim| send(sim, "alice", login, End::Ok)), expected);
    }
}

#[test]
fn a_compaction_needs_the_root_role_on_every_release_with_the_fix() {
    for (releases, expected) in [
        (["3.4.42", "3.5.28", "3.8.0-alpha.0", "9.0.0"], "not-root"),
        (["3.4.41", "3.5.27", "3.6.8", ""], ""),
    ] {
        for release in releases {
            let mut sim = cluster();
            sim.client(
                "m2",
                Some("alice"),
                testkit::cluster::put("a", "v"),
                &[],
                End::Ok,
            );
            let (request, header) = (
                Request::Compact {
                    revision: 1,
                    physical: false,
                },
                sim.header("m2"),
            );
            respond(&mut sim, "alice", request, Response::Compact { header });
            let (records, mut conformance) = (sim.records(), Conformance::full());
            conformance.release = release.into();
            assert_eq!(
                kinds_in(&records, conformance.clone()),
                expected,
                "{release}"
            );

            let mut run = Run::of(&records, About::default());
            run.conformance = conformance;
            let checks = checker::judge::judge(&mut run, &Default::default()).checks;
            let mut off = checks.iter().flat_map(|check| &check.coverage.rules_off);
            assert_eq!(
                off.any(|off| off.rule.contains("need the root role")),
                expected.is_empty()
            );
        }
    }
}

#[test]
fn an_anonymous_lease_query_may_be_overtaken_by_enabling_auth() {
    let outdated = End::Error((3, "etcdserver: revision of auth store is old"));
    for (is_synced, omit_keys, expected) in [
        (false, false, ""),
        (true, false, "auth-rejected"),
        (false, true, "auth-rejected"),
    ] {
        let found = kinds(|sim| {
            if is_synced {
                sim.client(
                    "m2",
                    Some("alice"),
                    testkit::cluster::put("a", "v"),
                    &[],
                    End::Ok,
                );
            }
            sim.client(
                "m2",
                None,
                Request::LeaseTimeToLive { id: 7, omit_keys },
                &[],
                outdated,
            );
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_certificate_is_outdated_only_by_a_concurrent_change() {
    let outdated = End::Error((3, "etcdserver: revision of auth store is old"));
    for (is_concurrent, expected) in [(true, ""), (false, "auth-rejected")] {
        let mut sim = Sim::new();
        change(&mut sim, add_user("alice"));
        sim.put("m1", "a", "v");
        let request = Request::Range(read("a"));
        let id = sim.invoke("m1", None, request.clone());
        if is_concurrent {
            change(&mut sim, add_user("bob"));
        }
        sim.end(id, "m1", &request, outdated);
        let mut conformance = Conformance::full();
        conformance.flags.push("--client-cert-auth=true".into());
        assert_eq!(kinds_in(&sim.records(), conformance), expected);
    }
}

#[test]
fn a_token_does_not_outlive_a_change_of_its_password() {
    fn log_in(sim: &mut Sim) {
        let login = Request::Authenticate {
            user: "alice".into(),
            password: "secret".into(),
        };
        sim.client("m1", None, login, &[], End::Ok);
    }
    fn set_password(sim: &mut Sim, member: &str, user: &str, end: End) {
        let change = Request::Auth(A::UserChangePassword {
            user: user.into(),
            password: "secret".into(),
        });
        sim.ask(Purpose::Nemesis, 0, member, Some("root"), change, end);
    }
    type Steps = fn(&mut Sim);
    let cases: [(Steps, _); 5] = [
        (
            |sim| set_password(sim, "m1", "alice", End::Ok),
            "auth-accepted",
        ),
        (|sim| set_password(sim, "m1", "root", End::Ok), ""),
        (|sim| set_password(sim, "m1", "alice", End::Timeout), ""),
        // m1 may not have applied it.
        (|sim| set_password(sim, "m2", "alice", End::Ok), ""),
        (
            |sim| {
                set_password(sim, "m1", "alice", End::Ok);
                log_in(sim);
            },
            "",
        ),
    ];
    for (index, (between, expected)) in cases.into_iter().enumerate() {
        let found = kinds(|sim| {
            log_in(sim);
            between(sim);
            send(sim, "alice", Request::Range(read("a")), End::Ok);
        });
        assert_eq!(found, expected, "case {index}");
    }
}

#[test]
fn a_certificate_without_a_name_is_a_login_that_allows_no_key() {
    for (request, has_certificates, is_violation) in [
        (Request::LeaseRevoke { id: 7 }, false, true),
        (Request::LeaseRevoke { id: 7 }, true, false),
        (put("a", "v"), true, true),
    ] {
        let mut sim = cluster();
        sim.client("m1", None, request, &[], End::Ok);
        let mut conformance = Conformance::full();
        if has_certificates {
            conformance.flags.push("--client-cert-auth=true".into());
        }
        let kinds = kinds_in(&sim.records(), conformance);
        assert_eq!(!kinds.is_empty(), is_violation, "{kinds}");
    }
}
