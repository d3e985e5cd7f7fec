use checker::history::{
    MaintenanceRequest, ObservationRecord, Phase, ProcessEventKind, Purpose, Request, Response,
    ResponseHeader,
};
use checker::run::{About, Recorded, Run};
use checker::verdict::CheckReport;
use checker::verdict::Guarantee::Live;
use checker::verdict::Verdict::{Holds, Inconclusive, Violated};

use crate::checks::{expect, says};
use testkit::cluster::{ALL, End, Sim, get, put, status};

/// A liveness phase in which `member` is probed once per second and responds only after `after_s`.
fn slow(member: &str, purpose: Purpose, after_s: u64, give_up_s: u64) -> Recorded {
    let mut sim = Sim::new();
    sim.phase(Phase::Liveness);
    let began = sim.now;
    for healthy in ALL {
        if *healthy != member || purpose != Purpose::LivenessWrite {
            sim.ask(
                Purpose::LivenessWrite,
                0,
                healthy,
                None,
                put("l", healthy),
                End::Ok,
            );
        }
        if *healthy != member || purpose != Purpose::LivenessRead {
            sim.ask(Purpose::LivenessRead, 0, healthy, None, get("l"), End::Ok);
        }
        sim.ask(
            Purpose::LivenessCatchUp,
            0,
            healthy,
            None,
            status(),
            End::Ok,
        );
    }
    for second in 1..=give_up_s {
        sim.now = began + second * 1_000_000_000;
        let done = second >= after_s;
        let end = if done { End::Ok } else { End::Timeout };
        let request = if purpose == Purpose::LivenessWrite {
            put("l", "again")
        } else {
            get("l")
        };
        sim.ask(purpose, second as u32, member, None, request, end);
        if done {
            break;
        }
    }
    sim.phase(Phase::Final);
    sim.judge_state();
    sim.records()
}

#[test]
fn serving_within_the_limit_holds_and_later_does_not() {
    for purpose in [Purpose::LivenessWrite, Purpose::LivenessRead] {
        let report = expect(&slow("m2", purpose, 20, 40), Live, Holds);
        let slowest = report
            .figures
            .iter()
            .find(|(name, _)| name == "slowest_ms")
            .unwrap()
            .1;
        assert!((20_000..20_200).contains(&slowest), "{slowest}");
        says(
            &expect(&slow("m2", purpose, 33, 40), Live, Violated),
            &["m2", "first arrived after 33"],
        );
        let never = expect(&slow("m2", purpose, 99, 31), Live, Violated);
        says(
            &never,
            &["m2 served no", "within 30 s", "no response in time"],
        );
    }
}

#[test]
fn a_hang_is_a_violation_even_if_liveness_was_never_probed() {
    use checker::history::{Hang, HangStage};
    for (during, text) in [
        (
            HangStage::Startup,
            "m2 of the new cluster did not serve for 50 s",
        ),
        (
            HangStage::Shutdown,
            "m2 did not exit within 50 s of SIGTERM",
        ),
    ] {
        let mut recorded = Recorded::default();
        recorded
            .observations
            .list
            .push(ObservationRecord::Hang(Hang {
                since: 1_000_000_000,
                at: 51_000_000_000,
                member: "m2".into(),
                during,
            }));
        says(&expect(&recorded, Live, Violated), &[text]);
    }
}

#[test]
fn a_stall_of_generated_requests_is_a_violation_after_it_is_read_back() {
    use checker::history::{Stall, StallCause, StalledRequest};
    let request = StalledRequest {
        call: "KV/Put".into(),
        follows_membership_change: false,
    };
    for (cause, text) in [
        (
            StallCause::Request(request.clone()),
            "KV/Put gets no response",
        ),
        (
            StallCause::AfterRequest(request),
            "stops responding after KV/Put",
        ),
        (
            StallCause::Recovery("m2".into()),
            "m2 does not serve after a restart",
        ),
    ] {
        let line =
            serde_json::to_string(&ObservationRecord::Stall(Stall { at: 1, cause })).unwrap();
        let mut recorded = Recorded::default();
        recorded
            .observations
            .list
            .push(serde_json::from_str(&line).unwrap());
        says(&expect(&recorded, Live, Violated), &[text]);
    }
}

