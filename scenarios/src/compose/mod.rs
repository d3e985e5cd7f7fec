//! Composes short, dense scenarios, each from a random subset of the [rows](rows()) of gauntlet's tables.
//!
//! This is swarm testing (Groce et al., ISSTA 2012). A scenario that has every feature spends little time on each, and one
//! feature often suppresses the bug of another. So each scenario omits many rows, and sends the rest concurrently at a few
//! keys. A caller that learns which rows matter can change their probabilities.
//!
//! A scenario has one member unless a row asks for more. Short steps repeat throughout, up to two faults run once, and
//! a restore or damaged files come last. The triggers of unfixed bugs are left out. So are the faults for clients, and
//! steps that need a particular binary or expectation.
//!
//! A [`combination`] takes its faults from the same table, by name instead of at random.

pub mod combination;
mod episodes;
mod rows;
mod schedule;
pub mod storms;
pub mod swarm;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use toml::{Table, Value};

use self::episodes::{Episode, Length, Occurrence, Placement};
pub(crate) use self::episodes::{Generator, InlineEpisode, inline_episodes};
use self::rows::{COMMON_FIELDS, Content, is_for_readers, possible_weights};
pub use self::rows::{Row, rows};
use crate::check::cluster_fit;
use crate::plan::{Note, Operation, Plan, STAGES, Stage};
use crate::steps::stages::Site;
use crate::stream::Stream;
use crate::{Overrides, Scenario};

pub(crate) const TITLE: &str = "Faults composed at random";

/// The field of a scenario that allows steps without an effect.
pub(crate) const COMPOSED: &str = "composed";

/// The fields with which a composed scenario restarts crash states. Reads leave no files, and recording slows writes down.
pub const CRASH_STATES: &str = "
    cluster = { crash_states = 60, brief_holds = true, shrink = true }
    traffic = { time = '2 s', clients = 1, readers = 0 }";

/// About how many repeated episodes a scenario of one member runs in all. Every member applies their writes, so a cluster gets fewer.
const REPETITIONS: usize = 33;
/// The most episodes that run once.
const SINGLE_EPISODES_MAX: usize = 2;
/// One in this many of a hunt's scenarios has long faults.
const LONG_ONE_IN: u64 = 4;
/// Every scenario has puts, so that there is something to check.
const PUT_WEIGHT_MIN: i64 = 48;

impl Plan {
    /// Removes the sampled choices from [`Plan::notes`]. It keeps the omissions, and whether the plan is composed, which older
    /// releases read there.
    pub fn clear_choices(&mut self) {
        self.notes
            .retain(|note| matches!(note, Note::Omitted(..)) || note.name() == COMPOSED);
    }
}

/// Whether an earlier release composed this scenario. Hunt directories have such files, which lack [`COMPOSED`].
pub(crate) fn is_from_earlier_release(name: &str, title: &str) -> bool {
    title == TITLE && name.starts_with("composed-")
}

#[derive(Debug)]
pub struct Composed {
    pub scenario: Scenario,
    /// The names of the rows that it has.
    pub rows: Vec<&'static str>,
}

/// Generates the text of a scenario file. Its faults may last for seconds.
pub fn compose(seed: u64) -> String {
    let name = format!("composed-{seed}");
    let length = match Stream::new(seed, "compose/length").below(LONG_ONE_IN) {
        0 => Length::Long,
        _ => Length::Brief,
    };
    let composed = extend(Draft::new(&name, "", length), seed, |row| row.probability);
    composed.scenario.text
}

/// Generates a scenario that has the TOML `fields`, and each row with its `probability`. A row that contradicts the
/// others is omitted. All faults are brief.
///
/// # Panics
///
/// If `fields` are not valid in a scenario.
pub fn compose_with(
    name: &str,
    seed: u64,
    fields: &str,
    probability: impl Fn(&Row) -> f64,
) -> Composed {
    extend(Draft::new(name, fields, Length::Brief), seed, probability)
}

fn extend(mut draft: Draft, seed: u64, probability: impl Fn(&Row) -> f64) -> Composed {
    let mut stream = Stream::new(seed, "compose");
    let mut chosen: Vec<_> = rows()
        .iter()
        .filter(|row| stream.chance(probability(row)))
        .collect();
    // Episodes come last, in random order.
    chosen.sort_by_cached_key(|row| match row.content {
        Content::Episode(_) => Some(stream.bits()),
        Content::Fields(_) | Content::Operation(_) => None,
    });
    let mut applied = Vec::new();
    for row in chosen {
        if let Some(extended) = draft.with(row, &mut stream) {
            draft = extended;
            applied.push(row.name.as_str());
        }
    }
    let scenario = validate(&draft.text()).expect("each extension of a draft is valid");
    Composed {
        scenario,
        rows: applied,
    }
}

