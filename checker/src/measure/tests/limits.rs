//! The verdicts of limits.

use crate::history::{Expectation, LogMatches, SchedulerSample};
use crate::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};
use crate::verdict::{CheckReport, FindingKind, Verdict};

use super::*;
use crate::measure::Totals;
use crate::measure::limits::{Limit, MemberSelector, Settings, are_met_at_rest, check};

pub(super) fn at_most(name: &str, max: &str) -> Limit {
    Limit {
        measure: Some(name.into()),
        max: Some(max.parse().unwrap()),
        ..Limit::default()
    }
}

pub(super) fn during(action: &str, member: Option<MemberSelector>, limit: Limit) -> Limit {
    Limit {
        during: Some(action.into()),
        member,
        ..limit
    }
}

pub(super) fn settings(limits: &[Limit]) -> Settings<'_> {
    Settings {
        limits,
        election_ms: 1_000,
        versions: vec!["3.8.0-alpha.0".parse().unwrap()],
    }
}

impl Script {
    #[track_caller]
    fn expect(&self, limit: Limit, verdict: Verdict, text: &str) -> CheckReport {
        assert!(limit.problems().is_empty(), "{:?}", limit.problems());
        let report = check(&self.run(), &settings(&[limit]), &Totals::default());
        assert_eq!(report.verdict, verdict, "{}", report.summary);
        assert!(report.summary.contains(text), "{}", report.summary);
        report
    }

    pub(super) fn machine(&mut self, times: [u64; 2], waited: u64, stalled: u64) {
        self.observe(ObservationRecord::Scheduler(SchedulerSample {
            since: times[0] * MS,
            at: times[1] * MS,
            cpu: 0,
            waited: waited * MS,
            stalled: stalled * MS,
        }));
    }
}

/// m1 is terminated at 4 s and restarted at 8 s. m2 takes no write for 2 s meanwhile.
fn slow_handover() -> Script {
    let mut script = Script::new();
    script.write("m2", [100, 110]);
    script.step("terminate", "m1", [4_000, 4_100]);
    script.write("m2", [4_000, 6_000]);
    script.request("m1", [4_000, 7_900], put(), timeout());
    script.step("restart", "m1", [8_000, 8_100]);
    script.write("m1", [8_100, 8_110]);
    script
}

#[test]
fn a_maximum_is_not_met_by_requests_that_timed_out_or_were_not_sent() {
    let mut script = Script::new();
    script.write("m1", [0, 10]);
    script.request(
        "m1",
        [1_000, 7_000],
        Request::Range(Default::default()),
        timeout(),
    );
    script.write("m1", [7_000, 7_010]);
    for at in 0..10 {
        script.request(
            "m1",
            [at, at + 300],
            Request::LeaseKeepAlive { id: 1 },
            timeout(),
        );
    }
    script.expect(at_most("write_pause", "7 s"), Holds, "met 1 limit");
    for name in ["write_pause", "call_latency_p50:lease_keep_alive"] {
        script.expect(at_most(name, "1 s"), Inconclusive, "may have exceeded");
    }
}

#[test]
fn a_limit_applies_to_the_selected_steps_and_members() {
    let script = slow_handover();
    let pause = |member, max| during("terminate", member, at_most("write_pause", max));
    let others = || Some(MemberSelector::Others);
    script.expect(pause(others(), "2 s"), Holds, "met 1 limit");
    let title = "write_pause of m2 during step 1 (terminate) was 2.00 s, above the maximum of 1.5 election timeouts (1.50 s)";
    let report = script.expect(pause(others(), "1.5 election timeouts"), Violated, title);
    assert_eq!(report.findings[0].finding_kind(), Some(FindingKind::Limit));
    assert_eq!(report.findings[0].members, ["m2"]);
    script.expect(
        pause(Some(MemberSelector::Target), "3 s"),
        Violated,
        "of m1",
    );
    script.expect(pause(None, "4 s"), Inconclusive, "lasted only 4.00 s");
}

