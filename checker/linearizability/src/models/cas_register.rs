use std::collections::HashSet;

use super::{Value, as_register, unknown_where};
use crate::methods::register::{self, Effect};
use crate::methods::{Decision, Refutation, pairs};
use crate::{Model, Operation};

/// A register with compare-and-set that starts empty: the object of most of Jepsen's tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct CasRegister;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CasRegisterOp {
    Read(Value),
    Write(Value),
    /// Writes `to` if the register holds `from`.
    Cas {
        from: Value,
        to: Value,
        done: Option<bool>,
    },
}

use CasRegisterOp::{Cas, Read, Write};

impl CasRegisterOp {
    /// What the operation did if it took effect. `None` for a compare-and-set that returned without saying.
    pub(super) fn effect(&self, has_returned: bool) -> Option<Effect> {
        Some(match *self {
            Read(value) => Effect::Read(value),
            Write(value) => Effect::Write(value),
            Cas { done: None, .. } if has_returned => return None,
            Cas {
                from,
                done: Some(false),
                ..
            } => Effect::Exclude(from),
            Cas { from, to, .. } => Effect::Replace { from, to },
        })
    }
}

impl Model for CasRegister {
    type State = Value;
    type Op = CasRegisterOp;

    fn initial(&self) -> Value {
        None
    }

    fn step(&self, state: &Value, op: &CasRegisterOp) -> Option<Value> {
        match *op {
            Read(seen) => (seen == *state).then_some(*state),
            Write(value) => Some(value),
            Cas { from, to, done } => match (from == *state, done) {
                (true, Some(false)) | (false, Some(true)) => None,
                (true, _) => Some(to),
                (false, _) => Some(*state),
            },
        }
    }

    fn is_read_only(&self, op: &CasRegisterOp) -> bool {
        matches!(
            op,
            Read(_)
                | Cas {
                    done: Some(false),
                    ..
                }
        )
    }

    fn forget(&self, op: &CasRegisterOp) -> CasRegisterOp {
        match *op {
            Cas { from, to, .. } => Cas {
                from,
                to,
                done: None,
            },
            other => other,
        }
    }

    /// A write is observed by any operation that reads or expects its value. A failed comparison may have
    /// observed any write.
    fn unobserved(&self, operations: &[&Operation<CasRegisterOp>]) -> Vec<usize> {
        let mut seen: HashSet<Value> = HashSet::new();
        for operation in operations {
            match operation.op {
                Cas {
                    done: Some(false), ..
                } => return Vec::new(),
                Read(seen_here) if operation.ret.is_some() => seen.insert(seen_here),
                Cas { from, .. } => seen.insert(from),
                Read(_) | Write(_) => false,
            };
        }
        unknown_where(operations, |op| match op {
            Write(value) | Cas { to: value, .. } => !seen.contains(value),
            Read(_) => false,
        })
    }

    fn decide(&self, start: &Self::State, operations: &[&Operation<Self::Op>]) -> Option<Decision> {
        register::decide(*start, &as_register(operations, CasRegisterOp::effect)?)
    }

    fn refute(
        &self,
        start: &Self::State,
        operations: &[&Operation<Self::Op>],
    ) -> Option<Refutation> {
        pairs::refute(*start, &as_register(operations, CasRegisterOp::effect)?)
    }

    fn refusal(&self, state: &Value, op: &CasRegisterOp) -> String {
        format!("{op:?}, but the register holds {state:?}")
    }
}
