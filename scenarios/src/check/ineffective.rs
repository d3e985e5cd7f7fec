//! Detects steps that can have no effect, given what earlier steps have certainly done. Plans
//! of runs that are over may have some: they are refused where a plan is drawn, not where one is read.

use std::collections::BTreeMap;

use failpoints::disk::Effect;
use failpoints::trace::Act;

use crate::error::At;
use crate::plan::Plan;
use crate::steps::{Action, Step, Target};

/// The flag that says how many learners there may be, by its names in all releases.
const MAX_LEARNERS: [&str; 2] = ["--max-learners=", "--experimental-max-learners="];

/// Reports every step that is in vain.
pub(crate) fn check(plan: &Plan, flaw: &mut impl FnMut(At, String)) {
    let members = (1..=plan.cluster.members).map(|number| format!("m{number}"));
    let mut walk = Walk {
        learners_max: learners_max(plan),
        facts: members.map(|name| (Who::Member(name), UP)).collect(),
        acts: BTreeMap::new(),
        failing: false,
    };
    for (index, step) in plan.steps.iter().enumerate() {
        if let Err(why) = walk.can(&step.action) {
            let at = match step.action.target() {
                Some(_) => At::Target(index),
                None => At::Step(index),
            };
            flaw(at, why);
        }
        if let Action::Swap { store, .. } = &step.action
            && walk.all_run()
            && !plan.steps[index + 1..].iter().any(may_start)
        {
            let why = format!("nobody is started after this, so that nobody ever runs {store}");
            flaw(At::Step(index), format!("{why}; add a restart"));
        }
        walk.go(step);
    }
}

fn learners_max(plan: &Plan) -> usize {
    let given = plan.cluster.flags.iter().rev();
    let mut given = given.filter_map(|flag| {
        let mut names = MAX_LEARNERS.iter();
        names.find_map(|name| flag.strip_prefix(name))
    });
    given.next().and_then(|most| most.parse().ok()).unwrap_or(1)
}

/// Whether a process may start at this step, or be down after it: a member that is down is started in the end.
fn may_start(step: &Step) -> bool {
    let starts = matches!(
        step.action,
        Action::Restart { .. }
            | Action::PowerCycle { .. }
            | Action::RollingRestart { .. }
            | Action::ForceNewCluster { .. }
            | Action::MemberAdd { .. }
            | Action::Kill { .. }
            | Action::Terminate { .. }
            | Action::PowerLoss(_)
    );
    starts || may_end(&step.action)
}

/// Whether members may end at some time after this step.
fn may_end(action: &Action) -> bool {
    match action {
        Action::Arm(arm) => !matches!(arm.act, Act::Report | Act::Hold { .. }),
        Action::DiskFault(fault) => !matches!(fault.rule.kind, Effect::SlowFsync { .. }),
        Action::FlipBit { .. } => true,
        _ => false,
    }
}

/// A member by its name, or by the one under which an earlier step found it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Who {
    Member(String),
    Found(String),
}

/// What is certain of a member; none where it is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Fact {
    down: Option<bool>,
    paused: Option<bool>,
    learner: Option<bool>,
    gone: Option<bool>,
}

const UP: Fact = Fact {
    down: Some(false),
    paused: Some(false),
    learner: Some(false),
    gone: Some(false),
};

/// Changes some of what is certain, as a step does to its targets.
type Change = fn(&mut Fact);

struct Walk<'p> {
    learners_max: usize,
    facts: BTreeMap<Who, Fact>,
    acts: BTreeMap<&'p str, &'p Act>,
    /// Somebody may end at any time, and is started again in the end.
    failing: bool,
}

impl<'p> Walk<'p> {
    /// Whether a step can do what it says.
    fn can(&self, action: &Action) -> Result<(), String> {
        let Some(target) = action.target() else {
            return self.can_without_target(action);
        };
        let is = |so: fn(&Fact) -> Option<bool>| self.is(target, so);
        // Names that steps gave have the step behind them.
        let name = target.to_string();
        let name = name.split('@').next().unwrap_or_default();
        let refuse = |why: &str| Err(format!("{name} {why}"));
        if is(|fact| fact.gone) {
            return refuse("has left the cluster by then");
        }
        let down = is(|fact| fact.down);
        // A run says something without an optional fault, also where nobody is there for it.
        let optional = matches!(action, Action::Arm(arm) if arm.optional);
        match action {
            Action::Kill { .. }
            | Action::Terminate { .. }
            | Action::Pause { .. }
            | Action::Arm(_)
            | Action::Gofail { .. }
            | Action::MoveLeader { .. }
            | Action::WaitCaughtUp { .. }
                if down && !optional =>
            {
                refuse("is down by then")
            }
            Action::Pause { .. } if is(|fact| fact.paused) => refuse("is paused by then"),
            Action::Resume { .. } if is(|fact| fact.paused.map(|paused| !paused)) => {
                refuse("is not paused by then")
            }
            Action::MemberPromote { .. } if is(|fact| fact.learner.map(|learner| !learner)) => {
                refuse("is a voter by then")
            }
            Action::MoveLeader { .. } if is(|fact| fact.learner) => {
                refuse("is a learner by then, which cannot lead")
            }
            _ => Ok(()),
        }
    }

