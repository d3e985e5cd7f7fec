//! Keeps the runs that decide whether the failures of a scenario that only resemble known bugs pass. The rule is in
//! [`resolution`](crate::campaign::resolution).
//!
//! The runs of a failure are pooled over the first few seeds that had it, so that a long job does not repeat every seed.

use std::collections::BTreeMap;

use checker::known::{Failure, Likeness};
use checker::verdict::Guarantee;

use crate::campaign::resolution::{Evidence, RUNS_MAX, Rerun, Resolution};
use crate::run::Outcome;

/// The most plans that are repeated for one failure.
const PLANS_MAX: usize = 4;
/// No further run starts once the runs of a scenario's failures have taken this long together.
const TIME_MAX_MS: u64 = 45 * 60 * 1_000;

/// The seed and duration that select a plan of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlanId {
    pub(super) seed: u64,
    /// The traffic duration of a long run.
    pub(super) time_ms: Option<u64>,
}

struct LoggedRun {
    plan: PlanId,
    /// `None` for one of the suite's own runs.
    rerun: Option<Rerun>,
    /// The guarantees of which a violation would have been noticed.
    checked: Vec<Guarantee>,
    failures: Vec<Failure>,
}

impl LoggedRun {
    fn has(&self, failure: &Failure) -> bool {
        let mut failures = self.failures.iter();
        failures.any(|other| failure.likeness(other) == Likeness::Same)
    }

    fn was_checked_for(&self, failure: &Failure) -> bool {
        let guarantee = failure.guarantee;
        guarantee.is_some_and(|guarantee| self.checked.contains(&guarantee))
    }

    fn is_of_reference(&self) -> bool {
        self.rerun.is_some_and(|rerun| rerun.is_of_reference)
    }
}

/// A failure that only resembles a known bug.
pub(super) struct Case {
    pub(super) failure: Failure,
    pub(super) bug: String,
    /// The index of its first run among the runs of its scenario and store.
    pub(super) first_run: usize,
    /// Each plan that had it, with the index in the log of the first such run.
    plans: Vec<(PlanId, usize)>,
}

/// The resemblances of one scenario on one store, with one set of flipped gates.
#[derive(Default)]
pub(super) struct Resemblances {
    pub(super) cases: Vec<Case>,
    /// Why the reference cannot run the scenario, if it cannot.
    pub(super) reference_problem: Option<String>,
    log: Vec<LoggedRun>,
    has_delays: bool,
    /// The reruns that have not finished yet.
    pending: usize,
    spent_ms: u64,
}

impl Resemblances {
    /// Adds a run. Returns whether it is the first with one of its failures, and so must become the scenario's run at `position`.
    pub(super) fn add(
        &mut self,
        plan: PlanId,
        rerun: Option<Rerun>,
        has_delays: bool,
        outcome: &Outcome,
        position: usize,
    ) -> bool {
        let run = LoggedRun {
            plan,
            rerun,
            checked: outcome.checked.clone(),
            failures: outcome.shown.clone(),
        };
        let cases_before = self.cases.len();
        let mut is_needed = rerun.is_some();
        if rerun.is_some() {
            self.pending -= 1;
            self.spent_ms += outcome.time_to_verdict_ms;
        }
        if run.is_of_reference() {
            if outcome.is_skipped() {
                self.reference_problem.clone_from(&outcome.why);
            }
        } else {
            for failure in &outcome.shown {
                let mut bugs = failure.known.iter();
                if let Some(bug) = bugs.find(|bug| outcome.resembled.contains(bug)) {
                    is_needed |= self.add_sighting(failure, bug, plan, position);
                    self.has_delays |= has_delays;
                }
            }
        }
        if is_needed {
            self.log.push(run);
        }
        self.cases.len() > cases_before
    }

