//! What the seed chooses for one run of a [`Combination`].
//!
//! A combination fixes the faults, and the requests that define the workload. Everything else is a *choice* that some runs have and
//! others lack: settings, watchers and operations from the [rows](super::rows()) of hunts, the pace, a method that looks deeper, and
//! a second fault on the victim. Choices have names, so that a user can fix them and a store can do without some of them.

use toml::{Table, Value, toml};

use super::combination::Combination;
use super::episodes::{self, Episode, Occurrence, Placement};
use super::rows::{Content, is_for_readers, possible_weights};
use super::{CRASH_STATES, merge, parse, rows, schedule, storms};
use crate::names::suggest;
use crate::plan::Operation;
use crate::stream::Stream;

/// The name under which [`Plan::notes`](crate::plan::Plan::notes) lists the choices of a run, and `--set` fixes them.
pub const CHOICES: &str = "choices";

/// Names, probabilities, and the requests per second of all clients that write. 0 is as fast as the cluster can go.
const PACES: [(&str, f64, u32); 4] = [
    ("sparse", 0.2, 25),
    ("moderate", 0.48, 50),
    ("dense", 0.3, 120),
    ("unlimited", 0.02, 0),
];

/// The requests per second of all readers.
const READER_PACES: [u32; 3] = [30, 60, 120];

/// How many faults of a run are joined by a second one.
const SECOND_FAULTS_MAX: usize = 2;

/// Something that a run of a combination may have.
#[derive(Clone, Debug)]
pub struct Choice {
    pub name: String,
    probability: f64,
    effect: Effect,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    Fields(&'static str),
    Operation(Operation),
    Pace(u32),
    Readers,
    /// Clients pause between two faults, and before the final restart.
    Idle,
    /// The workload's `extra` steps.
    ExtraSteps,
    CrashStates,
    /// A member that is killed at a stage also loses its unsynced writes.
    PowerLoss,
    Delays,
    Second(&'static Episode),
    Restart,
}

/// A run has at most one choice of each group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Group {
    Pace,
    Method,
    Second,
}

impl Choice {
    fn new(name: impl Into<String>, probability: f64, effect: Effect) -> Self {
        Self {
            name: name.into(),
            probability,
            effect,
        }
    }

    fn group(&self) -> Option<Group> {
        match self.effect {
            Effect::Pace(_) => Some(Group::Pace),
            Effect::CrashStates | Effect::PowerLoss | Effect::Delays => Some(Group::Method),
            Effect::Second(_) => Some(Group::Second),
            Effect::Fields(_)
            | Effect::Operation(_)
            | Effect::Readers
            | Effect::Idle
            | Effect::ExtraSteps
            | Effect::Restart => None,
        }
    }

    /// Whether a run cannot have this choice and a later one. Crash states have no readers, since reads leave no files.
    fn excludes(&self, other: &Self) -> bool {
        other.group().is_some() && other.group() == self.group()
            || matches!(
                (self.effect, other.effect),
                (Effect::Readers, Effect::CrashStates)
            )
    }

    /// What a run does not check without this choice. `None` if the choice only varies the run.
    pub fn check(&self) -> Option<&'static str> {
        match self.effect {
            Effect::CrashStates => Some("crash states"),
            Effect::PowerLoss => Some("a power loss at each stage"),
            Effect::Delays => Some("delayed threads"),
            Effect::Restart => Some("the final restart of all members"),
            Effect::Fields(_)
            | Effect::Operation(_)
            | Effect::Pace(_)
            | Effect::Readers
            | Effect::Idle
            | Effect::ExtraSteps
            | Effect::Second(_) => None,
        }
    }

    pub fn operation(&self) -> Option<Operation> {
        match self.effect {
            Effect::Operation(operation) => Some(operation),
            _ => None,
        }
    }

    /// Whether members of etcd 3.4 and 3.5 in one cluster apply the run's requests alike. They differ in some changes of accounts.
    pub fn suits_upgrade_from_3_4(&self) -> bool {
        !matches!(self.effect, Effect::ExtraSteps)
    }

    /// Whether the run's cost stays bounded however long it lasts.
    pub fn suits_long_run(&self) -> bool {
        !matches!(self.effect, Effect::Pace(0) | Effect::ExtraSteps)
    }
}

impl Combination {
    /// The choices of the run with this seed.
    pub fn sample_choices(&self, seed: u64) -> Vec<Choice> {
        let mut stream = Stream::new(seed, &format!("choices of {self}"));
        // The choices of a group cover consecutive parts of the interval from 0 to 1, in which the seed picks one point.
        let mut points = [Group::Pace, Group::Method, Group::Second].map(|_| stream.fraction());
        let mut choices = self.possible_choices();
        choices.retain(|choice| match choice.group() {
            Some(group) => {
                let point = &mut points[group as usize];
                let is_chosen = (0.0..choice.probability).contains(point);
                *point -= choice.probability;
                is_chosen
            }
            None => stream.chance(choice.probability),
        });
        let is_compatible = |(index, choice): &(usize, &Choice)| {
            !choices[index + 1..]
                .iter()
                .any(|later| choice.excludes(later))
        };
        let compatible = choices.iter().enumerate().filter(is_compatible);
        compatible.map(|(_, choice)| choice.clone()).collect()
    }

