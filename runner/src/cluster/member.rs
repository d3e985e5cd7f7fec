//! One member: its ports, directories and process.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use checker::history::{How, ProcessEvent};
use failpoints::disk::RuleId;
use failpoints::ports::PortLease;
use failpoints::process::{ExitStatus, Process};

use super::Program;
use super::ends::{InjectedDiskFault, InjectedFaults};

/// A member's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Its process is running or paused.
    Up,
    /// Its process was stopped by the plan.
    Down,
    /// It has permanently left the cluster.
    Removed,
}

pub(super) struct Member {
    pub(super) client: PortLease,
    pub(super) peer: PortLease,
    pub(super) proxy: Option<PortLease>,
    /// The port of its client proxy, if it has one.
    pub(super) client_proxy: Option<PortLease>,
    pub(super) address: Ipv4Addr,
    /// Its network namespace. `None` means the harness's own.
    pub(super) namespace: Option<PathBuf>,
    pub(super) dir: PathBuf,
    /// The port of its gofail HTTP endpoint.
    pub(super) gofail: Option<PortLease>,
    /// The program for its next start.
    pub(super) program: Program,
    pub(super) id: u64,
    pub(super) learner: bool,
    pub(super) life: Life,
    pub(super) paused: bool,
    pub(super) cut: bool,
    /// Whether link faults other than `cut` separate it from the majority.
    pub(super) severed: bool,
    /// Disk faults that can also affect its future processes.
    pub(super) failing: Vec<Arc<InjectedDiskFault>>,
    /// The flipped bits in its WAL, by file and offset.
    pub(super) flipped: BTreeSet<(PathBuf, usize)>,
    /// Whether it has been started with a corrupted WAL.
    pub(super) damaged: bool,
    /// Whether one of its writes may have been torn.
    pub(super) cut_short: bool,
    /// It has been ready at least once.
    pub(super) has_served: bool,
    /// The `slow_fsync` faults that have been put on its disk, with their delays.
    pub(super) slow_fsyncs: Vec<(RuleId, Duration)>,
    /// Whether it is joining while some members do not know about it yet.
    pub(super) unknown_to_some: bool,
    /// Its processes so far, each with the byte offset at which its part of the log starts.
    pub(super) processes: Vec<(u64, Arc<InjectedFaults>)>,
    /// The value of `--initial-cluster`, which is reused for restarts.
    pub(super) initial_cluster: String,
    pub(super) existing: bool,
    pub(super) running: Option<Running>,
}

pub(super) struct Running {
    pub(super) process: Process,
    pub(super) binary: PathBuf,
    /// The byte offset at which its part of the log starts.
    pub(super) log_from: u64,
    pub(super) injected: Arc<InjectedFaults>,
}

impl Running {
    pub(super) fn ended(&self) -> Option<ExitStatus> {
        self.process.exited()
    }

    /// Whether it is running and has no fatal fault pending.
    pub(super) async fn runs_on(&self) -> bool {
        self.injected.runs_on(&self.process.handle()).await
    }

    /// Its exit event, if it has exited.
    pub(super) async fn end(&self) -> Option<ProcessEvent> {
        self.injected.end(&self.process.handle()).await
    }

    pub(super) async fn ended_by_plan(&self) -> bool {
        self.end().await.is_some_and(|end| end.is_planned())
    }
}

impl Member {
    pub(super) fn is_present(&self) -> bool {
        self.life != Life::Removed
    }

    pub(super) fn is_voter(&self) -> bool {
        self.is_present() && !self.learner
    }

    pub(super) fn is_running(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.ended().is_none())
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.cut || self.severed
    }

    /// Registers the faults that already affect the member when a new process starts.
    pub(super) fn begin(&mut self, injected: &InjectedFaults) {
        self.failing.retain(|failing| failing.lasts());
        for failing in &self.failing {
            injected.disk(failing.clone());
        }
        self.damaged |= !self.flipped.is_empty();
        if self.damaged {
            injected.record(How::Damaged, "flip_bit");
        }
        if self.unknown_to_some {
            injected.record(How::Unheard, "member_add");
        }
    }

    pub(super) fn advertised_peer_port(&self) -> u16 {
        self.proxy.as_ref().unwrap_or(&self.peer).port()
    }

    /// The advertised peer URL.
    pub(super) fn peer_url(&self, tls: bool) -> String {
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
