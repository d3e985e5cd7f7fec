//! Validates the rules of a plan that its types do not enforce.

pub(crate) mod cluster_fit;
mod ineffective;
mod steps;

use std::collections::BTreeSet;

use checker::history::action_traits::TargetState;

use crate::cluster::UserPlan;
use crate::error::{At, Error, Flaw};
use crate::expect;
use crate::names::suggest;
use crate::plan::{Plan, RoundGenerator};
use crate::steps::{Action, Target};
use crate::stores::flags;
pub(crate) use steps::all_members;
use steps::unknown_user;

impl Plan {
    /// Checks that the plan can be run: targets exist, a restart follows a kill, a cut has a proxy, and so on.
    /// [`crate::plan()`] and [`Plan::from_toml`] both do this; only the former also rejects ineffective steps.
    /// Fails with [`Error::Plan`], which lists every problem.
    pub fn check(&self) -> Result<(), Error> {
        if self.generated_steps() > 0 && head(self).is_empty() {
            return self.rewound().check();
        }
        let flaws = fatal_flaws(self);
        if flaws.is_empty() {
            let round =
                RoundGenerator::new(self)?.map(|mut rounds| rounds.generate(|_| Vec::new()));
            round.transpose().map(drop)
        } else {
            Err(refuse(self, &flaws))
        }
    }

    /// The warning that no client may access the traffic's keys, for a plan that the command line has changed.
    pub fn access_warning(&self) -> Option<String> {
        access_warning(self).map(|flaw| flaw.message)
    }
}

pub(crate) fn refuse(plan: &Plan, flaws: &[Flaw]) -> Error {
    let lines = flaws.iter().map(|flaw| {
        let at = match flaw.at {
            At::Head => "scenario".into(),
            At::Cluster => "cluster".into(),
            At::Auth => "auth".into(),
            At::Traffic => "traffic".into(),
            At::Expect(index) => format!("expect {}", index + 1),
            At::Step(index) | At::Target(index) => match plan.steps.get(index) {
                Some(step) => format!("step {} ({})", index + 1, step.action.name()),
                None => format!("step {}", index + 1),
            },
        };
        format!("plan: {at}: {}", flaw.message)
    });
    Error::Plan(lines.collect())
}

/// Finds every problem in a newly generated plan, including ineffective steps.
pub(crate) fn flaws(plan: &Plan) -> Vec<Flaw> {
    let mut flaws = fatal_flaws(plan);
    let mut ineffective = Vec::new();
    ineffective::check(plan, &mut |at, message| {
        ineffective.push(Flaw { at, message })
    });
    let flawed = BTreeSet::from_iter(flaws.iter().filter_map(|flaw| flaw.at.step()));
    flaws.extend(
        ineffective
            .into_iter()
            .filter(|flaw| flaw.at.step().is_none_or(|step| !flawed.contains(&step))),
    );
    flaws
}

/// Finds what is valid, but will probably not do what its author means.
pub(crate) fn warnings(plan: &Plan) -> Vec<Flaw> {
    let mut warnings = target_warnings(plan);
    warnings.extend(access_warning(plan));
    warnings
}

/// Warns if the store will deny all reads and writes, because no client may access any of the traffic's keys.
fn access_warning(plan: &Plan) -> Option<Flaw> {
    let users = &plan.auth.as_ref()?.users;
    let (clients, profile) = (&plan.traffic.clients, &plan.traffic.profile);
    let is_client = |name: &str| {
        let mut names = clients.iter().map(|client| client.user.as_deref());
        names.any(|user| user == Some(name))
    };
    if clients.is_empty() || is_client("root") {
        return None;
    }
    let mut permitted = Vec::new();
    for user in users.iter().filter(|user| is_client(&user.name)) {
        permitted.extend(user.prefixes.iter().chain(&user.write_only));
    }
    for step in &plan.steps {
        match &step.action {
            Action::AuthDisable => return None,
            Action::GrantPermission { user, prefix } if is_client(user) => permitted.push(prefix),
            _ => {}
        }
    }
    // A key is a prefix and a number. The lowest number that begins with some digits is those digits.
    let is_key_number = |digits: &str| {
        let number = digits.parse::<u32>();
        number.is_ok_and(|number| number < profile.keys && number.to_string() == digits)
    };
    let has_keys = |permitted: &str| {
        let mut prefixes = profile.prefixes.iter();
        profile.weights.list_append > 0 && "lists/".starts_with(permitted)
            || prefixes.any(|prefix| {
                prefix.starts_with(permitted)
                    || permitted
                        .strip_prefix(prefix.as_str())
                        .is_some_and(is_key_number)
            })
    };
    if permitted.iter().any(|prefix| has_keys(prefix)) {
        return None;
    }
    Some(Flaw {
        at: At::Auth,
        message: format!(
            "warning: no client has a permission on the traffic's keys, so every read and write will be denied; \
             traffic.prefixes is {:?}, and the clients' users may access {permitted:?}",
            profile.prefixes
        ),
    })
}

