//! Judges the trials that only the new build can run, because the base lacks a function, failpoint, flag or gate.
//!
//! Nothing can show that the base is better or no better, so one violation that no known bug explains is a regression,
//! as in a job without a base. Any other failure stays open in the ledger, unless it is a timeout or a resemblance that its
//! rechecks do not repeat, or that the base has without the plan's gates. So does a member that never serves with a flipped gate, since the gate may need another flag.

use std::sync::Arc;

use reports::suite::comparison::record::Resolution;
use reports::suite::comparison::{DifferenceKind, Status};
use runner::campaign::resolution::{self, Evidence};

use super::Scheduler;
use crate::compare::builds::NEW;
use crate::compare::evidence::RECHECKS;
use crate::compare::harm::is_fault_in_any_release;
use crate::compare::id::DifferenceId;
use crate::compare::investigation::Investigation;
use crate::compare::observation::{Observation, RunStatus, Signal};
use crate::compare::suspect::{PAIRS_MAX, Suspect};
use crate::compare::trial::Trial;

/// Gives an inconclusive run a failure if it has none, so that the ledger does not take it for a pass. The steps of a
/// trial with an added fault are expected to fail.
pub(super) fn fail_if_inconclusive(trial: &Trial, run: &mut Observation) {
    if run.status == RunStatus::Inconclusive
        && !trial.has_added_fault()
        && !run.has_kind(DifferenceKind::Failure)
    {
        let signal = Signal::timeout("The run is inconclusive");
        run.signals.insert(DifferenceId::RunFailure, signal);
    }
}

impl Scheduler<'_> {
    pub(super) fn settle_new_only(
        &mut self,
        trial: Arc<Trial>,
        run: Observation,
    ) -> anyhow::Result<()> {
        let pair = [run, Observation::skipped(String::new())];
        self.count_new_only(&trial, &pair);
        let failures = pair[NEW].signals.keys();
        let suspects: Vec<_> = failures
            .filter(|id| is_fault_in_any_release(id))
            .filter_map(|id| Suspect::of_signal(id, &pair))
            .collect();
        let is_rechecked = self.may_be_cleared(&trial, &pair[NEW]);
        let may_lack_flag = !trial.gates.is_empty() && pair[NEW].never_served;
        let mut investigation = Investigation::new(trial.clone(), pair);
        for suspect in suspects {
            let reason = self.reason_to_accept(&trial, &suspect.id);
            let status = if reason.is_some() {
                Status::Accepted
            } else if is_rechecked || !self.is_open(&trial, &suspect.id) {
                continue;
            } else if suspect.kind() == DifferenceKind::Violation
                && !may_lack_flag
                && !suspect.signal.only_resembles
            {
                Status::Confirmed
            } else {
                Status::Unconfirmed
            };
            self.report(&mut investigation, &suspect, status, reason)?;
        }
        if is_rechecked {
            self.start_recheck(trial);
        }
        Ok(investigation.close()?)
    }

    /// Whether further runs can clear the plan's open failures: timeouts that only its first run had, or resemblances.
    fn may_be_cleared(&self, trial: &Trial, latest: &Observation) -> bool {
        let entries = self.ledger.entries_of(trial.plan).iter();
        let mut open = entries
            .filter(|entry| entry.resolution == Resolution::Open)
            .peekable();
        let rechecks = self.ledger.count_runs(trial.plan) - 1;
        let resemblances = self.ledger.open_resemblances(trial.plan);
        if !resemblances.is_empty() && resemblances.len() == open.clone().count() {
            let may_pass = |evidence: &Evidence| {
                evidence.resolve() != resolution::Resolution::Worse
                    && (!trial.gates.is_empty() || !evidence.has_recurred())
            };
            return rechecks < PAIRS_MAX as usize
                && latest.status != RunStatus::OutOfTime
                && resemblances.iter().all(may_pass);
        }
        let has_failed = latest.signals.keys().any(|id| self.is_open(trial, id));
        open.peek().is_some()
            && open.all(|entry| entry.failure.is_timed)
            && rechecks < RECHECKS as usize
            && (rechecks == 0 || !has_failed)
    }

    fn count_new_only(&mut self, trial: &Trial, pair: &[Observation; 2]) {
        let run = &pair[NEW];
        if !run.has_verdict() {
            return;
        }
        if trial.has_added_fault() {
            return self.count_search(trial, run);
        }
        let gates = &mut self.coverage.new_gates;
        if !trial.gates.is_empty() {
            gates.extend_from_slice(&trial.gates);
            gates.sort();
            return gates.dedup();
        }
        self.note_failed_limits(trial, pair);
        let name = trial.name();
        self.gaps.add(name, run.not_checked.clone());
        let listed = &mut self.coverage.new_only;
        if let Some(why) = trial.base_lacks.get()
            && listed.iter().all(|(other, _)| other != name)
        {
            listed.push((name.to_owned(), format!("{why:.600}")));
        }
    }
}
