//! Starts a raft node from its on-disk state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{channel, sync_channel};
use std::thread;

use anyhow::{Context as _, ensure};
use protobuf::Message as _;
use raft::eraftpb::{self, ConfChangeType, Entry, EntryType, HardState};
use raft::{Config, RawNode, ReadOnlyOption};
use tokio::sync::watch;

use super::apply::Applier;
use super::driver::{Driver, State};
use super::memory::MemoryStorage;
use super::node::{Node, NodeParts, Timeouts};
use super::reads::Reads;
use super::snapshots::Snapshots;
use super::transport::{Links, Service, listen};
use super::wal::{self, Batch, SnapshotMeta, Wal};
use super::wire::Change;
use super::{
    Answer, Committed, ConfChange, Identity, MESSAGE_BYTES, Machine, Options, ReplicationState,
    Status, lines, wal_dir,
};
use crate::bugs::Bug;

const QUEUE: usize = 8192;
/// The maximum number of in-flight appends per peer, as in etcd (maxInflightMsgs, server/etcdserver/raft.go).
const IN_FLIGHT: usize = 512;

impl Node {
    /// Reads the WAL, then starts the peer listeners and the raft and apply threads.
    /// Fails if the WAL is corrupt or belongs to another member, or if an address is in use.
    pub async fn start(
        options: Options,
        mut machine: Box<dyn Machine>,
        answer: Arc<dyn Answer>,
    ) -> anyhow::Result<Node> {
        std::fs::create_dir_all(&options.data_dir)?;
        let snapshots = Snapshots::open(options.data_dir.join("member").join("snap"))?;
        wal::sync_dir(&options.data_dir)?;
        let (wal, memory) = open(&options, &snapshots)?;
        let meta = memory.meta().clone();
        apply_snapshot(&meta, machine.as_mut(), &snapshots)?;
        let consistent = machine.consistent_index();
        snapshots.release(consistent)?;

        let config = config(&options, meta.index);
        // As in etcd (adjustTicks, server/etcdserver/server.go): if a leader may already exist, leave time
        // for its heartbeat to arrive first.
        let fresh = memory.hard_state().term <= 1 && !options.join;
        let head_start = config.election_tick - if fresh { 1 } else { 2 };
        let raft = RawNode::new(&config, memory, &lines::logger(options.id))?;
        let hard_state = raft.raft.hard_state();
        let shared = Arc::new(ReplicationState {
            status: watch::Sender::new(Status {
                leader: 0,
                term: hard_state.term,
                committed: hard_state.commit,
                applied: meta.index,
            }),
            backlog: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        });
        let (commands, command) = sync_channel(QUEUE);
        let (tasks, task) = channel();
        let links = Links::new(
            options.id,
            options.cluster_id,
            options.tls.clone(),
            commands.clone(),
        );
        let stop = watch::Sender::new(false);
        let service = Service {
            links: links.clone(),
            answer: answer.clone(),
            snapshots: snapshots.clone(),
            stop: stop.subscribe(),
        };
        let mut serving = Vec::new();
        for address in &options.listen {
            let listening = listen(&service, *address, options.tls.as_ref()).await;
            serving.push(listening.with_context(|| format!("listening on {address}"))?);
        }
        let mut peers = options.peers;
        // This member comes first, because every link announces its URLs.
        peers.sort_by_key(|peer| peer.id != options.id);
        for peer in peers {
            links.add(peer, true);
        }
        let timeouts = Timeouts::new(options.heartbeat, options.election);
        let driver = Driver {
            id: options.id,
            raft,
            wal,
            snapshots: snapshots.clone(),
            links: links.clone(),
            shared: shared.clone(),
            commands: command,
            tasks,
            reads: Reads::new(
                options.id,
                timeouts.request,
                options.bugs.has(Bug::StaleReadIndex),
            ),
            heartbeat: options.heartbeat,
            head_start,
            catchup_entries: options.catchup_entries,
            bugs: options.bugs,
            state: State::default(),
        };
        let applier = Applier {
            machine,
            commands: commands.clone(),
            links: links.clone(),
            snapshots,
            shared: shared.clone(),
            snapshot_count: options.snapshot_count,
            snapshot: meta.index,
            at: meta,
            consistent,
        };
        let threads = vec![
            spawn("raft", move || driver.run())?,
            spawn("apply", move || applier.run(&task))?,
        ];
        Ok(Node::new(NodeParts {
            id: options.id,
            timeouts,
            commands,
            shared,
            links,
            answer,
            stop,
            threads,
            serving,
        }))
    }
}