/// Warns of the steps that will probably act on another member than an earlier step did.
fn target_warnings(plan: &Plan) -> Vec<Flaw> {
    let warn = |(index, step): (usize, &crate::plan::Step)| {
        let target = step
            .action
            .target()
            .filter(|target| matches!(target, Target::Leader(_) | Target::Follower(_)))?;
        let traits = step.action.traits();
        let follows_up = traits.ends_fault()
            || traits.target == TargetState::Stopped
            || matches!(step.action, Action::MemberPromote { .. });
        follows_up.then(|| Flaw {
            at: At::Target(index),
            message: format!(
                "warning: \"{target}\" is chosen anew at this step, and will probably be another member than before; add \
                 as = \"NAME\" to the earlier step, and write target = \"NAME\" here"
            ),
        })
    };
    plan.steps.iter().enumerate().filter_map(warn).collect()
}

/// Finds the problems in the steps of a newly generated round.
pub(crate) fn step_flaws(plan: &Plan) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    steps::check(plan, &mut |at, message| flaws.push(Flaw { at, message }));
    if flaws.is_empty() {
        ineffective::check(plan, &mut |at, message| flaws.push(Flaw { at, message }));
    }
    if flaws.is_empty() && !plan.is_composed() {
        flaws = cluster_fit::flaws(plan);
        flaws.retain(|flaw| flaw.at != At::Cluster);
    }
    flaws
}

fn fatal_flaws(plan: &Plan) -> Vec<Flaw> {
    let all = |at, messages: Vec<String>| {
        let flaw = move |message| Flaw { at, message };
        messages.into_iter().map(flaw)
    };
    let mut flaws: Vec<_> = all(At::Head, head(plan)).collect();
    flaws.extend(all(At::Cluster, plan.cluster.flaws()));
    let flags = plan.flags().filter_map(|flag| flags::given(flag).err());
    flaws.extend(all(At::Cluster, flags.collect()));
    flaws.extend(all(At::Head, crate::limits::flaws(plan)));
    flaws.extend(all(At::Auth, auth(plan)));
    flaws.extend(all(At::Traffic, traffic(plan)));
    for (index, row) in plan.expect.iter().enumerate() {
        flaws.extend(all(At::Expect(index), expect::flaws(row)));
    }
    steps::check(plan, &mut |at, message| flaws.push(Flaw { at, message }));
    flaws
}

/// Validates the name and rounds. The name must be usable as a directory name and in commands.
fn head(plan: &Plan) -> Vec<String> {
    let name = &plan.scenario;
    let allowed = |char: char| char.is_alphanumeric() || "-_.".contains(char);
    let mut flaws = Vec::new();
    if name.is_empty() || name.starts_with(['-', '.']) || !name.chars().all(allowed) {
        flaws.push(format!(
            "{name:?} is not a valid name; allowed: letters, digits, \"_\" and, except at the start, \"-\" and \".\""
        ));
    }
    if ["latest", "latest-violated"].contains(&name.as_str()) {
        flaws.push(format!(
            "{name:?} is the name of a link in the output directory; choose another name"
        ));
    }
    let ends = [&[0], &plan.rounds[..], &[plan.steps.len()]].concat();
    if !plan.rounds.is_empty() && !ends.is_sorted_by(|a, b| a < b) {
        flaws.push("rounds must be step indexes in ascending order".into());
    }
    flaws
}

