//! Identifies an operation across the history and the observations.

use std::fmt;

/// The record from which an operation comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum OperationId {
    /// Invocation of this number in `history.jsonl`.
    History(u64),
    /// Request of this number in `observations.jsonl`.
    Observation(u64),
}

impl OperationId {
    /// The number in its file.
    pub fn number(self) -> u64 {
        match self {
            Self::History(id) | Self::Observation(id) => id,
        }
    }
}

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History(id) => write!(f, "operation {id}"),
            Self::Observation(id) => write!(f, "observation {id}"),
        }
    }
}
