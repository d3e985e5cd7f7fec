//! Generates the rounds of a long plan when they are needed.
//!
//! A long plan lists its first rounds. During a run, generated rounds are appended to them, and are removed again once
//! their segment is sealed. A stored plan thus has every step that its segment's records refer to.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::draft::Draft;
use crate::error::Error;
use crate::fields::Fields;
use crate::plan::{Action, ClientPlan, Plan, Step, TrafficPlan, WatcherPlan};
use crate::steps::rounds::{FIRST_ROUNDS, LISTED_MS_MAX, ROUND_MIN, reset_steps, total_delay};
use crate::stream::Stream;
use crate::{check, overrides, planner, steps};

/// How many rounds in a row may be sampled that cannot be run.
const ATTEMPTS_MAX: u32 = 100;

/// The IDs of added members' clients start again at this limit. Higher IDs belong to the clients of steps.
const CLIENT_ID_LIMIT: u32 = 1_000_000;

/// An index that no generated step reaches.
const UNPLANNED_STEP: usize = 1_000_000_000;

/// A rerun lasts half as long again as the original run did, plus this many milliseconds.
const RERUN_MARGIN_MS: u64 = 60_000;

/// The source of the rounds that follow a plan's first rounds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MoreRounds {
    /// The `step` tables of the scenario file.
    source: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    releases: Vec<String>,
    /// The `--set` flags that change `source`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    edits: Vec<(String, String)>,
    /// The `--set` flags that change every sampled step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    set: Vec<(String, String)>,
    /// The number of steps at the end of the plan that a run has generated. They explain its records, and are never run
    /// again.
    #[serde(default)]
    generated: usize,
}

impl MoreRounds {
    /// `edits` are those of `set` that apply to the scenario's text.
    pub(crate) fn new(
        scenario: &str,
        releases: Vec<String>,
        set: &[(String, String)],
        edits: &[(String, String)],
    ) -> Self {
        let mut file = toml::from_str::<toml::Table>(scenario).unwrap_or_default();
        file.retain(|key, _| key == "step");
        let below = |prefix: &str, flags: &[(String, String)]| {
            let flags = flags.iter().filter(|(path, _)| path.starts_with(prefix));
            flags.cloned().collect()
        };
        Self {
            source: file.to_string(),
            releases,
            edits: below("step.", edits),
            set: below("steps.*.", set),
            generated: 0,
        }
    }

    /// Samples `count` rounds, and returns the last.
    fn sample(&self, draft: &mut Draft, count: usize) -> Result<Vec<Step>, Error> {
        planner::read_edited("more_rounds.source", &self.source, &self.edits, |root| {
            let mut f = Fields::new(root.clone(), "", draft);
            let mut round = Vec::new();
            if let Some(field) = f.require("step", "") {
                for _ in 0..count {
                    round.clear();
                    f.draft.notes.clear();
                    f.draft.origins.clear();
                    f.draft.flaws.clear();
                    steps::read(&mut f, &field, &mut round);
                }
            }
            round
        })
    }
}

/// A generated round, which starts by undoing the previous one.
pub struct Round {
    pub steps: Vec<Step>,
    /// The traffic of the members that the round adds.
    pub traffic: TrafficPlan,
}

/// Generates the rounds after a plan's first rounds. They depend only on the plan.
pub struct RoundGenerator {
    more: MoreRounds,
    /// The plan without steps, and with only the clients of the first member.
    template: Plan,
    /// The actions of the first rounds. Other actions are omitted, since the run was not prepared for them.
    actions: BTreeSet<&'static str>,
    draft: Draft,
    /// The steps that undo the previous round.
    reset: Vec<Step>,
    first_client: u32,
    next_client: u32,
}

