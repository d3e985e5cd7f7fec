//! One member: its ports, directories and process.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use checker::history::{Cause, FaultAction, How, ProcessEvent};
use failpoints::ports::PortLease;
use failpoints::process::{ExitStatus, Process};

use super::Program;
use super::ends::InjectedFaults;
use super::host::remote::RemoteState;
use super::instruments::MemberInstruments;
use super::logs::LogPosition;
use super::network::MemberLinks;
use super::retention::Retention;
use super::roster::lifecycle::{Launch, Lifecycle, State};
use super::roster::listeners::ExtraListener;
use super::services::ServiceState;
use super::storage::MemberStorage;
use super::storage::defects::LeftFiles;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The member's process is running or paused.
    Up,
    /// The plan has stopped the member's process.
    Down,
    /// The member has permanently left the cluster.
    Removed,
}

/// The cluster to which a member's data belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lineage {
    Original,
    /// The cluster that was restored from a backup.
    Restored,
    /// The same, but with the ID of the original cluster.
    RestoredWithOldId,
}

/// How a member's process is controlled.
pub(super) enum Control {
    Local,
    /// Not a cluster member, but a local process that the store depends on, such as its SQL database. The `cmd-file:`
    /// store file declares it as a service.
    Service(ServiceState),
    /// The member is controlled through the commands in the `cmd-file:` store file.
    Remote(RemoteState),
    /// The member cannot be controlled: it belongs to a cluster that was already running.
    External,
}

pub(super) struct Member {
    pub(super) control: Control,
    /// The value of `--name`. It differs from the name in the records if the member [reuses](super::reuse) one.
    pub(super) store_name: String,
    /// The member that has taken this removed member's name and addresses.
    pub(super) successor: Option<String>,
    pub(super) client: PortLease,
    pub(super) listeners: Vec<ExtraListener>,
    /// The number of clients that have been assigned to one of the member's listeners.
    pub(super) clients: usize,
    pub(super) peer: PortLease,
    pub(super) proxy: Option<PortLease>,
    /// The port of the proxy through which clients reach this member, if there is one.
    pub(super) client_proxy: Option<PortLease>,
    pub(super) address: Ipv4Addr,
    /// The member's network namespace. `None` if it shares the harness's namespace.
    pub(super) namespace: Option<PathBuf>,
    pub(super) dir: PathBuf,
    pub(super) gofail: Option<PortLease>,
    /// The program that the member runs from its next start.
    pub(super) program: Program,
    /// Whether a step chose `program`. Otherwise a new member runs the same one as the current members.
    pub(super) is_swapped: bool,
    pub(super) id: u64,
    pub(super) learner: bool,
    pub(super) lifecycle: Lifecycle,
    pub(super) paused: bool,
    pub(super) links: MemberLinks,
    /// The member's processes in the open segment, each with the byte offset at which its output starts in the log.
    pub(super) processes: Vec<(u64, Arc<InjectedFaults>)>,
    /// How far the log has been searched for fatal lines.
    pub(super) searched: LogPosition,
    pub(super) retention: Retention,
    /// The value of `--initial-cluster`, which is reused for restarts.
    pub(super) initial_cluster: String,
    /// Whether `--initial-cluster-state` is `existing`.
    pub(super) existing: bool,
    /// Whether a forced start has not served yet. Every start repeats it until then, since the member's peers are gone.
    pub(super) is_being_forced: bool,
    pub(super) lineage: Lineage,
    pub(super) storage: MemberStorage,
    pub(super) instruments: MemberInstruments,
    /// Held while the member's files are made sparse, when no process may write to them.
    pub(super) sparse_lock: Arc<tokio::sync::Mutex<()>>,
    pub(super) running: Option<Running>,
}

