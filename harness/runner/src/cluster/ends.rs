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

use super::host::exhaustion;
use super::instruments::delays::ActiveDelays;
use super::roster::lifecycle::{Disruptions, Join};
use super::storage::damage::{self, Damage, Damages};
use super::{LogTail, logs};

/// How long a process may take to exit after it was killed. The next constant is the limit after an I/O error.
const KILL_EXIT_LIMIT: Duration = Duration::from_secs(5);
const ERROR_EXIT_LIMIT: Duration = Duration::from_secs(3);

const LAST_LINES: usize = 10;

/// How often the log of a member with damaged files is searched for their replacement.
const DAMAGE_POLL: Duration = Duration::from_millis(50);

/// How programs report a failed disk, in lowercase: Go and Rust, SQLite, and the signal of a failed memory mapping.
const ERROR_REPORTS: [&str; 5] = [
    "input/output error",
    "no space left on device",
    "disk i/o error",
    "disk is full",
    "sigbus",
];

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
    pub(super) delays: ActiveDelays,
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
        /// The message of the injected error, in lowercase.
        error: Option<String>,
    },
    Disk(Arc<InjectedDiskFault>),
}

/// A fault that has been triggered.
struct Triggered {
    cause: Cause,
    last: Instant,
    /// The message of the injected error, if it is not among [`ERROR_REPORTS`].
    error: Option<String>,
}

impl Triggered {
    /// Whether this is an error that the process survived for a while, and did not report when it exited.
    fn was_survived(&self, exited: Instant, last_lines: &[String]) -> bool {
        let reports_error = |line: &String| {
            let line = line.to_lowercase();
            let mut reports = ERROR_REPORTS.into_iter().chain(self.error.as_deref());
            reports.any(|report| line.contains(report))
        };
        self.cause.how == How::Failed
            && exited.saturating_duration_since(self.last) > ERROR_EXIT_LIMIT
            && !last_lines.is_empty()
            && !last_lines.iter().any(reports_error)
    }
}

/// What is needed to record the exit of a process.
pub(super) struct WatchedProcess {
    pub(super) member: String,
    pub(super) process: Handle,
    pub(super) tracers: Arc<Tracers>,
    pub(super) damages: Damages,
    pub(super) disruptions: Disruptions,
    /// Set if the member had yet to join the cluster when the process started.
    pub(super) join: Option<Join>,
    pub(super) log: PathBuf,
    /// The byte offset in the log at which the process's output starts.
    pub(super) log_from: u64,
}

