//! Queues the runs of a pair, and decides after the first whether the second is needed.
//!
//! Most trials run on the new build first, and on the base build only if something goes wrong. That also holds for a
//! scenario of the suite, once others have compared the builds on each changed line that it reaches. Its logs and
//! measurements are then listed as not covered. Measurements are compared only in runs without added faults, delayed
//! threads or crash states.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use reports::suite::comparison::record::{Resolution, RunPurpose};
use runner::campaign::resolution::Evidence;
use runner::cluster::ReachProbe;
use runner::system::deadline::Deadline;

use super::new_only::fail_if_inconclusive;
use super::{RETESTS, Scheduler};
use crate::compare::builds::{BASE, NEW};
use crate::compare::execution::Aim;
use crate::compare::id::DifferenceId;
use crate::compare::investigation::{Attempt, Retest};
use crate::compare::observation::{Observation, RunStatus};
use crate::compare::sources::{Source, Treatment};
use crate::compare::trial::Trial;

/// A scenario of the suite runs on the new build alone if this many others have compared the builds at each place that it
/// reaches.
const COMPARISONS_PER_PLACE: u32 = 2;

/// One run to execute.
pub(crate) struct Job {
    pub(super) pair: u64,
    /// Since the start of the comparison. Set when the job is taken.
    pub(super) start: Duration,
    pub(crate) build: usize,
    pub(crate) trial: Arc<Trial>,
    /// The breakpoints that this run sets on the changed code.
    pub(crate) reach: Option<Arc<ReachProbe>>,
    pub(crate) aim: Aim,
    pub(crate) deadline: Deadline,
}

#[derive(Debug)]
enum Purpose {
    /// Both builds run.
    Compare,
    /// The new build runs, and the base only if there is something to compare.
    Probe,
    /// The base build runs to show which syncs it lacks. A probe follows.
    LearnSyncs,
    /// One build runs a variant for the investigation with this ID.
    Rehearse(u64, Attempt),
    /// The base build runs because a rehearsal had another violation.
    FollowRehearsal,
    Retest(u64, Retest),
    /// The new build repeats a plan that the base cannot run.
    Recheck,
    /// The base build runs the plan of this trial without its gates. A recheck follows.
    Reference(Arc<Trial>),
}

impl Purpose {
    fn is_search(&self) -> bool {
        matches!(self, Self::Compare | Self::Probe | Self::LearnSyncs)
    }

    fn of_run(&self, job: &Job) -> RunPurpose {
        match self {
            _ if job.aim.is_kept_state() => RunPurpose::KeptState,
            Self::Rehearse(..) | Self::FollowRehearsal => RunPurpose::Rehearsal,
            Self::Retest(..) | Self::Recheck | Self::Reference(_) => RunPurpose::Retest,
            Self::Compare | Self::Probe | Self::LearnSyncs if job.trial.is_required => {
                RunPurpose::Suite
            }
            Self::Compare | Self::Probe | Self::LearnSyncs => RunPurpose::Search,
        }
    }

    fn window(&self) -> Option<&DifferenceId> {
        match self {
            Self::Rehearse(_, attempt) => attempt.window(),
            Self::Retest(_, retest) => retest.attempt.as_ref()?.window(),
            _ => None,
        }
    }
}

pub(super) struct PendingPair {
    trial: Arc<Trial>,
    purpose: Purpose,
    pub(super) runs: [Option<Observation>; 2],
}

