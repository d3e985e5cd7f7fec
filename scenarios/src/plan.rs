//! The plan: everything a run will do, drawn from one seed and written to `plan.toml`.
//!
//! A plan holds knobs, the fault schedule and one sub-seed per client. Operations are drawn at run
//! time from the sub-seeds (a compare-and-set needs the answer before it) and recorded. Real
//! processes are not deterministic: the same plan gives the same requests and faults at the same
//! planned times, not the same interleaving.

use checker::verdict::Guarantee;
use serde::{Deserialize, Serialize};

pub use failpoints::trace::{Act, Edge, Returns};

pub use crate::cluster::{AuthPlan, ClusterPlan, UserPlan};
pub use crate::steps::{
    About, Action, Arm, Binding, Clients, Cut, DiskFault, DropConnections, Event, Network, Place,
    PowerLoss, RecordPart, Shape, SlowLink, Step, StepPhase, Target, When, about,
};
pub use crate::stores::pin::{StoreKind, StorePin};
pub use crate::traffic::{
    ClientPlan, Operation, Profile, TrafficPlan, WatchOf, WatchStart, WatcherPlan, Weights,
};

/// The major version of `plan.toml`. A newer major is refused.
pub const PLAN_MAJOR: u32 = 1;
/// The minor version: grows when fields are added.
pub const PLAN_MINOR: u32 = 7;
/// How seeds become plans. A change of any draw changes this name, so that an old seed is never
/// silently read as another plan.
pub const SEED_SCHEME: &str = "chacha20-named-streams-1";

/// A run, fully drawn.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// Format version `major`.
    pub major: u32,
    /// Format version `minor`.
    pub minor: u32,
    /// The build that drew it; the caller may say more than its name.
    pub build: String,
    pub scenario: String,
    /// The scenario's subject, in a line.
    pub title: String,
    /// The issue it cites, as an address; empty where there is none.
    #[serde(default)]
    pub issue: String,
    /// The seed, as a decimal string.
    pub seed: String,
    /// [`SEED_SCHEME`] of the build that drew it.
    pub seed_scheme: String,
    /// The store that members start on; filled in by the harness before the run.
    pub store: StorePin,
    /// What was typed after `gauntlet run`, word for word: the scenario, and flags that change the plan. The
    /// store, the bug and the seed are left out. Empty where it was drawn for another command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub typed: Vec<String>,
    /// Every choice drawn, as name and value, for the header on the terminal and the report.
    pub drawn: Vec<(String, String)>,
    /// The steps, counted from 0, that a further round begins with. None begins when traffic has had its
    /// time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rounds: Vec<usize>,
    /// Guarantees that the scenario is about: a run that did not put them to the test says nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<Guarantee>,
    pub cluster: ClusterPlan,
    /// Users and permissions; none means that auth stays off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthPlan>,
    /// Clients and what they do.
    pub traffic: TrafficPlan,
    /// A known fix that is taken out of the store at run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<Planted>,
    /// Further binaries, which steps swap members to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub swaps: Vec<StorePin>,
    /// The spec of the store under test, if members start on another release and are upgraded to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_test: Option<String>,
    /// The nemesis's steps, in order.
    #[serde(default)]
    pub steps: Vec<Step>,
    /// Expectations, by version.
    #[serde(default)]
    pub expect: Vec<Expectation>,
}

impl Plan {
    /// The title of the plans of a hunt's sessions.
    pub const HUNT_TITLE: &str = "Requests drawn from the API's description";

    /// Whether it is only the cluster of a hunt's session, whose requests are in `requests.jsonl` beside it.
    pub fn is_hunt(&self) -> bool {
        self.title == Self::HUNT_TITLE && self.steps.is_empty()
    }
}

/// A known bug that every member has from its start on, though the store is sound without it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Planted {
    /// The bug's number among etcd's issues, or the name of one of ours.
    pub issue: String,
    /// The damage, in a line.
    pub title: String,
    #[serde(flatten)]
    pub by: PlantedBy,
}

/// How a bug gets into a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PlantedBy {
    /// The embedded store is made to have it.
    Flag {
        /// The flag, for every member.
        flag: String,
    },
    /// A function of its fix is skipped.
    Skip {
        /// The function, as a pattern; the first that the binary has.
        skip: Vec<String>,
        /// Only when called, directly or not, from this one; a pattern.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        called_from: Option<String>,
        #[serde(default)]
        returns: Returns,
    },
}

/// An expectation of some versions of etcd, or of the embedded store with a bug.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expectation {
    /// Version requirement, for example `>=3.5.0, <3.5.6`; empty where the row is of a bug.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub versions: String,
    /// Bugs of the embedded store, by their ids: the row is of runs with any of them planted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bug: Vec<String>,
    /// `holds` or `violated`.
    pub verdict: ExpectedVerdict,
    /// Guarantees of which at least one is then broken; names of `checker::verdict::Guarantee`.
    #[serde(default)]
    pub guarantees: Vec<String>,
    /// Why, with the issue.
    #[serde(default)]
    pub because: String,
}

/// The two verdicts that can be expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectedVerdict {
    Holds,
    Violated,
}
