//! Compares the checker with stateright's tester on small seeded histories, and confirms each counterexample.
//!
//! The histories have unknown results, equal times and some repeated values. `GAUNTLET_ORACLE_CASES` sets their number for
//! each data type.

use std::collections::HashSet;

use linearizability::models::*;
use linearizability::{
    Decision, Model, Nondeterministic, NondeterministicModel, Operation, Options, Verdict, Witness,
    check, order_before,
};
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

fn cases() -> u32 {
    std::env::var("GAUNTLET_ORACLE_CASES").map_or(400, |cases| cases.parse().unwrap())
}

/// Returns the share of the histories that needed no search.
fn compare<M: Model>(model: &M, next: Generator<M>) -> f64 {
    let cases = cases();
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

const STATES: usize = 4;
const OPS: usize = 6;

/// A random model: for each operation and state, the next states as a bit set.
#[derive(Clone, Debug)]
struct Table {
    next: [[u8; STATES]; OPS],
    declares_reads: bool,
}

impl Table {
    /// The first two operations are reads. Others may leave some states unchanged.
    fn random(rng: &mut ChaCha8Rng, is_deterministic: bool) -> Self {
        let next = std::array::from_fn(|op| {
            std::array::from_fn(|state| match rng.random_range(0..10) {
                0..3 => 0,
                _ if op < 2 => 1 << state,
                3..6 if !is_deterministic => rng.random_range(1..1 << STATES),
                _ => 1 << rng.random_range(0..STATES),
            })
        });
        Self {
            next,
            declares_reads: rng.random_bool(0.3),
        }
    }

    fn successors(&self, state: usize, op: usize) -> impl Iterator<Item = usize> {
        (0..STATES).filter(move |next| self.next[op][state] >> next & 1 == 1)
    }

    /// Tries every order and every choice of the next state.
    fn has_order(&self, start: usize, history: &[Operation<usize>]) -> bool {
        // A state, and the operations that have taken effect as a bit set.
        let mut stack = vec![(start, 0_u64)];
        let mut visited = HashSet::new();
        while let Some((state, placed)) = stack.pop() {
            let rest = (0..history.len()).filter(|index| placed >> index & 1 == 0);
            let Some(deadline) = rest.clone().filter_map(|index| history[index].ret).min() else {
                return true;
            };
            for index in rest.filter(|index| history[*index].call <= deadline) {
                let successors = self.successors(state, history[index].op);
                let successors = successors.map(|next| (next, placed | 1 << index));
                stack.extend(successors.filter(|successor| visited.insert(*successor)));
            }
        }
        false
    }
}

impl Model for Table {
    type State = usize;
    type Op = usize;

    fn initial(&self) -> usize {
        0
    }

    fn step(&self, state: &usize, op: &usize) -> Option<usize> {
        self.successors(*state, *op).next()
    }

    fn is_read_only(&self, op: &usize) -> bool {
        self.declares_reads && *op < 2
    }
}

#[derive(Clone)]
struct Branching(Table);

impl NondeterministicModel for Branching {
    type State = usize;
    type Op = usize;

    fn initial(&self) -> Vec<usize> {
        vec![0]
    }

    fn step(&self, state: &usize, op: &usize) -> Vec<usize> {
        self.0.successors(*state, *op).collect()
    }
}

/// A run of the table, in which an operation is sometimes illegal.
fn random_history(table: &Table, rng: &mut ChaCha8Rng) -> Vec<Operation<usize>> {
    let mut state = 0;
    let mut history = Vec::new();
    let spread = rng.random_range(0..4);
    for at in 3..rng.random_range(6..28) {
        let op = rng.random_range(0..OPS);
        match table.successors(state, op).last() {
            Some(next) => state = next,
            None if rng.random_bool(0.4) => {}
            None => continue,
        }
        history.push(Operation {
            op,
            call: at - rng.random_range(0..=spread),
            ret: rng
                .random_bool(0.9)
                .then(|| at + rng.random_range(0..=spread)),
        });
    }
    history
}

/// Reads the operations back from the printed counterexample, with their indexes.
fn parse_printed(text: &str) -> Vec<(usize, Operation<usize>)> {
    let lines = text.lines().filter(|line| line.starts_with("  operation "));
    let parse = |line: &str| {
        let words = line.split(|letter: char| !letter.is_ascii_digit());
        let numbers: Vec<u64> = words.filter_map(|word| word.parse().ok()).collect();
        let operation = Operation {
            op: numbers[numbers.len() - 1] as usize,
            call: numbers[1],
            ret: (numbers.len() == 4).then(|| numbers[2]),
        };
        (numbers[0] as usize, operation)
    };
    lines.map(parse).collect()
}

/// Returns whether the history is violated.
fn confirm<M: Model<Op = usize>>(
    model: &M,
    table: &Table,
    history: &[Operation<usize>],
    states_of: fn(&M::State) -> Vec<usize>,
) -> bool {
    let holds = table.has_order(0, history);
    let confirm_printed = |witness: &Witness<M::State, usize>| {
        let text = witness.to_string();
        let printed = parse_printed(&text);
        let headline = (witness.operation, history[witness.operation].clone());
        assert!(printed.contains(&headline), "{text}");
        for start in &witness.starts {
            let rest = printed
                .iter()
                .filter(|(index, _)| !start.done.contains(index));
            let rest: Vec<_> = rest.map(|(_, operation)| operation.clone()).collect();
            for state in states_of(&start.state) {
                assert!(!table.has_order(state, &rest), "{text}\n{table:?}");
            }
        }
    };
    // Only best-first, mixed, and only breadth-first.
    for frontier_max in [0, 4, usize::MAX] {
        let options = Options {
            frontier_max,
            ..Options::default()
        };
        match check(model, history, &options) {
            Verdict::Holds { .. } if holds => {}
            Verdict::Violated { witness } if !holds => confirm_printed(&witness),
            wrong => panic!("{wrong}\n{frontier_max} {table:?} {history:?}"),
        }
    }
    !holds
}

#[test]
fn random_models() {
    let cases = cases();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut violated = 0;
    for case in 0..cases {
        let is_deterministic = case % 2 == 0;
        let table = Table::random(&mut rng, is_deterministic);
        let history = random_history(&table, &mut rng);
        violated += u32::from(if is_deterministic {
            confirm(&table, &table, &history, |state| vec![*state])
        } else {
            let model = Nondeterministic::new(Branching(table.clone()));
            confirm(&model, &table, &history, |states| {
                states.iter().copied().collect()
            })
        });
    }
    assert!(
        (cases / 10..cases * 3 / 4).contains(&violated),
        "{violated}"
    );
}

/// Adds an amount, and may return the sum.
#[derive(Clone)]
struct Counter;

impl Model for Counter {
    type State = u32;
    type Op = (u32, Option<u32>);

    fn initial(&self) -> u32 {
        0
    }

    fn step(&self, count: &u32, &(amount, returned): &Self::Op) -> Option<u32> {
        let sum = count
            .checked_add(amount)
            .expect("no order reaches this sum");
        returned
            .is_none_or(|returned| returned == sum)
            .then_some(sum)
    }
}

/// Additions with unknown results, whose sums are all even, and a read of 5.
fn impossible_sum(amounts: impl Iterator<Item = u32>) -> Vec<Operation<(u32, Option<u32>)>> {
    let additions = amounts.map(|amount| Operation::unknown((amount, None), 0));
    let read = Operation::completed((0, Some(5)), 10, 20);
    additions.chain([read]).collect()
}

#[test]
fn a_result_that_the_model_cannot_forget_is_printed() {
    let history = [
        Operation::completed((1, Some(2)), 0, 50),
        Operation::completed((1, Some(2)), 10, 20),
    ];
    let text = check(&Counter, &history, &Options::default()).to_string();
    assert!(
        text.contains("operation 0") && text.contains("operation 1"),
        "{text}"
    );
}

#[test]
fn an_unknown_write_takes_effect_at_most_once() {
    let history = impossible_sum((1..=12).map(|n| n * 50_000_000));
    let verdict = check(&Counter, &history, &Options::default());
    assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict}");
}

