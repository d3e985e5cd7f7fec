//! Commands to the thread that runs raft.

use std::collections::BTreeMap;
use std::sync::mpsc::SyncSender;
use std::time::Instant;

use raft::eraftpb;
use raft::eraftpb::{ConfState, Entry};
use tokio::sync::oneshot;

use super::reads::Reply;
use super::wal::SnapshotMeta;
use super::wire::Change;
use crate::Error;

pub(super) struct AppliedConfChange {
    pub(super) index: u64,
    pub(super) raft: eraftpb::ConfChange,
    pub(super) change: Change,
    /// Whether the configuration change took effect now: false if it was rejected, or is being replayed after a
    /// restart.
    pub(super) fresh: bool,
    pub(super) reply: SyncSender<ConfState>,
}

pub(super) enum Command {
    Propose(Proposal),
    Message(Box<eraftpb::Message>),
    ReadIndex(Reply),
    Progress(oneshot::Sender<BTreeMap<u64, u64>>),
    Transfer(u64),
    Unreachable(u64),
    SnapshotSent { to: u64, ok: bool },
    Connected,
    Applied(u64),
    ConfChanged(AppliedConfChange),
    Snapshot(SnapshotMeta),
    Stop,
}

pub(super) struct Proposal {
    pub(super) entry: Entry,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<(), Error>>,
}
