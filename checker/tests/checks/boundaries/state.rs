//! Accounts, members, alarms, counters and processes outlive a segment.

use checker::history::ProcessEventKind::{Exited, Signalled, Started};
use checker::history::{
    Access, AccountsRequest, AuthRequest as A, Cause, ClusterRequest, FaultPhase, How, LogLine,
    MaintenanceRequest, Member, ObservationRecord, Outcome, Purpose, Request, Response,
};
use checker::run::Conformance;
use checker::verdict::FindingKind as K;
use checker::verdict::Guarantee::{
    self, Headers, Membership, Permitted, ProcessStaysUp, Quota, Serializable,
};
use checker::verdict::Verdict;
use testkit::builder::get_local;
use testkit::cluster::{ALL, DENIED, End, Sim, get, id, put, status};

use super::LongRun;

#[track_caller]
fn expect(run: &mut LongRun, guarantee: Guarantee, kind: Option<K>) {
    assert_eq!(run.violations(guarantee), Vec::from_iter(kind.map(K::name)));
}

fn strict() -> LongRun {
    LongRun::new(Conformance::full())
}

fn respond(sim: &mut Sim, purpose: Purpose, request: Request, response: Response) {
    sim.record(
        purpose,
        0,
        "m1",
        Some("root"),
        request,
        Outcome::Ok { response },
    );
}

fn change(run: &mut LongRun, change: A, end: End) {
    run.sim.ask(
        Purpose::Nemesis,
        0,
        "m1",
        Some("root"),
        Request::Auth(change),
        end,
    );
}

fn grant(key: &str) -> A {
    A::RoleGrantPermission {
        role: "alice".into(),
        access: Access::Read,
        key: key.into(),
        range_end: "".into(),
    }
}

fn revoke(key: &str) -> A {
    A::RoleRevokePermission {
        role: "alice".into(),
        key: key.into(),
        range_end: "".into(),
    }
}

/// At auth revision 8, alice may read `k`.
fn with_auth() -> LongRun {
    let mut run = strict();
    for name in ["root", "alice"] {
        let name = || name.to_owned();
        change(&mut run, A::RoleAdd { role: name() }, End::Ok);
        change(
            &mut run,
            A::UserAdd {
                user: name(),
                password: name(),
            },
            End::Ok,
        );
        change(
            &mut run,
            A::UserGrantRole {
                user: name(),
                role: name(),
            },
            End::Ok,
        );
    }
    change(&mut run, grant("k"), End::Ok);
    change(&mut run, A::Enable, End::Ok);
    run
}

#[test]
fn permissions_and_unresolved_revocations_are_carried() {
    for (revocation, read, kind) in [
        (None, End::Ok, None),
        (None, End::Error(DENIED), Some(K::AuthRejected)),
        (Some(End::Ok), End::Ok, Some(K::Read)),
        (Some(End::Ok), End::Error(DENIED), None),
        (Some(End::Timeout), End::Ok, None),
        (Some(End::Timeout), End::Error(DENIED), None),
    ] {
        let mut run = with_auth();
        if let Some(end) = revocation {
            change(&mut run, revoke("k"), end);
        }
        run.pass_time();
        run.sim.client("m2", Some("alice"), get("k"), &[], read);
        expect(&mut run, Permitted, kind);
    }
}

#[test]
fn only_a_restarted_member_may_use_a_forgotten_permission() {
    for (restarts, kind) in [(true, None), (false, Some(K::Read))] {
        let mut run = with_auth();
        change(&mut run, revoke("k"), End::Ok);
        run.pass_time();
        if restarts {
            restart(&mut run.sim);
        }
        run.sim
            .client("m2", Some("alice"), get_local("k"), &[], End::Ok);
        expect(&mut run, Permitted, kind);
    }
}

#[test]
fn auth_revision_counts_forgotten_changes() {
    let cases = [8, 9, 10].into_iter().flat_map(|revision| {
        [
            (revision, End::Ok, revision == 9),
            (revision, End::Timeout, revision <= 9),
        ]
    });
    for (revision, end, is_possible) in cases {
        let mut run = with_auth();
        change(&mut run, revoke("k"), end);
        run.pass_time();
        let response = Response::Accounts {
            header: run.sim.header("m1"),
            listed: vec!["on".into()],
            auth_revision: Some(revision),
        };
        respond(
            &mut run.sim,
            Purpose::Nemesis,
            Request::Accounts(AccountsRequest::Status),
            response,
        );
        expect(
            &mut run,
            Permitted,
            (!is_possible).then_some(K::AuthListing),
        );
    }
}

fn urls(id: u64) -> Vec<String> {
    vec![format!("http://host{id}:2380")]
}

