//! Leases, as in etcd's server/lease: granted and revoked through the raft log, renewed and expired by
//! the leader's clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prost::Message as _;
use tokio::sync::watch;

use crate::Error;
use crate::backend::{Backend, Batch, Bucket};
use crate::bugs::{Bug, Bugs};
use crate::harm;

/// The longest TTL, in seconds (server/lease/lessor.go, `MaxLeaseTTL`).
pub const MAX_TTL: i64 = 9_000_000_000;

/// The interval at which an expired lease is returned for revocation again, until it is revoked.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The remaining TTL of a lease that does not expire on this member: Go's maximum duration, in seconds.
const FOREVER: i64 = i64::MAX / 1_000_000_000;

/// A lease as stored in the database (leasepb.Lease).
#[derive(Clone, PartialEq, prost::Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

struct Lease {
    ttl: i64,
    keys: BTreeSet<Vec<u8>>,
    /// The expiry time; `None` unless this member is the leader.
    expiry: Option<Instant>,
    /// The next time at which the lease is returned for revocation: at its expiry, and then after each retry interval.
    due: Option<Instant>,
}

impl Lease {
    fn new(ttl: i64) -> Self {
        Self {
            ttl,
            keys: BTreeSet::new(),
            expiry: None,
            due: None,
        }
    }

    fn refresh(&mut self, from: Instant) {
        let ttl = Duration::from_secs(self.ttl.unsigned_abs());
        self.expiry = Some(from + ttl);
        self.due = self.expiry;
    }

    fn expired(&self, now: Instant) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now)
    }

    /// The remaining TTL in seconds, rounded towards zero; negative once the lease is overdue.
    fn remaining(&self, now: Instant) -> i64 {
        let Some(expiry) = self.expiry else {
            return FOREVER;
        };
        let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(FOREVER);
        if expiry >= now {
            seconds(expiry - now)
        } else {
            -seconds(now - expiry)
        }
    }
}

#[derive(Default)]
struct State {
    leases: BTreeMap<i64, Lease>,
    keys: HashMap<Vec<u8>, i64>,
    is_leader: bool,
}

pub struct Lessor {
    state: Mutex<State>,
    /// Notified when a lease is removed or this member loses leadership.
    changed: watch::Sender<()>,
    min_ttl: i64,
    bugs: Bugs,
    clock: fn() -> Instant,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStanding {
    /// The granted TTL in seconds, after being raised to the minimum TTL.
    pub granted_ttl: i64,
    /// The remaining TTL in seconds, rounded towards zero as in etcd; negative when overdue.
    pub remaining_ttl: i64,
    pub keys: Vec<Vec<u8>>,
}

impl Lessor {
    /// Reads leases from the backend. Keys are attached by [`crate::mvcc::Store::open`]. Shorter
    /// TTLs than `min_ttl`, in seconds, are raised to it.
    pub fn open(backend: &Backend, min_ttl: i64, bugs: Bugs) -> Self {
        let lessor = Self {
            state: Mutex::default(),
            changed: watch::Sender::new(()),
            min_ttl,
            bugs,
            clock: Instant::now,
        };
        lessor.restore(backend);
        lessor
    }

    /// Replaces the clock by which leases expire.
    #[must_use]
    pub fn with_clock(self, clock: fn() -> Instant) -> Self {
        Self { clock, ..self }
    }

    /// Reloads the leases after the backend was replaced, and detaches all keys.
    ///
    /// # Panics
    /// If a stored lease cannot be decoded.
    pub fn restore(&self, backend: &Backend) {
        let leases = backend
            .range(Bucket::Lease, &[], None, 0)
            .into_iter()
            .map(|(_, value)| {
                let saved = StoredLease::decode(&value[..]).expect("a lease in the database");
                (saved.id, Lease::new(saved.ttl.max(self.min_ttl)))
            })
            .collect();
        let mut state = self.lock();
        state.leases = leases;
        state.keys.clear();
        self.changed.send_replace(());
    }

    /// Grants a lease and returns its actual TTL, in seconds.
    /// Fails with [`Error::LeaseExist`], [`Error::LeaseTtlTooLarge`], [`Error::LeaseNotFound`] for id 0.
    pub fn grant(&self, batch: &mut Batch<'_>, id: i64, ttl: i64) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::LeaseNotFound);
        }
        if ttl > MAX_TTL {
            return Err(Error::LeaseTtlTooLarge);
        }
        let mut state = self.lock();
        if state.leases.contains_key(&id) {
            return Err(Error::LeaseExist);
        }
        let ttl = ttl.max(self.min_ttl);
        let mut lease = Lease::new(ttl);
        if state.is_leader {
            lease.refresh((self.clock)());
        }
        state.leases.insert(id, lease);
        let saved = StoredLease { id, ttl };
        batch.put(Bucket::Lease, &id.to_be_bytes(), &saved.encode_to_vec());
        Ok(ttl)
    }

    /// The keys that a revocation has to delete, sorted.
    /// Fails with [`Error::LeaseNotFound`].
    pub fn keys(&self, id: i64) -> Result<Vec<Vec<u8>>, Error> {
        let state = self.lock();
        let lease = state.leases.get(&id).ok_or(Error::LeaseNotFound)?;
        Ok(lease.keys.iter().cloned().collect())
    }

