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
use super::ends::{Doings, Failing};

/// Where a member is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Its process runs, or is paused.
    Up,
    /// Its process was stopped by the plan.
    Down,
    /// It has left the cluster for good.
    Removed,
}

pub(super) struct Member {
    pub(super) client: PortLease,
    pub(super) peer: PortLease,
    pub(super) proxy: Option<PortLease>,
    /// Where clients dial, if not the member itself.
    pub(super) door: Option<PortLease>,
    pub(super) address: Ipv4Addr,
    /// Its network namespace; ours if none.
    pub(super) namespace: Option<PathBuf>,
    pub(super) dir: PathBuf,
    /// Where it serves its failpoints.
    pub(super) gofail: Option<PortLease>,
    /// What it runs from its next start on.
    pub(super) program: Program,
    pub(super) id: u64,
    pub(super) learner: bool,
    pub(super) life: Life,
    pub(super) paused: bool,
    pub(super) cut: bool,
    /// Without a majority, by broken links that are no cut of its own.
    pub(super) severed: bool,
    /// Faults of its disk that can act on processes to come, too.
    pub(super) failing: Vec<Arc<Failing>>,
    /// Bits of its log that are not as they were: files, and where in them.
    pub(super) flipped: BTreeSet<(PathBuf, usize)>,
    /// It has run on such a log.
    pub(super) damaged: bool,
    /// A write of its may have been cut short.
    pub(super) cut_short: bool,
    /// It has been ready at least once.
    pub(super) has_served: bool,
    /// The `slow_fsync` faults that have been put on its disk, with their delays.
    pub(super) slow_fsyncs: Vec<(RuleId, Duration)>,
    /// It joins while others do not know it yet.
    pub(super) unknown_to_some: bool,
    /// Its processes so far: where the part of the log of each begins, in bytes.
    pub(super) processes: Vec<(u64, Arc<Doings>)>,
    /// What it is started with, again after a kill.
    pub(super) initial_cluster: String,
    pub(super) existing: bool,
    pub(super) running: Option<Running>,
}

pub(super) struct Running {
    pub(super) process: Process,
    pub(super) binary: PathBuf,
    /// Where its part of the log begins, in bytes.
    pub(super) log_from: u64,
    pub(super) doings: Arc<Doings>,
}

impl Running {
    pub(super) fn ended(&self) -> Option<ExitStatus> {
        self.process.exited()
    }

    /// Whether it runs, and has been dealt nothing that it is just about to end of.
    pub(super) async fn runs_on(&self) -> bool {
        self.doings.runs_on(&self.process.handle()).await
    }

    /// How it ended, if it has.
    pub(super) async fn end(&self) -> Option<ProcessEvent> {
        self.doings.end(&self.process.handle()).await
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

    /// What is wrong with it already when a process of it starts.
    pub(super) fn begin(&mut self, doings: &Doings) {
        self.failing.retain(|failing| failing.lasts());
        for failing in &self.failing {
            doings.disk(failing.clone());
        }
        self.damaged |= !self.flipped.is_empty();
        if self.damaged {
            doings.done(How::Damaged, "flip_bit");
        }
        if self.unknown_to_some {
            doings.done(How::Unheard, "member_add");
        }
    }

    pub(super) fn advertised_peer_port(&self) -> u16 {
        self.proxy.as_ref().unwrap_or(&self.peer).port()
    }

    /// The address that its peers get.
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
