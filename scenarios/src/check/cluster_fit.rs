//! Rejects steps and flags that cannot work on the plan's cluster.
//!
//! These rules apply after the command line's overrides, not when a file is read: `--members` and `--tls` can both
//! break and repair a scenario. Stored plans are exempt, and their runs are inconclusive.

use std::collections::BTreeSet;

use crate::error::{At, Flaw};
use crate::names::suggest;
use crate::plan::{Note, Plan};
use crate::steps::{Action, Clients, Cut, DropConnections, Shape, SlowLink, Step, Target};

/// The files that members find in their working directory when `tls` is on.
const TLS_FILES: [&str; 8] = [
    "authority",
    "crl",
    "key",
    "public-key",
    "ed25519-key",
    "ed25519-public-key",
    "rsa-key",
    "rsa-public-key",
];

/// The placeholders for TLS file paths in a custom store's command line.
const TLS_PLACEHOLDERS: [&str; 3] = ["{cert_file}", "{key_file}", "{ca_file}"];

pub(crate) fn flaws(plan: &Plan) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    let known = super::all_members(plan);
    for name in plan.cluster.member_settings.iter().map(|own| &own.name) {
        if !known.contains(name.as_str()) {
            let hint = suggest(name, known.iter().copied());
            flaws.push(Flaw {
                at: At::Cluster,
                message: format!("[[cluster.member]] names unknown member {name:?}{hint}"),
            });
        }
    }
    for flag in plan.cluster.all_flags() {
        if let Err(message) = check_flag(flag, plan.cluster.tls) {
            let at = At::Cluster;
            flaws.push(Flaw { at, message });
        }
    }
    let mut cluster = ClusterState {
        members: plan.cluster.members,
        voters: plan.cluster.members,
        leaving: 0,
        learners: BTreeSet::new(),
        auth: plan.auth.as_ref().map(|_| true),
    };
    for (index, step) in plan.steps.iter().enumerate() {
        let checked = cluster.check(&step.action, &plan.steps[index + 1..]);
        if let Err(message) = checked.and_then(|()| check_fixed_values(plan, index)) {
            let at = At::Step(index);
            flaws.push(Flaw { at, message });
        }
        cluster.apply(step);
    }
    flaws
}

fn check_flag(flag: &str, tls: bool) -> Result<(), String> {
    let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
    if let Some(placeholder) = TLS_PLACEHOLDERS.iter().find(|text| value.contains(**text)) {
        return Err(format!(
            "{name} contains {placeholder}, which is filled in only in a store's command; with tls = true, use one \
             of the files {}",
            TLS_FILES.join(", ")
        ));
    }
    if tls {
        return Ok(());
    }
    let remedy = "set tls = true in [cluster], or pass --tls";
    if name == "--client-cert-auth" && value != "false" {
        return Err(format!("{name} has no effect without TLS; {remedy}"));
    }
    let paths: Vec<_> = if name == "--auth-token" {
        let options = value.split(',').filter_map(|option| option.split_once('='));
        let keys = options.filter(|(option, _)| option.ends_with("-key"));
        keys.map(|(_, path)| path).collect()
    } else {
        Vec::from_iter(name.ends_with("-file").then_some(value))
    };
    let mut paths = paths.into_iter();
    match paths.find(|path| TLS_FILES.contains(&path.trim_start_matches("./"))) {
        Some(path) => Err(format!(
            "{name} names the file {path:?}, which exists only with TLS; {remedy}"
        )),
        None => Ok(()),
    }
}

/// Rejects a network fault whose settings leave it without effect, such as a delay of 0. Skips steps with randomly
/// sampled values, since other seeds give other values.
fn check_fixed_values(plan: &Plan, index: usize) -> Result<(), String> {
    let prefix = format!("steps.{}.action.", index + 1);
    let is_sampled =
        |note: &Note| matches!(note, Note::Chosen { name, .. } if name.starts_with(&prefix));
    if plan.notes.iter().any(is_sampled) {
        return Ok(());
    }
    let (target, to) = match &plan.steps[index].action {
        Action::SlowLink(SlowLink { slow, .. })
            if (slow.delay_us, slow.jitter_us, slow.bytes_per_second) == (0, 0, None) =>
        {
            return Err(
                "delay and jitter are 0, and bandwidth has no limit: nothing is slowed".into(),
            );
        }
        Action::Cut(Cut { target, to, .. })
        | Action::SlowLink(SlowLink { target, to, .. })
        | Action::DropConnections(DropConnections { target, to, .. }) => (target, to),
        _ => return Ok(()),
    };
    if to.as_ref() == Some(target) && !target.is_several() {
        return Err("there is no link to act on: \"to\" is the target itself".into());
    }
    Ok(())
}

