//! Handles raft's `Ready`: writes the WAL, sends messages and passes entries to the apply thread.

use std::sync::atomic::Ordering;
use std::time::Instant;

use fail::fail_point;
use raft::StateRole;
use raft::eraftpb::{self, Entry, MessageType};

use super::super::apply::{self, Task};
use super::super::planted;
use super::super::wal::{Batch, SnapshotMeta};
use super::Driver;
use crate::bugs::Bug;

impl Driver {
    pub(super) fn ready(&mut self) -> anyhow::Result<()> {
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            let is_leader = self.raft.raft.state == StateRole::Leader;
            self.publish_status();
            if let Some(state) = ready.hs() {
                self.raft.mut_store().set_hard_state(state.clone());
                self.state.unwritten_commit = true;
            }
            let now = Instant::now();
            for state in ready.take_read_states() {
                self.reads.complete(&state.request_ctx, state.index, now);
            }
            self.queue_for_apply(ready.take_committed_entries())?;
            if is_leader {
                fail_point!("raftBeforeLeaderSend");
            }
            // The leader sends without waiting for its own disk.
            self.send(ready.take_messages())?;
            let entries = ready.take_entries();
            let alone = is_leader && self.raft.raft.prs().is_singleton();
            // Planted #14370: a single voter applies and acknowledges entries before they are in its WAL.
            // The correct code waits until raft commits them, which is after they are written.
            if self.bugs.has(Bug::ReplyBeforeLog) && alone {
                let applied_early = planted::before_conf_change(&entries);
                self.queue_for_apply(applied_early.to_vec())?;
                self.state.applied_early = applied_early
                    .last()
                    .map_or(self.state.applied_early, |e| e.index);
            }
            let snapshot = (!ready.snapshot().is_empty()).then(|| meta(ready.snapshot()));
            if ready.must_sync() {
                self.save(&entries, snapshot.as_ref())?;
            }
            if let Some(meta) = snapshot {
                self.install_snapshot(meta)?;
            }
            self.raft.mut_store().append(&entries);
            if !is_leader {
                fail_point!("raftBeforeFollowerSend");
            }
            self.send(ready.take_persisted_messages())?;

            let mut light = self.raft.advance_append(ready);
            if let Some(commit) = light.commit_index() {
                self.raft.mut_store().set_commit(commit);
                self.state.unwritten_commit = true;
            }
            // As in etcd, Status reports an entry as committed before it has any effect.
            self.publish_status();
            self.send(light.take_messages())?;
            self.queue_for_apply(light.take_committed_entries())?;
            self.note_applied();
            for id in std::mem::take(&mut self.state.unreachable) {
                self.raft.report_unreachable(id);
            }
            self.publish_status();
        }
        Ok(())
    }

    pub(super) fn save(
        &mut self,
        entries: &[Entry],
        snapshot: Option<&SnapshotMeta>,
    ) -> anyhow::Result<()> {
        if let Some(meta) = snapshot {
            fail_point!("raftBeforeSaveSnap");
            self.snapshots.save(meta)?;
            fail_point!("raftAfterSaveSnap");
        }
        fail_point!("raftBeforeSave");
        self.write(entries, snapshot)?;
        fail_point!("raftAfterSave");
        Ok(())
    }

    pub(super) fn write(
        &mut self,
        entries: &[Entry],
        meta: Option<&SnapshotMeta>,
    ) -> anyhow::Result<()> {
        self.wal.append(&Batch {
            entries,
            hard_state: Some(self.raft.store().hard_state()),
            meta,
        })?;
        self.state.unwritten_commit = false;
        Ok(())
    }

    /// Installs a peer's snapshot once it is in the WAL: raft resumes from it, and the apply thread loads it.
    pub(super) fn install_snapshot(&mut self, meta: SnapshotMeta) -> anyhow::Result<()> {
        fail_point!("raftBeforeApplySnap");
        self.raft.mut_store().restore(meta.clone());
        fail_point!("raftAfterApplySnap");
        fail_point!("raftAfterWALRelease");
        let db = self.snapshots.database(meta.index);
        // Raft treats the snapshot as applied, so the next committed entries follow it.
        self.state.applied = self.state.applied.max(meta.index);
        Ok(self.tasks.send(Task::Snapshot { meta, db })?)
    }

    pub(super) fn queue_for_apply(&mut self, mut entries: Vec<Entry>) -> anyhow::Result<()> {
        let applied_early = self.state.applied_early;
        entries.retain(|entry| entry.index > applied_early);
        if !entries.is_empty() {
            let bytes = apply::size(&entries);
            self.shared.backlog.fetch_add(bytes, Ordering::Relaxed);
            self.tasks.send(Task::Entries(entries))?;
        }
        Ok(())
    }

    pub(super) fn send(&mut self, messages: Vec<eraftpb::Message>) -> anyhow::Result<()> {
        for message in messages {
            let to = message.to;
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.state.sending_snapshots += 1;
                self.tasks.send(Task::CopyFor(Box::new(message)))?;
            } else if !self.links.send(message) {
                self.state.unreachable.push(to);
            }
        }
        Ok(())
    }

    /// Publishes raft's status and handles leader changes.
    pub(super) fn publish_status(&mut self) {
        let raft = &self.raft.raft;
        let (id, leader, term) = (self.id, raft.leader_id, raft.term);
        let committed = raft.raft_log.committed;
        self.shared.status.send_if_modified(|current| {
            let before = *current;
            (current.leader, current.term, current.committed) = (leader, term, committed);
            *current != before
        });
        let before = std::mem::replace(&mut self.state.leader, leader);
        if before == leader {
            return;
        }
        let line = match (before, leader) {
            (0, _) => format!("elected leader {leader:x}"),
            (_, 0) => format!("lost leader {before:x}"),
            _ => format!("changed leader from {before:x} to {leader:x}"),
        };
        crate::info!(&format!("raft.node: {id:x} {line} at term {term}"));
        if leader != 0 {
            self.reads.leader_changed();
        }
        if leader != id {
            self.state.early_reads.clear();
        }
    }
}

fn meta(snapshot: &eraftpb::Snapshot) -> SnapshotMeta {
    let metadata = snapshot.get_metadata();
    SnapshotMeta {
        index: metadata.index,
        term: metadata.term,
        conf: metadata.get_conf_state().clone(),
    }
}
