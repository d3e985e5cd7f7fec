//! Applies committed entries on a separate thread, so that WAL writes and applies overlap.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use anyhow::Context as _;
use protobuf::Message as _;
use raft::eraftpb::{self, Entry, EntryType};

use super::command::{AppliedConfChange, Command};
use super::snapshots::Snapshots;
use super::transport::Links;
use super::wal::SnapshotMeta;
use super::wire::Change;
use super::{Applied, Committed, Machine, ReplicationState};

/// The number of entries applied between two status updates.
const STATUS_INTERVAL: usize = 256;

pub(super) enum Task {
    Entries(Vec<Entry>),
    Snapshot {
        meta: SnapshotMeta,
        db: PathBuf,
    },
    /// Copy the database and send it to a peer with this snapshot message.
    CopyFor(Box<eraftpb::Message>),
    Stop,
}

pub(super) struct Applier {
    pub(super) machine: Box<dyn Machine>,
    pub(super) commands: SyncSender<Command>,
    pub(super) links: Links,
    pub(super) snapshots: Snapshots,
    pub(super) shared: Arc<ReplicationState>,
    pub(super) snapshot_count: u64,
    pub(super) at: SnapshotMeta,
    pub(super) snapshot: u64,
    /// The state machine's consistent index at startup.
    pub(super) consistent: u64,
}

impl Applier {
    /// Applies tasks until it is stopped or the raft thread exits.
    pub(super) fn run(mut self, tasks: &Receiver<Task>) -> anyhow::Result<()> {
        while let Ok(task) = tasks.recv() {
            if self.shared.stop.load(Ordering::Relaxed) {
                return Ok(());
            }
            match task {
                Task::Entries(entries) => {
                    let bytes = size(&entries);
                    for step in entries.chunks(STATUS_INTERVAL) {
                        for entry in step {
                            if !self.entry(entry)? {
                                return Ok(());
                            }
                        }
                        self.publish_applied();
                    }
                    self.shared.backlog.fetch_sub(bytes, Ordering::Relaxed);
                    if !self.send(Command::Applied(self.at.index)) || !self.maybe_snapshot() {
                        return Ok(());
                    }
                }
                Task::Snapshot { meta, db } => self.apply_snapshot(meta, db)?,
                Task::CopyFor(message) => self.send_snapshot(*message),
                Task::Stop => return Ok(()),
            }
        }
        Ok(())
    }

    fn publish_applied(&self) {
        let applied = self.at.index;
        self.shared
            .status
            .send_modify(|status| status.applied = applied);
    }

    /// Sends a command to the raft thread. Returns false if the raft thread has exited.
    fn send(&self, command: Command) -> bool {
        self.commands.send(command).is_ok()
    }

    fn entry(&mut self, entry: &Entry) -> anyhow::Result<bool> {
        if entry.index <= self.at.index {
            return Ok(true);
        }
        let (index, term) = (entry.index, entry.term);
        (self.at.index, self.at.term) = (index, term);
        match entry.get_entry_type() {
            EntryType::EntryNormal if entry.context.is_empty() => {
                self.machine.apply(Committed::Entry {
                    index,
                    term,
                    data: entry.data.to_vec(),
                });
            }
            EntryType::EntryNormal => {
                let change = decode(&entry.context).with_context(|| format!("entry {index}"))?;
                let applied = self.change(index, term, &change);
                let raft = eraftpb::ConfChange::default();
                return Ok(self.report_conf_change(raft, change, applied));
            }
            EntryType::EntryConfChange => {
                let raft = eraftpb::ConfChange::parse_from_bytes(&entry.data)
                    .with_context(|| format!("entry {index}"))?;
                let change = decode(&raft.context).with_context(|| format!("entry {index}"))?;
                let applied = self.change(index, term, &change);
                return Ok(self.report_conf_change(raft, change, applied));
            }
            EntryType::EntryConfChangeV2 => {
                anyhow::bail!(
                    "entry {index} is a joint configuration change, which is not supported"
                )
            }
        }
        Ok(true)
    }

    fn change(&mut self, index: u64, term: u64, change: &Change) -> Applied {
        match change.clone().into_conf_change() {
            Some(change) => self.machine.apply(Committed::ConfChange {
                index,
                term,
                change,
            }),
            None => {
                let data = Vec::new();
                self.machine.apply(Committed::Entry { index, term, data });
                Applied::Done
            }
        }
    }

    /// Reports a configuration change to raft, and waits until raft has applied it.
    fn report_conf_change(
        &mut self,
        mut raft: eraftpb::ConfChange,
        change: Change,
        applied: Applied,
    ) -> bool {
        let rejected = applied == Applied::Refused;
        if rejected {
            // Raft treats a change with node ID 0 as a no-op.
            raft.node_id = 0;
            crate::warning!("rejected a configuration change",
                "index": self.at.index, "member-id": format!("{:x}", change.id));
        }
        let (reply, conf_state) = sync_channel(1);
        let sent = self.send(Command::ConfChanged(AppliedConfChange {
            index: self.at.index,
            raft,
            change: if rejected { Change::default() } else { change },
            fresh: !rejected && self.at.index > self.consistent,
            reply,
        }));
        let Some(conf) = sent.then(|| conf_state.recv().ok()).flatten() else {
            return false;
        };
        self.at.conf = conf;
        true
    }

    fn maybe_snapshot(&mut self) -> bool {
        if self.at.index - self.snapshot <= self.snapshot_count {
            return true;
        }
        crate::info!("triggering snapshot",
            "local-member-applied-index": self.at.index,
            "local-member-snapshot-index": self.snapshot,
            "local-member-snapshot-count": self.snapshot_count);
        self.machine.commit();
        self.snapshot = self.at.index;
        self.send(Command::Snapshot(self.at.clone()))
    }

    fn apply_snapshot(&mut self, meta: SnapshotMeta, db: PathBuf) -> anyhow::Result<()> {
        let (index, term) = (meta.index, meta.term);
        crate::info!("applying snapshot",
            "current-applied-index": self.at.index, "incoming-leader-snapshot-index": index);
        self.machine.apply(Committed::Snapshot { index, term, db });
        crate::info!("applied snapshot",
            "current-applied-index": self.at.index, "incoming-leader-snapshot-index": index);
        self.snapshots.release(index)?;
        self.at = meta;
        self.snapshot = index;
        self.publish_applied();
        self.send(Command::Applied(index));
        Ok(())
    }

    /// Sends a snapshot at the current applied index, regardless of the index that raft chose.
    fn send_snapshot(&mut self, mut message: eraftpb::Message) {
        let to = message.to;
        let path = self.snapshots.temporary(&format!("to-{to:x}"));
        if let Err(error) = self.machine.copy_to(&path) {
            crate::warning!("failed to copy the database for a peer",
                "remote-peer-id": format!("{to:x}"), "error": error.to_string());
            self.send(Command::SnapshotSent { to, ok: false });
            return;
        }
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.index = self.at.index;
        metadata.term = self.at.term;
        metadata.set_conf_state(self.at.conf.clone());
        self.links.send_snapshot(message, path);
    }
}

fn decode(bytes: &[u8]) -> anyhow::Result<Change> {
    use prost::Message as _;
    Ok(Change::decode(bytes)?)
}

pub(super) fn size(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.data.len() as u64).sum()
}
