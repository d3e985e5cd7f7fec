//! The tracer's protocol: requests and events.

use serde::{Deserialize, Serialize};

use super::{Arm, ArmId, Delays, Event};

pub(super) const SUBCOMMAND: &str = "__trace";

/// The most addresses in one request or argument.
pub(super) const ADDRESSES_AT_ONCE: usize = 1_900;

/// The prefix of the arguments that make a tracer remove a killed tracer's breakpoints and exit. Some of the bytes to
/// restore follow it in each.
pub(super) const CLEAR: &str = "--clear=";

/// The argument that starts a child process for [`probe_code`](super::probe_code) to trace.
pub(super) const TARGET: &str = "--target";

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TracerRequest {
    Arm(ArmId, Arm),
    /// Addresses for a later `Delay`. There may be more than one request can hold.
    Sites(ArmId, Vec<u64>),
    Delay(ArmId, Delays),
    Disarm(ArmId),
    Release(ArmId),
    Record(crate::recording::Options),
}

pub(super) type TracerResponse = Result<(), Rejection>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Notice {
    Event(Event),
    Breakpoints(OriginalBytes),
}

/// The address and original byte of each breakpoint.
pub(super) type OriginalBytes = Vec<(u64, u8)>;

/// The serializable form of a [`TraceError`](super::TraceError).
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Rejection {
    Ended,
    Bad(String),
    Kernel(String),
}