    fn can_without_target(&self, action: &Action) -> Result<(), String> {
        match action {
            Action::MemberAdd { learner: true, .. } => {
                let facts = self.facts.values();
                let certain = |fact: &&Fact| (fact.learner, fact.gone) == (Some(true), Some(false));
                let (are, most) = (facts.filter(certain).count(), self.learners_max);
                match are < most {
                    true => Ok(()),
                    false => Err(format!(
                        "the cluster has all learners by then that etcd allows ({most}): promote or remove one \
                         first, or give members --max-learners"
                    )),
                }
            }
            Action::Release { fault } => match self.acts.get(fault.as_str()) {
                Some(Act::Hold { .. }) | None => Ok(()),
                Some(_) => Err(format!("{fault:?} holds nobody: only act = \"hold\" does")),
            },
            _ => Ok(()),
        }
    }

    /// Whether this is certain of everybody meant.
    fn is(&self, target: &Target, so: fn(&Fact) -> Option<bool>) -> bool {
        let is = |who: &Who| self.facts.get(who).and_then(so) == Some(true);
        let members = |but: &str| {
            let present = self
                .facts
                .iter()
                .filter(|(_, fact)| fact.gone != Some(true));
            let mut meant = present.filter_map(|(who, fact)| match who {
                Who::Member(name) if name != but => Some(fact),
                _ => None,
            });
            let first = meant.next();
            first.is_some()
                && first
                    .into_iter()
                    .chain(meant)
                    .all(|fact| so(fact) == Some(true))
        };
        match target {
            Target::Member(name) => is(&Who::Member(name.clone())),
            Target::Bound(name) => is(&Who::Found(name.clone())),
            Target::All => members(""),
            Target::AllBut(name) => members(name),
            // A leader or follower runs, and who it is only the run will tell.
            Target::Leader(_) | Target::Follower(_) | Target::AllButBound(_) => false,
        }
    }

    fn all_run(&self) -> bool {
        let mut facts = self.facts.iter();
        !self.failing
            && facts.all(|(who, fact)| matches!(who, Who::Found(_)) || fact.down == Some(false))
    }

    fn go(&mut self, step: &'p Step) {
        let Step {
            action, background, ..
        } = step;
        if let Action::Arm(arm) = action {
            self.acts.insert(&arm.fault, &arm.act);
        }
        self.failing |= may_end(action);
        let (change, sure): (Change, bool) = match action {
            Action::Kill { .. } | Action::Terminate { .. } | Action::PowerLoss(_) => (
                |fact| (fact.down, fact.paused) = (Some(true), Some(false)),
                true,
            ),
            Action::Restart { .. } | Action::RollingRestart { .. } => (
                |fact| (fact.down, fact.paused) = (Some(false), Some(false)),
                true,
            ),
            Action::Pause { .. } => (|fact| fact.paused = Some(true), true),
            Action::Resume { .. } => (|fact| fact.paused = Some(false), true),
            Action::MemberPromote { .. } => (|fact| fact.learner = Some(false), true),
            Action::MemberRemove { .. } => (|fact| fact.gone = Some(true), true),
            _ if may_end(action) => (|fact| fact.down = Some(true), false),
            Action::MemberAdd { name, learner } => {
                let learner = Some(*learner).filter(|_| !background);
                let fact = Fact { learner, ..UP };
                self.facts.insert(Who::Member(name.clone()), fact);
                return;
            }
            Action::Heal | Action::PowerCycle { .. } => {
                let up: Change = |fact| (fact.down, fact.paused) = (Some(false), Some(false));
                self.change(&Target::All, up, !background);
                return;
            }
            Action::ForceNewCluster { .. } => {
                // Who is left may be anybody.
                self.facts
                    .values_mut()
                    .for_each(|fact| *fact = Fact::default());
                return;
            }
            _ => (|_| {}, true),
        };
        if let Some(target) = action.target() {
            self.change(target, change, sure && !background);
        }
    }

    /// Does this to whom a target means. Of others that may be meant, too, only that is certain which would be
    /// so either way.
    fn change(&mut self, target: &Target, change: Change, sure: bool) {
        if let Target::Leader(name) | Target::Follower(name) = target {
            self.facts.insert(Who::Found(name.clone()), UP);
        }
        for (who, fact) in &mut self.facts {
            let meant = match (target, who) {
                (Target::All, _) => Some(true),
                (Target::Member(name), Who::Member(who)) => Some(name == who),
                (Target::AllBut(name), Who::Member(who)) => Some(name != who),
                (
                    Target::Bound(name) | Target::Leader(name) | Target::Follower(name),
                    Who::Found(who),
                ) if name == who => Some(true),
                (Target::AllButBound(name), Who::Found(who)) if name == who => Some(false),
                _ => None,
            };
            let mut then = *fact;
            change(&mut then);
            match meant {
                Some(false) => {}
                Some(true) if sure => *fact = then,
                _ => *fact = fact.or(then),
            }
        }
    }
}

