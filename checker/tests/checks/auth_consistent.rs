use checker::history::{
    AccountsRequest, AuthRequest, Outcome, Phase, Purpose, Request, Response, ResponseHeader,
};
use checker::verdict::Guarantee::{AuthConsistent, Live, RefusedHasNoEffect};
use checker::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use crate::checks::{expect, says};
use testkit::cluster::{ALL, BAD_TOKEN, DENIED, End, Sim, get, put, status};

const BAD_PASSWORD: (i32, &str) = (
    3,
    "etcdserver: authentication failed, invalid user ID or password",
);

#[test]
fn equal_responses_hold() {
    let mut sim = Sim::new();
    sim.liveness();
    sim.probe_auth();
    sim.judge_state();
    let report = expect(&sim.records(), AuthConsistent, Holds);
    assert!(report.findings.is_empty());
}

#[test]
fn member_that_rejects_valid_tokens_is_named() {
    let mut sim = Sim::new();
    sim.liveness();
    for member in ALL {
        sim.log_in(member, End::Ok);
        let sick = *member == "m3";
        sim.allowed(member, if sick { End::Error(BAD_TOKEN) } else { End::Ok });
        sim.denied(member, End::Error(if sick { BAD_TOKEN } else { DENIED }));
    }
    sim.judge_state();
    let report = expect(&sim.records(), AuthConsistent, Violated);
    says(
        &report,
        &[
            "m3 rejects what m1 and m2 accept",
            "invalid auth token",
            "code 16",
        ],
    );
    assert_eq!(report.findings[0].members, ["m3"]);
    assert_eq!(
        report.findings.len(),
        2,
        "the forbidden request shows it as well: {report:#?}"
    );
}

#[test]
fn permissions_and_passwords_must_agree() {
    let mut sim = Sim::new();
    sim.liveness();
    for member in ALL {
        let sick = *member == "m2";
        sim.log_in(
            member,
            if sick {
                End::Error(BAD_PASSWORD)
            } else {
                End::Ok
            },
        );
        sim.allowed(member, if sick { End::Error(DENIED) } else { End::Ok });
        sim.denied(member, if sick { End::Ok } else { End::Error(DENIED) });
    }
    sim.judge_state();
    let report = expect(&sim.records(), AuthConsistent, Violated);
    let titles: Vec<_> = report.findings.iter().map(|f| f.title.as_str()).collect();
    assert_eq!(titles.len(), 3, "{titles:?}");
    assert!(
        titles.iter().any(|t| t.contains("login of alice")),
        "{titles:?}"
    );
    assert!(
        titles
            .iter()
            .any(|t| t.contains("permitted put of a/probe")),
        "{titles:?}"
    );
    assert!(
        titles
            .iter()
            .any(|t| t.contains("m2 allows what m1 and m3 reject")),
        "{titles:?}"
    );
}

#[test]
fn member_that_lists_different_roles_is_named() {
    let records = |m3: &str| {
        let mut sim = Sim::new();
        sim.liveness();
        sim.probe_auth();
        for member in ALL {
            let role = if *member == "m3" { m3 } else { "alice" };
            let response = Response::Accounts {
                header: ResponseHeader::default(),
                listed: vec![role.into()],
                auth_revision: None,
            };
            let question = Request::Accounts(AccountsRequest::User {
                user: "alice".into(),
            });
            let outcome = Outcome::Ok { response };
            sim.record(
                Purpose::Accounts,
                0,
                member,
                Some("root"),
                question,
                outcome,
            );
        }
        sim.judge_state();
        sim.records()
    };
    expect(&records("alice"), AuthConsistent, Holds);
    let report = expect(&records("bob"), AuthConsistent, Violated);
    says(
        &report,
        &["m3 lists different roles of user alice than m1 and m2"],
    );
}

#[test]
fn wrong_password_must_be_rejected() {
    let mut sim = Sim::new();
    sim.liveness();
    sim.probe_auth();
    for member in ALL {
        let log_in = Request::Authenticate {
            user: "root".into(),
            password: "of somebody else".into(),
        };
        let end = if *member == "m2" {
            End::Ok
        } else {
            End::Error(BAD_PASSWORD)
        };
        sim.ask(Purpose::AuthDenied, 0, member, None, log_in, end);
    }
    sim.judge_state();
    says(
        &expect(&sim.records(), AuthConsistent, Violated),
        &["m2 allows what m1 and m3 reject: the login of root with a wrong password"],
    );
}

#[test]
fn token_issued_before_a_password_change_must_be_rejected() {
    let records = |wrong: &str| {
        let mut sim = Sim::new();
        sim.liveness();
        sim.probe_auth();
        for member in ALL {
            let end = match *member == wrong {
                true => End::Ok,
                false => End::Error(BAD_TOKEN),
            };
            let user = Some("alice");
            sim.ask(Purpose::AuthOutdated, 0, member, user, get("all/"), end);
        }
        sim.judge_state();
        sim.records()
    };
    expect(&records("nobody"), AuthConsistent, Holds);
    says(
        &expect(&records("m2"), AuthConsistent, Violated),
        &["m2 allows what m1 and m3 reject: alice's range of all/ with an invalid token"],
    );
}

#[test]
fn last_conclusive_response_counts() {
    let mut sim = Sim::new();
    sim.liveness();
    sim.allowed("m1", End::Error(BAD_TOKEN));
    sim.probe_auth();
    sim.allowed("m2", End::Timeout);
    sim.judge_state();
    expect(&sim.records(), AuthConsistent, Holds);
}

