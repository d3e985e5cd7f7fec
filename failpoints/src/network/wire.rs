//! The state of one directed link: its active faults and its counters.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::LinkStats;
use super::effect::{Effect, How, Slow};
use crate::helper::lock;

/// The combination of all faults that are active on one directed link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkRules {
    held: bool,
    lost: bool,
    pub(super) slow: Slow,
}

impl LinkRules {
    /// Adds a fault to the link. A reset adds no rule, since it only closes connections.
    pub(super) fn and(mut self, effect: Effect) -> Self {
        match effect {
            Effect::Cut(How::Blackhole) => self.held = true,
            Effect::Cut(How::Lossy) => self.lost = true,
            Effect::Slow(slow) => self.slow = self.slow.and(slow),
            Effect::Cut(How::Reset) => {}
        }
        self
    }

    pub(super) fn passes(&self) -> bool {
        !self.held && !self.lost
    }

    pub(super) fn loses(&self) -> bool {
        self.lost
    }
}

/// A directed link, shared by all its connections.
///
/// A sender borrows the rules while it delivers bytes, and a change waits for all borrowers. So once a change returns,
/// no more bytes pass under the old rules.
#[derive(Debug, Default)]
pub(super) struct LinkState {
    pub(super) rules: watch::Sender<LinkRules>,
    /// Under a bandwidth limit, the time at which all queued bytes will have been transmitted.
    busy_until: Mutex<Option<Instant>>,
    pub(super) accepted: Counter,
    pub(super) reset: Counter,
    pub(super) refused: Counter,
    pub(super) unreachable: Counter,
    pub(super) bytes: Counter,
    pub(super) held: Counter,
    pub(super) lost: Counter,
    pub(super) slowed: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn increment(&self) {
        self.add(1);
    }

    pub(super) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl LinkState {
    pub(super) async fn passing(&self) {
        // `self` owns the sender, so the wait cannot fail.
        let _ = self.rules.subscribe().wait_for(LinkRules::passes).await;
    }

    /// Reserves transmission time for `bytes` after all earlier reservations. Returns the time until they are sent.
    pub(super) fn reserve(&self, bytes: usize, bytes_per_second: u64) -> Duration {
        let now = Instant::now();
        let mut busy = lock(&self.busy_until);
        let taken = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
        let until = busy.map_or(now, |until| until.max(now)) + taken;
        *busy = Some(until);
        until - now
    }

    pub(super) fn set(&self, rules: LinkRules) {
        self.rules.send_if_modified(|now| {
            let changed = *now != rules;
            *now = rules;
            changed
        });
        if rules.slow.bytes_per_second.is_none() {
            *lock(&self.busy_until) = None;
        }
    }

    pub(super) fn read(&self) -> LinkStats {
        LinkStats {
            accepted: self.accepted.read(),
            reset: self.reset.read(),
            refused: self.refused.read(),
            unreachable: self.unreachable.read(),
            bytes: self.bytes.read(),
            held: self.held.read(),
            lost: self.lost.read(),
            slowed: self.slowed.read(),
        }
    }
}
