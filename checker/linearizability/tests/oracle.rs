//! Compares the checker with stateright's tester on small seeded histories, and confirms each counterexample.
//!
//! The histories have unknown results, equal times and some repeated values. `GAUNTLET_ORACLE_CASES` sets their number for
//! each data type.

use linearizability::models::*;
use linearizability::{Decision, Model, Operation, Options, Verdict, check, order_before};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

#[derive(Clone)]
struct Object<M: Model> {
    model: M,
    state: M::State,
}

impl<M: Model> SequentialSpec for Object<M> {
    type Op = M::Op;
    type Ret = ();

    fn invoke(&mut self, op: &M::Op) {
        self.is_valid_step(op, &());
    }

    fn is_valid_step(&mut self, op: &M::Op, (): &()) -> bool {
        self.model.apply(&mut self.state, op)
    }
}

fn is_linearizable<M: Model>(model: &M, history: &[Operation<M::Op>]) -> bool {
    let mut events = Vec::new();
    for (thread, operation) in history.iter().enumerate() {
        events.push((operation.call, false, thread));
        events.extend(operation.ret.map(|ret| (ret, true, thread)));
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(Object {
        model: model.clone(),
        state: model.initial(),
    });
    for (_, is_return, thread) in events {
        if is_return {
            tester.on_return(thread, ()).unwrap();
        } else {
            tester
                .on_invoke(thread, history[thread].op.clone())
                .unwrap();
        }
    }
    tester.is_consistent()
}

fn forget_all_but<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    kept: &[usize],
) -> Vec<Operation<M::Op>> {
    let mut weakened = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        if kept.contains(&index) {
            weakened.push(operation.clone());
        } else if !model.is_read_only(&operation.op) {
            weakened.push(Operation {
                op: model.forget(&operation.op),
                call: operation.call,
                ret: None,
            });
        }
    }
    weakened
}

/// Generates an operation that is legal in a state, and may write the given value.
type Generator<M> = fn(&<M as Model>::State, i64, &mut ChaCha8Rng) -> <M as Model>::Op;

/// The object sometimes returns to an earlier state, and an operation is sometimes recorded at the wrong time.
fn generate<M: Model>(
    model: &M,
    next: Generator<M>,
    rng: &mut ChaCha8Rng,
) -> Vec<Operation<M::Op>> {
    let mut states = vec![model.initial()];
    let mut history = Vec::new();
    let repeats_values = rng.random_bool(0.3);
    let spread = rng.random_range(0..3);
    for step in 0..rng.random_range(3..8) {
        let is_rolled_back = rng.random_bool(0.2);
        let from = if is_rolled_back {
            rng.random_range(0..states.len())
        } else {
            states.len() - 1
        };
        let value = if repeats_values {
            rng.random_range(0..2)
        } else {
            step
        };
        let mut op = next(&states[from], value, rng);
        let is_known = rng.random_bool(0.85);
        if is_known || rng.random_bool(0.5) {
            states.push(model.step(&states[from], &op).unwrap());
        }
        if !is_known && !model.is_read_only(&op) {
            op = model.forget(&op);
        }
        let at = 2 + if rng.random_bool(0.2) {
            rng.random_range(0..8)
        } else {
            step as u64
        };
        history.push(Operation {
            op,
            call: at - rng.random_range(0..=spread),
            ret: is_known.then(|| at + rng.random_range(0..=spread)),
        });
    }
    history
}