/// The state of the cluster before a step, assuming that all earlier steps succeed. Its member counts are upper bounds.
struct ClusterState<'p> {
    members: u32,
    voters: u32,
    /// The removed members that may still be running, and so have links.
    leaving: u32,
    /// The members that may still be learners.
    learners: BTreeSet<&'p str>,
    /// Whether auth is enabled, if that is certain.
    auth: Option<bool>,
}

impl<'p> ClusterState<'p> {
    fn check(&self, action: &Action, later: &[Step]) -> Result<(), String> {
        let reject = |message: &str| Err(message.to_owned());
        match action {
            _ if action.services().next().is_some() => Ok(()),
            Action::Cut(cut) if cut.clients != Clients::Only => {
                let covers_new_members = cut.shape == Shape::Isolate && adds_before_heal(later);
                let needed = match cut.shape {
                    _ if covers_new_members || cut.clients == Clients::Also => 1,
                    Shape::Isolate | Shape::OneWay => 2,
                    Shape::Halves | Shape::Bridge | Shape::Ring => 3,
                };
                self.check_links(needed)
            }
            Action::SlowLink(slow) if slow.clients == Clients::Spared => self.check_links(2),
            Action::DropConnections(drop) if drop.clients == Clients::Spared => self.check_links(2),
            Action::MemberRemove { target }
                if *target == Target::All
                    || self.members == 1
                    || self.voters == 1 && self.is_voter(target) =>
            {
                reject("this removes the last voter, and no cluster is left; add a member first")
            }
            Action::MoveLeader { .. } if self.voters == 1 => {
                reject("there is no other voter to become the leader; use more members")
            }
            Action::MoveLeader {
                target: Target::Leader(_),
            } => reject("the target is the leader already; use \"follower\""),
            Action::AuthEnable if self.auth == Some(true) => {
                reject("auth is already enabled at this step")
            }
            Action::AuthDisable if self.auth == Some(false) => {
                reject("auth is already disabled at this step")
            }
            _ => Ok(()),
        }
    }

    fn check_links(&self, needed: u32) -> Result<(), String> {
        // The shapes that need three members ignore removed ones.
        let leaving = if needed < 3 { self.leaving } else { 0 };
        if self.members + leaving < needed {
            return Err(format!(
                "there is no link to act on: this needs {needed} members, and the cluster has {} at this step; use more \
                 members",
                self.members
            ));
        }
        Ok(())
    }

    /// Whether the target is certainly a single voter.
    fn is_voter(&self, target: &Target) -> bool {
        match target {
            Target::Member(name) => !self.learners.contains(name.as_str()),
            Target::Leader(_) | Target::Follower(_) | Target::Bound(_) => true,
            Target::All | Target::AllBut(_) | Target::AllButBound(_) | Target::Service(_) => false,
        }
    }

    fn apply(&mut self, step: &'p Step) {
        match &step.action {
            Action::MemberAdd { name, learner } => {
                self.members += 1;
                if *learner {
                    self.learners.insert(name);
                } else {
                    self.voters += 1;
                }
            }
            Action::MemberPromote { target } => {
                let before = self.learners.len();
                self.learners
                    .retain(|learner| matches!(target, Target::Member(name) if name != learner));
                self.voters += (before - self.learners.len()) as u32;
            }
            Action::Request(request) if request.promotes() => {
                self.voters += std::mem::take(&mut self.learners).len() as u32;
            }
            Action::AuthEnable | Action::AuthDisable => {
                self.auth = (!step.background).then_some(step.action == Action::AuthEnable);
            }
            // It may finish at any later time.
            _ if step.background => {}
            Action::MemberRemove { target } if !target.is_several() => {
                self.voters = self.voters.saturating_sub(self.is_voter(target).into());
                self.members = self.members.saturating_sub(1);
                self.leaving += 1;
            }
            Action::MemberRemove { .. } => {
                self.leaving += self.members.saturating_sub(1);
                (self.members, self.voters) = (1, 1);
            }
            Action::ForceNewCluster { .. } => {
                self.leaving = 0;
                (self.members, self.voters) = (1, 1);
            }
            _ => {}
        }
    }
}

