//! Verdicts for runs whose plan corrupts the data that a member reads from disk.

use checker::history::{Cause, FaultPhase, FaultRecord, How, ObservationRecord, ProcessEventKind};
use checker::judge::Options;
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::{Guarantee, Judgement, Verdict};

use testkit::cluster::Sim;

const NIL: &str = "panic: runtime error: index out of range [7] with length 3";

/// Checks a run in which a step flips bits in m1's disk reads from time `at` on.
fn judge(mut records: Recorded, at: u64) -> Judgement {
    let step = |phase| FaultRecord::Fault {
        step: 0,
        at,
        action: "disk_fault".into(),
        targets: vec!["m1".into()],
        phase,
        detail: String::new(),
    };
    records.faults = Records::whole(vec![step(FaultPhase::Begin), step(FaultPhase::End)]);
    let about = About {
        steps: 1,
        flips: vec![0],
        ..About::default()
    };
    checker::judge::judge(&mut Run::of(&records, about), &Options::default())
}

fn goes_back() -> Sim {
    let mut sim = Sim::new();
    sim.watch_that_goes_back("m1");
    sim
}

fn end(sim: &mut Sim, member: &str, how: How, says: &str) {
    sim.process(member, ProcessEventKind::Exited { code: 2 }, false);
    if let Some(ObservationRecord::Process(event)) = sim.observations.last_mut() {
        let (at, by) = (0, "flipped".into());
        event.causes.push(Cause { at, how, by });
        event.last_lines.push(says.into());
    }
}

#[test]
fn anomaly_after_injected_bit_flips_is_inconclusive() {
    let judged = judge(goes_back().finish(), 0);
    assert_eq!(judged.verdict, Verdict::Inconclusive, "{judged:#?}");
    let watch = judged.checks.iter();
    let watch = watch.filter(|check| check.guarantee == Guarantee::Watch);
    for check in watch {
        let title = &check.findings[0].title;
        let why = "as the plan flipped bits in data that m1 read";
        assert!(title.starts_with(why), "{title}");
    }

    let before = judge(goes_back().finish(), u64::MAX);
    assert_eq!(before.verdict, Verdict::Violated, "seen before");
}

#[test]
fn bit_flips_that_were_never_read_do_not_excuse_a_violation() {
    // The exit record of a process lists every fault that affected it.
    let judged = |how: How| {
        let mut records = goes_back().finish();
        for record in &mut records.observations.list {
            if let ObservationRecord::Process(event) = record {
                let (at, by) = (0, "flipped".into());
                event.causes.push(Cause { at, how, by });
            }
        }
        judge(records, 0).verdict
    };
    assert_eq!(judged(How::Stopped), Verdict::Violated);
    assert_eq!(judged(How::Damaged), Verdict::Inconclusive);
}

#[test]
fn runtime_panic_is_a_violation_unless_the_member_read_flipped_bits() {
    let judged = |member| {
        let mut sim = Sim::new();
        end(&mut sim, member, How::Damaged, NIL);
        let judged = judge(sim.finish(), 0);
        let mut checks = judged.checks.into_iter();
        let ends = checks.find(|check| check.guarantee == Guarantee::ProcessStaysUp);
        ends.unwrap().verdict
    };
    assert_eq!(judged("m1"), Verdict::Inconclusive);
    assert_eq!(judged("m2"), Verdict::Violated);
}
