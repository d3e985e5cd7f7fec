//! Decides which run starts next, and turns finished pairs of runs into differences and coverage.
//!
//! A confirmed regression usually ends the comparison, unless it concerns only a metric or a log line. The whole suite
//! still runs if the builds differ by more than a patch (`is_patch`), or if the changed functions are unknown, because
//! the first difference is then rarely the worst.
//!
//! If the base build crashes, or the crash is accepted, a required scenario runs again to its end, and a generated
//! sequence is replaced. If the new build fixes that crash and fails later, the comparison passes only if the base
//! build has the later failure too. It is otherwise inconclusive.

mod clock;
mod coverage;
mod new_only;
mod pairs;
mod record;
mod retests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use checker::verdict::Exit;
use reports::quoted;
use reports::suite::Problem;
use reports::suite::comparison::record::{Resolution, TimeUse};
use reports::suite::comparison::{Comparison, Coverage, Difference, Effect, Status};
use scenarios::stream::Stream;

use self::clock::Clock;
use self::coverage::Gaps;
pub(crate) use self::pairs::Job;
use self::pairs::PendingPair;
use crate::compare::Options;
use crate::compare::agenda::Agenda;
use crate::compare::builds::{BASE, Builds, NEW};
use crate::compare::changes::Changes;
use crate::compare::comparable::is_comparable;
use crate::compare::conclusion::untested_function;
use crate::compare::evidence::{ErrorBudget, FALSE_ALARM_RATE};
use crate::compare::harm;
use crate::compare::harm::Severity;
use crate::compare::id::DifferenceId;
use crate::compare::investigation::{Investigation, Retest};
use crate::compare::ledger::Ledger;
use crate::compare::noise::Noise;
use crate::compare::observation::Observation;
use crate::compare::suspect;
use crate::compare::suspect::Suspect;
use crate::compare::trial::Trial;
use crate::compare::violations::BaseViolations;
use crate::compare::warnings::FailedRuns;

/// The maximum number of suspected differences kept per trial, and of trials that wait for retests. The weakest are
/// dropped.
const SUSPECTS_MAX: usize = 32;
const INVESTIGATIONS_MAX: usize = 40;
/// The share of the required trials by which retests that will not end the search may delay them.
const SUITE_LAG_MAX: f64 = 0.25;
/// The share by which other trials may delay them. It lets the most relevant trials start first.
const SUITE_LAG_MIN: f64 = 0.001;
/// The activity under which the time of retests is reported.
const RETESTS: &str = "Retests";

pub(crate) struct Scheduler<'a> {
    options: &'a Options<'a>,
    builds: &'a Builds<'a>,
    changes: Changes,
    agenda: Agenda<'a>,
    /// The random number stream that decides which build's run starts first in each pair.
    order: Stream,
    jobs: VecDeque<Job>,
    pairs: BTreeMap<u64, PendingPair>,
    next_pair: u64,
    /// By activity.
    time_uses: BTreeMap<String, TimeUse>,
    /// For each place in the new build, the number of scenarios of the suite that reached it.
    comparisons: BTreeMap<u64, u32>,
    /// The differences that are being retested, by the ID of the pair of runs that first showed them.
    investigations: BTreeMap<u64, Investigation>,
    ledger: Ledger,
    failed_runs: FailedRuns<'a>,
    /// The required scenarios of which a run of the new build has checked every expectation.
    completed: BTreeSet<String>,
    budget: ErrorBudget,
    clock: Clock,
    noise: Noise,
    base_violations: BaseViolations,
    /// The IDs of the metrics that each build exported in any run.
    exported: [BTreeSet<DifferenceId>; 2],
    /// The builds' minor releases, if they differ.
    minor_releases: Option<[String; 2]>,
    differences: Vec<(DifferenceId, Difference)>,
    /// The violations that were shown to the user before their retests.
    sightings: Vec<(DifferenceId, Difference)>,
    /// Whether a search has executed a changed line.
    search_reaches_change: bool,
    gaps: Gaps,
    pub(crate) coverage: Coverage,
}

