//! The plan: everything a run will do, generated from one seed and written to `plan.toml`.
//!
//! A plan holds settings, the fault schedule and one sub-seed per client. Operations are generated from the sub-seeds
//! at run time (a compare-and-set depends on an earlier response) and recorded. Real processes are not deterministic:
//! the same plan gives the same requests and faults at the same planned times, but not the same interleaving.

use checker::verdict::Guarantee;
use serde::{Deserialize, Serialize};

pub use checker::measure::limits::Limit;
pub use failpoints::trace::{Act, Edge, Returns};

pub use crate::cluster::{
    AuthPlan, ClusterPlan, ConfiguredBy, ListenerKind, MemberSettings, UserPlan,
};
pub use crate::custom_call::CustomCall;
pub use crate::more_rounds::{MoreRounds, Round, RoundGenerator};
pub use crate::notes::{Note, Omission};
pub use crate::origin::PlanOrigin;
pub use crate::steps::stages::{STAGES, Stage, StagedOperation};
pub use crate::steps::{
    About, Action, Arm, Binding, Clients, Cut, DiskFault, DropConnections, Event, Network, Place,
    PowerLoss, RecordPart, Shape, SlowLink, Step, StepPhase, Target, When, about,
};
pub use crate::steps::{Clock, Damage, DamageFiles, DelayThreads, FileChoice};
pub use crate::steps::{Condition, ExpectStep, FirstReleases, RequestStep, Rpc};
pub use crate::steps::{UnhelpfulClients, UnhelpfulKind};
pub use crate::stores::pin::{StoreKind, StorePin};
pub use crate::survey::SurveyScope;
pub use crate::traffic::{
    ClientPlan, GeneratedRequests, Operation, Profile, TrafficPlan, WatchOf, WatchStart,
    WatcherPlan, Weights,
};

/// The major version of `plan.toml`. A newer major is rejected.
pub const PLAN_MAJOR: u32 = 1;
/// The minor version: grows when fields are added.
pub const PLAN_MINOR: u32 = 16;
/// Identifies the sampling algorithm. It changes whenever sampling does, so that an old seed never silently yields a
/// different plan.
pub const SEED_SCHEME: &str = "chacha20-named-streams-1";

/// The complete specification of a run. `plan.toml` has the fields in this order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    pub major: u32,
    pub minor: u32,
    /// The gauntlet build that generated the plan. The caller may add details to the name.
    pub build: String,
    pub scenario: String,
    pub title: String,
    /// The URL of the issue that the scenario cites, or empty.
    #[serde(default)]
    pub issue: String,
    #[serde(with = "seed_text")]
    pub seed: u64,
    /// The [`SEED_SCHEME`] of the build that generated the plan.
    pub seed_scheme: String,
    /// Always written, since a plan without it gets its origin from its title and notes.
    #[serde(default)]
    pub origin: PlanOrigin,
    /// Whether `gauntlet shrink` has changed the plan, so that no scenario and seed generate it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shrunk: bool,
    /// Whether `gauntlet test` has adapted the plan to the user's command, which sends the traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_clients: bool,
    /// Whether the scenario is a user's file with the name of a built-in scenario, but with different content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shadows_built_in: bool,
    /// The arguments of `gauntlet run`, verbatim: the scenario and the flags that change the plan, without the store,
    /// bug and seed. Empty if another command generated the plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub typed: Vec<String>,
    /// The guarantees that the scenario targets. A run that did not exercise them is inconclusive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<Guarantee>,
    /// The sampled and given values, and what the run omits.
    #[serde(rename = "drawn")]
    pub notes: Vec<Note>,
    /// A known bug that is planted in the store at run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<Planted>,
    /// The binaries other than the initial one, to which `swap` steps switch members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub swaps: Vec<StorePin>,
    /// The `--store` value of the store under test, if members start on another release and are upgraded to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_test: Option<String>,
    /// How long the traffic had lasted when a run stored this plan, if that was long before its planned end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_ms: Option<u64>,
    /// The index of the first step of each round (repetition of the scenario's steps) after the first. No round starts
    /// after the traffic's time has elapsed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rounds: Vec<usize>,
    #[serde(default)]
    pub steps: Vec<Step>,
    /// Limits on measurements and log lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<Limit>,
    #[serde(default)]
    pub expect: Vec<Expectation>,
    /// The store that members start on; filled in by the harness before the run.
    pub store: StorePin,
    pub cluster: ClusterPlan,
    /// Users and permissions; none means that auth stays off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthPlan>,
    pub traffic: TrafficPlan,
    /// Set if the plan is too long to list all rounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more_rounds: Option<MoreRounds>,
}

/// A seed is stored as a string, since TOML's integers are signed.
mod seed_text {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(seed: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(seed)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse()
            .map_err(|_| D::Error::custom(format!("seed {text:?} is not a number")))
    }
}

/// A known bug that is deliberately introduced in every member at startup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Planted {
    /// The bug's ID in the known-bug list.
    pub issue: String,
    pub title: String,
    #[serde(flatten)]
    pub by: PlantedBy,
}

/// The mechanism by which a bug is planted in a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected `flag`, or `skip` and its settings")]
pub enum PlantedBy {
    /// The bug is enabled by this flag of the embedded store.
    Flag { flag: String },
    /// The bug is reintroduced by skipping a function that its fix added.
    Skip {
        /// Name patterns of the function. The first that matches in the binary is used.
        skip: Vec<String>,
        /// Skip only calls made, directly or indirectly, by a function that matches this pattern.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        called_from: Option<String>,
        #[serde(default)]
        returns: Returns,
    },
}

/// The expected verdict for some versions of etcd, or for the embedded store with a planted bug.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expectation {
    /// A version requirement, such as `>=3.5.0, <3.5.6`. Empty if `bug` is set.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub versions: String,
    /// IDs of embedded-store bugs. The expectation applies if any of them is planted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bug: Vec<String>,
    pub verdict: ExpectedVerdict,
    /// Names of `checker::verdict::Guarantee`, at least one of which is expected to be violated.
    #[serde(default)]
    pub guarantees: Vec<String>,
    /// Why this verdict is expected, with a reference to the etcd issue.
    #[serde(default)]
    pub because: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectedVerdict {
    Holds,
    Violated,
}