/// A valid scenario, to which rows are added.
#[derive(Clone)]
struct Draft {
    fields: Table,
    /// The caller's fields, which override those of rows.
    own_fields: Table,
    weights: Vec<(Operation, i64)>,
    episodes: Vec<Occurrence>,
    /// The length of the episodes that run once.
    length: Length,
}

impl Draft {
    fn new(name: &str, own_fields: &str, length: Length) -> Self {
        let mut fields = parse(COMMON_FIELDS);
        fields.insert("name".into(), name.into());
        fields.insert("title".into(), TITLE.into());
        fields.insert(COMPOSED.into(), true.into());
        Self {
            fields,
            own_fields: parse(own_fields),
            weights: vec![(Operation::Put, PUT_WEIGHT_MIN)],
            episodes: Vec::new(),
            length,
        }
    }

    /// `None` if the row does not fit.
    fn with(&self, row: &'static Row, stream: &mut Stream) -> Option<Self> {
        let mut draft = self.clone();
        match &row.content {
            Content::Fields(fields) => merge(&mut draft.fields, parse(fields)),
            Content::Operation(operation) => {
                let weights = possible_weights(*operation);
                let weight = weights[stream.below(weights.len() as u64) as usize];
                draft.weights.push((*operation, weight));
                // Any operation fits.
                return Some(draft);
            }
            Content::Episode(episode) => {
                let limit = match episode.placement {
                    Placement::Repeated => usize::MAX,
                    Placement::Once => SINGLE_EPISODES_MAX,
                    Placement::Last => 1,
                    Placement::Around => 0,
                };
                if !self.suits(episode) || self.placed(episode.placement).count() == limit {
                    return None;
                }
                let role = ["leader", "follower"][stream.below(2) as usize];
                let mut occurrence = Occurrence::new(episode, role.into(), self.length);
                if episode.has_stages() {
                    let stage = stream.below(occurrence.stages.len() as u64) as usize;
                    occurrence.stages = vec![occurrence.stages[stage]];
                }
                merge(&mut draft.fields, episode.fields.clone());
                draft.episodes.push(occurrence);
            }
        }
        validate(&draft.text()).map(|_| draft)
    }

    /// Excludes the episodes that would be valid, but waste the scenario's time.
    fn suits(&self, episode: &Episode) -> bool {
        // Without auth, members hash passwords at etcd's default cost.
        let lacks_auth = episode.name == "accounts" && !self.fields.contains_key("auth");
        let is_too_long = episode.is_only_long() && self.length == Length::Brief;
        self.members() >= episode.members && !lacks_auth && !is_too_long
    }

    fn members(&self) -> usize {
        self.fields["cluster"]["members"].as_integer().unwrap_or(1) as usize
    }

    fn has_spare_member(&self) -> bool {
        self.members() >= 3
    }

    fn placed(&self, placement: Placement) -> impl Iterator<Item = &Occurrence> {
        let episodes = self.episodes.iter();
        episodes.filter(move |occurrence| occurrence.episode.placement == placement)
    }

    fn text(&self) -> String {
        let mut file = self.fields.clone();
        merge(&mut file, self.traffic());
        merge(&mut file, self.own_fields.clone());
        file.insert("step".into(), self.steps().into());
        toml::to_string(&file).unwrap_or_else(|error| unreachable!("{error}"))
    }

    fn traffic(&self) -> Table {
        let weight_of = |operation: &Operation| -> i64 {
            let own = self.weights.iter().filter(|(other, _)| other == operation);
            own.map(|(_, weight)| weight).sum()
        };
        let weights: Table = Operation::ALL
            .iter()
            .map(|operation| (operation.name().to_owned(), weight_of(operation).into()))
            .collect();
        let reads: Vec<_> = Operation::ALL
            .iter()
            .filter(|operation| is_for_readers(**operation) && weight_of(operation) > 0)
            .map(|operation| operation.name())
            .collect();
        if reads.is_empty() {
            return toml::toml! { traffic = { weights = weights, readers = 0, reader_rate = 0 } };
        }
        toml::toml! { traffic = { weights = weights, reader_operations = reads } }
    }

