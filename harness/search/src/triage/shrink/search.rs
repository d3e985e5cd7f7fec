//! Chooses the smaller plans to try, by delta debugging.
//!
//! Each attempt costs real runs, and the time may end after any of them. So the reductions that gain most come first: whole
//! episodes, then the settings, then single steps, and last the traffic. The lines of delays precede them all, since a plan with
//! fewer of them fails more often, which speeds up all later attempts.

use std::collections::BTreeSet;

use checker::history::words::count;
use scenarios::plan::{Action, Plan};

use super::cuts::{Onset, count_episodes, large_cuts, without_episodes};
use super::delays::{count_lines, split_lines, with_lines};
pub(super) use crate::reduce::Stop;
use crate::reduce::{Accepts, Search};

/// A kind of plan element that can be removed: its name, a function that counts them, and one that removes some.
type Part = (
    &'static str,
    fn(&Plan) -> usize,
    fn(&Plan, &BTreeSet<usize>) -> Option<Plan>,
);

const EPISODES: Part = ("episodes", count_episodes, without_episodes);
const STEPS: Part = ("steps", |plan| plan.steps.len(), Plan::without_steps);
const CLIENTS: Part = (
    "clients",
    |plan| plan.traffic.clients.len(),
    Plan::without_clients,
);
const WATCHERS: Part = (
    "watchers",
    |plan| plan.traffic.watchers.len(),
    Plan::without_watchers,
);
const OPERATIONS: Part = (
    "kinds of request",
    |plan| plan.sent_operations().len(),
    Plan::without_operations,
);