impl InjectedFaults {
    pub(super) fn new(pid: u32, started: Instant, recorder: Recorder) -> Self {
        Self {
            pid,
            started,
            recorder,
            list: Mutex::default(),
            injecting: AsyncMutex::default(),
            delays: ActiveDelays::default(),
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

    pub(super) fn forget(&self, how: How) {
        self.list()
            .retain(|injection| !matches!(injection, Injection::Done(cause) if cause.how == how));
    }

    /// Forgets all damage but `lasting`. Returns when the process first read flipped bits that are now forgotten.
    pub(super) async fn keep_damage(&self, lasting: &[Damage]) -> Option<u64> {
        let is_over = |injection: &mut Injection| match injection {
            Injection::Done(cause) => {
                matches!(
                    cause.how,
                    How::Damaged | How::FilesDamaged | How::RolledBack
                ) && !damage::has_cause(lasting, cause.how, &cause.by)
            }
            Injection::Disk(fault) => {
                let is_same = |damage: &Damage| matches!(damage, Damage::FlippedReads(other) if Arc::ptr_eq(fault, other));
                fault.how == How::Damaged && !lasting.iter().any(is_same)
            }
            Injection::Armed { .. } => false,
        };
        let forgotten: Vec<_> = self.list().extract_if(.., is_over).collect();
        let mut reads = Vec::new();
        for injection in forgotten {
            match injection {
                Injection::Done(cause) if cause.how == How::Damaged => reads.push(cause.at),
                Injection::Disk(fault) => {
                    let acted = fault.acted().await;
                    reads.extend(acted.map(|(first, _)| self.recorder.clock().at(first)));
                }
                Injection::Done(_) | Injection::Armed { .. } => {}
            }
        }
        reads.into_iter().min()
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

    /// Registers a fault that was set through the tracer, if it can terminate the process.
    pub(super) fn armed(&self, act: &Act, by: &str, id: ArmId, tracer: &Arc<Tracer>) {
        let Some(how) = how(act) else { return };
        let error = act.error().map(|error| {
            let text = error.to_string().to_lowercase();
            // Only Rust appends the error's number.
            text.split(" (").next().unwrap_or_default().to_owned()
        });
        self.list().push(Injection::Armed {
            how,
            by: by.to_owned(),
            id,
            tracer: tracer.clone(),
            error,
        });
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

    /// Whether an injected fault has made a system call of this process fail.
    pub(super) async fn had_injected_errors(&self) -> bool {
        let causes = self.causes().await;
        causes.iter().any(|cause| cause.how == How::Failed)
    }

    pub(super) fn disk(&self, failing: Arc<InjectedDiskFault>) {
        self.list().push(Injection::Disk(failing));
    }

    async fn causes(&self) -> Vec<Cause> {
        let triggered = self.triggered().await;
        triggered.into_iter().map(|fault| fault.cause).collect()
    }

    /// The faults triggered so far, in chronological order.
    async fn triggered(&self) -> Vec<Triggered> {
        drop(self.injecting().await);
        let trigger = |how, by: &str, first, last| Triggered {
            cause: Cause {
                at: self.recorder.clock().at(first),
                how,
                by: by.to_owned(),
            },
            last,
            error: None,
        };
        let mut triggered = Vec::new();
        let mut disks = Vec::new();
        for injection in &*self.list() {
            match injection {
                Injection::Done(cause) => triggered.push(Triggered {
                    cause: cause.clone(),
                    last: Instant::now(),
                    error: None,
                }),
                Injection::Armed {
                    how,
                    by,
                    id,
                    tracer,
                    error,
                } => triggered.extend(tracer.acted(*id).map(|(first, last)| Triggered {
                    error: error.clone(),
                    ..trigger(*how, by, first, last)
                })),
                Injection::Disk(failing) => disks.push(failing.clone()),
            }
        }
        for failing in disks {
            let acted = failing.acted_on(self.started).await;
            triggered
                .extend(acted.map(|(first, last)| trigger(failing.how, &failing.by, first, last)));
        }
        triggered.sort_by_key(|fault| fault.cause.at);
        triggered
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

    /// Waits for the process to exit, and meanwhile ends the damage of files that it replaces.
    async fn wait_for_exit(&self, watched: &WatchedProcess) -> ExitStatus {
        let WatchedProcess {
            member, damages, ..
        } = watched;
        let mut offset = watched.log_from;
        loop {
            let exit = tokio::time::timeout(DAMAGE_POLL, watched.process.exit()).await;
            let mut recoveries = Vec::new();
            if damages.has(member, |_| true) {
                // If the log cannot be read, the damage lasts.
                if let Ok(mut log) = LogTail::open(&watched.log, offset) {
                    let _ = log.each_line(|line| recoveries.extend(damage::recovery_in(line)));
                    offset = log.offset().unwrap_or(offset);
                }
            } else {
                offset = std::fs::metadata(&watched.log).map_or(offset, |log| log.len());
            }
            for recovery in recoveries {
                // The run fails elsewhere if the recorder is gone.
                let _ = damages.recover(member, recovery, Some(self)).await;
            }
            if let Ok(status) = exit {
                return status;
            }
        }
    }

    /// Waits for the process to exit, and records how and why it did.
    pub(super) async fn watch(self: Arc<Self>, watched: WatchedProcess) {
        let status = self.wait_for_exit(&watched).await;
        let exited = Instant::now();
        let at = self.recorder.clock().now();
        let WatchedProcess {
            member,
            process,
            tracers,
            disruptions,
            join,
            log: path,
            log_from: from,
            ..
        } = watched;
        if tracers.forget(&process).await {
            self.record(How::Untraced, Cause::TRACER_EXIT);
        }
        if join.is_some_and(|join| !join.is_disturbed(&disruptions)) {
            self.forget(How::Unheard);
        }
        let triggered = self.triggered().await;
        let mut end = ProcessEvent {
            at,
            member,
            pid: self.pid,
            event: match status {
                ExitStatus::Code(code) => ProcessEventKind::Exited { code },
                ExitStatus::Signal(signal) => ProcessEventKind::Signalled { signal },
            },
            planned: false,
            causes: triggered.iter().map(|fault| fault.cause.clone()).collect(),
            last_lines: Vec::new(),
        };
        let is_signalled =
            |cause: &Cause| matches!(cause.how, How::Killed | How::Stopped | How::Untraced);
        let is_as_planned = end.excuse().is_some_and(is_signalled)
            && (end.is_clean() || end.is_termination_request());
        if !is_as_planned && !self.was_quit.load(Ordering::Relaxed) {
            end.last_lines = logs::final_lines(&path, from, LAST_LINES);
        }
        end.causes = triggered
            .into_iter()
            .filter(|fault| !fault.was_survived(exited, &end.last_lines))
            .map(|fault| fault.cause)
            .collect();
        if end.excuse().is_some_and(|cause| cause.how == How::Killed) {
            end.last_lines = logs::interrupted_report(&path, from, LAST_LINES);
        }
        end.planned = end.excuse().is_some() && !end.is_failed_join();
        if let Some(cause) = end.excuse() {
            disruptions.note(cause.at);
        }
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
    pub(super) is_of_files_read_at_start: bool,
    /// The times at which the disk fault was first and last triggered. Set when the fault is cleared.
    pub(super) final_hits: OnceLock<Option<(Instant, Instant)>>,
}

impl InjectedDiskFault {
    /// The times at which the disk fault first and last affected a process that started at `started`. Corrupt data that
    /// was read once may have been written back, so it also affects later processes.
    async fn acted_on(&self, started: Instant) -> Option<(Instant, Instant)> {
        let (first, last) = self.acted().await?;
        (self.how == How::Damaged || last >= started).then_some((first.max(started), last))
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

    pub(super) fn is_cleared(&self) -> bool {
        self.final_hits.get().is_some()
    }
}

#[cfg(test)]
mod tests {
    use client::clock::RunClock;

    use super::*;

    #[test]
    fn an_old_error_explains_only_an_exit_that_reports_it() {
        let last = Instant::now();
        let was_survived = |how, seconds, line: &str| {
            let by = "fault".to_owned();
            let fault = Triggered {
                cause: Cause { at: 0, how, by },
                last,
                error: Some("too many open files".into()),
            };
            fault.was_survived(last + Duration::from_secs(seconds), &[line.to_owned()])
        };
        let unrelated = "panic: tocommit(9) is out of range";
        assert!(was_survived(How::Failed, 4, unrelated));
        assert!(!was_survived(How::Failed, 1, unrelated));
        assert!(!was_survived(How::Damaged, 4, unrelated));
        for report in [
            "No space left on device (os error 28)",
            "open: too many open files",
        ] {
            assert!(!was_survived(How::Failed, 60, report));
        }
    }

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
