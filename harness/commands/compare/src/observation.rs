//! Reduces a run to the values on which builds are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use checker::history::{FaultPhase, FaultRecord};
use checker::known::{Failure, Symptom};
use checker::run::Recorded;
use checker::verdict::{Guarantee, Judgement, Verdict};
use hunter::transcript::Transcript;
use measure::limits::AFTER_FAILURE;
use measure::{Measurement, Tolerance, Unit, Worse};
use reports::suite::comparison::DifferenceKind;
use runner::campaign::Outcome;
use runner::run::{judging, measurements};

use crate::logs;

const RUN_FAILED: &str = "failure:run";
/// The ID prefix of the compared values that record which metrics a build exports.
pub(crate) const METRIC_FAMILY: &str = "endpoint:/metrics:";

/// The prefix of the signals for broken limits and unmet expectations.
pub(crate) const LIMIT_VIOLATION: &str = "violation:limits:";
/// The prefix of etcd's counters of health checks, which count only gauntlet's own probes.
const HEALTH_COUNTERS: &str = "metric:etcd_server_health";

/// The tolerance for counts. An event counts as a difference if only one build has it, and a count of log lines does if
/// it is more than ten times that of the other build.
const COUNT_TOLERANCE: Tolerance = Tolerance {
    absolute: 0.5,
    relative: 9.0,
};
const EXCESS_MAX: f64 = 30.0;

/// One value on which runs are compared: an event, a count of logged errors or a measurement.
#[derive(Clone, Debug)]
pub(crate) struct Signal {
    pub(crate) kind: DifferenceKind,
    /// 1 for an event, the number of lines for a logged error, or a measured value.
    pub(crate) value: f64,
    /// What happened, or what was measured.
    pub(crate) text: String,
    pub(crate) measurement: Option<Measurement>,
    /// For a violation: an ID shared by all violations of the same guarantee, and the known bug that explains it, if
    /// any.
    pub(crate) guarantee: Option<String>,
    pub(crate) known_bug: Option<String>,
}

impl Signal {
    pub(crate) fn event(kind: DifferenceKind, text: &str) -> Self {
        Self {
            kind,
            value: 1.0,
            text: format!("{text:.600}"),
            measurement: None,
            guarantee: None,
            known_bug: None,
        }
    }

    /// Smaller differences between the builds are ignored.
    pub(crate) fn tolerance(&self) -> Tolerance {
        self.measurement
            .as_ref()
            .map_or(COUNT_TOLERANCE, |measurement| measurement.tolerance)
    }

    /// The difference between two values, as a multiple of the tolerance.
    pub(crate) fn excess(&self, left: f64, right: f64) -> f64 {
        let Tolerance { absolute, relative } = self.tolerance();
        let allowed = absolute.max(relative * left.abs().min(right.abs()));
        ((left - right).abs() / allowed.max(f64::MIN_POSITIVE)).min(EXCESS_MAX)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum RunStatus {
    #[default]
    Decided,
    Inconclusive,
    /// The run has no verdict, for this reason.
    Failed(String),
    /// The build or the machine cannot run the scenario, for this reason.
    Skipped(String),
}

/// Everything that is compared of one run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) status: RunStatus,
    /// The run's compared values, keyed by the ID under which a difference in them would be reported.
    pub(crate) signals: BTreeMap<String, Signal>,
    /// The surveyed values, by context and ID.
    pub(crate) facts: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) transcript: Option<Transcript>,
    pub(crate) took: Duration,
    /// The number of steps whose expectations were skipped after an earlier step failed.
    pub(crate) skipped_expectations: u64,
    /// Whether members had to wait for a processor.
    pub(crate) starved: bool,
    pub(crate) dir: Option<PathBuf>,
    /// The addresses of the changed code that ran, or why tracing failed. `None` if no breakpoints were set.
    pub(crate) reached: Option<Result<BTreeSet<u64>, String>>,
}

impl Observation {
    pub(crate) fn failed(why: String) -> Self {
        let signal = Signal::event(DifferenceKind::Failure, &format!("The run fails: {why}"));
        Self {
            status: RunStatus::Failed(why),
            signals: [(RUN_FAILED.to_owned(), signal)].into(),
            ..Self::default()
        }
    }

    pub(crate) fn skipped(why: String) -> Self {
        Self {
            status: RunStatus::Skipped(why),
            ..Self::default()
        }
    }

    pub(crate) fn of_transcript(transcript: Transcript) -> Self {
        let mut observation = Self::default();
        for violation in &transcript.violations {
            observation.add_violation(
                &violation.symptom,
                &violation.title,
                violation.known.clone(),
            );
        }
        observation.add_logs(&transcript.dir);
        observation.dir = Some(transcript.dir.clone());
        observation.transcript = Some(transcript);
        observation
    }

