//! Measures what the health endpoints said during traffic.
//!
//! Endpoints are probed once per second, or twice if a limit names them, with a timeout of 2 s. Faults are healed only
//! after a limit's last probe. Failures between a planned stop and the next response do not count. A probe reads from
//! the store, so none is sent while clients are paused, and with `arm` or `gofail` only those that limits name.

use std::collections::BTreeMap;

use crate::history::{FaultAction, HealthProbe, How, ObservationRecord, ProcessEventKind};
use crate::run::Run;

use crate::measure::readings::Readings;
use crate::measure::windows::{Interval, Windows};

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
        // From a planned stop until the next process responds, a missing response says nothing about the store.
        let (stops, mut last_response) = (planned_stops(run, member), 0);
        probes.retain(|probe| {
            if probe.status.is_some() {
                last_response = probe.at;
                return true;
            }
            let explains =
                |stop: &Interval| stop.from <= probe.until && stop.until >= last_response;
            !stops.iter().any(explains)
        });
        for window in windows.all() {
            let action = window
                .step
                .and_then(|(_, name)| FaultAction::from_name(name));
            let is_switch = action.is_some_and(|action| action.traits().switches_state());
            let from = window
                .done
                .filter(|_| is_switch)
                .unwrap_or(window.interval.from);
            let period = Interval::new(from, window.interval.until);
            let later = &probes[probes.partition_point(|probe| probe.until < from)..];
            let overlapping = later.iter().take_while(|probe| probe.at <= period.until);
            let within = overlapping.filter(|probe| is_about(probe, period));
            let count = within.clone().count();
            let ok = within.filter(|probe| probe.status == Some(200)).count();
            if count > 0 {
                readings.add_ratio(name, window, Some(member), (ok as f64, count as f64));
            }
        }
    }
}

/// Whether a probe says something about a period. A response may be from any moment of the wait. A probe without one
/// belongs to the period in which it mostly waited.
fn is_about(probe: &HealthProbe, period: Interval) -> bool {
    match probe.status {
        Some(_) => period.from <= probe.at && probe.until <= period.until,
        None => period.contains(probe.at.midpoint(probe.until)),
    }
}

/// The time from the signal to the exit, for each planned exit of a member.
fn planned_stops(run: &Run<'_>, member: &str) -> Vec<Interval> {
    let records = run.recorded.observations.list.iter();
    let stops = records.filter_map(|record| match record {
        ObservationRecord::Process(exit)
            if exit.member == member && exit.planned && exit.event != ProcessEventKind::Started =>
        {
            let causes = exit.causes.iter();
            let signals = causes.filter(|cause| matches!(cause.how, How::Killed | How::Stopped));
            let signalled = signals.map(|cause| cause.at).max();
            Some(Interval::new(signalled.unwrap_or(exit.at), exit.at))
        }
        _ => None,
    });
    stops.collect()
}