impl Fact {
    /// What is certain where either may be so.
    fn or(self, other: Self) -> Self {
        let both = |one: Option<bool>, other| one.filter(|_| one == other);
        Self {
            down: both(self.down, other.down),
            paused: both(self.paused, other.paused),
            learner: both(self.learner, other.learner),
            gone: both(self.gone, other.gone),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Overrides, Scenario, plan};

    /// Steps in short: `kill m1; restart m1`, each with further fields after a comma.
    fn parse(steps: &str) -> Result<Scenario, String> {
        let mut text = "name = \"s\"\ntitle = \"S\"\n[cluster]\nmembers = 3\n".to_owned();
        for step in steps.split("; ") {
            let mut fields = step.split(", ");
            let mut words = fields.next().unwrap().splitn(2, ' ');
            text.push_str(&format!("[[step]]\ndo = {:?}\n", words.next().unwrap()));
            if let Some(target) = words.next() {
                text.push_str(&format!("target = {target:?}\n"));
            }
            fields.for_each(|field| text.push_str(&format!("{field}\n")));
        }
        Scenario::parse("s.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_in_vain_is_refused_where_it_stands() {
        let hold = "arm m1, fault = \"f\", symbol = \"a.b\", act = \"hold\", for = \"1 s\"";
        let kill = "arm m1, fault = \"f\", symbol = \"a.b\", act = \"kill\"";
        for (steps, why) in [
            ("kill m2; terminate m2", "m2 is down by then"),
            ("kill follower, as = \"x\"; kill x", "x is down by then"),
            (
                "terminate all; kill all but m1",
                "all but m1 is down by then",
            ),
            ("pause m1; pause m1", "m1 is paused by then"),
            ("kill m3; pause m3; restart m3", "m3 is down by then"),
            (
                "pause m1; resume all; pause m2; resume m1",
                "no earlier step pauses m1",
            ),
            ("kill m3; move_leader m3", "m3 is down by then"),
            (
                "member_add, learner = true; move_leader m4",
                "m4 is a learner by then",
            ),
            (
                "member_add, learner = true; member_add, learner = true",
                "the cluster has all learners by then",
            ),
            (
                "member_add, learner = true; member_promote m4; member_promote m4",
                "m4 is a voter by then",
            ),
            (
                "member_remove leader, as = \"x\"; kill x",
                "x has left the cluster by then",
            ),
            (
                "swap all, store = \"etcd@3.7.4\"; pause m1",
                "nobody ever runs etcd@3.7.4",
            ),
            (
                &format!("{kill}; release, fault = \"f\""),
                "\"f\" holds nobody",
            ),
            (&format!("kill m1; {hold}"), "m1 is down by then"),
        ] {
            let refused = parse(steps).expect_err(steps);
            assert!(refused.contains(why), "{steps}: {refused}");
            assert!(refused.starts_with("s.toml:"), "{refused}");
        }
    }

    #[test]
    fn what_may_do_something_is_not() {
        let kill = "arm m1, fault = \"f\", symbol = \"a.b\", act = \"kill\"";
        for steps in [
            "kill m1; restart m1; kill m1",
            "kill m1; heal; pause m1",
            "kill m1; kill all",
            "kill follower, as = \"x\"; kill m1",
            "kill m1; power_cycle; kill m1",
            "kill m1, background = true; kill m1",
            "kill m1; restart m1, background = true; kill m1",
            "pause follower; pause m1",
            "member_add, learner = true; member_promote m4; member_add, learner = true",
            "member_add, learner = true; member_remove m4; member_add, learner = true",
            "swap m1, store = \"etcd@3.7.4\"; member_add",
            "kill m1; swap m1, store = \"etcd@3.7.4\"",
            &format!("{kill}; kill m1"),
            "kill m1; defragment m1",
            &format!("kill m1; {kill}, optional = true"),
        ] {
            if let Err(refused) = parse(steps) {
                panic!("{steps}: {refused}");
            }
        }
    }

    #[test]
    fn more_learners_are_a_matter_of_a_flag() {
        let flag = "--max-learners=2".to_owned();
        let overrides = Overrides {
            etcd_args: vec![flag],
            ..Overrides::default()
        };
        let one = parse("member_add, learner = true; sleep, after = \"1 s\"").unwrap();
        let mut plan = plan(&one, 1, &overrides).unwrap();
        assert_eq!(super::learners_max(&plan), 2);
        plan.cluster.flags.clear();
        assert_eq!(super::learners_max(&plan), 1);
    }

    #[test]
    fn plans_of_runs_that_are_over_are_read() {
        let scenario = parse("kill m1; restart m1").unwrap();
        let mut plan = plan(&scenario, 1, &Overrides::default()).unwrap();
        plan.steps.insert(1, plan.steps[0].clone());
        assert!(!crate::check::flaws(&plan).is_empty());
        let read = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
        assert_eq!(read, plan);
    }
}
