//! Observations of a run whose requests are generated from the API's descriptors.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The store did not respond in time, although no fault was active and no member was starved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    pub at: u64,
    #[serde(flatten)]
    pub cause: StallCause,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StallCause {
    /// A request timed out, and so did its repetition, although all members served a read in between.
    Request(StalledRequest),
    /// A request timed out, and a member then served no read.
    AfterRequest(StalledRequest),
    /// This member served no read after a fault was healed.
    Recovery(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledRequest {
    /// The gRPC method, such as `KV/Put`.
    pub call: String,
    /// Whether a membership change had been proposed earlier. The history may end before that change.
    pub follows_membership_change: bool,
}

/// The state that a member served after the last request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServedState {
    pub at: u64,
    pub member: String,
    /// Whether no write was in flight, and no lease could expire, from the first such read to the end of this one.
    pub keys_are_stable: bool,
    /// Each part of the state, with the stable fields of its response.
    pub parts: Value,
}

/// How many cases of one kind the requests covered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoveredCases {
    /// The kind, in the plural.
    pub what: String,
    /// The cases whose requests all got a response.
    pub covered: u64,
    /// This includes the cases that the store lacks a feature for, or that would trigger a known bug.
    pub all: u64,
}
