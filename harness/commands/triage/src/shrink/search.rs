//! Chooses the smaller plans to try, by delta debugging.
//!
//! It takes one run to see that a plan can fail, and many to see that it fails reliably. So the search first follows a
//! chain of reductions that are only *screened*, and then *confirms* the end of the chain. If that fails, it looks for
//! the reduction that is to blame, and continues without it.

use std::collections::BTreeSet;

use scenarios::plan::Plan;

use super::cuts::{Onset, large_cuts};
use super::delays::{count_lines, without_lines};

/// A kind of plan element that can be removed: its name, a function that counts them, and one that removes some.
type Part = (
    &'static str,
    fn(&Plan) -> usize,
    fn(&Plan, &BTreeSet<usize>) -> Option<Plan>,
);

const STEPS: Part = ("steps", |plan| plan.steps.len(), Plan::without_steps);
const CLIENTS: Part = (
    "clients",
    |plan| plan.traffic.clients.len(),
    Plan::without_clients,
);

const LINES: Part = ("delayed lines", count_lines, without_lines);

/// A shorter plan is not halved: that saves little, and turns its delays into races.
const HALVED_MS_MIN: u64 = 1_500;

/// Why a search ended early.
#[derive(Debug)]
pub(super) enum Stop {
    OutOfTime,
    Error(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Error(error)
    }
}

pub(super) trait Judge {
    /// Whether a failure of this plan could be blamed on the store. Runs nothing.
    fn admits(&mut self, plan: &Plan) -> Result<bool, Stop>;

    /// A cheap test of whether a plan can have the failure.
    fn screen(&mut self, plan: &Plan, change: &str) -> Result<bool, Stop>;

    /// A thorough test of a screened plan. The last plan that passes it is the result of the search.
    fn confirm(&mut self, plan: &Plan) -> Result<bool, Stop>;
}

pub(super) fn search(plan: &Plan, onset: Option<Onset>, judge: &mut dyn Judge) -> Result<(), Stop> {
    let mut search = Search {
        judge,
        confirmed: plan.clone(),
        chain: Vec::new(),
        rejected: Vec::new(),
    };
    // The steps explain the bug, so they are confirmed before any time goes to the rest.
    search.stage(|search| {
        if search.plan() == plan {
            for (cut, change) in large_cuts(plan, onset) {
                if search.attempt(cut, change)? {
                    break;
                }
            }
        }
        // With fewer lines, each is held more often, so the failure becomes easier to reproduce.
        search.remove(LINES)?;
        search.remove(STEPS)
    })?;
    search.stage(|search| {
        search.remove(CLIENTS)?;
        search.remove_members()?;
        search.halve_time()
    })
}

struct Search<'a> {
    judge: &'a mut dyn Judge,
    confirmed: Plan,
    /// The screened plans since `confirmed`, each a reduction of the one before.
    chain: Vec<Plan>,
    rejected: Vec<Plan>,
}

