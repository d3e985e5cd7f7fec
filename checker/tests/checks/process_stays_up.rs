use checker::history::{
    Cause, How, LogLine, ObservationRecord, Phase, ProcessEvent, ProcessEventKind,
};
use checker::verdict::Guarantee::ProcessStaysUp;
use checker::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use crate::{expect, says};
use testkit::cluster::{Sim, put};

const SIGKILL: ProcessEventKind = ProcessEventKind::Signalled { signal: 9 };

fn fatal(sim: &mut Sim, member: &str) {
    let at = sim.tick();
    let line = r#"{"level":"panic","msg":"tocommit(9) is out of range"}"#.to_owned();
    sim.observations.push(ObservationRecord::FatalLog(LogLine {
        at,
        since: None,
        pid: None,
        member: member.to_owned(),
        line,
    }));
}

#[test]
fn planned_ends_hold_and_others_do_not() {
    let mut sim = Sim::new();
    sim.process("m2", SIGKILL, true);
    sim.process("m2", ProcessEventKind::Started, true);
    expect(&sim.finish(), ProcessStaysUp, Holds);

    let mut sim = Sim::new();
    sim.process("m2", SIGKILL, true);
    sim.process("m2", ProcessEventKind::Started, true);
    sim.process("m2", ProcessEventKind::Exited { code: 2 }, false);
    says(
        &expect(&sim.finish(), ProcessStaysUp, Violated),
        &["m2 exited with status 2"],
    );
}

#[test]
fn an_unplanned_end_is_reported_with_its_fatal_line_once() {
    let mut sim = Sim::new();
    fatal(&mut sim, "m3");
    sim.process("m3", ProcessEventKind::Exited { code: 2 }, false);
    let report = expect(&sim.finish(), ProcessStaysUp, Violated);
    says(&report, &["m3 exited", "tocommit"]);
    assert_eq!(report.findings.len(), 1, "{report:#?}");
}

/// It ends at each start, and is stopped while it does so.
#[test]
fn a_crash_that_comes_again_as_the_member_is_stopped_is_one() {
    const CRASH: &str = "panic: runtime error: index out of range [0]";
    let mut sim = Sim::new();
    let mut process = |pid, event, planned, last_lines: &[&str]| {
        let at = sim.tick();
        let event = ProcessEvent {
            at,
            member: "m3".into(),
            pid,
            event,
            planned,
            causes: Vec::new(),
            last_lines: last_lines.iter().map(|line| (*line).to_owned()).collect(),
        };
        sim.observations.push(ObservationRecord::Process(event));
        at
    };
    process(1, ProcessEventKind::Exited { code: 2 }, false, &[CRASH]);
    process(2, ProcessEventKind::Started, true, &[]);
    let at = process(2, SIGKILL, true, &[]);
    sim.observations.push(ObservationRecord::FatalLog(LogLine {
        at,
        since: None,
        pid: Some(2),
        member: "m3".into(),
        line: CRASH.into(),
    }));
    let report = expect(&sim.finish(), ProcessStaysUp, Violated);
    assert_eq!(report.findings.len(), 1, "{report:#?}");
}

#[test]
fn a_fatal_line_alone_is_a_violation_unless_the_plan_was_terminating_the_member() {
    let mut sim = Sim::new();
    fatal(&mut sim, "m3");
    says(
        &expect(&sim.finish_later(), ProcessStaysUp, Violated),
        &["m3 logged a fatal line"],
    );

    let mut sim = Sim::new();
    fatal(&mut sim, "m3");
    sim.process("m3", ProcessEventKind::Exited { code: 0 }, true);
    expect(&sim.finish_later(), ProcessStaysUp, Holds);

    let mut sim = Sim::new();
    fatal(&mut sim, "m3");
    sim.process("m3", SIGKILL, true);
    expect(&sim.finish_later(), ProcessStaysUp, Violated);

    let mut sim = Sim::new();
    sim.process("m3", ProcessEventKind::Exited { code: 0 }, true);
    sim.process("m3", ProcessEventKind::Started, true);
    fatal(&mut sim, "m3");
    expect(&sim.finish_later(), ProcessStaysUp, Violated);
}

const IO: &str = r#"{"level":"fatal","msg":"failed to save","error":"input/output error"}"#;
const NIL: &str = "panic: runtime error: invalid memory address or nil pointer dereference";
const EXITED: ProcessEventKind = ProcessEventKind::Exited { code: 2 };