    /// Reads the values to compare from a scenario's run. With `violations_only`, reads only the violations.
    pub(crate) fn of_outcome(outcome: &Outcome, violations_only: bool) -> anyhow::Result<Self> {
        let Some(dir) = &outcome.dir else {
            let why = outcome.why.clone().unwrap_or_default();
            return Ok(if outcome.is_skipped() || violations_only {
                Self::skipped(why)
            } else {
                Self::failed(why)
            });
        };
        let judgement = judging::read_verdict(dir)?;
        let mut observation = match checker::judge::machine_problem(&judgement) {
            Some(problem) => Self::failed(problem.to_owned()),
            None => Self::of_judgement(&judgement),
        };
        observation.dir = Some(dir.clone());
        if !violations_only && observation.has_verdict() {
            if judgement.verdict == Verdict::Inconclusive || outcome.faults_failed > 0 {
                observation.add_failures(dir, &judgement)?;
            }
            observation.add_logs(dir);
            for fact in runner::survey::read(dir)? {
                observation
                    .facts
                    .entry(fact.context)
                    .or_default()
                    .insert(fact.id, fact.value);
            }
            let measurements = measurements::read(dir)?;
            observation.starved = measurements.starved;
            // A survey sends too few requests for its speed to mean anything.
            let has_traffic = observation.facts.is_empty();
            let is_comparable = |row: &Measurement| {
                has_traffic
                    || !matches!(row.unit, Unit::Seconds | Unit::PerSecond)
                    || row.name == "exit_time"
            };
            // Leaders differ between runs, so the rows of single members are not comparable.
            for measurement in measurements
                .list
                .into_iter()
                .filter(|row| row.member.is_none() && is_comparable(row))
            {
                observation.add_measurement(measurement);
            }
        }
        Ok(observation)
    }

    fn of_judgement(judgement: &Judgement) -> Self {
        let mut observation = Self::default();
        if judgement.verdict == Verdict::Inconclusive {
            observation.status = RunStatus::Inconclusive;
        }
        let checks = judgement.checks.iter();
        let limits = checks.filter(|check| check.guarantee == Guarantee::Limits);
        let skipped = limits.flat_map(|check| &check.coverage.not_judged);
        let skipped = skipped.filter(|cases| cases.why == AFTER_FAILURE);
        observation.skipped_expectations = skipped.map(|cases| cases.count).sum();
        for (failure, finding) in Failure::each(judgement) {
            let known = failure.known.first().cloned();
            observation.add_violation(&failure.symptom(), &finding.title, known);
        }
        observation
    }

    pub(crate) fn add_violation(&mut self, symptom: &Symptom, title: &str, known: Option<String>) {
        let guarantee = format!("violation:{}", symptom.by);
        let function = symptom.site.split(" < ").next().unwrap_or_default();
        let parts = [&guarantee, &symptom.call, &symptom.what, function];
        let id = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(":");
        // A known bug must not hide an unexplained violation of the same kind.
        if self
            .signals
            .get(&id)
            .is_none_or(|first| first.known_bug.is_some() && known.is_none())
        {
            let signal = Signal {
                guarantee: Some(guarantee),
                known_bug: known,
                ..Signal::event(DifferenceKind::Violation, title)
            };
            self.signals.insert(id, signal);
        }
    }

    /// Records the first failed step or, if there is none, the inconclusive checks. Later failures are likely
    /// consequences.
    fn add_failures(&mut self, dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
        let faults = Recorded::read(dir)?.faults.list;
        let failed_step = faults.iter().find_map(|record| match record {
            FaultRecord::Fault {
                action,
                phase: FaultPhase::Failed,
                detail,
                ..
            } => Some((
                format!("failure:step:{action}"),
                format!("The step {action} fails: {detail}"),
            )),
            _ => None,
        });
        let checks = judgement.checks.iter();
        let inconclusive = checks.filter(|check| check.verdict == Verdict::Inconclusive);
        let inconclusive = inconclusive.map(|check| {
            let (guarantee, finding) = (check.guarantee, check.findings.first());
            let why = finding.map_or(&check.summary, |finding| &finding.title);
            (
                format!("failure:check:{guarantee}"),
                format!("The check of {guarantee} is inconclusive: {why}"),
            )
        });
        for (id, text) in failed_step.map_or_else(|| inconclusive.collect(), |step| vec![step]) {
            let signal = Signal::event(DifferenceKind::Failure, &text);
            self.signals.insert(id, signal);
        }
        Ok(())
    }

