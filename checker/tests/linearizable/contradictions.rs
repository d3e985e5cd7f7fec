//! Responses that contradict each other are found without a search, however many writes are unknown.

use checker::history::KeyValue;
use checker::linearizable::{Options, Outcome, check};
use testkit::builder::*;

/// Two reads of `a` and 40 puts that timed out, checked without any search step.
fn after_outage(revision: i64, second: &[KeyValue]) -> Outcome {
    let mut history = Builder::default();
    history.op((10, 20), 1, get("a"), got(20, &[kv("a", "1", 5, 15, 4)]));
    history.op((30, 40), 2, get("a"), got(revision, second));
    for value in 0..40 {
        history.op((0, 0), 1, put("a", &value.to_string()), Unknown);
    }
    let options = Options {
        steps_max: 0,
        fast_path: false,
        ..Options::default()
    };
    check(&history.records, &[], &options)
}

#[test]
fn reads_that_disagree_are_the_whole_counterexample() {
    for (subject, revision, second) in [
        ("value", 20, Some(kv("a", "2", 5, 15, 4))),
        ("version", 20, Some(kv("a", "1", 5, 15, 5))),
        ("create revision", 20, Some(kv("a", "1", 6, 15, 4))),
        ("version", 30, Some(kv("a", "2", 5, 25, 4))),
        ("version", 30, Some(kv("a", "2", 5, 25, 15))),
        ("create revision", 30, Some(kv("a", "2", 15, 25, 5))),
        ("existence", 20, None),
    ] {
        let Outcome::Violated { witness, .. } = after_outage(revision, second.as_slice()) else {
            panic!("{second:?} was not found");
        };
        assert_eq!(witness[0].operations, [1, 2]);
        assert!(witness[0].title.contains(subject), "{witness:?}");
    }
}

#[test]
fn reads_that_may_agree_are_left_to_the_search_which_names_its_limit() {
    for second in [
        Some(kv("a", "1", 5, 15, 4)),
        Some(kv("a", "1", 0, 15, 0)),
        Some(kv("a", "2", 5, 25, 5)),
        Some(kv("a", "2", 25, 25, 1)),
        None,
    ] {
        let outcome = after_outage(30, second.as_slice());
        assert!(
            matches!(&outcome, Outcome::Inconclusive { why, .. } if why.contains("--budget-configurations")),
            "{second:?}: {outcome:?}"
        );
    }
}

#[test]
fn a_put_that_is_applied_twice_is_shown_with_both_reads() {
    let mut history = Builder::default();
    history.op((0, 0), 1, put("a", "again"), Unknown);
    history.op((10, 20), 1, put("b", "1"), put_at(3));
    history.op((30, 40), 1, get("a"), got(3, &[kv("a", "again", 2, 2, 1)]));
    history.op((50, 60), 1, get("a"), got(4, &[kv("a", "again", 2, 4, 2)]));
    let finding = history.violated();
    assert_eq!(finding.operations, [1, 3, 4]);
    assert!(finding.title.contains("\"again\""), "{finding:?}");
    history.op((0, 0), 1, put("c", "2"), Unknown);
    assert_eq!(history.violated(), finding);
    history.op((0, 0), 1, put("a", "again"), Unknown);
    history.holds();
}
