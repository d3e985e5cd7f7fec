//! Whole and segmented checks agree on random histories with boundaries at random places.

use checker::judge::{Options, judge};
use checker::run::{About, Run, StoreDifferences};
use checker::verdict::{Guarantee, Judgement, Verdict};
use testkit::mutate::{Mutation, mutate};
use testkit::segments::{judge_segments, split};
use testkit::simulate::{Fault, LongRun, Shape, simulate_long};
use testkit::{Rng, seeds};

use super::report;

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

#[test]
fn sound_histories_hold_in_every_segment_and_nothing_is_counted_twice() {
    for seed in 0..seeds(1500) {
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

#[test]
fn mutated_histories_get_the_same_verdict() {
    let (mut violated, mut unjudged) = (0, 0);
    for seed in 0..seeds(3000) {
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
        violated > seeds(3000) / 2 && unjudged * 50 < violated,
        "{unjudged} of {violated}"
    );
}

#[test]
fn faulty_stores_get_the_same_verdict() {
    let faults = [
        Fault::LostWrite,
        Fault::LostContent,
        Fault::AppliedTwice,
        Fault::Resurrected,
        Fault::StaleRead,
    ];
    let mut violated = 0;
    for seed in 0..seeds(500) {
        let fault = Some(*Rng(seed).pick(&faults));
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
    assert!(violated > seeds(500) / 2);
}
