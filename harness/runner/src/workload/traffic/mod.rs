//! Recorded client traffic: many concurrent clients, each pinned to one member.
//!
//! A client sends one unary request at a time, optionally rate-limited. Requests are generated from the client's own
//! seed and the responses it has seen, and are recorded before they are sent. A client never retries. After a
//! write has failed it only reads until a read succeeds, so an outage causes at most one indeterminate write per
//! client, unless a limit names `write_pause`.

mod budget_pace;
mod cleanup;
mod client;
mod compaction;
pub(crate) mod cues;
mod draw;
mod gate;
mod kubernetes;
mod lister;
mod lists;
mod pool;
pub(crate) mod recent_writes;
mod tombstone;
mod watcher;
mod watchers;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use checker::history::{Outcome, Request};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};
use tokio::sync::{OwnedRwLockReadGuard, watch};

pub(crate) use self::budget_pace::BudgetPace;
pub(crate) use self::cleanup::Cleanup;
pub use self::client::{Client, ClientEnd};
pub(crate) use self::draw::sorted_reads;
pub use self::gate::Gate;
pub(crate) use self::pool::ClientPool;
pub use self::watchers::Watcher;
use crate::workload::admin::Admin;

/// Counters shared by the clients, for the progress line.
#[derive(Debug, Default)]
pub struct Counters {
    pub ok: AtomicU64,
    pub errors: AtomicU64,
}

impl Counters {
    fn count(&self, ok: bool) {
        let counter = if ok { &self.ok } else { &self.errors };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// The newest revision and compaction revision that any client has seen.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    revision: AtomicI64,
    compacted: AtomicI64,
    /// The last revision of a large preload, or 0. Watchers start after it, since they would record all its values.
    preloaded: i64,
}

impl Seen {
    fn after_preload(revision: i64) -> Self {
        Self {
            revision: revision.into(),
            preloaded: revision,
            ..Self::default()
        }
    }

    fn saw(&self, revision: i64) {
        self.revision.fetch_max(revision, Ordering::Relaxed);
    }

    fn compacted(&self, revision: i64) {
        self.compacted.fetch_max(revision, Ordering::Relaxed);
    }

    /// Returns the newest revision seen, and the newest compaction revision (0 if none).
    pub(crate) fn revisions(&self) -> (i64, i64) {
        let newest = self.revision.load(Ordering::Relaxed).max(1);
        (newest, self.compacted.load(Ordering::Relaxed))
    }
}

#[derive(Clone)]
pub struct Shared {
    /// Becomes true when traffic ends or the client's member is removed.
    pub stop: watch::Receiver<bool>,
    pub gate: Gate,
    pub counters: Arc<Counters>,
    /// The requested leases that may exist, oldest first. They are revoked at the end of the run.
    pub leases: Arc<Mutex<Vec<i64>>>,
    pub revoked: watch::Sender<i64>,
    /// The revisions that clients have seen, from which watchers choose their start revisions.
    pub(crate) seen: Arc<Seen>,
    /// Whether any watch has received a progress notification.
    has_progress: Arc<AtomicBool>,
    /// The writes of clients and of steps.
    writes: Arc<recent_writes::RecentWrites>,
    cues: Arc<cues::Cues>,
    /// Each client holds a receiver until it has its last response.
    running_clients: watch::Sender<()>,
    lists: Arc<lists::Generations>,
    /// How often members were restored. Each time, clients log in again.
    restores: Arc<AtomicU64>,
    /// Whether the store is believed to support KV.RangeStream. If so, the Kubernetes workload lists with it.
    pub streams: Arc<AtomicBool>,
    /// Whether the store is known to confirm a stream's watches in the order of the requests, as etcd does.
    pub confirms_in_order: bool,
    /// Whether the store supports serializable reads.
    pub has_serializable: bool,
}

impl Shared {
    pub(crate) fn new(
        plan: &Plan,
        admin: &Admin,
        stop: watch::Receiver<bool>,
        gate: Gate,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            stop,
            gate,
            counters,
            leases: Arc::default(),
            revoked: watch::Sender::default(),
            seen: Arc::new(Seen::after_preload(admin.preloaded().revision)),
            has_progress: Arc::default(),
            writes: admin.recent_writes(),
            cues: admin.cues(),
            running_clients: watch::Sender::default(),
            lists: Arc::default(),
            restores: admin.cluster().storage().restores().clone(),
            streams: Arc::new((!lacks(plan, Feature::RangeStream)).into()),
            confirms_in_order: plan.store.is_started_directly(),
            has_serializable: !lacks(plan, Feature::Serializable),
        }
    }

    #[cfg(test)]
    fn for_test() -> Self {
        Self {
            confirms_in_order: true,
            has_serializable: true,
            stop: watch::channel(false).1,
            gate: Gate::default(),
            counters: Arc::default(),
            leases: Arc::default(),
            revoked: watch::Sender::default(),
            seen: Arc::default(),
            has_progress: Arc::default(),
            writes: Arc::default(),
            cues: Arc::default(),
            running_clients: watch::Sender::default(),
            lists: Arc::default(),
            restores: Arc::default(),
            streams: Arc::default(),
        }
    }

    /// Remembers a lease. Ignores ID 0, which asks the store to choose the ID.
    fn track_lease(&self, lease: i64) {
        if let Ok(mut leases) = self.leases.lock()
            && lease != 0
        {
            leases.push(lease);
        }
    }

    /// Counts a completed request. Stops using RangeStream if the store responds with `Unimplemented`.
    fn count(&self, request: &Request, outcome: &Outcome) {
        const UNIMPLEMENTED: i32 = 12;
        if let (Request::Range(range), Outcome::Error { code, .. }) = (request, outcome)
            && (range.stream, *code) == (true, UNIMPLEMENTED)
        {
            self.streams.store(false, Ordering::Relaxed);
        }
    }

    /// Waits until a request may be sent. `None` once the client must stop: its member's address may belong to a successor by then.
    async fn admit(&self) -> Option<OwnedRwLockReadGuard<()>> {
        tokio::select! {
            biased;
            () = self.wait_stopped() => None,
            sending = self.gate.pass() => Some(sending),
        }
    }

    pub fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    pub(crate) async fn wait_stopped(&self) {
        let mut stop = self.stop.clone();
        let _ = stop.wait_for(|stopped| *stopped).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_request_is_admitted_after_the_stop() {
        let (stop, stopped) = watch::channel(false);
        let shared = Shared {
            stop: stopped,
            ..Shared::for_test()
        };
        assert!(shared.admit().await.is_some());
        stop.send_replace(true);
        for _ in 0..64 {
            assert!(shared.admit().await.is_none());
        }
    }
}
