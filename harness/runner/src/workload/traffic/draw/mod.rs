//! Generates a client's next request from its seed and the responses it has seen.

mod follow_up;
mod keys_only;
mod locks;
mod wide;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use checker::history::{
    Bytes, ClusterRequest, Compare, CompareResult, CompareTarget, DeleteRequest, KeyValue,
    MaintenanceRequest, Outcome, PutRequest, RangeRequest, Request, Response, SortOrder,
    SortTarget, TxnOp, TxnOpResponse, TxnRequest, WatchRequest,
};
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;
use scenarios::plan::{Operation, Profile, Weights};
use tokio::sync::watch;

use super::Shared;
use super::compaction::Compaction;
use super::cues::{Cues, Topic};
use super::kubernetes::ApiServer;
use super::lists::Lists;
use super::tombstone::Tombstone;

const LEASES_HELD_MAX: usize = 3;

/// How long a client waits for some lease to be revoked, in order to send a keep-alive for it.
const REVOKED_WAIT: Duration = Duration::from_millis(100);

/// Reads that are expensive for the member but have short responses: 100 ranges over all keys, sorted by value. etcd
/// allows 128 operations per transaction.
pub(crate) fn sorted_reads() -> Vec<TxnOp> {
    let read = RangeRequest {
        key: Bytes::from([0]),
        range_end: Bytes::from([0]),
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Value,
        ..Default::default()
    };
    vec![TxnOp::Range(read); 100]
}

/// A client's request generator: its random number generator and what it knows about the store.
pub(super) struct Draw {
    rng: ChaCha20Rng,
    profile: Profile,
    weights: Vec<(Operation, u32)>,
    client: u32,
    padding: String,
    values: u64,
    leases: u64,
    seen_revision: i64,
    compaction: Compaction,
    seen: BTreeMap<Bytes, KeyValue>,
    held: Vec<i64>,
    /// A lease to renew next, on the stream of the previous renewal.
    renewal: Option<i64>,
    lists: Lists,
    /// The remaining requests of an attempt to acquire a lock or win an election.
    attempt: VecDeque<Request>,
    tombstone: Tombstone,
    api_server: ApiServer,
    revoked: watch::Sender<i64>,
    streams: Arc<AtomicBool>,
    has_serializable: bool,
    requested_leases: Arc<Mutex<Vec<i64>>>,
    cues: Arc<Cues>,
    /// What the request that is being generated is about, if it is a follow-up.
    topic: Topic,
    /// If the client cancels the request that was generated last: after how many times its usual latency.
    pub(super) patience: Option<f64>,
    /// The client's login, if it has a password.
    pub(super) login: Option<Request>,
}

impl Draw {
    pub(super) fn new(
        (seed, client): (u64, u32),
        profile: &Profile,
        value_bytes: u32,
        shared: &Shared,
    ) -> Self {
        let mut draw = Self {
            rng: ChaCha20Rng::seed_from_u64(seed),
            profile: profile.clone(),
            weights: Vec::new(),
            client,
            padding: "x".repeat(value_bytes as usize),
            values: 0,
            leases: 0,
            seen_revision: 1,
            compaction: Compaction::default(),
            seen: BTreeMap::new(),
            held: Vec::new(),
            renewal: None,
            lists: Lists::new(seed, client, profile.keys, shared.lists.clone()),
            attempt: VecDeque::new(),
            tombstone: Tombstone::default(),
            api_server: ApiServer::default(),
            revoked: shared.revoked.clone(),
            streams: Arc::clone(&shared.streams),
            has_serializable: shared.has_serializable,
            requested_leases: Arc::clone(&shared.leases),
            cues: Arc::clone(&shared.cues),
            topic: Topic::default(),
            patience: None,
            login: None,
        };
        draw.set_weights(&profile.weights);
        draw
    }

    pub(super) fn set_weights(&mut self, weights: &Weights) {
        self.weights = weights.entries();
        assert!(
            self.weights.iter().any(|(_, weight)| *weight > 0),
            "a profile without weights passed validation"
        );
    }

