//! Validates the sequence of steps against the states that members may be in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use checker::history::FaultAction;
use checker::history::action_traits::{Control, Selects, Traits, Use};
use failpoints::disk::Effect;
use failpoints::network::How;

use crate::error::At;
use crate::names::{is_member_name, suggest};
use crate::plan::{ClusterPlan, Plan};
use crate::steps::{Action, Clients, Cut, Event, Network, Shape, Step, StepPhase, Target};

static INITIAL: LazyLock<Vec<String>> = LazyLock::new(|| {
    let numbers = 1..=ClusterPlan::MEMBERS_MAX;
    numbers.map(|number| format!("m{number}")).collect()
});

/// The longest traffic of a plan with `restore_backup`, whose history is checked in one piece.
const RESTORED_MS_MAX: u64 = 600_000;

/// The initial members and all that steps add.
pub(crate) fn all_members(plan: &Plan) -> BTreeSet<&str> {
    let added = plan.steps.iter().filter_map(|step| match &step.action {
        Action::MemberAdd { name, .. } => Some(name.as_str()),
        _ => None,
    });
    initial(plan).chain(added).collect()
}

fn initial(plan: &Plan) -> impl Iterator<Item = &str> {
    let names = INITIAL.iter().map(String::as_str);
    names.take(plan.cluster.members as usize)
}

pub(crate) fn check(plan: &Plan, flaw: &mut impl FnMut(At, String)) {
    let auth = plan.auth.iter().flat_map(|auth| &auth.users);
    let mut validator = StepValidator {
        plan,
        present: initial(plan).collect(),
        learners: BTreeSet::new(),
        found: BTreeSet::new(),
        granted: auth
            .flat_map(|user| {
                user.prefixes
                    .iter()
                    .map(|prefix| (user.name.as_str(), prefix.as_str()))
            })
            .collect(),
        lasting: BTreeMap::new(),
        armed: BTreeSet::new(),
        disk_faults: BTreeSet::new(),
        in_flight: BTreeSet::new(),
        phase: StepPhase::Start,
        removed: BTreeSet::new(),
        displaced: BTreeSet::new(),
        has_forced: false,
        has_removed_role: false,
        reused: BTreeSet::new(),
        has_backup: false,
        has_restored: false,
        has_copy: false,
        may_exit_at_start: false,
    };
    for (index, step) in plan.steps.iter().enumerate() {
        let at = match step.action.target() {
            Some(_) => At::Target(index),
            None => At::Step(index),
        };
        if let Err(message) = validator.before(step) {
            flaw(At::Step(index), message);
        }
        let later = &plan.steps[index + 1..];
        match validator.reach_of(&step.action, later) {
            Ok(reach) => {
                let results = [
                    validator.requirements(&step.action, &reach),
                    validator.step(&step.action, reach),
                ];
                results
                    .into_iter()
                    .filter_map(Result::err)
                    .for_each(|message| flaw(at, message));
            }
            Err(message) => flaw(at, message),
        }
        if step.background {
            validator.in_flight.insert(step.action.name());
        }
    }
}

fn suggest_earlier(name: &str, known: &BTreeSet<&str>) -> String {
    if known.is_empty() {
        "; allowed: none so far".into()
    } else {
        suggest(name, known.iter().copied())
    }
}

