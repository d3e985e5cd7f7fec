//! The records that join the segments of a long run.

use serde::{Deserialize, Serialize};

use super::KeyValue;

/// The end of a sealed segment. The run goes on in the next one.
///
/// From `since` until the segment's last record, clients and steps send no writes. Watches stay open, leases expire,
/// and a write that timed out earlier may take effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Boundary {
    pub since: u64,
    pub at: u64,
    /// The revision at which all keys were read with [`Purpose::Boundary`](super::Purpose::Boundary), and at which the
    /// members were compared. `None` if no member served that read, so that the run cannot go on.
    pub revision: Option<i64>,
    /// Whether no fault was active. Only then were liveness and auth probed, and must every member respond.
    pub healed: bool,
}

/// The store's data at the start of a segment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StartState {
    /// When the previous segment ended.
    pub at: u64,
    pub revision: i64,
    pub keys: Vec<KeyValue>,
}
