//! Failures that the test machine caused, and removed members that do not exit.

use checker::history::{
    Cause, ExitObstacle, How, NoExit, ObservationRecord, ProcessEvent, ProcessEventKind,
};
use checker::judge::machine_problem;
use checker::verdict::Guarantee::ProcessStaysUp;
use checker::verdict::Verdict::{Holds, Inconclusive, Violated};
use checker::verdict::{FindingKind, Judgement};

use crate::checks::{expect, judge, says};
use testkit::cluster::Sim;

const EXITED: ProcessEventKind = ProcessEventKind::Exited { code: 2 };
const NO_SPACE: &str = "panic: write 0.tmp: No space left on device (os error 28)";

fn exit(sim: &mut Sim, pid: u32, event: ProcessEventKind, causes: &[How], lines: &[&str]) {
    let at = sim.tick();
    let cause = |how: &How| Cause {
        at,
        how: *how,
        by: "fault".into(),
    };
    let event = ProcessEvent {
        at,
        member: "m2".into(),
        pid,
        event,
        planned: false,
        causes: causes.iter().map(cause).collect(),
        last_lines: lines.iter().map(ToString::to_string).collect(),
    };
    sim.observations.push(ObservationRecord::Process(event));
}

fn judge_exit(event: ProcessEventKind, causes: &[How], lines: &[&str]) -> Judgement {
    let mut sim = Sim::new();
    exit(&mut sim, 7, event, causes, lines);
    judge(&sim.finish())
}

#[test]
fn an_exit_for_lack_of_a_resource_is_inconclusive() {
    let killed = ProcessEventKind::Signalled { signal: 9 };
    for (event, line, reason) in [
        (EXITED, NO_SPACE, "disk was full"),
        (
            EXITED,
            "panic: sync db: disk quota exceeded",
            "disk was full",
        ),
        (EXITED, "panic: open db: too many open files", "ulimit -n"),
        (EXITED, "fatal error: runtime: out of memory", "no memory"),
        (EXITED, "fatal error: newosproc", "create a thread"),
        (EXITED, "bind: address already in use", "another process"),
        (killed, "serving", "OOM killer"),
        (ProcessEventKind::Signalled { signal: 24 }, "", "ulimit -t"),
        (ProcessEventKind::Signalled { signal: 25 }, "", "ulimit -f"),
        (
            ProcessEventKind::Exited { code: 1 },
            "failed to preallocate: file too large",
            "ulimit -f",
        ),
        (ProcessEventKind::Exited { code: 137 }, "", "OOM killer"),
    ] {
        let judgement = judge_exit(event, &[], &[line]);
        assert_eq!(judgement.exit, 2, "{line}: {judgement:#?}");
        let problem = machine_problem(&judgement).unwrap();
        assert!(problem.contains(reason), "{line}: {problem}");
    }
}

#[test]
fn injected_disk_errors_and_runtime_panics_are_not_blamed_on_the_machine() {
    let planned = judge_exit(EXITED, &[How::Failed], &[NO_SPACE]);
    assert_eq!((planned.verdict, machine_problem(&planned)), (Holds, None));

    let lines = [NO_SPACE, "panic: runtime error: index out of range"];
    for causes in [&[][..], &[How::Failed]] {
        assert_eq!(judge_exit(EXITED, causes, &lines).verdict, Violated);
    }
}

#[test]
fn a_full_disk_excuses_neither_other_crashes_nor_wrong_responses() {
    let mut sim = Sim::new();
    exit(&mut sim, 7, EXITED, &[], &[NO_SPACE]);
    exit(
        &mut sim,
        8,
        EXITED,
        &[],
        &["panic: tocommit is out of range"],
    );
    let report = expect(&sim.finish(), ProcessStaysUp, Violated);
    says(&report, &["tocommit"]);

    let mut sim = Sim::new();
    exit(&mut sim, 7, EXITED, &[], &[NO_SPACE]);
    sim.watch_that_goes_back("m1");
    let records = sim.finish();
    expect(&records, ProcessStaysUp, Inconclusive);
    assert_eq!(judge(&records).verdict, Violated);
}

#[test]
fn removed_member_that_keeps_running_is_a_violation_unless_it_could_not_exit() {
    let records = |obstacle| {
        let mut sim = Sim::new();
        sim.observations.push(ObservationRecord::NoExit(NoExit {
            at: 12_000_000_000,
            member: "m4".into(),
            removed_at: 1_000_000_000,
            obstacle,
        }));
        sim.finish()
    };
    for (obstacle, field) in [(None, ""), (Some(ExitObstacle::SlowFsync), "slow-fsync")] {
        let report = expect(&records(obstacle), ProcessStaysUp, Violated);
        says(&report, &["m4 did not exit within 11 s"]);
        let kind = report.findings[0].kind.as_ref().unwrap();
        assert_eq!(kind.finding_kind(), Some(FindingKind::NoExit));
        assert_eq!(kind.field, field);
    }
    for obstacle in [
        ExitObstacle::Unaware,
        ExitObstacle::Paused,
        ExitObstacle::Network,
        ExitObstacle::ArmedFault,
        ExitObstacle::Machine,
    ] {
        let report = expect(&records(Some(obstacle)), ProcessStaysUp, Holds);
        assert!(report.summary.contains("m4 did not exit"), "{report:#?}");
    }
}

#[test]
fn a_failed_join_is_quoted_and_is_not_called_planned() {
    let line = r#"{"level":"fatal","msg":"discovery failed","error":"member count is unequal"}"#;
    let mut sim = Sim::new();
    exit(&mut sim, 7, EXITED, &[How::Unheard], &[line]);
    let report = expect(&sim.finish(), ProcessStaysUp, Holds);
    assert!(report.findings[0].says.ends_with("count is unequal"));
    let text = format!("{}; {}", report.summary, report.findings[0].title);
    assert!(
        text.contains("could not join") && !text.contains("plan"),
        "{text}"
    );
}