pub(super) struct Running {
    pub(super) process: Process,
    pub(super) binary: PathBuf,
    /// The byte offset in the member's log at which this process's output starts.
    pub(super) log_from: u64,
    pub(super) injected: Arc<InjectedFaults>,
    pub(super) files: Arc<LeftFiles>,
    /// Whether the process has missed a time limit, and has not served since.
    pub(super) is_hung: bool,
    /// Each poll in flight holds this for reading, so that a removal can wait for them.
    pub(super) polls: Arc<tokio::sync::RwLock<()>>,
}

impl Running {
    pub(super) fn ended(&self) -> Option<ExitStatus> {
        self.process.exited()
    }

    /// Whether the process is running and no injected fault is about to kill it.
    pub(super) async fn runs_on(&self) -> bool {
        self.injected.runs_on(&self.process.handle()).await
    }

    pub(super) async fn end(&self) -> Option<ProcessEvent> {
        self.injected.end(&self.process.handle()).await
    }

    pub(super) async fn ended_by_plan(&self) -> bool {
        self.end().await.is_some_and(|end| end.is_planned())
    }
}

impl Member {
    pub(super) fn is_present(&self) -> bool {
        !matches!(self.lifecycle.state(), State::Planned | State::Removed) && !self.is_service()
    }

    pub(super) fn life(&self) -> Life {
        self.lifecycle.life()
    }

    pub(super) fn launch(&mut self, name: &str) -> anyhow::Result<Launch> {
        self.lifecycle.launch(name, self.is_running())
    }

    pub(super) fn is_restored(&self) -> bool {
        self.lineage != Lineage::Original
    }

    pub(super) fn set_hung(&mut self, is_hung: bool) {
        if let Some(running) = &mut self.running {
            running.is_hung = is_hung;
        }
    }

    /// Ends the member's start or join, since it has served a request.
    pub(super) fn mark_served(&mut self) {
        self.lifecycle.serve();
        self.is_being_forced = false;
        self.set_hung(false);
        if let Some(running) = &self.running {
            running.injected.forget(How::Unheard);
        }
    }

    pub(super) fn is_service(&self) -> bool {
        matches!(self.control, Control::Service(_))
    }

    pub(super) fn is_voter(&self) -> bool {
        self.is_present() && !self.learner
    }

    pub(super) fn is_running(&self) -> bool {
        match &self.control {
            Control::Local | Control::Service(_) => {
                let running = self.running.as_ref();
                running.is_some_and(|running| running.ended().is_none())
            }
            Control::Remote(remote) => remote.is_running,
            Control::External => true,
        }
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.links.is_cut_off()
    }

    /// Tells a new process's fault list about faults that outlast a restart, such as disk errors.
    pub(super) fn begin(&mut self, injected: &InjectedFaults) {
        self.storage.begin(injected);
        // A removal may have taken effect although its step failed.
        let last_exit = self
            .running
            .as_ref()
            .and_then(|running| running.injected.recorded_end());
        let has_left = last_exit.is_some_and(|exit| {
            let is_removal =
                |cause: &Cause| matches!(cause.how, How::Removed | How::StartedAfterRemoval);
            !exit.is_termination_request() && exit.causes.iter().any(is_removal)
        });
        if self.lifecycle.is_leaving() {
            injected.record(How::Removed, FaultAction::MemberRemove.name());
        }
        if self.life() == Life::Removed || has_left || self.lifecycle.is_leaving() {
            injected.record(How::StartedAfterRemoval, FaultAction::MemberRemove.name());
        }
        // This is withdrawn at the exit, unless the join has been disturbed by then.
        if self.lifecycle.join().is_some() {
            injected.record(How::Unheard, "member_add");
        }
    }

    pub(super) fn advertised_peer_port(&self) -> u16 {
        self.proxy.as_ref().unwrap_or(&self.peer).port()
    }

    pub(super) fn peer_url(&self, tls: bool) -> String {
        if let Control::Remote(remote) = &self.control {
            return remote.peer_url.clone();
        }
        let scheme = if tls { "https" } else { "http" };
        format!(
            "{scheme}://{}:{}",
            self.address,
            self.advertised_peer_port()
        )
    }

    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }
}
