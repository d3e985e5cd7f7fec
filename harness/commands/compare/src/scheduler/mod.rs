//! Decides which run starts next, and turns finished pairs of runs into differences and coverage.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use checker::history::words::count;
use failpoints::symbol::Symbols;
use reports::quoted;
use reports::suite::comparison::{
    Comparison, Coverage, Difference, DifferenceKind, Effect, Status,
};
use scenarios::stream::Stream;

use crate::Options;
use crate::agenda::Agenda;
use crate::changes::Changes;
use crate::evidence::{ErrorBudget, FALSE_ALARM_RATE};
use crate::investigation::Investigation;
use crate::observation::{METRIC_FAMILY, Observation, RunStatus};
use crate::suspect::{self, BASE, NEW, Suspect};
use crate::trial::{Builds, Trial, Workload};

/// While there is time, one run in this many may retest a difference that is probably noise or an improvement.
const BACKGROUND_SHARE: u64 = 4;
/// After this fraction of the time limit, retests of low-priority differences run before searches for new ones.
const RETESTS_FIRST_AFTER: f64 = 0.85;
/// How long probable regressions are still retested after the time is up.
const GRACE_PERIOD: Duration = Duration::from_secs(180);
/// The maximum number of suspected differences kept per trial, and of trials that wait for retests. The weakest are
/// dropped.
const SUSPECTS_MAX: usize = 32;
const INVESTIGATIONS_MAX: usize = 40;
/// The comparison is inconclusive if it ends while an unconfirmed regression has at least this e-value.
const OPEN_EVIDENCE_MIN: f64 = 8.0;

/// One run to execute.
pub(crate) struct Job {
    pair: u64,
    pub(crate) build: usize,
    pub(crate) trial: Arc<Trial>,
    /// The symbol table and the addresses of the changed functions on which this run sets breakpoints.
    pub(crate) breakpoints: Option<(Arc<Symbols>, Vec<u64>)>,
}