fn starved(member: &str, mut recorded: Recorded) -> Recorded {
    let members = vec![member.into()];
    let starved = ObservationRecord::Starved { at: 1, members };
    recorded.observations.list.push(starved);
    recorded
}

#[test]
fn late_response_is_inconclusive_only_if_its_member_was_starved_of_cpu() {
    let run = |after_s| starved("m2", slow("m2", Purpose::LivenessWrite, after_s, 40));
    let other = starved("m1", slow("m2", Purpose::LivenessWrite, 99, 40));
    expect(&other, Live, Violated);
    expect(&run(20), Live, Holds);
    for after_s in [33, 99] {
        says(
            &expect(&run(after_s), Live, Inconclusive),
            &["gave m2 too little processor time", "m2 served no write"],
        );
    }
}

#[test]
fn unexpected_exit_violates_liveness_without_waiting_for_the_limit() {
    let ended = |gone: &[&str], planned| {
        let mut sim = Sim::new();
        for member in gone {
            sim.process(member, ProcessEventKind::Exited { code: 2 }, planned);
        }
        sim.phase(Phase::Liveness);
        for member in ALL {
            let serves = gone.len() < 2 && !gone.contains(member);
            let end = || if serves { End::Ok } else { End::Timeout };
            let write = put("l", member);
            sim.ask(Purpose::LivenessWrite, 0, member, None, write, end());
            sim.ask(Purpose::LivenessRead, 0, member, None, get("l"), end());
            sim.ask(Purpose::LivenessCatchUp, 0, member, None, status(), end());
        }
        sim.phase(Phase::Final);
        sim.records()
    };
    let gone = expect(&ended(&["m2"], false), Live, Violated);
    says(&gone, &["m2 served no write", "exited unexpectedly"]);
    expect(&starved("m2", ended(&["m2"], false)), Live, Violated);
    expect(&ended(&["m2"], true), Live, Inconclusive);
    let most = expect(&ended(&["m2", "m3"], false), Live, Violated);
    says(&most, &["m2 served no write"]);
    let blames_survivor = |title: &str| title.starts_with("m1 served no");
    assert!(
        !most
            .findings
            .iter()
            .any(|finding| blames_survivor(&finding.title))
    );
}

#[test]
fn probing_that_stops_before_the_limit_is_inconclusive() {
    says(
        &expect(
            &slow("m2", Purpose::LivenessRead, 99, 9),
            Live,
            Inconclusive,
        ),
        &["stopped retrying"],
    );
}

#[test]
fn run_truncated_before_or_during_the_liveness_phase_is_inconclusive() {
    expect(&Sim::new().records(), Live, Inconclusive);
    let mut sim = Sim::new();
    sim.phase(Phase::Liveness);
    sim.ask(
        Purpose::LivenessWrite,
        0,
        "m1",
        None,
        put("l", "1"),
        End::Ok,
    );
    expect(&sim.records(), Live, Inconclusive);
}

#[test]
fn a_member_that_does_not_catch_up_is_named() {
    let lag = |seconds: u64| {
        let mut sim = Sim::new();
        sim.learners.insert("m3");
        sim.membership();
        sim.phase(Phase::Liveness);
        let began = sim.now;
        for voter in ["m1", "m2"] {
            sim.ask(
                Purpose::LivenessWrite,
                0,
                voter,
                None,
                put("l", voter),
                End::Ok,
            );
            sim.ask(Purpose::LivenessRead, 0, voter, None, get("l"), End::Ok);
        }
        sim.applied.insert("m3", 3);
        for second in 1..=seconds {
            sim.now = began + second * 1_000_000_000;
            for member in ALL {
                sim.ask(
                    Purpose::LivenessCatchUp,
                    second as u32,
                    member,
                    None,
                    status(),
                    End::Ok,
                );
            }
        }
        sim.phase(Phase::Final);
        sim.stop();
        sim.records()
    };
    says(
        &expect(&lag(30), Live, Violated),
        &["m3 had not caught up", "up to 3", "the leader up to 12"],
    );
    expect(&lag(5), Live, Inconclusive);
    expect(&starved("m1", lag(30)), Live, Inconclusive);
}