    /// A linearizable read of one key. A client sends these until its member responds again.
    pub(super) fn probe(&mut self) -> Request {
        let key = self.key();
        range(RangeRequest {
            key,
            ..Default::default()
        })
    }

    /// A put or, if the profile has none, its next request.
    pub(super) async fn probe_write(&mut self) -> Request {
        let is_put =
            |(operation, weight): &(Operation, u32)| *operation == Operation::Put && *weight > 0;
        if self.weights.iter().any(is_put) {
            self.request(Operation::Put)
        } else {
            self.next().await
        }
    }

    pub(super) fn renews_next(&self) -> bool {
        self.renewal.is_some()
    }

    pub(super) async fn next(&mut self) -> Request {
        if let Some(id) = self.renewal.take() {
            return Request::LeaseKeepAlive { id };
        }
        if let Some(next) = self.attempt.pop_front() {
            return next;
        }
        if let Some(append) = self.lists.take() {
            return Request::Txn(append);
        }
        if let Some(next) = self.tombstone.take().or_else(|| self.api_server.take()) {
            return next;
        }
        let operation = sample(&mut self.rng, &self.weights);
        if operation == Operation::FollowUp {
            return self.follow_up().await;
        }
        if operation == Operation::LeaseKeepAliveRevoked {
            let mut revoked = self.revoked.subscribe();
            if let Ok(Ok(())) = tokio::time::timeout(REVOKED_WAIT, revoked.changed()).await {
                let id = *revoked.borrow();
                return Request::LeaseKeepAlive { id };
            }
        }
        self.request(operation)
    }

