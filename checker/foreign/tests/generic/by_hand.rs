//! Small fixed histories, budgets and explanations.

use std::sync::atomic::AtomicBool;

use linearizability::models::RegisterOp::{Read, Write};
use linearizability::models::{Register, RegisterOp};
use linearizability::{Operation, Options, Verdict, check, check_parts, replay};

use super::lean;
use super::searched::Searched;

fn op(op: RegisterOp, call: u64, ret: impl Into<Option<u64>>) -> Operation<RegisterOp> {
    Operation {
        op,
        call,
        ret: ret.into(),
    }
}

/// Twelve concurrent writes, and a read of a value that was never written.
fn hard() -> Vec<Operation<RegisterOp>> {
    let mut history: Vec<_> = (0..12)
        .map(|i| op(Write(Some(i)), 0, 10 + i as u64))
        .collect();
    history.push(op(Read(Some(99)), 30, 31));
    history
}

#[test]
fn empty_history_holds() {
    let verdict = check(&Register, &[], &Options::default());
    assert_eq!(verdict, Verdict::Holds { order: Vec::new() });
}

#[test]
fn touching_intervals_are_concurrent() {
    let history = [op(Read(Some(1)), 0, 5), op(Write(Some(1)), 5, 6)];
    let verdict = check(&Register, &history, &Options::default());
    assert_eq!(verdict, Verdict::Holds { order: vec![1, 0] });
    let apart = [op(Read(Some(1)), 0, 4), op(Write(Some(1)), 5, 6)];
    let verdict = check(&Register, &apart, &Options::default());
    assert!(matches!(verdict, Verdict::Violated { .. }));
}

#[test]
fn an_unknown_write_may_take_effect_late_or_never_but_not_early() {
    let late = [
        op(Write(Some(1)), 0, None),
        op(Read(None), 5, 6),
        op(Read(Some(1)), 7, 8),
    ];
    let verdict = check(&Register, &late, &Options::default());
    assert_eq!(
        verdict,
        Verdict::Holds {
            order: vec![1, 0, 2]
        }
    );
    let early = [op(Read(Some(1)), 0, 1), op(Write(Some(1)), 2, None)];
    let verdict = check(&Register, &early, &Options::default());
    assert!(matches!(verdict, Verdict::Violated { .. }));
}

#[test]
fn witness_of_a_stale_read_is_minimal_and_explained() {
    let mut history: Vec<_> = (0..40)
        .map(|i| op(Write(Some(i)), 2 * i as u64, 2 * i as u64 + 1))
        .collect();
    history.push(op(Read(Some(38)), 100, 101));
    let Verdict::Violated { witness } = check(&Register, &history, &Options::default()) else {
        panic!("a stale read");
    };
    let core: Vec<_> = witness
        .core
        .iter()
        .map(|c| (c.index, c.operation.ret))
        .collect();
    assert_eq!(core, [(38, Some(77)), (39, Some(79)), (40, Some(101))]);
    assert_eq!((witness.operation, witness.is_minimal), (40, true));
    let refused = &witness.survivors[0].pending[0];
    assert_eq!(refused.operation, 40);
    let refusal = refused.refusal.as_deref().expect("a refusal");
    assert!(
        refusal.contains("Some(38)") && refusal.contains("Some(39)"),
        "{refusal}"
    );
}

#[test]
fn exhausted_budget_is_inconclusive() {
    let few = Options {
        configurations_max: 1000,
        ..Options::default()
    };
    let narrow = Options {
        configurations_max: 1000,
        frontier_max: 10,
        ..Options::default()
    };
    let small = Options {
        bytes_max: 4096,
        ..Options::default()
    };
    let stop = AtomicBool::new(true);
    let stopped = Options {
        stop: Some(&stop),
        ..Options::default()
    };
    for options in [few, narrow, small, stopped] {
        let verdict = check(&Searched(Register), &hard(), &options);
        assert!(
            matches!(verdict, Verdict::Inconclusive { .. }),
            "{options:?}: {verdict:?}"
        );
    }
    let verdict = check(&Searched(Register), &hard(), &Options::default());
    assert!(matches!(verdict, Verdict::Violated { .. }));
}

#[test]
fn a_hard_part_hides_no_violation_in_another() {
    let mut history: Vec<_> = (0..40).map(|i| op(Write(Some(i)), 0, 10)).collect();
    history.extend([op(Read(Some(99)), 30, 31), op(Read(Some(1)), 0, 1)]);
    let parts = [(0..41).collect(), vec![41]];
    let checked = check_parts(&Searched(Register), &history, &parts, &Options::default());
    assert!(matches!(checked.verdict, Verdict::Violated { witness } if witness.operation == 41));
}

#[test]
fn the_first_of_several_stale_reads_is_reported() {
    let mut history: Vec<_> = (0..20)
        .map(|i| op(Write(Some(i as i64)), 10 * i, 10 * i + 1))
        .collect();
    history.extend([op(Read(Some(0)), 195, 196), op(Read(Some(5)), 65, 66)]);
    assert_eq!(
        check(&Register, &history, &Options::default()).to_string(),
        "The history is not linearizable. From the state None, no order explains:
  operation 5, from 50 to 51: Write(Some(5))
  operation 6, from 60 to 61: Write(Some(6))
  operation 21, from 65 to 66: Read(Some(5))
Operation 21 does not fit: Read(Some(5)), but the register holds Some(6)"
    );
}

#[test]
fn operation_that_returns_before_its_call_is_inconclusive() {
    let verdict = check(&Register, &[op(Write(None), 2, 1)], &Options::default());
    assert!(matches!(verdict, Verdict::Inconclusive { reached: 0, .. }));
}

#[test]
fn replay_rejects_invalid_orders() {
    let history = [
        op(Write(Some(1)), 0, 1),
        op(Write(Some(2)), 2, 3),
        op(Read(Some(2)), 4, 5),
    ];
    assert_eq!(replay(&Register, &history, &[0, 1, 2]), Ok(()));
    let wrong: [&[usize]; 5] = [
        &[1, 0, 2],
        &[0, 2, 1],
        &[0, 1],
        &[0, 1, 2, 2],
        &[0, 1, 2, 3],
    ];
    for order in wrong {
        assert!(replay(&Register, &history, order).is_err(), "{order:?}");
    }
}

#[test]
fn many_operations_may_be_pending() {
    let mut history: Vec<_> = (0..300).map(|i| op(Read(Some(1)), 0, 1000 + i)).collect();
    history.push(op(Write(Some(1)), 500, 2000));
    let verdict = check(&Searched(Register), &history, &Options::default());
    let Verdict::Holds { order } = verdict else {
        panic!("{verdict:?}")
    };
    assert_eq!((order.len(), order[0]), (301, 300));
}

/// With this many clients some operation is always pending, but the core can still start mid-history.
#[test]
#[ignore = "slow"]
fn one_stale_read_in_a_large_history_gives_a_small_core() {
    let mut history = lean::history(3_000, 128, false);
    lean::one_stale_read(&mut history);
    let model = lean::Revisions;
    let Verdict::Violated { witness } = check(&model, &history, &Options::default()) else {
        panic!("a stale read")
    };
    assert!((1..=5).contains(&witness.core.len()), "{witness:?}");
    assert!(witness.is_minimal);
    for (start, core) in witness.core_histories(&model) {
        let alone = check(&start, &core, &Options::default());
        assert!(matches!(alone, Verdict::Violated { .. }), "{core:?}");
    }
}
