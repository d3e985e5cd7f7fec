//! Passes messages, proposals, reads, configuration changes and snapshots to raft.

use std::sync::atomic::Ordering;
use std::time::Instant;

use fail::fail_point;
use raft::StateRole;
use raft::eraftpb::{self, MessageType};

use super::super::wal::SnapshotMeta;
use super::super::wire::Kind;
use super::super::{MESSAGE_BYTES, planted};
use super::{BACKLOG_BYTES, Driver, MAX_EARLY_READS, MAX_QUEUED_PROPOSALS, RELEASE_AFTER_SNAPSHOT};
use crate::Error;
use crate::bugs::Bug;
use crate::replication::command::AppliedConfChange;

impl Driver {
    pub(super) fn message(&mut self, message: eraftpb::Message) {
        use MessageType as M;
        if self.state.removed {
            return;
        }
        let is_leader = self.raft.raft.state == StateRole::Leader;
        let kind = message.get_msg_type();
        match kind {
            M::MsgAppend if self.shared.backlog.load(Ordering::Relaxed) > BACKLOG_BYTES => return,
            // Raft would drop it.
            M::MsgReadIndex if is_leader && !self.raft.raft.commit_to_current_term() => {
                if self.state.early_reads.len() < MAX_EARLY_READS {
                    self.state.early_reads.push(message);
                }
                return;
            }
            // A follower would forward it again, which raft treats as an error.
            M::MsgTransferLeader if !is_leader => return,
            _ => {}
        }
        let from = message.from;
        let snapshot =
            (kind == M::MsgSnapshot).then(|| message.get_snapshot().get_metadata().index);
        match self.raft.step(message) {
            Ok(()) | Err(raft::Error::ProposalDropped | raft::Error::StepPeerNotFound) => {}
            Err(error) => crate::warning!("failed to process Raft message",
                "from": format!("{from:x}"), "error": error.to_string()),
        }
        if let Some(index) = snapshot
            && self
                .raft
                .snap()
                .is_none_or(|pending| pending.get_metadata().index != index)
            // Raft counts a snapshot as applied while the apply thread still needs its file.
            && index <= self.shared.status.borrow().applied
            && let Err(error) = self.snapshots.release(index)
        {
            crate::warning!("failed to remove an unneeded snapshot", "error": error.to_string());
        }
        if kind == M::MsgAppendResponse && self.bugs.has(Bug::LearnerVotes) {
            planted::count_learner(&mut self.raft.raft, from);
        }
    }

    /// Passes the queued proposals to raft in batches, if there is a leader.
    pub(super) fn propose(&mut self, now: Instant) {
        let queued = &mut self.state.queued;
        if self.state.removed {
            for proposal in queued.drain(..) {
                let _ = proposal.reply.send(Err(Error::Stopped));
            }
        }
        queued.retain(|proposal| !proposal.reply.is_closed() && proposal.deadline > now);
        while !self.state.queued.is_empty()
            && self.raft.raft.leader_id != 0
            && self.raft.raft.lead_transferee.is_none()
        {
            let mut message = eraftpb::Message::default();
            message.set_msg_type(MessageType::MsgPropose);
            message.from = self.id;
            let (mut replies, mut bytes) = (Vec::new(), 0);
            while bytes < MESSAGE_BYTES
                && let Some(proposal) = self.state.queued.pop_front()
            {
                bytes += proposal.entry.data.len() as u64;
                message.mut_entries().push(proposal.entry);
                replies.push(proposal.reply);
            }
            let taken = match self.raft.raft.step(message) {
                Ok(()) => Ok(()),
                Err(error) => {
                    crate::warning!("failed to propose", "error": error.to_string());
                    Err(Error::NoLeader)
                }
            };
            for reply in replies {
                let _ = reply.send(taken);
            }
        }
        while self.state.queued.len() > MAX_QUEUED_PROPOSALS {
            if let Some(proposal) = self.state.queued.pop_front() {
                let _ = proposal.reply.send(Err(Error::TooManyRequests));
            }
        }
    }

    /// Whether a read index can be requested now. That needs a leader; if this member is the leader, it must have
    /// committed an entry in its current term.
    pub(super) fn can_read(&self) -> bool {
        let raft = &self.raft.raft;
        let early = raft.state == StateRole::Leader && !raft.commit_to_current_term();
        raft.leader_id != 0 && !early && !self.state.removed
    }

    pub(super) fn read(&mut self, now: Instant) {
        if !self.can_read() {
            return;
        }
        for message in std::mem::take(&mut self.state.early_reads) {
            self.message(message);
        }
        if let Some(context) = self.reads.next_request(now) {
            self.raft.read_index(context);
        }
    }

    pub(super) fn conf_changed(&mut self, changed: AppliedConfChange) {
        let AppliedConfChange {
            index,
            raft,
            change,
            fresh,
            reply,
        } = changed;
        // If a newer snapshot has arrived in the meantime, its configuration takes precedence.
        let mut conf = self.raft.raft.prs().conf().to_conf_state();
        if index > self.raft.store().meta().index {
            match self.raft.apply_conf_change(&raft) {
                Ok(changed) => conf = changed,
                Err(error) => crate::warning!("raft rejected a configuration change",
                    "error": error.to_string()),
            }
        }
        match change.kind() {
            Kind::First | Kind::Add if change.id != 0 => self.links.add(change.peer(), fresh),
            Kind::Update if fresh => self.links.add(change.peer(), true),
            Kind::Remove if change.id == self.id && fresh => {
                crate::info!("removed from the cluster", "local-member-id": format!("{:x}", self.id));
                // Tell the peers that the removal is committed, before going silent.
                self.raft.ping();
                let messages = std::mem::take(&mut self.raft.raft.msgs);
                for message in messages {
                    self.links.send(message);
                }
                // Raft assumes that a leader is a member of its own configuration.
                let term = self.raft.raft.term;
                self.raft.raft.become_follower(term, raft::INVALID_ID);
                self.state.removed = true;
            }
            Kind::Remove => self.links.remove(change.id),
            _ => {}
        }
        // The caller may be stopping.
        let _ = reply.send(conf);
    }

    /// Records a local snapshot, which the state machine has made durable, and compacts the log.
    pub(super) fn snapshot(&mut self, meta: SnapshotMeta) {
        let index = meta.index;
        if index <= self.raft.store().meta().index {
            return;
        }
        fail_point!("raftBeforeWALSaveSnaphot");
        let saved = self
            .snapshots
            .save(&meta)
            .map_err(anyhow::Error::from)
            .and_then(|()| self.write(&[], Some(&meta)));
        if let Err(error) = saved {
            crate::fatal!("failed to save snapshot", "error": format!("{error:#}"));
        }
        crate::info!("saved snapshot", "snapshot-index": index);
        let sent = self.state.last_snapshot_sent;
        let busy = self.state.sending_snapshots > 0
            || sent.is_some_and(|at| at.elapsed() < RELEASE_AFTER_SNAPSHOT);
        // Compact at least the first entry, so that a joining member gets a snapshot (etcd:
        // `compacti := uint64(1)`, server/etcdserver/server.go).
        let behind = index.saturating_sub(self.catchup_entries).max(1);
        let upto = if busy { 0 } else { behind };
        self.raft.mut_store().compact(meta, upto);
        if upto > 0 {
            crate::info!("compacted Raft logs", "compact-index": upto);
        }
    }
}
