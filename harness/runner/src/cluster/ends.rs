//! Tracks the faults injected into a member's process, to decide whether they explain its exit.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use checker::history::{Cause, Exhaustion, How, ObservationRecord, ProcessEvent, ProcessEventKind};
use client::recorder::Recorder;
use failpoints::disk::{Disk, RuleId};
use failpoints::process::{ExitStatus, Handle};
use failpoints::trace::{ArmId, Tracer, Tracers};
use scenarios::plan::Act;
use tokio::sync::{Mutex as AsyncMutex, watch};

use super::{exhaustion, logs};

/// How long a process may take to exit after it was killed. The next constant is the limit after an I/O error.
const KILL_EXIT_LIMIT: Duration = Duration::from_secs(5);
const ERROR_EXIT_LIMIT: Duration = Duration::from_secs(3);

const LAST_LINES: usize = 10;

/// Describes how an armed fault can terminate a process. `None` if the fault is not fatal.
pub(super) fn how(act: &Act) -> Option<How> {
    if act.kills() {
        Some(How::Killed)
    } else {
        act.can_end().then_some(How::Failed)
    }
}

/// The injected faults that can terminate one process. Healing removes no entry, because it does not undo a
/// fault that was already triggered.
pub(super) struct InjectedFaults {
    pub(super) pid: u32,
    pub(super) started: Instant,
    recorder: Recorder,
    list: Mutex<Vec<Injection>>,
    injecting: AsyncMutex<()>,
    has_armed_fault: AtomicBool,
    has_fatal_fault: AtomicBool,
    was_quit: AtomicBool,
    end: watch::Sender<Option<ProcessEvent>>,
}

enum Injection {
    Done(Cause),
    /// A fault that was set in the process through its tracer, which knows whether the fault has been triggered.
    Armed {
        how: How,
        by: String,
        id: ArmId,
        tracer: Arc<Tracer>,
    },
    Disk(Arc<InjectedDiskFault>),
}

impl InjectedFaults {
    pub(super) fn new(pid: u32, started: Instant, recorder: Recorder) -> Self {
        Self {
            pid,
            started,
            recorder,
            list: Mutex::default(),
            injecting: AsyncMutex::default(),
            has_armed_fault: AtomicBool::default(),
            has_fatal_fault: AtomicBool::default(),
            was_quit: AtomicBool::default(),
            end: watch::Sender::new(None),
        }
    }

