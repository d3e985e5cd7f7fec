//! The state that the FUSE threads and the control thread of one disk share.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use super::loss::Survival;
use super::report::{PowerLoss, Stats};
use super::rule::{InjectedFaults, Op, Rules};
use super::tree::{Ino, Kind};
use super::volume::{Inode, Volume};
use crate::helper::lock;

/// The maximum number of delayed operations that each get their own thread. Further ones wait on the FUSE threads,
/// and so block other operations.
const MAX_DELAYED: u64 = 256;

#[derive(Clone, Debug)]
pub(super) enum Handle {
    File { inode: Arc<Inode>, synced: bool },
    Directory(Arc<Vec<(OsString, Ino, Kind)>>),
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) reads: AtomicU64,
    pub(super) writes: AtomicU64,
    pub(super) written: AtomicU64,
    pub(super) syncs: AtomicU64,
    losses: AtomicU64,
}

#[derive(Debug)]
pub(super) struct DiskState {
    pub(super) volume: Volume,
    pub(super) gate: Gate,
    pub(super) rules: Rules,
    pub(super) counters: Counters,
    handles: Mutex<(u64, HashMap<u64, Handle>)>,
    delayed: AtomicU64,
}

pub(super) fn eio() -> io::Error {
    io::Error::from_raw_os_error(libc::EIO)
}

impl DiskState {
    pub(super) fn new(volume: Volume) -> Arc<Self> {
        Arc::new(Self {
            volume,
            gate: Gate::default(),
            rules: Rules::default(),
            counters: Counters::default(),
            handles: Mutex::default(),
            delayed: AtomicU64::new(0),
        })
    }

    /// Runs a file operation with the active fault rules, blocking it during a power loss, and replies with the result.
    /// A delayed operation runs on its own thread.
    pub(super) fn perform<T>(
        self: &Arc<Self>,
        op: Op,
        ino: Ino,
        name: Option<OsString>,
        act: impl FnOnce(&Self, &InjectedFaults) -> io::Result<T> + Send + 'static,
        reply: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        let began = self.gate.now();
        let faults = self.rules.faults_for(op, || {
            let path = self.volume.path(ino)?;
            Some(name.map_or(path.clone(), |name| path.join(name)))
        });
        let delayed = faults.delay.is_some();
        let shared = Arc::clone(self);
        let job = move || {
            shared.wait(&faults);
            // Reads change nothing, so they cannot race with a power loss.
            let pass = (op != Op::Read).then(|| shared.gate.enter(began));
            let done = match pass {
                Some(Err(_)) => Err(eio()),
                _ if faults.error => Err(eio()),
                _ => act(&shared, &faults),
            };
            drop(pass);
            reply(done);
        };
        let waiting = self.delayed.load(Ordering::Relaxed);
        if !delayed || waiting >= MAX_DELAYED {
            return job();
        }
        self.delayed.fetch_add(1, Ordering::Relaxed);
        let shared = Arc::clone(self);
        let thread = thread::Builder::new().name("delayed".into());
        let started = thread.spawn(move || {
            job();
            shared.delayed.fetch_sub(1, Ordering::Relaxed);
        });
        if started.is_err() {
            // Dropping the job drops its reply, which responds with EIO.
            self.delayed.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn wait(&self, faults: &InjectedFaults) {
        if let Some((delay, id)) = faults.delay {
            let until = Instant::now() + delay;
            self.gate.delay(until, || !self.rules.is_armed(id));
        }
    }

    /// Performs the implicit sync that follows each write to a file opened with O_SYNC.
    pub(super) fn sync_after_write(&self, inode: &Inode) -> io::Result<()> {
        let faults = self
            .rules
            .faults_for(Op::Fsync, || self.volume.path(inode.ino));
        self.wait(&faults);
        if faults.error {
            return Err(eio());
        }
        self.counters.syncs.fetch_add(1, Ordering::Relaxed);
        self.volume.sync(inode, u64::MAX)
    }

    pub(super) fn register_handle(&self, handle: Handle) -> u64 {
        let mut handles = lock(&self.handles);
        handles.0 += 1;
        let number = handles.0;
        handles.1.insert(number, handle);
        number
    }

    pub(super) fn handle(&self, number: u64) -> io::Result<Handle> {
        let handles = lock(&self.handles);
        let handle = handles.1.get(&number).cloned();
        handle.ok_or_else(|| io::Error::from_raw_os_error(libc::EBADF))
    }

    pub(super) fn file(&self, number: u64) -> io::Result<(Arc<Inode>, bool)> {
        match self.handle(number)? {
            Handle::File { inode, synced } => Ok((inode, synced)),
            Handle::Directory(_) => Err(io::Error::from_raw_os_error(libc::EISDIR)),
        }
    }

    pub(super) fn close(&self, number: u64) {
        let handle = {
            let mut handles = lock(&self.handles);
            handles.1.remove(&number)
        };
        if let Some(Handle::File { inode, .. }) = handle {
            self.volume.release(&inode);
        }
    }

    /// Freezes the disk, simulates a power loss and fails the blocked operations.
    pub(super) fn lose(&self, survival: Survival, seed: u64) -> io::Result<PowerLoss> {
        self.gate.freeze();
        let lost = self.volume.lose(survival, seed);
        self.counters.losses.fetch_add(1, Ordering::Relaxed);
        self.gate.lost();
        lost
    }

    /// Removes all rules, releases blocked operations and makes all data durable.
    pub(super) fn heal(&self) -> io::Result<()> {
        self.rules.clear_all();
        self.gate.thaw();
        self.volume.sync_all()
    }

    pub(super) fn stats(&self) -> Stats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.counters;
        Stats {
            reads: load(&counters.reads),
            writes: load(&counters.writes),
            written: load(&counters.written),
            syncs: load(&counters.syncs),
            losses: load(&counters.losses),
            writebacks: load(&self.volume.writebacks),
            held: load(&self.volume.held),
        }
    }
}

#[derive(Debug, Default)]
struct GateState {
    frozen: bool,
    inside: u64,
    losses: u64,
}

/// Admits file operations, or blocks them during a power loss.
#[derive(Debug, Default)]
pub(super) struct Gate {
    inner: Mutex<GateState>,
    changed: Condvar,
}

/// The error for a file operation that had not taken effect yet when a power loss happened.
#[derive(Debug)]
pub(super) struct PowerLost;

#[derive(Debug)]
pub(super) struct GateGuard<'a>(&'a Gate);

