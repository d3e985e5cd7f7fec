//! The state with which the lease check continues in the next segment of a long run.

use serde::{Deserialize, Serialize};

use super::by_key::LeasedKeys;
use super::checkpoints::Checkpoints;
use super::expiry::ExpiryClock;
use crate::state::leases::KeptLeases;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedLeases {
    pub kept: KeptLeases,
    pub(super) clock: ExpiryClock,
    pub(super) expiries: ExpiryCounts,
    pub(super) by_key: LeasedKeys,
    #[serde(default)]
    pub(super) checkpoints: Checkpoints,
    /// Since when no write has timed out, if checkpoints are judged.
    pub(super) quiet_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ExpiryCounts {
    pub expired: usize,
    /// The leases that outlived their TTL, which elections or outages may explain.
    pub excused: usize,
}
