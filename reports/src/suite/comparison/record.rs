//! The record of a comparison's runs, as `results.json` stores it.

use checker::known::Failure;
use checker::verdict::Guarantee;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    pub build: Build,
    pub scenario: String,
    pub seed: String,
    /// A number that all runs of one plan share, including its retests and their variants.
    pub plan: u64,
    /// Whether the plan was changed to make a violation more likely.
    pub is_variant: bool,
    /// Whether the plan delays threads. If so, `omits_delays` says whether this run did without.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_delays: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_delays: bool,
    /// The bad crash states at which the run was aimed. Such a run may omit the plan's later steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aimed_at: Option<Failure>,
    /// A number that the run shares with the other build's run, if there is one.
    pub pair: u64,
    pub purpose: RunPurpose,
    /// Since the start of the comparison.
    pub start_ms: u64,
    pub duration_ms: u64,
    pub end: RunEnd,
    /// The guarantees whose checks did not apply or were inconclusive.
    pub unchecked: Vec<Guarantee>,
    pub failures: Vec<RecordedFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Build {
    New,
    Base,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunPurpose {
    /// A scenario, survey or sequence that must run.
    Suite,
    Search,
    /// Looks for a variant in which a violation repeats.
    Rehearsal,
    Retest,
    /// Restarts a crash state that the new build left, and so says nothing about the states that this build leaves.
    KeptState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    Judged,
    /// The cluster never served clients.
    NotStarted,
    /// gauntlet or the machine failed.
    Failed,
    Skipped,
    /// The run was stopped at its deadline.
    Stopped,
}

/// Something that went wrong in a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordedFailure {
    /// The ID that it has as a difference.
    pub id: String,
    /// `None` for a run, step or check that did not complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<Failure>,
    /// Whether it is a timeout or an inconclusive check, which a busy machine can cause.
    pub is_timed: bool,
    /// Whether the run matches the signature of a known bug of the base build.
    pub has_listed_cause: bool,
    /// Whether that match does not suffice: see [`Known::only_resembles`](checker::verdict::Known::only_resembles).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_resembles: bool,
    pub is_accepted: bool,
}

/// A failure of the new build on one plan, and what the other runs of that plan say about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LedgerEntry {
    pub plan: u64,
    pub scenario: String,
    #[serde(flatten)]
    pub failure: RecordedFailure,
    pub resolution: Resolution,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    /// The failure rules out a pass.
    Open,
    /// The base build had it on this plan.
    Shared,
    Accepted,
    /// It is only a warning: a known bug of the base build that is more than a resemblance, or a failure that did not recur.
    Cleared,
}

/// The runs of one activity, such as retests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TimeUse {
    pub activity: String,
    pub runs: u64,
    /// The time of the members, their clients and the checks.
    pub processor_seconds: f64,
}

/// A changed line of the new build that ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineCount {
    pub file: String,
    pub line: u32,
    /// A lower bound of the number of executions.
    pub count: u64,
}
