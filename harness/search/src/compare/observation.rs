//! Reduces a run to the values on which builds are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::hunter::session::Session;
use crate::hunter::transcript::Transcript;
use anyhow::Context as _;
use checker::history::StepOutcome;
use checker::history::{FaultAction, MissingSync};
use checker::known::{Failure, has_served};
use checker::measure::limits::AFTER_FAILURE;
use checker::measure::{Measurement, Tolerance, Unit, Worse};
use checker::run::{About, Recorded, Run};
use checker::verdict::{Exit, Guarantee, Judgement, Verdict};
use reports::suite::comparison::DifferenceKind;
use runner::cluster::Reached;
use runner::judging;
use runner::judging::measurements;
use runner::run::Outcome;
use runner::survey::Surveyed;

use crate::compare::builds::Builds;
use crate::compare::failed_step::FailedStep;
use crate::compare::id::DifferenceId;
use crate::compare::logs;
use crate::compare::origin::Origin;
use crate::compare::trial::Trial;

/// The prefix of etcd's counters of health checks, which count only gauntlet's own probes.
const HEALTH_COUNTERS: &str = "etcd_server_health";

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
    /// 1 for an event, the number of lines for a logged error, or a measured value.
    pub(crate) value: f64,
    /// What happened, or what was measured.
    pub(crate) text: String,
    pub(crate) measurement: Option<Measurement>,
    /// For a violation, the known bug that explains it, if any.
    pub(crate) known_bug: Option<String>,
    /// See [`Known::only_resembles`](checker::verdict::Known::only_resembles).
    pub(crate) only_resembles: bool,
    /// Whether a run, step or check ended without a definite result, as a busy machine can cause.
    pub(crate) is_timeout: bool,
    /// Empty unless this is a violation or a failure.
    pub(crate) origin: Origin,
}

impl Signal {
    pub(crate) fn event(text: &str) -> Self {
        Self {
            value: 1.0,
            text: format!("{text:.600}"),
            measurement: None,
            known_bug: None,
            only_resembles: false,
            is_timeout: false,
            origin: Origin::default(),
        }
    }

    pub(crate) fn timeout(text: &str) -> Self {
        Self {
            is_timeout: true,
            ..Self::event(text)
        }
    }

    pub(crate) fn has_kept_state(&self) -> bool {
        self.origin
            .window
            .as_ref()
            .is_some_and(|window| window.is_kept)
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
    /// The run was stopped at its deadline, and not judged.
    OutOfTime,
}

/// Everything that is compared of one run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) status: RunStatus,
    /// Whether the cluster crashed, exited or hung before it served clients.
    pub(crate) never_served: bool,
    /// Whether the run stopped before the end of its plan.
    pub(crate) has_ended_early: bool,
    /// Whether the run was ended early because an idle member did not serve.
    pub(crate) has_stalled: bool,
    /// The run's compared values, keyed by the ID under which a difference in them would be reported.
    pub(crate) signals: BTreeMap<DifferenceId, Signal>,
    /// The surveyed values, by context and ID.
    pub(crate) facts: BTreeMap<String, BTreeMap<DifferenceId, String>>,
    /// The member and state of each survey that was discarded or stopped early, with the reason.
    pub(crate) incomplete_surveys: Vec<(String, String)>,
    /// Why the members' logs could not be read.
    pub(crate) log_error: Option<String>,
    /// The guarantees whose checks did not judge the whole run.
    pub(crate) undecided: Vec<Guarantee>,
    /// What the verdict does not cover.
    pub(crate) not_checked: Vec<String>,
    /// The stale anchors that the run went on without.
    pub(crate) stale: Vec<String>,
    pub(crate) transcript: Option<Transcript>,
    pub(crate) took: Duration,
    pub(crate) processor_time: Duration,
    /// The actions of the plan's faults, and the number of crash states that were restarted.
    pub(crate) faults: BTreeSet<&'static str>,
    pub(crate) crash_states: u64,
    pub(crate) missing_syncs: Vec<MissingSync>,
    /// The failures that say only that a member which crashed is unavailable.
    pub(crate) crash_effects: Vec<DifferenceId>,
    /// The number of steps whose expectations were skipped after an earlier step failed.
    pub(crate) skipped_expectations: u64,
    /// Whether members had to wait for a processor.
    pub(crate) starved: bool,
    pub(crate) dir: Option<PathBuf>,
    /// If a [warning](crate::compare::warnings) may need the directory, this is set instead of deleting it.
    pub(crate) is_released: Option<Arc<AtomicBool>>,
    /// The changed code that ran, or why tracing failed. `None` if no breakpoints were set.
    pub(crate) reached: Option<Result<Reached, String>>,
}

