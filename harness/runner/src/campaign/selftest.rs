//! Derives the self-test matrix from the known-bug list: which scenario must detect which bug, and in how many runs.

use checker::verdict::Guarantee;
use scenarios::stores::Without;
use scenarios::{Overrides, Scenario, plan};
use store::bugs::Bug;

use crate::campaign::planting;

/// A scenario on the embedded store, with or without a planted bug.
#[derive(Clone, Copy, Debug)]
pub struct Test {
    pub bug: Option<Bug>,
    pub scenario: &'static Scenario,
    /// If a bug is planted, the run must violate at least one of these guarantees.
    pub breaks: &'static [Guarantee],
}

impl Test {
    pub fn subject(&self) -> &'static str {
        self.bug.map_or("sound", Bug::id)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Selection<'a> {
    /// The bugs to test; empty means all.
    pub bugs: &'a [Bug],
    pub scenarios: &'a [String],
    pub sound_only: bool,
    pub quick: bool,
    pub without: Without,
}

impl Selection<'_> {
    fn has_bug(&self, bug: Bug) -> bool {
        !self.sound_only && (self.bugs.is_empty() || self.bugs.contains(&bug))
    }

    fn has_scenario(&self, name: &str) -> bool {
        self.scenarios.is_empty() || self.scenarios.iter().any(|selected| selected == name)
    }

    /// Whether the embedded store can run a scenario, which must need no missing feature and no other release.
    fn suits(&self, scenario: &Scenario) -> bool {
        let plan = plan(scenario, 1, &Overrides::default());
        scenario.releases.is_empty()
            && plan.is_ok_and(|mut plan| self.without.fit(&mut plan).is_empty())
    }

    /// The scenarios that the embedded store cannot run. Empty if the user selected scenarios or bugs.
    pub fn left_out(&self) -> Vec<&'static str> {
        if !self.scenarios.is_empty() || !self.bugs.is_empty() {
            return Vec::new();
        }
        let library = scenarios::library().iter();
        let left_out = library.filter(|scenario| !self.suits(scenario));
        left_out.map(|scenario| scenario.name.as_str()).collect()
    }
}

pub fn tests(selection: &Selection<'_>) -> Vec<Test> {
    let library = scenarios::library().iter();
    let chosen: Vec<_> = library
        .filter(|scenario| selection.has_scenario(&scenario.name))
        .collect();
    let mut tests = Vec::new();
    for &bug in Bug::ALL.iter().filter(|bug| selection.has_bug(**bug)) {
        let row = planting::row(bug);
        let shows = row
            .switched_on()
            .iter()
            .filter_map(|name| chosen.iter().find(|scenario| scenario.name == *name));
        let most = if selection.quick { 1 } else { usize::MAX };
        tests.extend(shows.take(most).map(|scenario| Test {
            bug: Some(bug),
            scenario,
            breaks: &row.breaks,
        }));
    }
    if selection.bugs.is_empty() {
        let left_out = selection.left_out();
        let sound = chosen
            .into_iter()
            .filter(|scenario| !left_out.contains(&scenario.name.as_str()));
        tests.extend(sound.map(|scenario| Test {
            bug: None,
            scenario,
            breaks: &[],
        }));
    }
    tests
}

/// Pass criteria as (runs, runs that must end as expected), such as 19 of 20. Meeting any one is enough.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thresholds(Vec<(u64, u64)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThresholdStatus {
    Open,
    Met,
    /// Too many runs ended unexpectedly for any pass threshold to be met.
    Missed,
}

impl Thresholds {
    /// Requires 19 of 20 runs or, failing that, 54 of 60: a true detection rate of 95 % reaches 19 of 20 only three times
    /// in four. Other run counts scale in proportion.
    pub fn of(runs: u64) -> Self {
        let later = 3 * runs;
        Self(vec![
            (runs, runs - runs / 20),
            (later, (later * 9).div_ceil(10)),
        ])
    }

    pub fn quick() -> Self {
        Self(vec![(1, 1), (2, 1)])
    }

    pub fn all(runs: u64) -> Self {
        Self(vec![(runs, runs)])
    }

