//! Commands to the thread that runs raft.

use std::collections::BTreeMap;
use std::sync::mpsc::SyncSender;
use std::time::Instant;

use raft::eraftpb;
use raft::eraftpb::{ConfState, Entry};
use tokio::sync::oneshot;

use super::reads::Reply;
use super::wal::Mark;
use super::wire::Change;
use crate::Error;

/// A change of the configuration, applied by the machine.
pub(super) struct Changed {
    pub(super) index: u64,
    pub(super) raft: eraftpb::ConfChange,
    pub(super) change: Change,
    /// Not one of before the start.
    pub(super) fresh: bool,
    pub(super) reply: SyncSender<ConfState>,
}

/// Messages to the thread.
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
    ConfChanged(Changed),
    Snapshot(Mark),
    Stop,
}

/// An entry for raft, and who wants to know whether raft took it.
pub(super) struct Proposal {
    pub(super) entry: Entry,
    pub(super) until: Instant,
    pub(super) reply: oneshot::Sender<Result<(), Error>>,
}