/// The members that the violations of a guarantee name.
fn blamed_members(judgement: &Judgement, guarantee: Guarantee) -> BTreeSet<&String> {
    judgement
        .checks
        .iter()
        .filter(|check| check.guarantee == guarantee)
        .flat_map(|check| &check.findings)
        .filter(|finding| finding.kind.is_some())
        .flat_map(|finding| &finding.members)
        .collect()
}

/// Whether a member may have crashed or hung, without which the cluster has served.
fn may_not_have_served(judgement: &Judgement) -> bool {
    judgement.checks.iter().any(|check| {
        matches!(
            (check.guarantee, check.verdict),
            (
                Guarantee::ProcessStaysUp,
                Verdict::Violated | Verdict::Inconclusive
            ) | (Guarantee::Live, Verdict::Violated)
        )
    })
}

impl Observation {
    pub(crate) fn failed(why: String) -> Self {
        let signal = Signal::timeout(&format!("The run fails: {why}"));
        Self {
            status: RunStatus::Failed(why),
            signals: [(DifferenceId::RunFailure, signal)].into(),
            ..Self::default()
        }
    }

    pub(crate) fn skipped(why: String) -> Self {
        Self {
            status: RunStatus::Skipped(why),
            ..Self::default()
        }
    }

    pub(crate) fn of_session(session: &Session, transcript: Transcript) -> anyhow::Result<Self> {
        let dir = session.dir()?;
        let mut observation = Self {
            never_served: transcript.responses.is_empty() && !has_served(&Recorded::read(dir)?),
            ..Self::default()
        };
        for violation in session.findings() {
            observation.add_violation(
                &violation.failure,
                &violation.title,
                violation.known.clone(),
            );
        }
        // Each request counts as a step, and the run ends at a crash.
        observation.has_ended_early = observation.has_crashed();
        for signal in observation.signals.values_mut() {
            signal.origin.step = Some(transcript.responses.len());
        }
        if observation.is_whole() {
            observation.add_logs(dir);
        }
        observation.dir = Some(dir.to_owned());
        observation.transcript = Some(transcript);
        Ok(observation)
    }

    /// Reads the values to compare from a scenario's run.
    pub(crate) fn of_outcome(
        outcome: &Outcome,
        trial: &Trial,
        builds: &Builds<'_>,
    ) -> anyhow::Result<Self> {
        let violations_only = trial.has_added_fault();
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
            None => {
                let mut observation = Self::of_judgement(&judgement);
                observation.add_violations(dir, &judgement, trial, builds)?;
                observation
            }
        };
        observation.dir = Some(dir.clone());
        let is_incomplete = judgement.verdict == Verdict::Inconclusive || outcome.faults_failed > 0;
        if is_incomplete && !violations_only && observation.has_verdict() {
            observation.add_failures(dir, &judgement)?;
        }
        // A search slows members down, so its measurements and logs say little.
        if !trial.is_search() && observation.has_verdict() {
            observation.add_surveys(Surveyed::read(dir)?)?;
        }
        if !trial.is_search() && observation.is_whole() {
            observation.add_logs(dir);
            let measurements = measurements::read(dir)?;
            observation.starved = measurements.starved;
            // A survey sends too few requests for its speed to mean anything.
            let has_traffic = !observation.has_survey();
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
        let mut observation = Self {
            has_ended_early: checker::judge::early_end(judgement).is_some(),
            not_checked: reports::not_checked(judgement),
            stale: reports::stale_anchors(judgement),
            ..Self::default()
        };
        for change in judgement.changes() {
            let id = DifferenceId::Behaviour(change.rule.clone());
            observation
                .signals
                .insert(id, Signal::event(&change.to_string()));
        }
        let checks = judgement.checks.iter();
        let undecided = checks.filter(|check| !check.has_judged_all());
        observation.undecided = undecided.map(|check| check.guarantee).collect();
        let checks = judgement.checks.iter();
        let limits = checks.filter(|check| check.guarantee == Guarantee::Limits);
        let skipped = limits.flat_map(|check| &check.coverage.not_judged);
        let skipped = skipped.filter(|cases| cases.why == AFTER_FAILURE);
        observation.skipped_expectations = skipped.map(|cases| cases.count).sum();
        // Skipped expectations prevent a pass by themselves, unless the user accepts them.
        let is_unfinished =
            judgement.exit == Exit::Inconclusive.code() && observation.skipped_expectations == 0;
        if judgement.verdict == Verdict::Inconclusive || is_unfinished {
            observation.status = RunStatus::Inconclusive;
        }
        observation
    }