    /// Whether the test has passed, failed or needs more runs. It cannot pass before all required runs have finished.
    pub fn standing(&self, finished: u64, caught: u64) -> ThresholdStatus {
        let mut goal = self.0.iter();
        if goal.any(|&(runs, enough)| runs == finished && caught >= enough) {
            return ThresholdStatus::Met;
        }
        let mut goal = self.0.iter();
        if goal.any(|&(runs, enough)| runs > finished && finished - caught <= runs - enough) {
            ThresholdStatus::Open
        } else {
            ThresholdStatus::Missed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ThresholdStatus::{Met, Missed, Open};
    use super::*;

    fn named(selection: &Selection<'_>) -> Vec<(&'static str, String)> {
        let tests = tests(selection).into_iter();
        tests
            .map(|test| (test.subject(), test.scenario.name.clone()))
            .collect()
    }

    #[test]
    fn default_selection_has_every_bug_and_every_healthy_scenario() {
        let found = named(&Selection::default());
        for cell in [
            ("14685", "defrag-crash"),
            ("20418", "read-index"),
            ("sound", "endurance"),
        ] {
            assert!(found.contains(&(cell.0, cell.1.to_owned())), "{cell:?}");
        }
        let rare = ("13766", "random-kills".to_owned());
        assert!(
            !found.contains(&rare),
            "what shows rarely need not be caught"
        );
        let sound = found.iter().filter(|cell| cell.0 == "sound").count();
        let left_out = Selection::default().left_out();
        assert_eq!(left_out.len(), 4, "upgrades: {left_out:?}");
        assert_eq!(sound + left_out.len(), scenarios::library().len());
    }

    #[test]
    fn unsupported_scenarios_run_only_if_named() {
        let without = Without::of_names(&["jwt".to_owned()]).unwrap();
        let mut selection = Selection {
            without,
            ..Selection::default()
        };
        let tokens = ("sound", "signed-tokens".to_owned());
        assert!(selection.left_out().contains(&"signed-tokens"));
        assert!(!named(&selection).contains(&tokens));
        let asked = ["signed-tokens".to_owned()];
        selection.scenarios = &asked;
        assert_eq!(named(&selection), [tokens]);
    }

    #[test]
    fn selection_filters_by_bug_and_scenario() {
        let found = named(&Selection {
            bugs: &[Bug::PrevKv],
            quick: true,
            ..Selection::default()
        });
        assert_eq!(found, [("prev-kv", "steady".to_owned())]);
        let found = named(&Selection {
            scenarios: &["steady".to_owned()],
            sound_only: true,
            ..Selection::default()
        });
        assert_eq!(found, [("sound", "steady".to_owned())]);
    }

    #[test]
    fn bug_must_be_detected_in_19_of_20_or_54_of_60_runs() {
        let goal = Thresholds::of(20);
        assert_eq!(goal.standing(0, 0), Open);
        assert_eq!(goal.standing(19, 19), Open, "the twentieth is made too");
        assert_eq!(goal.standing(20, 20), Met);
        assert_eq!(goal.standing(20, 19), Met);
        assert_eq!(goal.standing(20, 18), Open, "to sixty");
        assert_eq!(goal.standing(59, 53), Open);
        assert_eq!(goal.standing(60, 54), Met);
        assert_eq!(goal.standing(60, 53), Missed);
        assert_eq!(
            goal.standing(7, 0),
            Missed,
            "seven misses are too many even for sixty"
        );
        assert_eq!(goal.standing(20, 14), Open);
        assert_eq!(goal.standing(20, 13), Missed);
    }

    #[test]
    fn single_seed_must_detect_the_bug_and_quick_mode_has_two_attempts() {
        assert_eq!(Thresholds::of(1).standing(1, 1), Met);
        assert_eq!(Thresholds::of(1).standing(1, 0), Missed);
        let quick = Thresholds::quick();
        assert_eq!(quick.standing(1, 1), Met);
        assert_eq!(quick.standing(1, 0), Open);
        assert_eq!(quick.standing(2, 1), Met);
        assert_eq!(quick.standing(2, 0), Missed);
    }

    #[test]
    fn healthy_store_must_pass_every_run() {
        let all = Thresholds::all(50);
        assert_eq!(all.standing(49, 49), Open);
        assert_eq!(all.standing(50, 50), Met);
        assert_eq!(all.standing(3, 2), Missed);
    }
}
