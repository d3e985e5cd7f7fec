//! A scenario as read from its file, and the changes that a command line makes to it.

use crate::error::Problem;

/// A scenario: a name for a kind of run. A seed makes a [`crate::plan::Plan`] of it, by reading the
/// text again.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name, as in `gauntlet run NAME`.
    pub name: String,
    /// Its subject, in a line.
    pub title: String,
    /// The issue it cites, as an address; empty where there is none.
    pub issue: String,
    /// Its mechanism and reasons, in some paragraphs.
    pub about: String,
    /// Stores that members go through, one after the other; none in most scenarios.
    pub releases: Vec<String>,
    /// What of the file has no effect any more, and why.
    pub passed_over: Vec<Problem>,
    /// The file, as it was named.
    pub file: String,
    /// The text of the file.
    pub text: String,
}

impl Scenario {
    /// Whether the file sets this field of `[cluster]`, instead of leaving it to gauntlet.
    pub fn states_cluster_field(&self, field: &str) -> bool {
        let file = toml::from_str::<toml::Table>(&self.text).unwrap_or_default();
        let cluster = file.get("cluster");
        cluster.is_some_and(|cluster| cluster.get(field).is_some())
    }
}

/// Changes to a scenario's plan. Draws stay what they are without the change: the same seed with
/// another `time_ms` gives the same faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--time`: traffic time, in milliseconds.
    pub time_ms: Option<u64>,
    /// `--members`.
    pub members: Option<u32>,
    /// `--etcd-arg`: further flags of every member.
    pub etcd_args: Vec<String>,
    /// `--tls`.
    pub tls: Option<bool>,
    /// `--releases`: stores that members go through, instead of those that the scenario names.
    pub releases: Vec<String>,
    /// `--set path=value`: anything in the plan, by its path in `plan.toml`.
    ///
    /// Elements of arrays count from 1 (`steps.2.after_us`), `*` means every one
    /// (`traffic.clients.*.rate`). A value is read as what stands there now: text needs no quotes,
    /// anything else is TOML.
    pub set: Vec<(String, String)>,
}
