//! Records of the harness's faults and observations, on the same clock as the clients.

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::clients::ClientEvent;
use super::crash_states::CrashStates;
use super::effects::Effect;
use super::ended::{NoExit, ProcessEvent};
use super::generated::{CoveredCases, ServedState, Stall};
use super::large::{Page, Preload};
use super::machine::Exhaustion;
use super::samples::{Expectation, Hang, HealthProbe, LogMatches, ResourceSample, SchedulerSample};
use super::{Boundary, FileEvent, Footer, Header, Outcome, Request, StartState};

/// One line of `faults.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum FaultRecord {
    Header(Header),
    /// A step of the plan changed its state.
    Fault {
        step: usize,
        at: u64,
        action: String,
        targets: Vec<String>,
        phase: FaultPhase,
        /// Details of the step, such as the sampled time, the pid or the error.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        detail: String,
    },
    Footer(Footer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultPhase {
    Begin,
    /// The fault is healed, or the call has returned.
    End,
    /// The step was not performed; `detail` says why.
    Skipped,
    /// The step was attempted and failed; `detail` says how.
    Failed,
}

/// One line of `observations.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", remote = "Self")]
pub enum ObservationRecord {
    Header(Header),
    /// One of the harness's own requests, with its outcome.
    Asked(Asked),
    /// A phase of the run began.
    Phase {
        at: u64,
        phase: Phase,
    },
    Process(ProcessEvent),
    /// The cluster's members according to the harness.
    Membership {
        at: u64,
        members: Vec<MemberInfo>,
    },
    /// A fatal or panic line in a member's log.
    FatalLog(LogLine),
    /// These members were waiting for a CPU during most of the liveness phase.
    Starved {
        at: u64,
        members: Vec<String>,
    },
    /// A removed member did not exit, and the harness is about to kill it.
    NoExit(NoExit),
    /// A member failed while the machine lacked a resource.
    Exhausted(Exhaustion),
    /// An event that concerns the external clients of `gauntlet test`.
    Client(ClientEvent),
    Resources(ResourceSample),
    Health(HealthProbe),
    Scheduler(SchedulerSample),
    LogMatches(LogMatches),
    Expectation(Expectation),
    Hang(Hang),
    Preload(Preload),
    Page(Page),
    /// The revisions that changed the run's keys, in a cluster that has other writers.
    OwnRevisions(OwnRevisions),
    /// The last record of a sealed segment.
    Boundary(Boundary),
    /// The first record of a later segment, which cannot be checked without the state that the earlier ones left.
    Continued {
        /// The number of earlier segments.
        sealed: u32,
    },
    /// The data with which a later segment starts. It is added when the segment is read, and not stored in this file.
    Start(Box<StartState>),
    /// A remark by the harness, for example why something could not be judged.
    Note {
        at: u64,
        text: String,
    },
    Footer(Footer),
    CrashStates(Box<CrashStates>),
    Files(FileEvent),
    /// A step's expectation was skipped.
    NotChecked {
        at: u64,
        step: usize,
        why: String,
    },
    /// The run's clients are those of the command of `gauntlet test`.
    ExternalClients {
        at: u64,
    },
    Held(HeldThread),
    /// The functions in which a `delay_threads` step held no thread in the whole run.
    NeverHeld {
        at: u64,
        step: usize,
        functions: Vec<String>,
    },
    Effect(Effect),
    Stall(Stall),
    ServedState(ServedState),
    CoveredCases(CoveredCases),
}

/// One hold of a `delay_threads` step, or a time span in which an `arm` step held a thread. The latter has no function
/// and no line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldThread {
    pub at: u64,
    pub until: u64,
    pub step: usize,
    pub member: String,
    pub function: String,
    /// The source line that the thread was about to run, such as `kvstore.go:210`.
    pub line: String,
}

/// In a cluster shared with other writers: the revisions that changed the run's own keys since the previous record of
/// this kind, as a watch on the run's key prefix reported them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OwnRevisions {
    pub at: u64,
    /// The prefix of the run's keys in the cluster. Keys in the other records are stored without it.
    pub prefix: String,
    pub revisions: Vec<i64>,
    /// This record and the earlier ones list every revision that changed the run's keys, up to this revision.
    pub until: i64,
    /// Whether this record and the earlier ones cover the whole run.
    pub complete: bool,
}

/// One of the harness's own requests. It is not part of the traffic, but the store treats it the same: a put creates a
/// revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Asked {
    pub id: u64,
    pub at: u64,
    /// When the response arrived or the harness gave up.
    pub until: u64,
    pub purpose: Purpose,
    /// Counts repeated requests of the same purpose, from 0, such as retried logins and Status polls.
    #[serde(default)]
    pub round: u32,
    pub member: String,
    /// The user whose token was sent with the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub request: Request,
    pub outcome: Outcome,
}

/// The purpose of an observation. It determines which check reads the observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Setting the cluster up: first keys, users, roles, permissions.
    Setup,
    /// Waiting for a member to be ready.
    Ready,
    /// A Status poll during the run, to find the leader and follow members' indexes.
    Watchdog,
    /// Sent by a step of the plan (defragment, membership, auth changes, bursts of puts).
    Nemesis,
    /// Liveness: a write through one voter after healing.
    LivenessWrite,
    /// Liveness: a linearizable read through one voter after healing.
    LivenessRead,
    /// Liveness: a check that a member has caught up after healing.
    LivenessCatchUp,
    /// Auth: a new login through one voter; must succeed.
    AuthLogin,
    /// Auth: a request that the user's permissions allow; must succeed on each voter.
    AuthAllowed,
    /// Auth: a request that the user's permissions do not allow; each voter must reject it.
    AuthDenied,
    /// Auth: a request with a forged token, or one issued before the user's password changed; each voter must reject
    /// it.
    AuthOutdated,
    /// Auth: users and roles, as each voter lists them.
    Accounts,
    /// Membership: each voter's member list, after a barrier.
    MemberLists,
    /// Requests at the end of the run: revoking leases, disabling auth, and the last put.
    WindDown,
    /// Convergence: Status rounds; the last two rounds must be equal.
    ConvergenceStatus,
    /// Convergence: HashKV at the same revision on every member.
    ConvergenceHash,
    /// A serializable read of all keys from each member, to check convergence and durability.
    ConvergenceContent,
    /// A request that a member may have sent on behalf of a Lock or Election call, whose ID is in [`Asked::round`]. It
    /// is derived when a run is read, and never stored.
    Implied,
    /// At the end of a segment: a read of the keys or leases with which the next one starts.
    Boundary,
    /// One page of a list of the preloaded keys, during traffic.
    List,
    /// A read of a member's state, to compare it with the others. [`Asked::round`] is the number of the comparison.
    Comparison,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Members start; keys and users are created.
    Setup,
    /// Clients send requests while the nemesis injects faults.
    Traffic,
    /// Every fault is undone, and stopped members are restarted.
    Heal,
    Liveness,
    /// The harness reads the state needed to check auth, convergence and durability.
    Final,
    Stop,
}

/// A member as the harness knows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberInfo {
    pub name: String,
    #[serde(with = "id_string")]
    pub id: u64,
    /// A learner does not vote and rejects HashKV and logins, so the checks that use these skip it.
    pub learner: bool,
    pub version: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogLine {
    /// The line's own timestamp or, if it has none, the latest time at which it can have been written.
    pub at: u64,
    /// For a line without a timestamp, the earliest time at which it can have been written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The process that wrote the log line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    pub member: String,
    pub line: String,
}