    fn add_logs(&mut self, dir: &Path) {
        for (message, (lines, example)) in logs::errors(dir) {
            let signal = Signal {
                value: lines.into(),
                ..Signal::event(DifferenceKind::Log, &example)
            };
            self.signals.insert(format!("log:{message}"), signal);
        }
    }

    /// Adds a measurement. If it was taken for several steps with the same action, the worst value is kept.
    pub(crate) fn add_measurement(&mut self, measurement: Measurement) {
        let (name, value) = (&measurement.name, measurement.value);
        if let Some(family) = name.strip_prefix("metric_family:") {
            let signal = Signal::event(DifferenceKind::Endpoint, family);
            self.signals
                .insert(format!("{METRIC_FAMILY}{family}"), signal);
            return;
        }
        if name.starts_with(HEALTH_COUNTERS) {
            return;
        }
        let description = measure::describe(name).filter(|_| !name.starts_with("metric:"));
        let description = description.map(|text| format!(" ({text})"));
        let description = description.unwrap_or_default();
        let (kind, id, text) = match (name.strip_prefix("http_status:"), &measurement.action) {
            (Some(path), _) => (
                DifferenceKind::Endpoint,
                format!("endpoint:{path}"),
                path.to_owned(),
            ),
            (None, Some(action)) => (
                DifferenceKind::Measurement,
                format!("measurement:{name}:{action}"),
                format!("{name}{description} during the step {action}"),
            ),
            (None, None) => (
                DifferenceKind::Measurement,
                format!("measurement:{name}"),
                format!("{name}{description}"),
            ),
        };
        let lower_is_worse = measurement.worse == Worse::Lower;
        let is_worse = |other: &Signal| (value < other.value) == lower_is_worse;
        if self.signals.get(&id).is_none_or(is_worse) {
            let signal = Signal {
                value,
                measurement: Some(measurement),
                ..Signal::event(kind, &text)
            };
            self.signals.insert(id, signal);
        }
    }

    /// A surveyed value. `None` if it is absent, or the context was not surveyed.
    pub(crate) fn fact(&self, id: &str, context: &str) -> Option<&str> {
        self.facts.get(context)?.get(id).map(String::as_str)
    }

    /// The ID and context of each value that differs in a context that both runs surveyed.
    pub(crate) fn differing_facts<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let shared = self
            .facts
            .iter()
            .filter_map(|(context, own)| Some((context, own, other.facts.get(context)?)));
        shared
            .filter(|(_, own, others)| own != others)
            .flat_map(|(context, own, others)| {
                let ids = BTreeSet::from_iter(own.keys().chain(others.keys())).into_iter();
                ids.filter(|id| own.get(*id) != others.get(*id))
                    .map(|id| (id.as_str(), context.as_str()))
            })
    }

    pub(crate) fn has_verdict(&self) -> bool {
        matches!(self.status, RunStatus::Decided | RunStatus::Inconclusive)
    }

    /// The first broken limit or unmet expectation that no known bug explains.
    pub(crate) fn unexplained_limit(&self) -> Option<&Signal> {
        let signals = self.signals.iter();
        let limits = signals.filter(|(id, _)| id.starts_with(LIMIT_VIOLATION));
        let mut limits = limits.map(|(_, signal)| signal);
        limits.find(|signal| signal.known_bug.is_none())
    }

    pub(crate) fn has_kind(&self, kind: DifferenceKind) -> bool {
        self.signals.values().any(|signal| signal.kind == kind)
    }

    /// The run's value for a difference ID, such as 1 if it had that violation. `None` if the run does not show it
    /// either way.
    pub(crate) fn value(&self, id: &str, kind: DifferenceKind) -> Option<f64> {
        if let Some(signal) = self.signals.get(id) {
            return Some(signal.value);
        }
        let is_absent = match kind {
            DifferenceKind::Failure if id == RUN_FAILED => self.has_verdict(),
            DifferenceKind::Violation => {
                let mut signals = self.signals.values();
                if signals.any(|signal| signal.guarantee.as_deref() == Some(id)) {
                    return Some(1.0);
                }
                self.has_verdict()
            }
            DifferenceKind::Failure | DifferenceKind::Log => self.has_verdict(),
            // A metric is absent only if the others could be read.
            DifferenceKind::Endpoint => {
                let is_family = |id: &str| id.starts_with(METRIC_FAMILY);
                is_family(id) && self.signals.keys().any(|id| is_family(id))
            }
            DifferenceKind::Response | DifferenceKind::Measurement => false,
        };
        is_absent.then_some(0.0)
    }

    pub(crate) fn remove_dir(&mut self) -> std::io::Result<()> {
        self.dir.take().map_or(Ok(()), std::fs::remove_dir_all)
    }
}
