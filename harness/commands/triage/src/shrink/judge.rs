//! Decides by real runs whether a smaller plan is still about the bug, and fails about as reliably as the original.
//!
//! A smaller plan is kept once it has failed ten times, at 95 % or more of the original's rate. If the time runs out
//! before that, it needs as many failures and as high a rate as the plan that it replaces.

use std::time::Instant;

use runner::campaign::odds::{HitCount, Rate};
use scenarios::plan::Plan;

use super::premises::{keeps_failed_step, keeps_premises};
use super::reference::Reference;
use super::search::{Judge, Stop};
use super::tester::{PlanTester, Trial};

/// The number of reproductions that establish a plan's rate.
pub(super) const REPRODUCTIONS: u64 = 10;

/// The share of the original's rate that a smaller plan must reach.
const RATE_SHARE: f64 = 0.95;

/// The chance that screening rejects a plan which fails as often as the original.
const SCREENING_MISS: f64 = 0.05;

/// How often the reference must pass a plan that may have lost a premise, such as a wait. Other plans need one pass.
const REFERENCE_PASSES: u64 = 3;

pub(super) struct RunJudge<'a> {
    pub(super) tester: &'a PlanTester<'a>,
    pub(super) reference: Option<&'a Reference>,
    /// The plan from which the candidates are derived.
    pub(super) original: &'a Plan,
    pub(super) original_hits: HitCount,
    pub(super) screening_end: Instant,
    pub(super) confirmation_end: Instant,
    /// The smallest confirmed plan. It always has a run.
    pub(super) best: &'a mut Trial,
    /// Whether a candidate was skipped because only a reference could have vouched for it.
    pub(super) lacked_reference: bool,
}

impl RunJudge<'_> {
    /// Whether a store that passes the original plan must pass this one.
    fn is_safe(&self, plan: &Plan) -> bool {
        keeps_premises(self.original, plan)
            && keeps_failed_step(self.tester.target, self.original, plan)
    }

    fn passes_on_reference(
        &self,
        plan: &Plan,
        passes: u64,
        deadline: Instant,
    ) -> Result<bool, Stop> {
        match self.reference {
            Some(reference) => self
                .tester
                .passes_on(reference, plan, passes, deadline)?
                .ok_or(Stop::OutOfTime),
            None => Ok(true),
        }
    }
}

impl Judge for RunJudge<'_> {
    fn admits(&mut self, plan: &Plan) -> Result<bool, Stop> {
        if Instant::now() >= self.screening_end {
            return Err(Stop::OutOfTime);
        }
        let is_admitted = self.reference.is_some() || self.is_safe(plan);
        self.lacked_reference |= !is_admitted;
        Ok(is_admitted)
    }

    fn screen(&mut self, plan: &Plan, change: &str) -> Result<bool, Stop> {
        let deadline = self.screening_end;
        let most = screening_runs(self.original_hits);
        let trial = self
            .tester
            .run_plan(change, plan, most, deadline, |seen| seen.shown > 0)?;
        let seen = trial.seen;
        trial.discard()?;
        match seen.shown {
            0 if seen.runs < most => Err(Stop::OutOfTime),
            0 => Ok(false),
            _ if self.is_safe(plan) => Ok(true),
            _ => self.passes_on_reference(plan, 1, deadline),
        }
    }

    fn confirm(&mut self, plan: &Plan) -> Result<bool, Stop> {
        let deadline = self.confirmation_end;
        let passes = if self.is_safe(plan) {
            1
        } else {
            REFERENCE_PASSES
        };
        if !self.passes_on_reference(plan, passes, deadline)? {
            return Ok(false);
        }
        let original = self.original_hits;
        let most = Rate::of(original).runs_max();
        let is_decided = |seen| is_as_reliable(original, seen).is_some();
        let mut trial = self.tester.run_plan(
            "confirming a smaller plan",
            plan,
            most,
            deadline,
            is_decided,
        )?;
        let decision = is_as_reliable(original, trial.seen);
        // If the time ran out, it is enough to have as much evidence as the plan that is replaced.
        let is_late = Instant::now() >= deadline;
        let is_no_worse =
            trial.seen.shown >= self.best.seen.shown && rate(trial.seen) >= rate(self.best.seen);
        if decision.unwrap_or(is_late && is_no_worse) {
            std::mem::swap(self.best, &mut trial);
        }
        trial.discard()?;
        match decision {
            None if is_late => Err(Stop::OutOfTime),
            _ => Ok(decision == Some(true)),
        }
    }
}

fn rate(seen: HitCount) -> f64 {
    seen.shown as f64 / seen.runs.max(1) as f64
}

fn screening_runs(original: HitCount) -> u64 {
    (SCREENING_MISS.log(1.0 - rate(original)).ceil() as u64).max(1)
}

/// Whether a plan fails about as often as the original. `None` if more runs are needed.
fn is_as_reliable(original: HitCount, seen: HitCount) -> Option<bool> {
    let is_enough =
        |seen: HitCount| seen.shown >= REPRODUCTIONS && rate(seen) >= RATE_SHARE * rate(original);
    if is_enough(seen) {
        return Some(true);
    }
    let sequential = Rate::of(original);
    let left = sequential.runs_max().saturating_sub(seen.runs);
    let at_best = HitCount {
        shown: seen.shown + left,
        runs: seen.runs + left,
    };
    let is_lost = !is_enough(at_best) || sequential.is_sustained(seen) == Some(false);
    is_lost.then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_plan_must_fail_about_as_often_as_the_original() {
        let hits = |shown, runs| HitCount { shown, runs };
        for (original, seen, expected) in [
            (hits(4, 4), hits(9, 9), None),
            (hits(4, 4), hits(10, 10), Some(true)),
            (hits(4, 4), hits(10, 11), None),
            (hits(4, 4), hits(19, 20), Some(true)),
            (hits(4, 4), hits(14, 16), Some(false)),
            (hits(10, 20), hits(10, 21), Some(true)),
            (hits(10, 20), hits(0, 13), Some(false)),
        ] {
            assert_eq!(
                is_as_reliable(original, seen),
                expected,
                "{original}, {seen}"
            );
        }
        assert_eq!([hits(4, 4), hits(10, 20)].map(screening_runs), [1, 5]);
    }
}
