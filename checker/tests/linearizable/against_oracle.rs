//! Compares the check with a brute-force search, on small legal and mutated histories.

use checker::linearizable::{Options, Outcome, check, verify};
use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;

use super::oracle::is_linearizable;
use testkit::Rng;
use testkit::mutate::{Mutation, mutate};
use testkit::simulate::{History, Shape, simulate};

fn cases() -> u32 {
    std::env::var("PROPTEST_CASES")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(testkit::cases(4_000))
}

fn config() -> ProptestConfig {
    ProptestConfig {
        cases: cases(),
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..ProptestConfig::default()
    }
}

/// Asserts that the check agrees with the oracle unless it is inconclusive, as it can be for a
/// lease that was granted again.
fn same_verdict(history: &History, fast_path: bool) -> Result<(), TestCaseError> {
    let records = history.records();
    let expected = is_linearizable(history);
    let options = Options {
        fast_path,
        ..Options::default()
    };
    match check(&records, &[], &options) {
        Outcome::Holds { order } => {
            prop_assert!(expected, "held, but no order exists: {history}");
            let confirmed = verify(&records, &[], &order);
            prop_assert!(confirmed.is_ok(), "{confirmed:?}: {history}");
        }
        Outcome::Violated { witness, .. } => {
            prop_assert!(!expected, "an order exists: {:#?}\n{history}", witness[0]);
        }
        Outcome::Inconclusive { .. } => {}
    }
    Ok(())
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn legal_histories_hold(
        seed: u64,
        operations in 1_usize..=12,
        fast_path: bool,
    ) {
        let history = simulate(&Shape::small(seed, operations));
        prop_assert!(is_linearizable(&history), "the simulation is wrong: {history}");
        same_verdict(&history, fast_path)?;
    }

    #[test]
    fn mutated_histories_get_the_same_verdict_as_the_oracle(
        seed: u64,
        operations in 1_usize..=12,
        mutations in prop::collection::vec((0..Mutation::ALL.len(), any::<u64>()), 1..=2),
        fast_path: bool,
    ) {
        let mut history = simulate(&Shape::small(seed, operations));
        for (mutation, rng) in mutations {
            mutate(&mut history, Mutation::ALL[mutation], &mut Rng(rng));
        }
        same_verdict(&history, fast_path)?;
    }
}

/// The two tests above are meaningful only if both verdicts are frequent and none is inconclusive.
#[test]
fn generator_produces_both_verdicts() {
    let (mut held, mut violated, mut undecided) = (0, 0, 0);
    for seed in 0..1_000 {
        let mut history = simulate(&Shape::small(seed, 10));
        let mut rng = Rng(seed);
        let mutation = *rng.pick(&Mutation::ALL);
        mutate(&mut history, mutation, &mut rng);
        match check(&history.records(), &[], &Options::default()) {
            Outcome::Holds { .. } => held += 1,
            Outcome::Violated { .. } => violated += 1,
            Outcome::Inconclusive { .. } => undecided += 1,
        }
    }
    assert!(
        held > 200 && violated > 200 && undecided == 0,
        "{held} {violated} {undecided}"
    );
}