    fn list(&self) -> MutexGuard<'_, Vec<Injection>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, how: How, by: &str) {
        let at = self.recorder.clock().now();
        let by = by.to_owned();
        self.list().push(Injection::Done(Cause { at, how, by }));
    }

    pub(super) fn forget_alterations(&self) {
        self.list().retain(|injection| !matches!(injection, Injection::Done(cause) if cause.alteration().is_some()));
    }

    /// Records that the process is about to get SIGQUIT, after which it exits as if it had panicked.
    pub(super) fn record_quit(&self, by: &str) {
        self.was_quit.store(true, Ordering::Relaxed);
        self.record(How::Stopped, by);
    }

    /// Hold this guard from before arming a fault until it is registered. The fault may kill the process in between,
    /// and that exit must not be mistaken for a crash.
    pub(super) async fn injecting(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.injecting.lock().await
    }

    pub(super) fn armed(&self, how: How, by: &str, id: ArmId, tracer: &Arc<Tracer>) {
        let (by, tracer) = (by.to_owned(), tracer.clone());
        self.list().push(Injection::Armed {
            how,
            by,
            id,
            tracer,
        });
    }

    /// Notes that a breakpoint or failpoint was set in the process, which may hold one of its threads.
    pub(super) fn note_armed_fault(&self) {
        self.has_armed_fault.store(true, Ordering::Relaxed);
    }

    /// Notes that a breakpoint or failpoint was set that can terminate the process.
    pub(super) fn note_fatal_fault(&self) {
        self.has_fatal_fault.store(true, Ordering::Relaxed);
    }

    /// Whether a fault can terminate the process, whether or not it has been triggered.
    pub(super) fn may_be_fatal(&self) -> bool {
        let is_fault = |injection: &Injection| !matches!(injection, Injection::Done(cause) if matches!(cause.how, How::Unheard | How::Stopped));
        self.has_fatal_fault.load(Ordering::Relaxed) || self.list().iter().any(is_fault)
    }

    pub(super) fn expects_removal(&self) -> bool {
        let is_removal = |injection: &Injection| matches!(injection, Injection::Done(cause) if cause.how == How::Removed);
        self.list().iter().any(is_removal)
    }

    pub(super) fn has_armed_fault(&self) -> bool {
        self.has_armed_fault.load(Ordering::Relaxed)
    }

    /// Whether an injected fault has made a system call of this process fail.
    pub(super) async fn had_injected_errors(&self) -> bool {
        let causes = self.causes().await;
        causes.iter().any(|cause| cause.how == How::Failed)
    }

    pub(super) fn disk(&self, failing: Arc<InjectedDiskFault>) {
        self.list().push(Injection::Disk(failing));
    }

    /// The faults triggered so far, in chronological order.
    async fn causes(&self) -> Vec<Cause> {
        drop(self.injecting().await);
        let clock = self.recorder.clock();
        let mut causes = Vec::new();
        let mut disks = Vec::new();
        for injection in &*self.list() {
            match injection {
                Injection::Done(cause) => causes.push(cause.clone()),
                Injection::Armed {
                    how,
                    by,
                    id,
                    tracer,
                } => causes.extend(tracer.acted(*id).map(|at| Cause {
                    at: clock.at(at),
                    how: *how,
                    by: by.clone(),
                })),
                Injection::Disk(failing) => disks.push(failing.clone()),
            }
        }
        for failing in disks {
            let acted = failing.acted_on(self.started).await;
            causes.extend(acted.map(|at| Cause {
                at: clock.at(at),
                how: failing.how,
                by: failing.by.clone(),
            }));
        }
        causes.sort_by_key(|cause| cause.at);
        causes
    }

    /// Whether the process keeps running. If a fatal fault is pending, first waits for it to take effect.
    pub(super) async fn runs_on(&self, process: &Handle) -> bool {
        let causes = match process.exited() {
            Some(_) => return false,
            None => self.causes().await,
        };
        let has_cause = |how| causes.iter().any(|cause| cause.how == how);
        let limit = if has_cause(How::Killed) {
            KILL_EXIT_LIMIT
        } else if has_cause(How::Failed) {
            ERROR_EXIT_LIMIT
        } else if has_cause(How::Damaged) || causes.iter().any(|cause| cause.alteration().is_some())
        {
            // A member either detects corruption at startup or keeps running.
            ERROR_EXIT_LIMIT.saturating_sub(self.started.elapsed())
        } else {
            return true;
        };
        tokio::time::timeout(limit, process.exit()).await.is_err()
    }

    /// Waits for the process to exit, and records how and why it did.
    pub(super) async fn watch(
        self: Arc<Self>,
        member: String,
        process: Handle,
        tracers: Arc<Tracers>,
        log: (PathBuf, u64),
    ) {
        let status = process.exit().await;
        let at = self.recorder.clock().now();
        if tracers.forget(&process).await {
            self.record(How::Untraced, Cause::TRACER_EXIT);
        }
        let mut end = ProcessEvent {
            at,
            member,
            pid: self.pid,
            event: match status {
                ExitStatus::Code(code) => ProcessEventKind::Exited { code },
                ExitStatus::Signal(signal) => ProcessEventKind::Signalled { signal },
            },
            planned: false,
            causes: self.causes().await,
            last_lines: Vec::new(),
        };
        let is_signalled =
            |cause: &Cause| matches!(cause.how, How::Killed | How::Stopped | How::Untraced);
        let is_as_planned = end.excuse().is_some_and(is_signalled)
            && (end.is_clean() || end.is_termination_request());
        let (path, from) = log;
        if !is_as_planned && !self.was_quit.load(Ordering::Relaxed) {
            end.last_lines = logs::final_lines(&path, from, LAST_LINES);
        }
        end.planned = end.excuse().is_some() && !end.is_failed_join();
        if end.may_be_machine_problem()
            && let Some((problem, evidence)) = exhaustion::find_problem(&path, from)
        {
            let exhausted = ObservationRecord::Exhausted(Exhaustion {
                at,
                member: end.member.clone(),
                pid: self.pid,
                problem,
                evidence,
            });
            let _ = self.recorder.observe(exhausted).await;
        }
        // Releases tracers and disks.
        self.list().clear();
        self.set_end(end.clone());
        let _ = self.recorder.observe(ObservationRecord::Process(end)).await;
    }

    pub(super) fn set_end(&self, end: ProcessEvent) {
        self.end.send_replace(Some(end));
    }

    pub(super) async fn end(&self, process: &Handle) -> Option<ProcessEvent> {
        process.exited()?;
        let mut events = self.end.subscribe();
        let end = events.wait_for(Option::is_some).await.ok()?;
        end.clone()
    }

    /// The exit, if it has been recorded.
    pub(super) fn recorded_end(&self) -> Option<ProcessEvent> {
        self.end.borrow().clone()
    }

    pub(super) fn ended_at(&self) -> Option<u64> {
        self.end.borrow().as_ref().map(|end| end.at)
    }
}

