//! A replicated log built on TiKV's `raft` crate. Entries are stored on disk with checksums, sent to peers,
//! and applied to a [`Machine`] once they are committed.
//!
//! One thread runs raft and writes the WAL (`driver`), and another applies entries (`apply`). Peer traffic
//! runs on the tokio runtime (`transport`). The equivalents in etcd are server/etcdserver/raft.go,
//! server/storage/wal and api/rafthttp.

mod apply;
mod command;
mod driver;
mod lines;
mod memory;
mod node;
mod planted;
mod purge;
mod reads;
mod snapshots;
mod start;
mod transport;
mod wal;
mod wire;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tokio::sync::watch;

use crate::bugs::Bugs;
pub use node::Node;
pub(crate) use purge::Retention;
pub use transport::ask;

/// The maximum size of an append message, as in etcd (maxSizePerMsg, server/etcdserver/raft.go).
const MESSAGE_BYTES: u64 = 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: u64,
    pub urls: Vec<String>,
    pub learner: bool,
}

#[derive(Clone, Debug)]
pub struct PeerTls {
    pub cert: Vec<u8>,
    pub key: Vec<u8>,
    pub ca: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub id: u64,
    /// The cluster's ID. Messages from other clusters are rejected.
    pub cluster_id: u64,
    /// The directory in which `member/wal` and `member/snap` are created.
    pub data_dir: PathBuf,
    /// All members known at startup, including this one. A new cluster uses them as its initial
    /// configuration; a joining member gets its configuration from the leader.
    pub peers: Vec<Peer>,
    /// Whether the member joins an existing cluster (`--initial-cluster-state=existing`).
    pub join: bool,
    /// `--force-new-cluster`: whether to remove all other members at startup.
    pub force_new_cluster: bool,
    pub listen: Vec<std::net::SocketAddr>,
    /// Certificates, if the peer URLs use https.
    pub tls: Option<PeerTls>,
    pub heartbeat: Duration,
    pub election: Duration,
    /// `--snapshot-count`: applied entries between two raft snapshots.
    pub snapshot_count: u64,
    /// `--experimental-snapshot-catchup-entries`: the number of entries kept after a snapshot, so that slow followers
    /// can catch up.
    pub catchup_entries: u64,
    pub pre_vote: bool,
    pub bugs: Bugs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfChange {
    Add { peer: Peer, context: Vec<u8> },
    Promote { id: u64, context: Vec<u8> },
    Remove { id: u64, context: Vec<u8> },
    Update { peer: Peer, context: Vec<u8> },
}

/// A committed item for the state machine to apply.
#[derive(Debug)]
pub enum Committed {
    /// A normal entry. A new leader's first entry has empty data.
    Entry {
        index: u64,
        term: u64,
        data: Vec<u8>,
    },
    /// A configuration change, which the state machine may reject.
    ConfChange {
        index: u64,
        term: u64,
        change: ConfChange,
    },
    /// A database file from a peer, which contains all entries up to `index` and replaces the local database.
    Snapshot { index: u64, term: u64, db: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    Done,
    /// The configuration change was rejected and has no effect.
    Refused,
}

/// The state machine that applies the log, on a dedicated thread.
pub trait Machine: Send + 'static {
    /// The index of the last entry that the state machine's database contains at startup.
    fn consistent_index(&self) -> u64;
    /// Applies the next item. Entries up to the consistent index are replayed after a restart: the state
    /// machine must not apply them again or wake waiters, but it does see their configuration changes.
    fn apply(&mut self, committed: Committed) -> Applied;
    /// Makes all applied entries durable. Called before a raft snapshot is taken.
    fn commit(&mut self);
    /// Copies the database, as of the last applied index, to a file for a peer that is behind.
    fn copy_to(&mut self, path: &Path) -> std::io::Result<()>;
}

/// The path at which the peer port serves the member list as etcd does, and the kind of that request for an [`Answer`].
pub(crate) const MEMBERS_PAGE: &str = "/members";

/// Handles peer requests other than raft messages, such as a joining member's request for the member
/// list, or a lease renewal forwarded to the leader.
pub trait Answer: Send + Sync + 'static {
    fn answer(
        &self,
        kind: String,
        body: Vec<u8>,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<u8>, tonic::Status>> + Send + '_>>;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub leader: u64,
    pub term: u64,
    /// The last index of the log that is known to be committed.
    pub committed: u64,
    pub applied: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub id: u64,
    pub cluster_id: u64,
}

/// Reads the member's identity from the first WAL record. Returns `None` if there is no WAL.
/// Fails if the WAL cannot be read.
pub fn identity(data_dir: &Path) -> anyhow::Result<Option<Identity>> {
    Ok(wal::read(&wal_dir(data_dir))?.map(|found| found.identity))
}

fn wal_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("wal")
}

struct ReplicationState {
    status: watch::Sender<Status>,
    /// The total size in bytes of the entries that are committed but not yet applied.
    backlog: AtomicU64,
    stop: AtomicBool,
}
