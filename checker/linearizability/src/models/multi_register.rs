//! Several registers that are read and written in transactions.

use std::collections::BTreeMap;

use super::{Value, tree_bytes};
use crate::methods::register::{self, Effect};
use crate::methods::{Decision, Refutation, pairs};
use crate::{Model, Operation};

#[derive(Clone, Copy, Debug, Default)]
pub struct MultiRegister {
    /// The value of each register before its first write.
    pub initial: Value,
}

/// One read or write of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Access {
    pub is_write: bool,
    pub key: i64,
    pub value: Value,
}

impl Model for MultiRegister {
    /// The values of the registers that have been written.
    type State = BTreeMap<i64, Value>;
    type Op = Vec<Access>;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State> {
        let mut state = state.clone();
        for access in op {
            if access.is_write {
                state.insert(access.key, access.value);
            } else if *state.get(&access.key).unwrap_or(&self.initial) != access.value {
                return None;
            }
        }
        Some(state)
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        !op.iter().any(|access| access.is_write)
    }

    fn forget(&self, op: &Self::Op) -> Self::Op {
        op.iter()
            .filter(|access| access.is_write)
            .copied()
            .collect()
    }

    /// Any order of the transactions also orders each register by itself, so one register can refute the history.
    fn refute(
        &self,
        start: &Self::State,
        operations: &[&Operation<Self::Op>],
    ) -> Option<Refutation> {
        project(operations)
            .into_iter()
            .find_map(|(key, projection)| {
                let start = *start.get(&key).unwrap_or(&self.initial);
                let refutation = match register::decide(start, &projection.accesses) {
                    Some(Decision::Refuted(refutation)) => refutation,
                    Some(Decision::Order(_)) => return None,
                    None => pairs::refute(start, &projection.accesses)?,
                };
                Some(refutation.renumber(&projection.transactions))
            })
    }

    fn bytes(&self, state: &Self::State) -> usize {
        tree_bytes::<(i64, Value)>(state.len())
    }
}

/// The history of one register.
#[derive(Default)]
struct Projection {
    accesses: Vec<register::Access>,
    /// The number of each access's transaction.
    transactions: Vec<usize>,
}

/// Keeps the value that each transaction found in a register, and the value that it left there. They stay separate
/// accesses, so that a refutation still holds once a counterexample has erased the reads of other transactions.
fn project(operations: &[&Operation<Vec<Access>>]) -> BTreeMap<i64, Projection> {
    let mut projections: BTreeMap<i64, Projection> = BTreeMap::new();
    for (number, operation) in operations.iter().enumerate() {
        let mut effects = Vec::new();
        let mut written = BTreeMap::new();
        for access in &operation.op {
            if access.is_write {
                written.insert(access.key, Effect::Write(access.value));
            } else if operation.ret.is_some() && !written.contains_key(&access.key) {
                effects.push((access.key, Effect::Read(access.value)));
            }
        }
        effects.extend(written);
        for (key, effect) in effects {
            let projection = projections.entry(key).or_default();
            projection.accesses.push(register::Access {
                effect,
                call: operation.call,
                ret: operation.ret,
            });
            projection.transactions.push(number);
        }
    }
    projections
}