impl Scheduler<'_> {
    pub(super) fn take_job(&mut self) -> Option<Job> {
        let job = self.jobs.pop_front()?;
        let start = self.clock.elapsed;
        Some(Job { start, ..job })
    }

    /// Whether a search has found a violation that the base build probably lacks, and the base's run has not finished. Stock
    /// etcd has windows that lose a change, so those must wait for that run.
    pub(super) fn awaits_base(&self) -> bool {
        self.pairs
            .values()
            .filter(|pair| pair.purpose.is_search())
            .any(|pair| {
                pair.runs[NEW]
                    .iter()
                    .flat_map(|run| &run.signals)
                    .any(|(id, signal)| {
                        self.is_open(&pair.trial, id)
                            && !id.is_timed()
                            && !self.base_violations.is_likely(id, signal)
                            && signal
                                .origin
                                .window
                                .as_ref()
                                .is_none_or(|window| window.lost_change().is_none())
                    })
            })
    }

    pub(super) fn start_trial(&mut self, mut trial: Trial) {
        // A run to the end repeats a plan that a crash has ended.
        if !trial.outlasts_crashes {
            trial.plan = self.next_pair;
        }
        let trial = Arc::new(trial);
        if trial.is_strict {
            let aim = Aim::SyncsOtherThan(self.base_violations.missing_syncs.clone());
            self.start(trial, Purpose::LearnSyncs, &[BASE], &aim);
        } else if trial.is_search() || trial.is_probe && self.changes.can_trace() {
            self.start(trial, Purpose::Probe, &[NEW], &Aim::Everything);
        } else {
            let builds = self.random_order();
            self.start(trial, Purpose::Compare, &builds, &Aim::Everything);
        }
    }

    pub(super) fn start_retest(&mut self, id: u64) -> Option<()> {
        let investigation = self.investigations.get(&id)?;
        let lead = self.leading(investigation)?;
        let omits_delays = self
            .ledger
            .awaits_run_without_delays(investigation.trial.plan);
        let is_aimed = !omits_delays && self.is_violation_of_new_alone(investigation, lead);
        let violation = is_aimed.then(|| lead.clone());
        let is_plain = !self.is_pursued(investigation, lead) || self.clock.is_past_end();
        let mut builds = self.random_order().to_vec();
        let investigation = self.investigations.get_mut(&id)?;
        let attempt = violation
            .as_ref()
            .map(|suspect| investigation.attempt(suspect, &self.changes, is_plain));
        let (mut trial, mut aim) = investigation.variant(attempt.as_ref());
        if omits_delays {
            trial = trial.without_delays();
        }
        // If the base build stalls too, only the full wait shows whether it has the hang.
        if let Some(suspect) = violation
            && suspect.is_hang()
            && suspect.runs_with_event(BASE) == 0
        {
            aim = Aim::Stall(Box::new(suspect));
        }
        let purpose = match attempt {
            Some(attempt) if attempt.is_rehearsal => {
                builds = vec![if aim.is_kept_state() { BASE } else { NEW }];
                Purpose::Rehearse(id, attempt)
            }
            attempt => Purpose::Retest(id, investigation.start_pair(attempt)),
        };
        self.coverage.retests += builds.len() as u64;
        self.start(trial, purpose, &builds, &aim);
        Some(())
    }

    /// Repeats a plan that only the new build can run. If a resemblance has recurred, the base build first runs it without its gates.
    pub(super) fn start_recheck(&mut self, trial: Arc<Trial>) {
        let resemblances = self.ledger.open_resemblances(trial.plan);
        if !trial.gates.is_empty() && resemblances.iter().any(Evidence::has_recurred) {
            self.coverage.retests += 1;
            let plain = trial.without_gates();
            self.start(plain, Purpose::Reference(trial), &[BASE], &Aim::Everything);
        } else {
            self.repeat_alone(trial);
        }
    }

    fn repeat_alone(&mut self, mut trial: Arc<Trial>) {
        Arc::make_mut(&mut trial).omits_delays = self.ledger.awaits_run_without_delays(trial.plan);
        self.coverage.retests += 1;
        self.start(trial, Purpose::Recheck, &[NEW], &Aim::Everything);
    }

    fn random_order(&mut self) -> [usize; 2] {
        [[NEW, BASE], [BASE, NEW]][self.order.below(2) as usize]
    }

    fn start(&mut self, trial: Arc<Trial>, purpose: Purpose, builds: &[usize], aim: &Aim) {
        let pair = self.next_pair;
        self.next_pair += 1;
        tracing::debug!(pair, name = trial.name(), ?trial.source, ?trial.rows, ?trial.variations, ?purpose, ?self.clock.elapsed, "queued runs");
        for &build in builds {
            self.queue(pair, build, trial.clone(), &purpose, aim.clone());
        }
        self.pairs.insert(
            pair,
            PendingPair {
                trial,
                purpose,
                runs: [None, None],
            },
        );
    }

    /// Retests have no breakpoints, which would slow the builds down unequally.
    fn queue(&mut self, pair: u64, build: usize, trial: Arc<Trial>, purpose: &Purpose, aim: Aim) {
        let mut breakpoints = if purpose.is_search() {
            self.changes.breakpoints(build, trial.is_search())
        } else {
            None
        };
        // Counting would distort measurements.
        let mut counted = if build == NEW && (trial.is_search() || trial.sequence().is_some()) {
            self.changes.counted_addresses()
        } else {
            BTreeMap::new()
        };
        if let Some((_, addresses)) = &mut breakpoints
            && build == NEW
            && trial.source == Some(Source::Generated(Treatment::Plain))
        {
            for (entry, limit) in self.changes.unclassified_neighbours() {
                addresses.push(entry);
                counted.insert(entry, limit);
            }
        }
        let deadline = match purpose {
            Purpose::Probe | Purpose::LearnSyncs if !trial.is_required => {
                self.clock.searches_end.clone()
            }
            _ => self.clock.runs_end.clone(),
        };
        self.jobs.push_back(Job {
            pair,
            start: Duration::ZERO,
            build,
            trial,
            reach: breakpoints.map(|(symbols, addresses)| {
                let rechecked = self.changes.addresses_to_recheck(build);
                ReachProbe::new(symbols, addresses, counted, rechecked)
            }),
            aim,
            deadline,
        });
    }

    /// Records a finished run.
    pub(crate) fn record(&mut self, job: Job, mut run: Observation) -> anyhow::Result<()> {
        let pending = self.pairs.get(&job.pair);
        let is_reference =
            pending.is_some_and(|pair| matches!(pair.purpose, Purpose::Reference(_)));
        if job.trial.is_new_only() && !is_reference {
            // The base's job was queued before that was known, and has run nothing.
            if job.build == BASE {
                return Ok(());
            }
            fail_if_inconclusive(&job.trial, &mut run);
        }
        let pending = self
            .pairs
            .remove(&job.pair)
            .expect("a pair is pending until its last run is recorded");
        // A stall repeats the hang that the new build has shown in full. It must not make that hang look shared.
        if let (Aim::Stall(suspect), NEW, true) = (&job.aim, job.build, run.has_stalled) {
            run.signals
                .insert(suspect.id.clone(), suspect.signal.clone());
        }
        run.excuse_crash_effects(|id, signal| {
            self.has_listed_cause(&job.trial, signal)
                || self.reason_to_accept(&job.trial, id).is_some()
        });
        let violations: Vec<_> = run.violations().map(ToString::to_string).collect();
        tracing::debug!(job.pair, job.build, ?run.took, ?run.processor_time, ?run.status, ?violations, "finished a run");
        self.count_effort(&job, &pending.purpose, &run);
        let is_required = pending.trial.is_required && pending.purpose.is_search();
        if run.status == RunStatus::OutOfTime {
            self.coverage.retests -= u64::from(!pending.purpose.is_search());
            if is_required {
                self.agenda.retry(&job.trial);
            }
        } else {
            self.clock
                .record_run(job.trial.planned_time(), run.took, is_required);
            self.count_run(&job, &run);
        }
        // A state that the new build left says nothing about the states of the base.
        if job.build == BASE && !job.aim.is_kept_state() {
            self.base_violations.record(&run);
        }
        let purpose = &pending.purpose;
        let record = self.describe_run(&job, purpose.of_run(&job), purpose.window(), &run);
        let is_whole_plan = job.trial.is_required
            && job.trial.gates.is_empty()
            && !record.is_variant
            && record.aimed_at.is_none();
        if job.build == NEW && is_whole_plan && run.is_whole() && run.skipped_expectations == 0 {
            self.completed.insert(record.scenario.clone());
        }
        self.failed_runs.add(&record, &mut run);
        self.ledger.record(record);
        self.advance(&job, pending, run)?;
        self.drop_closed_windows()?;
        self.failed_runs.prune(&self.ledger)?;
        self.update_deadlines();
        Ok(())
    }

    /// Records what a run has cost and, if it is part of the search, what it has gained.
    fn count_effort(&mut self, job: &Job, purpose: &Purpose, run: &Observation) {
        let activity = match job.trial.source {
            _ if !purpose.is_search() => RETESTS.to_owned(),
            _ if job.trial.is_required => "The suite and the surveys".to_owned(),
            source => source.map(Source::describe).unwrap_or_default(),
        };
        let seconds = run.processor_time.as_secs_f64();
        let total = self.time_uses.entry(activity.clone()).or_default();
        total.activity = activity;
        total.runs += 1;
        total.processor_seconds += seconds;
        if purpose.is_search() {
            let mut exposures = match job.build {
                BASE => None,
                // A trial that cannot run here must not look like a cheap one.
                _ if !run.has_verdict() => Some(Vec::new()),
                _ => Some(self.changes.exposures(run.hit_counts())),
            };
            if self.changes.is_far_from_files && job.trial.source.is_some_and(Source::has_crashes) {
                // A crash meets only the files that code has left, however often it ran.
                for exposure in exposures.iter_mut().flatten() {
                    exposure.count = 1;
                }
            }
            self.agenda
                .record(&job.trial, seconds, exposures.as_deref());
        }
    }

    fn advance(
        &mut self,
        job: &Job,
        mut pending: PendingPair,
        mut run: Observation,
    ) -> anyhow::Result<()> {
        let trial = pending.trial.clone();
        if let Purpose::Reference(gated) = pending.purpose {
            self.repeat_alone(gated);
            return Ok(run.remove_dir()?);
        }
        if trial.is_new_only() {
            return self.settle_new_only(trial, run);
        }
        let next_purpose = match &pending.purpose {
            Purpose::LearnSyncs if run.status == RunStatus::OutOfTime => return Ok(()),
            Purpose::LearnSyncs => {
                let aim = Aim::SyncsOtherThan(self.base_violations.missing_syncs.clone());
                self.start(trial, Purpose::Probe, &[NEW], &aim);
                return Ok(run.remove_dir()?);
            }
            Purpose::Probe if self.settle_probe(&trial, &run) => return Ok(run.remove_dir()?),
            Purpose::Probe => Some(Purpose::Compare),
            Purpose::Rehearse(id, attempt) => {
                let has_other =
                    job.build == NEW && !self.uncovered_failures(&trial, &run).is_empty();
                if let Some(investigation) = self.investigations.get_mut(id) {
                    investigation.record_rehearsal(attempt, job.build, &run);
                }
                if !has_other {
                    return Ok(run.remove_dir()?);
                }
                self.coverage.retests += 1;
                Some(Purpose::FollowRehearsal)
            }
            _ => None,
        };
        if let Some(purpose) = next_purpose {
            let lead = run.violations().min_by_key(|id| {
                (
                    !self.is_open(&trial, id),
                    !run.signals[*id].has_kept_state(),
                )
            });
            let origin = lead
                .map(|id| run.signals[id].origin.clone())
                .unwrap_or_default();
            self.queue(
                job.pair,
                BASE,
                trial.until_window(&origin),
                &purpose,
                Aim::at(&origin),
            );
            // It comes before any run that is waiting.
            self.jobs.rotate_right(1);
            pending.purpose = purpose;
        }

        pending.runs[job.build] = Some(run);
        let [Some(new), Some(base)] = pending.runs else {
            self.pairs.insert(job.pair, pending);
            if self.awaits_base() {
                self.clock.stop_searches();
            }
            return Ok(());
        };
        let mut pair = [new, base];
        let has_finished = pair.iter().all(|run| run.status != RunStatus::OutOfTime);
        if has_finished && pending.purpose.is_search() {
            return self.screen(job.pair, trial, pair);
        }
        self.screen_failures(job.pair, trial, &mut pair)?;
        match pending.purpose {
            Purpose::Retest(id, retest) => self.record_retest(id, retest, pair),
            _ => Ok(pair.iter_mut().try_for_each(Observation::remove_dir)?),
        }
    }

    /// Records a probe and returns true, unless the base build must run too.
    fn settle_probe(&mut self, trial: &Trial, run: &Observation) -> bool {
        let mut entries = self.ledger.entries_of(trial.plan).iter();
        if entries.any(|entry| entry.resolution != Resolution::Shared) {
            return false;
        }
        if run.status == RunStatus::OutOfTime {
            return true;
        }
        if run.status != RunStatus::Decided {
            // An added fault may upset the other steps.
            return run.has_verdict() && trial.has_added_fault();
        }
        if trial.is_search() {
            self.count_search(trial, run);
            return true;
        }
        if trial.is_required {
            let places = self.changes.exposures(run.hit_counts()).into_iter();
            let comparisons = places.map(|exposure| {
                let count = self.comparisons.entry(exposure.place).or_default();
                *count += 1;
                *count
            });
            let is_enough = comparisons.min() > Some(COMPARISONS_PER_PLACE);
            if is_enough {
                self.count_search(trial, run);
            }
            return is_enough;
        }
        let reached_nothing =
            matches!(&run.reached, Some(Ok(reached)) if reached.counts.is_empty());
        if reached_nothing && trial.sequence().is_none() {
            self.coverage.probed.push(trial.name().to_owned());
        }
        reached_nothing || !self.clock.allows_retest(run.took) || self.is_ending()
    }
}