/// Checks that the plan's `restore_options` step applies to all its restores, so that they agree on the IDs.
fn check_restore_options(plan: &Plan, keep_ids: bool) -> Result<(), String> {
    let is_restore = |action: &Action| {
        matches!(
            action,
            Action::Restore { .. } | Action::RestoreBackup { .. }
        )
    };
    let Some(first_restore) = plan.steps.iter().position(|step| is_restore(&step.action)) else {
        return Err("no later step does restore or restore_backup".into());
    };
    let mut has_options = false;
    for (index, step) in plan.steps.iter().enumerate() {
        match step.action {
            Action::RestoreOptions { .. }
                if has_options || step.background || index > first_restore =>
            {
                return Err(
                    "use this step once, before the first restore, and not in the background"
                        .into(),
                );
            }
            Action::RestoreOptions { .. } => has_options = true,
            // A copy of the old cluster's files would pass for a member of the restored one.
            Action::RollBack { .. } if keep_ids && index > first_restore => {
                return Err(
                    "with keep_ids, roll_back cannot follow a restore; use a scenario of its own"
                        .into(),
                );
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that an action applies to a service, which has a process, links and a disk, but no etcd API.
fn check_service_action(name: &str, action: &Action) -> Result<(), String> {
    let has_service_shape = match action {
        Action::Cut(cut) => matches!(cut.shape, Shape::Isolate | Shape::OneWay),
        _ => true,
    };
    let applies = action.traits().selects(Selects::Service)
        && has_service_shape
        && action
            .link_clients()
            .is_none_or(|clients| clients == Clients::Spared);
    if applies {
        return Ok(());
    }
    Err(format!(
        "this does not apply to the service {name}; allowed: {}, without clients, and a cut only as isolate or one_way",
        list_actions(|traits| traits.selects(Selects::Service))
    ))
}

/// The names of the actions with a property, for an error message.
fn list_actions(has_property: fn(&Traits) -> bool) -> String {
    let actions = FaultAction::ALL
        .iter()
        .filter(|action| has_property(&action.traits()));
    let mut names: Vec<_> = actions.map(|action| action.name()).collect();
    names.sort_unstable();
    names.join(", ")
}

struct StepValidator<'p> {
    plan: &'p Plan,
    present: BTreeSet<&'p str>,
    learners: BTreeSet<&'p str>,
    /// The aliases that earlier steps gave to a leader or follower with `as`.
    found: BTreeSet<&'p str>,
    granted: BTreeSet<(&'p str, &'p str)>,
    /// The active faults, by the action that ends them.
    lasting: BTreeMap<&'static str, ActiveFaults<'p>>,
    armed: BTreeSet<&'p str>,
    disk_faults: BTreeSet<&'p str>,
    /// The actions started in the background so far.
    in_flight: BTreeSet<&'static str>,
    phase: StepPhase,
    removed: BTreeSet<&'p str>,
    /// The members that a forced start has left out.
    displaced: BTreeSet<&'p str>,
    has_forced: bool,
    /// Whether a step has removed a member that is only chosen during the run.
    has_removed_role: bool,
    /// The removed members whose addresses a new member has, as the steps name them.
    reused: BTreeSet<String>,
    has_backup: bool,
    has_restored: bool,
    has_copy: bool,
    may_exit_at_start: bool,
}

impl<'p> StepValidator<'p> {
    /// Checks a step's phase and `via`, and that its `when` event can occur.
    fn before(&mut self, step: &'p Step) -> Result<(), String> {
        let find = |phase| {
            StepPhase::ALL
                .iter()
                .enumerate()
                .find(|(_, row)| row.1 == phase)
                .map(|(rank, row)| (rank, row.0))
        };
        if let (Some(own), Some(earlier)) = (find(step.phase), find(self.phase))
            && own < earlier
        {
            return Err(format!(
                "a {} step cannot follow a {} step",
                own.1, earlier.1
            ));
        }
        self.phase = step.phase;
        let is_named = matches!(
            step.action.target(),
            Some(Target::Member(_) | Target::AllBut(_) | Target::All)
        );
        if step.phase == StepPhase::Start
            && !(step.action.can_precede_start() && is_named && step.when.is_none())
        {
            return Err(format!(
                "no member runs in the phase \"start\"; allowed: {}, with a target such as \"m1\" and without when",
                list_actions(|traits| traits.is_usable(Use::BeforeStart))
            ));
        }
        if let Some(via) = &step.via {
            self.reach(via)?;
            if via.is_several() {
                return Err(format!("via must be one member, not {via}"));
            }
        }
        let Some(when) = &step.when else {
            return Ok(());
        };
        match &when.event {
            Event::Hit { fault } if self.disk_faults.contains(fault.as_str()) => Ok(()),
            Event::Hit { fault } => self.is_armed(fault),
            Event::InFlight { action, target } => {
                self.check_member_or_removed(target)?;
                if self.in_flight.contains(action.as_str()) {
                    return Ok(());
                }
                let hint = suggest_earlier(action, &self.in_flight);
                Err(format!(
                    "no earlier step does {action:?} in the background{hint}"
                ))
            }
            Event::Log { target, .. } => self.check_member_or_removed(target),
            Event::Leads { target }
            | Event::Follows { target }
            | Event::NeedsSnapshot { target } => self.reach(target).map(drop),
            Event::Revision { .. } | Event::Writes { .. } | Event::Alarm { .. } => Ok(()),
        }
    }

    fn is_armed(&self, fault: &str) -> Result<(), String> {
        if self.armed.contains(fault) {
            return Ok(());
        }
        let hint = suggest_earlier(fault, &self.armed);
        Err(format!("no earlier step arms {fault:?}{hint}"))
    }

    fn needs_disk(&self) -> Result<(), String> {
        match self.plan.cluster.disk {
            Some(_) => Ok(()),
            None => Err("this needs disk = true in [cluster]".into()),
        }
    }

    fn needs_auth(&self) -> Result<(), String> {
        match self.plan.auth {
            Some(_) => Ok(()),
            None => Err("this needs auth; add [auth] with users".into()),
        }
    }

    /// Resolves an action's target. Some actions also apply to a member that is yet to be added, or has been removed.
    fn reach_of(&mut self, action: &'p Action, later: &[Step]) -> Result<TargetSet<'p>, String> {
        let Some(target) = action.target() else {
            return Ok(TargetSet::default());
        };
        if action.applies_to_removed() && self.reused.contains(&target.to_string()) {
            return Err(
                "the target has passed its addresses to a new member; name that member instead"
                    .into(),
            );
        }
        if let Target::Member(name) = target
            && !self.present.contains(name.as_str())
        {
            let adds = |step: &Step| matches!(&step.action, Action::MemberAdd { name: added, .. } if added == name);
            if action.applies_to_removed() && self.removed.contains(name.as_str())
                || action.traits().selects(Selects::Joining) && later.iter().any(adds)
            {
                return Ok(TargetSet {
                    members: BTreeSet::from([name.as_str()]),
                    exact: true,
                    name: None,
                    words: name.clone(),
                });
            }
        }
        self.reach(target)
    }

    /// Checks that the cluster has what an action needs.
    fn requirements(&mut self, action: &'p Action, reach: &TargetSet<'p>) -> Result<(), String> {
        let control = action.traits().control;
        match action {
            _ if control == Control::SimulatedDisk => self.needs_disk(),
            _ if control == Control::PlainFiles && self.plan.cluster.disk.is_some() => {
                Err("this does not work on simulated disks; remove disk".into())
            }
            Action::RestoreBackup { .. } if self.plan.traffic.time_ms > RESTORED_MS_MAX => {
                Err("this needs a run without segments; allowed: at most 10 min of traffic".into())
            }
            _ => self.links(action, reach),
        }
    }

    fn reuse_address(&mut self, target: &Target, by: &str) -> Result<(), String> {
        if !is_member_name(by) || self.present.contains(by) || self.removed.contains(by) {
            return Err(format!("{by:?} is not the name of a new member"));
        }
        if self.plan.cluster.network == Network::Namespaces {
            return Err(
                "addresses cannot be reused in network namespaces; use peer_proxies".into(),
            );
        }
        let may_be_removed = match target {
            Target::Member(name) => {
                self.removed.contains(name.as_str())
                    || self.displaced.contains(name.as_str())
                    || self.has_removed_role
            }
            Target::Bound(_) => self.has_removed_role || self.has_forced,
            _ => false,
        };
        if !may_be_removed {
            return Err("no earlier step removes this member; reuse the target of a member_remove, or a member that force_new_cluster has left out".into());
        }
        self.reused.insert(target.to_string());
        Ok(())
    }

    fn step(&mut self, action: &'p Action, reach: TargetSet<'p>) -> Result<(), String> {
        if let Some(Target::Service(name)) = action.target() {
            check_service_action(name, action)?;
        }
        let row = action.about();
        if row.one && action.target().is_some_and(Target::is_several) {
            return Err(format!(
                "the target must be one member, not {}",
                reach.words
            ));
        }
        if let Some(done) = row.after {
            let any = self.lasting.entry(row.name).or_default().undo(&reach);
            // A member may exit again because of damage, or of a fault that was armed while it was down.
            let any = any || matches!(action, Action::Restart { .. }) && self.may_exit_at_start;
            // Whether healing all links has an effect is checked during the run.
            let sure = matches!(
                action,
                Action::HealNetwork {
                    target: Target::All
                }
            );
            if !any && !sure {
                return Err(format!("no earlier step {done} {}", reach.words));
            }
        }
        if action.alters_stopped_member()
            && !self
                .lasting
                .get("restart")
                .is_some_and(|stops| stops.affects(&reach))
        {
            return Err(format!(
                "no earlier step kills or terminates {}, and this needs a stopped member",
                reach.words
            ));
        }
        self.may_exit_at_start |= action.alters_stopped_member();
        let mut until = row.until;
        match action {
            Action::MemberAdd { name, learner } => {
                if !is_member_name(name) {
                    return Err(format!(
                        "{name:?} is not a member name; allowed: for example \"m4\""
                    ));
                }
                if !self.present.insert(name) {
                    return Err(format!("{name} is already a member"));
                }
                self.learners.extend(learner.then_some(name.as_str()));
            }
            Action::MemberPromote { .. } if self.learners.is_disjoint(&reach.members) => {
                return Err(format!("no earlier step adds {} as a learner", reach.words));
            }
            Action::ReuseAddress { target, by } => self.reuse_address(target, by)?,
            Action::MemberRemove { .. } => {
                self.has_removed_role |= !reach.exact;
                if reach.exact {
                    self.present
                        .retain(|member| !reach.members.contains(member));
                    self.removed.extend(&reach.members);
                }
                until = Some("restart");
            }
            Action::Restart { .. } if !self.removed.is_disjoint(&reach.members) => {
                until = Some("restart")
            }
            Action::Backup { .. } | Action::Restore { .. } | Action::ForceNewCluster { .. }
                if self.has_restored =>
            {
                return Err("this cannot follow restore_backup; use a scenario of its own".into());
            }
            Action::ForceNewCluster { .. } => {
                self.has_forced = true;
                self.has_removed_role |= !reach.exact;
                if reach.exact {
                    self.present.extend(&reach.members);
                    self.displaced = &self.present - &reach.members;
                }
            }
            Action::Backup { .. } => self.has_backup = true,
            Action::RestoreBackup { .. } if !self.has_backup => {
                return Err("no earlier step takes a backup".into());
            }
            Action::RestoreBackup { .. } => self.has_restored = true,
            Action::RestoreOptions { keep_ids, .. } => check_restore_options(self.plan, *keep_ids)?,
            Action::CopyFiles { .. } => self.has_copy = true,
            Action::RollBack { .. } if !self.has_copy => {
                return Err("no earlier step does copy_files".into());
            }
            Action::GrantPermission { user, prefix } => {
                self.permission(user, prefix)?;
                self.granted.insert((user, prefix));
            }
            Action::RevokePermission { user, prefix } => {
                self.permission(user, prefix)?;
                if !self.granted.remove(&(user.as_str(), prefix.as_str())) {
                    return Err(format!(
                        "user {user:?} has no permission on {prefix:?} at this step"
                    ));
                }
            }
            Action::Arm(arm) => {
                if arm.fault.is_empty() {
                    return Err("the fault has no name".into());
                }
                if arm.at.is_none() && arm.point.is_none() {
                    return Err(format!(
                        "{:?} needs a function, a system call or a failpoint",
                        arm.fault
                    ));
                }
                self.armed.insert(&arm.fault);
                if arm.act.can_end() {
                    until = Some("restart");
                    self.may_exit_at_start |= self
                        .lasting
                        .get("restart")
                        .is_some_and(|stops| stops.affects(&reach));
                }
            }
            Action::Clock(clock) => clock.validate()?,
            Action::DelayThreads(delays) => {
                delays.validate()?;
                self.armed.insert(&delays.fault);
            }
            Action::DiskFault(fault) => {
                if fault.fault.is_empty() {
                    return Err("the fault has no name".into());
                }
                self.disk_faults.insert(&fault.fault);
                if !matches!(fault.rule.kind, Effect::SlowFsync { .. }) {
                    // A store may legitimately exit on a disk error.
                    until = Some("restart");
                }
            }
            Action::Disarm { fault } if self.disk_faults.contains(fault.as_str()) => {}
            Action::Disarm { fault } | Action::Release { fault } => self.is_armed(fault)?,
            Action::Heal => self.lasting.clear(),
            Action::Request(request) => {
                request.validate()?;
                if let Some(of) = &request.of {
                    self.reach(of)?;
                }
                let user = request
                    .user
                    .as_deref()
                    .filter(|user| !user.is_empty() && !self.plan.adds_user(user));
                if let Some(message) = user.and_then(|user| unknown_user(self.plan, user, true)) {
                    return Err(message);
                }
            }
            Action::Expect(expect) => expect.validate()?,
            Action::TokenLifetime { .. } => {
                self.needs_auth()?;
                let tokens = self.plan.cluster.parsed_flags().get("auth-token");
                if tokens.is_some_and(|tokens| tokens.starts_with("jwt")) {
                    return Err("this needs simple tokens; remove --auth-token".into());
                }
                if !matches!(self.plan.auth_token_ttl(), Some(1..)) {
                    return Err("this needs a flag such as \"--auth-token-ttl=2\"".into());
                }
            }
            Action::AuthDisable | Action::AuthEnable => self.needs_auth()?,
            Action::Swap { store, .. } if store.trim().is_empty() => {
                return Err("the store has no name; allowed: for example \"etcd@3.5.16\"".into());
            }
            Action::Swap { store, .. } | Action::Downgrade { store } if store == "next" => {
                let why =
                    "\"next\" is valid only in steps that are repeated for each of \"releases\"";
                return Err(why.into());
            }
            Action::Downgrade { store } if !self.swapped_to(store) => {
                return Err(format!("no step swaps members to {store:?}"));
            }
            Action::Gofail { failpoint, .. } if failpoint.is_empty() => {
                return Err("the failpoint has no name".into());
            }
            Action::Gofail { terms, .. } if terms.contains("panic") => until = Some("restart"),
            _ => {}
        }
        if let Some(end) = until {
            self.lasting.entry(end).or_default().cause(reach);
        }
        Ok(())
    }

    fn swapped_to(&self, wanted: &str) -> bool {
        let mut steps = self.plan.steps.iter();
        steps.any(|step| matches!(&step.action, Action::Swap { store, .. } if store == wanted))
    }

    fn permission(&self, user: &str, prefix: &str) -> Result<(), String> {
        match unknown_user(self.plan, user, false) {
            Some(message) => Err(message),
            None if prefix.is_empty() => {
                Err("the prefix is empty; name at least one character".into())
            }
            None => Ok(()),
        }
    }

    fn check_member_or_removed(&mut self, target: &'p Target) -> Result<(), String> {
        match target {
            Target::Member(name) if self.removed.contains(name.as_str()) => Ok(()),
            _ => self.reach(target).map(drop),
        }
    }

    /// Resolves a target to the members that it may refer to.
    fn reach(&mut self, target: &'p Target) -> Result<TargetSet<'p>, String> {
        let known = |name: &'p str| {
            if self.present.contains(name) {
                Ok(name)
            } else {
                Err(format!("{name} is not a member at this step"))
            }
        };
        let (members, exact, name) = match target {
            Target::Member(member) => (BTreeSet::from([known(member)?]), true, None),
            Target::AllBut(member) => {
                let mut others = self.present.clone();
                others.remove(known(member)?);
                (others, true, None)
            }
            Target::All => (self.present.clone(), true, None),
            Target::Service(name) => (BTreeSet::from([name.as_str()]), true, None),
            Target::Leader(name) | Target::Follower(name) => {
                self.found.insert(name);
                (self.present.clone(), false, Some((name.as_str(), false)))
            }
            Target::Bound(name) | Target::AllButBound(name) => {
                if !self.found.contains(name.as_str()) {
                    return Err(format!(
                        "no earlier step finds a leader or follower named {name:?}"
                    ));
                }
                let all_but = matches!(target, Target::AllButBound(_));
                (self.present.clone(), false, Some((name.as_str(), all_but)))
            }
        };
        if members.is_empty() || (matches!(target, Target::AllButBound(_)) && members.len() == 1) {
            return Err(format!(
                "{target} matches no member in a one-member cluster"
            ));
        }
        Ok(TargetSet {
            members,
            exact,
            name,
            words: target.to_string(),
        })
    }
}

impl<'p> StepValidator<'p> {
    /// Checks that the cluster has the proxies that a client-facing fault needs.
    fn client_fault_links(&self, action: &Action) -> Result<(), String> {
        let (cluster, name) = (&self.plan.cluster, action.name());
        let has_peer_links = cluster.peer_proxies || cluster.network == Network::Namespaces;
        if !cluster.client_proxies {
            Err(format!("{name} needs client_proxies = true in [cluster]"))
        } else if matches!(action, Action::BlackholeMember { .. }) && !has_peer_links {
            Err(format!("{name} needs peer_proxies = true in [cluster]"))
        } else {
            Ok(())
        }
    }

    /// Checks that the cluster has the links and proxies that a network fault needs.
    fn links(&mut self, action: &'p Action, reach: &TargetSet<'p>) -> Result<(), String> {
        let (what, shape, to, clients) = match action {
            Action::Cut(cut) => ("a cut", cut.shape, &cut.to, cut.clients),
            Action::SlowLink(slow) => ("a slow link", Shape::Isolate, &slow.to, slow.clients),
            Action::DropConnections(drop) => (
                "dropping connections",
                Shape::Isolate,
                &drop.to,
                drop.clients,
            ),
            _ if action.is_client_fault() => return self.client_fault_links(action),
            _ => return Ok(()),
        };
        let needs = |field: &str| Err(format!("{what} needs {field} = true in [cluster]"));
        let namespaces = self.plan.cluster.network == Network::Namespaces;
        let blackhole = matches!(
            action,
            Action::Cut(Cut {
                how: How::Blackhole,
                ..
            })
        );
        if clients != Clients::Only && namespaces && !blackhole {
            return Err(
                "members in namespaces support only packet loss: use a cut with how = \"blackhole\""
                    .into(),
            );
        }
        if clients != Clients::Only && !namespaces && !self.plan.cluster.peer_proxies {
            return needs("peer_proxies");
        }
        if clients != Clients::Spared && !self.plan.cluster.client_proxies {
            return needs("client_proxies");
        }
        let everybody = reach.exact && reach.members == self.present;
        match (shape, to, clients) {
            (Shape::Isolate | Shape::OneWay, Some(to), Clients::Spared) => {
                self.check_member_or_removed(to)?;
            }
            (_, Some(_), Clients::Also | Clients::Only) => {
                return Err("\"to\" and \"clients\" cannot be combined; set only one".into());
            }
            (_, Some(_), Clients::Spared) => {
                return Err("\"to\" is valid only with the shapes isolate and one_way".into());
            }
            (Shape::Bridge | Shape::Ring, None, Clients::Also | Clients::Only) => {
                return Err("the shapes bridge and ring do not apply to clients".into());
            }
            (Shape::OneWay, None, Clients::Spared) if everybody => {
                return Err("a one-way cut from all members has no destination; set \"to\", or a smaller target".into());
            }
            _ => {}
        }
        Ok(())
    }
}

#[derive(Default)]
struct TargetSet<'p> {
    members: BTreeSet<&'p str>,
    /// Whether all of `members` are targeted, rather than a subset that is chosen at run time.
    exact: bool,
    /// If the target is chosen at run time: its alias, and whether the step targets all members except that one.
    name: Option<(&'p str, bool)>,
    words: String,
}

/// Faults of one kind that are in effect.
#[derive(Default)]
struct ActiveFaults<'p>(Vec<TargetSet<'p>>);

impl<'p> ActiveFaults<'p> {
    fn cause(&mut self, reach: TargetSet<'p>) {
        self.0.push(reach);
    }

    /// Whether one of the members in `reach` may have such a fault.
    fn affects(&self, reach: &TargetSet<'p>) -> bool {
        self.0
            .iter()
            .any(|fault| !fault.members.is_disjoint(&reach.members))
    }

    /// Ends the active faults on the members in `reach`. Returns false if those members certainly have none.
    fn undo(&mut self, reach: &TargetSet<'p>) -> bool {
        let any = self.affects(reach);
        self.0.retain_mut(|fault| {
            if fault.exact && reach.exact {
                fault
                    .members
                    .retain(|member| !reach.members.contains(member));
                return !fault.members.is_empty();
            }
            let same = fault.name.is_some() && fault.name == reach.name;
            let everyone = reach.exact && fault.members.is_subset(&reach.members);
            !same && !everyone
        });
        any
    }
}

pub(crate) fn unknown_user(plan: &Plan, user: &str, root: bool) -> Option<String> {
    let Some(auth) = &plan.auth else {
        return Some(format!("user {user:?} needs auth; add [auth] with users"));
    };
    let root = root.then_some("root");
    let users: Vec<_> = root
        .into_iter()
        .chain(auth.users.iter().map(|u| u.name.as_str()))
        .collect();
    (!users.contains(&user)).then(|| format!("unknown user {user:?}{}", suggest(user, users)))
}
