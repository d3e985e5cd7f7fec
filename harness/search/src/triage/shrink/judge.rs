//! Decides by real runs whether a smaller plan is still about the bug.
//!
//! A smaller plan is kept as soon as it has failed twice, so no deadline or signal can lose it. It may fail less often than
//! the original, which has more chances to: the result states its rate.

use std::time::Instant;

use runner::campaign::odds::HitCount;
use scenarios::plan::Plan;

use super::delays::{Narrowed, has_few_lines};
use super::premises::{keeps_failed_step, keeps_premises};
use super::reference::Reference;
use super::search::{Judge, Stop};
use super::tester::{Build, PlanTester, Trial};
use crate::reduce::Accepts;

/// The number of reproductions with which a plan is kept.
pub(super) const REPRODUCTIONS: u64 = 2;

/// The chance that a plan which fails as often as the original is given up before its first failure.
const MISS_CHANCE: f64 = 0.1;

/// How often the reference must pass a plan that may have lost a premise, such as a wait.
const REFERENCE_PASSES: u64 = 3;

pub(super) struct RunJudge<'a> {
    pub(super) tester: &'a PlanTester<'a>,
    pub(super) reference: Option<&'a Reference>,
    /// The plan from which the candidates are derived.
    pub(super) original: &'a Plan,
    pub(super) original_hits: HitCount,
    pub(super) deadline: Instant,
    /// When single runs end, so that there is time to repeat the last plan that they found.
    pub(super) single_runs_deadline: Instant,
    /// The smallest plan that has failed repeatedly, or else the original. It always has a run.
    pub(super) best: &'a mut Trial,
    /// Whether a candidate was skipped because only a reference could have vouched for it.
    pub(super) lacked_reference: bool,
    /// The last accepted plan that delays only a few lines. Later ones may have no delays.
    pub(super) narrowed: Option<Narrowed>,
}

impl RunJudge<'_> {
    /// Whether a store that passes the original plan must pass this one.
    fn is_safe(&self, plan: &Plan) -> bool {
        keeps_premises(self.original, plan)
            && keeps_failed_step(&self.tester.target, self.original, plan)
    }

    fn spares_sound_store(&self, plan: &Plan) -> Result<bool, Stop> {
        match self.reference {
            _ if self.is_safe(plan) => Ok(true),
            Some(reference) => {
                let passes =
                    self.tester
                        .passes_on(reference, plan, REFERENCE_PASSES, self.deadline)?;
                passes.ok_or(Stop::OutOfTime)
            }
            None => Ok(false),
        }
    }
}

impl Accepts<Plan> for RunJudge<'_> {
    fn accepts(&mut self, plan: &Plan, change: &str) -> Result<bool, Stop> {
        // Without its upgrade, a plan would test the older release.
        if plan.tested_store() != self.original.tested_store() {
            return Ok(false);
        }
        if self.reference.is_none() && !self.is_safe(plan) {
            self.lacked_reference = true;
            return Ok(false);
        }
        // A plan with fewer delayed lines can fail more often than the original.
        let patience = runs_per_failure(self.original_hits).min(runs_per_failure(self.best.seen));
        let is_decided = |seen| fails_repeatedly(seen, patience).is_some();
        let runs_max = patience * (REPRODUCTIONS + 1);
        let mut trial = self
            .tester
            .run_plan(change, plan, runs_max, self.deadline, is_decided)?;
        let is_accepted = fails_repeatedly(trial.seen, patience).ok_or(Stop::OutOfTime)?
            && self.spares_sound_store(plan)?;
        if is_accepted {
            if let Some(run) = &trial.run
                && has_few_lines(plan)
            {
                self.narrowed = Some(Narrowed::of(plan, run)?);
            }
            std::mem::swap(self.best, &mut trial);
        }
        trial.discard()?;
        Ok(is_accepted)
    }
}

impl Judge for RunJudge<'_> {
    fn find_failing(&mut self, plans: &[Plan], change: &str) -> Result<Option<usize>, Stop> {
        if self.reference.is_none() && !plans.iter().all(|plan| self.is_safe(plan)) {
            self.lacked_reference = true;
            return Ok(None);
        }
        let mut trials: Vec<_> = plans.iter().cloned().map(Trial::of).collect();
        let failing = |trials: &[Trial]| trials.iter().position(|trial| trial.seen.shown > 0);
        self.tester.run(
            change,
            Build::Tested,
            &mut trials,
            1,
            self.single_runs_deadline,
            |trials| failing(trials).is_some(),
        )?;
        let index = failing(&trials);
        trials.into_iter().try_for_each(Trial::discard)?;
        Ok(index)
    }
}

/// How many runs a plan gets for its first failure. The original's rate is estimated cautiously, since it has few runs.
fn runs_per_failure(original: HitCount) -> u64 {
    let rate = (original.shown + 1) as f64 / (original.runs + 2) as f64;
    (MISS_CHANCE.log(1.0 - rate).ceil() as u64).max(2)
}

/// How many runs miss a failure with this rate only once in a hundred times.
pub(super) fn runs_to_rule_out(seen: HitCount) -> u64 {
    2 * runs_per_failure(seen)
}

/// `None` if more runs are needed. A plan that has failed once gets twice as many runs again.
fn fails_repeatedly(seen: HitCount, patience: u64) -> Option<bool> {
    match seen.shown {
        REPRODUCTIONS.. => Some(true),
        0 => (seen.runs >= patience).then_some(false),
        _ => (seen.runs >= patience * (REPRODUCTIONS + 1)).then_some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_plan_must_fail_twice_but_not_as_often_as_the_original() {
        let hits = |shown, runs| HitCount { shown, runs };
        assert_eq!(
            [hits(1, 1), hits(4, 4), hits(2, 8)].map(runs_per_failure),
            [3, 2, 7]
        );
        for (seen, expected) in [
            (hits(0, 1), None),
            (hits(0, 2), Some(false)),
            (hits(1, 5), None),
            (hits(1, 6), Some(false)),
            (hits(2, 6), Some(true)),
        ] {
            assert_eq!(fails_repeatedly(seen, 2), expected, "{seen}");
        }
    }
}