fn add(id: u64) -> ClusterRequest {
    ClusterRequest::Add {
        peer_urls: urls(id),
        learner: false,
    }
}

/// Responds with the initial members and `extra`.
fn accept(sim: &mut Sim, request: ClusterRequest, extra: Option<u64>) {
    let members = ALL
        .iter()
        .map(|name| (id(name), *name))
        .chain(extra.map(|id| (id, "")));
    let mut members = Vec::from_iter(members.map(|(id, name)| Member {
        id,
        name: name.into(),
        peer_urls: urls(id),
        ..Member::default()
    }));
    members.sort_by_key(|member| member.id);
    let purpose = if request == LIST {
        Purpose::MemberLists
    } else {
        Purpose::Nemesis
    };
    let response = Response::Cluster {
        header: sim.header("m1"),
        members,
        added: None,
    };
    respond(sim, purpose, Request::Cluster(request), response);
}

const LIST: ClusterRequest = ClusterRequest::List { linearizable: true };

#[test]
fn members_and_unresolved_changes_are_carried() {
    let remove = || ClusterRequest::Remove { id: 999 };
    let time_out = |sim: &mut Sim, request| {
        sim.ask(
            Purpose::Nemesis,
            0,
            "m1",
            None,
            Request::Cluster(request),
            End::Timeout,
        );
    };
    let case = |before: &dyn Fn(&mut LongRun), if_listed, if_absent| {
        for (extra, kind) in [(Some(999), if_listed), (None, if_absent)] {
            let mut run = strict();
            before(&mut run);
            run.pass_time();
            accept(&mut run.sim, LIST, extra);
            expect(&mut run, Membership, kind);
        }
    };
    let grow = |run: &mut LongRun| accept(&mut run.sim, add(999), Some(999));
    case(&|_| {}, Some(K::NeverAdded), None);
    case(&grow, None, Some(K::Missing));
    case(&|run| time_out(&mut run.sim, add(999)), None, None);
    case(
        &|run| {
            grow(run);
            time_out(&mut run.sim, remove())
        },
        None,
        None,
    );
    case(
        &|run| {
            grow(run);
            accept(&mut run.sim, remove(), None)
        },
        Some(K::Removed),
        None,
    );
    case(
        &|run| {
            grow(run);
            run.pass_time();
            run.step("restore", "m1", FaultPhase::End)
        },
        Some(K::NeverAdded),
        None,
    );
    case(
        &|run| run.step("member_add", "m4", FaultPhase::Failed),
        None,
        None,
    );
}

#[test]
fn lists_are_counted_as_not_judged_only_after_too_many_unresolved_changes() {
    for (changes, is_judged) in [(1000, true), (1001, false)] {
        let mut run = strict();
        for id in 5000..5000 + changes {
            let remove = Request::Cluster(ClusterRequest::Remove { id });
            run.sim
                .ask(Purpose::Nemesis, 0, "m1", None, remove, End::Timeout);
        }
        run.seal(false);
        run.seal(false);
        accept(&mut run.sim, LIST, Some(999));
        let total = run.seal(false);
        let report = super::check(&total, Membership);
        assert_eq!(
            report.verdict == Verdict::Violated,
            is_judged,
            "{report:#?}"
        );
        let skipped = report.coverage.not_judged.iter();
        let skipped = Vec::from_iter(skipped.map(|cases| (cases.what.as_str(), cases.count)));
        assert_eq!(
            skipped,
            Vec::from_iter((!is_judged).then_some(("member list", 1)))
        );
    }
}

fn set_alarm(sim: &mut Sim, member: u64, raises: bool) {
    let corrupt = false;
    let request = if raises {
        MaintenanceRequest::AlarmRaise { member, corrupt }
    } else {
        MaintenanceRequest::AlarmClear { member, corrupt }
    };
    let response = Response::Alarms {
        header: sim.header("m1"),
        alarms: vec![format!("{member:x}: Nospace")],
    };
    respond(
        sim,
        Purpose::Nemesis,
        Request::Maintenance(request),
        response,
    );
}

#[test]
fn an_alarm_lasts_until_it_is_cleared() {
    for (clears, kind) in [(true, None), (false, Some(K::Added))] {
        let mut run = strict();
        set_alarm(&mut run.sim, 1, true);
        run.pass_time();
        if clears {
            set_alarm(&mut run.sim, 1, false);
        }
        run.pass_time();
        run.sim.client("m2", None, put("k", "more"), ALL, End::Ok);
        expect(&mut run, Quota, kind);
    }
}