#[test]
fn a_timeout_makes_an_endless_search_inconclusive() {
    let history = impossible_sum((1..=100).map(|n| 2 * n));
    let timeout = std::time::Duration::from_millis(20);
    let verdict =
        linearizability::check_with_timeout(&Counter, &history, &Options::default(), timeout);
    assert_eq!(
        verdict.to_string(),
        "Inconclusive: there was no verdict within 20ms."
    );
}

#[test]
fn an_operation_may_return_at_the_latest_time() {
    for (dequeued, holds) in [(2, true), (3, false)] {
        let history = [
            Operation::completed(QueueOp::Enqueue(2), 0, 1),
            Operation::completed(QueueOp::Dequeue(dequeued), 2, u64::MAX),
        ];
        match check(&Queue, &history, &Options::default()) {
            Verdict::Holds { .. } if holds => {}
            Verdict::Violated { .. } if !holds => {}
            wrong => panic!("{wrong}"),
        }
    }
}

/// Adds a signed amount, and may return the sum. It relies on the sum never being negative.
#[derive(Clone)]
struct Balance;

impl Model for Balance {
    type State = u32;
    type Op = (i32, Option<u32>);

    fn initial(&self) -> u32 {
        0
    }

    fn step(&self, balance: &u32, &(amount, returned): &Self::Op) -> Option<u32> {
        let sum = balance.checked_add_signed(amount).expect("no overdraft");
        returned
            .is_none_or(|returned| returned == sum)
            .then_some(sum)
    }
}

