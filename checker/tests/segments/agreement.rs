//! Whole and segmented checks agree on random histories with boundaries at random places.

use checker::history::WatchDelivery;
use checker::judge::{Options, judge};
use checker::run::{About, Run, StoreDifferences};
use checker::verdict::{Guarantee, Judgement, Verdict};
use testkit::builder::{delete, put};
use testkit::mutate::{Mutation, mutate};
use testkit::segments::{judge_segments, split};
use testkit::simulate::{Fault, LongRun, Op, Shape, simulate_long};
use testkit::{Extent, Rng, seeds, sweep};

use super::report;

const FAULTS: [Fault; 5] = [
    Fault::LostWrite,
    Fault::LostContent,
    Fault::AppliedTwice,
    Fault::Resurrected,
    Fault::StaleRead,
];

fn shape(seed: u64) -> Shape {
    let mut rng = Rng(!seed);
    Shape {
        clients: 1 + rng.index(5),
        keys: 2 + rng.below(6),
        unknown: *rng.pick(&[0, 3, 10]),
        spread: *rng.pick(&[3, 30, 150]),
        watched: rng.percent(50),
        ..Shape::large(seed, 120)
    }
}

/// The judgement of the whole run, and those of its segments.
fn judge_both(run: &LongRun, about: &About) -> (Judgement, Vec<Judgement>) {
    let records = run.records();
    let whole = judge(&mut Run::of(&records, about.clone()), &Options::default());
    (whole, judge_segments(&records, about))
}

fn is_violated(judgements: &[Judgement], guarantee: Guarantee) -> bool {
    judgements
        .iter()
        .any(|judgement| report(judgement, guarantee).verdict == Verdict::Violated)
}

/// The numbers of client requests and of linearized operations.
fn counts(judgements: &[Judgement]) -> (u64, u64) {
    let requests = judgements
        .iter()
        .flat_map(|judgement| &judgement.operations);
    let judged = judgements
        .iter()
        .flat_map(|judgement| &report(judgement, Guarantee::Linearizable).coverage.judged);
    (
        requests.map(|(_, count)| count).sum(),
        judged.map(|cases| cases.count).sum(),
    )
}

fn sound_histories_hold_in_every_segment_and_nothing_is_counted_twice(extent: Extent) {
    for seed in 0..extent.count(seeds(500), 5) {
        let run = simulate_long(&shape(seed), 30);
        let differences = StoreDifferences {
            revision_gaps: seed % 5 == 0,
            ..StoreDifferences::default()
        };
        let (whole, segments) = judge_both(
            &run,
            &About {
                differences,
                ..About::default()
            },
        );
        assert_eq!(segments.len(), split(&run.records()).len(), "seed {seed}");
        for (index, segment) in segments.iter().enumerate() {
            for guarantee in [
                Guarantee::Linearizable,
                Guarantee::Durable,
                Guarantee::Converges,
                Guarantee::Watch,
            ] {
                let check = report(segment, guarantee);
                assert!(
                    matches!(check.verdict, Verdict::Holds | Verdict::NotRun),
                    "seed {seed}, segment {index}: {check:#?}"
                );
            }
        }
        assert_eq!(counts(&segments), counts(&[whole]), "seed {seed}");
    }
}
sweep!(sound_histories_hold_in_every_segment_and_nothing_is_counted_twice);

fn mutated_histories_get_the_same_verdict(extent: Extent) {
    let (mut violated, mut unjudged) = (0, 0);
    let count = extent.count(seeds(1000), 5);
    for seed in 0..count {
        let mut rng = Rng(seed);
        let mut run = simulate_long(&shape(seed), 30);
        let mutation = *rng.pick(&Mutation::ALL);
        mutate(&mut run.history, mutation, &mut rng);
        let (whole, segments) = judge_both(&run, &About::default());
        let expected = is_violated(std::slice::from_ref(&whole), Guarantee::Linearizable);
        let found = is_violated(&segments, Guarantee::Linearizable);
        let admits_omission = segments.iter().any(|segment| {
            !report(segment, Guarantee::Linearizable)
                .coverage
                .not_judged
                .is_empty()
        });
        assert!(
            found == expected || expected && admits_omission,
            "seed {seed}: {mutation:?}"
        );
        violated += u64::from(expected);
        unjudged += u64::from(expected && !found);
    }
    assert!(
        violated > count / 2 && unjudged * 20 < violated,
        "{unjudged} of {violated}"
    );
}
sweep!(mutated_histories_get_the_same_verdict);

