//! Renumbered revisions stay consistent from one segment to the next.

use checker::history::{ObservationRecord, OwnRevisions};
use checker::run::{About, Recorded, Run};
use checker::segments::Carryover;
use checker::verdict::{Guarantee, Verdict};
use testkit::seeds;
use testkit::segments::split;
use testkit::simulate::{Fault, Shape, simulate_long};

use super::random::add_gaps;
use super::{GAPS, plan_without};
use crate::dialect::Numbering;
use crate::dialect::revisions::visit;

fn simulate(seed: u64, fault: Option<Fault>) -> Recorded {
    let shape = Shape {
        fault,
        watched: true,
        clients: 3,
        unknown: 3,
        ..Shape::large(seed, 120)
    };
    simulate_long(&shape, 30).records()
}

/// The summary of the first check of keys or watches that is violated in any segment.
fn violation(segments: Vec<Recorded>, without: &[&str]) -> Option<String> {
    let plan = plan_without(without);
    let about = About {
        differences: crate::dialect::differences(&plan),
        foreign_compactions: true,
        ..About::default()
    };
    let (mut earlier, mut numbering) = (None, Numbering::default());
    for mut segment in segments {
        crate::dialect::normalise_segment(&plan, &mut segment, earlier.as_ref(), &mut numbering);
        let mut run = Run::of(&segment, about.clone());
        earlier
            .iter()
            .for_each(|earlier| run.continue_from(earlier));
        let judgement = checker::judge::judge(&mut run, &Default::default());
        let guarantees = [
            Guarantee::Linearizable,
            Guarantee::Durable,
            Guarantee::Watch,
        ];
        let mut checks = judgement
            .checks
            .iter()
            .filter(|check| guarantees.contains(&check.guarantee));
        if let Some(check) = checks.find(|check| check.verdict == Verdict::Violated) {
            return Some(check.summary.clone());
        }
        let next = Carryover::after(&run, &judgement);
        drop(run);
        earlier = next;
    }
    None
}

/// Gives another writer nine revisions before each of the run's.
fn share(segment: &mut Recorded) {
    let mut until = 0;
    visit(segment, &mut |revision, _| {
        *revision *= 10;
        until = until.max(*revision);
    });
    let own = OwnRevisions {
        revisions: Vec::from_iter((20..=until).step_by(10)),
        until,
        complete: true,
        ..OwnRevisions::default()
    };
    segment
        .observations
        .list
        .insert(0, ObservationRecord::OwnRevisions(own));
}

#[test]
fn other_writers_change_no_verdict() {
    let mut violated = 0;
    for seed in 0..seeds(200) {
        let mut segments = split(&simulate(
            seed,
            (seed % 2 == 0).then_some(Fault::LostContent),
        ));
        let alone = violation(segments.clone(), &[]);
        segments.iter_mut().for_each(share);
        let shared = violation(segments, &[]);
        assert_eq!(
            alone.is_some(),
            shared.is_some(),
            "{seed}: {alone:?} {shared:?}"
        );
        violated += u32::from(shared.is_some());
    }
    assert!(violated > 0);
}

#[test]
fn huge_gaps_make_no_correct_history_a_violation() {
    for seed in 0..seeds(100) {
        let mut whole = simulate(seed, None);
        add_gaps(&mut whole, seed, 1 << 40);
        assert_eq!(violation(split(&whole), &[GAPS]), None, "{seed}");
    }
}