struct PendingPair {
    runs: [Option<Observation>; 2],
    /// For a retest, the ID of its investigation and the number of its pair of runs. `None` for a run that searches for
    /// new differences.
    retest: Option<(u64, u32)>,
    /// Whether the base build runs only if the new build's run turns out to execute a changed function.
    is_probing: bool,
}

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
    /// The differences that are being retested, by the ID of the pair of runs that first showed them.
    investigations: BTreeMap<u64, Investigation>,
    budget: ErrorBudget,
    background_runs: u64,
    /// How often each suspected difference was dismissed because it did not repeat.
    dismissals: BTreeMap<String, u32>,
    /// The violations that the base build had in any run.
    base_violations: BTreeSet<String>,
    /// The IDs of the metrics that each build exported in any run.
    exported: [BTreeSet<String>; 2],
    pub(crate) differences: Vec<Difference>,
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
            investigations: BTreeMap::new(),
            budget: ErrorBudget::default(),
            background_runs: 0,
            dismissals: BTreeMap::new(),
            base_violations: BTreeSet::new(),
            exported: Default::default(),
            differences: Vec::new(),
            coverage: Coverage::default(),
        }
    }

    fn has_regression(&self) -> bool {
        self.differences.iter().any(Difference::is_regression)
    }

    /// The next run, or `None` if there is none until another finishes.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Job> {
        if self.has_regression() && self.changes.is_patch() {
            return None;
        }
        if self.jobs.is_empty() {
            self.start_pair(now.saturating_duration_since(self.options.start));
        }
        self.jobs.pop_front()
    }

    fn start_pair(&mut self, elapsed: Duration) {
        let time = self.options.time;
        let is_within =
            |limit: fn(Duration) -> Duration| time.is_some_and(|time| elapsed < limit(time));
        let may_retest = time.is_none() || is_within(|time| time.saturating_add(GRACE_PERIOD));
        // Different releases may differ in many ways. The first to be confirmed must not hide a violation.
        let is_ending = self.has_regression();
        let is_violation = |suspect: &Suspect| {
            (suspect.kind(), suspect.effect) == (DifferenceKind::Violation, Effect::Worse)
        };
        let may_be_another_bug = |investigation: &Investigation| {
            let mut regressions = self
                .differences
                .iter()
                .filter(|found| found.is_regression());
            investigation.suspects.iter().any(is_violation)
                && !regressions.any(|found| {
                    found.kind == DifferenceKind::Violation
                        && found.scenario == investigation.trial.name()
                })
        };
        let is_time_up = time.is_some_and(|time| elapsed >= time);
        let urgent = self.strongest(|investigation| {
            investigation.is_urgent(is_time_up) && (!is_ending || may_be_another_bug(investigation))
        });
        if let Some(id) = urgent.filter(|_| may_retest) {
            return self.start_retest(id);
        }
        let has_time = is_within(|time| time) && !is_ending;
        let background = self.strongest(|_| !is_ending && (has_time || time.is_none()));
        let is_due = self.background_runs * BACKGROUND_SHARE < self.coverage.runs
            || has_time && !is_within(|time| time.mul_f64(RETESTS_FIRST_AFTER));
        let trial = match background {
            Some(_) if is_due => None,
            _ if has_time => self.agenda.next(&self.changes),
            _ => self.agenda.next_required(),
        };
        match (trial, background) {
            (Some(trial), _) => self.queue_pair(Arc::new(trial), None),
            (None, Some(id)) => {
                self.background_runs += 2;
                self.start_retest(id);
            }
            (None, None) => {}
        }
    }

    /// The most promising set of suspected differences that is `eligible` and needs another pair of runs.
    fn strongest(&self, eligible: impl Fn(&Investigation) -> bool) -> Option<u64> {
        let all = self.investigations.iter();
        let open = all.filter(|(_, found)| found.has_room() && eligible(found));
        let strongest = open.max_by(|(_, a), (_, b)| self.priority(a).total_cmp(&self.priority(b)));
        strongest.map(|(id, _)| *id)
    }

    fn priority(&self, investigation: &Investigation) -> f64 {
        let (suspects, starved) = (investigation.suspects.iter(), investigation.was_starved());
        let priorities = suspects.map(|suspect| self.suspect_priority(suspect, starved));
        priorities.fold(0.0, f64::max)
    }

    fn suspect_priority(&self, suspect: &Suspect, starved: bool) -> f64 {
        let dismissals = f64::from(self.dismissals.get(&suspect.id).copied().unwrap_or(0));
        let weight = match (suspect.effect, suspect.kind()) {
            (Effect::Worse, DifferenceKind::Violation) => 100.0,
            (Effect::Worse, DifferenceKind::Response | DifferenceKind::Endpoint) => 10.0,
            (Effect::Worse, _) | (Effect::Better, DifferenceKind::Violation) => 1.0,
            (Effect::Better | Effect::Changed, _) => 0.1,
        };
        let repeats = f64::from(1 + 4 * suspect.matches);
        weight * repeats * suspect.strength(starved) / (1.0 + dismissals).powi(2)
    }

    fn start_retest(&mut self, id: u64) {
        if let Some(investigation) = self.investigations.get_mut(&id) {
            let (trial, number) = (investigation.trial.clone(), investigation.start_pair());
            self.queue_pair(trial, Some((id, number)));
        }
    }

    /// Queues a run on each build, in random order. Retests have no breakpoints, which would slow one build down.
    fn queue_pair(&mut self, trial: Arc<Trial>, retest: Option<(u64, u32)>) {
        let pair = self.next_pair;
        self.next_pair += 1;
        let is_traced = retest.is_none() && !matches!(trial.workload, Workload::FunctionFault(_));
        let mut breakpoints = self.changes.breakpoints(NEW).filter(|_| is_traced);
        let is_probing = trial.is_probe && breakpoints.is_some();
        let builds: &[usize] = match (is_probing, self.order.below(2)) {
            (true, _) => &[NEW],
            (false, 0) => &[NEW, BASE],
            (false, _) => &[BASE, NEW],
        };
        self.jobs.extend(builds.iter().map(|&build| Job {
            pair,
            build,
            trial: trial.clone(),
            breakpoints: breakpoints.take_if(|_| build == NEW),
        }));
        let pending = PendingPair {
            runs: [None, None],
            retest,
            is_probing,
        };
        self.pairs.insert(pair, pending);
    }

    /// Records a finished run.
    pub(crate) fn record(&mut self, job: Job, mut run: Observation) -> anyhow::Result<()> {
        self.coverage.runs += u64::from(!matches!(run.status, RunStatus::Skipped(_)));
        if let Some(reached) = &run.reached {
            self.changes.record(job.trial.name(), job.build, reached);
        }
        let ids = run.signals.keys();
        self.exported[job.build].extend(ids.filter(|id| id.starts_with(METRIC_FAMILY)).cloned());
        if job.build == BASE {
            let violations = run
                .signals
                .iter()
                .filter(|(_, signal)| signal.guarantee.is_some());
            self.base_violations
                .extend(violations.map(|(id, _)| id.clone()));
        }
        let Some(mut pending) = self.pairs.remove(&job.pair) else {
            return Ok(run.remove_dir()?);
        };
        if std::mem::take(&mut pending.is_probing) {
            let reached_nothing = matches!(&run.reached, Some(Ok(entries)) if entries.is_empty());
            if reached_nothing
                && run.status == RunStatus::Decided
                && !run.has_kind(DifferenceKind::Violation)
            {
                if job.trial.sequence().is_none() {
                    self.coverage.probed.push(job.trial.name().to_owned());
                }
                return Ok(run.remove_dir()?);
            }
            self.jobs.push_back(Job {
                pair: job.pair,
                build: BASE,
                trial: job.trial.clone(),
                breakpoints: None,
            });
        }
        pending.runs[job.build] = Some(run);
        match (pending.runs, pending.retest) {
            ([Some(new), Some(base)], Some((id, number))) => {
                self.record_retest(id, number, [new, base])
            }
            ([Some(new), Some(base)], None) => self.screen(job.pair, job.trial, [new, base]),
            (runs, _) => {
                self.pairs.insert(job.pair, PendingPair { runs, ..pending });
                Ok(())
            }
        }
    }

    /// Starts to investigate the differences in a pair of runs that are neither accepted nor already being tested.
    fn screen(&mut self, id: u64, trial: Arc<Trial>, pair: [Observation; 2]) -> anyhow::Result<()> {
        self.count_coverage(&trial, &pair);
        self.note_failed_limits(trial.name(), &pair);
        let mut suspects = suspect::find(&pair, trial.sequence());
        // A metric with labels appears at its first event, so one run without it does not mean that the build lacks it.
        suspects.retain(|suspect| !self.exported.iter().all(|ids| ids.contains(&suspect.id)));
        let mut investigation = Investigation::new(trial.clone(), pair);
        let starved = investigation.was_starved();
        let priority = |suspect: &Suspect| self.suspect_priority(suspect, starved);
        suspects.sort_by(|left, right| priority(right).total_cmp(&priority(left)));
        for suspect in suspects {
            if let Some(reason) = self.options.accepted.reason(&suspect.id, trial.name()) {
                self.report(&mut investigation, &suspect, Status::Accepted, Some(reason))?;
                continue;
            }
            let others = self
                .investigations
                .values()
                .flat_map(|other| &other.suspects);
            let repeating = others.filter(|other| other.matches > 0);
            let is_duplicate = repeating
                .chain(&investigation.suspects)
                .any(|other| other.is_same(&suspect))
                || self.is_confirmed(&suspect);
            if !is_duplicate && investigation.suspects.len() < SUSPECTS_MAX {
                investigation.suspects.push(suspect);
            }
        }
        let suspects = Vec::from_iter(investigation.suspects.iter().map(|suspect| &suspect.id));
        tracing::debug!(
            scenario = trial.name(),
            ?suspects,
            "compared a pair of runs"
        );
        self.keep_if_open(id, investigation)?;
        if self.investigations.len() > INVESTIGATIONS_MAX {
            let all = self.investigations.iter();
            let weakest =
                all.min_by(|(_, a), (_, b)| self.priority(a).total_cmp(&self.priority(b)));
            let weakest = weakest.map(|(id, _)| *id);
            if let Some(investigation) = weakest.and_then(|id| self.investigations.remove(&id)) {
                self.abandon(investigation)?;
            }
        }
        Ok(())
    }

    fn is_confirmed(&self, suspect: &Suspect) -> bool {
        self.differences.iter().any(|found| {
            (&found.id, found.effect, found.status)
                == (&suspect.id, suspect.effect, Status::Confirmed)
        })
    }

    /// Records a limit or expectation that the base build fails, and the expectations that a failure kept from being checked.
    fn note_failed_limits(&mut self, name: &str, pair: &[Observation; 2]) {
        let coverage = &mut self.coverage;
        let [new, base] = pair.each_ref().map(Observation::unexplained_limit);
        let mut warn = |start: String, rest: &str| {
            if !coverage
                .warnings
                .iter()
                .any(|warning| warning.starts_with(&start))
            {
                coverage.warnings.push(format!("{start}{rest}."));
            }
        };
        if let Some(failure) = base {
            warn(format!("The base build fails {name}: "), &failure.text);
        }
        let skipped = pair[NEW].skipped_expectations as usize;
        let Some(failure) = new.filter(|_| skipped > 0) else {
            return;
        };
        let steps = count(skipped, "later step");
        warn(
            format!("Not checked in {name}, after a failed expectation: "),
            &steps,
        );
        if base.is_some() && coverage.incomplete.iter().all(|(other, _)| other != name) {
            coverage
                .incomplete
                .push((name.to_owned(), failure.text.clone()));
        }
    }

    fn count_coverage(&mut self, trial: &Trial, pair: &[Observation; 2]) {
        let name = trial.name().to_owned();
        let reason = match (&pair[NEW].status, &pair[BASE].status) {
            (RunStatus::Skipped(why), _) | (_, RunStatus::Skipped(why)) => {
                self.agenda.exclude(&name);
                Some(why.clone())
            }
            (RunStatus::Failed(why), _) | (_, RunStatus::Failed(why)) => {
                self.agenda.retry(trial);
                Some(format!("a run failed: {why}"))
            }
            (RunStatus::Inconclusive, _)
                if !matches!(trial.workload, Workload::FunctionFault(_)) =>
            {
                self.agenda.retry(trial);
                let mut signals = pair[NEW].signals.values();
                let failure = signals.find(|signal| signal.kind == DifferenceKind::Failure);
                let why = String::from_iter(failure.map(|failure| format!(". {}", failure.text)));
                Some(if pair[BASE].status == RunStatus::Inconclusive {
                    format!("the runs of both builds were inconclusive{why}")
                } else {
                    format!("the new build's run was inconclusive{why}")
                })
            }
            _ => None,
        };
        let coverage = &mut self.coverage;
        match (&trial.workload, reason) {
            (Workload::FunctionFault(_), reason) => {
                coverage.function_faults += u64::from(reason.is_none())
            }
            (Workload::Requests(_), None) => {
                let transcripts = pair.iter().filter_map(|run| run.transcript.as_ref());
                let responses = transcripts
                    .map(|transcript| transcript.responses.len())
                    .min();
                coverage.responses += responses.unwrap_or(0) as u64;
                coverage.sequences += 1;
            }
            (Workload::Scenario(_), None) if !coverage.scenarios.contains(&name) => {
                coverage.scenarios.push(name)
            }
            (_, Some(why)) if coverage.skipped.iter().all(|(other, _)| *other != name) => {
                coverage.skipped.push((name, format!("{why:.600}")));
            }
            _ => {}
        }
    }

    fn record_retest(
        &mut self,
        id: u64,
        number: u32,
        mut pair: [Observation; 2],
    ) -> anyhow::Result<()> {
        pair.iter_mut().try_for_each(Observation::remove_dir)?;
        let Some(mut investigation) = self.investigations.remove(&id) else {
            return Ok(());
        };
        for suspect in investigation.record(number, pair, &mut self.budget) {
            tracing::debug!(
                suspect.id,
                suspect.retests,
                suspect.matches,
                "decided a suspect"
            );
            if suspect.is_confirmed() {
                self.report(&mut investigation, &suspect, Status::Confirmed, None)?;
            } else if self.is_new_violation(&suspect) {
                self.report(&mut investigation, &suspect, Status::Unconfirmed, None)?;
            } else {
                self.coverage.dismissed += 1;
                *self.dismissals.entry(suspect.id).or_default() += 1;
            }
        }
        self.keep_if_open(id, investigation)
    }

    /// Whether the checker proved a violation that only the new build has had, and that no known bug explains. Such a
    /// violation is reported even if it is too rare to be attributed to the change.
    fn is_new_violation(&self, suspect: &Suspect) -> bool {
        (suspect.kind(), suspect.effect) == (DifferenceKind::Violation, Effect::Worse)
            && suspect.signal.known_bug.is_none()
            && suspect.runs_with_event(BASE) == 0
            && !self.base_violations.contains(&suspect.id)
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
        let is_same = |found: &Difference| found.id == suspect.id && found.effect == suspect.effect;
        if self
            .differences
            .iter()
            .any(|found| is_same(found) && found.status <= status)
        {
            return Ok(());
        }
        let mut difference =
            investigation.report(suspect, status, self.builds, self.options.shown_out)?;
        difference.reason = reason.map(str::to_owned);
        if let Some(file) = &self.options.accepted.file {
            difference.command += &format!(" --known {}", quoted(file));
        }
        self.differences.retain(|found| !is_same(found));
        self.differences.push(difference);
        Ok(())
    }

    /// Stops retesting a trial's suspected differences. Those that have repeated, or that machine load cannot cause,
    /// are listed as unconfirmed.
    fn abandon(&mut self, mut investigation: Investigation) -> anyhow::Result<()> {
        for suspect in std::mem::take(&mut investigation.suspects) {
            let is_exact = matches!(
                suspect.kind(),
                DifferenceKind::Response | DifferenceKind::Endpoint
            );
            if suspect.matches >= 2
                || is_exact && suspect.matches == suspect.retests
                || self.is_new_violation(&suspect)
            {
                self.report(&mut investigation, &suspect, Status::Unconfirmed, None)?;
            } else {
                self.coverage.not_retested += 1;
            }
        }
        Ok(investigation.close()?)
    }

    /// Ends the comparison. Also returns the IDs of the probable regressions whose tests did not finish.
    pub(crate) fn finish(mut self) -> anyhow::Result<(Comparison, BTreeSet<String>)> {
        let suspects = self
            .investigations
            .values()
            .flat_map(|found| &found.suspects);
        let open = suspects.filter(|suspect| {
            suspect.effect == Effect::Worse && suspect.evidence() >= OPEN_EVIDENCE_MIN
        });
        let open = open.map(|suspect| suspect.id.clone()).collect();
        let mut investigations =
            Vec::from_iter(std::mem::take(&mut self.investigations).into_values());
        investigations.sort_by(|left, right| self.priority(right).total_cmp(&self.priority(left)));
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
        let (mut coverage, mut differences) = (self.coverage, self.differences);
        let (compared, sequences) = (coverage.scenarios.clone(), coverage.sequences);
        let is_compared = |name: &String| {
            compared.contains(name) || name == crate::trial::REQUESTS && sequences > 0
        };
        coverage.probed.retain(|name| !is_compared(name));
        coverage.skipped.retain(|(name, _)| !is_compared(name));
        coverage.scenarios.sort();
        let unused = self.options.accepted.unused().join(", ");
        if !unused.is_empty() && !differences.iter().any(Difference::is_regression) {
            let warning = format!("These accepted differences did not occur: {unused}.");
            coverage.warnings.push(warning);
        }
        differences.sort_by_key(|found| (found.status, found.effect, found.kind));
        let comparison = Comparison {
            false_alarm_rate: FALSE_ALARM_RATE,
            differences,
            functions: self.changes.report(),
            lines: Vec::new(),
            coverage,
        };
        Ok((comparison, open))
    }
}

#[cfg(test)]
mod tests;
