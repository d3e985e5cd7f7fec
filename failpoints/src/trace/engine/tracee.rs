//! The traced process: what is armed, and in force on which thread.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::time::{Duration, Instant};

use nix::sys::signalfd::SignalFd;
use serde_json::json;

use super::out::Out;
use super::points::{MemoryFile, Points};
use super::thread::Thread;
use super::{paths, thread};
use crate::helper::{Message, Order};
use crate::pattern::Pattern;
use crate::trace::wire::{Notice, Planted, Refusal, What};
use crate::trace::{Act, Arm, ArmId, Edge, Event, Point, ReleasedBy};

/// How long threads may take to stop. Longer only in system calls that cannot
/// be interrupted, on a hanging disk.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// After this long a thread that cannot be interrupted counts as stopped: it
/// does stop before its next instruction.
const STOP_PATIENCE: Duration = Duration::from_millis(2);
/// News handled before orders are looked at.
const AT_ONCE: usize = 512;

pub(super) struct Armed {
    pub(super) arm: Arm,
    pub(super) matched: u64,
    pub(super) acted: u64,
    /// Numbers of its system calls.
    pub(super) calls: BTreeSet<u64>,
    pub(super) pattern: Option<Pattern>,
    /// The file descriptor of a write that was cut short.
    pub(super) cut: Option<u64>,
}

impl Armed {
    /// Counts a hit: its number, and whether to act on it.
    pub(super) fn count(&mut self) -> (u64, bool) {
        self.matched += 1;
        let act =
            self.matched >= self.arm.hit && (self.arm.times == 0 || self.acted < self.arm.times);
        self.acted += u64::from(act);
        (self.matched, act)
    }

    /// Whether it is armed at this side of system calls.
    pub(super) fn is_at(&self, side: Edge) -> bool {
        matches!(self.arm.point, Point::Syscall { at, .. } if at == side)
    }
}

pub(super) struct Tracee {
    pub(super) pid: i32,
    /// Start time; another process with this pid has another.
    birth: Option<u64>,
    pub(super) signals: SignalFd,
    pub(super) out: Out,
    pub(super) memory: MemoryFile,
    pub(super) threads: BTreeMap<i32, Thread>,
    pub(super) arms: BTreeMap<ArmId, Armed>,
    pub(super) points: Points,
    /// Threads are detached as they stop.
    pub(super) leaving: bool,
    /// Threads stay stopped, with their wait statuses saved in `parked`.
    pub(super) world_stops: bool,
    pub(super) parked: VecDeque<(i32, i32)>,
    /// Goroutine and address of calls that will start again.
    pub(super) restarting: HashSet<(u64, u64)>,
    /// An arm killed the process.
    pub(super) killed: bool,
    busy: bool,
    /// What was last reported as planted.
    announced: Planted,
}

impl Tracee {
    pub(super) fn new(pid: i32, signals: SignalFd, out: Out) -> Self {
        Self {
            pid,
            birth: thread::birth(pid),
            signals,
            out,
            memory: MemoryFile::closed(),
            threads: BTreeMap::new(),
            arms: BTreeMap::new(),
            points: Points::default(),
            leaving: false,
            world_stops: false,
            parked: VecDeque::new(),
            restarting: HashSet::new(),
            killed: false,
            busy: false,
            announced: Planted::new(),
        }
    }

    /// Whether there may be news already.
    pub(super) fn is_busy(&self) -> bool {
        self.busy
    }

    /// Wait statuses are pending.
    pub(super) fn look_again(&mut self) {
        self.busy = true;
    }

