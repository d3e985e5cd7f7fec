//! Several registers that are read and written in transactions.

use std::collections::BTreeMap;

use super::{Value, tree_bytes};
use crate::Model;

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

    fn bytes(&self, state: &Self::State) -> usize {
        tree_bytes::<(i64, Value)>(state.len())
    }
}