    /// Adds the violations with their origins, and the figures of the crash states.
    fn add_violations(
        &mut self,
        dir: &Path,
        judgement: &Judgement,
        trial: &Trial,
        builds: &Builds<'_>,
    ) -> anyhow::Result<()> {
        self.never_served = may_not_have_served(judgement) && !has_served(&Recorded::read(dir)?);
        let violations: Vec<_> = Failure::each(judgement).collect();
        if violations.is_empty() && !trial.has_crash_states() {
            return Ok(());
        }
        let recorded = Recorded::read(dir)?;
        let run = Run::of(&recorded, About::default());
        if let Some(record) = run.crash_states() {
            self.crash_states = record.restarted;
            self.missing_syncs.clone_from(&record.missing_syncs);
        }
        // The others are probably its consequences, and some are seen only at the end of the run.
        let first = violations
            .iter()
            .filter(|(failure, _)| {
                failure.is_new() && failure.guarantee != Some(Guarantee::Recovers)
            })
            .filter_map(|(_, finding)| finding.since.or(finding.at))
            .min();
        let crashed = blamed_members(judgement, Guarantee::ProcessStaysUp);
        let are_only_crashed_down = blamed_members(judgement, Guarantee::Live).is_subset(&crashed);
        for (mut failure, finding) in violations {
            if failure.guarantee == Some(Guarantee::Limits) && trial.has_added_delays() {
                continue;
            }
            let cause = if failure.guarantee == Some(Guarantee::Limits) {
                None
            } else {
                first
            };
            let origin = Origin::of(finding, cause, &run);
            if let Some(window) = &mut failure.circumstances.window {
                let changed = builds.changed_functions.as_ref();
                window.keep_common_caller(|name| {
                    changed.is_some_and(|changed| !changed.contains(name))
                });
            }
            let signal = Signal {
                known_bug: failure.known.first().cloned(),
                only_resembles: judgement
                    .known
                    .iter()
                    .any(|known| known.only_resembles && failure.known.contains(&known.issue)),
                origin,
                ..Signal::event(&finding.title)
            };
            let id = DifferenceId::of_violation(&failure);
            if id.is_violation_of(Guarantee::Live) && id.is_timed() && are_only_crashed_down {
                self.crash_effects.push(id.clone());
            }
            self.insert_violation(id, signal);
        }
        Ok(())
    }

    pub(crate) fn add_violation(&mut self, failure: &Failure, title: &str, known: Option<String>) {
        let signal = Signal {
            known_bug: known,
            ..Signal::event(title)
        };
        self.insert_violation(DifferenceId::of_violation(failure), signal);
    }

    /// A known bug must not hide an unexplained violation of the same kind.
    fn insert_violation(&mut self, id: DifferenceId, signal: Signal) {
        let rank = |signal: &Signal| (signal.known_bug.is_none(), signal.has_kept_state());
        if self
            .signals
            .get(&id)
            .is_none_or(|first| rank(&signal) > rank(first))
        {
            self.signals.insert(id, signal);
        }
    }

