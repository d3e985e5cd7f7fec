//! Changes of a member's wall clock.

use serde::{Deserialize, Serialize};

use super::{Action, Target};
use crate::draw::{LONGEST_TIME, MS, SECOND};
use crate::fields::Fields;
use crate::plan::Plan;

const STROBE_PERIOD_MIN: u64 = 5 * MS;
const STROBE_TIME_MAX: u64 = 60 * SECOND;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Clock {
    pub target: Target,
    /// The difference from the machine's clock.
    pub offset_ms: i64,
    /// If not 0, the clock alternates between this offset and its previous one at this interval, and ends with the previous one.
    #[serde(default)]
    pub strobe_ms: u64,
    /// How long it alternates.
    #[serde(default)]
    pub for_ms: u64,
}

impl Clock {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        let by = f.millis(
            "by",
            0..=LONGEST_TIME,
            "the offset from the machine's clock, such as \"1 h\"",
        );
        let sign = f.pick("direction", "direction", &[("forward", 1), ("back", -1)]);
        let strobe_ms = f.millis("strobe", STROBE_PERIOD_MIN..=STROBE_TIME_MAX, 0);
        let for_ms = if strobe_ms > 0 {
            f.millis("for", MS..=STROBE_TIME_MAX, 2 * SECOND)
        } else {
            f.warn_ignored(
                "for",
                "it applies only with `strobe`; an offset lasts until `heal`",
            );
            0
        };
        Self {
            target,
            offset_ms: sign * by.cast_signed(),
            strobe_ms,
            for_ms,
        }
    }

    /// Checks the values of a plan file.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.offset_ms.unsigned_abs() > LONGEST_TIME / MS {
            return Err("a clock can be shifted by at most 50 years".into());
        }
        let is_strobe_allowed = self.strobe_ms >= STROBE_PERIOD_MIN / MS
            && self.strobe_ms.max(self.for_ms) <= STROBE_TIME_MAX / MS;
        if self.strobe_ms > 0 && !is_strobe_allowed {
            return Err("a clock can strobe at most every 5 ms, for up to 60 s".into());
        }
        Ok(())
    }

    /// Describes the change, such as `-1h` or `strobing to +200ms`.
    pub fn describe(&self) -> String {
        let offset = checker::history::words::clock_offset(self.offset_ms);
        if self.strobe_ms > 0 {
            format!("strobing to {offset}")
        } else {
            offset
        }
    }
}

impl Plan {
    pub fn shifts_clocks(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.action, Action::Clock(_)))
    }
}
