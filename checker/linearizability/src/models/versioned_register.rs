use super::{CasRegisterOp, Value, as_register};
use crate::methods::register::Effect;
use crate::methods::{Refutation, pairs};
use crate::{Model, Operation};

/// A register with compare-and-set that starts empty at version 0. Each write increments the version.
#[derive(Clone, Copy, Debug, Default)]
pub struct VersionedRegister;

/// An operation on a [`VersionedRegister`], with the version that it read or created, if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VersionedOp {
    /// A read and its result. A read with a version but no value matches any value.
    Read(Option<i64>, Value),
    Write(Option<i64>, Value),
    /// Writes `to` if the register holds `from`.
    Cas {
        version: Option<i64>,
        from: Value,
        to: Value,
        done: Option<bool>,
    },
}

use VersionedOp::{Cas, Read, Write};

impl VersionedOp {
    /// Splits the operation into its version and the equivalent unversioned operation.
    #[doc(hidden)]
    pub fn parts(self) -> (Option<i64>, CasRegisterOp) {
        match self {
            Read(version, seen) => (version, CasRegisterOp::Read(seen)),
            Write(version, value) => (version, CasRegisterOp::Write(value)),
            Cas {
                version,
                from,
                to,
                done,
            } => (version, CasRegisterOp::Cas { from, to, done }),
        }
    }
}

impl Model for VersionedRegister {
    type State = (i64, Value);
    type Op = VersionedOp;

    fn initial(&self) -> (i64, Value) {
        (0, None)
    }

    fn step(&self, state: &(i64, Value), op: &VersionedOp) -> Option<(i64, Value)> {
        let (version, value) = *state;
        let next = version + 1;
        match *op {
            Read(Some(seen), None) => (seen == version).then_some(*state),
            Read(at, seen) => {
                (at.is_none_or(|at| at == version) && seen == value).then_some(*state)
            }
            Write(made, written) => made
                .is_none_or(|made| made == next)
                .then_some((next, written)),
            Cas {
                version: made,
                from,
                to,
                done,
            } => match (from == value, done) {
                (true, Some(false)) | (false, Some(true)) => None,
                (true, _) => made.is_none_or(|made| made == next).then_some((next, to)),
                (false, _) => Some(*state),
            },
        }
    }

    fn is_read_only(&self, op: &VersionedOp) -> bool {
        let failed = matches!(op, Cas { done, .. } if *done == Some(false));
        failed || matches!(op, Read(..))
    }

    fn forget(&self, op: &VersionedOp) -> VersionedOp {
        match *op {
            Write(_, value) => Write(None, value),
            Cas { from, to, .. } => Cas {
                version: None,
                from,
                to,
                done: None,
            },
            read @ Read(..) => read,
        }
    }

    /// Versions only grow, so an operation on an older version can never become legal.
    fn dead(&self, (version, _): &(i64, Value), op: &VersionedOp) -> bool {
        match *op {
            Read(Some(seen), _) => seen < *version,
            Write(Some(made), _)
            | Cas {
                version: Some(made),
                done: Some(true),
                ..
            } => made <= *version,
            _ => false,
        }
    }

    fn refute(
        &self,
        start: &Self::State,
        operations: &[&Operation<Self::Op>],
    ) -> Option<Refutation> {
        let accesses = as_register(operations, |op, has_returned| match op {
            // The rule ignores this effect, as it must ignore a read that matches any value.
            Read(Some(_), None) => Some(Effect::Exclude(None)),
            _ => op.parts().1.effect(has_returned),
        })?;
        pairs::refute(start.1, &accesses)
    }

    fn refusal(&self, (version, value): &(i64, Value), op: &VersionedOp) -> String {
        format!("{op:?}, but the register holds {value:?}, version {version}")
    }
}
