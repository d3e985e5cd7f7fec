//! Ends of members' processes: what the plan did that can end one, and which end is its doing.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use checker::history::{Cause, Exhaustion, How, ObservationRecord, ProcessEvent, ProcessEventKind};
use failpoints::disk::{Disk, RuleId};
use failpoints::process::{ExitStatus, Handle};
use failpoints::trace::{ArmId, Tracer, Tracers};
use scenarios::plan::Act;
use tokio::sync::{Mutex as AsyncMutex, watch};

use super::{exhaustion, logs};
use crate::recorder::Recorder;

/// How long a process may take to end that was killed, and one that cannot read or write its files.
const DIES_WITHIN: Duration = Duration::from_secs(5);
const GIVES_UP_WITHIN: Duration = Duration::from_secs(3);

/// Lines kept of the end of its log.
const LAST_LINES: usize = 10;

/// How an armed fault can end a process, if it can.
pub(super) fn how(act: &Act) -> Option<How> {
    match act.kills() {
        true => Some(How::Killed),
        false => act.can_end().then_some(How::Failed),
    }
}

/// Everything that the plan does to one process and that can end it. Nothing is taken off it: what has acted has
/// acted, whatever is healed later.
pub(super) struct Doings {
    pub(super) pid: u32,
    pub(super) started: Instant,
    recorder: Recorder,
    list: Mutex<Vec<Doing>>,
    injecting: AsyncMutex<()>,
    has_armed_fault: AtomicBool,
    /// The process's end, once it is written down.
    end: watch::Sender<Option<ProcessEvent>>,
}

enum Doing {
    Done(Cause),
    /// By a tracer, who knows whether it has acted.
    Armed {
        how: How,
        by: String,
        id: ArmId,
        tracer: Arc<Tracer>,
    },
    Disk(Arc<Failing>),
}

impl Doings {
    pub(super) fn new(pid: u32, started: Instant, recorder: Recorder) -> Self {
        Self {
            pid,
            started,
            recorder,
            list: Mutex::default(),
            injecting: AsyncMutex::default(),
            has_armed_fault: AtomicBool::default(),
            end: watch::Sender::new(None),
        }
    }

    fn list(&self) -> MutexGuard<'_, Vec<Doing>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something is done to it now.
    pub(super) fn done(&self, how: How, by: &str) {
        let at = self.recorder.clock().now();
        let by = by.to_owned();
        self.list().push(Doing::Done(Cause { at, how, by }));
    }

    /// To be held from before a fault is armed until it is listed here. It may end the process before the helper
    /// that arms it has answered, and that end must not be taken for a crash.
    pub(super) async fn injecting(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.injecting.lock().await
    }