#[test]
fn a_missing_measurement_is_inconclusive() {
    let mut script = slow_handover();
    let missing = "was not measured";
    script.expect(at_most("goroutines", "100"), Inconclusive, missing);
    script.expect(
        during("kill", None, at_most("elections", "0")),
        Inconclusive,
        missing,
    );
    let m3 = Some(MemberSelector::Named("m3".into()));
    script.expect(
        during("terminate", m3, at_most("write_pause", "1 s")),
        Inconclusive,
        missing,
    );
    script.goroutines("m1", true, Some(90.0));
    script.expect(at_most("goroutines", "100"), Holds, "");
    script.goroutines("m2", true, None);
    script.expect(
        at_most("goroutines", "100"),
        Inconclusive,
        "goroutines of m2",
    );
    script.expect(
        at_most("goroutines", "80"),
        Violated,
        "goroutines of m1 was 90",
    );
}

#[test]
fn a_busy_machine_excuses_only_what_it_can_have_caused() {
    let limit = || at_most("write_pause", "1 s");
    for (times, waited, stalled, verdict) in [
        ([4_000, 6_000], 900, 300, Violated),
        ([4_000, 6_000], 1_100, 300, Inconclusive),
        ([1_000, 2_000], 3_000, 1_000, Violated),
        // A stall just before the pause can have caused an election.
        ([3_300, 3_900], 600, 600, Inconclusive),
    ] {
        let mut script = Script::new();
        script.write("m1", [4_000, 6_000]);
        script.machine(times, waited, stalled);
        script.expect(limit(), verdict, "write_pause was 2.00 s");
        script.expect(at_most("write_pause", "2 s"), Holds, "");
        script.goroutines("m1", true, Some(90.0));
        script.expect(at_most("goroutines", "80"), Violated, "");
    }
}

#[test]
fn a_stall_covers_the_samples_before_it_was_reported() {
    let mut script = Script::new();
    script.write("m1", [4_000, 6_000]);
    for start in (4_000..5_750).step_by(250) {
        script.machine([start, start + 250], 0, 0);
    }
    script.machine([5_750, 6_000], 1_900, 1_900);
    script.expect(at_most("write_pause", "1 s"), Inconclusive, "too busy");
}

#[test]
fn log_lines_are_counted_and_a_missing_one_needs_a_complete_plan() {
    let mut script = slow_handover();
    let logs = [("m1", 0), ("m2", 3)].map(|(member, count)| LogMatches {
        at: 0,
        member: member.into(),
        text: "purged".into(),
        count,
        first: "purged 1.wal".into(),
    });
    let line = |min: Option<&str>, max: Option<&str>, member| Limit {
        log: Some("purged".into()),
        min: min.map(|min| min.parse().unwrap()),
        max: max.map(|max| max.parse().unwrap()),
        member,
        ..Limit::default()
    };
    let never = || line(None, Some("0"), None);
    let on_each = || line(Some("1"), None, Some(MemberSelector::Each));
    script.expect(never(), Inconclusive, "was not measured");
    for log in &logs {
        script.observe(ObservationRecord::LogMatches(log.clone()));
    }
    let report = script.expect(never(), Violated, "in the logs was 3");
    assert_eq!(report.findings[0].explanation, ["m2 logged: purged 1.wal"]);
    script.expect(line(Some("1"), None, None), Holds, "");
    script.expect(
        on_each(),
        Violated,
        "in m1's log was 0, below the minimum of 1",
    );

    let is_final = |limit| are_met_at_rest(&settings(&[limit]), &[], &logs.each_ref());
    assert!(is_final(never()) && !is_final(on_each()));

    if let Some(FaultRecord::Fault { phase, .. }) = script.0.faults.list.last_mut() {
        *phase = FaultPhase::Failed;
    }
    script.expect(on_each(), Inconclusive, "the plan was not completed");
    script.expect(never(), Violated, "");
}

#[test]
fn a_limit_for_other_releases_is_not_judged() {
    let script = slow_handover();
    let only = |releases: &str| Limit {
        releases: Some(releases.parse().unwrap()),
        ..at_most("write_pause", "1 ms")
    };
    script.expect(only("<3.8"), NotRun, "not judged: 1 limit");
    script.expect(only(">=3.6"), Violated, "");
    assert!(!only("*").applies_to(&[]));
}

