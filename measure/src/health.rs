//! Measures what the health endpoints said during traffic.

use std::collections::BTreeMap;

use checker::history::{HealthProbe, ObservationRecord};
use checker::run::Run;

use crate::readings::Readings;
use crate::windows::Windows;

/// The endpoints that are polled during traffic, each with the name of its measurement.
pub const HEALTH_PATHS: [(&str, &str); 3] = [
    ("/health", "health_ok"),
    ("/readyz", "readyz_ok"),
    ("/livez", "livez_ok"),
];

pub(crate) fn read(run: &Run<'_>, windows: &Windows<'_>, readings: &mut Readings) {
    let mut series: BTreeMap<_, Vec<&HealthProbe>> = BTreeMap::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Health(probe) = record
            && let Some((_, name)) = HEALTH_PATHS.iter().find(|(path, _)| *path == probe.path)
        {
            let key = (*name, probe.member.as_str());
            series.entry(key).or_default().push(probe);
        }
    }
    for ((name, member), mut probes) in series {
        probes.sort_by_key(|probe| probe.at);
        for window in windows.all() {
            // Only a probe that was sent after the step took effect says something about that effect.
            let from = window.done.unwrap_or(window.interval.from);
            let later = &probes[probes.partition_point(|probe| probe.at < from)..];
            let within = later
                .iter()
                .take_while(|probe| probe.until <= window.interval.until);
            let count = within.clone().count();
            let ok = within.filter(|probe| probe.status == Some(200)).count();
            if count > 0 {
                readings.add(name, window, Some(member), ok as f64 / count as f64);
            }
        }
    }
}
