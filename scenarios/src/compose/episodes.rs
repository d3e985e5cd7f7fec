//! The table of faults. Each row is an *episode*: a step, together with those that prepare and undo it.
//!
//! The rows are in `faults.toml`. An action whose `uses` include `Generated` needs none. By default it runs once, and is
//! followed by the action that undoes it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use checker::history::FaultAction;
use checker::history::action_traits::Use;
use serde::Deserialize;
use toml::{Table, Value, toml};

use super::merge;
use crate::plan::{STAGES, Stage, StagedOperation};
use crate::steps::{ACTIONS, About};

/// A long fault outlasts two election timeouts, and the leases, tokens and retained log of `workloads.toml`.
const LONG_DURATION: &str = "4..5 s";
const BRIEF_DURATION: &str = "50..800 ms";
/// The delay before a step that sets none.
const STEP_DELAY: &str = "5..60 ms";

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Episode {
    pub(super) name: String,
    /// The nemesis to which it belongs, if any. The first row of a nemesis describes it in `about`.
    pub(super) nemesis: Option<String>,
    pub(super) about: String,
    /// If set, only this generator of fixed scenarios uses the episode.
    generator: Option<Generator>,
    /// A nemesis runs the episode briefly for each entry, which is a role or a list of roles to choose from.
    pub(super) brief: Vec<Value>,
    /// How often it does so, if more than once.
    pub(super) times: Option<usize>,
    /// The same for long faults. An episode that has only these is never part of a comparison.
    pub(super) long: Vec<Value>,
    /// The duration of a brief fault, if it is not the usual one.
    duration: Option<String>,
    pub(super) placement: Placement,
    /// The share of random scenarios that have it, if it is not the usual one for its placement.
    pub(super) probability: Option<f64>,
    /// The share of a combination's runs in which it is aimed at the victims of other faults.
    pub(super) as_second: Option<f64>,
    /// The fewest members that it needs.
    pub(super) members: usize,
    /// Whether the cluster may be unable to perform another episode meanwhile.
    pub(super) is_innermost: bool,
    /// The fields that it adds to the scenario.
    pub(super) fields: Table,
    /// The rows that the seed of a combination does not choose, if all its episodes avoid them.
    pub(super) avoids: Vec<String>,
    /// If set, the episode arms a fault at the stages of this operation, and its steps follow from `act`.
    stages: Option<StagedOperation>,
    act: StageAct,
    /// Whether it runs for each of the build's failpoints that is not a stage.
    pub(super) per_failpoint: bool,
    open: Vec<Table>,
    /// If the cluster serves between `open` and these steps, other episodes may run there.
    close: Vec<Table>,
}

/// The part that an episode has in the scenarios of [`crate::workloads`] or [`crate::overlaps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Generator {
    Span,
    /// The span of a cluster with one member.
    LoneSpan,
    Point,
    Change,
    AuthChange,
}

/// An episode whose steps are inline tables without their braces.
pub(crate) struct InlineEpisode {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) generator: Generator,
    pub(crate) members: usize,
    pub(crate) open: &'static [&'static str],
    pub(crate) close: &'static [&'static str],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Placement {
    /// It takes milliseconds, and repeats throughout the scenario.
    Repeated,
    #[default]
    Once,
    /// No later step could rely on the members.
    Last,
    /// It opens before all other episodes, and closes after them.
    Around,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StageAct {
    #[default]
    Kill,
    Hold,
    /// The other threads run on for a few commits, and the member is then killed.
    HoldAndKill,
}

/// How a member is made to reach the stages of an operation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Provocation {
    members: usize,
    fields: Table,
    /// The rows that would get in the way of the operation.
    avoids: Vec<String>,
    /// The steps before the fault is armed.
    prepare: Vec<Table>,
    provoke: Vec<Table>,
    /// The steps after the fault has been undone.
    finish: Vec<Table>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultFile {
    fault: Vec<Episode>,
    operation: BTreeMap<StagedOperation, Provocation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    Brief,
    Long,
}

/// One use of an episode.
#[derive(Clone, Debug)]
pub(super) struct Occurrence {
    pub(super) episode: &'static Episode,
    /// The victim's role, or a list of roles to choose from.
    pub(super) role: Value,
    pub(super) length: Length,
    /// The stages at which the fault is armed. Several take turns by seed.
    pub(super) stages: Vec<&'static Stage>,
    pub(super) failpoint: Option<String>,
    /// Whether a member that is killed at a stage also loses its unsynced writes.
    pub(super) loses_power: bool,
    /// An episode that is aimed at the same victim.
    pub(super) second: Option<&'static Episode>,
}

/// The rows of `faults.toml`, in order.
///
/// Unlike [`all`], this plans no scenario, so it can be called before a user's known bugs are loaded.
pub(super) fn listed() -> &'static [Episode] {
    static EPISODES: LazyLock<Vec<Episode>> = LazyLock::new(|| {
        let file: FaultFile = toml::from_str(include_str!("faults.toml"))
            .unwrap_or_else(|error| panic!("faults.toml: {error}"));
        let mut episodes = file.fault;
        for episode in &mut episodes {
            if let Some(operation) = episode.stages {
                let provocation = file.operation.get(&operation);
                episode.add_stage_steps(provocation.cloned().unwrap_or_default());
            }
        }
        episodes
    });
    &EPISODES
}