#[test]
fn a_step_that_was_not_rejected_is_a_violation() {
    for (met, verdict) in [(true, Holds), (false, Violated)] {
        let mut script = Script::new();
        script.observe(ObservationRecord::Expectation(Expectation {
            at: 1,
            step: 0,
            member: "m1".into(),
            subject: "member_add as alice".into(),
            expected: "rejected".into(),
            observed: if met { "rejected" } else { "accepted" }.into(),
            outcome: None,
            met,
        }));
        assert_eq!(
            check(&script.run(), &settings(&[]), &Totals::default()).verdict,
            verdict
        );
    }
}

#[test]
fn unmet_expectations_are_told_apart_by_subject_and_outcome() {
    for (subject, observed, field) in [
        ("put", "success", "put:success"),
        ("put", "\"no space on 7f\" (code 8)", "put:code 8"),
        ("GET /a", "status 503 with \"12\"", "GET /a:status 503"),
        ("up", "17", "up:something"),
    ] {
        let mut script = Script::new();
        script.observe(ObservationRecord::Expectation(Expectation {
            at: 1,
            step: 0,
            member: "m1".into(),
            subject: subject.into(),
            expected: "something".into(),
            observed: observed.into(),
            outcome: None,
            met: false,
        }));
        let report = check(&script.run(), &settings(&[]), &Totals::default());
        assert_eq!(report.findings[0].kind.as_ref().unwrap().field, field);
    }
}

#[test]
fn a_recorded_outcome_identifies_a_failure_whatever_its_description() {
    use crate::history::ExpectationOutcome::{Code, Other, Status, Success};
    for (outcome, field) in [
        (Success, "put:success"),
        (Code(8), "put:code 8"),
        (Status(503), "put:status 503"),
        (Other, "put:something"),
    ] {
        let mut script = Script::new();
        script.observe(ObservationRecord::Expectation(Expectation {
            at: 1,
            step: 0,
            member: "m1".into(),
            subject: "put".into(),
            expected: "something".into(),
            observed: "reworded (code 1)".into(),
            outcome: Some(outcome),
            met: false,
        }));
        let report = check(&script.run(), &settings(&[]), &Totals::default());
        assert_eq!(report.findings[0].kind.as_ref().unwrap().field, field);
    }
}

#[test]
fn stored_runs_keep_their_skipped_expectations() {
    let record = crate::history::FaultRecord::Fault {
        step: 0,
        at: 1,
        action: "expect".into(),
        targets: Vec::new(),
        phase: crate::history::FaultPhase::End,
        detail: "not checked: an earlier step failed; not checked: other".into(),
    };
    let reason = crate::measure::limits::reason_not_checked(&record);
    assert_eq!(reason, Some(crate::measure::limits::AFTER_FAILURE));
}

#[test]
fn a_bound_accepts_any_duration() {
    for (text, shown) in [("1h", "3600 s"), ("1m 30s", "90 s"), ("2min", "2 min")] {
        let bound: crate::measure::limits::Bound = text.parse().unwrap();
        assert_eq!(bound.to_string(), shown);
    }
}

#[test]
fn probes_of_a_member_that_the_plan_restarts_count_once_it_responds() {
    use crate::history::{Cause, HealthProbe, How, ProcessEvent, ProcessEventKind};
    let mut script = Script::new();
    script.observe(ObservationRecord::Process(ProcessEvent {
        at: 2_100 * MS,
        member: "m1".into(),
        pid: 1,
        event: ProcessEventKind::Signalled { signal: 9 },
        planned: true,
        causes: vec![Cause {
            at: 2_000 * MS,
            how: How::Killed,
            by: "kill".into(),
        }],
        last_lines: Vec::new(),
    }));
    // Only the probes at 1,990 ms and 4,000 ms are left out.
    for (at, status) in [
        (500, None),
        (1_000, Some(200)),
        (1_990, None),
        (4_000, None),
        (5_000, Some(200)),
        (6_000, None),
    ] {
        script.observe(ObservationRecord::Health(HealthProbe {
            at: at * MS,
            until: (at + 20) * MS,
            member: "m1".into(),
            path: "/livez".into(),
            status,
        }));
    }
    assert_eq!(script.value("livez_ok"), Some(0.5));
}
