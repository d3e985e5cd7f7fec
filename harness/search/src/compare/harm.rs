//! Decides whether a difference makes the new build worse, and how serious it is.
//!
//! These differences are not known to harm anyone. They are labelled "Changed", and fail only with `--strict`:
//!
//! - A metric is added, or counts a different amount of internal work.
//! - An unstable metric differs, unless it becomes negative.
//! - A metric differs after random traffic rather than in a survey, unless it falls to 0.
//! - The database is smaller, there are fewer data files, or only one build has a file.
//! - One build does not follow a rule that was only observed on the known releases.
//! - An error disappears from the log, or a check becomes conclusive.
//! - An HTTP endpoint returns 2xx only on the new build, in a scenario rather than a survey.

use checker::measure::{Measurement, Worse};
use reports::suite::comparison::{DifferenceKind, Effect};

use crate::compare::id::DifferenceId;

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
/// Prefixes of the measurements of stored data. Less of it may be a saving or a loss.
const STORED_DATA: [&str; 4] = ["db_size", "wal_files", "snapshot_files", "data_files"];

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
    pub(crate) fn of(id: &DifferenceId) -> Self {
        match (id, id.kind()) {
            (DifferenceId::Metric { .. } | DifferenceId::MetricValue(_), _)
            | (_, DifferenceKind::Log | DifferenceKind::Behaviour) => Self::Telemetry,
            (_, DifferenceKind::Violation) => Self::Violation,
            (_, DifferenceKind::Measurement) => Self::Measured,
            (_, DifferenceKind::Response | DifferenceKind::Endpoint | DifferenceKind::Failure) => {
                Self::Behaviour
            }
        }
    }
}

/// Whether a run shows by itself that this is a fault. Every other difference is one only if the base build is the
/// specification, which another minor release is not.
pub(crate) fn is_fault_in_any_release(id: &DifferenceId) -> bool {
    matches!(
        id.kind(),
        DifferenceKind::Violation | DifferenceKind::Failure
    )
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
    id: &DifferenceId,
    measurement: Option<&Measurement>,
    [new, base]: [f64; 2],
) -> Effect {
    let is_newly_negative = new < 0.0 && base >= 0.0;
    match id {
        DifferenceId::Metric { name, .. } => {
            worse_if(new < base && is_stable(name), Effect::Changed)
        }
        // Under traffic, a metric is certainly wrong only if it no longer counts.
        DifferenceId::MetricValue(name) => worse_if(
            is_newly_negative || new == 0.0 && has_defined_value(name),
            Effect::Changed,
        ),
        DifferenceId::Behaviour(_) => Effect::Changed,
        // A path that starts to respond may be a repair, or may have lost its protection.
        DifferenceId::Endpoint { .. } => worse_if(!(200.0..300.0).contains(&new), Effect::Changed),
        // An error that is no longer logged may still occur, and an inconclusive check proves no fault of the base.
        DifferenceId::Log(_) | DifferenceId::MissedStep(_) | DifferenceId::CheckFailure(_) => {
            worse_if(new > base, Effect::Changed)
        }
        DifferenceId::Measurement { name, .. } => match measurement.map(|row| row.worse) {
            _ if is_newly_negative && !name.ends_with(checker::measure::GROWTH) => Effect::Worse,
            _ if STORED_DATA.iter().any(|prefix| name.starts_with(prefix)) => {
                worse_if(new > base, Effect::Changed)
            }
            Some(Worse::Lower) => worse_if(new < base, Effect::Better),
            Some(Worse::Higher) => worse_if(new > base, Effect::Better),
            Some(Worse::Different) | None => Effect::Worse,
        },
        DifferenceId::Violation(_) | DifferenceId::RunFailure | DifferenceId::StepFailure(_) => {
            worse_if(new > base, Effect::Better)
        }
        DifferenceId::Response { .. } | DifferenceId::FileMode(_) | DifferenceId::ProcessExit => {
            Effect::Worse
        }
    }
}

/// The effect of a different surveyed value, which is never known to be better. `None` means that a build lacks the
/// value.
pub(crate) fn effect_of_fact(id: &DifferenceId, [new, base]: [Option<&str>; 2]) -> Effect {
    let is_worse = match (id, new, base) {
        (DifferenceId::Metric { .. }, _, None) => false,
        (DifferenceId::Metric { name, labels }, None, _) => {
            is_stable(name) && (has_defined_value(name) || labels.is_empty())
        }
        (DifferenceId::Metric { name, .. }, Some(new), _) => {
            has_defined_value(name) || new.starts_with('-')
        }
        (DifferenceId::FileMode(_), ..) => new.is_some() && base.is_some(),
        _ => true,
    };
    worse_if(is_worse, Effect::Changed)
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
            ("endpoint:/debug/pprof/", Some("200 "), Some("404 "), Worse),
            ("endpoint:/livez", Some("500 "), Some("404 "), Worse),
            ("file:member/snap/db:mode", Some("644"), Some("600"), Worse),
            ("file:member/snap/*.snap:mode", None, Some("600"), Changed),
            (
                "response:KV/Put:error",
                None,
                Some("permission denied"),
                Worse,
            ),
        ] {
            let id = DifferenceId::of_surveyed(id).unwrap();
            assert_eq!(effect_of_fact(&id, [new, base]), effect, "{id}");
        }
    }

    #[test]
    fn a_number_is_better_only_if_it_has_no_harmful_explanation() {
        let measurement = |name: &str| DifferenceId::Measurement {
            name: name.into(),
            action: None,
        };
        let pprof = DifferenceId::of_surveyed("endpoint:/debug/pprof/").unwrap();
        let check = DifferenceId::CheckFailure(checker::verdict::Guarantee::Live);
        for (id, values, effect) in [
            (pprof.clone(), [200.0, 404.0], Effect::Changed),
            (pprof, [500.0, 404.0], Effect::Worse),
            (
                DifferenceId::Log("lost".into()),
                [0.0, 9.0],
                Effect::Changed,
            ),
            (check, [0.0, 1.0], Effect::Changed),
            (measurement("db_size_in_use"), [1.0, 9.0], Effect::Changed),
            (measurement("wal_files"), [9.0, 1.0], Effect::Worse),
            (DifferenceId::RunFailure, [0.0, 1.0], Effect::Better),
        ] {
            assert_eq!(effect_of_number(&id, None, values), effect, "{id}");
        }
    }
}
