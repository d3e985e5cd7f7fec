//! The state with which the lease check continues in the next segment of a long run.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::by_key::LeasedKeys;
use super::checkpoints::{self, Checkpoints};
use super::claims::was_rolled_back;
use super::expiry::{Deadlines, ExpiryClock};
use super::judge_expiry;
use crate::checks::findings::Findings;
use crate::history::StartState;
use crate::run::Run;
use crate::state::leases::{KeptLeases, leases};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedLeases {
    pub kept: KeptLeases,
    pub(super) clock: ExpiryClock,
    pub(super) expiries: ExpiryCounts,
    pub(super) by_key: LeasedKeys,
    pub(super) was_rolled_back: bool,
    #[serde(default)]
    pub(super) checkpoints: Checkpoints,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ExpiryCounts {
    pub expired: usize,
    /// The leases that outlived their TTL, which elections or outages may explain.
    pub excused: usize,
}

impl CarriedLeases {
    /// The state with which `run` starts.
    pub(super) fn before<'a>(run: &Run<'a>) -> &'a Self {
        static EMPTY: LazyLock<CarriedLeases> = LazyLock::new(CarriedLeases::default);
        run.carryover().map_or(&*EMPTY, |earlier| &earlier.leases)
    }

    /// The state with which the segment after `run` starts.
    pub(crate) fn after(run: &Run<'_>, start: &StartState) -> Self {
        let kept = KeptLeases::before(run).requests(|_| true);
        let earlier = run.restore(&kept);
        let leases = leases(run, &earlier);
        let is_by_key = run.about.differences.expiry_by_key;
        let deadlines = Deadlines::of(run, if is_by_key { 0 } else { leases.len() });
        Self {
            kept: KeptLeases::after(run, &leases, start),
            expiries: judge_expiry(run, &deadlines, &leases, &mut Findings::default()),
            checkpoints: checkpoints::judge(
                run,
                &Self::before(run).checkpoints,
                &leases,
                &deadlines,
                &mut Vec::new(),
            ),
            clock: deadlines.into_recent(),
            by_key: if is_by_key {
                LeasedKeys::after(run, start)
            } else {
                LeasedKeys::default()
            },
            was_rolled_back: was_rolled_back(run),
        }
    }
}