fn faulty_stores_get_the_same_verdict(extent: Extent) {
    let mut violated = 0;
    let count = extent.count(seeds(500), 5);
    for seed in 0..count {
        let fault = Some(*Rng(seed).pick(&FAULTS));
        let run = simulate_long(
            &Shape {
                fault,
                ..shape(seed)
            },
            10,
        );
        let (whole, segments) = judge_both(&run, &About::default());
        let expected = is_violated(&[whole], Guarantee::Linearizable);
        assert_eq!(
            is_violated(&segments, Guarantee::Linearizable),
            expected,
            "seed {seed}: {fault:?}"
        );
        violated += u64::from(expected);
    }
    assert!(violated > count / 2);
}
sweep!(faulty_stores_get_the_same_verdict);

fn damaged_watches_get_the_same_verdict(extent: Extent) {
    let mut violated = 0;
    let count = extent.count(seeds(400), 5);
    for seed in 0..count {
        let mut run = simulate_long(
            &Shape {
                watched: true,
                ..shape(seed)
            },
            15,
        );
        let index = Rng(seed).index(run.deliveries.len() - 1);
        match seed % 3 {
            0 => drop(run.deliveries.remove(index)),
            1 => run.deliveries.insert(
                index + 1,
                WatchDelivery {
                    at: run.deliveries[index + 1].at,
                    ..run.deliveries[index].clone()
                },
            ),
            _ => run.deliveries[index].response.events[0].kv.key = "other".into(),
        }
        let (whole, segments) = judge_both(&run, &About::default());
        let expected = is_violated(std::slice::from_ref(&whole), Guarantee::Watch);
        assert_eq!(
            is_violated(&segments, Guarantee::Watch),
            expected,
            "seed {seed}: {}",
            report(&whole, Guarantee::Watch).summary
        );
        violated += u64::from(expected);
    }
    assert!(violated > count / 2);
}
sweep!(damaged_watches_get_the_same_verdict);

/// Adds more timed-out writes than a segment carries, at the time of one operation. None takes effect.
fn flood(run: &mut LongRun, shape: &Shape, index: usize) {
    let concurrent = run.history.ops[index].clone();
    run.history.ops.extend((0..600).map(|number| {
        let key = format!("k{}", number % shape.keys);
        let request = if number % 11 == 0 {
            delete(&key)
        } else {
            put(&key, &format!("unsent{number}"))
        };
        Op {
            request,
            outcome: None,
            ..concurrent.clone()
        }
    }));
}

#[test]
fn lost_writes_and_stale_reads_are_found_after_writes_were_dropped() {
    for seed in 0..9 {
        let fault = [None, Some(Fault::LostWrite), Some(Fault::StaleRead)][seed as usize % 3];
        let shape = Shape {
            fault,
            unknown: 10,
            ..shape(seed)
        };
        let mut run = simulate_long(&shape, 50);
        flood(&mut run, &shape, 10);
        let (whole, segments) = judge_both(&run, &About::default());
        let mut verdicts = segments
            .iter()
            .map(|segment| report(segment, Guarantee::Linearizable).verdict);
        let first = verdicts
            .find(|verdict| *verdict != Verdict::Holds)
            .unwrap_or(Verdict::Holds);
        assert_eq!(
            first,
            report(&whole, Guarantee::Linearizable).verdict,
            "seed {seed}: {fault:?}"
        );
    }
}
