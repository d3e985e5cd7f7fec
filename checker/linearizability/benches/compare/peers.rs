//! Runs the other checkers.
//!
//! They copy a state at every step, so they get the cheapest states: a bit set for a set, and one string for each
//! key. They use only a model's `initial`, `step` and `partition`. Converting the history is not timed.

use linearizability::models::{KeyValue, KeyValueOp, SetOp};
use linearizability::{Model, Operation};
use stateright::semantics::{ConsistencyTester as _, LinearizabilityTester, SequentialSpec};

#[derive(Clone, Default)]
pub(crate) struct BitSet;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum BitSetOp {
    Add(i64),
    Read(Vec<u64>),
}

fn with_bit(mut words: Vec<u64>, element: &i64) -> Vec<u64> {
    let word = *element as usize / 64;
    words.resize(words.len().max(word + 1), 0);
    words[word] |= 1 << (element % 64);
    words
}

impl From<SetOp> for BitSetOp {
    fn from(op: SetOp) -> Self {
        match op {
            SetOp::Add(element) => Self::Add(element),
            SetOp::Read(elements) => Self::Read(elements.iter().fold(Vec::new(), with_bit)),
            other => unreachable!("{other:?} is not generated"),
        }
    }
}

impl Model for BitSet {
    type State = Vec<u64>;
    type Op = BitSetOp;

    fn initial(&self) -> Vec<u64> {
        Vec::new()
    }

    fn step(&self, state: &Vec<u64>, op: &BitSetOp) -> Option<Vec<u64>> {
        match op {
            BitSetOp::Add(element) => Some(with_bit(state.clone(), element)),
            BitSetOp::Read(words) => (words == state).then(|| state.clone()),
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct SingleKey;

impl Model for SingleKey {
    type State = String;
    type Op = KeyValueOp;

    fn initial(&self) -> String {
        String::new()
    }

    fn step(&self, state: &String, op: &KeyValueOp) -> Option<String> {
        match op {
            KeyValueOp::Get { value, .. } => (value == state).then(|| state.clone()),
            KeyValueOp::Put { value, .. } => Some(value.clone()),
            KeyValueOp::Append { value, .. } => Some([state.as_str(), value].concat()),
        }
    }

    fn partition(&self, operations: &[Operation<KeyValueOp>]) -> Vec<Vec<usize>> {
        KeyValue::default().partition(operations)
    }
}

/// A state of `M` for stateright. Operations are borrowed, because it copies the history at every step.
#[derive(Clone)]
struct Spec<'a, M: Model> {
    model: &'a M,
    state: M::State,
}

impl<'a, M: Model> SequentialSpec for Spec<'a, M> {
    type Op = &'a M::Op;
    /// Whether the operation's result is possible.
    type Ret = bool;

    fn invoke(&mut self, op: &Self::Op) -> bool {
        self.model.apply(&mut self.state, op)
    }
}

/// Prepares stateright's check. An operation with an unknown result stays in flight.
pub(crate) fn stateright<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    processes: &[usize],
) -> impl FnOnce() -> bool + Send {
    let mut parts = Vec::new();
    for part in model.partition(history) {
        let mut events = Vec::new();
        for index in part {
            events.push((history[index].call, false, index));
            events.extend(history[index].ret.map(|ret| (ret, true, index)));
        }
        events.sort_unstable();
        parts.push(events);
    }
    move || {
        parts.into_iter().all(|events| {
            let mut tester = LinearizabilityTester::new(Spec {
                model,
                state: model.initial(),
            });
            for (_, is_return, index) in events {
                let result = if is_return {
                    tester.on_return(processes[index], true)
                } else {
                    tester.on_invoke(processes[index], &history[index].op)
                };
                result.expect("a process has one operation at a time");
            }
            tester.is_consistent()
        })
    }
}

#[cfg(feature = "bench-porcupine")]
pub(crate) mod porcupine {
    use linearizability::{Model, Operation};

    #[derive(Clone)]
    struct Adapter<M>(std::marker::PhantomData<fn() -> M>);

    impl<M: Model + Default> porcupine_rs::Model for Adapter<M> {
        type State = M::State;
        type Op = Operation<M::Op>;
        /// The number of the operation's part.
        type Metadata = usize;

        fn init() -> M::State {
            M::default().initial()
        }

        fn step(state: &M::State, operation: &Self::Op) -> (bool, M::State) {
            match M::default().step(state, &operation.op) {
                Some(next) => (true, next),
                // Porcupine orders every operation, so an unknown result includes a rejection.
                None if operation.ret.is_none() => (true, state.clone()),
                None => (false, Self::init()),
            }
        }

        fn partition_operations(
            history: &[porcupine_rs::Operation<Self>],
        ) -> Vec<Vec<porcupine_rs::Operation<Self>>> {
            history
                .chunk_by(|a, b| a.metadata == b.metadata)
                .map(<[_]>::to_vec)
                .collect()
        }
    }

    /// Prepares the check. An operation with an unknown result returns after all others.
    pub(crate) fn prepare<M: Model + Default>(
        model: &M,
        history: &[Operation<M::Op>],
    ) -> impl FnOnce() -> bool + Send {
        let mut operations = Vec::new();
        for (number, part) in model.partition(history).into_iter().enumerate() {
            operations.extend(part.into_iter().map(|index| porcupine_rs::Operation {
                client_id: None,
                call_time: history[index].call as i64,
                return_time: history[index].ret.map_or(i64::MAX, |ret| ret as i64),
                op: history[index].clone(),
                metadata: Some(number),
            }));
        }
        move || porcupine_rs::check_operations::<Adapter<M>>(&operations)
    }
}