    /// Takes what the kernel has to say, without waiting.
    pub(super) fn news(&mut self) {
        while let Ok(Some(_)) = self.signals.read_signal() {}
        self.busy = true;
        for _ in 0..AT_ONCE {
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

    pub(super) fn obey(&mut self, order: Order<What>) {
        let done = match order.what {
            What::Arm(id, arm) => self.arm(id, arm),
            What::Disarm(id) => self.disarm(id),
            What::Release(id) => {
                self.release(id, ReleasedBy::Release);
                Ok(())
            }
        };
        self.out.say(&Message::Answer(order.id, Ok(json!(done))));
    }

    fn arm(&mut self, id: ArmId, arm: Arm) -> Result<(), Refusal> {
        let armed = prepare(arm).map_err(Refusal::Bad)?;
        if self.birth.is_none() || thread::birth(self.pid) != self.birth {
            return Err(Refusal::Ended);
        }
        let done = self.put_in_force(id, armed);
        if done.is_err() {
            let _ = self.disarm(id);
        }
        done
    }

    fn put_in_force(&mut self, id: ArmId, armed: Armed) -> Result<(), Refusal> {
        self.leaving = false;
        self.seize()?;
        if let Point::Code { addresses, entry } = &armed.arm.point {
            self.points
                .add(id, addresses, *entry, &self.memory)
                .map_err(Refusal::Bad)?;
            self.report_planted();
        }
        self.arms.insert(id, armed);
        self.change().map_err(Refusal::Kernel)?;
        // The program may have ended, or executed another, meanwhile. If it was
        // killed at a point, the arm was in force.
        match self.killed || self.arms.contains_key(&id) {
            true => Ok(()),
            false => Err(Refusal::Ended),
        }
    }

    /// Also right for an arm that is gone already.
    fn disarm(&mut self, id: ArmId) -> Result<(), Refusal> {
        self.points.remove(id, &self.memory);
        self.report_planted();
        let known = self.arms.remove(&id).is_some();
        self.release(id, ReleasedBy::Disarm);
        if self.arms.is_empty() {
            self.leave().map_err(Refusal::Kernel)
        } else if known {
            self.change().map_err(Refusal::Kernel)
        } else {
            Ok(())
        }
    }

    /// So that another can put the bytes back if we cannot.
    fn report_planted(&mut self) {
        let planted = self.points.planted();
        if planted != self.announced {
            self.out
                .say(&Message::Event(Notice::Planted(planted.clone())));
            self.announced = planted;
        }
    }

    /// Puts what is armed now in force on every thread: each goes on by it from its next stop.
    fn change(&mut self) -> Result<(), String> {
        self.interrupt_all();
        self.until_stopped()
    }

    fn interrupt_all(&mut self) {
        let all: Vec<i32> = self.threads.keys().copied().collect();
        for tid in all {
            self.interrupt(tid);
        }
    }

    /// Waits until every thread that was interrupted has stopped, or cannot run.
    pub(super) fn until_stopped(&mut self) -> Result<(), String> {
        let start = Instant::now();
        loop {
            self.news();
            let waited = start.elapsed();
            let threads = self.threads.iter();
            let waiting: Vec<i32> = threads
                .filter(|(_, thread)| thread.interrupted)
                .map(|(tid, _)| *tid)
                .collect();
            let is_stopped =
                |tid: &i32| waited > STOP_PATIENCE && thread::state(self.pid, *tid) == Some('D');
            if waiting.iter().all(is_stopped) {
                return Ok(());
            }
            if waited > STOP_LIMIT {
                return Err(format!("threads {waiting:?} do not stop"));
            }
            if !self.busy {
                let soon = Instant::now() + Duration::from_millis(1);
                super::wait(self, false, Some(soon));
            }
        }
    }

    /// Takes away what a tracer left that was killed.
    pub(super) fn clear(&mut self, planted: Planted) -> Result<(), String> {
        match self.seize() {
            Ok(()) => {}
            Err(Refusal::Ended) => return Ok(()),
            Err(Refusal::Bad(reason) | Refusal::Kernel(reason)) => return Err(reason),
        }
        self.points.uncover(planted, &self.memory);
        self.leave()
    }

    /// Disarms all and detaches, leaving the process as it was.
    pub(super) fn leave(&mut self) -> Result<(), String> {
        let arms: Vec<ArmId> = self.arms.keys().copied().collect();
        for id in arms {
            self.points.remove(id, &self.memory);
        }
        self.report_planted();
        self.arms.clear();
        self.restarting.clear();
        self.leaving = true;
        self.release_all(ReleasedBy::Disarm);
        let start = Instant::now();
        while !self.threads.is_empty() {
            self.interrupt_all();
            self.news();
            if start.elapsed() > STOP_LIMIT {
                let left: Vec<_> = self.threads.keys().collect();
                return Err(format!(
                    "threads {left:?} do not stop; they are let go when they do"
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

    /// The process is gone, or its program is: so is all that was armed.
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
        self.report_planted();
        self.memory = MemoryFile::closed();
    }
}

/// Checks what can be checked before the process is touched.
fn prepare(arm: Arm) -> Result<Armed, String> {
    if arm.hit == 0 {
        return Err("hits count from 1: `hit` is 0".into());
    }
    let mut armed = Armed {
        arm,
        matched: 0,
        acted: 0,
        calls: BTreeSet::new(),
        pattern: None,
        cut: None,
    };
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
                    return Err("only system calls fail or write short".into());
                }
                _ => {}
            }
        }
        Point::Syscall { calls, path, at } => {
            if !armed.arm.called_from.is_empty() {
                return Err("`called_from` is for code points".into());
            }
            armed.calls = paths::numbers(calls)?;
            let pattern = path.as_deref().map(Pattern::new).transpose();
            armed.pattern = pattern.map_err(|e| format!("path: {e}"))?;
            paths::check(&armed.arm.act, calls, *at)?;
        }
    }
    Ok(armed)
}