#[test]
fn a_violation_is_reported_even_if_the_model_panics_without_some_writes() {
    let history = [
        Operation::completed((1, None), 0, 1),
        Operation::completed((-1, None), 2, 3),
        Operation::completed((0, Some(1)), 4, 5),
    ];
    let verdict = check(&Balance, &history, &Options::default());
    assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict}");
}

mod timeouts {
    use linearizability::{Model, Operation, Options, Verdict, check};

    /// An operation is `(is_write, value)`.
    #[derive(Clone)]
    struct OwnRegister;

    impl Model for OwnRegister {
        type State = u64;
        type Op = (bool, u64);

        fn initial(&self) -> u64 {
            0
        }

        fn step(&self, &stored: &u64, &(is_write, value): &Self::Op) -> Option<u64> {
            (is_write || value == stored).then_some(value)
        }
    }

    /// Each round has a write of one of five values that times out, two overlapping writes, and a read of one of the five. The
    /// last read finds the register empty.
    fn lost_key(rounds: u64) -> Vec<Operation<(bool, u64)>> {
        let mut history = Vec::new();
        for round in 0..rounds {
            let at = 10 * round;
            history.push(Operation::unknown((true, 1 + round % 5), at));
            history.push(Operation::completed((true, 1 + round * 3 % 5), at, at + 4));
            history.push(Operation::completed(
                (true, 1 + round * 2 % 5),
                at + 1,
                at + 5,
            ));
            history.push(Operation::completed(
                (false, 1 + round * 2 % 5),
                at + 2,
                at + 6,
            ));
        }
        history.push(Operation::completed(
            (false, 0),
            10 * rounds,
            10 * rounds + 1,
        ));
        history
    }

    fn within(configurations_max: u64) -> Options<'static> {
        Options {
            configurations_max,
            ..Options::default()
        }
    }

    #[test]
    fn a_lost_key_among_many_timeouts_has_a_short_counterexample() {
        let history = lost_key(150);
        let Verdict::Violated { witness } = check(&OwnRegister, &history, &within(1_000_000))
        else {
            panic!("the key is lost");
        };
        assert_eq!(witness.operation, history.len() - 1);
        let results = witness.core.iter().filter_map(|core| core.operation.ret);
        assert!(results.count() <= 2, "{witness}");
    }

    #[test]
    fn an_inconclusive_verdict_names_an_operation() {
        let text = check(&OwnRegister, &lost_key(150), &within(50)).to_string();
        assert!(text.contains("stuck at operation"), "{text}");
    }

    #[test]
    fn a_write_that_every_start_has_applied_is_not_also_optional() {
        let mut history = vec![
            Operation::unknown((true, 999), 0),
            Operation::completed((false, 999), 1, 2),
        ];
        history.extend((1..=100).map(|n| Operation::completed((true, n), 10 * n, 10 * n + 5)));
        history.push(Operation::completed((false, 98), 2_000, 2_005));
        let text = check(&OwnRegister, &history, &Options::default()).to_string();
        assert!(text.contains("not linearizable"), "{text}");
        assert!(
            !(text.contains("operation 0 applied") && text.contains("operation 0, from")),
            "{text}"
        );
    }
}