    fn request(&mut self, operation: Operation) -> Request {
        match operation {
            Operation::Get => self.probe(),
            Operation::GetSerializable => {
                let key = self.key();
                range(RangeRequest {
                    key,
                    serializable: true,
                    ..Default::default()
                })
            }
            Operation::GetAtRevision => {
                let key = self.key();
                let back = self.rng.random_range(0..30);
                let past = (self.seen_revision - back).max(1);
                let revision = self.topic_revision([-1, 0]).unwrap_or(past);
                range(RangeRequest {
                    key,
                    revision,
                    ..Default::default()
                })
            }
            Operation::List => range(self.prefix_range()),
            Operation::ListLimit => {
                let limit = self.profile.range_limit;
                range(RangeRequest {
                    limit,
                    ..self.prefix_range()
                })
            }
            Operation::Count => {
                let count_only = self.rng.random_bool(0.5);
                let keys = if self.rng.random_bool(0.2) {
                    RangeRequest {
                        key: self.key(),
                        ..Default::default()
                    }
                } else {
                    self.prefix_range()
                };
                range(self.without_values(keys, count_only))
            }
            Operation::ListStream => {
                let limited = self.rng.random_bool(0.3);
                let most = i64::from(self.profile.keys);
                let limit = if limited {
                    self.rng.random_range(1..=most)
                } else {
                    0
                };
                let back = self.rng.random_range(1..200);
                range(RangeRequest {
                    stream: true,
                    limit,
                    // One in four reads at a past revision, which may have been compacted.
                    revision: if back > 50 {
                        0
                    } else {
                        (self.seen_revision - back).max(1)
                    },
                    ..self.prefix_range()
                })
            }
            Operation::ListSerializable => range(RangeRequest {
                serializable: true,
                ..self.prefix_range()
            }),
            Operation::ListOrdered => range(self.ordered()),
            Operation::Put => Request::Put(self.put(0)),
            Operation::PutHalf => Request::Put(self.partial_put()),
            Operation::PutLease if self.topic.lease.is_some() => {
                let lease = self.any_lease();
                Request::Put(self.put_with_lease(lease))
            }
            Operation::PutLease if !self.held.is_empty() => {
                let lease = self.held[self.rng.random_range(0..self.held.len())];
                Request::Put(self.put_with_lease(lease))
            }
            Operation::Delete => {
                let key = self.key();
                let prev_kv = self.rng.random_bool(0.5);
                Request::Delete(DeleteRequest {
                    key,
                    prev_kv,
                    ..Default::default()
                })
            }
            Operation::DeletePrefix => {
                let RangeRequest { key, range_end, .. } = self.prefix_range();
                Request::Delete(DeleteRequest {
                    key,
                    range_end,
                    prev_kv: true,
                })
            }
            Operation::TxnCas => Request::Txn(self.compare_and_set()),
            Operation::TxnMulti => {
                let prefix = self.prefix();
                Request::Txn(self.multi(Some(&prefix)))
            }
            Operation::TxnSortedReads => Request::Txn(TxnRequest {
                success: sorted_reads(),
                ..Default::default()
            }),
            Operation::TxnAcrossPrefixes => Request::Txn(self.multi(None)),
            Operation::TxnNested => {
                let op = if self.rng.random_bool(0.5) {
                    TxnOp::Put(self.put(0))
                } else {
                    TxnOp::Range(RangeRequest {
                        key: self.key(),
                        ..Default::default()
                    })
                };
                Request::Txn(txn_of(TxnOp::Txn(txn_of(op))))
            }
            Operation::TxnOptions => Request::Txn(self.txn_with_options()),
            Operation::TxnPrevKv => {
                let put = PutRequest {
                    prev_kv: true,
                    ..self.put(0)
                };
                Request::Txn(txn_of(TxnOp::Put(put)))
            }
            Operation::ListAppend => Request::Txn(self.lists.read()),
            Operation::LeaseRevoke if !self.held.is_empty() => {
                let at = self.rng.random_range(0..self.held.len());
                Request::LeaseRevoke {
                    id: self.held.swap_remove(at),
                }
            }
            Operation::LeaseKeepAlive if !self.held.is_empty() => {
                let at = self.rng.random_range(0..self.held.len());
                if self.rng.random_bool(0.25) {
                    self.renewal = Some(self.held[(at + 1) % self.held.len()]);
                }
                Request::LeaseKeepAlive { id: self.held[at] }
            }
            Operation::LeaseTimeToLive if !self.held.is_empty() => {
                let at = self.rng.random_range(0..self.held.len());
                Request::LeaseTimeToLive {
                    id: self.held[at],
                    omit_keys: self.rng.random_bool(0.25),
                }
            }
            Operation::LeaseGrant
            | Operation::PutLease
            | Operation::LeaseRevoke
            | Operation::LeaseKeepAlive
            | Operation::LeaseTimeToLive
            | Operation::LeaseKeepAliveRevoked => self.grant(),
            Operation::LeaseRevokeAny => Request::LeaseRevoke {
                id: self.any_lease(),
            },
            Operation::LeaseKeepAliveAny => Request::LeaseKeepAlive {
                id: self.any_lease(),
            },
            Operation::LeaseTimeToLiveAny => Request::LeaseTimeToLive {
                id: self.any_lease(),
                omit_keys: false,
            },
            Operation::LeaseGrantNegative => match self.grant() {
                Request::LeaseGrant { id, ttl } => Request::LeaseGrant { id: -id, ttl },
                other => other,
            },
            Operation::Compact => {
                let back = self.rng.random_range(0..50);
                let own_put = self.compaction.at(self.seen_revision - back);
                match self.topic.revision.or(own_put) {
                    Some(revision) => Request::Compact {
                        revision,
                        physical: self.rng.random_bool(0.5),
                    },
                    None => Request::Put(self.put(0)),
                }
            }
            Operation::Watch => Request::Watch(self.watch()),
            Operation::WatchFrom => Request::Watch(WatchRequest {
                key: self.key(),
                range_end: Bytes::from(vec![0]),
                ..Default::default()
            }),
            Operation::LeaseList => Request::LeaseList,
            Operation::MemberList => Request::Cluster(ClusterRequest::List {
                linearizable: self.rng.random_bool(0.5),
            }),
            Operation::AlarmList => Request::Maintenance(MaintenanceRequest::AlarmList),
            Operation::Wrong => self.wrong(),
            Operation::CompactDelete => {
                let key = self.key();
                self.tombstone.delete(key)
            }
            Operation::CompactRewrite => {
                let put = self.put(0);
                self.tombstone.rewrite(put)
            }
            Operation::KubeCreate => ApiServer::create(self.key(), self.value()),
            Operation::KubeUpdate => {
                let (key, value) = (self.key(), self.value());
                let known = self.written_at(&key);
                self.api_server.update(key, value, known)
            }
            Operation::KubeDelete => {
                let key = self.key();
                let known = self.written_at(&key);
                self.api_server.delete(key, known)
            }
            Operation::KubeGet => range(RangeRequest {
                key: self.key(),
                limit: 1,
                ..Default::default()
            }),
            Operation::KubeList => {
                let page = RangeRequest {
                    limit: self.profile.range_limit,
                    stream: self.streams.load(Ordering::Relaxed),
                    ..self.prefix_range()
                };
                self.api_server.list(page)
            }
            Operation::KubeRevision => range(RangeRequest {
                key: Bytes::from(self.prefix().trim_end_matches('/')),
                limit: 1,
                ..Default::default()
            }),
            Operation::KubeCount => {
                let keys_only = self.rng.random_bool(0.5);
                let keys = self.prefix_range();
                range(self.without_values(keys, !keys_only))
            }
            Operation::KubeEvent => {
                let events = self.profile.prefixes.last().cloned().unwrap_or_default();
                let (key, value) = (self.key_of(&events), self.value());
                let known = self.written_at(&key);
                let ttl = self.profile.lease_ttl_s;
                self.api_server.expiring(key, value, known, ttl)
            }
            Operation::KubeCompact => self.api_server.compact(),
            Operation::Lock | Operation::Campaign => self.contend(operation),
            Operation::Login => self.login.clone().unwrap_or_else(|| self.probe()),
            Operation::ElectionLeader => self.ask_for_leader(),
            Operation::LeaseRevokeNewest => self.revoke_newest_lease(),
            Operation::TxnRead => Request::Txn(self.read_only_txn()),
            Operation::GiveUp => {
                self.patience = Some(self.rng.random_range(0.0..2.0));
                let is_put = self.rng.random_bool(0.7);
                self.request(if is_put {
                    Operation::Put
                } else {
                    Operation::Get
                })
            }
            Operation::FollowUp => {
                unreachable!("`next` waits for its cue, and no cue is followed by it")
            }
        }
    }