/// A description, and a function that removes a setting if the plan has it.
type Setting = (&'static str, fn(&Plan) -> Option<Plan>);

const SETTINGS: [Setting; 4] = [
    ("without TLS", without_tls),
    ("on one release", Plan::with_one_release),
    ("without delayed threads", without_delays),
    ("without crash states", without_crash_states),
];

fn without_tls(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.cluster.tls = false;
    plan.check().ok().map(|()| plan)
}

fn without_crash_states(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.cluster.crash_states = 0;
    plan.check().ok().map(|()| plan)
}

pub(super) fn without_delays(plan: &Plan) -> Option<Plan> {
    let is_delay = |index: &usize| matches!(plan.steps[*index].action, Action::DelayThreads(_));
    let gone: BTreeSet<_> = (0..plan.steps.len()).filter(is_delay).collect();
    if gone.is_empty() {
        None
    } else {
        plan.without_steps(&gone)
    }
}

/// A shorter plan is not halved: that saves little, and turns its delays into races.
const HALVED_MS_MIN: u64 = 1_500;

/// The lines of delays are divided until no part has failed this many times in a row.
const SPLITS_MAX: usize = 6;

/// How many runs the lines that were held just before the violation get, before all lines are divided.
const SUSPECT_RUNS: usize = 4;

pub(super) trait Judge: Accepts<Plan> {
    /// Runs each plan at most once, and returns the index of one that had the failure. That does not accept it.
    fn find_failing(&mut self, plans: &[Plan], change: &str) -> Result<Option<usize>, Stop>;
}

/// `suspects` are the lines that were held just before the onset.
pub(super) fn search(
    plan: &Plan,
    onset: Option<Onset>,
    suspects: &BTreeSet<String>,
    judge: &mut dyn Judge,
) -> Result<(), Stop> {
    let mut search = Search::new(plan.clone(), judge);
    if search.may_need_delays()? {
        search.narrow_lines(suspects)?;
    }
    // The onset refers to the steps by their indexes.
    let has_all_steps = search.smallest().steps.len() == plan.steps.len();
    let onset = if has_all_steps { onset } else { None };
    for (cut, change) in large_cuts(search.smallest(), onset) {
        if search.attempt(cut, change)? {
            break;
        }
    }
    search.remove(EPISODES)?;
    search.remove_settings()?;
    search.narrow_lines(&BTreeSet::new())?;
    search.remove(STEPS)?;
    search.remove_members()?;
    for part in [OPERATIONS, CLIENTS, WATCHERS] {
        search.remove(part)?;
    }
    search.halve_time()
}

impl Search<'_, Plan, dyn Judge + '_> {
    /// Most failures need none of the settings, so the first attempt lacks all.
    fn remove_settings(&mut self) -> Result<(), Stop> {
        let plain = (SETTINGS.iter()).fold(self.smallest().clone(), |plan, (_, without)| {
            without(&plan).unwrap_or(plan)
        });
        self.attempt(plain, "with plain settings")?;
        for (change, without) in SETTINGS {
            if let Some(smaller) = without(self.smallest()) {
                self.attempt(smaller, change)?;
            }
        }
        Ok(())
    }

    /// Whether the plan has delays, and one run without them lacks the failure.
    fn may_need_delays(&mut self) -> Result<bool, Stop> {
        let Some(plain) = without_delays(self.smallest()) else {
            return Ok(false);
        };
        let failing = self
            .judge
            .find_failing(&[plain], "without delayed threads")?;
        Ok(failing.is_none())
    }

    /// Follows whichever part of the delayed lines fails. One failure proves that a part suffices, so only the last part
    /// has to fail repeatedly.
    fn narrow_lines(&mut self, suspects: &BTreeSet<String>) -> Result<(), Stop> {
        let mut failed: Vec<Plan> = Vec::new();
        if !suspects.is_empty()
            && let Some(plan) = with_lines(self.smallest(), suspects)
        {
            let runs = vec![plan.clone(); SUSPECT_RUNS];
            let change = "the lines held before the violation";
            if self.judge.find_failing(&runs, change)?.is_some() {
                failed.push(plan);
            }
        }
        let mut misses = 0;
        while misses < SPLITS_MAX {
            let plan = failed.last().unwrap_or(self.smallest());
            let lines = count_lines(plan);
            if lines <= 1 {
                break;
            }
            let mut parts = split_lines(plan, misses);
            let change = format!("parts of {lines} delayed lines");
            if let Some(index) = self.judge.find_failing(&parts, &change)? {
                failed.push(parts.swap_remove(index));
                misses = 0;
            } else {
                misses += 1;
            }
        }
        for plan in failed.into_iter().rev() {
            let change = count(count_lines(&plan), "delayed line");
            if self.attempt(plan, &change)? {
                break;
            }
        }
        Ok(())
    }

    fn remove(&mut self, (name, count, without): Part) -> Result<(), Stop> {
        self.remove_chunks(name, count, |plan, gone| without(plan, &gone.collect()))
    }

    fn remove_members(&mut self) -> Result<(), Stop> {
        for members in [1, 3] {
            let before = self.smallest().cluster.members;
            if members < before
                && let Some(smaller) = self.smallest().with_members(members)
            {
                self.attempt(smaller, &format!("{members} of {before} members"))?;
            }
        }
        Ok(())
    }

    fn halve_time(&mut self) -> Result<(), Stop> {
        loop {
            let plan = self.smallest();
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

    /// Judges plans by a predicate, and runs out of time after a number of attempts.
    struct Simulation<'a> {
        fails: &'a dyn Fn(&Plan) -> bool,
        attempts_left: u32,
        smallest: Option<Plan>,
    }

    impl<'a> Simulation<'a> {
        fn new(fails: &'a dyn Fn(&Plan) -> bool, attempts_left: u32) -> Self {
            Self {
                fails,
                attempts_left,
                smallest: None,
            }
        }
    }

    impl Accepts<Plan> for Simulation<'_> {
        fn accepts(&mut self, plan: &Plan, _: &str) -> Result<bool, Stop> {
            self.attempts_left = self.attempts_left.checked_sub(1).ok_or(Stop::OutOfTime)?;
            let fails = (self.fails)(plan);
            if fails {
                self.smallest = Some(plan.clone());
            }
            Ok(fails)
        }
    }

    impl Judge for Simulation<'_> {
        fn find_failing(&mut self, plans: &[Plan], _: &str) -> Result<Option<usize>, Stop> {
            Ok(plans.iter().position(self.fails))
        }
    }

    pub(in crate::triage::shrink) fn built_in(name: &str) -> Plan {
        scenarios::plan(&scenarios::find(name).unwrap(), 7, &Default::default()).unwrap()
    }

    pub(in crate::triage::shrink) fn two_crashes() -> Plan {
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

    pub(in crate::triage::shrink) fn smallest_where(
        plan: &Plan,
        fails: impl Fn(&Plan) -> bool,
    ) -> Plan {
        smallest_with_suspects(plan, &BTreeSet::new(), fails)
    }

    pub(in crate::triage::shrink) fn smallest_with_suspects(
        plan: &Plan,
        suspects: &BTreeSet<String>,
        fails: impl Fn(&Plan) -> bool,
    ) -> Plan {
        let mut judge = Simulation::new(&fails, u32::MAX);
        search(plan, None, suspects, &mut judge).unwrap();
        judge.smallest.unwrap()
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
        let mut plan = two_crashes();
        plan.cluster.tls = true;
        let least = smallest_where(&plan, kills_after_defragment);
        assert_eq!(names(&least), ["defragment", "kill"]);
        assert_eq!((least.traffic.clients.len(), least.cluster.members), (1, 3));
        assert_eq!(
            (least.cluster.tls, least.sent_operations().len()),
            (false, 1)
        );
        assert!((500..=1_250).contains(&least.traffic.time_ms));
    }

    #[test]
    fn the_progress_is_kept_when_the_time_runs_out() {
        for (attempts, steps) in [(0, None), (1, Some(4))] {
            let mut judge = Simulation::new(&kills_after_defragment, attempts);
            let end = search(&two_crashes(), None, &BTreeSet::new(), &mut judge);
            assert!(matches!(end, Err(Stop::OutOfTime)));
            assert_eq!(judge.smallest.map(|plan| plan.steps.len()), steps);
        }
    }

    #[test]
    fn the_first_attempt_on_a_combination_keeps_the_episode_of_the_violation() {
        let plan = built_in("crash-defrag-under-kv");
        let onset = Onset {
            steps_begun: 2,
            at_ms: 1_000,
        };
        let mut judge = Simulation::new(&|_| true, 1);
        assert!(search(&plan, Some(onset), &BTreeSet::new(), &mut judge).is_err());
        let episode = judge.smallest.unwrap();
        assert!(plan.steps.starts_with(&episode.steps));
        assert_eq!(
            names(&episode).iter().position(|name| *name == "heal"),
            Some(episode.steps.len() - 1)
        );
    }
}
