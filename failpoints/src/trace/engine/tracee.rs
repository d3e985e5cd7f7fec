//! The state of the traced process: its threads and armed faults.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::time::{Duration, Instant};

use nix::sys::signalfd::SignalFd;
use serde_json::json;

use super::delays::DelaySchedule;
use super::out::MessageWriter;
use super::points::{Breakpoints, MemoryFile};
use super::recorder::Recorder;
use super::thread::Thread;
use super::{paths, thread};
use crate::helper::{Message, Request};
use crate::pattern::CallPattern;
use crate::recording::monotonic_ns;
use crate::trace::wire::{Notice, OriginalBytes, Rejection, TracerRequest};
use crate::trace::{Act, Arm, ArmId, Delays, Edge, Event, Point, ReleasedBy};

/// Timeout for threads to stop. Only an uninterruptible system call, such as on a hung disk, takes longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// After this long, a thread in uninterruptible sleep counts as stopped: it will stop before its next instruction.
const UNINTERRUPTIBLE_GRACE: Duration = Duration::from_millis(2);
/// The maximum number of wait statuses handled before checking for requests.
const STATUS_BATCH: usize = 512;

pub(super) struct ArmedFault {
    pub(super) arm: Arm,
    pub(super) matched: u64,
    pub(super) acted: u64,
    pub(super) calls: BTreeSet<u64>,
    pub(super) pattern: Option<CallPattern>,
    /// The file descriptor of a write that this fault shortened. The next write to it fails or kills the process.
    pub(super) cut: Option<u64>,
    /// If set, this decides which breakpoints are set and which hits are held.
    pub(super) delays: Option<DelaySchedule>,
}

impl ArmedFault {
    fn new(arm: Arm) -> Self {
        Self {
            arm,
            matched: 0,
            acted: 0,
            calls: BTreeSet::new(),
            pattern: None,
            cut: None,
            delays: None,
        }
    }

    fn of_delays(addresses: Vec<u64>, delays: Delays) -> Self {
        let uptime = Duration::from_nanos(monotonic_ns());
        let schedule = DelaySchedule::new(delays, &addresses, Instant::now(), uptime);
        let point = Point::Code {
            addresses,
            entry: false,
        };
        Self {
            delays: Some(schedule),
            ..Self::new(Arm::new("delays", point, Act::Report))
        }
    }

    /// Counts that a thread reached the fault's point. Returns the number of this hit, and whether the fault triggers
    /// on it.
    pub(super) fn count(&mut self) -> (u64, bool) {
        self.matched += 1;
        let act =
            self.matched >= self.arm.hit && (self.arm.times == 0 || self.acted < self.arm.times);
        self.acted += u64::from(act);
        (self.matched, act)
    }

    /// Whether the fault is armed on this edge (entry or return) of a system call.
    pub(super) fn is_at(&self, side: Edge) -> bool {
        matches!(self.arm.point, Point::Syscall { at, .. } if at == side)
    }
}

pub(super) struct Tracee {
    pub(super) pid: i32,
    /// The process's start time, which detects pid reuse.
    start_time: Option<u64>,
    pub(super) signals: SignalFd,
    pub(super) out: MessageWriter,
    pub(super) memory: MemoryFile,
    pub(super) threads: BTreeMap<i32, Thread>,
    pub(super) arms: BTreeMap<ArmId, ArmedFault>,
    pub(super) points: Breakpoints,
    pub(super) recorder: Option<Recorder>,
    /// Set while the tracer is detaching: each thread is detached when it next stops.
    pub(super) detaching: bool,
    /// Set while one thread is single-stepped: the others stay stopped, with their wait statuses saved in `parked`.
    pub(super) world_stops: bool,
    pub(super) parked: VecDeque<(i32, i32)>,
    /// The goroutine and function address of each call that will restart after growing its stack.
    pub(super) restarting: HashSet<(u64, u64)>,
    /// Set once a fault has killed the process.
    pub(super) killed: bool,
    busy: bool,
    /// The breakpoints last reported to the harness.
    announced: OriginalBytes,
    /// The addresses of delays that have not begun yet.
    sites: BTreeMap<ArmId, Vec<u64>>,
}