/// Returns the share of the histories that needed no search.
fn compare<M: Model>(model: &M, next: Generator<M>) -> f64 {
    let cases: u32 =
        std::env::var("GAUNTLET_ORACLE_CASES").map_or(400, |cases| cases.parse().unwrap());
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut violated = 0;
    let mut unsearched = 0;
    for _ in 0..cases {
        let history = generate(model, next, &mut rng);
        let operations: Vec<_> = history.iter().collect();
        let decision = model.decide(&model.initial(), &operations);
        let mut refutations: Vec<_> = model
            .refute(&model.initial(), &operations)
            .into_iter()
            .collect();
        unsearched += u32::from(decision.is_some() || !refutations.is_empty());
        if let Some(Decision::Refuted(refutation)) = decision {
            refutations.push(refutation);
        }
        let mut proofs: Vec<_> = refutations
            .into_iter()
            .map(|refutation| [refutation.cited, refutation.context].concat())
            .collect();
        let options = Options::default();
        match check(model, &history, &options) {
            Verdict::Holds { .. } => assert!(is_linearizable(model, &history), "{history:?}"),
            Verdict::Violated { witness } => {
                violated += 1;
                assert!(!is_linearizable(model, &history), "{history:?}");
                let results = witness
                    .core
                    .iter()
                    .filter(|core| core.operation.ret.is_some());
                proofs.push(results.map(|core| core.index).collect());
                assert_eq!(order_before(model, &history, u64::MAX, &options), None);
            }
            Verdict::Inconclusive { why, .. } => panic!("{why}: {history:?}"),
        }
        proofs.iter_mut().for_each(|proof| proof.sort_unstable());
        proofs.dedup();
        for proof in proofs {
            let weakened = forget_all_but(model, &history, &proof);
            assert!(
                !is_linearizable(model, &weakened),
                "{proof:?} of {history:?}"
            );
        }
    }
    assert!(
        (cases / 20..cases * 3 / 4).contains(&violated),
        "{violated}"
    );
    f64::from(unsearched) / f64::from(cases)
}

#[test]
fn registers() {
    let unsearched = compare(&Register, |state, value, rng| {
        if rng.random_bool(0.5) {
            RegisterOp::Read(*state)
        } else {
            RegisterOp::Write(Some(value))
        }
    });
    assert!(unsearched > 0.7);
}

#[test]
fn registers_with_compare_and_set() {
    let unsearched = compare(&CasRegister, |state, value, rng| {
        let from = if rng.random_bool(0.7) {
            *state
        } else {
            Some(rng.random_range(0..4))
        };
        match rng.random_range(0..3) {
            0 => CasRegisterOp::Read(*state),
            1 => CasRegisterOp::Write(Some(value)),
            _ => CasRegisterOp::Cas {
                from,
                to: Some(value),
                done: Some(from == *state),
            },
        }
    });
    assert!(unsearched > 0.7);
}

#[test]
fn a_failed_comparison_does_not_wait_behind_a_later_read() {
    let replace = |to, done| CasRegisterOp::Cas {
        from: Some(1),
        to: Some(to),
        done: Some(done),
    };
    let history = [
        Operation::completed(CasRegisterOp::Write(Some(1)), 2, 5),
        Operation::completed(replace(2, true), 5, 8),
        Operation::completed(replace(3, false), 5, 5),
        Operation::completed(CasRegisterOp::Read(Some(1)), 6, 6),
    ];
    let verdict = check(&CasRegister, &history, &Options::default());
    assert!(matches!(verdict, Verdict::Holds { .. }), "{verdict}");
}

#[test]
fn queues() {
    let unsearched = compare(&Queue, |state, value, rng| match state.front() {
        _ if rng.random_bool(0.5) => QueueOp::Enqueue(value),
        Some(first) => QueueOp::Dequeue(*first),
        None => QueueOp::DequeueEmpty,
    });
    assert!(unsearched > 0.7);
}

#[test]
fn sets() {
    let unsearched = compare(&Set::default(), |state, value, rng| {
        let queried = rng.random_range(0..3);
        match rng.random_range(0..5) {
            0 | 1 => SetOp::Add(value),
            2 | 3 => SetOp::Read(state.clone()),
            _ => SetOp::Contains(queried, state.contains(&queried)),
        }
    });
    assert_eq!(unsearched, 1.0);
}

#[test]
fn appends() {
    let unsearched = compare(&KeyValue::default(), |state, value, rng| {
        let key = "k".to_owned();
        // Some values are made of others.
        let value = ["a", "b", "c", "ab", "d", "é", "ca"][value as usize].to_owned();
        match rng.random_range(0..5) {
            0 => KeyValueOp::Put { key, value },
            1 | 2 => KeyValueOp::Append { key, value },
            _ => KeyValueOp::Get {
                value: state.get(&key).cloned().unwrap_or_default(),
                key,
            },
        }
    });
    assert!(unsearched > 0.7);
}

#[test]
fn mutexes() {
    let unsearched = compare(&Mutex, |is_held, _, _| {
        if *is_held {
            MutexOp::Release
        } else {
            MutexOp::Acquire
        }
    });
    assert!(unsearched > 0.05);
}