impl RoundGenerator {
    /// `None` if the plan lists all of its rounds. Fails if their source is invalid.
    pub fn new(plan: &Plan) -> Result<Option<Self>, Error> {
        let Some(more) = plan.more_rounds.clone().filter(|_| !plan.rounds.is_empty()) else {
            return Ok(None);
        };
        let mut draft = Draft::new(plan.seed);
        draft.cast.members = plan.cluster.members;
        draft.releases.clone_from(&more.releases);
        draft.component("steps");

        let mut template = plan.rewound();
        let listed = std::mem::take(&mut template.steps);
        let actions = BTreeSet::from_iter(listed.iter().map(|step| step.action.name()));
        let mut last = more.sample(&mut draft, FIRST_ROUNDS)?;
        last.retain(|step| actions.contains(step.action.name()));
        let reset = reset_steps(&last).map_err(cannot_repeat)?;

        let traffic = &template.traffic;
        let watchers = traffic.watchers.iter().flat_map(WatcherPlan::ids);
        let ids = watchers.chain(traffic.clients.iter().map(|client| client.id));
        let first_client = ids.max().unwrap_or(0).min(CLIENT_ID_LIMIT) + 1;
        template.retain_clients(|member| member == "m1");
        template.rounds.clear();
        template.clear_choices();
        Ok(Some(Self {
            more,
            template,
            actions,
            draft,
            reset,
            first_client,
            next_client: first_client,
        }))
    }

    /// Generates the next round that can be run and undone. `fit` adapts a plan with only this round to the store, and
    /// returns the reasons why it cannot be run there.
    pub fn generate(&mut self, fit: impl Fn(&mut Plan) -> Vec<String>) -> Result<Round, Error> {
        let mut round = self.attempt(&fit);
        for _ in 1..ATTEMPTS_MAX {
            round = round.or_else(|_| self.attempt(&fit));
        }
        round
    }

    fn attempt(&mut self, fit: &dyn Fn(&mut Plan) -> Vec<String>) -> Result<Round, Error> {
        let mut plan = self.template.clone();
        plan.steps = self.more.sample(&mut self.draft, 1)?;
        for (path, value) in &self.more.set {
            // Only the steps are taken, since the path may come from an untrusted file.
            plan.steps = overrides::set(&plan, path, value)
                .map_err(cannot_repeat)?
                .steps;
        }
        plan.steps
            .retain(|step| self.actions.contains(step.action.name()));
        if plan.steps.is_empty() {
            return Err(cannot_repeat("it has none of the first rounds' actions"));
        }
        // This also rejects `swap`, the only step that can need the user's consent.
        let reset = reset_steps(&plan.steps).map_err(cannot_repeat)?;
        let flaws = [self.draft.flaws.clone(), check::step_flaws(&plan)].concat();
        if !flaws.is_empty() {
            return Err(check::refuse(&plan, &flaws));
        }
        if let Some(why) = fit(&mut plan).first() {
            return Err(cannot_repeat(why));
        }
        Ok(Round {
            traffic: self.traffic_for(&plan.steps),
            steps: [std::mem::replace(&mut self.reset, reset), plan.steps].concat(),
        })
    }

    /// Gives each member that the steps add clients like those of the first member.
    fn traffic_for(&mut self, steps: &[Step]) -> TrafficPlan {
        let mut traffic = self.template.traffic.clone();
        let clients = std::mem::take(&mut traffic.clients);
        let watchers = std::mem::take(&mut traffic.watchers);
        for step in steps {
            let Action::MemberAdd { name, .. } = &step.action else {
                continue;
            };
            let mut seeds = Stream::new(self.draft.seed, &format!("clients/{name}"));
            traffic
                .clients
                .extend(clients.iter().map(|client| ClientPlan {
                    id: self.reserve_ids(1),
                    member: name.clone(),
                    seed: seeds.bits().to_string(),
                    ..client.clone()
                }));
            traffic
                .watchers
                .extend(watchers.iter().map(|watcher| WatcherPlan {
                    id: self.reserve_ids(1 + watcher.readers),
                    member: name.clone(),
                    seed: seeds.bits().to_string(),
                    ..watcher.clone()
                }));
        }
        traffic
    }

    /// Returns the first of `count` consecutive client IDs.
    fn reserve_ids(&mut self, count: u32) -> u32 {
        if self.next_client + count > CLIENT_ID_LIMIT {
            self.next_client = self.first_client;
        }
        self.next_client += count;
        self.next_client - count
    }
}

