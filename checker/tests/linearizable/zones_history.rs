//! The zone check as a cross-check of recorded histories. It must accept every history that the
//! revision-order check accepts, and find violations that are visible on a single key.

use checker::history::*;
use checker::linearizable::{self, Options};
use checker::zones::{CrossCheck, cross_check};
use proptest::prelude::*;
use testkit::Rng;
use testkit::builder::{Builder, delete, deleted, get, got, kv, put, put_at, put_lease, put_prev};
use testkit::builder::{Ends, Unknown, put_at_prev, swap, swapped};
use testkit::mutate::{Mutation, mutate};
use testkit::simulate::{Shape, simulate};

fn holds(records: &[Record]) -> bool {
    matches!(
        linearizable::check(records, &[], &Options::default()),
        linearizable::Outcome::Holds { .. }
    )
}

/// Uses unique values, because the zone check skips keys with repeated ones.
fn shape(seed: u64, operations: usize) -> Shape {
    Shape {
        values: 0,
        ..Shape::small(seed, operations)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(testkit::cases(2_000)) })]

    #[test]
    fn linearizable_history_is_never_rejected(
        seed: u64,
        operations in 1_usize..60,
        mutations in prop::collection::vec((0..Mutation::ALL.len(), any::<u64>()), 0..=2),
    ) {
        let mut history = simulate(&shape(seed, operations));
        for (mutation, rng) in mutations {
            mutate(&mut history, Mutation::ALL[mutation], &mut Rng(rng));
        }
        let records = history.records();
        let crossed = cross_check(&records, &[]);
        if holds(&records) {
            prop_assert!(crossed.violations.is_empty(), "{:#?}\n{history}", crossed.violations);
        }
    }
}

#[test]
fn large_histories_are_checked_almost_completely() {
    for seed in 0..10 {
        let records = simulate(&Shape::large(seed, 3_000)).records();
        let CrossCheck {
            violations,
            counts,
            figures,
        } = cross_check(&records, &[]);
        assert!(violations.is_empty(), "{violations:#?}");
        assert_eq!((figures.keys_skipped, figures.operations_skipped), (0, 0));
        assert!(figures.operations > 3_000, "{figures:?}");
        assert!(
            counts.recorded > 2_400 && counts.local_or_past > 100,
            "{counts:?}"
        );
    }
}

/// Mutations that a client could observe on one key are detected without using revisions.
#[test]
fn wrong_values_and_times_are_found() {
    let found = |mutation: Mutation| {
        let rejected = (0..100).filter(|seed| {
            let mut history = simulate(&Shape::large(*seed, 300));
            mutate(&mut history, mutation, &mut Rng(*seed));
            !cross_check(&history.records(), &[]).violations.is_empty()
        });
        rejected.count()
    };
    assert!(found(Mutation::Value) > 40, "{}", found(Mutation::Value));
    assert!(found(Mutation::Removed) > 2, "{}", found(Mutation::Removed));
    for blind in [
        Mutation::Revision,
        Mutation::Bookkeeping,
        Mutation::Forgotten,
    ] {
        assert_eq!(found(blind), 0, "{blind:?}");
    }
}

fn titles(builder: &Builder) -> Vec<String> {
    let crossed = cross_check(&builder.records, &[]);
    crossed.violations.into_iter().map(|v| v.title).collect()
}

/// The revisions in these histories are deliberately wrong: the zone check must ignore them.
fn two_puts() -> Builder {
    let mut h = Builder::default();
    h.op((1, 2), 1, put("k", "a"), put_at(9));
    h.op((3, 4), 2, put("k", "b"), put_at(3));
    h
}

#[test]
fn a_stale_read_is_found_and_reported() {
    let mut h = two_puts();
    h.op((5, 6), 3, get("k"), got(7, &[kv("k", "a", 1, 1, 1)]));
    let [finding] = &cross_check(&h.records, &[]).violations[..] else {
        panic!("not one finding");
    };
    assert_eq!(finding.operations, [1, 2, 3]);
    assert_eq!(finding.keys, ["k"]);
    assert_eq!(
        finding.title,
        "k: an overwritten value reappeared, although it was put only once"
    );
    assert!(finding.explanation[2].starts_with("operation 3 saw a: sent at 5000000 ns"));
}

#[test]
fn prev_kv_counts_as_a_read_and_a_transaction_branch_as_a_write() {
    let mut h = two_puts();
    h.op(
        (5, 6),
        3,
        put_prev("k", "c"),
        put_at_prev(1, kv("k", "a", 1, 1, 1)),
    );
    assert_eq!(titles(&h).len(), 1);
    let mut h = two_puts();
    h.op((5, 6), 3, swap("k", 1, "c"), swapped(1));
    h.op((7, 8), 3, get("k"), got(7, &[kv("k", "b", 1, 1, 1)]));
    assert_eq!(titles(&h).len(), 1);
}

#[test]
fn transaction_with_an_unknown_result_may_have_written() {
    let mut h = two_puts();
    h.op((5, 6), 3, swap("k", 1, "c"), Unknown);
    h.op((7, 8), 3, get("k"), got(7, &[kv("k", "b", 1, 1, 1)]));
    assert_eq!(titles(&h), [""; 0]);
    h.op((9, 10), 3, get("k"), got(7, &[kv("k", "c", 1, 1, 1)]));
    assert_eq!(titles(&h), [""; 0]);
    h.op((11, 12), 3, get("k"), got(7, &[kv("k", "b", 1, 1, 1)]));
    assert_eq!(titles(&h).len(), 1);
}

#[test]
fn rejected_put_counts_as_no_write() {
    let mut h = Builder::default();
    h.op(
        (1, 2),
        1,
        put("k", "a"),
        Ends::Error(7, "etcdserver: permission denied"),
    );
    h.op((3, 4), 1, get("k"), got(7, &[kv("k", "a", 1, 1, 1)]));
    assert_eq!(titles(&h), ["k: a read saw a value that no request put"]);
}

#[test]
fn missing_key_is_a_violation_only_without_deletes_or_leases() {
    let mut h = two_puts();
    h.op((5, 6), 3, get("k"), got(7, &[]));
    assert_eq!(
        titles(&h),
        ["k: a read found a key absent after it had been written"]
    );
    for cause in [delete("k"), put_lease("k", "x", 8)] {
        let mut h = h.clone();
        h.op((1, 2), 4, cause, Unknown);
        assert_eq!(titles(&h), [""; 0]);
        assert_eq!(cross_check(&h.records, &[]).counts.absences, 1);
    }
}

#[test]
fn a_deleted_value_does_not_come_back() {
    let mut h = Builder::default();
    h.op((1, 2), 1, put("k", "a"), put_at(9));
    h.op((3, 4), 2, delete("k"), deleted(3, 1));
    h.op((3, 6), 3, get("k"), got(7, &[kv("k", "a", 1, 1, 1)]));
    assert_eq!(titles(&h), [""; 0]);
    h.op((5, 6), 3, get("k"), got(7, &[kv("k", "a", 1, 1, 1)]));
    assert_eq!(titles(&h).len(), 1);
}