impl Tracee {
    pub(super) fn new(pid: i32, signals: SignalFd, out: MessageWriter) -> Self {
        Self {
            pid,
            start_time: thread::start_time(pid),
            signals,
            out,
            memory: MemoryFile::closed(),
            threads: BTreeMap::new(),
            arms: BTreeMap::new(),
            points: Breakpoints::default(),
            recorder: None,
            detaching: false,
            world_stops: false,
            parked: VecDeque::new(),
            restarting: HashSet::new(),
            killed: false,
            busy: false,
            announced: OriginalBytes::new(),
            sites: BTreeMap::new(),
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.busy
    }

    pub(super) fn mark_pending(&mut self) {
        self.busy = true;
    }

    /// Handles pending wait statuses without blocking.
    pub(super) fn poll_threads(&mut self) {
        while let Ok(Some(_)) = self.signals.read_signal() {}
        self.busy = true;
        for _ in 0..STATUS_BATCH {
            if !self.world_stops
                && let Some((tid, status)) = self.parked.pop_front()
            {
                self.on_status(tid, status);
                continue;
            }
            match crate::trace::sys::wait(-1, false) {
                Ok(Some((tid, status))) => self.on_status(tid, status),
                _ => {
                    self.busy = false;
                    return;
                }
            }
        }
    }

    pub(super) fn handle_request(&mut self, request: Request<TracerRequest>) {
        let done = match request.what {
            TracerRequest::Arm(id, arm) => prepare(arm)
                .map_err(Rejection::Bad)
                .and_then(|armed| self.arm(id, armed)),
            TracerRequest::Sites(id, addresses) => {
                self.sites.entry(id).or_default().extend(addresses);
                Ok(())
            }
            TracerRequest::Delay(id, delays) => {
                let addresses = self.sites.remove(&id).unwrap_or_default();
                self.arm(id, ArmedFault::of_delays(addresses, delays))
            }
            TracerRequest::Disarm(id) => self.disarm(id),
            TracerRequest::Record(options) => self.record(options),
            TracerRequest::Release(id) => {
                self.release(id, ReleasedBy::Release);
                Ok(())
            }
        };
        self.out
            .send(&Message::Response(request.id, Ok(json!(done))));
    }

    fn arm(&mut self, id: ArmId, armed: ArmedFault) -> Result<(), Rejection> {
        if self.start_time.is_none() || thread::start_time(self.pid) != self.start_time {
            return Err(Rejection::Ended);
        }
        let done = self.activate(id, armed);
        if done.is_err() {
            let _ = self.disarm(id);
        }
        done
    }

    fn activate(&mut self, id: ArmId, mut armed: ArmedFault) -> Result<(), Rejection> {
        self.detaching = false;
        // A `clone` that began before its thread was seized creates an untraced thread, which a breakpoint would kill. It
        // appears in /proc only once that call is over.
        while self.seize()? {
            self.refresh_threads().map_err(Rejection::Kernel)?;
        }
        if let Point::Code { addresses, entry } = &armed.arm.point {
            self.points
                .add(id, addresses, *entry, &self.memory)
                .map_err(Rejection::Bad)?;
            self.report_breakpoints();
        }
        if let Some(delays) = &mut armed.delays {
            delays.original_bytes = self.points.original_bytes();
            self.points.remove(id, &self.memory);
        }
        self.arms.insert(id, armed);
        self.refresh_threads().map_err(Rejection::Kernel)?;
        // The process may have exited or exec'd in the meantime. If a fault killed it, arming succeeded.
        if self.killed || self.arms.contains_key(&id) {
            Ok(())
        } else {
            Err(Rejection::Ended)
        }
    }

    /// Disarms a fault. Succeeds if it is already disarmed.
    fn disarm(&mut self, id: ArmId) -> Result<(), Rejection> {
        self.points.remove(id, &self.memory);
        let known = self.arms.remove(&id).is_some();
        self.report_breakpoints();
        self.release(id, ReleasedBy::Disarm);
        if self.arms.is_empty() {
            self.detach().map_err(Rejection::Kernel)
        } else if known {
            self.refresh_threads().map_err(Rejection::Kernel)
        } else {
            Ok(())
        }
    }

    /// Reports the breakpoints to the harness, so that another tracer can remove them if this one is killed.
    fn report_breakpoints(&mut self) {
        let mut original_bytes = self.points.original_bytes();
        for delays in self.arms.values().flat_map(|armed| &armed.delays) {
            original_bytes.extend(&delays.original_bytes);
        }
        original_bytes.sort_unstable();
        original_bytes.dedup();
        if original_bytes != self.announced {
            self.out
                .send(&Message::Event(Notice::Breakpoints(original_bytes.clone())));
            self.announced = original_bytes;
        }
    }

    /// Interrupts every thread, so that each is resumed in the ptrace mode that the currently armed faults need.
    fn refresh_threads(&mut self) -> Result<(), String> {
        self.interrupt_all();
        self.wait_until_stopped()
    }

    fn interrupt_all(&mut self) {
        let all: Vec<i32> = self.threads.keys().copied().collect();
        for tid in all {
            self.interrupt(tid);
        }
    }

    /// Waits until every thread that was interrupted has stopped, or cannot run.
    pub(super) fn wait_until_stopped(&mut self) -> Result<(), String> {
        let start = Instant::now();
        loop {
            self.poll_threads();
            let waited = start.elapsed();
            let threads = self.threads.iter();
            let waiting: Vec<i32> = threads
                .filter(|(_, thread)| thread.interrupted)
                .map(|(tid, _)| *tid)
                .collect();
            let is_stopped = |tid: &i32| {
                waited > UNINTERRUPTIBLE_GRACE
                    && thread::state(self.pid, *tid) == Some('D')
                    && !thread::may_be_cloning(self.pid, *tid)
            };
            if waiting.iter().all(is_stopped) {
                return Ok(());
            }
            if waited > STOP_TIMEOUT {
                return Err(format!("threads {waiting:?} do not stop"));
            }
            if !self.busy {
                let soon = Instant::now() + Duration::from_millis(1);
                super::wait(self, false, Some(soon));
            }
        }
    }

    /// Removes the breakpoints that a killed tracer left behind.
    pub(super) fn clear(&mut self, original_bytes: OriginalBytes) -> Result<(), String> {
        match self.seize() {
            Ok(_) => {}
            Err(Rejection::Ended) => return Ok(()),
            Err(Rejection::Bad(reason) | Rejection::Kernel(reason)) => return Err(reason),
        }
        self.points.restore(original_bytes, &self.memory);
        self.detach()
    }

    /// Disarms all faults and, unless the process is recorded, detaches from it.
    pub(super) fn detach(&mut self) -> Result<(), String> {
        let arms: Vec<ArmId> = self.arms.keys().copied().collect();
        for id in arms {
            self.points.remove(id, &self.memory);
        }
        self.arms.clear();
        self.report_breakpoints();
        self.restarting.clear();
        self.detaching = self.recorder.is_none();
        self.release_all(ReleasedBy::Disarm);
        if !self.detaching {
            return Ok(());
        }
        let start = Instant::now();
        while !self.threads.is_empty() {
            self.interrupt_all();
            self.poll_threads();
            if start.elapsed() > STOP_TIMEOUT {
                let left: Vec<_> = self.threads.keys().collect();
                return Err(format!(
                    "threads {left:?} do not stop; they will be detached when they do"
                ));
            }
            if !self.threads.is_empty() && !self.busy {
                let soon = Instant::now() + Duration::from_millis(20);
                super::wait(self, false, Some(soon));
            }
        }
        self.points.forget();
        Ok(())
    }

    /// Forgets all faults and threads after the process has exited or exec'd.
    pub(super) fn forget(&mut self, event: Event) {
        self.release_all(ReleasedBy::Death);
        if !self.arms.is_empty() {
            self.out.event(event);
        }
        self.arms.clear();
        self.threads.clear();
        self.parked.clear();
        self.restarting.clear();
        self.points.forget();
        self.report_breakpoints();
        self.memory = MemoryFile::closed();
    }
}

/// Validates a fault before attaching to the process.
fn prepare(arm: Arm) -> Result<ArmedFault, String> {
    if arm.hit == 0 {
        return Err("hits count from 1: `hit` is 0".into());
    }
    let mut armed = ArmedFault::new(arm);
    match &armed.arm.point {
        Point::Code { addresses, entry } => {
            if addresses.is_empty() {
                return Err("no addresses".into());
            }
            match armed.arm.act {
                Act::Skip { .. } if !entry => {
                    return Err("only a function's entry can be skipped".into());
                }
                Act::Fail { .. } | Act::Short { .. } => {
                    return Err(
                        "errors and short writes can be injected only into system calls".into(),
                    );
                }
                _ => {}
            }
        }
        Point::Syscall { calls, path, at } => {
            armed.calls = paths::numbers(calls)?;
            let pattern = path.as_deref().map(CallPattern::new).transpose();
            armed.pattern = pattern.map_err(|e| format!("path: {e}"))?;
            paths::check(&armed.arm.act, calls, *at)?;
        }
    }
    Ok(armed)
}
