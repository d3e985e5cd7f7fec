//! Responses are compared with the membership changes before them.

use checker::history::ClusterRequest::{self, Add, List, Promote, Remove, Update};
use checker::history::{
    ErrorOrigin, MaintenanceRequest, Member, Outcome, Phase, Purpose, Request, Response,
    StatusResponse,
};
use checker::run::{About, Conformance, Run};
use checker::verdict::Guarantee::Membership;
use testkit::cluster::{Sim, id, put, status};

use super::all;

const NEW: u64 = 99;
const LIST: ClusterRequest = List { linearizable: true };

fn urls(name: &str) -> Vec<String> {
    vec![format!("http://{name}:2380")]
}

fn add(name: &str) -> ClusterRequest {
    Add {
        peer_urls: urls(name),
        learner: true,
    }
}

/// The initial members, and a learner that has not started.
fn grown() -> Vec<Member> {
    let learner = Member {
        id: NEW,
        peer_urls: urls("new"),
        learner: true,
        ..Member::default()
    };
    [all(), vec![learner]].concat()
}

fn respond(sim: &mut Sim, request: Request, response: Response) {
    sim.record(
        Purpose::Nemesis,
        0,
        "m1",
        None,
        request,
        Outcome::Ok { response },
    );
}

fn accept(sim: &mut Sim, request: ClusterRequest, members: Vec<Member>) {
    let response = Response::Cluster {
        header: sim.header("m1"),
        members,
        added: None,
    };
    respond(sim, Request::Cluster(request), response);
}

fn reject(sim: &mut Sim, request: Request, code: i32, message: &str) {
    let outcome = Outcome::Error {
        code,
        message: format!("etcdserver: {message}"),
        origin: ErrorOrigin::Server,
    };
    sim.record(Purpose::Nemesis, 0, "m1", None, request, outcome);
}

fn with_learner() -> Sim {
    let mut sim = Sim::new();
    sim.statuses();
    sim.put("m1", "k", "v");
    accept(&mut sim, add("new"), grown());
    sim
}

/// The kinds of violation in a run of this etcd release.
fn kinds(mut sim: Sim, release: &str) -> Vec<String> {
    sim.phase(Phase::Liveness);
    let records = sim.records();
    let mut run = Run::of(&records, About::default());
    run.conformance = Conformance::full();
    run.conformance.release = release.into();
    let findings = checker::checks::one(&run, Membership).unwrap().findings;
    findings
        .into_iter()
        .filter_map(|finding| Some(finding.kind?.what))
        .collect()
}

#[test]
fn every_field_of_a_list_is_judged() {
    let edited = |edit: fn(&mut Vec<Member>)| {
        let (mut sim, mut members) = (with_learner(), grown());
        edit(&mut members);
        accept(&mut sim, LIST, members);
        kinds(sim, "3.7.4")
    };
    assert!(edited(|_| {}).is_empty());
    assert_eq!(edited(|list| list[3].id += 1), ["never-added", "missing"]);
    assert_eq!(edited(|list| list[3].learner = false), ["role"]);
    assert_eq!(
        edited(|list| list[3].peer_urls.clear()),
        ["member-attribute"]
    );
    assert_eq!(edited(|list| list[0].name.clear()), ["member-attribute"]);
    assert_eq!(
        edited(|list| list[0].client_urls = Some(urls("x"))),
        ["member-attribute"]
    );
    assert_eq!(edited(|list| list.swap(0, 1)), ["member-order"]);
}

#[test]
fn only_a_local_list_may_be_stale() {
    for (release, linearizable, has_barrier, violations) in [
        ("3.7.4", true, false, 1),
        ("3.7.4", false, false, 0),
        ("3.4.23", true, false, 0),
        ("3.4.23", false, true, 1),
    ] {
        let mut sim = with_learner();
        sim.put("m2", "k", "before");
        accept(&mut sim, Remove { id: NEW }, all());
        if has_barrier {
            sim.put("m2", "k", "after");
        }
        let response = Response::Cluster {
            header: sim.header("m2"),
            members: grown(),
            added: None,
        };
        let request = Request::Cluster(List { linearizable });
        sim.record(
            Purpose::Nemesis,
            0,
            "m2",
            None,
            request,
            Outcome::Ok { response },
        );
        assert_eq!(
            kinds(sim, release).len(),
            violations,
            "{release} {linearizable}"
        );
    }
}