/// The episodes of a generator, in order.
pub(crate) fn inline_episodes(
    generator: Generator,
) -> impl DoubleEndedIterator<Item = &'static InlineEpisode> {
    static EPISODES: LazyLock<Vec<InlineEpisode>> = LazyLock::new(|| {
        let inline = |steps: &[Table]| {
            let lines = steps
                .iter()
                .map(|step| &*super::combination::step_fields(step).leak());
            &*lines.collect::<Vec<&str>>().leak()
        };
        let convert = |episode: &'static Episode| {
            Some(InlineEpisode {
                name: &episode.name,
                about: &episode.about,
                generator: episode.generator?,
                members: episode.members,
                open: inline(&episode.open),
                close: inline(&episode.close),
            })
        };
        listed().iter().filter_map(convert).collect()
    });
    EPISODES
        .iter()
        .filter(move |episode| episode.generator == generator)
}

/// The listed episodes that belong to no generator, followed by those of the other actions.
pub(super) fn all() -> impl Iterator<Item = &'static Episode> + Clone {
    static OTHERS: LazyLock<Vec<Episode>> = LazyLock::new(|| {
        let others = ACTIONS.iter().filter(|action| {
            FaultAction::from_name(action.name)
                .is_some_and(|kind| kind.traits().is_usable(Use::Generated))
                && general().all(|episode| episode.name != action.name)
        });
        others.map(default_episode).collect()
    });
    general().chain(OTHERS.iter())
}

fn general() -> impl Iterator<Item = &'static Episode> + Clone {
    listed()
        .iter()
        .filter(|episode| episode.generator.is_none())
}

fn default_episode(action: &'static About) -> Episode {
    let name = action.name;
    let file = format!("name = 's'\ntitle = 'S'\nstep = [{{ do = '{name}' }}]");
    let mut step = toml! { do = name };
    if crate::Scenario::built_in("s.toml", &file).is_err() {
        step.insert("target".into(), "$target".into());
    }
    let undo = |until: &str| toml! { do = until target = "$target" };
    Episode {
        name: name.into(),
        open: vec![step],
        close: action.until.map(undo).into_iter().collect(),
        ..Episode::default()
    }
}

impl Episode {
    fn add_stage_steps(&mut self, provocation: Provocation) {
        let mut arm = toml! { do = "arm" target = "$target" fault = "$fault" stage = "$stage" };
        let restart = toml! { do = "restart" target = "$target" };
        let (act, undo) = match self.act {
            StageAct::Kill => (toml! { act = "kill" }, vec![restart]),
            StageAct::Hold => (
                toml! { act = "hold" for = "$duration" },
                vec![toml! { do = "disarm" after = "$duration" fault = "$fault" }],
            ),
            StageAct::HoldAndKill => (
                toml! { act = "hold" for = "2 s" },
                vec![
                    toml! { do = "kill" after = "250..400 ms" target = "$target" },
                    restart,
                ],
            ),
        };
        arm.extend(act);
        let wait = toml! { do = "sleep" when = { hit = "$fault", within = "15 s" } };
        self.open = [
            provocation.prepare,
            vec![arm],
            provocation.provoke,
            vec![wait],
        ]
        .concat();
        self.close = [undo, provocation.finish].concat();
        self.members = self.members.max(provocation.members);
        self.avoids.extend(provocation.avoids);
        merge(&mut self.fields, provocation.fields);
    }