    /// Parses a list of names that are separated by commas.
    pub fn parse_choices(&self, list: &str) -> Result<Vec<Choice>, String> {
        let mut choices = self.possible_choices();
        let mut names: Vec<_> = list.split(',').map(str::trim).collect();
        names.retain(|name| !name.is_empty());
        let possible = || choices.iter().map(|choice| choice.name.as_str());
        if let Some(name) = names.iter().find(|name| possible().all(|it| it != **name)) {
            let hint = suggest(name, possible());
            return Err(format!("{self} has no choice {name:?}{hint}"));
        }
        choices.retain(|choice| names.contains(&choice.name.as_str()));
        for (index, first) in choices.iter().enumerate() {
            if let Some(other) = choices[index + 1..]
                .iter()
                .find(|other| first.excludes(other))
            {
                return Err(format!(
                    "{} and {} exclude each other; keep one of them",
                    first.name, other.name
                ));
            }
        }
        Ok(choices)
    }

    /// Every choice, in the order in which they are applied.
    pub fn possible_choices(&self) -> Vec<Choice> {
        let workload = self.workload;
        let mut choices = vec![Choice::new("restart", 1.0, Effect::Restart)];
        for row in rows() {
            let effect = match &row.content {
                Content::Fields(_) if workload.keeps_watchers && row.adds_watchers() => continue,
                Content::Fields(fields) if row.cell_probability > 0.0 => Effect::Fields(fields),
                Content::Operation(operation) if workload.varied.contains(operation) => {
                    Effect::Operation(*operation)
                }
                _ => continue,
            };
            let is_avoided = workload.avoids.contains(&row.name)
                || self
                    .episodes()
                    .all(|episode| episode.avoids.contains(&row.name));
            let probability = if is_avoided {
                0.0
            } else {
                row.cell_probability
            };
            choices.push(Choice::new(&row.name, probability, effect));
        }
        choices.extend(PACES.map(|(name, probability, pace)| {
            Choice::new(format!("pace:{name}"), probability, Effect::Pace(pace))
        }));
        choices.push(Choice::new("readers", 0.7, Effect::Readers));
        choices.push(Choice::new("idle", 0.25, Effect::Idle));
        if !workload.extra.is_empty() {
            choices.push(Choice::new("extra-steps", 0.8, Effect::ExtraSteps));
        }
        choices.extend(self.possible_methods());
        if !self.overlaps() {
            choices.extend(episodes::listed().iter().filter_map(|episode| {
                let name = format!("second:{}", episode.name);
                Some(Choice::new(
                    name,
                    episode.as_second?,
                    Effect::Second(episode),
                ))
            }));
        }
        choices
    }

    /// A nemesis that crashes members tests what is on disk, and the others mostly test what threads do meanwhile.
    fn possible_methods(&self) -> Vec<Choice> {
        let crashes_at_stages = self.episodes().any(Episode::kills_at_stages);
        let delays = if crashes_at_stages { 0.15 } else { 0.8 };
        let mut methods = vec![Choice::new("method:delays", delays, Effect::Delays)];
        // A state of one release cannot be compared with a reference of another.
        if !self.has_upgrade() {
            // No seed chooses this, since `recovery` finds more. A user can.
            methods.push(Choice::new("method:crash-states", 0.0, Effect::CrashStates));
        }
        if crashes_at_stages {
            methods.push(Choice::new("method:power-loss", 0.3, Effect::PowerLoss));
        }
        methods
    }
}

/// The choices of one run, and what they depend on.
#[derive(Clone, Debug)]
pub struct Swarm {
    seed: u64,
    pub(super) members: u32,
    pub choices: Vec<Choice>,
}

impl Swarm {
    pub fn new(seed: u64, members: u32, choices: Vec<Choice>) -> Self {
        Self {
            seed,
            members,
            choices,
        }
    }

    /// The names of the choices, as `--set` takes them.
    pub fn names(&self) -> String {
        let names: Vec<_> = self.choices.iter().map(|choice| &*choice.name).collect();
        names.join(",")
    }

    pub(super) fn restarts(&self) -> bool {
        self.has(|effect| matches!(effect, Effect::Restart))
    }

    fn has(&self, is_wanted: fn(Effect) -> bool) -> bool {
        self.choices.iter().any(|choice| is_wanted(choice.effect))
    }

    /// Each decision has a stream of its own, so that omitting a choice changes no other.
    fn stream(&self, decision: &str) -> Stream {
        Stream::new(self.seed, &format!("swarm/{decision}"))
    }

