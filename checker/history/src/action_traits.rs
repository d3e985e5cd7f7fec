//! The columns of the table of actions, and the answers that follow from them.
//!
//! Validation, the runner, the checker and the reports ask these questions instead of listing actions. So the row in
//! `fault_action.rs` is the only place that says what an action is.

use crate::FaultAction;

/// One row of the table of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits {
    pub role: Role,
    pub lasts: Lasts,
    pub target: TargetState,
    /// What its target may be, besides one current member.
    pub selects: &'static [Selects],
    pub process: ProcessChange,
    pub touches: &'static [Touches],
    pub delivery: Delivery,
    pub control: Control,
    /// Where it can be used, besides the setup and traffic of a scenario.
    pub uses: &'static [Use],
}

/// What an action is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It disturbs the store or its clients. The phrase follows the target's name or, without a target, "the cluster".
    Fault(&'static str),
    /// It sets a fault that takes effect only when it is hit.
    ArmedFault,
    /// It ends a fault, and needs an earlier step that does to the target what the verb says.
    Undo(&'static str),
    /// It ends a fault, which need not be one of the plan's steps on this target.
    Reset,
    /// It sends requests as ordinary clients do.
    Load,
    /// It only reads.
    Probe,
    /// It requires a result, which depends on the earlier steps.
    Expectation,
    Wait,
    /// It changes how gauntlet's clients or later steps behave.
    Setting,
    /// It is not a step, and only appears in `faults.jsonl`.
    Record,
}

/// How long an action's effect lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasts {
    OwnStep,
    /// Until one of these actions, `heal`, or the end of traffic.
    Until(&'static [FaultAction]),
    /// It leaves the cluster in a new state, which nothing needs to undo.
    Permanently,
}

/// The state in which an action's target must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    NoTarget,
    /// Running or stopped.
    Any,
    Stopped,
    /// It has a process.
    Running,
    /// It has a process that responds to requests.
    Serving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selects {
    Several,
    /// The member that a later step adds.
    Joining,
    /// A removed member. An action on its process or links needs it to be still running.
    Removed,
    /// A process that the store depends on.
    Service,
}

/// What an action does to processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessChange {
    Unchanged,
    Kills,
    ShutsDown,
    Pauses,
    Resumes,
    Starts,
    /// It stops processes, and starts them again.
    Restarts,
    /// It resumes and starts whatever earlier steps have paused or stopped.
    Recovers,
    /// The process exits by itself, once it learns of its removal.
    Leaves,
    /// The process may legitimately exit, now or at its next start.
    MayExit,
}

/// What an action changes, besides processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Touches {
    Keys,
    Leases,
    /// Users, roles, or whether auth is enabled.
    Accounts,
    Alarms,
    Membership,
    Leadership,
    /// The store rewrites its own database.
    Database,
    /// The content of files, without the store's knowledge.
    Files,
    /// The results of file operations.
    Disk,
    /// The Raft log is replaced by a new one, whose state may lack acknowledged changes.
    Cluster,
    /// The binary, or the version of the data.
    Release,
    /// The links between members.
    Links,
    Clients,
    /// Threads are held or kept busy.
    Threads,
    Clock,
}

/// How an action is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// gauntlet does it at once, so the next step can rely on it even if it runs in the background.
    Instant,
    /// gauntlet does it in several stages, or waits.
    Procedure,
    /// Requests that any voter can receive, so that a step's `via` can choose it.
    AnyVoter,
    /// Requests that each target handles alone.
    EachTarget,
    /// A request to the leader.
    Leader,
    /// It picks members by where clients send their requests, and undoes itself.
    FollowsClients,
}

/// The control over members that an action needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Any cluster will do.
    Nothing,
    /// Members that gauntlet has started, here or on other hosts.
    Started,
    /// The command of this name in a store file, unless members are local.
    Command(RemoteCommand),
    /// Local processes.
    Local,
    /// Local processes on simulated disks.
    SimulatedDisk,
    /// Local processes that are not on simulated disks.
    PlainFiles,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteCommand {
    Kill,
    Stop,
    Pause,
    Partition,
    Slow,
    Reset,
    Clock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// In the phase `start`, before any member runs.
    BeforeStart,
    /// By `gauntlet fault`. Other actions need preparation, must be in the plan, or act on gauntlet's own clients.
    OnRequest,
    /// In hunts and comparisons, as an episode of its own.
    Generated,
}