    /// The key's mod revision as far as this client knows, or 0 if the key does not exist.
    fn written_at(&self, key: &Bytes) -> i64 {
        self.seen.get(key).map_or(0, |kv| kv.mod_revision)
    }

    fn prefix(&mut self) -> String {
        let at = self.rng.random_range(0..self.profile.prefixes.len());
        self.profile.prefixes[at].clone()
    }

    fn key(&mut self) -> Bytes {
        if let Some(key) = self.topic.key.take() {
            return key;
        }
        let prefix = self.prefix();
        self.key_of(&prefix)
    }

    fn key_of(&mut self, prefix: &str) -> Bytes {
        let number = self.rng.random_range(0..self.profile.keys);
        Bytes::from(format!("{prefix}{number}"))
    }

    fn prefix_range(&mut self) -> RangeRequest {
        let key = Bytes::from(self.prefix());
        let range_end = key.prefix_end();
        RangeRequest {
            key,
            range_end,
            ..Default::default()
        }
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        Bytes::from(format!("c{}.{}{}", self.client, self.values, self.padding))
    }

    fn put(&mut self, lease: i64) -> PutRequest {
        let key = self.key();
        let value = self.value();
        let prev_kv = self.rng.random_bool(0.5);
        PutRequest {
            key,
            value,
            lease,
            prev_kv,
            ..Default::default()
        }
    }

    /// The topic's lease, or else one that any client has requested, or 1 if there is none.
    fn any_lease(&mut self) -> i64 {
        if let Some(lease) = self.topic.lease {
            return lease;
        }
        let requested = self.requested_leases.lock();
        let leases = requested.unwrap_or_else(PoisonError::into_inner);
        match leases.len() {
            0 => 1,
            some => leases[self.rng.random_range(0..some)],
        }
    }