fn cannot_repeat(why: impl std::fmt::Display) -> Error {
    Error::Plan(vec![format!(
        "plan: more_rounds: a round cannot be run: {why}; correct or remove [more_rounds]"
    )])
}

impl Plan {
    /// The number of steps at the end of the plan that a run has generated.
    pub fn generated_steps(&self) -> usize {
        let generated = self.more_rounds.as_ref().map_or(0, |more| more.generated);
        generated.min(self.steps.len())
    }

    /// The first step index for fault records that belong to none of the plan's steps.
    pub fn first_unplanned_step(&self) -> usize {
        match self.more_rounds {
            Some(_) => UNPLANNED_STEP,
            None => self.steps.len(),
        }
    }

    pub fn push_round(&mut self, round: Round) {
        if let Some(more) = &mut self.more_rounds {
            more.generated += round.steps.len();
        }
        self.rounds.push(self.steps.len());
        self.steps.extend(round.steps);
        self.traffic.clients.extend(round.traffic.clients);
        self.traffic.watchers.extend(round.traffic.watchers);
    }

    /// Removes the generated rounds before the round that starts at step `next`, and the clients of their members that
    /// are no longer `present`. Returns that step's new index.
    pub fn forget_rounds_before(&mut self, next: usize, present: &[String]) -> usize {
        let listed = self.steps.len() - self.generated_steps();
        let Some(more) = self.more_rounds.as_mut().filter(|_| next > listed) else {
            return next;
        };
        more.generated = self.steps.len() - next;
        self.steps.drain(listed..next);
        self.rounds.retain(|start| !(listed..next).contains(start));
        for start in self.rounds.iter_mut().filter(|start| **start >= next) {
            *start -= next - listed;
        }
        let planned = check::all_members(self).into_iter().map(str::to_owned);
        let members = BTreeSet::from_iter(planned.chain(present.iter().cloned()));
        self.retain_clients(|member| members.contains(member));
        listed
    }

    /// The plan as it was before its run generated any round.
    pub fn rewound(&self) -> Self {
        let mut plan = self.clone();
        plan.forget_rounds_before(self.steps.len(), &[]);
        plan.reached_ms = None;
        plan
    }

    /// Lists all rounds that the traffic may have time for, so that none is generated during the run.
    pub fn list_all_rounds(&mut self) -> Result<(), Error> {
        if let Some(mut generator) = RoundGenerator::new(self)? {
            let mut planned = total_delay(&self.steps);
            while planned / 1_000 < self.traffic.time_ms {
                let round = generator.generate(|_| Vec::new())?;
                planned = planned.saturating_add(total_delay(&round.steps).max(ROUND_MIN));
                self.push_round(round);
            }
        }
        self.more_rounds = None;
        Ok(())
    }

    /// Notes how long the traffic has lasted, if a rerun need not take the plan's whole time to get that far.
    pub fn note_reached(&mut self, ms: u64) {
        self.reached_ms = (rerun_ms(ms) < self.traffic.time_ms).then_some(ms);
    }

    /// The plan that repeats a stored plan's run from its first round, until some time after that run stopped.
    pub fn for_rerun(&self) -> Result<Self, Error> {
        let mut plan = self.rewound();
        let time_ms = &mut plan.traffic.time_ms;
        *time_ms = self.reached_ms.map_or(u64::MAX, rerun_ms).min(*time_ms);
        if *time_ms <= LISTED_MS_MAX {
            plan.list_all_rounds()?;
        }
        Ok(plan)
    }

    /// Keeps the clients and watchers of these members.
    pub(crate) fn retain_clients(&mut self, keep: impl Fn(&str) -> bool) {
        self.traffic.clients.retain(|client| keep(&client.member));
        self.traffic
            .watchers
            .retain(|watcher| keep(&watcher.member));
    }
}

fn rerun_ms(reached_ms: u64) -> u64 {
    reached_ms.saturating_add(reached_ms / 2 + RERUN_MARGIN_MS)
}