const FULL: (i32, &str) = (8, "etcdserver: mvcc: database space exceeded");
const CORRUPT: (i32, &str) = (15, "etcdserver: corrupt cluster");

/// Checks a run whose liveness phase has m2 reject every write for half a minute.
fn refuses(mut sim: Sim, why: (i32, &'static str), about: About) -> CheckReport {
    sim.phase(Phase::Heal);
    sim.phase(Phase::Liveness);
    let began = sim.now;
    for (member, end) in [("m1", End::Ok), ("m2", End::Error(why)), ("m3", End::Ok)] {
        let write = put("l", member);
        sim.ask(Purpose::LivenessWrite, 0, member, None, write, end);
        sim.ask(Purpose::LivenessRead, 0, member, None, get("l"), End::Ok);
        sim.ask(Purpose::LivenessCatchUp, 0, member, None, status(), End::Ok);
    }
    sim.now = began + 31_000_000_000;
    let last = put("l", "last");
    sim.ask(Purpose::LivenessWrite, 1, "m2", None, last, End::Error(why));
    sim.phase(Phase::Final);
    sim.judge_state();
    checker::checks::one(&Run::of(&sim.records(), about), Live).unwrap()
}

fn alarm(sim: &mut Sim, raise: bool, outcome: Option<End>) {
    let (member, corrupt) = (2, true);
    let request = match raise {
        true => MaintenanceRequest::AlarmRaise { member, corrupt },
        false => MaintenanceRequest::AlarmClear { member, corrupt },
    };
    let answer = || Response::Alarms {
        header: ResponseHeader::default(),
        alarms: vec![],
    };
    let outcome = outcome.unwrap_or(End::Ok).outcome(answer);
    let request = Request::Maintenance(request);
    sim.record(Purpose::Nemesis, 0, "m1", None, request, outcome);
}

#[test]
fn rejections_caused_by_a_planned_quota_or_alarm_are_inconclusive() {
    let quota = |quota| About {
        quota,
        ..About::default()
    };
    // The simulated databases report size 0, but not even one page fits into a quota of 1.
    let full = refuses(Sim::new(), FULL, quota(Some(1)));
    assert_eq!(full.verdict, Inconclusive, "{full:#?}");
    says(
        &full,
        &["m2 serves no write", "the store is full", "quota is 1"],
    );
    assert_eq!(refuses(Sim::new(), FULL, quota(None)).verdict, Violated);
    assert_eq!(
        refuses(Sim::new(), FULL, quota(Some(1 << 30))).verdict,
        Violated
    );

    let mut late = Sim::new();
    alarm(&mut late, true, Some(End::Timeout));
    alarm(&mut late, false, None);
    let late = refuses(late, CORRUPT, About::default());
    assert_eq!(late.verdict, Inconclusive, "{late:#?}");
    says(&late, &["an alarm that the plan raised"]);
    let mut cleared = Sim::new();
    alarm(&mut cleared, true, None);
    alarm(&mut cleared, false, None);
    assert_eq!(
        refuses(cleared, CORRUPT, About::default()).verdict,
        Violated
    );
}

#[test]
fn finding_mentions_healing_only_if_there_was_a_fault() {
    let lost = (14, "etcdserver: no leader");
    let undisturbed = About {
        undisturbed: true,
        ..About::default()
    };
    says(
        &refuses(Sim::new(), lost, undisturbed),
        &["30 s after traffic"],
    );
    says(
        &refuses(Sim::new(), lost, About::default()),
        &["30 s of healing"],
    );
}

#[test]
fn member_that_was_never_restarted_is_inconclusive() {
    let mut sim = Sim::new();
    sim.process("m2", ProcessEventKind::Signalled { signal: 9 }, true);
    let report = refuses(sim, (14, "connection refused"), About::default());
    assert_eq!(report.verdict, Inconclusive, "{report:#?}");
    says(&report, &["never restarted it"]);
}

/// A liveness phase in which every login on m2 ends alike, after m2 may have rejected a cached token.
fn failing_logins(has_old_token: bool, end: impl Fn() -> End) -> Recorded {
    let mut sim = Sim::new();
    sim.phase(Phase::Liveness);
    for member in ALL {
        let write = (Purpose::LivenessWrite, put("l", member));
        for (purpose, request) in [write, (Purpose::LivenessRead, get("l"))] {
            if *member != "m2" {
                sim.ask(purpose, 0, member, Some("root"), request, End::Ok);
            } else if has_old_token {
                let invalid = End::Error((16, "etcdserver: invalid auth token"));
                sim.ask(purpose, 0, member, Some("root"), request, invalid);
            }
        }
        sim.ask(Purpose::LivenessCatchUp, 0, member, None, status(), End::Ok);
    }
    for round in 0..31 {
        let login = Request::Authenticate {
            user: "root".into(),
            password: "root".into(),
        };
        sim.ask(Purpose::Watchdog, round, "m2", None, login, end());
        sim.now += 1_000_000_000;
    }
    sim.phase(Phase::Final);
    sim.records()
}

#[test]
fn voter_that_serves_no_login_violates_liveness() {
    for end in [
        || End::Timeout,
        || End::Error((14, "etcdserver: request timed out")),
    ] {
        for has_old_token in [false, true] {
            let recorded = failing_logins(has_old_token, end);
            says(
                &expect(&recorded, Live, Violated),
                &["m2 served no write", "at the login"],
            );
            expect(&starved("m2", recorded), Live, Inconclusive);
        }
    }
}

#[test]
fn voter_that_rejects_the_password_does_not_violate_liveness() {
    for error in [
        (
            3,
            "etcdserver: authentication failed, invalid user ID or password",
        ),
        (
            2,
            "auth: authentication failed, password was given for no password user",
        ),
    ] {
        let recorded = failing_logins(false, || End::Error(error));
        says(&expect(&recorded, Live, Inconclusive), &["was not tested"]);
    }
}

#[test]
fn rejections_belong_to_a_snapshot_only_on_the_member_that_received_it() {
    use checker::history::{Effect, EffectKind};
    const OVERLOADED: End = End::Error((8, "etcdserver: too many requests"));
    let signature = checker::known::Signature {
        what: vec!["unserved".into()],
        after: vec!["overloaded-since-snapshot".into()],
        ..Default::default()
    };
    let matches = |receiver: &str, end: End| {
        let mut sim = Sim::new();
        sim.phase(Phase::Liveness);
        sim.put("m1", "k", "in the snapshot");
        let received = Effect::new(sim.tick(), receiver, EffectKind::ReceivedSnapshot);
        sim.observations.push(ObservationRecord::Effect(received));
        for round in 0..31 {
            sim.now += 1_000_000_000;
            sim.ask(
                Purpose::LivenessWrite,
                round,
                "m3",
                None,
                put("l", "v"),
                end,
            );
        }
        let records = sim.records();
        let run = Run::of(&records, About::default());
        let report = checker::checks::one(&run, Live).unwrap();
        assert_eq!(report.verdict, Violated);
        signature.matches(&run, Live, &report.findings[0])
    };
    assert!(matches("m3", OVERLOADED));
    assert!(!matches("m2", OVERLOADED));
    assert!(!matches("m3", End::Timeout));
}