fn open(options: &Options, snapshots: &Snapshots) -> anyhow::Result<(Wal, MemoryStorage)> {
    let dir = wal_dir(&options.data_dir);
    let identity = Identity {
        id: options.id,
        cluster_id: options.cluster_id,
    };
    let Some(mut found) = wal::read(&dir)? else {
        let mut first = options.peers.clone();
        first.sort_by_key(|peer| peer.id);
        if options.join {
            first.clear();
        }
        let mut entries: Vec<_> = first.iter().map(|p| Change::first(p).entry()).collect();
        for (index, entry) in (1..).zip(&mut entries) {
            (entry.index, entry.term) = (index, 1);
        }
        let mut state = HardState::default();
        if !entries.is_empty() {
            (state.term, state.commit) = (1, entries.len() as u64);
        }
        fail::fail_point!("beforeCreateWAL");
        let wal = Wal::create(&dir, identity, &entries, &state)?;
        return Ok((
            wal,
            MemoryStorage::new(state, SnapshotMeta::default(), entries),
        ));
    };
    ensure!(
        found.identity == identity,
        "the WAL belongs to member {:x} of cluster {:x}",
        found.identity.id,
        found.identity.cluster_id
    );
    let mut wal = Wal::open(&dir, &found)?;
    let meta = found.snapshots.pop().unwrap_or_default();
    if meta.index > 0 && !snapshots.holds(&meta) {
        crate::warning!("the snapshot file is missing or corrupt; using the metadata in the WAL",
            "snapshot-index": meta.index);
    }
    let mut state = found.hard_state;
    state.commit = state.commit.max(meta.index);
    if options.force_new_cluster {
        let removals = removals(options.id, &meta, &found.entries)?;
        found.entries.extend_from_slice(&removals);
        // Commit the whole log, since its last entries may have been acknowledged.
        state.commit = found.entries.last().map_or(meta.index, |last| last.index);
        wal.append(&Batch {
            entries: &removals,
            hard_state: Some(&state),
            meta: None,
        })?;
    }
    crate::info!("restarting local member",
        "cluster-id": format!("{:x}", options.cluster_id),
        "local-member-id": format!("{:x}", options.id),
        "commit-index": state.commit);
    Ok((wal, MemoryStorage::new(state, meta, found.entries)))
}

/// Builds the entries that, appended to the log, remove every other member.
fn removals(id: u64, meta: &SnapshotMeta, log: &[Entry]) -> anyhow::Result<Vec<Entry>> {
    let snapshot = meta.conf.voters.iter().chain(&meta.conf.learners);
    let mut others: BTreeSet<u64> = snapshot.copied().collect();
    for entry in log {
        if entry.get_entry_type() == EntryType::EntryConfChange {
            let change = eraftpb::ConfChange::parse_from_bytes(&entry.data)?;
            match change.get_change_type() {
                ConfChangeType::RemoveNode => others.remove(&change.node_id),
                _ => others.insert(change.node_id),
            };
        }
    }
    others.remove(&id);
    let last = log.last();
    let (last, term) = last.map_or((meta.index, meta.term), |last| (last.index, last.term));
    let removals = others.into_iter().zip(last + 1..).map(|(id, index)| {
        let context = Vec::new();
        let entry = Change::new(ConfChange::Remove { id, context }).entry();
        Entry {
            index,
            term,
            ..entry
        }
    });
    Ok(removals.collect())
}

/// Applies a peer's snapshot that was received before a crash but not yet applied to the database
/// (etcd: recoverSnapshotBackend, server/storage/backend.go).
fn apply_snapshot(
    meta: &SnapshotMeta,
    machine: &mut dyn Machine,
    snapshots: &Snapshots,
) -> anyhow::Result<()> {
    if meta.index <= machine.consistent_index() {
        return Ok(());
    }
    let db = snapshots.database(meta.index);
    ensure!(
        db.exists(),
        "the database is at index {} and the last snapshot at {}, but {} is missing",
        machine.consistent_index(),
        meta.index,
        db.display()
    );
    let (index, term) = (meta.index, meta.term);
    machine.apply(Committed::Snapshot { index, term, db });
    Ok(())
}

fn config(options: &Options, applied: u64) -> Config {
    let ticks = options.election.as_millis() / options.heartbeat.as_millis().max(1);
    Config {
        id: options.id,
        election_tick: (ticks as usize).max(2),
        heartbeat_tick: 1,
        applied,
        max_size_per_msg: MESSAGE_BYTES,
        max_inflight_msgs: IN_FLIGHT,
        check_quorum: true,
        pre_vote: options.pre_vote,
        // Planted #deposed-read: the leader serves reads at its own commit index, assuming that it is
        // still the leader. The correct code confirms this with a quorum first.
        read_only_option: if options.bugs.has(Bug::DeposedRead) {
            ReadOnlyOption::LeaseBased
        } else {
            ReadOnlyOption::Safe
        },
        max_committed_size_per_ready: MESSAGE_BYTES,
        ..Config::default()
    }
}

/// Spawns a thread that exits the process if it fails or panics.
fn spawn(
    name: &str,
    run: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> std::io::Result<thread::JoinHandle<()>> {
    let thread_name = name.to_owned();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
        let error = match ended {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "panicked".to_owned(),
        };
        crate::fatal!("a thread has failed", "thread": thread_name, "error": error);
    })
}