    fn pick<T: Copy>(&self, decision: &str, options: &[T]) -> T {
        options[self.stream(decision).below(options.len() as u64) as usize]
    }

    /// Divides a pace among this many clients of each member. A single member replicates nothing, and so gets twice as much.
    fn rate_of_each(&self, pace: u32, clients: u32) -> u32 {
        let total = if self.members == 1 { 2 * pace } else { pace };
        total.div_ceil(clients * self.members)
    }

    /// Changes the fields of the workload.
    pub(super) fn vary_fields(&self, combination: &Combination, fields: &mut Table) {
        let omitted = combination.workload.varied.iter();
        omitted.for_each(|operation| set_weight(fields, *operation, 0));
        for choice in &self.choices {
            match choice.effect {
                Effect::Fields(text) => merge(fields, parse(text)),
                Effect::Operation(operation) => {
                    let weight = self.pick(&choice.name, &possible_weights(operation));
                    set_weight(fields, operation, weight);
                }
                Effect::Pace(pace) => {
                    let clients = self.pick("clients", &[2, 2, 3]);
                    let rate = self.rate_of_each(pace, clients);
                    merge(
                        fields,
                        toml! { traffic = { clients = clients, rate = rate } },
                    );
                }
                Effect::Readers => self.add_readers(fields),
                Effect::CrashStates => {
                    merge(fields, parse(CRASH_STATES));
                    // Under TLS, the recording does not show what a member has acknowledged.
                    merge(
                        fields,
                        toml! { cluster = { crash_states = 20, tls = false } },
                    );
                }
                Effect::PowerLoss => merge(fields, toml! { cluster = { disk = true } }),
                Effect::Delays => storms::add_crowd(fields, self.members),
                Effect::Idle | Effect::ExtraSteps | Effect::Second(_) | Effect::Restart => {}
            }
        }
    }

    fn add_readers(&self, fields: &mut Table) {
        let reads = reader_operations(fields);
        let readers = self.pick("readers", &[1, 2, 4]);
        let rate = self.rate_of_each(self.pick("reader pace", &READER_PACES), readers);
        let traffic = toml! { readers = readers reader_rate = rate reader_operations = reads };
        merge(fields, toml! { traffic = traffic });
    }

    /// Shuffles the faults of one nemesis, and adds what the choices do to them.
    pub(super) fn vary_faults(&self, faults: &mut [Occurrence]) {
        let mut stream = self.stream("order");
        faults.sort_by_cached_key(|fault| {
            (fault.episode.placement == Placement::Last, stream.bits())
        });
        for choice in &self.choices {
            match choice.effect {
                Effect::PowerLoss => faults.iter_mut().for_each(|fault| fault.loses_power = true),
                Effect::Second(episode) => {
                    let first = faults.iter_mut().take(SECOND_FAULTS_MAX);
                    first.for_each(|fault| fault.second = Some(episode));
                }
                _ => {}
            }
        }
    }

    /// Adds steps between the groups of faults.
    pub(super) fn add_steps(&self, combination: &Combination, groups: &mut Vec<Vec<Table>>) {
        let mut insert = |decision: &str, steps: Vec<Table>| {
            let index = self.stream(decision).between(1, groups.len() as u64);
            groups.insert(index as usize, steps);
        };
        if self.has(|effect| matches!(effect, Effect::ExtraSteps)) {
            let mut steps = combination.workload.extra.clone();
            steps.insert(0, schedule::wait_for_traffic());
            insert("extra steps", steps);
        }
        if self.is_idle() {
            let pause = toml! { do = "clients_pause" };
            let resume = toml! { do = "clients_resume" after = "500..3000 ms" };
            insert("idle", vec![pause, resume]);
        }
        if self.has(|effect| matches!(effect, Effect::Delays)) {
            storms::add_delays(groups, storms::Budget::of_combination(self.members));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.has(|effect| matches!(effect, Effect::Idle))
    }
}

/// The operations of a scenario's traffic that readers can send.
pub(super) fn reader_operations(fields: &Table) -> Vec<&'static str> {
    let traffic = &fields["traffic"];
    let profile = traffic["profile"].as_str().and_then(crate::profile);
    let is_sent = |operation: Operation| match traffic["weights"].get(operation.name()) {
        Some(weight) => weight.as_integer() != Some(0),
        None => (profile.iter()).any(|profile| profile.weights.of(operation) > 0),
    };
    Operation::ALL
        .iter()
        .filter(|operation| is_for_readers(**operation) && is_sent(**operation))
        .map(|operation| operation.name())
        .collect()
}

pub(super) fn set_weight(fields: &mut Table, operation: Operation, weight: i64) {
    let weights: Table = [(operation.name().to_owned(), Value::from(weight))]
        .into_iter()
        .collect();
    merge(fields, toml! { traffic = { weights = weights } });
}
