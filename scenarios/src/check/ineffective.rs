//! Detects steps that cannot have an effect, given the certain results of earlier steps. Such steps are rejected
//! when a plan is generated, but accepted in stored plans.

use std::collections::BTreeMap;

use checker::history::action_traits::{Delivery, ProcessChange, TargetState};
use failpoints::trace::Act;

use crate::error::At;
use crate::plan::Plan;
use crate::steps::{Action, Step, Target};

pub(crate) fn check(plan: &Plan, flaw: &mut impl FnMut(At, String)) {
    let members = (1..=plan.cluster.members).map(|number| format!("m{number}"));
    let mut simulation = Simulation {
        learners_max: learners_max(plan),
        facts: members.map(|name| (MemberRef::Member(name), UP)).collect(),
        acts: BTreeMap::new(),
        failing: false,
    };
    for (index, step) in plan.steps.iter().enumerate() {
        if let Err(why) = simulation.check_action(&step.action, &plan.steps[index + 1..]) {
            let at = match step.action.target() {
                Some(_) => At::Target(index),
                None => At::Step(index),
            };
            flaw(at, why);
        }
        if step.action.traits().delivery == Delivery::AnyVoter
            && !step.background
            && simulation.is(&Target::All, |fact| fact.down)
        {
            let why = "every member is down at this step; restart them first";
            flaw(At::Step(index), why.into());
        }
        if let Some(via) = step
            .via
            .as_ref()
            .filter(|via| simulation.is(via, |fact| fact.down))
        {
            let name = via.to_string();
            flaw(
                At::Step(index),
                format!(
                    "via: {} is down at this step",
                    name.split('@').next().unwrap_or_default()
                ),
            );
        }
        if let Action::Swap { store, .. } = &step.action
            && simulation.all_running()
            && !plan.steps[index + 1..]
                .iter()
                .any(|later| later.action.traits().may_start_process())
        {
            let why = format!("no member is started after this step, so none ever runs {store}");
            flaw(At::Step(index), format!("{why}; add a restart"));
        }
        simulation.apply(step);
    }
}

fn learners_max(plan: &Plan) -> usize {
    plan.cluster
        .flag_sets()
        .map(|flags| flags.number("max-learners").unwrap_or(1))
        .max()
        .unwrap_or(1)
}

fn may_exit(action: &Action) -> bool {
    action.traits().process == ProcessChange::MayExit
}

/// A member identified by its name, or by the alias that an earlier step bound to a leader or follower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MemberRef {
    Member(String),
    Alias(String),
    Service(String),
}

/// A member's state. A field is `None` if it is uncertain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct MemberState {
    down: Option<bool>,
    paused: Option<bool>,
    learner: Option<bool>,
    removed: Option<bool>,
}

const UP: MemberState = MemberState {
    down: Some(false),
    paused: Some(false),
    learner: Some(false),
    removed: Some(false),
};

/// The effect of a step on the state of its targets.
type Change = fn(&mut MemberState);

struct Simulation<'p> {
    learners_max: usize,
    facts: BTreeMap<MemberRef, MemberState>,
    acts: BTreeMap<&'p str, &'p Act>,
    /// Set once an injected fault may make a member exit at any time.
    failing: bool,
}

