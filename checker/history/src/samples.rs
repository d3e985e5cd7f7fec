//! Raw observations from which measurements are computed and limits are checked.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::is_default;

/// The resources that a member uses. A field is absent if it could not be read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceSample {
    pub at: u64,
    pub member: String,
    /// Whether the sample was taken at the end of the run. Otherwise it was taken before traffic started.
    pub at_rest: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub open_files: Option<u64>,
    /// Resident anonymous memory, in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub memory: Option<u64>,
    /// The database size in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub db_size: Option<u64>,
    /// The number of files in the data directory, by extension.
    #[serde(skip_serializing_if = "is_default")]
    pub files: Option<BTreeMap<String, u64>>,
    /// The values of `/metrics` by family, summed over labels.
    #[serde(skip_serializing_if = "is_default")]
    pub metrics: BTreeMap<String, f64>,
    /// The status code that each of the member's HTTP endpoints returned, by path.
    #[serde(skip_serializing_if = "is_default")]
    pub http: BTreeMap<String, u16>,
}

/// A request to a health endpoint during traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthProbe {
    pub at: u64,
    /// When the response arrived or the harness gave up.
    pub until: u64,
    pub member: String,
    pub path: String,
    /// The HTTP status code; absent if there was no response.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: Option<u16>,
}

/// How the machine scheduled the members from `since` to `at`. All times are in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchedulerSample {
    pub since: u64,
    pub at: u64,
    /// The CPU time of all members.
    pub cpu: u64,
    /// The longest delay that the machine caused. It is the larger of two times: how long one member's threads waited
    /// in total for a CPU or a stalled disk, and how late the harness itself ran.
    pub waited: u64,
    /// The longest delay that the machine caused for any single thread. `waited` sums over a member's threads instead.
    pub stalled: u64,
}

/// How many lines of a member's log contain `text`, which one of the scenario's `[[limit]]` tables names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMatches {
    pub at: u64,
    pub member: String,
    pub text: String,
    pub count: u64,
    /// The first log line that contains `text`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first: String,
}

/// The result of a `request` or `expect` step: what the scenario expected of the store, and what was observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    pub at: u64,
    /// Index of the step in the plan.
    pub step: usize,
    pub member: String,
    /// The request that was sent or the HTTP page that was read, such as `member_add as alice`.
    pub subject: String,
    /// Empty if `observed` names the fields of a response that differ, each with both values.
    pub expected: String,
    pub observed: String,
    /// Absent before run directory 1.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<ExpectationOutcome>,
    pub met: bool,
}

/// The kind of response that an [`Expectation`] observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectationOutcome {
    /// The request succeeded.
    Success,
    /// The request was rejected with this gRPC code.
    Code(i32),
    /// The page had this HTTP status.
    Status(u16),
    /// The expectation is about something else, such as a metric or the log.
    Other,
}

/// A member that made no progress although no fault and no problem of the machine explains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hang {
    /// When the harness began to wait for the member to start serving or to exit.
    pub since: u64,
    /// When the harness gave up waiting for the member to start serving or to exit.
    pub at: u64,
    pub member: String,
    pub during: HangStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HangStage {
    /// The new cluster did not serve the requests that prepare it for traffic.
    Startup,
    /// The member did not exit after SIGTERM.
    Shutdown,
}
