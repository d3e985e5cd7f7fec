//! Stores and loads a run's measurements, and checks its limits.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use checker::history::{ObservationRecord, read_text};
use checker::measure::limits::Settings;
use checker::measure::{Measurements, Totals};
use checker::run::Run;
use checker::verdict::{CheckReport, Guarantee};
use scenarios::plan::{Plan, StoreKind, StorePin};

use crate::system::output::{self, OutputKind};

pub(crate) const FILE: &str = "measurements.json";

/// Reads a run's `measurements.json`, or computes the measurements from its records if there is no such file.
pub fn read(dir: &Path) -> anyhow::Result<Measurements> {
    let path = dir.join(FILE);
    match read_text(&path) {
        Ok(text) => {
            serde_json::from_str(&text).with_context(|| format!("{} is malformed", path.display()))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let segment = super::StoredRun::as_stored(dir)?.segment;
            Ok(segment.measure(&segment.pair()))
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

pub fn to_json(measurements: &Measurements) -> serde_json::Value {
    serde_json::json!(Vec::from_iter(measurements.without_metrics()))
}

pub(super) fn write(dir: &Path, measurements: &Measurements) -> anyhow::Result<()> {
    let json = serde_json::to_vec(measurements)?;
    output::write(&dir.join(FILE), OutputKind::RunMeasurements, &json)
}

pub(crate) fn limit_settings(plan: &Plan) -> Settings<'_> {
    let etcd_version = |pin: &StorePin| {
        let version = pin.version.parse::<semver::Version>().ok();
        version.filter(|_| pin.kind == StoreKind::Etcd)
    };
    let versions = std::iter::once(&plan.store)
        .chain(&plan.swaps)
        .map(etcd_version);
    Settings {
        limits: &plan.limits,
        election_ms: plan.cluster.election_ms,
        versions: versions.collect::<Option<_>>().unwrap_or_default(),
    }
}

/// Checks the `limits` guarantee: the scenario's bounds on measurements and logs. `None` if the scenario does not use
/// it.
pub(super) fn check_limits(plan: &Plan, run: &Run<'_>, earlier: &Totals) -> Option<CheckReport> {
    let mut records = run.recorded.observations.list.iter();
    let applies = !plan.limits.is_empty()
        || !run.unchecked_steps().is_empty()
        || plan.tests.contains(&Guarantee::Limits)
        || records.any(|record| matches!(record, ObservationRecord::Expectation(_)));
    applies.then(|| checker::measure::limits::check(run, &limit_settings(plan), earlier))
}
