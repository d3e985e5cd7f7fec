//! Decides whether a difference makes the new build worse, and how serious it is.

use measure::{Measurement, Worse};
use reports::suite::comparison::{DifferenceKind, Effect};

use crate::observation::METRIC_FAMILY;

/// Metrics that etcd may rename or remove without notice.
const UNSTABLE_METRICS: [&str; 3] = ["etcd_debugging_", "go_", "promhttp_"];
/// Parts of the names of metrics that count a member's internal work, which a harmless change may alter.
const WORK_METRICS: [&str; 7] = [
    "etcd_disk_",
    "etcd_snap_",
    "_bytes_total",
    "_in_bytes",
    "_seconds",
    "_proposals_",
    "process_",
];

/// How serious a regression is, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// A metric or a log line differs. That may be a side effect of something worse, so the search goes on.
    Telemetry,
    Measured,
    Behaviour,
    Violation,
}

impl Severity {
    pub(crate) fn of(id: &str, kind: DifferenceKind) -> Self {
        match kind {
            DifferenceKind::Violation => Self::Violation,
            _ if metric(id).is_some() => Self::Telemetry,
            DifferenceKind::Log => Self::Telemetry,
            DifferenceKind::Measurement => Self::Measured,
            DifferenceKind::Response | DifferenceKind::Endpoint | DifferenceKind::Failure => {
                Self::Behaviour
            }
        }
    }
}

/// The metric that a difference is about, without its labels.
pub(crate) fn metric(id: &str) -> Option<&str> {
    let name = id
        .strip_prefix(METRIC_FAMILY)
        .or(id.strip_prefix("measurement:metric:"))?;
    name.split('{').next()
}

fn is_stable(metric: &str) -> bool {
    !UNSTABLE_METRICS
        .iter()
        .any(|prefix| metric.starts_with(prefix))
}

fn has_defined_value(metric: &str) -> bool {
    is_stable(metric) && !WORK_METRICS.iter().any(|part| metric.contains(part))
}

fn worse_if(is_worse: bool, otherwise: Effect) -> Effect {
    if is_worse { Effect::Worse } else { otherwise }
}

/// The effect of a different number: a measurement, or how often an event occurred.
pub(crate) fn effect_of_number(
    id: &str,
    measurement: Option<&Measurement>,
    [new, base]: [f64; 2],
) -> Effect {
    let Some(measurement) = measurement else {
        return match metric(id) {
            Some(name) => worse_if(new < base && is_stable(name), Effect::Changed),
            None => worse_if(new > base, Effect::Better),
        };
    };
    let name = measurement.name.as_str();
    match (metric(id), measurement.worse) {
        _ if new < 0.0 && base >= 0.0 && !name.ends_with(measure::GROWTH) => Effect::Worse,
        // Under traffic, a metric is certainly wrong only if it no longer counts.
        (Some(metric), _) => worse_if(new == 0.0 && has_defined_value(metric), Effect::Changed),
        _ if name.starts_with("http_status:") => {
            worse_if(!(200.0..300.0).contains(&new), Effect::Better)
        }
        _ if name.starts_with("snapshot_files") => worse_if(new > base, Effect::Changed),
        (None, Worse::Different) => Effect::Worse,
        (None, Worse::Lower) => worse_if(new < base, Effect::Better),
        (None, Worse::Higher) => worse_if(new > base, Effect::Better),
    }
}

/// The effect of a different surveyed value. `None` means that a build lacks the value.
pub(crate) fn effect_of_fact(id: &str, [new, base]: [Option<&str>; 2]) -> Effect {
    match (metric(id), new, base) {
        (Some(_), _, None) => Effect::Changed,
        (Some(name), None, _) => worse_if(
            is_stable(name) && (has_defined_value(name) || !id.contains('{')),
            Effect::Changed,
        ),
        (Some(name), Some(new), _) => worse_if(
            has_defined_value(name) || new.starts_with('-'),
            Effect::Changed,
        ),
        _ if id.starts_with("file:") => worse_if(
            new.is_some() && base.is_some() && id.ends_with(":mode"),
            Effect::Changed,
        ),
        (_, _, Some(base)) if id.starts_with("endpoint:") && base.starts_with("404") => {
            Effect::Better
        }
        _ => Effect::Worse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_clients_or_operators_rely_on_is_worse() {
        use Effect::{Changed, Worse};
        for (id, new, base, effect) in [
            (
                "endpoint:/metrics:etcd_server_has_leader",
                None,
                Some("1"),
                Worse,
            ),
            (
                "endpoint:/metrics:etcd_server_has_leader",
                Some("0"),
                Some("1"),
                Worse,
            ),
            (
                "endpoint:/metrics:etcd_server_new",
                Some("0"),
                None,
                Changed,
            ),
            (
                "endpoint:/metrics:etcd_debugging_keys",
                None,
                Some("1"),
                Changed,
            ),
            (
                "endpoint:/metrics:etcd_debugging_keys",
                Some("-1"),
                Some("0"),
                Worse,
            ),
            (
                "endpoint:/metrics:etcd_disk_commits",
                Some("2"),
                Some("3"),
                Changed,
            ),
            ("file:member/snap/db:mode", Some("644"), Some("600"), Worse),
            ("file:member/snap/*.snap:mode", None, Some("600"), Changed),
            (
                "response:KV/Put:error",
                None,
                Some("permission denied"),
                Worse,
            ),
        ] {
            assert_eq!(effect_of_fact(id, [new, base]), effect, "{id}");
        }
    }
}
