//! A member that rejects its own tokens is faulty, even if a restart cures it. Sound members reject tokens too.

use checker::history::{AuthRequest, DefectSymptom, ProcessEventKind, Purpose, Request};
use checker::known::{KnownBug, Signature};
use checker::run::{About, Recorded, Run};
use checker::verdict::Guarantee::{AuthConsistent, Converges, Lease};
use checker::verdict::{FindingKind, Verdict};
use testkit::cluster::{BAD_TOKEN, End, MS, Sim, get};

use super::consequences::{bug, judged, violation};
use super::{expect, says};

fn read(sim: &mut Sim, member: &str, end: End) {
    sim.client(member, Some("alice"), get("a/k"), &[], end);
}

fn restart(sim: &mut Sim) {
    sim.process("m3", ProcessEventKind::Signalled { signal: 9 }, true);
    sim.process("m3", ProcessEventKind::Started, true);
}

fn change(sim: &mut Sim, request: AuthRequest, end: End) {
    sim.ask(
        Purpose::Nemesis,
        0,
        "m1",
        Some("root"),
        Request::Auth(request),
        end,
    );
}

fn new_password(user: &str) -> AuthRequest {
    AuthRequest::UserChangePassword {
        user: user.into(),
        password: user.into(),
    }
}

/// m3 rejects alice's request after each of her logins, and `between` happens in between.
fn reject(sim: &mut Sim, logins: usize, between: fn(&mut Sim)) {
    for _ in 0..logins {
        let login = Request::Authenticate {
            user: "alice".into(),
            password: "alice".into(),
        };
        sim.client("m3", None, login, &[], End::Ok);
        between(sim);
        read(sim, "m3", End::Error(BAD_TOKEN));
    }
}

fn cure_and_finish(mut sim: Sim) -> Recorded {
    restart(&mut sim);
    sim.liveness();
    sim.probe_auth();
    sim.judge_state();
    sim.records()
}

fn rejecting(logins: usize, between: fn(&mut Sim)) -> Recorded {
    let mut sim = Sim::new();
    reject(&mut sim, logins, between);
    cure_and_finish(sim)
}

#[test]
fn a_member_that_a_restart_cures_is_named() {
    let records = rejecting(3, |sim| change(sim, new_password("bob"), End::Ok));
    let report = expect(&records, AuthConsistent, Verdict::Violated);
    says(&report, &["m3 rejects the tokens that it issues to alice"]);
    assert_eq!(report.findings[0].odd, ["m3"]);
}

#[test]
fn rejections_with_a_possible_cause_hold() {
    let causes: [fn(&mut Sim); 6] = [
        restart,
        |sim| sim.now += 1000 * MS,
        |sim| change(sim, new_password("alice"), End::Ok),
        |sim| {
            change(
                sim,
                AuthRequest::UserDelete {
                    user: "alice".into(),
                },
                End::Ok,
            )
        },
        |sim| change(sim, AuthRequest::Disable, End::Ok),
        // The rejected token is then that of another session.
        |sim| read(sim, "m3", End::Ok),
    ];
    for cause in causes {
        expect(&rejecting(6, cause), AuthConsistent, Verdict::Holds);
    }
    let one_login = rejecting(1, |sim| {
        (0..6).for_each(|_| read(sim, "m3", End::Error(BAD_TOKEN)))
    });
    expect(&one_login, AuthConsistent, Verdict::Holds);
}

#[test]
fn a_change_that_timed_out_can_revoke_later_tokens() {
    for (end, verdict) in [(End::Ok, Verdict::Violated), (End::Timeout, Verdict::Holds)] {
        let mut sim = Sim::new();
        change(&mut sim, new_password("alice"), end);
        reject(&mut sim, 3, |_| ());
        expect(&cure_and_finish(sim), AuthConsistent, verdict);
    }
}

#[test]
fn signed_tokens_with_a_short_ttl_can_expire_at_once() {
    let records = rejecting(3, |_| ());
    for (ttl, verdict) in [("1s", Verdict::Holds), ("1m", Verdict::Violated)] {
        let mut run = Run::of(&records, About::default());
        run.conformance.flags = vec![format!("--auth-token=jwt,ttl={ttl}")];
        let report = checker::checks::one(&run, AuthConsistent).unwrap();
        assert_eq!(report.verdict, verdict, "{ttl}");
    }
}

#[test]
fn the_defect_explains_only_what_its_bug_breaks_on_its_process() {
    let mut sim = Sim::new();
    reject(&mut sim, 3, |_| ());
    let during = sim.now;
    let records = cure_and_finish(sim);
    let ours = KnownBug {
        shows: vec![Signature::of_defect(DefectSymptom::RejectedTokens, &[])],
        ..bug(FindingKind::Probe, &[AuthConsistent, Lease])
    };
    for (guarantee, kind, member, at, is_known) in [
        (Lease, FindingKind::Outlived, "m3", during, true),
        (Converges, FindingKind::Revision, "m3", during, false),
        (AuthConsistent, FindingKind::Probe, "m2", during, false),
        (
            AuthConsistent,
            FindingKind::Probe,
            "m3",
            during + 100 * MS,
            false,
        ),
    ] {
        let seen = vec![(guarantee, violation(kind, member, at, None))];
        let judgement = judged(&records, About::default(), seen, vec![ours.clone()]);
        assert!(judgement.known[0].by.starts_with("its defect: after m3"));
        let mut findings = judgement.checks.iter().flat_map(|check| &check.findings);
        let finding = findings
            .find(|finding| finding.title == kind.meaning())
            .unwrap();
        assert_eq!(finding.issue.is_some(), is_known, "{kind} on {member}");
    }
}
