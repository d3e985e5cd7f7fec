//! The tracer's protocol: commands and events.

use serde::{Deserialize, Serialize};

use super::{Arm, ArmId, Event};

/// The first argument of a tracer.
pub(super) const MARK: &str = "__trace";

/// The start of a tracer's argument: it clears away what another left when it
/// was killed, and ends. What follows are the bytes to put back.
pub(super) const CLEAR: &str = "--clear=";

/// An argument of a process for [`probe_code`](super::probe_code) to trace.
pub(super) const TARGET: &str = "--target";

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum What {
    Arm(ArmId, Arm),
    Disarm(ArmId),
    Release(ArmId),
}

/// The answer to an order.
pub(super) type Done = Result<(), Refusal>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Notice {
    Event(Event),
    /// Every `int3` in memory now, with the byte under it.
    Planted(Planted),
}

/// Addresses, and the bytes that belong there.
pub(super) type Planted = Vec<(u64, u8)>;

/// A [`TraceError`](super::TraceError) on its way.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Refusal {
    Ended,
    Bad(String),
    Kernel(String),
}
