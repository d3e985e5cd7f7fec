//! Decides when a segment ends, and how many are kept.

use std::time::Duration;

use crate::system::size::parse_size;
use crate::system::usage::usage;

const SIZE_VARIABLE: &str = "GAUNTLET_SEGMENT_SIZE";
const BUDGET_VARIABLE: &str = "GAUNTLET_SEGMENT_BUDGET";

const DEFAULT_SIZE: u64 = 32 << 20;
const DEFAULT_BUDGET: u64 = 256 << 20;

/// A segment is full at this age, so that a violation is noticed soon even if there is little traffic.
const AGE_MAX: Duration = Duration::from_secs(60);

/// With the default size, no segment ends this early in a run, so that short scenarios are never interrupted.
const SHORT_RUN: Duration = Duration::from_secs(20);

/// On large data a boundary takes long. A segment is not full by its age until it has lasted this many boundaries.
const BOUNDARIES_PER_SEGMENT: u32 = 4;

/// The point in the plan's steps at which a segment may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// No fault is active, or all may be healed because a round has ended.
    Calm,
    /// Faults may be active, and the next step is not due yet.
    Waiting,
    /// Faults may be active, and a boundary would delay the next step.
    BetweenSteps,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OpenSegment {
    /// The size of its uncompressed records.
    pub bytes: u64,
    pub age: Duration,
    /// How long the previous boundary took; `None` in the first segment.
    pub boundary_time: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The size of a full segment, if the user chose one.
    size: Option<u64>,
    /// The disk space for the records of sealed segments.
    pub budget: u64,
}

impl Policy {
    /// Fails with a usage error if a variable is not a size.
    pub(crate) fn from_environment() -> anyhow::Result<Self> {
        let size = |name: &str| {
            let text = std::env::var_os(name).filter(|text| !text.is_empty());
            let size = text.map(|text| parse_size(&text.to_string_lossy()));
            size.transpose()
                .map_err(|why| usage(format!("{name}: {why}")))
        };
        Ok(Self {
            size: size(SIZE_VARIABLE)?,
            budget: size(BUDGET_VARIABLE)?.unwrap_or(DEFAULT_BUDGET),
        })
    }

    /// A full segment ends at the next calm moment. If it has grown by half again before one comes, it ends among the
    /// faults.
    pub(super) fn is_due(&self, open: OpenSegment, moment: Moment) -> bool {
        if self.size.is_none() && open.boundary_time.is_none() && open.age < SHORT_RUN {
            return false;
        }
        let size = self.size.unwrap_or(DEFAULT_SIZE);
        let age = AGE_MAX.max(open.boundary_time.unwrap_or_default() * BOUNDARIES_PER_SEGMENT);
        let (size, halves) = match moment {
            Moment::Calm => (size, 2),
            Moment::Waiting => (size, 3),
            Moment::BetweenSteps => (size.max(DEFAULT_SIZE), 3),
        };
        open.bytes >= (size / 2).saturating_mul(halves.into()) || open.age >= age / 2 * halves
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a segment is due when calm, while waiting and between steps.
    fn due(size: Option<u64>, mib: u64, age: u64, boundary_time: Option<u64>) -> [bool; 3] {
        let open = OpenSegment {
            bytes: mib << 20,
            age: Duration::from_secs(age),
            boundary_time: boundary_time.map(Duration::from_secs),
        };
        [Moment::Calm, Moment::Waiting, Moment::BetweenSteps]
            .map(|moment| Policy { size, budget: 0 }.is_due(open, moment))
    }

    #[test]
    fn full_segments_wait_for_a_calm_moment_but_not_forever() {
        assert_eq!(due(None, 31, 59, None), [false; 3]);
        assert_eq!(due(None, 32, 5, Some(0)), [true, false, false]);
        assert_eq!(due(None, 0, 60, None), [true, false, false]);
        assert_eq!(due(None, 48, 5, Some(0)), [true; 3]);
        assert_eq!(due(None, 0, 90, None), [true; 3]);
    }

    #[test]
    fn short_runs_and_the_timing_of_steps_are_not_disturbed() {
        assert_eq!(due(None, 100, 19, None), [false; 3]);
        assert_eq!(due(Some(1024), 1, 1, None), [true, true, false]);
    }

    #[test]
    fn slow_boundaries_are_rarer() {
        assert_eq!(due(None, 1, 119, Some(30)), [false; 3]);
        assert_eq!(due(None, 1, 120, Some(30)), [true, false, false]);
    }
}
