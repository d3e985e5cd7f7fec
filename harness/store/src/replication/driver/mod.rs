//! The thread that runs raft: receives events, steps raft, writes the log, sends messages.

mod ready;
mod step;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use raft::eraftpb::{self};
use raft::{RawNode, SnapshotStatus, StateRole};

use super::ReplicationState;
use super::apply::Task;
use super::command::{Command, Proposal};
use super::memory::MemoryStorage;
use super::reads::Reads;
use super::snapshots::Snapshots;
use super::transport::Links;
use super::wal::Wal;
use crate::Error;
use crate::bugs::Bugs;

/// The maximum number of commands handled in one iteration.
const BURST: usize = 4096;
/// A member ignores appends while more than this many bytes are waiting to be applied.
const BACKLOG_BYTES: u64 = 64 * 1024 * 1024;
const MAX_QUEUED_PROPOSALS: usize = 4096;
/// The maximum number of forwarded read index requests that wait until a new leader commits an entry in its term.
const MAX_EARLY_READS: usize = 1024;
/// How long compaction of the raft log is delayed after a snapshot is sent, since the follower needs the entries after
/// the snapshot.
const RELEASE_AFTER_SNAPSHOT: Duration = Duration::from_secs(5);

pub(super) struct Driver {
    pub(super) id: u64,
    pub(super) raft: RawNode<MemoryStorage>,
    pub(super) wal: Wal,
    pub(super) snapshots: Snapshots,
    pub(super) links: Links,
    pub(super) shared: Arc<ReplicationState>,
    pub(super) commands: Receiver<Command>,
    pub(super) tasks: Sender<Task>,
    pub(super) reads: Reads,
    pub(super) heartbeat: Duration,
    pub(super) head_start: usize,
    pub(super) catchup_entries: u64,
    pub(super) bugs: Bugs,
    pub(super) state: State,
}

#[derive(Default)]
pub(super) struct State {
    /// Proposals received in this iteration or waiting for a leader.
    queued: VecDeque<Proposal>,
    early_reads: Vec<eraftpb::Message>,
    unreachable: Vec<u64>,
    applied: u64,
    leader: u64,
    advanced: bool,
    /// Whether the commit index has changed since the last write to the WAL.
    unwritten_commit: bool,
    /// For the planted bug #14370: the index of the last entry that was applied before it was committed.
    applied_early: u64,
    sending_snapshots: usize,
    last_snapshot_sent: Option<Instant>,
    removed: bool,
}

impl Driver {
    /// Runs until it is stopped or all command senders are dropped.
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        let mut tick = Instant::now() + self.heartbeat;
        self.campaign_alone();
        loop {
            let due = self.reads.due().filter(|_| self.can_read());
            let wake = due.map_or(tick, |due| due.min(tick));
            let wait = wake.saturating_duration_since(Instant::now());
            let mut next = match self.commands.recv_timeout(wait) {
                Ok(command) => Some(command),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            if self.shared.stop.load(Ordering::Relaxed) {
                // The apply thread may already have exited.
                let _ = self.tasks.send(Task::Stop);
                return Ok(());
            }
            let mut taken = 0;
            while let Some(command) = next {
                self.command(command);
                taken += 1;
                next = (taken < BURST)
                    .then(|| self.commands.try_recv().ok())
                    .flatten();
            }
            let now = Instant::now();
            if now >= tick {
                // As with Go's tickers, missed ticks are skipped.
                tick = (tick + self.heartbeat).max(now);
                self.tick(now)?;
            }
            self.propose(now);
            self.read(now);
            self.ready()?;
        }
    }

    fn tick(&mut self, now: Instant) -> anyhow::Result<()> {
        if !self.state.removed {
            self.raft.tick();
        }
        self.reads.expire(now);
        if self.state.unwritten_commit {
            self.write(&[], None)?;
        }
        Ok(())
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Propose(proposal)
                if self.state.queued.len() < MAX_QUEUED_PROPOSALS + BURST =>
            {
                self.state.queued.push_back(proposal);
            }
            Command::Propose(proposal) => {
                // The receiver may have been dropped.
                let _ = proposal.reply.send(Err(Error::TooManyRequests));
            }
            Command::Message(message) => self.message(*message),
            Command::ReadIndex(reply) => self.reads.enqueue(reply, Instant::now()),
            Command::Progress(reply) => {
                let is_leader = self.raft.raft.state == StateRole::Leader;
                let all = self.raft.raft.prs().iter();
                let matched = all.filter(|_| is_leader).map(|(id, pr)| (*id, pr.matched));
                let _ = reply.send(matched.collect());
            }
            Command::Transfer(to) => self.raft.transfer_leader(to),
            Command::Unreachable(id) => self.raft.report_unreachable(id),
            Command::SnapshotSent { to, ok } => {
                self.state.sending_snapshots = self.state.sending_snapshots.saturating_sub(1);
                self.state.last_snapshot_sent = Some(Instant::now());
                self.raft.report_snapshot(
                    to,
                    if ok {
                        SnapshotStatus::Finish
                    } else {
                        SnapshotStatus::Failure
                    },
                );
            }
            Command::Connected => self.advance_ticks(),
            Command::Applied(index) => {
                self.state.applied = self.state.applied.max(index);
                self.note_applied();
                self.campaign_alone();
            }
            Command::ConfChanged(changed) => self.conf_changed(changed),
            Command::Snapshot(meta) => self.snapshot(meta),
            Command::Stop => {}
        }
    }

    /// Reports the applied index to raft, capped at the committed and persisted indexes.
    pub(super) fn note_applied(&mut self) {
        let log = &self.raft.raft.raft_log;
        let applied = self.state.applied.min(log.committed).min(log.persisted);
        if applied > log.applied() {
            self.raft.advance_apply_to(applied);
        }
    }

    /// Advances the election clock once after startup, so that the first election does not wait for a
    /// full timeout (etcd's `--initial-election-tick-advance`).
    fn advance_ticks(&mut self) {
        if !std::mem::replace(&mut self.state.advanced, true) && self.raft.raft.leader_id == 0 {
            for _ in 0..self.head_start {
                self.raft.tick();
            }
        }
    }

    /// Campaigns immediately if this member is the only voter.
    fn campaign_alone(&mut self) {
        let raft = &self.raft.raft;
        let alone = raft.promotable() && raft.prs().is_singleton();
        if alone && raft.leader_id == 0 && raft.raft_log.applied() >= raft.raft_log.committed {
            self.state.advanced = true;
            if let Err(error) = self.raft.campaign() {
                crate::warning!("failed to campaign", "error": error.to_string());
            }
        }
    }
}
