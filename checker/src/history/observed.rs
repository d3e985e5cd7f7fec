//! Faults and observations: what the harness did and saw, on the clients' clock.

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::ended::{NoExit, ProcessEvent};
use super::machine::Exhaustion;
use super::{Footer, Header, Outcome, Request};

/// One line of `faults.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum FaultRecord {
    Header(Header),
    /// A step of the plan changed its state.
    Fault {
        /// Index of the step in the plan.
        step: usize,
        at: u64,
        /// The action, for example `kill`.
        action: String,
        targets: Vec<String>,
        phase: FaultPhase,
        /// For example the drawn time, the pid, the error.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        detail: String,
    },
    Footer(Footer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultPhase {
    Begin,
    /// It is over: the fault is healed, or the call has returned.
    End,
    /// It was not done, and `detail` says why.
    Skipped,
    /// It was tried and failed, and `detail` says how.
    Failed,
}

/// One line of `observations.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ObservationRecord {
    Header(Header),
    /// A request of the harness's own, and its answer.
    Asked(Asked),
    /// A phase of the run began.
    Phase {
        at: u64,
        phase: Phase,
    },
    Process(ProcessEvent),
    /// Who is in the cluster, as the harness keeps it.
    Membership {
        at: u64,
        members: Vec<MemberInfo>,
    },
    /// A line in a member's log that says fatal or panic.
    FatalLog(LogLine),
    /// These members waited for a processor most of the time in which they had to serve again.
    Starved {
        at: u64,
        members: Vec<String>,
    },
    /// A removed member did not exit, and the harness is about to kill it.
    NoExit(NoExit),
    /// A member failed while the machine lacked a resource.
    Exhausted(Exhaustion),
    /// Something the harness has to say, for example why a judgement could not be made.
    Note {
        at: u64,
        text: String,
    },
    Footer(Footer),
}

/// A request of the harness's own. It is not traffic, but the store cannot know that: a put here
/// takes a revision like any other.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Asked {
    pub id: u64,
    pub at: u64,
    /// When it was answered, or given up.
    pub until: u64,
    pub purpose: Purpose,
    /// Round among those of the same purpose, from 0: of retried log-ins, or of status sweeps.
    #[serde(default)]
    pub round: u32,
    pub member: String,
    /// The user whose token went with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub request: Request,
    pub outcome: Outcome,
}

/// What an observation is for: this, not the request, decides which check reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Setting the cluster up: first keys, users, roles, permissions.
    Setup,
    /// Waiting for a member to be ready.
    Ready,
    /// Finding the leader, or following indexes, during the run.
    Watchdog,
    /// Asked by a step of the plan (defragment, membership, auth changes, bursts of puts).
    Nemesis,
    /// Liveness: a write through one voter after healing.
    LivenessWrite,
    /// Liveness: a linearizable read through one voter after healing.
    LivenessRead,
    /// Liveness: has every member caught up?
    LivenessCatchUp,
    /// Auth: a fresh log-in through one voter; must succeed.
    AuthLogin,
    /// Auth: a request that the user's permissions allow; must succeed on each voter.
    AuthAllowed,
    /// Auth: a request that they do not allow; must be refused by each voter.
    AuthDenied,
    /// Auth: a request with a token from before the user's password was changed, or with a forged one; must be
    /// refused by each voter.
    AuthOutdated,
    /// Auth: users and roles, as each voter lists them.
    Accounts,
    /// Membership: the list that each voter gives, after a barrier.
    MemberLists,
    /// Ending the run: leases revoked, auth switched off, the last put.
    WindDown,
    /// Convergence: Status rounds; the last two rounds must be equal.
    ConvergenceStatus,
    /// Convergence: HashKV at the one revision.
    ConvergenceHash,
    /// Convergence and durability: the whole key space, serializably, from each member.
    ConvergenceContent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Members start, keys and users are made.
    Setup,
    /// Clients run, the nemesis acts.
    Traffic,
    /// Every fault is undone, every member is up.
    Heal,
    Liveness,
    /// Auth, convergence and durability are judged.
    Final,
    Stop,
}

/// A member as the harness knows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberInfo {
    pub name: String,
    #[serde(with = "id_string")]
    pub id: u64,
    /// Whether it is a learner: it does not vote, refuses HashKV and log-in, and is exempt from
    /// what these would show.
    pub learner: bool,
    pub version: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogLine {
    /// When it was written, as the line itself says. Where it does not: the latest time that can be.
    pub at: u64,
    /// The earliest time that can be, where the line itself says none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The process that wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    pub member: String,
    pub line: String,
}