    /// Removes a lease. Call this in the transaction that deleted its keys.
    pub fn remove(&self, batch: &mut Batch<'_>, id: i64) {
        batch.delete(Bucket::Lease, &id.to_be_bytes());
        let mut state = self.lock();
        if let Some(lease) = state.leases.remove(&id) {
            for key in &lease.keys {
                state.keys.remove(key);
            }
        }
        self.changed.send_replace(());
    }

    pub fn exists(&self, id: i64) -> bool {
        self.lock().leases.contains_key(&id)
    }

    /// Attaches the key to the lease. Does nothing if the lease does not exist.
    pub fn attach(&self, id: i64, key: &[u8]) {
        let mut state = self.lock();
        if let Some(lease) = state.leases.get_mut(&id) {
            lease.keys.insert(key.to_vec());
            if let Some(before) = state.keys.insert(key.to_vec(), id)
                && before != id
                && let Some(lease) = state.leases.get_mut(&before)
            {
                lease.keys.remove(key);
            }
        }
    }

    pub fn detach(&self, id: i64, key: &[u8]) {
        let mut state = self.lock();
        if let Some(lease) = state.leases.get_mut(&id)
            && lease.keys.remove(key)
        {
            state.keys.remove(key);
        }
    }

    pub fn lease_of(&self, key: &[u8]) -> i64 {
        self.lock().keys.get(key).copied().unwrap_or(0)
    }

    /// Starts expiring leases, because this member became the leader. Every lease is reset to its full TTL
    /// plus `extend` (an election timeout).
    pub fn promote(&self, extend: Duration) {
        let mut state = self.lock();
        state.is_leader = true;
        let now = (self.clock)();
        for lease in state.leases.values_mut() {
            lease.refresh(now + extend);
        }
    }

    /// Stops expiring leases, because this member is no longer the leader.
    pub fn demote(&self) {
        let mut state = self.lock();
        state.is_leader = false;
        for lease in state.leases.values_mut() {
            (lease.expiry, lease.due) = (None, None);
        }
        self.changed.send_replace(());
    }

    /// Renews a lease on the leader and returns its TTL in seconds. An expired lease cannot be renewed:
    /// the call waits until the lease is revoked or this member loses leadership.
    /// Fails with [`Error::LeaseNotFound`], [`Error::NotLeader`].
    pub async fn renew(&self, id: i64) -> Result<i64, Error> {
        let mut changes = self.changed.subscribe();
        loop {
            if let Some(ttl) = self.try_renew(id)? {
                return Ok(ttl);
            }
            changes.changed().await.map_err(|_| Error::Stopped)?;
        }
    }

    fn try_renew(&self, id: i64) -> Result<Option<i64>, Error> {
        let mut state = self.lock();
        if !state.is_leader {
            return Err(Error::NotLeader);
        }
        let lease = state.leases.get_mut(&id).ok_or(Error::LeaseNotFound)?;
        let now = (self.clock)();
        if lease.expired(now) {
            return Ok(None);
        }
        let due = lease.due;
        lease.refresh(now);
        // Planted early-expiry: only the deadline reported to clients moves. The correct code also moves
        // the time at which the lease is revoked.
        if self.bugs.has(Bug::EarlyExpiry) {
            lease.due = due;
        }
        Ok(Some(lease.ttl))
    }

    /// Returns up to `max` expired leases; the leader polls this every 500 ms. A lease is returned again
    /// after a retry interval, since its revocation may be lost.
    pub fn expired(&self, max: usize) -> Vec<i64> {
        let now = (self.clock)();
        let mut state = self.lock();
        let mut due: Vec<_> = state
            .leases
            .iter_mut()
            .filter(|(_, lease)| lease.due.is_some_and(|due| due <= now))
            .collect();
        due.sort_by_key(|(_, lease)| lease.due);
        due.truncate(max);
        due.into_iter()
            .map(|(id, lease)| {
                if lease.remaining(now) > 0 {
                    harm::record(format_args!("lease {id:x} is revoked before its deadline"));
                }
                lease.due = Some(now + RETRY_INTERVAL);
                *id
            })
            .collect()
    }

    /// Returns a lease's TTLs and keys.
    /// Fails with [`Error::LeaseNotFound`], or [`Error::LeaderChanged`] if this member is not the leader.
    pub fn standing(&self, id: i64) -> Result<LeaseStanding, Error> {
        let state = self.lock();
        let lease = state.leases.get(&id).ok_or(Error::LeaseNotFound)?;
        if lease.expiry.is_none() {
            return Err(Error::LeaderChanged);
        }
        Ok(LeaseStanding {
            granted_ttl: lease.ttl,
            remaining_ttl: lease.remaining((self.clock)()),
            keys: lease.keys.iter().cloned().collect(),
        })
    }

    /// All lease IDs in etcd's order: by expiry, then by ID.
    pub fn ids(&self) -> Vec<i64> {
        let state = self.lock();
        let mut leases: Vec<_> = state.leases.iter().collect();
        leases.sort_by_key(|(id, lease)| (lease.expiry, **id));
        leases.into_iter().map(|(id, _)| *id).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