impl<'p> Simulation<'p> {
    fn check_action(&self, action: &Action, later: &[Step]) -> Result<(), String> {
        let Some(target) = action.target() else {
            return self.check_untargeted(action);
        };
        let is = |property: fn(&MemberState) -> Option<bool>| self.is(target, property);
        // Aliases have a step number after the `@`.
        let alias = target.to_string();
        let name = alias.split('@').next().unwrap_or_default();
        let reject = |why: &str| Err(format!("{name} {why}"));
        if is(|fact| fact.removed) && !action.applies_to_removed() {
            return reject("has already left the cluster");
        }
        let down = is(|fact| fact.down);
        // An optional fault need not fire, so its target may be down. Another is armed when its target starts.
        let restarts = |step: &Step| {
            matches!(
                step.action,
                Action::Restart { .. } | Action::PowerCycle { .. }
            )
        };
        let optional =
            matches!(action, Action::Arm(arm) if arm.optional || later.iter().any(restarts));
        match action.traits().target {
            TargetState::Stopped if !self.failing && is(|fact| fact.down.map(|down| !down)) => {
                return reject("is running at this step; kill or terminate it first");
            }
            TargetState::Running | TargetState::Serving if down && !optional => {
                return reject("is down at this step; restart it first");
            }
            _ => {}
        }
        match action {
            Action::Pause { .. } if is(|fact| fact.paused) => reject("is already paused"),
            Action::Resume { .. } if is(|fact| fact.paused.map(|paused| !paused)) => {
                reject("is not paused at this step")
            }
            Action::MemberPromote { .. } if is(|fact| fact.learner.map(|learner| !learner)) => {
                reject("is already a voter")
            }
            Action::MoveLeader { .. } if is(|fact| fact.learner) => {
                reject("is a learner at this step, and cannot become the leader")
            }
            _ => Ok(()),
        }
    }

    fn check_untargeted(&self, action: &Action) -> Result<(), String> {
        match action {
            Action::MemberAdd { learner: true, .. } => {
                let facts = self.facts.values();
                let certain =
                    |fact: &&MemberState| (fact.learner, fact.removed) == (Some(true), Some(false));
                let (are, most) = (facts.filter(certain).count(), self.learners_max);
                if are < most {
                    Ok(())
                } else {
                    Err(format!(
                        "the cluster already has the maximum number of learners ({most}): promote or remove one \
                         first, or pass --max-learners to the members"
                    ))
                }
            }
            Action::Release { fault } => match self.acts.get(fault.as_str()) {
                Some(Act::Hold { .. }) | None => Ok(()),
                Some(_) => Err(format!(
                    "{fault:?} holds no thread: only act = \"hold\" does"
                )),
            },
            _ => Ok(()),
        }
    }

    /// Whether a property certainly holds for every member of the target.
    fn is(&self, target: &Target, property: fn(&MemberState) -> Option<bool>) -> bool {
        let is = |who: &MemberRef| self.facts.get(who).and_then(property) == Some(true);
        let members = |but: &str| {
            let present = self
                .facts
                .iter()
                .filter(|(_, fact)| fact.removed != Some(true));
            let mut targeted = present.filter_map(|(who, fact)| match who {
                MemberRef::Member(name) if name != but => Some(fact),
                _ => None,
            });
            let first = targeted.next();
            first.is_some()
                && first
                    .into_iter()
                    .chain(targeted)
                    .all(|fact| property(fact) == Some(true))
        };
        match target {
            Target::Member(name) => is(&MemberRef::Member(name.clone())),
            Target::Bound(name) => is(&MemberRef::Alias(name.clone())),
            Target::Service(name) => is(&MemberRef::Service(name.clone())),
            Target::All => members(""),
            Target::AllBut(name) => members(name),
            // These are resolved at run time. A leader or follower is always running.
            Target::Leader(_) | Target::Follower(_) | Target::AllButBound(_) => false,
        }
    }

    fn all_running(&self) -> bool {
        let mut facts = self.facts.iter();
        !self.failing
            && facts
                .all(|(who, fact)| matches!(who, MemberRef::Alias(_)) || fact.down == Some(false))
    }