#[test]
fn timed_out_addition_may_appear_late_but_not_vanish() {
    for (last, expected) in [(grown(), &[][..]), (all(), &["missing"])] {
        let mut sim = Sim::new();
        reject(
            &mut sim,
            Request::Cluster(add("new")),
            14,
            "request timed out",
        );
        accept(&mut sim, LIST, all());
        reject(
            &mut sim,
            Request::Cluster(add("new")),
            9,
            "Peer URLs already exists",
        );
        accept(&mut sim, LIST, grown());
        accept(&mut sim, LIST, last);
        assert_eq!(kinds(sim, "3.7.4"), expected);
    }
}

#[test]
fn an_error_needs_its_cause() {
    let voter = Add {
        peer_urls: urls("x"),
        learner: false,
    };
    for (code, message, possible, impossible) in [
        (5, "member not found", Remove { id: 7 }, Remove { id: NEW }),
        (9, "Peer URLs already exists", add("m2"), add("x")),
        (9, "member ID already exist", add("new"), add("x")),
        (3, "given member URLs are invalid", add("a/b"), add("x")),
        (9, "too many learner members in cluster", add("x"), voter),
    ] {
        for (request, expected) in [(possible, &[][..]), (impossible, &["membership-error"])] {
            let mut sim = with_learner();
            reject(&mut sim, Request::Cluster(request), code, message);
            assert_eq!(kinds(sim, "3.7.4"), expected, "{message}");
        }
    }
    let mut sim = with_learner();
    reject(&mut sim, put("k", "v"), 9, "rpc not supported for learner");
    assert_eq!(kinds(sim, "3.7.4"), ["membership-error"]);
}

#[test]
fn an_invalid_change_must_fail() {
    for request in [
        Remove { id: 7 },
        Promote { id: id("m2") },
        Update {
            id: NEW,
            peer_urls: urls("m2"),
        },
        add("second"),
    ] {
        let mut sim = with_learner();
        accept(&mut sim, request.clone(), grown());
        assert!(
            kinds(sim, "3.7.4").contains(&"membership-success".into()),
            "{request:?}"
        );
    }
}

#[test]
fn some_errors_are_possible_only_on_a_follower() {
    let transfer = Request::Maintenance(MaintenanceRequest::MoveLeader { target: id("m3") });
    let promotion = Request::Cluster(Promote { id: NEW });
    for (request, message) in [
        (transfer, "not leader"),
        (promotion, "can only promote a learner member"),
    ] {
        for (leader, violations) in [("m1", 1), ("m2", 0)] {
            let mut sim = with_learner();
            sim.put("m1", "k", "barrier");
            for index in 1..4 {
                let response = StatusResponse {
                    header: sim.header("m1"),
                    leader: id(leader),
                    raft_index: index,
                    raft_applied_index: index,
                    ..StatusResponse::default()
                };
                respond(&mut sim, status(), Response::Status(Box::new(response)));
                if index == 1 {
                    reject(&mut sim, request.clone(), 9, message);
                }
            }
            assert_eq!(kinds(sim, "3.7.4").len(), violations, "{message} {leader}");
        }
    }
}

#[test]
fn an_error_of_another_call_is_impossible() {
    for (request, violations) in [
        (Remove { id: NEW }, 1),
        (Promote { id: NEW }, 1),
        (
            Add {
                peer_urls: vec!["bad".into()],
                learner: true,
            },
            0,
        ),
    ] {
        let mut sim = with_learner();
        reject(
            &mut sim,
            Request::Cluster(request),
            3,
            "given member URLs are invalid",
        );
        assert_eq!(kinds(sim, "3.7.4").len(), violations);
    }
}
