//! A case: what to run, and the truth about its store.

use scenarios::bugs::Bug;
use scenarios::plan::Plan;
use scenarios::{Overrides, Scenario};
use toml::{Table, Value};

use super::faults::Fault;
use super::machine::Machine;
use super::stores::Store;

pub(super) struct Case {
    pub(super) name: String,
    /// The combination that the case tests, for display.
    pub(super) features: String,
    pub(super) scenario: ScenarioFile,
    pub(super) seed: u64,
    pub(super) store: Store,
    pub(super) machine: Machine,
    /// The size of a segment, if the run is to have several.
    pub(super) segment_size: Option<&'static str>,
    pub(super) truth: Truth,
}

/// What the test knows about a store.
#[derive(Clone, Copy)]
pub(super) enum Truth {
    /// It has at most the known bugs of its release.
    Sound,
    Faulty(Fault),
    /// This bug is planted with `--bug`, and the scenario reproduces it in nearly every run.
    Planted(&'static Bug),
    /// Its release has this bug, and the scenario reproduces it in nearly every run.
    Known(&'static Bug),
    /// Like `Known`, for a bug that leaves a defect.
    Damaging {
        bug: &'static Bug,
        /// Members that the bug cannot have damaged.
        sound_members: &'static [&'static str],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Three,
    One,
    /// From one voter to two.
    Grown,
    /// From three voters to two.
    Shrunk,
    /// One voter and a learner.
    Learner,
}

impl Shape {
    pub(super) const ALL: [Self; 5] = [
        Self::Three,
        Self::One,
        Self::Grown,
        Self::Shrunk,
        Self::Learner,
    ];

    /// A short scenario with light traffic, whose steps give the cluster this shape.
    pub(super) fn scenario(self) -> ScenarioFile {
        let (members, steps) = match self {
            Self::Three => (3, ""),
            Self::One => (1, ""),
            // A second member of etcd that joins as a voter first waits several seconds for a quorum.
            Self::Grown => (
                1,
                "do = 'member_add', learner = true\ndo = 'member_promote', target = 'm2'",
            ),
            Self::Shrunk => (3, "do = 'member_remove', target = 'm3'"),
            Self::Learner => (
                1,
                "do = 'member_add', learner = true\ndo = 'wait_caught_up', target = 'm2'",
            ),
        };
        let settings = format!(
            "name = 'generated'
            title = 'A generated combination'
            cluster = {{ members = {members}, heartbeat = '50 ms', election = '500 ms' }}
            traffic = {{ time = '1 s', clients = 1, rate = 40, request_timeout = '2 s' }}"
        );
        ScenarioFile::default()
            .set(&settings)
            .set("cluster.flags = ['--strict-reconfig-check=false']")
            .append(steps)
    }
}

/// A segment size that the traffic of [`Shape::scenario`] fills several times.
pub(super) const SMALL_SEGMENTS: &str = "8KiB";

/// A scenario file under construction. Steps are passed as inline tables without braces, one per line.
#[derive(Clone, Default)]
pub(crate) struct ScenarioFile(Table);

impl ScenarioFile {
    /// Merges TOML text into the file. Arrays are extended, and other values replaced.
    pub(crate) fn set(mut self, settings: &str) -> Self {
        merge(&mut self.0, settings.parse().expect(settings));
        self
    }

    pub(crate) fn append(mut self, steps: &str) -> Self {
        self.steps().extend(parse_steps(steps).map(Value::Table));
        self
    }

    pub(super) fn prepend(mut self, steps: &str) -> Self {
        self.steps()
            .splice(..0, parse_steps(steps).map(Value::Table));
        self
    }

    pub(super) fn steps(&mut self) -> &mut Vec<Value> {
        let steps = self.0.entry("step").or_insert(Value::Array(Vec::new()));
        steps.as_array_mut().unwrap()
    }

    /// The name of the built-in scenario of which this is an unchanged copy, if it has kept that name.
    pub(super) fn built_in(&self) -> Option<&str> {
        let name = self.0.get("name")?.as_str()?;
        scenarios::find(name).is_ok().then_some(name)
    }

    /// The file's text, with one line for each table and step.
    pub(crate) fn text(&self) -> String {
        let line = |(key, value): (&String, &Value)| match value {
            Value::Array(elements) => {
                let elements: Vec<_> = elements.iter().map(Value::to_string).collect();
                format!("{key} = [\n  {}\n]\n", elements.join(",\n  "))
            }
            _ => format!("{key} = {value}\n"),
        };
        self.0.iter().map(line).collect()
    }

    /// A plan of the file, unless the planner rejects it or the store lacks a feature that it needs.
    pub(super) fn plan(&self, store: Store) -> Option<Plan> {
        // `Scenario::parse` would plan 64 seeds.
        let scenario = Scenario {
            text: self.text(),
            ..scenarios::library()[0].clone()
        };
        let mut plan = scenarios::plan(&scenario, 1, &Overrides::default()).ok()?;
        store.without().fit(&mut plan).is_empty().then_some(plan)
    }
}

pub(super) fn parse_steps(steps: &str) -> impl Iterator<Item = Table> {
    steps.lines().map(|line| {
        let step: Value = format!("{{ {line} }}").parse().expect(line);
        step.try_into().unwrap()
    })
}

fn merge(table: &mut Table, settings: Table) {
    for (key, value) in settings {
        match (table.get_mut(&key), value) {
            (Some(Value::Table(old)), Value::Table(new)) => merge(old, new),
            (Some(Value::Array(old)), Value::Array(new)) => old.extend(new),
            (_, value) => {
                table.insert(key, value);
            }
        }
    }
}