impl Traits {
    /// Whether the action injects a fault, at once or when it is hit.
    pub const fn is_fault(&self) -> bool {
        matches!(self.role, Role::Fault(_) | Role::ArmedFault)
    }

    /// What a fault did, such as "was paused". An armed fault is described by its hit instead.
    pub const fn phrase(&self) -> Option<&'static str> {
        match self.role {
            Role::Fault(phrase) => Some(phrase),
            _ => None,
        }
    }

    /// Whether ending a fault is the action's only purpose.
    pub const fn ends_fault(&self) -> bool {
        matches!(self.role, Role::Undo(_) | Role::Reset)
    }

    /// The actions that end its effect, besides `heal`.
    pub const fn ended_by(&self) -> &'static [FaultAction] {
        match self.lasts {
            Lasts::Until(actions) => actions,
            Lasts::OwnStep | Lasts::Permanently => &[],
        }
    }

    /// Whether a sound store must behave as if the action had not happened, apart from the keys that it writes.
    pub fn is_quiet(&self) -> bool {
        use Touches::{Accounts, Alarms, Leases, Release};
        !self.is_fault()
            && self.process != ProcessChange::Starts
            && !self.touches_any(&[Leases, Accounts, Alarms, Release])
    }

    /// Whether the cluster is in a new state from the end of the step on. Other steps have their effect while they run.
    pub fn switches_state(&self) -> bool {
        self.lasts != Lasts::OwnStep || self.ends_fault()
    }

    pub fn touches(&self, what: Touches) -> bool {
        self.touches.contains(&what)
    }

    pub fn touches_any(&self, any: &[Touches]) -> bool {
        any.iter().any(|what| self.touches(*what))
    }

    pub fn selects(&self, what: Selects) -> bool {
        self.selects.contains(&what)
    }

    pub fn is_usable(&self, how: Use) -> bool {
        self.uses.contains(&how)
    }

    /// Whether the action consists of requests to the store.
    pub fn is_request(&self) -> bool {
        match self.delivery {
            Delivery::AnyVoter | Delivery::EachTarget | Delivery::Leader => true,
            Delivery::Instant | Delivery::Procedure | Delivery::FollowsClients => false,
        }
    }

    /// Whether the target stays down until a `restart`.
    pub fn stops_target(&self) -> bool {
        matches!(
            self.process,
            ProcessChange::Kills | ProcessChange::ShutsDown
        )
    }

    /// Whether the target can fall behind the other members, until the fault is undone.
    pub fn keeps_target_away(&self) -> bool {
        let is_cut_off = self.touches(Touches::Links) && !self.ended_by().is_empty();
        is_cut_off || self.stops_target() || self.process == ProcessChange::Pauses
    }

    /// Whether a process may start because of the action. Stopped members are restarted at the end of a run.
    pub fn may_start_process(&self) -> bool {
        use ProcessChange as P;
        match self.process {
            P::Kills | P::ShutsDown | P::Starts | P::Restarts | P::MayExit => true,
            P::Unchanged | P::Pauses | P::Resumes | P::Recovers | P::Leaves => false,
        }
    }

    /// Whether the action can interrupt another step's request or join. An armed fault can once it makes a member exit.
    pub fn interrupts_requests(&self) -> bool {
        use Touches::{Leadership, Links, Membership};
        let affects_process = self.keeps_target_away() || self.process == ProcessChange::Restarts;
        self.is_fault() && (affects_process || self.touches_any(&[Links, Membership, Leadership]))
    }

    /// Whether members' files may afterwards hold something other than what the cluster's log and release produce.
    pub fn disturbs_files(&self) -> bool {
        use Touches::{Cluster, Disk, Files, Release};
        // A downgrade that is canceled leaves every member on its binary.
        let changes_binary = self.touches(Release) && self.role == Role::Setting;
        changes_binary || !self.ends_fault() && self.touches_any(&[Files, Disk, Cluster])
    }
}
