//! Identifies an operation across the history and the observations.

use std::fmt;

/// Identifies an operation by its file and its ID in that file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum OperationId {
    /// A client's request, by its ID in `history.jsonl`.
    History(u64),
    /// One of the harness's own requests, by its ID in `observations.jsonl`.
    Observation(u64),
}

impl OperationId {
    /// The operation's ID within its file.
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