    /// The stages at which it can arm its fault.
    pub(super) fn stages(&self) -> impl Iterator<Item = &'static Stage> {
        STAGES
            .iter()
            .filter(|stage| Some(stage.operation) == self.stages)
    }

    pub(super) fn has_stages(&self) -> bool {
        self.stages.is_some()
    }

    /// Whether it kills a member at exactly a stage.
    pub(super) fn kills_at_stages(&self) -> bool {
        self.has_stages() && self.act == StageAct::Kill
    }

    pub(super) fn is_only_long(&self) -> bool {
        self.brief.is_empty() && !self.long.is_empty()
    }

    /// Whether its fault lasts until a later step ends it.
    pub(super) fn lasts(&self) -> bool {
        !self.close.is_empty()
    }

    pub(super) fn has_target(&self) -> bool {
        self.open[0].contains_key("target")
    }

    /// Whether a nemesis only ever aims it at the leader.
    pub(super) fn is_for_leader(&self) -> bool {
        let mut roles = self.brief.iter().chain(&self.long);
        roles.all(|role| role.as_str() == Some("leader"))
    }

    pub(super) fn adds_member(&self) -> bool {
        self.has_step("member_add")
    }

    /// Whether it is aimed at an operation of one member, rather than at the cluster.
    pub(super) fn is_inside_member(&self) -> bool {
        self.has_stages() || self.per_failpoint || self.placement == Placement::Repeated
    }

    /// Whether its victim keeps running, with one thread held.
    pub(super) fn holds_thread(&self) -> bool {
        self.has_stages() && self.act == StageAct::Hold
    }

    fn has_step(&self, action: &str) -> bool {
        let mut steps = self.open.iter().chain(&self.close);
        steps.any(|step| step["do"].as_str() == Some(action))
    }
}

impl Occurrence {
    /// The episode at all its stages, if it has any.
    pub(super) fn new(episode: &'static Episode, role: Value, length: Length) -> Self {
        Self {
            episode,
            role,
            length,
            stages: episode.stages().collect(),
            failpoint: None,
            loses_power: false,
            second: None,
        }
    }

    /// The steps that open the episode, and those that close it.
    pub(super) fn steps(&self) -> [Vec<Table>; 2] {
        let victim = self.victim();
        let mut is_chosen = false;
        let mut close = self.episode.close.clone();
        if self.loses_power && self.episode.kills_at_stages() {
            let survival = vec!["synced-only", "torn", "subset"];
            close.insert(
                0,
                toml! { do = "power_loss" target = "$target" survival = survival },
            );
        }
        [&self.episode.open, &close].map(|steps| {
            let mut expanded = Vec::new();
            for step in steps {
                let mut step = step.clone();
                let has_victim = |field| step.get(field).and_then(Value::as_str) == Some("$target");
                is_chosen |= has_victim("as");
                if !is_chosen && has_victim("target") {
                    step.insert("target".into(), self.role_at_stages());
                    step.insert("as".into(), victim.as_str().into());
                    is_chosen = true;
                }
                step.entry("after").or_insert(STEP_DELAY.into());
                step.iter_mut().for_each(|(_, value)| self.fill(value));
                expanded.push(step);
            }
            expanded
        })
    }

    /// The steps of the second episode. If this one has no victim that stays in the cluster, they are aimed at the leader.
    pub(super) fn second_steps(&self) -> Vec<Table> {
        let Some(second) = self.second else {
            return Vec::new();
        };
        let mut fields = self.episode.open.iter().flat_map(Table::values);
        let has_victim = fields.any(|value| value.as_str() == Some("$target"));
        let role = if has_victim && !self.episode.has_step("member_remove") {
            self.victim()
        } else {
            "leader".into()
        };
        Self::new(second, role.into(), Length::Brief)
            .steps()
            .concat()
    }

    fn victim(&self) -> String {
        format!("{}-victim", self.episode.name)
    }

    /// The role of the member that reaches the first stage.
    fn role_at_stages(&self) -> Value {
        match self.stages.first() {
            Some(stage) if stage.target != "random" => stage.target.into(),
            _ => self.role.clone(),
        }
    }

    /// Replaces the placeholders in a field of a step.
    fn fill(&self, value: &mut Value) {
        let episode = self.episode;
        let text = match value {
            Value::Table(table) => return table.iter_mut().for_each(|(_, value)| self.fill(value)),
            Value::String(text) => text.as_str(),
            _ => return,
        };
        let stages: Vec<_> = self.stages.iter().map(|stage| stage.name).collect();
        *value = match (text, &stages[..]) {
            ("$stage" | "$fault", [stage]) => (*stage).into(),
            ("$stage", _) => stages.into(),
            ("$fault", _) => episode.name.as_str().into(),
            ("$failpoint", _) => self.failpoint.as_deref().unwrap_or_default().into(),
            ("$new", _) => format!("{}-new", episode.name).into(),
            ("$duration", _) if self.length == Length::Long => LONG_DURATION.into(),
            ("$duration", _) => episode.duration.as_deref().unwrap_or(BRIEF_DURATION).into(),
            _ => text.replace("$target", &self.victim()).into(),
        };
    }
}