impl<'a> Scheduler<'a> {
    pub(crate) fn new(options: &'a Options<'a>, builds: &'a Builds<'a>, changes: Changes) -> Self {
        Self {
            options,
            builds,
            agenda: Agenda::new(options, &builds.subjects, &changes),
            changes,
            order: Stream::new(options.seed, "compare/pairs"),
            jobs: VecDeque::new(),
            pairs: BTreeMap::new(),
            next_pair: 0,
            time_uses: BTreeMap::new(),
            comparisons: BTreeMap::new(),
            investigations: BTreeMap::new(),
            ledger: Ledger::default(),
            failed_runs: FailedRuns::new(options),
            completed: BTreeSet::new(),
            budget: ErrorBudget::default(),
            clock: Clock::new(options.start, options.time),
            noise: Noise::default(),
            base_violations: BaseViolations::new(&builds.subjects[BASE].pin),
            exported: Default::default(),
            minor_releases: builds.different_minor_releases(),
            differences: Vec::new(),
            sightings: Vec::new(),
            search_reaches_change: false,
            gaps: Gaps::default(),
            coverage: Coverage::default(),
        }
    }

    fn reported(&self) -> impl Iterator<Item = &Difference> {
        self.differences.iter().map(|(_, found)| found)
    }

    /// The differences so far, and the violations that are being pursued.
    pub(crate) fn progress(&self) -> Vec<Difference> {
        let open =
            self.suspect_ids(|investigation, suspect| self.rules_out_pass(investigation, suspect));
        let sightings = self
            .sightings
            .iter()
            .map(|(_, found)| found)
            .filter(|found| open.contains(&found.id));
        self.reported().chain(sightings).cloned().collect()
    }

    pub(crate) fn open_failures(&self) -> Vec<Problem> {
        let open = self.failed_runs.describe_open(&self.ledger).into_iter();
        open.map(|(scenario, text)| Problem::new(Exit::Inconclusive, scenario, &text))
            .collect()
    }

    pub(crate) fn result_so_far(&self) -> Comparison {
        Comparison {
            false_alarm_rate: FALSE_ALARM_RATE,
            differences: self.progress(),
            functions: self.changes.report(),
            lines: self.changes.lines(),
            coverage: self.coverage.clone(),
            failures: self.ledger.all_entries(),
            ..Comparison::default()
        }
    }

    fn worst_regression(&self) -> Option<Severity> {
        let regressions = self
            .differences
            .iter()
            .filter(|(_, found)| found.is_regression());
        regressions.map(|(id, _)| Severity::of(id)).max()
    }

    /// Whether a regression is confirmed that ends the search.
    fn is_ending(&self) -> bool {
        self.worst_regression() > Some(Severity::Telemetry)
    }