/// A fault injected into a member's disk, whether active or cleared.
pub(super) struct InjectedDiskFault {
    pub(super) how: How,
    pub(super) by: String,
    pub(super) disk: Disk,
    pub(super) rule: RuleId,
    /// The times at which the disk fault was first and last triggered. Set when the fault is cleared.
    pub(super) final_hits: OnceLock<Option<(Instant, Instant)>>,
}

impl InjectedDiskFault {
    /// The time at which the disk fault first affected a process that started at `started`. Corrupt data that was read
    /// once may have been written back, so it also affects every later process.
    async fn acted_on(&self, started: Instant) -> Option<Instant> {
        let (first, last) = self.acted().await?;
        (self.how == How::Damaged || last >= started).then_some(first.max(started))
    }

    pub(super) async fn acted(&self) -> Option<(Instant, Instant)> {
        if let Some(final_hits) = self.final_hits.get() {
            return *final_hits;
        }
        let now = Instant::now();
        let before = |ago| now.checked_sub(ago).unwrap_or(now);
        match self.disk.acted(self.rule).await {
            Ok(acted) => acted.map(|(first, last)| (before(first), before(last))),
            // Without its server, every operation on the disk fails.
            Err(_) => Some((now, now)),
        }
    }

    /// Saves the trigger times. Called just before the fault is cleared.
    pub(super) async fn mark_cleared(&self) {
        let acted = self.acted().await;
        let _ = self.final_hits.set(acted);
    }

    /// Whether the disk fault can still affect a process that starts now.
    pub(super) fn lasts(&self) -> bool {
        match self.final_hits.get() {
            None => true,
            Some(acted) => self.how == How::Damaged && acted.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use client::clock::RunClock;

    use super::*;

    #[tokio::test]
    async fn exit_is_explained_by_a_fault_that_was_still_being_armed() {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, _writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let injected = InjectedFaults::new(1, Instant::now(), recorder);
        let injecting = injected.injecting().await;
        let arm = async {
            tokio::task::yield_now().await;
            injected.record(How::Killed, "torn record");
            drop(injecting);
        };
        let (causes, ()) = tokio::join!(biased; injected.causes(), arm);
        assert_eq!(
            Vec::from_iter(causes.iter().map(|cause| cause.by.as_str())),
            ["torn record"]
        );
    }
}
