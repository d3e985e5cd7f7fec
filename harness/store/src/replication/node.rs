//! The server's handle to its raft node.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use raft::eraftpb::Entry;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::command::{Command, Proposal};
use super::transport::Links;
use super::wire::Change;
use super::{Answer, ConfChange, Peer, ReplicationState, Status};
use crate::Error;

/// The maximum number of committed but unapplied entries, as in etcd (maxGapBetweenApplyAndCommitIndex,
/// server/etcdserver/v3_server.go).
const MAX_GAP: u64 = 5000;
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    /// The request timeout: 5 s plus two election timeouts, as in etcd (ReqTimeout, server/config/config.go).
    pub(super) request: Duration,
    transfer: Duration,
}

impl Timeouts {
    pub(super) fn new(heartbeat: Duration, election: Duration) -> Self {
        Self {
            request: Duration::from_secs(5) + 2 * election,
            transfer: election + heartbeat,
        }
    }
}

pub(super) struct NodeParts {
    pub(super) id: u64,
    pub(super) timeouts: Timeouts,
    pub(super) commands: SyncSender<Command>,
    pub(super) shared: Arc<ReplicationState>,
    pub(super) links: Links,
    pub(super) answer: Arc<dyn Answer>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) threads: Vec<thread::JoinHandle<()>>,
    pub(super) serving: Vec<JoinHandle<()>>,
}

/// A raft node. Clones share it, and it shuts down when the last clone is dropped. Use [`Node::stop`]
/// to wait for the shutdown.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    id: u64,
    timeouts: Timeouts,
    commands: SyncSender<Command>,
    shared: Arc<ReplicationState>,
    links: Links,
    answer: Arc<dyn Answer>,
    stop: watch::Sender<bool>,
    running: Mutex<Running>,
}

#[derive(Default)]
struct Running {
    threads: Vec<thread::JoinHandle<()>>,
    serving: Vec<JoinHandle<()>>,
}

impl Inner {
    fn end(&self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        // If the queue is full, the thread is awake anyway.
        let _ = self.commands.try_send(Command::Stop);
        self.stop.send_replace(true);
        self.links.close();
    }

    fn command(&self, command: Command) -> Result<(), Error> {
        self.commands
            .try_send(command)
            .map_err(|error| match error {
                TrySendError::Full(_) => Error::TooManyRequests,
                TrySendError::Disconnected(_) => Error::Stopped,
            })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end();
    }
}

impl Node {
    pub(super) fn new(parts: NodeParts) -> Self {
        let running = Running {
            threads: parts.threads,
            serving: parts.serving,
        };
        Self(Arc::new(Inner {
            id: parts.id,
            timeouts: parts.timeouts,
            commands: parts.commands,
            shared: parts.shared,
            links: parts.links,
            answer: parts.answer,
            stop: parts.stop,
            running: Mutex::new(running),
        }))
    }

    /// Proposes data to raft. Success does not mean that the entry will be committed.
    /// Waits while there is no leader; dropping the future during that wait withdraws the proposal.
    /// Fails with `TooManyRequests` if the queue is full, `Timeout` if no leader appears, `NoLeader` if raft
    /// drops the proposal, or `Stopped`.
    pub async fn propose(&self, data: Vec<u8>) -> Result<(), Error> {
        let entry = Entry {
            data: data.into(),
            ..Entry::default()
        };
        self.submit(entry).await
    }

    /// Proposes a configuration change. As in etcd, it is silently dropped if another is still unapplied.
    pub async fn propose_conf_change(&self, change: ConfChange) -> Result<(), Error> {
        self.submit(Change::new(change).entry()).await
    }

    async fn submit(&self, entry: Entry) -> Result<(), Error> {
        let status = self.status();
        if status.committed > status.applied + MAX_GAP {
            return Err(Error::TooManyRequests);
        }
        let (reply, taken) = oneshot::channel();
        let deadline = Instant::now() + self.0.timeouts.request;
        self.0.command(Command::Propose(Proposal {
            entry,
            deadline,
            reply,
        }))?;
        match tokio::time::timeout_at(deadline.into(), taken).await {
            Ok(Ok(taken)) => taken,
            Ok(Err(_)) if self.0.shared.stop.load(Ordering::Relaxed) => Err(Error::Stopped),
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }

    /// Returns a read index that the leader confirmed with a quorum after this call began. A read is
    /// linearizable once that index is applied locally.
    /// Fails with `LeaderChanged`, `Timeout`, `TooManyRequests` or `Stopped`.
    pub async fn read_index(&self) -> Result<u64, Error> {
        let (reply, index) = oneshot::channel();
        self.0.command(Command::ReadIndex(reply))?;
        index.await.unwrap_or(Err(Error::Stopped))
    }

    pub fn status(&self) -> Status {
        *self.0.shared.status.borrow()
    }

    /// Subscribes to [`Status`] changes. `leader` and `term` change together.
    pub fn changes(&self) -> watch::Receiver<Status> {
        self.0.shared.status.subscribe()
    }

    pub async fn wait_applied(&self, index: u64) {
        let mut changes = self.changes();
        // The sender lives as long as the node.
        let _ = changes.wait_for(|status| status.applied >= index).await;
    }

    /// Returns each member's match index on the leader, and an empty map on other members.
    pub async fn progress(&self) -> BTreeMap<u64, u64> {
        let (reply, progress) = oneshot::channel();
        if self.0.command(Command::Progress(reply)).is_err() {
            return BTreeMap::new();
        }
        progress.await.unwrap_or_default()
    }

    /// The time at which the current stream to a peer was opened; `None` while disconnected.
    pub fn active_since(&self, id: u64) -> Option<Instant> {
        self.0.links.active_since(id)
    }

    /// Replaces the set of peers after a snapshot. Connections to peers that are not listed are closed.
    pub(crate) fn update_peers(&self, peers: Vec<Peer>) {
        self.0.links.replace(peers);
    }

    /// Transfers leadership to member `to`, and waits until it is the leader.
    /// Fails with `Timeout` after an election timeout, which is when raft gives up.
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), Error> {
        let mut changes = self.changes();
        if self.status().leader == to {
            return Ok(());
        }
        self.0.command(Command::Transfer(to))?;
        let done = changes.wait_for(|status| status.leader == to);
        match tokio::time::timeout(self.0.timeouts.transfer, done).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Sends a non-raft request to a member. Fails with the member's error, or on timeout.
    pub async fn ask(&self, id: u64, kind: &str, body: Vec<u8>) -> Result<Vec<u8>, tonic::Status> {
        if id == self.0.id {
            return self.0.answer.answer(kind.to_owned(), body).await;
        }
        self.0.links.ask(id, kind, body).await
    }

    /// Shuts the node down and waits for its threads and listeners.
    pub async fn stop(&self) {
        self.0.end();
        let running = {
            let mut running = self
                .0
                .running
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *running)
        };
        let joined = tokio::task::spawn_blocking(move || {
            for thread in running.threads {
                // A failing thread exits the process, so there is no error to handle.
                let _ = thread.join();
            }
        });
        let _ = joined.await;
        for mut serving in running.serving {
            if tokio::time::timeout(STOP_TIMEOUT, &mut serving)
                .await
                .is_err()
            {
                serving.abort();
            }
        }
    }
}