    /// Records the first failed or missed step or, if there is none, the inconclusive checks. Later failures are
    /// likely consequences.
    fn add_failures(&mut self, dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
        let recorded = Recorded::read(dir)?;
        if let Some(failed) = FailedStep::first(&recorded) {
            let reason = failed
                .detail
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
            let action = failed.action.to_owned();
            let (id, text) = if failed.is_missed_step() {
                (DifferenceId::MissedStep(action), reason)
            } else {
                let text = format!("The step {action} fails: {reason}");
                (DifferenceId::StepFailure(action), text)
            };
            let mut signal = Signal::event(&text);
            signal.is_timeout = !failed.was_rejected();
            signal.origin.step = Some(failed.step);
            let crashed = blamed_members(judgement, Guarantee::ProcessStaysUp);
            if signal.is_timeout && crashed.iter().any(|member| failed.met_exit_of(member)) {
                self.crash_effects.push(id.clone());
            }
            self.signals.insert(id, signal);
            return Ok(());
        }
        let checks = judgement.checks.iter();
        let inconclusive = checks.filter(|check| check.verdict == Verdict::Inconclusive);
        let inconclusive = inconclusive.map(|check| {
            let (guarantee, finding) = (check.guarantee, check.findings.first());
            let why = finding.map_or(&check.summary, |finding| &finding.title);
            (
                DifferenceId::CheckFailure(guarantee),
                format!("The check of {guarantee} is inconclusive: {why}"),
            )
        });
        for (id, text) in inconclusive {
            let mut signal = Signal::timeout(&text);
            // Checks follow all steps.
            signal.origin.step = Some(usize::MAX);
            self.signals.insert(id, signal);
        }
        Ok(())
    }

    /// Removes the effects of the run's crashes if all of those are excused.
    pub(crate) fn excuse_crash_effects(
        &mut self,
        is_excused: impl Fn(&DifferenceId, &Signal) -> bool,
    ) {
        let mut crashes = self.signals.iter().filter(|(id, _)| id.is_crash());
        if self.has_crashed() && crashes.all(|(id, signal)| is_excused(id, signal)) {
            self.signals
                .retain(|id, _| !self.crash_effects.contains(id));
        }
    }

    /// Notes if a run that looked for a stall has ended at one. Such a run shows nothing else but its violations.
    pub(crate) fn note_stall(&mut self) -> anyhow::Result<()> {
        let (Some(dir), None) = (&self.dir, self.early_crash()) else {
            return Ok(());
        };
        self.has_stalled = Recorded::read(dir)?.steps().iter().any(|step| {
            step.kind() == Some(FaultAction::Run)
                && step.outcome == StepOutcome::Skipped
                && !step.targets.is_empty()
        });
        if self.has_stalled {
            self.signals
                .retain(|id, _| id.kind() == DifferenceKind::Violation);
        }
        Ok(())
    }

    fn add_surveys(&mut self, surveyed: Surveyed) -> anyhow::Result<()> {
        for (context, values) in surveyed.contexts {
            let facts = self.facts.entry(context).or_default();
            for (id, value) in values {
                let parsed = DifferenceId::of_surveyed(&id);
                facts.insert(
                    parsed.with_context(|| format!("a survey has the unknown ID {id}"))?,
                    value,
                );
            }
        }
        self.incomplete_surveys = surveyed.gaps;
        Ok(())
    }

    pub(crate) fn add_logs(&mut self, dir: &Path) {
        let errors = match logs::errors(dir) {
            Ok(errors) => errors,
            Err(error) => {
                self.log_error = Some(error.to_string());
                return;
            }
        };
        for (message, (lines, example)) in errors {
            let signal = Signal {
                value: lines.into(),
                ..Signal::event(&example)
            };
            self.signals.insert(DifferenceId::Log(message), signal);
        }
    }