impl Search<'_> {
    fn plan(&self) -> &Plan {
        self.chain.last().unwrap_or(&self.confirmed)
    }

    /// Repeats `reduce` until its result is confirmed. Each repetition has rejected one more plan.
    fn stage(&mut self, reduce: impl Fn(&mut Self) -> Result<(), Stop>) -> Result<(), Stop> {
        loop {
            let end = reduce(self);
            if matches!(end, Err(Stop::Error(_))) {
                return end;
            }
            // Screening runs out of time first, so that its result can still be confirmed.
            let mut chain = std::mem::take(&mut self.chain);
            let Some(last) = chain.pop() else {
                return end;
            };
            if self.confirm(last)? {
                return end;
            }
            for plan in chain {
                if !self.confirm(plan)? {
                    break;
                }
            }
            end?;
        }
    }

    fn confirm(&mut self, plan: Plan) -> Result<bool, Stop> {
        let is_confirmed = self.judge.confirm(&plan)?;
        if is_confirmed {
            self.confirmed = plan;
        } else {
            self.rejected.push(plan);
        }
        Ok(is_confirmed)
    }

    /// Continues from `smaller` if it passes screening.
    fn attempt(&mut self, smaller: Plan, change: &str) -> Result<bool, Stop> {
        if smaller == *self.plan() || self.rejected.contains(&smaller) {
            return Ok(false);
        }
        if !self.judge.admits(&smaller)? {
            return Ok(false);
        }
        let can_fail = self.judge.screen(&smaller, change)?;
        if can_fail {
            self.chain.push(smaller);
        } else {
            self.rejected.push(smaller);
        }
        Ok(can_fail)
    }

    /// Tries removing elements of one kind in chunks: halves, then quarters, and so on down to single elements.
    fn remove(&mut self, (name, count, without): Part) -> Result<(), Stop> {
        let mut size = count(self.plan()).div_ceil(2);
        while size > 0 {
            let mut end = count(self.plan());
            // Start from the end: late steps are less likely to matter.
            while end > 0 {
                let start = end.saturating_sub(size);
                let before = count(self.plan());
                if let Some(smaller) = without(self.plan(), &(start..end).collect())
                    && count(&smaller) < before
                {
                    let change = format!("{} of {before} {name}", count(&smaller));
                    self.attempt(smaller, &change)?;
                }
                end = start.min(count(self.plan()));
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
        Ok(())
    }

    fn remove_members(&mut self) -> Result<(), Stop> {
        for members in [1, 3] {
            let before = self.plan().cluster.members;
            if members < before
                && let Some(smaller) = self.plan().with_members(members)
            {
                self.attempt(smaller, &format!("{members} of {before} members"))?;
            }
        }
        Ok(())
    }

    fn halve_time(&mut self) -> Result<(), Stop> {
        loop {
            let plan = self.plan();
            let delays_ms = plan.steps.iter().map(|step| step.after_us / 1_000).sum();
            let is_short = plan.traffic.time_ms.max(delays_ms) < HALVED_MS_MIN;
            if is_short || !self.attempt(plan.in_half_the_time(), "half the time")? {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Judges plans by predicates, and runs out of time after a number of screenings.
    struct Simulation<'a> {
        can_fail: &'a dyn Fn(&Plan) -> bool,
        is_reliable: &'a dyn Fn(&Plan) -> bool,
        screenings_left: u32,
        confirmed: Vec<Plan>,
    }

    impl<'a> Simulation<'a> {
        fn new(can_fail: &'a dyn Fn(&Plan) -> bool, screenings_left: u32) -> Self {
            Self {
                can_fail,
                is_reliable: can_fail,
                screenings_left,
                confirmed: Vec::new(),
            }
        }
    }

    impl Judge for Simulation<'_> {
        fn admits(&mut self, _: &Plan) -> Result<bool, Stop> {
            Ok(true)
        }

        fn screen(&mut self, plan: &Plan, _: &str) -> Result<bool, Stop> {
            self.screenings_left = self.screenings_left.checked_sub(1).ok_or(Stop::OutOfTime)?;
            Ok((self.can_fail)(plan))
        }

        fn confirm(&mut self, plan: &Plan) -> Result<bool, Stop> {
            let is_reliable = (self.is_reliable)(plan);
            self.confirmed.extend(is_reliable.then(|| plan.clone()));
            Ok(is_reliable)
        }
    }

    pub(in crate::shrink) fn built_in(name: &str) -> Plan {
        scenarios::plan(&scenarios::find(name).unwrap(), 7, &Default::default()).unwrap()
    }

    pub(in crate::shrink) fn two_crashes() -> Plan {
        let text = "name = 'two'
            title = 'Two crashes'
            traffic = { time = '2200 ms', clients = 3 }
            step = [
              { do = 'defragment', after = '600 ms', target = 'm1', background = true },
              { do = 'kill', after = '10 ms', target = 'm1' },
              { do = 'restart', after = '200 ms', target = 'm1' },
              { do = 'defragment', after = '400 ms', target = 'm1' },
              { do = 'kill', after = '10 ms', target = 'm1' },
              { do = 'restart', after = '200 ms', target = 'm1' },
              { do = 'sleep', after = '600 ms' },
            ]";
        let scenario = scenarios::Scenario::parse("two.toml", text).unwrap();
        scenarios::plan(&scenario, 7, &Default::default()).unwrap()
    }

    pub(in crate::shrink) fn smallest_where(plan: &Plan, fails: impl Fn(&Plan) -> bool) -> Plan {
        let mut judge = Simulation::new(&fails, u32::MAX);
        search(plan, None, &mut judge).unwrap();
        judge.confirmed.pop().unwrap()
    }

    fn names(plan: &Plan) -> Vec<&'static str> {
        plan.steps.iter().map(|step| step.action.name()).collect()
    }

    fn kills_after_defragment(plan: &Plan) -> bool {
        let mut names = names(plan).into_iter();
        let both = names.any(|name| name == "defragment") && names.any(|name| name == "kill");
        both && plan.cluster.members == 3 && plan.traffic.time_ms > 500
    }

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        let mut judge = Simulation::new(&kills_after_defragment, 15);
        search(&two_crashes(), None, &mut judge).unwrap();
        assert_eq!(judge.confirmed.len(), 2);
        let least = &judge.confirmed[1];
        assert_eq!(names(least), ["defragment", "kill"]);
        assert_eq!((least.traffic.clients.len(), least.cluster.members), (1, 3));
        assert!((500..=1_250).contains(&least.traffic.time_ms));
    }

    #[test]
    fn a_reduction_that_makes_the_failure_rare_is_undone() {
        let mut judge = Simulation::new(&kills_after_defragment, 100);
        judge.is_reliable = &|plan| plan.steps[0].background && plan.traffic.clients.len() >= 2;
        search(&two_crashes(), None, &mut judge).unwrap();
        let least = judge.confirmed.pop().unwrap();
        assert_eq!(names(&least), ["defragment", "kill"]);
        assert_eq!(least.traffic.clients.len(), 2);
    }

    #[test]
    fn the_progress_is_confirmed_when_screening_runs_out_of_time() {
        for (screenings, steps) in [(0, None), (1, Some(4))] {
            let mut judge = Simulation::new(&kills_after_defragment, screenings);
            let end = search(&two_crashes(), None, &mut judge);
            assert!(matches!(end, Err(Stop::OutOfTime)));
            assert_eq!(judge.confirmed.pop().map(|plan| plan.steps.len()), steps);
        }
    }
}