/// An end of m1 after this had acted on it, with its last words.
fn after(sim: &mut Sim, event: ProcessEventKind, causes: &[(u64, How)], words: &str) {
    sim.process("m1", event, true);
    if let Some(ObservationRecord::Process(end)) = sim.observations.last_mut() {
        let cause = |(at, how): &(u64, How)| Cause {
            at: *at,
            how: *how,
            by: "failed call".into(),
        };
        end.causes = causes.iter().map(cause).collect();
        end.last_lines = vec![words.into()];
    }
}

#[test]
fn an_end_is_the_plans_where_something_acted_that_explains_it() {
    let judged = |event, causes: &[(u64, How)], words| {
        let mut sim = Sim::new();
        after(&mut sim, event, causes, words);
        sim.finish()
    };
    let held = judged(EXITED, &[(1, How::Failed)], IO);
    let report = expect(&held, ProcessStaysUp, Holds);
    says(
        &report,
        &["m1 exited", "made its system calls fail (failed call)"],
    );
    // Whatever was written down as planned then: it is judged again.
    let nil = judged(EXITED, &[(1, How::Failed)], NIL);
    let report = expect(&nil, ProcessStaysUp, Violated);
    says(&report, &["m1 exited", "nil pointer"]);
    let reported = report.findings[0].explanation.join(" ");
    assert!(reported.contains("does not explain"), "{reported}");
    let killed = judged(EXITED, &[(1, How::Killed)], NIL);
    expect(&killed, ProcessStaysUp, Violated);
}

#[test]
fn a_fatal_line_is_the_plans_from_when_something_acted_that_explains_it() {
    let judged = |line: &str, at, since| {
        let mut sim = Sim::new();
        sim.now = 9_000_000_000;
        after(&mut sim, EXITED, &[(5_000_000_000, How::Stopped)], "bye");
        sim.process("m1", ProcessEventKind::Started, true);
        sim.observations.push(ObservationRecord::FatalLog(LogLine {
            at,
            since,
            pid: Some(100),
            member: "m1".to_owned(),
            line: line.to_owned(),
        }));
        sim.finish()
    };
    expect(&judged(IO, 6_000_000_000, None), ProcessStaysUp, Holds);
    let between = Some(3_000_000_000);
    expect(&judged(NIL, 6_000_000_000, between), ProcessStaysUp, Holds);
    expect(&judged(IO, 3_000_000_000, None), ProcessStaysUp, Violated);
}

#[test]
fn a_panic_that_the_logger_announced_is_one_finding() {
    let findings = |pid| {
        let mut sim = Sim::new();
        let announced = r#"{"level":"panic","msg":"no such bucket"}"#;
        for (pid, line) in [(7, announced), (pid, "panic: no such bucket")] {
            let at = sim.tick();
            sim.observations.push(ObservationRecord::FatalLog(LogLine {
                at,
                since: None,
                pid: Some(pid),
                member: "m1".to_owned(),
                line: line.to_owned(),
            }));
        }
        let report = expect(&sim.finish(), ProcessStaysUp, Violated);
        report.findings.len()
    };
    assert_eq!([7, 8].map(findings), [1, 2]);
}

#[test]
fn a_removed_member_may_end_by_itself() {
    let mut sim = Sim::new();
    sim.stores.remove("m3");
    sim.membership();
    sim.process("m3", ProcessEventKind::Exited { code: 0 }, false);
    expect(&sim.finish(), ProcessStaysUp, Holds);

    let mut sim = Sim::new();
    sim.process("m3", ProcessEventKind::Exited { code: 0 }, false);
    sim.now += 2_000_000_000;
    sim.stores.remove("m3");
    sim.membership();
    expect(&sim.finish(), ProcessStaysUp, Violated);
}

#[test]
fn until_the_members_were_stopped_it_is_undecided_but_can_be_violated() {
    let mut sim = Sim::new();
    sim.client("m1", None, put("k", "v"), &[], testkit::cluster::End::Ok);
    expect(&sim.records(), ProcessStaysUp, Inconclusive);
    let mut sim = Sim::new();
    sim.process("m1", ProcessEventKind::Signalled { signal: 6 }, false);
    says(
        &expect(&sim.records(), ProcessStaysUp, Violated),
        &["signal 6"],
    );
}

#[test]
fn without_processes_it_does_not_apply() {
    let mut sim = Sim::new();
    sim.observations
        .retain(|record| !matches!(record, ObservationRecord::Process(_)));
    sim.phase(Phase::Stop);
    expect(&sim.records(), ProcessStaysUp, NotRun);
}