#[test]
#[ignore = "slow"]
fn carried_state_is_bounded_if_every_round_has_new_names() {
    let mut run = with_auth();
    let mut sizes = Vec::new();
    for round in 1000..1150 {
        let name: &str = format!("m{round}").leak();
        change(&mut run, grant(name), End::Ok);
        change(&mut run, grant("retried"), End::Timeout);
        accept(&mut run.sim, add(round), Some(round));
        run.sim.stores.insert(name, Default::default());
        run.sim.membership();
        run.sim.process(name, Started, true);
        run.step("kill", name, FaultPhase::End);
        set_alarm(&mut run.sim, round, true);
        set_alarm(&mut run.sim, round, false);
        run.sim.process(name, Signalled { signal: 9 }, true);
        accept(&mut run.sim, ClusterRequest::Remove { id: round }, None);
        run.sim.stores.remove(name);
        run.sim.membership();
        change(&mut run, revoke(name), End::Ok);
        run.seal(true);
        let mut carried: serde_json::Value =
            serde_json::from_str(run.start.as_ref().unwrap()).unwrap();
        // Recent versions, events and leases have their own limits, which this run does not reach.
        for window in ["start", "watches", "leases"] {
            carried[window].take();
        }
        sizes.push(carried.to_string().len());
    }
    assert!(sizes[149] < sizes[60] * 103 / 100, "{sizes:?}");
    expect(&mut run, Membership, None);
    expect(&mut run, Quota, None);
}

fn restart(sim: &mut Sim) {
    sim.process("m2", Signalled { signal: 9 }, true);
    sim.process("m2", Started, true);
}

#[test]
fn counters_decrease_only_after_a_restart() {
    let poll = |sim: &mut Sim| {
        sim.ask(Purpose::Watchdog, 0, "m2", None, status(), End::Ok);
    };
    let case = |guarantee, kind, go_back: &dyn Fn(&mut Sim)| {
        for restarts in [false, true] {
            let mut run = strict();
            poll(&mut run.sim);
            run.pass_time();
            if restarts {
                restart(&mut run.sim);
            }
            go_back(&mut run.sim);
            expect(&mut run, guarantee, (!restarts).then_some(kind));
        }
    };
    case(Serializable, K::WentBack, &|sim| {
        sim.stores
            .entry("m2")
            .and_modify(|store| store.revision -= 1);
        sim.client("m2", None, get_local("absent"), &[], End::Ok);
        sim.stores
            .entry("m2")
            .and_modify(|store| store.revision += 1);
    });
    case(Headers, K::Term, &|sim| {
        sim.term -= 1;
        poll(sim);
        sim.term += 1;
    });
    case(Headers, K::Status, &|sim| {
        sim.applied.insert("m2", 3);
        poll(sim);
    });
}

fn log_panic(sim: &mut Sim) {
    let line = LogLine {
        at: sim.tick(),
        since: None,
        pid: Some(100),
        member: "m2".into(),
        line: "panic: failpoint panic".into(),
    };
    sim.observations.push(ObservationRecord::FatalLog(line));
}

#[test]
fn a_fatal_line_and_its_exit_are_one_event_in_either_order() {
    for (is_planned, is_line_first) in [(true, true), (true, false), (false, true), (false, false)]
    {
        let exit = |sim: &mut Sim| {
            sim.process("m2", Exited { code: 2 }, false);
            if let Some(ObservationRecord::Process(exit)) = sim.observations.last_mut() {
                exit.last_lines.push("panic: failpoint panic".into());
                exit.causes.extend(is_planned.then(|| Cause {
                    at: 0,
                    how: How::Panicked,
                    by: "test".into(),
                }));
            }
        };
        let mut run = strict();
        for is_line in [is_line_first, !is_line_first] {
            run.seal(false);
            if is_line {
                log_panic(&mut run.sim)
            } else {
                exit(&mut run.sim)
            }
        }
        expect(&mut run, ProcessStaysUp, (!is_planned).then_some(K::Exit));
    }
}

#[test]
fn a_fatal_line_without_an_exit_is_reported_later() {
    let mut run = strict();
    log_panic(&mut run.sim);
    expect(&mut run, ProcessStaysUp, None);
    run.sim.now += 60_000_000_000;
    expect(&mut run, ProcessStaysUp, Some(K::FatalLine));
}

#[test]
fn a_member_may_exit_in_a_segment_after_its_removal() {
    let mut run = strict();
    run.sim.stores.insert("m4", Default::default());
    run.sim.membership();
    run.sim.stores.remove("m4");
    run.sim.membership();
    run.pass_time();
    run.sim.process("m4", Exited { code: 0 }, false);
    expect(&mut run, ProcessStaysUp, None);
}
