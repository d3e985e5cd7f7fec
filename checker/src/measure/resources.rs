//! Measures the resources that members hold once they have settled after traffic, and the growth since its start.
//! Also measures what they hold for unhelpful clients during a step.
//!
//! A `held_*` value is the growth of `open_files`, `goroutines` or `watchers` until just before those clients leave.
//! `open_files` and `memory` come from `/proc`, the counts of files from the data directory, and the rest from HTTP;
//! `db_size` can also come from Status. A store without HTTP endpoints lacks only the values from HTTP. `wal_files`
//! and `snapshot_files` need a `*.wal` file. A restart resets a member's counters.

use std::collections::BTreeMap;

use crate::history::{ObservationRecord, Phase, ResourceSample};
use crate::run::Run;

use crate::measure::catalog::GROWTH;
use crate::measure::limits::Limit;
use crate::measure::readings::Readings;
use crate::measure::windows::{Interval, Window, Windows};

/// The HTTP paths whose status code is recorded after traffic. A GET on a `/v3` path shows whether the gRPC gateway
/// routes it.
pub const HTTP_PATHS: [&str; 15] = [
    "/version",
    "/livez",
    "/livez/serializable_read",
    "/health?serializable=true",
    "/debug/vars",
    "/debug/pprof/",
    "/v3/kv/range",
    "/v3/lease/grant",
    "/v3/lock/lock",
    "/v3/election/campaign",
    "/readyz/data_corruption",
    "/readyz/serializable_read",
    "/readyz/linearizable_read",
    "/readyz",
    "/health",
];

const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
const WATCH_STREAMS: &str = "etcd_debugging_mvcc_watch_stream_total";

/// Resources that are read from `/metrics`, with their families.
const FROM_METRICS: [(&str, &str); 4] = [
    ("watchers", WATCHERS),
    ("watch_streams", WATCH_STREAMS),
    ("goroutines", "go_goroutines"),
    ("db_size_in_use", "etcd_mvcc_db_total_size_in_use_in_bytes"),
];

/// The measurements of a resource's growth during a step, with that resource.
const HELD: [(&str, &str); 3] = [
    ("held_connections", "open_files"),
    ("held_goroutines", "goroutines"),
    ("held_watchers", "watchers"),
];

/// Whether a member's metrics show that it has closed the watches of the clients that disconnected.
pub fn is_settled(sample: &ResourceSample) -> bool {
    let is_zero = |family: &&str| {
        sample
            .metrics
            .get(*family)
            .is_none_or(|count| *count == 0.0)
    };
    [WATCHERS, WATCH_STREAMS].iter().all(is_zero)
}

/// Whether a resource is read from this family of `/metrics`.
pub fn is_resource_family(family: &str) -> bool {
    FROM_METRICS.iter().any(|(_, source)| *source == family)
}

/// The name of a metric among a run's stale anchors.
pub fn metric_anchor(family: &str) -> String {
    format!("the metric {family}")
}

impl Limit {
    /// The family of `/metrics` from which the limited resource is read, if any.
    pub fn metric(&self) -> Option<&'static str> {
        let resource = self.measure.as_deref()?.trim_end_matches(GROWTH);
        let (_, family) = FROM_METRICS.iter().find(|(name, _)| *name == resource)?;
        Some(family)
    }
}

fn all_samples<'a>(run: &Run<'a>) -> impl Iterator<Item = &'a ResourceSample> {
    let records = run.recorded.observations.list.iter();
    records.filter_map(|record| match record {
        ObservationRecord::Resources(sample) => Some(sample),
        _ => None,
    })
}

/// The samples from before traffic and at rest.
pub(crate) fn samples<'a>(run: &Run<'a>) -> Vec<&'a ResourceSample> {
    let start = run.phase_at(Phase::Traffic).unwrap_or(u64::MAX);
    all_samples(run)
        .filter(|sample| sample.at_rest || sample.at <= start)
        .collect()
}

/// Compares the samples from the start and the end of each `unhelpful_clients` step.
pub(crate) fn read_held(run: &Run<'_>, windows: &Windows<'_>, readings: &mut Readings) {
    let samples = Vec::from_iter(all_samples(run));
    for window in &windows.steps {
        let (Some((_, "unhelpful_clients")), Some(done)) = (window.step, window.done) else {
            continue;
        };
        let step = Interval::new(window.interval.from, done);
        for member in window.targets {
            let own = samples
                .iter()
                .filter(|sample| sample.member == *member && step.contains(sample.at));
            let mut resources = own.map(|sample| resources_of(sample));
            let Some((before, after)) = resources.next().zip(resources.next_back()) else {
                continue;
            };
            for (name, resource) in HELD {
                if let Some((before, after)) = before.get(resource).zip(after.get(resource)) {
                    readings.add(name, window, Some(member), (after - before).max(0.0));
                }
            }
        }
    }
}

/// A member's sample from before traffic.
pub(crate) fn at_start<'a>(
    samples: &[&'a ResourceSample],
    member: &str,
) -> Option<&'a ResourceSample> {
    let mut samples = samples.iter().copied();
    samples.find(|sample| !sample.at_rest && sample.member == member)
}

pub(crate) fn read(samples: &[&ResourceSample], readings: &mut Readings) {
    for rest in samples.iter().filter(|sample| sample.at_rest) {
        let window = Window {
            interval: Interval::new(rest.at, rest.at),
            ..Window::default()
        };
        let mut add = |name: &str, value| {
            readings.add(name, &window, Some(&rest.member), value);
        };
        let start = at_start(samples, &rest.member).map(resources_of);
        for (name, value) in resources_of(rest) {
            add(name, value);
            if let Some(before) = start.as_ref().and_then(|start| start.get(name)) {
                add(&format!("{name}{GROWTH}"), value - before);
            }
        }
        for (path, status) in rest.http.iter().filter(|(path, _)| !path.is_empty()) {
            add(&format!("http_status:{path}"), f64::from(*status));
        }
        for (family, value) in rest.metrics.iter().filter(|(family, _)| !family.is_empty()) {
            add(&format!("metric:{family}"), *value);
            add(&format!("metric_family:{family}"), 1.0);
        }
    }
}

fn resources_of(sample: &ResourceSample) -> BTreeMap<&'static str, f64> {
    let files = sample.files.as_ref();
    // Without a WAL in etcd's layout, a count of 0 would only mean that the store names its files differently.
    let etcd_files = files.filter(|files| files.contains_key("wal"));
    let count = |extension| etcd_files.map(|files| files.get(extension).copied().unwrap_or(0));
    let all_files = files.map(|files| files.values().copied().fold(0, u64::saturating_add));
    let counted = [
        ("open_files", sample.open_files),
        ("memory", sample.memory),
        ("db_size", sample.db_size),
        ("wal_files", count("wal")),
        ("snapshot_files", count("snap")),
        ("data_files", all_files),
    ];
    let counted = counted.map(|(name, value)| (name, value.map(|value| value as f64)));
    let reported = FROM_METRICS.map(|(name, family)| (name, sample.metrics.get(family).copied()));
    let all = counted.into_iter().chain(reported);
    all.filter_map(|(name, value)| Some((name, value?)))
        .collect()
}