/// Whether a member joins before the network is healed. Isolating a member also cuts its links to new members.
fn adds_before_heal(steps: &[Step]) -> bool {
    let actions = steps.iter().map(|step| &step.action);
    actions
        .take_while(|action| !matches!(action, Action::Heal | Action::HealNetwork { .. }))
        .any(|action| matches!(action, Action::MemberAdd { .. }))
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Overrides, Scenario, plan};

    /// Plans a scenario whose steps are abbreviated, as in `cut m1, shape = "ring"; heal`.
    fn plan_of(cluster: &str, steps: &str, overrides: &Overrides) -> Result<Plan, String> {
        let mut text = format!(
            "name = \"s\"\ntitle = \"S\"\n[auth.users]\nbob = [\"k/\"]\n[cluster]\npeer_proxies = true\n{cluster}\n"
        );
        for step in steps.split("; ") {
            let mut fields = step.split(", ");
            let mut words = fields.next().unwrap().splitn(2, ' ');
            text.push_str(&format!("[[step]]\ndo = {:?}\n", words.next().unwrap()));
            text.extend(words.map(|target| format!("target = {target:?}\n")));
            text.extend(fields.map(|field| format!("{field}\n")));
        }
        let scenario = Scenario::parse("s.toml", &text).unwrap();
        plan(&scenario, 1, overrides).map_err(|error| error.to_string())
    }

    fn with_members(members: u32) -> Overrides {
        Overrides {
            members: Some(members),
            ..Overrides::default()
        }
    }

    #[test]
    fn steps_without_effect_are_rejected_with_their_line() {
        let (no_link, last) = ("no link to act on", "removes the last voter");
        for (members, steps, reason) in [
            (1, "cut leader, how = \"lossy\"", no_link),
            (1, "slow_link m1, delay = \"5 ms\"", no_link),
            (1, "drop_connections all", no_link),
            (1, "cut m1; heal; member_add", no_link),
            (3, "member_remove m3; cut m1, shape = \"bridge\"", no_link),
            (3, "force_new_cluster m2; cut m2", no_link),
            (3, "pause leader, as = \"x\"; cut x, to = \"x\"", no_link),
            (3, "drop_connections m2, to = \"m2\"", no_link),
            (3, "slow_link m2, delay = \"0 ms\"", "nothing is slowed"),
            (3, "member_remove all", last),
            (3, "member_remove all but m2; member_remove m2", last),
            (
                3,
                "member_remove follower; member_remove follower; member_remove leader",
                last,
            ),
            (1, "member_add, learner = true; member_remove m1", last),
            (1, "move_leader m1", "no other voter"),
            (3, "move_leader leader", "the leader already"),
            (3, "auth_enable", "already enabled"),
            (3, "auth_disable; auth_disable", "already disabled"),
        ] {
            let cluster = format!("members = {members}");
            let error = plan_of(&cluster, steps, &Overrides::default()).expect_err(steps);
            assert!(error.starts_with("s.toml:"), "{steps}: {error}");
            assert!(error.contains(reason), "{steps}: {error}");
        }
    }

    #[test]
    fn steps_that_can_have_an_effect_are_accepted() {
        for steps in [
            "member_add; cut m1",
            "cut m1; member_add, learner = true",
            "member_add; member_remove m1",
            "member_add, learner = true; member_remove m2",
            "member_add, learner = true; member_promote m2; move_leader m2; member_remove m1",
            "auth_disable; auth_enable",
            "kill follower",
        ] {
            if let Err(error) = plan_of("members = 1", steps, &Overrides::default()) {
                panic!("{steps}: {error}");
            }
        }
    }

    #[test]
    fn overrides_can_break_and_repair_a_scenario() {
        assert!(plan_of("members = 1", "cut m1", &with_members(3)).is_ok());
        let error = plan_of("members = 3", "cut m1", &with_members(1)).unwrap_err();
        assert!(error.contains("no link"), "{error}");

        let flags = "flags = [\"--auth-token=jwt,sign-method=HS256,priv-key=./rsa-key\"]";
        let error = plan_of(flags, "heal", &Overrides::default()).unwrap_err();
        assert!(error.contains("exists only with TLS"), "{error}");
        let tls = Overrides {
            tls: Some(true),
            ..Overrides::default()
        };
        assert!(plan_of(flags, "heal", &tls).is_ok());
        let without_tls = Overrides {
            set: vec![("cluster.tls".into(), "false".into())],
            ..Overrides::default()
        };
        assert!(plan_of(&format!("tls = true\n{flags}"), "heal", &without_tls).is_err());
    }

    #[test]
    fn flags_are_checked_against_tls() {
        for (flag, tls, is_accepted) in [
            ("--trusted-ca-file=authority", false, false),
            ("--trusted-ca-file=authority", true, true),
            ("--trusted-ca-file=/etc/ca.pem", false, true),
            ("--client-cert-auth", false, false),
            ("--client-cert-auth=false", false, true),
            ("--auth-token=jwt,priv-key={key_file}", true, false),
            ("--auth-token=simple", false, true),
            ("--discovery-srv-name=key", false, true),
        ] {
            assert_eq!(super::check_flag(flag, tls).is_ok(), is_accepted, "{flag}");
        }
    }

    #[test]
    fn a_stored_plan_is_still_read() {
        let mut plan = plan_of("members = 1", "heal", &Overrides::default()).unwrap();
        plan.steps = plan_of("", "cut m1", &Overrides::default()).unwrap().steps;
        assert!(!super::flaws(&plan).is_empty());
        assert_eq!(Plan::from_toml("plan.toml", &plan.to_toml()).unwrap(), plan);
    }
}