    /// Adds a measurement. If it was taken for several steps with the same action, the worst value is kept.
    pub(crate) fn add_measurement(&mut self, measurement: Measurement) {
        let (name, value) = (&measurement.name, measurement.value);
        let id = DifferenceId::of_measurement(&measurement);
        let text = match &id {
            DifferenceId::Metric { name, .. } => {
                let signal = Signal::event(name);
                self.signals.insert(id, signal);
                return;
            }
            DifferenceId::MetricValue(name) if name.starts_with(HEALTH_COUNTERS) => return,
            DifferenceId::Endpoint { path, .. } => path.clone(),
            DifferenceId::Measurement { action, .. } => {
                let description = checker::measure::describe(name).map(|text| format!(" ({text})"));
                let step = action
                    .iter()
                    .map(|action| format!(" during the step {action}"));
                name.clone() + &String::from_iter(description.into_iter().chain(step))
            }
            _ => name.clone(),
        };
        let lower_is_worse = measurement.worse == Worse::Lower;
        let is_worse = |other: &Signal| (value < other.value) == lower_is_worse;
        if self.signals.get(&id).is_none_or(is_worse) {
            let signal = Signal {
                value,
                measurement: Some(measurement),
                ..Signal::event(&text)
            };
            self.signals.insert(id, signal);
        }
    }

    /// A surveyed value. `None` if it is absent, or the context was not surveyed.
    pub(crate) fn fact(&self, id: &DifferenceId, context: &str) -> Option<&str> {
        self.facts.get(context)?.get(id).map(String::as_str)
    }