impl Drop for GateGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().inside -= 1;
        self.0.changed.notify_all();
    }
}

impl Gate {
    fn lock(&self) -> MutexGuard<'_, GateState> {
        lock(&self.inner)
    }

    fn wait<'a>(&self, inner: MutexGuard<'a, GateState>) -> MutexGuard<'a, GateState> {
        let woken = self.changed.wait(inner);
        woken.unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of power losses so far. A file operation reads this count when it begins and passes it to `enter`,
    /// which detects a power loss in between.
    pub(super) fn now(&self) -> u64 {
        self.lock().losses
    }

    /// Blocks a file operation while the disk is frozen for a power loss. Rejects an operation that began before the
    /// latest power loss.
    pub(super) fn enter(&self, began: u64) -> Result<GateGuard<'_>, PowerLost> {
        let mut inner = self.lock();
        while inner.frozen && inner.losses == began {
            inner = self.wait(inner);
        }
        if inner.losses != began {
            return Err(PowerLost);
        }
        inner.inside += 1;
        Ok(GateGuard(self))
    }

    /// Blocks new file operations and waits for those in progress. The disk stays frozen until [`thaw`](Self::thaw) or
    /// [`lost`](Self::lost) is called.
    pub(super) fn freeze(&self) {
        let mut inner = self.lock();
        inner.frozen = true;
        self.changed.notify_all();
        while inner.inside > 0 {
            inner = self.wait(inner);
        }
    }

    pub(super) fn thaw(&self) {
        self.lock().frozen = false;
        self.changed.notify_all();
    }

    /// Records a power loss, which fails the blocked operations.
    pub(super) fn lost(&self) {
        let mut inner = self.lock();
        inner.frozen = false;
        inner.losses += 1;
        drop(inner);
        self.changed.notify_all();
    }

    /// Wakes the file operations that wait in `delay`, so that each checks whether its delay should end early.
    pub(super) fn wake(&self) {
        let _inner = self.lock();
        self.changed.notify_all();
    }

    /// Delays a file operation until `until`. Returns early if the disk is frozen, or if `cut_short` is true after a
    /// [`wake`](Self::wake).
    pub(super) fn delay(&self, until: Instant, cut_short: impl Fn() -> bool) {
        let mut inner = self.lock();
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || inner.frozen || cut_short() {
                return;
            }
            let woken = self.changed.wait_timeout(inner, left);
            inner = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}
