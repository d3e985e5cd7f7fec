use super::as_register;
use crate::methods::register::Effect;
use crate::methods::{Anomaly, Refutation, pairs};
use crate::{Model, Operation};

/// A mutex that starts free and does not track its owner.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutex;

/// An operation on a [`Mutex`] that succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MutexOp {
    Acquire,
    Release,
}

impl Model for Mutex {
    type State = bool;
    type Op = MutexOp;

    fn initial(&self) -> bool {
        false
    }

    fn step(&self, held: &bool, op: &MutexOp) -> Option<bool> {
        match op {
            MutexOp::Acquire => (!held).then_some(true),
            MutexOp::Release => held.then_some(false),
        }
    }

    fn refute(
        &self,
        start: &Self::State,
        operations: &[&Operation<Self::Op>],
    ) -> Option<Refutation> {
        let value = |is_held: bool| Some(i64::from(is_held));
        let accesses = as_register(operations, |op, _| {
            let acquires = *op == MutexOp::Acquire;
            Some(Effect::Replace {
                from: value(!acquires),
                to: value(acquires),
            })
        })?;
        let mut refutation = pairs::refute(value(*start), &accesses)?;
        refutation.anomaly = match operations[*refutation.cited.last()?].op {
            MutexOp::Acquire => Anomaly::AcquiredTwice,
            MutexOp::Release => Anomaly::ReleasedTwice,
        };
        Some(refutation)
    }

    fn refusal(&self, held: &bool, op: &MutexOp) -> String {
        let state = if *held { "held" } else { "free" };
        format!("{op:?}, but the mutex is {state}")
    }
}