    pub(super) fn armed(&self, how: How, by: &str, id: ArmId, tracer: &Arc<Tracer>) {
        let (by, tracer) = (by.to_owned(), tracer.clone());
        self.list().push(Doing::Armed {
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

    pub(super) fn has_armed_fault(&self) -> bool {
        self.has_armed_fault.load(Ordering::Relaxed)
    }

    /// Whether a fault has made one of its system calls fail.
    pub(super) async fn had_injected_errors(&self) -> bool {
        let causes = self.causes().await;
        causes.iter().any(|cause| cause.how == How::Failed)
    }

    pub(super) fn disk(&self, failing: Arc<Failing>) {
        self.list().push(Doing::Disk(failing));
    }

    /// What has acted on it so far, in the order of time.
    async fn causes(&self) -> Vec<Cause> {
        drop(self.injecting().await);
        let clock = self.recorder.clock();
        let mut causes = Vec::new();
        let mut disks = Vec::new();
        for doing in &*self.list() {
            match doing {
                Doing::Done(cause) => causes.push(cause.clone()),
                Doing::Armed {
                    how,
                    by,
                    id,
                    tracer,
                } => causes.extend(tracer.acted(*id).map(|at| Cause {
                    at: clock.at(at),
                    how: *how,
                    by: by.clone(),
                })),
                Doing::Disk(failing) => disks.push(failing.clone()),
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

    /// Waits for the end of a process that has been dealt what it should not survive. Says whether it runs on.
    pub(super) async fn runs_on(&self, process: &Handle) -> bool {
        let causes = match process.exited() {
            Some(_) => return false,
            None => self.causes().await,
        };
        let dealt = |how| causes.iter().any(|cause| cause.how == how);
        let limit = match dealt(How::Killed) {
            true => DIES_WITHIN,
            false if dealt(How::Failed) => GIVES_UP_WITHIN,
            // It finds that as it starts, or goes on.
            false if dealt(How::Damaged) => GIVES_UP_WITHIN.saturating_sub(self.started.elapsed()),
            false => return true,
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
            self.done(How::Stopped, "the end of its tracer");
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
        let signalled = |cause: &Cause| matches!(cause.how, How::Killed | How::Stopped);
        let (path, from) = log;
        if !end.excuse().is_some_and(signalled) {
            end.last_lines = logs::last_words(&path, from, LAST_LINES);
        }
        end.planned = end.excuse().is_some();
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
        self.end.send_replace(Some(end.clone()));
        let _ = self.recorder.observe(ObservationRecord::Process(end)).await;
    }

    /// How the process ended, where it has.
    pub(super) async fn end(&self, process: &Handle) -> Option<ProcessEvent> {
        process.exited()?;
        let mut end = self.end.subscribe();
        let end = end.wait_for(Option::is_some).await.ok()?;
        end.clone()
    }

    /// When it ended, as far as that is known.
    pub(super) fn ended_at(&self) -> Option<u64> {
        self.end.borrow().as_ref().map(|end| end.at)
    }
}

/// A fault of a member's disk, in force or not.
pub(super) struct Failing {
    pub(super) how: How,
    pub(super) by: String,
    pub(super) disk: Disk,
    pub(super) rule: RuleId,
    /// When it had acted first, and last, by the time it was taken back.
    pub(super) over: OnceLock<Option<(Instant, Instant)>>,
}

impl Failing {
    /// When it acted first on a process that was started then. What was read wrongly once may have been written
    /// down: that acts on every later process, too.
    async fn acted_on(&self, started: Instant) -> Option<Instant> {
        let (first, last) = self.acted().await?;
        (self.how == How::Damaged || last >= started).then_some(first.max(started))
    }

    pub(super) async fn acted(&self) -> Option<(Instant, Instant)> {
        if let Some(over) = self.over.get() {
            return *over;
        }
        let now = Instant::now();
        let before = |ago| now.checked_sub(ago).unwrap_or(now);
        match self.disk.acted(self.rule).await {
            Ok(acted) => acted.map(|(first, last)| (before(first), before(last))),
            // Without its server the disk fails in everything.
            Err(_) => Some((now, now)),
        }
    }

    /// It is about to be taken back.
    pub(super) async fn is_over(&self) {
        let acted = self.acted().await;
        let _ = self.over.set(acted);
    }

    /// Whether it can still act on a process that is started now.
    pub(super) fn lasts(&self) -> bool {
        match self.over.get() {
            None => true,
            Some(acted) => self.how == How::Damaged && acted.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::RunClock;

    #[tokio::test]
    async fn an_end_is_explained_by_a_fault_that_was_still_being_armed() {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, _writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let doings = Doings::new(1, Instant::now(), recorder);
        let injecting = doings.injecting().await;
        let arm = async {
            tokio::task::yield_now().await;
            doings.done(How::Killed, "torn record");
            drop(injecting);
        };
        let (causes, ()) = tokio::join!(biased; doings.causes(), arm);
        assert_eq!(
            Vec::from_iter(causes.iter().map(|cause| cause.by.as_str())),
            ["torn record"]
        );
    }
}