    /// Returns whether the plan is new to the failure's case.
    fn add_sighting(
        &mut self,
        failure: &Failure,
        bug: &str,
        plan: PlanId,
        position: usize,
    ) -> bool {
        let is_same = |case: &Case| case.failure.likeness(failure) == Likeness::Same;
        let index = self.cases.iter().position(is_same).unwrap_or_else(|| {
            self.cases.push(Case {
                failure: failure.clone(),
                bug: bug.to_owned(),
                first_run: position,
                plans: Vec::new(),
            });
            self.cases.len() - 1
        });
        let plans = &mut self.cases[index].plans;
        let is_new = plans.len() < PLANS_MAX && plans.iter().all(|(other, _)| *other != plan);
        if is_new {
            plans.push((plan, self.log.len()));
        }
        is_new
    }

    /// The reruns of a case's plans, without the first run that had the failure on each.
    fn reruns<'a>(&'a self, case: &'a Case) -> impl Iterator<Item = (Rerun, &'a LoggedRun)> {
        self.log.iter().enumerate().filter_map(|(index, run)| {
            let mut plans = case.plans.iter();
            let (_, first) = plans.find(|(plan, _)| *plan == run.plan)?;
            if *first == index {
                return None;
            }
            Some((run.rerun?, run))
        })
    }

    pub(super) fn evidence(&self, case: &Case) -> Evidence {
        let mut evidence = Evidence::of_resemblance(self.has_delays);
        for (rerun, run) in self.reruns(case) {
            let has_failed = run.has(&case.failure);
            if has_failed || run.was_checked_for(&case.failure) {
                evidence.add(rerun, has_failed);
            }
            let mut failures = run.failures.iter();
            evidence.fails_alike |=
                rerun.is_of_reference && failures.any(|other| case.failure.is_shared_with(other));
        }
        evidence
    }

    /// The resolution of a case. A pass needs all the runs that the rule asks for.
    pub(super) fn resolve(&self, case: &Case) -> Resolution {
        let evidence = self.evidence(case);
        if self.wanted(case, &evidence).is_empty() {
            evidence.resolve()
        } else {
            Resolution::Open
        }
    }

    /// The runs that a case needs next. Its plans take turns, and each is repeated at least once.
    fn wanted(&self, case: &Case, evidence: &Evidence) -> Vec<(PlanId, Rerun)> {
        if evidence.resolve() == Resolution::Worse {
            return Vec::new();
        }
        let mut made: Vec<_> = self
            .reruns(case)
            .map(|(rerun, run)| (run.plan, rerun))
            .collect();
        let earlier = made.len();
        let plans = || case.plans.iter().map(|(plan, _)| *plan);
        for rerun in evidence.next_runs() {
            let turns = |plan: &PlanId| made.iter().filter(|run| **run == (*plan, rerun)).count();
            made.extend(plans().min_by_key(turns).map(|plan| (plan, rerun)));
        }
        let repeat = Rerun {
            is_of_reference: false,
            omits_delays: false,
        };
        for plan in plans() {
            if !made.contains(&(plan, repeat)) {
                made.push((plan, repeat));
            }
        }
        made.split_off(earlier)
    }

    /// The runs to start now. One run serves all cases of its plan.
    pub(super) fn take_due(&mut self) -> Vec<(PlanId, Rerun)> {
        let mut due: Vec<(PlanId, Rerun)> = Vec::new();
        if self.pending > 0 || self.spent_ms >= TIME_MAX_MS {
            return due;
        }
        for case in &self.cases {
            let mut made = BTreeMap::new();
            for (rerun, _) in self.reruns(case) {
                *made.entry(rerun.is_of_reference).or_insert(0) += 1;
            }
            let wanted = self.wanted(case, &self.evidence(case));
            let lacks_reference = self.reference_problem.is_some()
                && wanted.iter().any(|(_, rerun)| rerun.is_of_reference);
            if lacks_reference || made.values().any(|runs| *runs >= RUNS_MAX) {
                continue;
            }
            for (index, run) in wanted.iter().enumerate() {
                let copies =
                    |runs: &[(PlanId, Rerun)]| runs.iter().filter(|other| *other == run).count();
                if copies(&due) <= copies(&wanted[..index]) {
                    due.push(*run);
                }
            }
        }
        self.pending = due.len();
        due
    }
}