    fn grant(&mut self) -> Request {
        // The counter must not reach the bits of the client ID.
        self.leases = (self.leases + 1) % (1 << 24);
        let salt = i64::from(self.rng.next_u32() & 0xffff);
        let id =
            (i64::from(self.client) << 40) | (i64::try_from(self.leases).unwrap_or(0) << 16) | salt;
        Request::LeaseGrant {
            id,
            ttl: self.profile.lease_ttl_s,
        }
    }

    fn guard(&mut self, key: &Bytes) -> Compare {
        let kv = self.seen.get(key).cloned().unwrap_or_default();
        let target = match self.rng.random_range(0..5) {
            0 if kv.version > 0 => CompareTarget::Value(kv.value),
            1 => CompareTarget::Version(kv.version),
            2 => CompareTarget::Create(kv.create_revision),
            3 => CompareTarget::Lease(kv.lease),
            _ => CompareTarget::Mod(kv.mod_revision),
        };
        let result = match self.rng.random_range(0..10) {
            0 => CompareResult::NotEqual,
            1 => CompareResult::Greater,
            2 => CompareResult::Less,
            _ => CompareResult::Equal,
        };
        Compare {
            key: key.clone(),
            range_end: Bytes::default(),
            result,
            target,
        }
    }

    fn compare_and_set(&mut self) -> TxnRequest {
        let mut put = self.put(0);
        put.prev_kv = false;
        let guard = self.guard(&put.key.clone());
        let read = RangeRequest {
            key: put.key.clone(),
            ..Default::default()
        };
        TxnRequest {
            compare: vec![guard],
            success: vec![TxnOp::Put(put)],
            failure: vec![TxnOp::Range(read)],
            ..Default::default()
        }
    }

    /// Generates a transaction on several keys, all under `prefix` if one is passed.
    fn multi(&mut self, prefix: Option<&str>) -> TxnRequest {
        let count = self.rng.random_range(2..=4);
        let mut keys = Vec::with_capacity(count);
        for _ in 0..count * 4 {
            let key = match prefix {
                Some(prefix) => self.key_of(prefix),
                None => self.key(),
            };
            if keys.len() < count && !keys.contains(&key) {
                keys.push(key);
            }
        }
        let compare = match (self.rng.random_range(0..10), prefix) {
            (0..5, _) => vec![self.guard(&keys[0])],
            (5, Some(prefix)) => vec![self.prefix_guard(prefix)],
            _ => vec![],
        };
        let mut success = Vec::with_capacity(keys.len());
        let mut failure = Vec::with_capacity(keys.len());
        for (at, key) in keys.into_iter().enumerate() {
            let op = match self.rng.random_range(0..10) {
                kind if kind < 5 || at == 0 => TxnOp::Put(PutRequest {
                    key: key.clone(),
                    value: self.value(),
                    prev_kv: kind % 2 == 0,
                    ..Default::default()
                }),
                kind if kind < 9 => TxnOp::Range(RangeRequest {
                    key: key.clone(),
                    ..Default::default()
                }),
                _ => TxnOp::Delete(DeleteRequest {
                    key: key.clone(),
                    prev_kv: true,
                    ..Default::default()
                }),
            };
            success.push(op);
            failure.push(TxnOp::Range(RangeRequest {
                key,
                ..Default::default()
            }));
        }
        TxnRequest {
            compare,
            success,
            failure,
            ..Default::default()
        }
    }

    fn watch(&mut self) -> WatchRequest {
        let (key, range_end) = if self.rng.random_bool(0.7) {
            let RangeRequest { key, range_end, .. } = self.prefix_range();
            (key, range_end)
        } else {
            (self.key(), Bytes::default())
        };
        let start_revision = if self.rng.random_bool(0.5) {
            (self.seen_revision - self.rng.random_range(-5..60)).max(1)
        } else {
            0
        };
        WatchRequest {
            key,
            range_end,
            start_revision: self.topic_revision([0, 1]).unwrap_or(start_revision),
            prev_kv: self.rng.random_bool(0.5),
            progress_notify: self.rng.random_bool(0.5),
            fragment: self.rng.random_bool(0.5),
            ..Default::default()
        }
    }

