//! Measures the availability and resource use of a recorded run, and checks a scenario's limits.
//!
//! Everything here is a pure function of the records, so `gauntlet check` can repeat it. docs/measurements.md defines
//! each measurement.

mod calls;
mod catalog;
mod exits;
mod health;
mod leadership;
mod leases;
pub mod limits;
mod machine;
mod measurement;
mod pauses;
mod prometheus;
mod readings;
mod resources;
mod segments;
mod selector;
#[cfg(test)]
mod tests;
mod timeline;
mod totals;
mod traffic;
mod windows;

pub use catalog::{GROWTH, describe, names};
pub use health::HEALTH_PATHS;
pub use measurement::{Measurement, Measurements, Tolerance, Unit, Worse};
pub use prometheus::{MetricSample, metric_samples, parse_metrics};
pub use resources::{HTTP_PATHS, is_resource_family, is_settled, metric_anchor};
pub use segments::{MemberUsage, SegmentSummary, segment_number, segment_start};
pub use selector::{MetricSelector, NoSample};
pub use timeline::{Bucket, Latency, Timeline};
pub use totals::Totals;
pub use windows::is_wait;

use crate::run::Run;

use crate::measure::machine::MachineDelays;
use crate::measure::readings::{Reading, Readings};
use crate::measure::windows::Windows;

/// The maximum number of steps whose measurements are listed, since a long run has thousands. Limits apply to all
/// steps.
const LISTED_STEPS_MAX: usize = 200;

/// Computes all measurements that the records allow. In a long run, `earlier` has the totals of the segments before `run`,
/// and only this segment's steps are listed.
pub fn measure(run: &Run<'_>, earlier: &Totals) -> Measurements {
    let mut windows = Windows::of(run);
    windows.steps.truncate(LISTED_STEPS_MAX);
    let delays = MachineDelays::of(run);
    let readings = read_all(run, &windows, &delays, earlier);
    let (stalled, samples) = delays.count_stalls(earlier.stalls);
    Measurements {
        list: Vec::from_iter(readings.into_iter().map(|reading| reading.measurement)),
        starved: stalled > samples / 2,
    }
}

fn read_all(
    run: &Run<'_>,
    windows: &Windows<'_>,
    delays: &MachineDelays,
    earlier: &Totals,
) -> Vec<Reading> {
    let mut readings = Readings::new(segment_number(run).is_some());
    traffic::read(run, windows, delays, &mut readings);
    leadership::read(run, earlier.leadership, windows, delays, &mut readings);
    exits::read(run, windows, delays, &mut readings);
    leases::read(run, windows, delays, &mut readings);
    health::read(run, windows, &mut readings);
    resources::read_held(run, windows, &mut readings);
    resources::read(&resources::samples(run), &mut readings);
    readings.into_list_after(&earlier.traffic)
}

/// Converts nanoseconds to seconds.
fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}
