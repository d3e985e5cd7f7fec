use checker::history::{
    Cause, How, LogLine, ObservationRecord, Phase, ProcessEvent, ProcessEventKind,
};
use checker::verdict::Guarantee::ProcessStaysUp;
use checker::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use crate::checks::{expect, says};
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
fn planned_exits_hold_and_unplanned_exits_are_violations() {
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
fn unplanned_exit_is_reported_once_with_its_fatal_log_line() {
    let mut sim = Sim::new();
    fatal(&mut sim, "m3");
    sim.process("m3", ProcessEventKind::Exited { code: 2 }, false);
    let report = expect(&sim.finish(), ProcessStaysUp, Violated);
    says(&report, &["m3 exited", "tocommit"]);
    assert_eq!(report.findings.len(), 1, "{report:#?}");
}

/// The member crashes on every start, and the harness stops it in the middle of a crash.
#[test]
fn crash_that_recurs_during_shutdown_is_one_finding() {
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

/// Records an exit of m1 with the faults that had affected it and its last log line.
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
fn exit_is_expected_only_if_an_injected_fault_explains_it() {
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
    assert!(report.summary.contains("1 of them allowed"), "{report:#?}");
    assert_eq!(
        report.findings[0].says,
        "failed to save: input/output error"
    );
    // The recorded `planned` flag is not trusted: the check evaluates the causes again.
    let nil = judged(EXITED, &[(1, How::Failed)], NIL);
    let report = expect(&nil, ProcessStaysUp, Violated);
    says(&report, &["m1 exited", "nil pointer"]);
    let reported = report.findings[0].explanation.join(" ");
    assert!(reported.contains("does not explain"), "{reported}");
    let killed = judged(EXITED, &[(1, How::Killed)], NIL);
    expect(&killed, ProcessStaysUp, Violated);
}

#[test]
fn fatal_log_line_is_expected_only_after_a_fault_that_explains_it() {
    let judged = |how, event, line: &str, at| {
        let mut sim = Sim::new();
        sim.now = 9_000_000_000;
        after(&mut sim, event, &[(5_000_000_000, how)], "bye");
        sim.process("m1", ProcessEventKind::Started, true);
        sim.observations.push(ObservationRecord::FatalLog(LogLine {
            at,
            since: None,
            pid: Some(100),
            member: "m1".to_owned(),
            line: line.to_owned(),
        }));
        sim.finish()
    };
    let clean = ProcessEventKind::Exited { code: 0 };
    let closed = r#"{"level":"fatal","msg":"listener failed"}"#;
    for (how, event, line, second, verdict) in [
        (How::Failed, EXITED, IO, 6, Holds),
        (How::Failed, EXITED, IO, 3, Violated),
        (How::Stopped, clean, closed, 6, Holds),
        (How::Stopped, clean, closed, 3, Violated),
        (How::Stopped, clean, IO, 6, Violated),
        (How::Stopped, clean, NIL, 6, Violated),
        (How::Removed, clean, NIL, 6, Violated),
    ] {
        let run = judged(how, event, line, second * 1_000_000_000);
        expect(&run, ProcessStaysUp, verdict);
    }
}

#[test]
fn removed_member_may_not_crash() {
    let mut sim = Sim::new();
    sim.stores.remove("m1");
    sim.membership();
    after(&mut sim, EXITED, &[(1, How::Removed)], NIL);
    let report = expect(&sim.finish(), ProcessStaysUp, Violated);
    says(&report, &["m1 exited with status 2", "nil pointer"]);
}

#[test]
fn panic_that_is_also_logged_is_one_finding() {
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
fn removed_member_may_exit() {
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
fn unfinished_run_is_inconclusive_unless_a_member_crashed() {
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
fn check_is_skipped_without_process_records() {
    let mut sim = Sim::new();
    sim.observations
        .retain(|record| !matches!(record, ObservationRecord::Process(_)));
    sim.phase(Phase::Stop);
    expect(&sim.records(), ProcessStaysUp, NotRun);
}