    pub(super) fn learn(&mut self, request: &Request, outcome: &Outcome) {
        self.learn_acquisition(request, outcome);
        self.lists.learn(outcome);
        self.tombstone.learn(request, outcome);
        self.api_server.learn(outcome);
        self.compaction.learn(request, outcome);
        let Some(response) = outcome.response() else {
            return;
        };
        if let Some(header) = response.header() {
            self.seen_revision = self.seen_revision.max(header.revision);
        }
        match (request, response) {
            (Request::Range(r), Response::Range(reply)) if r.revision == 0 && !r.count_only => {
                self.see_range(r, &reply.kvs);
            }
            (Request::Put(put), Response::Put(reply)) => {
                let header = &reply.header;
                self.see_put(put, header.revision);
            }
            (Request::Txn(txn), Response::Txn(reply)) => {
                let branch = if reply.succeeded {
                    &txn.success
                } else {
                    &txn.failure
                };
                for (op, op_response) in branch.iter().zip(&reply.responses) {
                    match (op, op_response) {
                        (TxnOp::Range(r), TxnOpResponse::Range(a)) => self.see_range(r, &a.kvs),
                        (TxnOp::Put(put), TxnOpResponse::Put(_)) => {
                            self.see_put(put, reply.header.revision);
                        }
                        (TxnOp::Delete(delete), _) => {
                            self.seen.remove(&delete.key);
                        }
                        _ => {}
                    }
                }
            }
            (Request::Delete(delete), _) if delete.range_end.is_empty() => {
                self.seen.remove(&delete.key);
            }
            (Request::LeaseGrant { .. }, Response::LeaseGrant { id, .. }) => {
                if self.held.len() == LEASES_HELD_MAX {
                    self.held.remove(0);
                }
                self.held.push(*id);
            }
            (Request::LeaseRevoke { id }, _) => drop(self.revoked.send_replace(*id)),
            _ => {}
        }
    }

    fn see_range(&mut self, request: &RangeRequest, kvs: &[KeyValue]) {
        if request.range_end.is_empty() && kvs.is_empty() {
            self.seen.remove(&request.key);
        }
        if !request.keys_only {
            for kv in kvs.iter().filter(|kv| is_sampled(&self.profile, &kv.key)) {
                self.seen.insert(kv.key.clone(), kv.clone());
            }
        }
    }

    fn see_put(&mut self, put: &PutRequest, revision: i64) {
        if put.ignore_value || put.ignore_lease || !is_sampled(&self.profile, &put.key) {
            self.seen.remove(&put.key);
            return;
        }
        let kv = self.seen.entry(put.key.clone()).or_default();
        let fresh = kv.version == 0;
        *kv = KeyValue {
            key: put.key.clone(),
            create_revision: if fresh { revision } else { kv.create_revision },
            mod_revision: revision,
            version: kv.version + 1,
            value: put.value.clone(),
            lease: put.lease,
        };
    }
}

/// Samples an operation by its weight. Some weight must be positive.
fn sample(rng: &mut ChaCha20Rng, weights: &[(Operation, u32)]) -> Operation {
    let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
    let mut point = rng.random_range(0..total);
    for (operation, weight) in weights {
        if point < *weight {
            return *operation;
        }
        point -= weight;
    }
    unreachable!("the point is below the sum of the weights")
}

/// Whether clients sample this key. Other keys, such as those of lists and locks, are unlimited in number.
fn is_sampled(profile: &Profile, key: &Bytes) -> bool {
    let prefixes = profile.prefixes.iter();
    prefixes
        .filter_map(|prefix| key.as_slice().strip_prefix(prefix.as_bytes()))
        .any(|number| number.iter().all(u8::is_ascii_digit))
}

fn txn_of(op: TxnOp) -> TxnRequest {
    TxnRequest {
        success: vec![op],
        ..Default::default()
    }
}

fn range(request: RangeRequest) -> Request {
    Request::Range(request)
}