    /// The next run, or `None` if there is none until another finishes.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Job> {
        self.clock.elapsed = now.saturating_duration_since(self.options.start);
        let is_over = self.clock.is_past_end() && self.is_pass_ruled_out();
        if self.jobs.is_empty() && !is_over {
            if let Some(id) = self.next_retest() {
                self.start_retest(id)?;
            } else if self.is_about_to_end() || self.awaits_base() {
                return None;
            } else if let Some(trial) = self.next_trial() {
                self.start_trial(trial);
            } else if self.clock.has_limit() {
                self.start_retest(self.next_overtime_retest()?)?;
            } else {
                self.start_retest(self.next_background_retest()?)?;
            }
        }
        self.take_job()
    }

    fn update_deadlines(&mut self) {
        if self.worst_regression() == Some(Severity::Violation) && self.changes.is_patch() {
            self.clock.stop_runs();
        } else {
            self.clock.set_pass_ruled_out(self.is_pass_ruled_out());
        }
    }

    /// The share of the required trials that should have started, but has not.
    fn suite_lag(&self) -> f64 {
        let due = if self.clock.needs_all_time(self.agenda.required_time()) {
            1.0
        } else {
            self.clock.required_share().min(1.0)
        };
        due - self.agenda.required_progress()
    }

    fn next_trial(&mut self) -> Option<Trial> {
        if self.is_ending() {
            // Different releases may differ in many ways. The first to be confirmed must not hide a violation.
            return self
                .agenda
                .next_required()
                .filter(|_| !self.changes.is_patch());
        }

        let trial = match self.clock.search_time_left() {
            Some(time_left) if self.suite_lag() <= SUITE_LAG_MIN => {
                self.agenda.next(&self.changes, time_left)
            }
            _ => None,
        };
        trial
            .or_else(|| self.agenda.next_required())
            .or_else(|| self.next_detour())
    }

    /// A further scenario, if all others have finished without testing the change.
    fn next_detour(&mut self) -> Option<Trial> {
        if !self.pairs.is_empty() || self.worst_regression().is_some() || self.is_pass_ruled_out() {
            return None;
        }
        untested_function(&self.changes.report(), self.options.accepted)?;
        self.agenda.next_detour(&self.changes)
    }

    /// Starts to investigate the differences in a pair of runs that are neither accepted nor already being tested.
    fn screen(&mut self, id: u64, trial: Arc<Trial>, pair: [Observation; 2]) -> anyhow::Result<()> {
        self.count_coverage(&trial, &pair);
        self.note_failed_limits(&trial, &pair);
        let is_accepted = |id| self.reason_to_accept(&trial, id).is_some();
        if pair[BASE].early_crash().is_some() || pair[NEW].early_crash().is_some_and(is_accepted) {
            self.agenda.complete(&trial);
        }
        let mut suspects = suspect::find(&pair, trial.sequence(), &self.noise);
        // A metric with labels appears at its first event, so one run without it does not mean that the build lacks it.
        suspects.retain(|suspect| {
            suspect.is_surveyed() || !self.exported.iter().all(|ids| ids.contains(&suspect.id))
        });
        // The shorter runs have already shown which crash the new build fixes.
        suspects.retain(|suspect| !trial.outlasts_crashes || suspect.effect != Effect::Better);
        for suspect in &mut suspects {
            if suspect.effect == Effect::Worse && self.may_differ_by_design(suspect) {
                suspect.effect = Effect::Changed;
            }
            self.noise.add_sighting(&suspect.id, suspect.new_is_higher);
        }
        self.investigate(id, Investigation::new(trial, pair), suspects)
    }

    fn may_differ_by_design(&self, suspect: &Suspect) -> bool {
        self.minor_releases.is_some() && !harm::is_fault_in_any_release(&suspect.id)
    }

    fn reason_to_accept(&self, trial: &Trial, id: &DifferenceId) -> Option<&'a str> {
        id.accepted_names()
            .iter()
            .find_map(|name| self.options.accepted.reason(name, trial.name()))
    }

    /// Whether this failure of the new build on a trial's plan rules out a pass.
    fn is_open(&self, trial: &Trial, id: &DifferenceId) -> bool {
        let mut entries = self.ledger.entries_of(trial.plan).iter();
        entries.any(|entry| entry.resolution == Resolution::Open && id.is_id_of(&entry.failure))
    }

    /// The open failures in a run of the new build that no investigation of its plan retests.
    fn uncovered_failures(&self, trial: &Trial, run: &Observation) -> Vec<DifferenceId> {
        let is_covered = |id: &DifferenceId| {
            self.investigations
                .values()
                .filter(|found| found.trial.plan == trial.plan)
                .flat_map(|found| &found.suspects)
                .any(|suspect| suspect.effect == Effect::Worse && suspect.is_retested_by(id))
        };
        run.signals
            .keys()
            .filter(|id| self.is_open(trial, id) && !is_covered(id))
            .cloned()
            .collect()
    }

    /// Starts to investigate the failures that first occur in a pair which is not compared as a whole, such as a retest.
    fn screen_failures(
        &mut self,
        id: u64,
        trial: Arc<Trial>,
        pair: &mut [Observation; 2],
    ) -> anyhow::Result<()> {
        let suspects: Vec<_> = self
            .uncovered_failures(&trial, &pair[NEW])
            .iter()
            .filter(|id| is_comparable(id, pair))
            .filter_map(|id| Suspect::of_signal(id, pair))
            .collect();
        if suspects.is_empty() || self.worst_regression() == Some(Severity::Violation) {
            return Ok(());
        }
        let kept = pair.each_mut().map(|run| Observation {
            dir: run.dir.take(),
            ..run.clone()
        });
        self.investigate(id, Investigation::new(trial, kept), suspects)
    }

    fn investigate(
        &mut self,
        id: u64,
        mut investigation: Investigation,
        mut suspects: Vec<Suspect>,
    ) -> anyhow::Result<()> {
        let trial = investigation.trial.clone();
        suspects.retain(|suspect| !self.is_closed_window(&trial, suspect));
        investigation.outlast_crash_of_base(&suspects);
        suspects.sort_by_key(|suspect| !suspect.signal.has_kept_state());
        let priority = |suspect: &Suspect| self.priority(&investigation, suspect);
        suspects.sort_by(|left, right| priority(right).total_cmp(&priority(left)));
        for suspect in suspects {
            let reason = self.reason_to_accept(&trial, &suspect.id);
            // Retests could not change the result, and only tolerances need them to tell a difference from noise.
            let is_allowed =
                self.may_differ_by_design(&suspect) && suspect.is_exact() && !self.options.strict;
            if reason.is_some() || is_allowed {
                self.report(&mut investigation, &suspect, Status::Accepted, reason)?;
                continue;
            }
            let others = self
                .investigations
                .values()
                .flat_map(|other| &other.suspects);
            let repeating = others.filter(|other| {
                other.matches > 0 && !self.rules_out_pass(&investigation, &suspect)
            });
            let is_duplicate = repeating
                .chain(&investigation.suspects)
                .any(|other| other.is_same(&suspect))
                || self.is_confirmed(&suspect);
            if is_duplicate {
                continue;
            }
            if investigation.suspects.len() < SUSPECTS_MAX {
                investigation.suspects.push(suspect);
            } else {
                self.coverage.not_retested += 1;
            }
        }
        let suspects = Vec::from_iter(
            investigation
                .suspects
                .iter()
                .map(|suspect| (&suspect.id, self.priority(&investigation, suspect).round())),
        );
        tracing::debug!(
            scenario = trial.name(),
            ?suspects,
            "compared a pair of runs"
        );
        self.add_sighting(&mut investigation)?;
        self.keep_if_open(id, investigation)?;
        if self.investigations.len() > INVESTIGATIONS_MAX {
            let all = self.investigations.iter();
            let weakest = all.min_by(|(_, a), (_, b)| {
                self.highest_priority(a)
                    .total_cmp(&self.highest_priority(b))
            });
            let weakest = weakest.map(|(id, _)| *id);
            if let Some(investigation) = weakest.and_then(|id| self.investigations.remove(&id)) {
                self.abandon(investigation)?;
            }
        }
        Ok(())
    }

    /// Writes the report of a violation at once, unless a similar one has been shown.
    fn add_sighting(&mut self, investigation: &mut Investigation) -> anyhow::Result<()> {
        let Some(suspect) = self.leading(investigation).cloned() else {
            return Ok(());
        };
        if self.is_pursued(investigation, &suspect)
            && !self.is_ending()
            && self
                .sightings
                .iter()
                .all(|(id, _)| !id.is_related_to(&suspect.id))
        {
            self.clock.stop_searches();
            let difference = investigation.report(
                &suspect,
                Status::Unconfirmed,
                self.builds,
                self.options.shown_out,
                &self.ledger,
            )?;
            self.sightings.push((suspect.id, difference));
        }
        Ok(())
    }

    /// Whether a suspect is a window that the base build has. Those are not retested, since each run samples other states.
    fn is_closed_window(&self, trial: &Trial, suspect: &Suspect) -> bool {
        let mut entries = self.ledger.entries_of(trial.plan).iter();
        suspect.id.is_window()
            && !entries.any(|entry| {
                entry.resolution != Resolution::Shared && suspect.covers(&entry.failure)
            })
    }

    fn drop_closed_windows(&mut self) -> anyhow::Result<()> {
        for (id, mut investigation) in std::mem::take(&mut self.investigations) {
            investigation
                .suspects
                .retain(|suspect| !self.is_closed_window(&investigation.trial, suspect));
            self.keep_if_open(id, investigation)?;
        }
        Ok(())
    }

    fn is_confirmed(&self, suspect: &Suspect) -> bool {
        self.differences.iter().any(|(id, found)| {
            (id, found.effect, found.status) == (&suspect.id, suspect.effect, Status::Confirmed)
        })
    }

    fn record_retest(
        &mut self,
        id: u64,
        retest: Retest,
        mut pair: [Observation; 2],
    ) -> anyhow::Result<()> {
        if let Some(investigation) = self.investigations.get_mut(&id) {
            investigation.take_example(&mut pair[NEW]);
        }
        pair.iter_mut().try_for_each(Observation::remove_dir)?;
        let Some(mut investigation) = self.investigations.remove(&id) else {
            return Ok(());
        };
        self.noise
            .compare_base_runs(&investigation.first_pair[BASE], &pair[BASE]);
        let standings = investigation
            .suspects
            .iter()
            .map(|suspect| (suspect.id.clone(), self.standing(&investigation, suspect)))
            .collect();
        for suspect in investigation.record(retest, pair, &mut self.budget, &standings) {
            tracing::debug!(
                %suspect.id,
                suspect.retests,
                suspect.matches,
                "decided a suspect"
            );
            if suspect.is_confirmed() {
                self.report(&mut investigation, &suspect, Status::Confirmed, None)?;
            } else {
                self.coverage.dismissed += 1;
                self.noise.add_dismissal(&suspect.id);
            }
        }
        self.keep_if_open(id, investigation)
    }

    fn keep_if_open(&mut self, id: u64, investigation: Investigation) -> anyhow::Result<()> {
        if investigation.suspects.is_empty() {
            return Ok(investigation.close()?);
        }
        self.investigations.insert(id, investigation);
        Ok(())
    }

    /// Adds a difference, unless it is already listed with the same or a stronger status.
    fn report(
        &mut self,
        investigation: &mut Investigation,
        suspect: &Suspect,
        status: Status,
        reason: Option<&str>,
    ) -> anyhow::Result<()> {
        let is_same = |(_, found): &(DifferenceId, Difference)| {
            found.id == suspect.id.to_string() && found.effect == suspect.effect
        };
        if self
            .differences
            .iter()
            .any(|found| is_same(found) && found.1.status <= status)
        {
            return Ok(());
        }
        let mut difference = investigation.report(
            suspect,
            status,
            self.builds,
            self.options.shown_out,
            &self.ledger,
        )?;
        difference.reason = reason.map(str::to_owned);
        difference.by_design = status == Status::Accepted && reason.is_none();
        if let Some(file) = &self.options.accepted.file {
            difference.command += &format!(" --known {}", quoted(file));
        }
        self.differences.retain(|found| !is_same(found));
        self.differences.push((suspect.id.clone(), difference));
        arrange(&mut self.differences);
        Ok(())
    }

    /// Stops retesting a trial's suspected differences. Those that have repeated, or that machine load cannot cause,
    /// are listed as unconfirmed. Reports lead with a violation of the new build, so it is listed only if it prevents a pass.
    fn abandon(&mut self, mut investigation: Investigation) -> anyhow::Result<()> {
        for suspect in std::mem::take(&mut investigation.suspects) {
            let has_always_repeated = suspect.matches == suspect.retests;
            let needs_no_repeat = suspect.is_exact() && suspect.severity() > Severity::Telemetry;
            let is_new_violation =
                suspect.severity() == Severity::Violation && suspect.effect == Effect::Worse;
            if suspect.matches >= 2 && !is_new_violation
                || has_always_repeated && needs_no_repeat
                || suspect.is_probable_regression()
                || self.rules_out_pass(&investigation, &suspect)
            {
                self.report(&mut investigation, &suspect, Status::Unconfirmed, None)?;
            } else {
                self.coverage.not_retested += 1;
            }
        }
        Ok(investigation.close()?)
    }

    fn suspect_ids(
        &self,
        is_wanted: impl Fn(&Investigation, &Suspect) -> bool,
    ) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for investigation in self.investigations.values() {
            let wanted = investigation
                .suspects
                .iter()
                .filter(|suspect| is_wanted(investigation, suspect));
            ids.extend(wanted.map(|suspect| suspect.id.to_string()));
        }
        ids
    }

    /// Ends the comparison. Also returns the IDs of the probable regressions whose tests did not finish.
    pub(crate) fn finish(mut self) -> anyhow::Result<(Comparison, BTreeSet<String>)> {
        let unresolved = self.suspect_ids(|_, suspect| suspect.is_probable_regression());
        let mut investigations =
            Vec::from_iter(std::mem::take(&mut self.investigations).into_values());
        investigations.sort_by(|left, right| {
            self.highest_priority(right)
                .total_cmp(&self.highest_priority(left))
        });
        for investigation in investigations {
            self.abandon(investigation)?;
        }
        for pending in self.pairs.values_mut() {
            pending
                .runs
                .iter_mut()
                .flatten()
                .try_for_each(Observation::remove_dir)?;
        }
        let differences: Vec<_> = self.reported().cloned().collect();
        let mut coverage = self.coverage;
        coverage.not_checked = self.gaps.into_notes(self.noise.count_unstable());
        coverage
            .not_checked
            .extend(self.agenda.not_checked(&coverage.new_gates));
        let (compared, sequences) = (coverage.scenarios.clone(), coverage.sequences);
        let is_compared = |name: &String| {
            compared.contains(name) || name == crate::compare::trial::REQUESTS && sequences > 0
        };
        coverage.probed.retain(|name| !is_compared(name));
        coverage.searched.retain(|name| !is_compared(name));
        coverage.new_only.retain(|(name, _)| !is_compared(name));
        let tested: Vec<_> = coverage.tested_scenarios().into_iter().cloned().collect();
        coverage
            .skipped
            .retain(|(name, _)| !is_compared(name) && !tested.contains(name));
        coverage.scenarios.sort();
        coverage
            .incomplete
            .retain(|(name, _)| !self.completed.contains(name));
        let unused = self.options.accepted.unused().join(", ");
        if !unused.is_empty() && !differences.iter().any(Difference::is_regression) {
            let warning = format!("These accepted differences did not occur: {unused}.");
            coverage.warnings.push(warning);
        }
        // The log has only the first warning.
        coverage
            .warnings
            .splice(..0, self.changes.describe_compilers());
        coverage
            .warnings
            .extend(self.failed_runs.finish(&self.ledger)?);
        let (runs, failures) = self.ledger.into_parts();
        let mut time_uses: Vec<_> = self.time_uses.into_values().collect();
        time_uses.sort_by(|left, right| right.processor_seconds.total_cmp(&left.processor_seconds));

        let comparison = Comparison {
            false_alarm_rate: FALSE_ALARM_RATE,
            allowance: self.minor_releases.map(|[new, base]| {
                format!(
                    "{new} and {base} are different minor releases, which may differ by design. Only violations and failed runs count as regressions. \
                     To also fail on responses, endpoints, files, logs and measurements, pass --against a build of {new}."
                )
            }),
            differences,
            functions: self.changes.report(),
            lines: self.changes.lines(),
            line_counts: self.changes.line_counts(),
            time_uses,
            coverage,
            runs,
            failures,
        };
        Ok((comparison, unresolved))
    }
}

/// Puts the most serious differences first, and relates each to the first one in its scenario. Improvements
/// are kept apart.
fn arrange(differences: &mut [(DifferenceId, Difference)]) {
    differences.sort_by_key(|(id, found)| {
        (
            found.status,
            found.effect,
            std::cmp::Reverse(Severity::of(id)),
            found.kind,
            id.is_timed(),
        )
    });
    let mut leading = BTreeMap::new();
    for (id, found) in differences
        .iter_mut()
        .filter(|(_, found)| found.status != Status::Accepted)
    {
        let severity = Severity::of(id);
        let key = (found.scenario.clone(), found.effect == Effect::Better);
        let (id, leading) = leading.entry(key).or_insert((found.id.clone(), severity));
        found.related = (*id != found.id && severity <= *leading).then(|| id.clone());
    }
}

#[cfg(test)]
mod tests;