    /// The ID and context of each value that differs in a context that both runs surveyed.
    pub(crate) fn differing_facts<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a DifferenceId, &'a str)> {
        let shared = self
            .facts
            .iter()
            .filter_map(|(context, own)| Some((context, own, other.facts.get(context)?)));
        shared
            .filter(|(_, own, others)| own != others)
            .flat_map(|(context, own, others)| {
                let ids = BTreeSet::from_iter(own.keys().chain(others.keys())).into_iter();
                ids.filter(|id| own.get(*id) != others.get(*id))
                    .map(|id| (id, context.as_str()))
            })
    }

    fn has_crashed(&self) -> bool {
        self.signals.keys().any(DifferenceId::is_crash)
    }

    /// Whether a member crashed or stopped serving.
    pub(crate) fn has_lost_member(&self) -> bool {
        self.has_crashed()
            || self
                .violations()
                .any(|id| id.is_violation_of(Guarantee::Live))
    }

    /// Whether the run did all the work of its plan. Only such runs have measurements and counts of log lines.
    pub(crate) fn is_whole(&self) -> bool {
        self.has_verdict() && !self.has_ended_early && !self.has_crashed()
    }

    pub(crate) fn hit_counts(&self) -> &BTreeMap<u64, u64> {
        static NONE: BTreeMap<u64, u64> = BTreeMap::new();
        let reached = self.reached.iter().flatten().next();
        reached.map_or(&NONE, |reached| &reached.counts)
    }

    pub(crate) fn has_verdict(&self) -> bool {
        matches!(self.status, RunStatus::Decided | RunStatus::Inconclusive)
    }

    /// The first broken limit or unmet expectation that no known bug explains.
    pub(crate) fn unexplained_limit(&self) -> Option<&Signal> {
        let signals = self.signals.iter();
        let limits = signals.filter(|(id, _)| id.is_violation_of(Guarantee::Limits));
        let mut limits = limits.map(|(_, signal)| signal);
        limits.find(|signal| signal.known_bug.is_none())
    }

    /// The first violation that no known bug explains, other than in crash states.
    pub(crate) fn unexplained_violation(&self) -> Option<&Signal> {
        let mut signals = self
            .violations()
            .filter(|id| !id.is_window())
            .map(|id| &self.signals[id]);
        signals.find(|signal| signal.known_bug.is_none())
    }

    /// The crash that ended the run before its liveness was checked.
    pub(crate) fn early_crash(&self) -> Option<&DifferenceId> {
        let is_unchecked = self.transcript.is_some() || self.undecided.contains(&Guarantee::Live);
        if self.never_served || !is_unchecked {
            return None;
        }
        self.violations().find(|id| id.is_crash())
    }

    pub(crate) fn has_kind(&self, kind: DifferenceKind) -> bool {
        self.signals.keys().any(|id| id.kind() == kind)
    }

    /// Whether the run had a violation or a failure.
    pub(crate) fn has_deviated(&self) -> bool {
        self.has_kind(DifferenceKind::Violation) || self.has_kind(DifferenceKind::Failure)
    }

    pub(crate) fn has_survey(&self) -> bool {
        !self.facts.is_empty() || !self.incomplete_surveys.is_empty()
    }

    pub(crate) fn violations(&self) -> impl Iterator<Item = &DifferenceId> {
        let ids = self.signals.keys();
        ids.filter(|id| id.kind() == DifferenceKind::Violation)
    }

    /// The metrics that the build exported.
    pub(crate) fn metrics(&self) -> impl Iterator<Item = &DifferenceId> {
        let ids = self.signals.keys();
        ids.filter(|id| matches!(id, DifferenceId::Metric { .. }))
    }

    /// The run's value for a difference ID, such as 1 if it had that violation. `None` if the run does not show it
    /// either way.
    pub(crate) fn value(&self, id: &DifferenceId) -> Option<f64> {
        if let Some(signal) = self.signals.get(id) {
            return Some(signal.value);
        }
        let is_absent = match id.kind() {
            DifferenceKind::Violation if self.violations().any(|own| id.is_repeated_by(own)) => {
                return Some(1.0);
            }
            DifferenceKind::Violation | DifferenceKind::Failure | DifferenceKind::Behaviour => {
                self.has_verdict()
            }
            DifferenceKind::Log => self.is_whole() && self.log_error.is_none(),
            // A metric is absent only if the others could be read.
            DifferenceKind::Endpoint => {
                matches!(id, DifferenceId::Metric { .. }) && self.metrics().next().is_some()
            }
            DifferenceKind::Response | DifferenceKind::Measurement => false,
        };
        is_absent.then_some(0.0)
    }

    pub(crate) fn remove_dir(&mut self) -> std::io::Result<()> {
        match (self.dir.take(), &self.is_released) {
            (Some(_), Some(is_released)) => is_released.store(true, Ordering::Relaxed),
            (Some(dir), None) => std::fs::remove_dir_all(dir)?,
            (None, _) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_behaviour_is_a_harmless_difference() {
        let observe = |changed: serde_json::Value| {
            let check = serde_json::json!({
                "guarantee": "headers", "verdict": "holds", "engine": "", "summary": "", "findings": [],
                "coverage": {"changed": changed},
            });
            let json = serde_json::json!({
                "major": 1, "minor": 18, "build": "", "options": [], "complete": true, "operations": [],
                "checks": [check], "verdict": "holds", "exit": 0,
            });
            Observation::of_judgement(&serde_json::from_value(json).unwrap())
        };
        let new = observe(serde_json::json!([{"rule": "Sizes are even.", "example": "size 3"}]));
        let base = observe(serde_json::json!([]));
        let id = DifferenceId::Behaviour("Sizes are even.".into());
        assert_eq!([new.value(&id), base.value(&id)], [Some(1.0), Some(0.0)]);
        let effect = crate::compare::harm::effect_of_number(&id, None, [1.0, 0.0]);
        assert_eq!(effect, reports::suite::comparison::Effect::Changed);
    }

    #[test]
    fn only_the_judge_says_whether_a_known_bug_explains_a_run() {
        let plan =
            scenarios::plan(&scenarios::find("steady").unwrap(), 1, &Default::default()).unwrap();
        for (exit, is_complete) in [(5, true), (2, false)] {
            let json = serde_json::json!({
                "major": 1, "minor": 8, "build": "", "options": [], "complete": true, "operations": [], "checks": [],
                "verdict": "violated", "exit": exit, "known": [{"issue": "etcd #14571", "title": "", "answers": 1}],
            });
            let judgement = serde_json::from_value(json).unwrap();
            assert_eq!(
                Observation::of_judgement(&judgement).status == RunStatus::Decided,
                is_complete
            );
            assert_eq!(
                Outcome::of_judgement(&plan, &judgement).is_explained,
                is_complete
            );
        }
    }
}