#[test]
fn request_rejected_by_every_member_is_inconclusive() {
    let mut sim = Sim::new();
    sim.liveness();
    for member in ALL {
        sim.log_in(member, End::Ok);
        sim.allowed(member, End::Error(DENIED));
    }
    sim.judge_state();
    says(
        &expect(&sim.records(), AuthConsistent, Inconclusive),
        &["every voter", "permission denied"],
    );
}

#[test]
fn unprobed_or_unresponsive_voter_is_inconclusive() {
    let mut sim = Sim::new();
    sim.liveness();
    sim.log_in("m1", End::Ok);
    sim.log_in("m2", End::Timeout);
    sim.judge_state();
    let report = expect(&sim.records(), AuthConsistent, Inconclusive);
    assert!(
        report
            .findings
            .iter()
            .any(|f| f.title.contains("not sent to m3")),
        "{report:#?}"
    );
    assert!(
        report
            .findings
            .iter()
            .any(|f| f.title.contains("from m2 in 1 try")),
        "{report:#?}"
    );
}

#[test]
fn lagging_member_is_inconclusive() {
    let mut sim = Sim::new();
    sim.phase(Phase::Liveness);
    sim.ask(Purpose::LivenessCatchUp, 0, "m1", None, status(), End::Ok);
    sim.applied.insert("m3", 3);
    sim.ask(Purpose::LivenessCatchUp, 0, "m3", None, status(), End::Ok);
    for member in ALL {
        let sick = *member == "m3";
        sim.log_in(
            member,
            if sick {
                End::Error(BAD_PASSWORD)
            } else {
                End::Ok
            },
        );
    }
    says(
        &expect(&sim.records(), AuthConsistent, Inconclusive),
        &["not seen to have caught up"],
    );
}

#[test]
fn acknowledged_write_proves_that_a_member_caught_up() {
    let run = |shown: bool| {
        let mut sim = Sim::new();
        sim.phase(Phase::Liveness);
        if shown {
            sim.ask(
                Purpose::LivenessWrite,
                0,
                "m3",
                None,
                put("l", "m3"),
                End::Ok,
            );
        }
        for member in ALL {
            let sick = *member == "m3";
            sim.allowed(member, if sick { End::Error(DENIED) } else { End::Ok });
        }
        sim.records()
    };
    expect(&run(true), AuthConsistent, Violated);
    expect(&run(false), AuthConsistent, Inconclusive);
}

#[test]
fn rejected_root_liveness_request_violates_auth_consistency_but_not_liveness() {
    let run = |fresh: bool| {
        let mut sim = Sim::new();
        sim.phase(Phase::Liveness);
        for member in ALL {
            sim.ask(Purpose::LivenessCatchUp, 0, member, None, status(), End::Ok);
        }
        if fresh {
            let request = checker::history::Request::Authenticate {
                user: "root".into(),
                password: "root".into(),
            };
            sim.ask(Purpose::LivenessCatchUp, 0, "m1", None, request, End::Ok);
        }
        for member in ALL {
            let end = if *member == "m2" {
                End::Error(BAD_TOKEN)
            } else {
                End::Ok
            };
            let value = format!("live-{member}");
            sim.ask(
                Purpose::LivenessWrite,
                0,
                member,
                Some("root"),
                put("l", &value),
                end,
            );
            sim.ask(
                Purpose::LivenessRead,
                0,
                member,
                Some("root"),
                get("l"),
                end,
            );
        }
        sim.phase(Phase::Final);
        sim.judge_state();
        sim.records()
    };
    let report = expect(&run(true), AuthConsistent, Violated);
    says(
        &report,
        &["m2 rejects root's put after healing", "invalid auth token"],
    );
    let live = expect(&run(true), Live, Holds);
    assert!(live.findings[0].title.contains("counts as serving"));
    expect(&run(false), AuthConsistent, Inconclusive);
}

#[test]
fn check_is_skipped_without_auth_and_inconclusive_without_probes() {
    expect(&Sim::new().finish(), AuthConsistent, NotRun);
    let mut sim = Sim::new();
    sim.enable_auth();
    says(
        &expect(&sim.records(), AuthConsistent, Inconclusive),
        &["auth was on"],
    );
    let mut sim = Sim::new();
    sim.enable_auth();
    let off = Request::Auth(AuthRequest::Disable);
    sim.ask(Purpose::Nemesis, 0, "m1", None, off, End::Ok);
    expect(&sim.finish(), AuthConsistent, NotRun);
}

#[test]
fn learners_may_reject_logins() {
    let mut sim = Sim::new();
    sim.learners.insert("m3");
    sim.membership();
    sim.liveness();
    sim.probe_auth();
    sim.log_in(
        "m3",
        End::Error((14, "etcdserver: rpc not supported for learner")),
    );
    sim.judge_state();
    expect(&sim.records(), AuthConsistent, Holds);
}

#[test]
fn rejected_probe_that_took_effect_is_found_in_the_final_contents() {
    let mut sim = Sim::new();
    sim.liveness();
    sim.probe_auth();
    sim.allowed("m2", End::Error(DENIED));
    for member in ["m1", "m3"] {
        sim.stores
            .get_mut(member)
            .unwrap()
            .put("a/probe", "probe-m2-again", 0);
    }
    sim.ask(
        Purpose::AuthAllowed,
        1,
        "m2",
        Some("alice"),
        put("a/probe", "probe-m2-again"),
        End::Error(DENIED),
    );
    sim.judge_state();
    let records = sim.records();
    expect(&records, AuthConsistent, Violated);
    says(
        &expect(&records, RefusedHasNoEffect, Violated),
        &["m2 returned", "m1 and m3 showed"],
    );
}
