//! A scenario as read from its file, and the changes that a command line makes to it.

use crate::error::Problem;
use crate::origin::ScenarioOrigin;

/// A named kind of run. [`crate::plan()`] generates a [`crate::plan::Plan`] from its text and a seed.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: String,
    pub title: String,
    /// The URL of the issue that the scenario reproduces, or empty.
    pub issue: String,
    /// A longer explanation of how the scenario works.
    pub about: String,
    /// The stores that members are upgraded or downgraded to, in order. Usually empty.
    pub releases: Vec<String>,
    /// Warnings about fields that are ignored, and about steps that will probably miss their member.
    pub passed_over: Vec<Problem>,
    /// The path of the scenario's file, as the user passed it.
    pub file: String,
    pub text: String,
    pub origin: ScenarioOrigin,
    /// Whether its traffic is a sequence of generated requests, which rules out steps and other clients.
    pub generates_requests: bool,
}

impl Scenario {
    /// Whether the file sets this field of `[cluster]`, instead of leaving it to gauntlet.
    pub fn states_cluster_field(&self, field: &str) -> bool {
        let file = toml::from_str::<toml::Table>(&self.text).unwrap_or_default();
        let cluster = file.get("cluster");
        cluster.is_some_and(|cluster| cluster.get(field).is_some())
    }
}

/// Changes to a scenario's plan. They do not affect sampling: the same seed with a different `time_ms` gives the
/// same faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--for`: traffic time, in milliseconds.
    pub time_ms: Option<u64>,
    pub members: Option<u32>,
    /// The number of members of a store that has its own, such as a running cluster. It may exceed a scenario's bound.
    pub store_members: Option<u32>,
    /// `--etcd-arg`: further flags of every member.
    pub etcd_args: Vec<String>,
    pub tls: Option<bool>,
    /// `--releases`: replaces the scenario's `releases`.
    pub releases: Vec<String>,
    /// `--set path=value`: anything in the plan, by its path in `plan.toml`.
    ///
    /// Array elements count from 1 (`steps.2.after_us`), and `*` selects all (`traffic.clients.*.rate`). A value must
    /// have the type of the one it replaces: strings need no quotes, and anything else is TOML.
    ///
    /// If the plan has no such field, or one of another type, the field of the scenario is set before sampling.
    pub set: Vec<(String, String)>,
}

impl Overrides {
    pub(crate) fn member_count(&self) -> Option<u32> {
        self.members.or(self.store_members)
    }
}