    fn apply(&mut self, step: &'p Step) {
        let Step {
            action, background, ..
        } = step;
        if let Action::Arm(arm) = action {
            self.acts.insert(&arm.fault, &arm.act);
        }
        if let Action::DelayThreads(delays) = action {
            // Its holds end by themselves.
            self.acts.insert(&delays.fault, &Act::Report);
        }
        self.failing |= may_exit(action);
        let start: Change = |fact| (fact.down, fact.paused) = (Some(false), Some(false));
        let (change, sure): (Change, bool) = match action {
            Action::MemberPromote { .. } => (|fact| fact.learner = Some(false), true),
            Action::MemberAdd { name, learner } => {
                let learner = (!background).then_some(*learner);
                let fact = MemberState { learner, ..UP };
                self.facts.insert(MemberRef::Member(name.clone()), fact);
                return;
            }
            // It replaces every member, and not only its target.
            Action::Restore { .. } => return self.change(&Target::All, start, !background),
            Action::Request(request) if request.promotes() => {
                // The request may name any learner.
                self.change(&Target::All, |fact| fact.learner = Some(false), false);
                return;
            }
            Action::ForceNewCluster { .. } => {
                // Any member may be the survivor.
                self.facts
                    .values_mut()
                    .for_each(|fact| *fact = MemberState::default());
                return;
            }
            _ => match action.traits().process {
                ProcessChange::Unchanged => (|_| {}, true),
                ProcessChange::Kills | ProcessChange::ShutsDown => (
                    |fact| (fact.down, fact.paused) = (Some(true), Some(false)),
                    true,
                ),
                ProcessChange::Starts | ProcessChange::Restarts | ProcessChange::Recovers => {
                    (start, true)
                }
                ProcessChange::Pauses => (|fact| fact.paused = Some(true), true),
                ProcessChange::Resumes => (|fact| fact.paused = Some(false), true),
                ProcessChange::Leaves => (|fact| fact.removed = Some(true), true),
                ProcessChange::MayExit => (|fact| fact.down = Some(true), false),
            },
        };
        let target = action.target().unwrap_or(&Target::All);
        self.change(target, change, sure && !background);
    }

    /// Applies a step's effect to the states of its target members. A member that may or may not be targeted keeps only
    /// the facts that hold either way.
    fn change(&mut self, target: &Target, change: Change, sure: bool) {
        if let Target::Leader(name) | Target::Follower(name) = target {
            self.facts.insert(MemberRef::Alias(name.clone()), UP);
        }
        if let Target::Service(name) = target {
            let service = MemberRef::Service(name.clone());
            self.facts.entry(service).or_insert(UP);
        }
        for (who, fact) in &mut self.facts {
            let targeted = match (target, who) {
                (Target::Service(name), MemberRef::Service(who)) => Some(name == who),
                (Target::Service(_), _) => Some(false),
                // Of the steps on members, only `heal` affects services.
                (_, MemberRef::Service(_)) => None,
                (Target::All, _) => Some(true),
                (Target::Member(name), MemberRef::Member(who)) => Some(name == who),
                (Target::AllBut(name), MemberRef::Member(who)) => Some(name != who),
                (
                    Target::Bound(name) | Target::Leader(name) | Target::Follower(name),
                    MemberRef::Alias(who),
                ) if name == who => Some(true),
                (Target::AllButBound(name), MemberRef::Alias(who)) if name == who => Some(false),
                _ => None,
            };
            let mut then = *fact;
            change(&mut then);
            match targeted {
                Some(false) => {}
                Some(true) if sure => *fact = then,
                _ => *fact = fact.or(then),
            }
        }
    }
}

