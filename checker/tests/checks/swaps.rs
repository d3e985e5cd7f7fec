//! Whether the releases that a plan swaps in actually ran.

use checker::history::{FaultPhase, FaultRecord, ProcessEventKind};
use checker::judge::Options;
use checker::run::{About, Records, Run};
use checker::verdict::Verdict;

use testkit::cluster::Sim;

/// Checks a run with one swap of m1 per element, each followed by a start of the named member.
fn judged(starts: &[Option<&'static str>]) -> (Vec<bool>, Verdict) {
    let mut sim = Sim::new();
    let mut faults = Vec::new();
    for (step, start) in starts.iter().enumerate() {
        faults.push(FaultRecord::Fault {
            step,
            at: sim.tick(),
            action: "swap".to_owned(),
            targets: vec!["m1".to_owned()],
            phase: FaultPhase::End,
            detail: String::new(),
        });
        if let Some(member) = start {
            sim.process(member, ProcessEventKind::Started, true);
        }
    }
    let mut records = sim.finish();
    records.faults = Records::whole(faults);
    let about = About {
        steps: starts.len(),
        ..About::default()
    };
    let mut run = Run::of(&records, about);
    let ran = run.swaps().into_values().collect();
    (
        ran,
        checker::judge::judge(&mut run, &Options::default()).verdict,
    )
}

#[test]
fn swapped_release_counts_only_if_a_member_started_with_it() {
    let (holds, open) = (Verdict::Holds, Verdict::Inconclusive);
    assert_eq!(judged(&[Some("m1")]), (vec![true], holds));
    assert_eq!(judged(&[None]), (vec![false], open));
    assert_eq!(judged(&[Some("m2")]), (vec![false], open));
    // A member that joins later also runs the new release.
    assert_eq!(judged(&[Some("m4")]), (vec![true], holds));
    // The second swap replaced the first before any member started.
    assert_eq!(judged(&[None, Some("m1")]), (vec![false, true], open));
}