    /// The repeated episodes run before, between and after the others.
    fn steps(&self) -> Vec<Table> {
        let gaps = self.placed(Placement::Once).count() + 1;
        let repeated = self.repeat(REPETITIONS / self.members() / gaps, |_| true);
        let heal = toml::toml! { do = "heal" };
        let mut steps = Vec::new();
        for occurrence in self.placed(Placement::Once) {
            let episode = occurrence.episode;
            let [open, close] = occurrence.steps();
            steps.extend(repeated.clone());
            steps.extend(open);
            let spares_leader = occurrence.role.as_str() == Some("follower")
                && !episode.has_stages()
                && !episode.is_only_long();
            if self.has_spare_member() && spares_leader && episode.lasts() {
                // A step with a target might choose the member that is away.
                steps.extend(self.repeat(1, |other| !other.has_target()));
            }
            steps.extend(close);
            steps.push(heal.clone());
        }
        steps.extend(repeated);
        for occurrence in self.placed(Placement::Last) {
            steps.extend(occurrence.steps().concat());
        }
        steps.push(heal);
        steps
    }

    /// A step that repeats the wanted episodes, about `total` times in all and each at least once.
    fn repeat(&self, total: usize, is_wanted: fn(&Episode) -> bool) -> Option<Table> {
        let mut steps = Vec::new();
        let mut episodes = 0;
        for occurrence in self.placed(Placement::Repeated) {
            if is_wanted(occurrence.episode) {
                steps.extend(occurrence.steps().concat());
                episodes += 1;
            }
        }
        let times = total.checked_div(episodes)?.max(1) as i64;
        Some(toml::toml! { repeat = times steps = steps })
    }
}

fn parse(fields: &str) -> Table {
    toml::from_str(fields).unwrap_or_else(|error| panic!("{error}"))
}

/// Adds fields to a table. Arrays of flags, variables and watchers are extended, and other values replaced. So is a flag or
/// variable of the same name.
fn merge(table: &mut Table, fields: Table) {
    for (name, value) in fields {
        let is_list = ["flags", "env", "watchers"].contains(&name.as_str());
        match (table.get_mut(&name), value) {
            (Some(Value::Table(inner)), Value::Table(fields)) => merge(inner, fields),
            (Some(Value::Array(list)), Value::Array(mut more)) if is_list => {
                more.retain(|element| !list.contains(element));
                list.retain(|old| !more.iter().any(|new| has_same_name(old, new)));
                list.extend(more);
            }
            (_, value) => {
                table.insert(name, value);
            }
        }
    }
}

fn has_same_name(first: &Value, second: &Value) -> bool {
    let [first, second] = [first, second].map(|value| Some(value.as_str()?.split_once('=')?.0));
    first.is_some() && first == second
}

fn validate(text: &str) -> Option<Scenario> {
    let scenario = Scenario::built_in("scenario.toml", text).ok()?;
    let plan = crate::plan(&scenario, 0, &Overrides::default()).ok()?;
    cluster_fit::flaws(&plan).is_empty().then_some(scenario)
}

/// Makes a composed scenario first arm a kill in the function of a stage.
pub fn with_function_kill(composed: &str, seed: u64) -> String {
    // A function that needs a caller to be a stage also runs all the time elsewhere.
    let function = |stage: &Stage| match stage.site {
        Site::Function {
            symbol,
            called_from: None,
        } => symbol.first().copied(),
        Site::Function { .. } | Site::File { .. } => None,
    };
    let distinct: BTreeSet<&str> = STAGES.iter().filter_map(function).collect();
    let symbols: Vec<_> = distinct.into_iter().collect();
    let symbol = symbols[Stream::new(seed, "compose/kill").below(symbols.len() as u64) as usize];
    let step = format!(
        "\n[[step]]\ndo = \"arm\"\ntarget = \"random\"\nfault = \"function\"\nsymbol = \"{symbol}\"\n\
         edge = [\"entry\", \"return\"]\nact = \"kill\"\nhit = [1, 1, 2, 5, 20]\noptional = true\n\n[[step]]"
    );
    let armed = composed.replacen("\n[[step]]", &step, 1);
    validate(&armed).map_or_else(|| composed.to_owned(), |scenario| scenario.text)
}