impl MemberState {
    /// Merges two possible states of a member, keeping only the facts that hold in both.
    fn or(self, other: Self) -> Self {
        let both = |left: Option<bool>, right| left.filter(|_| left == right);
        Self {
            down: both(self.down, other.down),
            paused: both(self.paused, other.paused),
            learner: both(self.learner, other.learner),
            removed: both(self.removed, other.removed),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Overrides, Scenario, plan};

    /// Parses abbreviated steps such as `kill m1; restart m1`. Further fields follow a comma.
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
    fn step_without_effect_is_rejected_with_its_location() {
        let hold = "arm m1, fault = \"f\", symbol = \"a.b\", act = \"hold\", for = \"1 s\"";
        let kill = "arm m1, fault = \"f\", symbol = \"a.b\", act = \"kill\"";
        for (steps, why) in [
            ("kill m2; terminate m2", "m2 is down at this step"),
            (
                "kill follower, as = \"x\"; kill x",
                "x is down at this step",
            ),
            (
                "terminate all; kill all but m1",
                "all but m1 is down at this step",
            ),
            ("kill m2; defragment m2", "m2 is down at this step"),
            ("kill m2; snapshot m2", "m2 is down at this step"),
            ("kill m2; inspect m2", "m2 is down at this step"),
            (
                "kill m2; request m2, send = [\"get\"]",
                "m2 is down at this step",
            ),
            ("kill all; compact", "every member is down at this step"),
            (
                "force_new_cluster m1; member_add, reuse = \"m1\"",
                "no earlier step removes this member",
            ),
            ("flip_bit m2", "m2 is running at this step"),
            ("pause m1; pause m1", "m1 is already paused"),
            ("kill m3; pause m3; restart m3", "m3 is down at this step"),
            (
                "pause m1; resume all; pause m2; resume m1",
                "no earlier step pauses m1",
            ),
            ("kill m3; move_leader m3", "m3 is down at this step"),
            (
                "member_add, learner = true; move_leader m4",
                "m4 is a learner at this step",
            ),
            (
                "member_add, learner = true; member_add, learner = true",
                "the cluster already has the maximum number of learners",
            ),
            (
                "member_add, learner = true; member_promote m4; member_promote m4",
                "m4 is already a voter",
            ),
            (
                "member_remove leader, as = \"x\"; defragment x",
                "x has already left the cluster",
            ),
            (
                "swap all, store = \"etcd@3.7.4\"; pause m1",
                "none ever runs etcd@3.7.4",
            ),
            (
                &format!("{kill}; release, fault = \"f\""),
                "\"f\" holds no thread",
            ),
            (&format!("kill m1; {hold}"), "m1 is down at this step"),
        ] {
            let refused = parse(steps).expect_err(steps);
            assert!(refused.contains(why), "{steps}: {refused}");
            assert!(refused.starts_with("s.toml:"), "{refused}");
        }
    }

    #[test]
    fn step_that_may_have_an_effect_is_accepted() {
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
            "member_add, learner = true; request m1, send = [\"member_promote\"]; move_leader m4",
            "swap m1, store = \"etcd@3.7.4\"; member_add",
            "kill m1; swap m1, store = \"etcd@3.7.4\"",
            &format!("{kill}; kill m1"),
            "kill m1; defragment all",
            "member_remove m2; request m2, send = [\"get\"]; pause m2; resume m2; kill m2",
            "member_remove leader, as = \"x\"; expect x, exited = true",
            "kill m2; force_new_cluster m1; member_add, reuse = \"m2\"",
            "kill follower, as = \"x\"; force_new_cluster m1; member_add, reuse = \"x\"",
            "force_new_cluster leader; member_add, reuse = \"m2\"",
            "alarm_raise all; alarm_clear all",
            "swap joining, store = \"etcd@3.7.4\"; member_add",
            "member_remove m2, phase = \"setup\"; member_add, reuse = \"m2\", phase = \"setup\"",
            &format!("kill m1; {kill}, optional = true"),
        ] {
            if let Err(refused) = parse(steps) {
                panic!("{steps}: {refused}");
            }
        }
    }

    #[test]
    fn learner_limit_follows_the_max_learners_flag() {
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
    fn stored_plan_with_an_ineffective_step_still_loads() {
        let scenario = parse("kill m1; restart m1").unwrap();
        let mut plan = plan(&scenario, 1, &Overrides::default()).unwrap();
        plan.steps.insert(1, plan.steps[0].clone());
        assert!(!crate::check::flaws(&plan).is_empty());
        let read = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
        assert_eq!(read, plan);
    }
}