#[cfg(test)]
mod tests {
    use checker::verdict::{Exit, Verdict};

    use super::*;

    /// A run whose failures have these kinds, and all resemble one bug.
    fn outcome(kinds: &[&str]) -> Outcome {
        let failure = |kind: &&str| Failure {
            guarantee: Some(Guarantee::Watch),
            kind: [kind, "", ""].map(str::to_owned),
            known: vec!["everything".into()],
            ..Failure::default()
        };
        let (verdict, exit) = match kinds {
            [] => (Verdict::Holds, Exit::Holds),
            _ => (Verdict::Violated, Exit::Known),
        };
        Outcome {
            verdict: Some(verdict),
            exit: exit.code(),
            shown: kinds.iter().map(failure).collect(),
            resembled: vec!["everything".into()],
            checked: vec![Guarantee::Watch],
            ..Outcome::default()
        }
    }

    /// The resolutions after the suite's runs with seeds from 0 on, and the number of reruns.
    fn resolve(
        first_runs: &[&[&str]],
        mut run: impl FnMut(u64, Rerun) -> Outcome,
    ) -> (Vec<Resolution>, usize) {
        let mut all = Resemblances::default();
        let mut reruns = 0;
        for (seed, kinds) in (0..).zip(first_runs) {
            let time_ms = None;
            all.add(PlanId { seed, time_ms }, None, false, &outcome(kinds), 0);
            while let due @ [_, ..] = &all.take_due()[..] {
                for (plan, rerun) in due {
                    all.add(*plan, Some(*rerun), false, &run(plan.seed, *rerun), 0);
                    reruns += 1;
                }
            }
        }
        let resolutions = all.cases.iter().map(|case| all.resolve(case));
        (resolutions.collect(), reruns)
    }

    #[test]
    fn a_bug_of_the_reference_excuses_no_other_failure_with_its_name() {
        let both = ["prev-kv", "reliable"];
        let (resolutions, _) = resolve(&[&both], |_, rerun| {
            outcome(if rerun.is_of_reference {
                &both[..1]
            } else {
                &both
            })
        });
        assert_eq!(resolutions, [Resolution::Shared, Resolution::Worse]);
    }

    #[test]
    fn a_race_on_one_seed_excuses_no_regression_on_another() {
        let (resolutions, _) = resolve(&[&["prev-kv"], &["prev-kv"]], |seed, rerun| {
            let has_failed = seed == 1 && !rerun.is_of_reference;
            outcome(if has_failed { &["prev-kv"] } else { &[] })
        });
        assert_eq!(resolutions, [Resolution::Worse]);
    }

    #[test]
    fn a_bug_of_every_run_takes_few_reruns_however_long_the_job_is() {
        let kinds: &[&str] = &["prev-kv"];
        let resolved = resolve(&[kinds; 100], |_, _| outcome(kinds));
        assert_eq!(resolved, (vec![Resolution::Shared], 7));
    }

    #[test]
    fn repeats_that_another_known_bug_keeps_from_being_checked_excuse_nothing() {
        let (resolutions, _) = resolve(&[&["prev-kv"]], |_, _| Outcome {
            exit: Exit::Known.code(),
            verdict: Some(Verdict::Violated),
            checked: vec![Guarantee::ProcessStaysUp],
            ..Outcome::default()
        });
        assert_eq!(resolutions, [Resolution::Open]);
    }

    #[test]
    fn inconclusive_repeats_and_a_missing_reference_excuse_nothing() {
        let without_verdict = |exit: Exit| Outcome {
            exit: exit.code(),
            why: Some("why".into()),
            ..Outcome::default()
        };
        let (resolutions, _) = resolve(&[&["prev-kv"]], |_, _| without_verdict(Exit::Inconclusive));
        assert_eq!(resolutions, [Resolution::Open]);
        let resolved = resolve(&[&["prev-kv"]], |_, rerun| {
            if rerun.is_of_reference {
                without_verdict(Exit::NothingRan)
            } else {
                outcome(&["prev-kv"])
            }
        });
        assert_eq!(resolved, (vec![Resolution::Open], 4));
    }
}