fn auth(plan: &Plan) -> Vec<String> {
    let mut flaws = Vec::new();
    let mut seen = BTreeSet::new();
    for UserPlan {
        name,
        prefixes,
        write_only,
    } in plan.auth.iter().flat_map(|auth| &auth.users)
    {
        if name.is_empty() || name == "root" {
            flaws.push(format!(
                "user {name:?} cannot be defined; root always exists"
            ));
        }
        if !seen.insert(name) {
            flaws.push(format!("user {name:?} is defined twice"));
        }
        if prefixes.iter().chain(write_only).any(String::is_empty) {
            flaws.push(format!(
                "user {name:?} has an empty prefix; name at least one character"
            ));
        }
    }
    flaws
}

fn traffic(plan: &Plan) -> Vec<String> {
    let traffic = &plan.traffic;
    let profile = &traffic.profile;
    let mut flaws = Vec::new();
    let mut flaw = |wrong: bool, message: &str| flaws.extend(wrong.then(|| message.to_owned()));
    let mut sent = profile.weights.entries();
    sent.retain(|(_, weight)| *weight > 0);
    flaw(
        sent.is_empty(),
        "all operation weights are zero, so clients would send no requests",
    );
    flaw(
        matches!(sent[..], [(crate::plan::Operation::FollowUp, _)]),
        "follow_up chooses among the other operations, so give some of them a weight",
    );
    flaw(
        profile.prefixes.is_empty() || profile.keys == 0,
        "there are no keys; name at least one prefix and one key",
    );
    flaw(
        traffic.clients.is_empty() && !plan.has_survey() && traffic.requests.is_none(),
        "there are no clients; set traffic.clients to 1 or more",
    );
    let has_other_work = !traffic.clients.is_empty()
        || !traffic.watchers.is_empty()
        || traffic.preload_keys + traffic.preload_leases > 0
        || !plan.steps.is_empty()
        || plan.auth.is_some();
    flaw(
        traffic.requests.is_some() && has_other_work,
        "generated requests bring their own client, data, users and faults; remove requests, or the profile, clients, watchers, preload, steps and [auth]",
    );
    flaw(traffic.request_timeout_ms == 0, "the request timeout is 0");
    let known = all_members(plan);
    let mut ids = BTreeSet::new();
    let mut messages = BTreeSet::new();
    let watchers = traffic.watchers.iter().flat_map(|watcher| {
        watcher
            .ids()
            .map(move |id| ("watcher", id, &watcher.seed, &watcher.member))
    });
    let clients = traffic
        .clients
        .iter()
        .map(|client| ("client", client.id, &client.seed, &client.member));
    for (what, id, seed, member) in watchers.chain(clients) {
        if !ids.insert(id) {
            messages.insert(format!("client {id} is defined twice"));
        }
        if seed.parse::<u64>().is_err() {
            messages.insert(format!("{what} {id}: seed {seed:?} is not a number"));
        }
        if !known.contains(member.as_str()) {
            let hint = suggest(member, known.iter().copied());
            messages.insert(format!(
                "{what}s are pinned to unknown member {member:?}{hint}"
            ));
        }
    }
    for watcher in &traffic.watchers {
        if watcher.of.is_empty() || watcher.starts.is_empty() {
            messages.insert(
                "a watcher needs at least one key range and one kind of start revision".into(),
            );
        }
        if let Some(user) = &watcher.user {
            messages.extend(unknown_user(plan, user, true));
        }
        if (1..=watcher.stagger_ms).contains(&watcher.lives_ms) {
            messages.insert("a watcher's stream would close before its second watch; make lives longer than stagger".into());
        }
    }
    let users = traffic
        .clients
        .iter()
        .filter_map(|client| client.user.as_ref());
    messages.extend(users.filter_map(|user| unknown_user(plan, user, true)));
    flaws.extend(messages);
    flaws
}
