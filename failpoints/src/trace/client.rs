//! The client that the harness uses to control tracer processes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use tokio::sync::{Mutex as AsyncMutex, broadcast};

use super::wire::{
    ADDRESSES_AT_ONCE, CLEAR, Notice, OriginalBytes, Rejection, SUBCOMMAND, TracerRequest,
    TracerResponse,
};
use super::{Arm, ArmId, Delays, Event, TraceError};
use crate::helper::{self, Helper, RequestError, StartError, lock};
use crate::process::Handle;

const EVENT_BUFFER: usize = 4096;

struct TracerState {
    events: broadcast::Sender<Event>,
    /// The time at which each fault first triggered.
    acted: Mutex<HashMap<ArmId, (Instant, Instant)>>,
    original_bytes: Mutex<OriginalBytes>,
}

/// Traces one process; see the [module](super).
///
/// Dropping it disarms all faults, resumes held threads and stops the tracer process.
pub struct Tracer {
    helper: Helper,
    pid: i32,
    shared: Arc<TracerState>,
    last: AtomicU64,
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tracer").field("pid", &self.pid).finish()
    }
}

impl Tracer {
    /// Starts a tracer for a process. The tracer does not attach until the first fault is armed.
    ///
    /// `launcher` is the absolute path of an executable that calls [`tracer_main`](super::tracer_main) first; normally
    /// [`std::env::current_exe`].
    pub async fn start(launcher: &Path, pid: i32) -> Result<Self, TraceError> {
        if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            return Err(TraceError::Unsupported(std::env::consts::ARCH));
        }
        let shared = Arc::new(TracerState {
            events: broadcast::Sender::new(EVENT_BUFFER),
            acted: Mutex::default(),
            original_bytes: Mutex::default(),
        });
        let (for_events, for_exit) = (Arc::clone(&shared), Arc::clone(&shared));
        let path = launcher.to_owned();
        let on_exit = move |exited_cleanly: bool| {
            if !exited_cleanly {
                remove_breakpoints(&path, pid, &lock(&for_exit.original_bytes));
            }
            let _ = for_exit.events.send(Event::TracerEnded);
        };
        let handle = move |notice| for_events.handle(notice);
        let helper = Helper::start(launcher, SUBCOMMAND, &[pid.to_string()], handle, on_exit).await;
        let path = launcher.to_owned();
        let helper = helper.map_err(|error| match error {
            StartError::Io(source) => TraceError::Start { path, source },
            StartError::Silent | StartError::Refused(_) => TraceError::NotATracer { path },
        })?;
        Ok(Self {
            helper,
            pid,
            shared,
            last: AtomicU64::new(1),
        })
    }

    pub fn pid(&self) -> i32 {
        self.pid
    }

    pub async fn is_running(&self) -> bool {
        // No fault has ID 0, so this request is only a ping.
        let response = self.release(ArmId(0)).await;
        !matches!(response, Err(TraceError::TracerEnded { .. }))
    }

    /// Arms a fault, and resolves once it is active on every thread.
    ///
    /// If the future is dropped early or the call fails, the fault is not left armed.
    pub async fn arm(&self, arm: Arm) -> Result<ArmId, TraceError> {
        let name = arm.name.clone();
        let id = self.next_id();
        self.add_fault(id, &name, TracerRequest::Arm(id, arm)).await
    }

    /// Holds some of the threads that pass these addresses, until it is disarmed. Each hold is reported by
    /// [`Event::Reached`], directly followed by [`Event::Hit`], and later by [`Event::Released`].
    pub async fn delay(&self, addresses: Vec<u64>, delays: Delays) -> Result<ArmId, TraceError> {
        let id = self.next_id();
        for some in addresses.chunks(ADDRESSES_AT_ONCE) {
            self.request(TracerRequest::Sites(id, some.to_vec()), "delays")
                .await?;
        }
        self.add_fault(id, "delays", TracerRequest::Delay(id, delays))
            .await
    }

    fn next_id(&self) -> ArmId {
        ArmId(self.last.fetch_add(1, Ordering::Relaxed))
    }

    async fn add_fault(
        &self,
        id: ArmId,
        name: &str,
        request: TracerRequest,
    ) -> Result<ArmId, TraceError> {
        let mut guard = DisarmGuard {
            helper: &self.helper,
            arm: Some(id),
        };
        let response = self.request(request, name).await;
        guard.arm = None;
        response.map(|()| id)
    }

    /// Records the file operations of a process from [`spawn_recorded`](crate::process::Spawner::spawn_recorded), and of
    /// its children. The tracer then stays attached, and the process dies with it.
    pub async fn record(&self, options: crate::recording::Options) -> Result<(), TraceError> {
        self.request(TracerRequest::Record(options), "recording")
            .await
    }

    /// Disarms a fault and resumes the threads that it holds. Disarming the last fault detaches the tracer. Succeeds if
    /// the fault is already disarmed.
    /// Fails if a thread is stuck in the kernel (it is released when it does stop), or if the tracer has exited.
    pub async fn disarm(&self, id: ArmId) -> Result<(), TraceError> {
        self.request(TracerRequest::Disarm(id), "").await
    }

    /// Resumes the threads that a fault keeps stopped. The fault stays armed.
    pub async fn release(&self, id: ArmId) -> Result<(), TraceError> {
        self.request(TracerRequest::Release(id), "").await
    }

    /// The times at which a fault first and last triggered, if the tracer has reported it. Still available after the fault is
    /// disarmed or the process exits. The tracer reports all earlier events before each response.
    pub fn acted(&self, id: ArmId) -> Option<(Instant, Instant)> {
        lock(&self.shared.acted).get(&id).copied()
    }

    /// Subscribes to future events. A receiver that lags is told how many events it missed.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    async fn request(&self, request: TracerRequest, name: &str) -> Result<(), TraceError> {
        let pid = self.pid;
        let name = name.to_owned();
        match self.helper.request::<TracerResponse>(request).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Rejection::Ended)) => Err(TraceError::Ended { pid }),
            Ok(Err(Rejection::Kernel(reason))) => Err(TraceError::Refused { pid, reason }),
            Ok(Err(Rejection::Bad(reason))) | Err(RequestError::Refused(reason)) => {
                Err(TraceError::BadArm { name, reason })
            }
            Err(RequestError::Gone) => Err(TraceError::TracerEnded { pid }),
        }
    }
}

/// Disarms a fault if the future that was arming it is dropped.
struct DisarmGuard<'a> {
    helper: &'a Helper,
    arm: Option<ArmId>,
}

impl Drop for DisarmGuard<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.arm {
            // This fails only if the tracer has exited, which disarms everything.
            let _ = self.helper.notify(TracerRequest::Disarm(id));
        }
    }
}

impl TracerState {
    fn handle(&self, notice: Notice) {
        match notice {
            Notice::Breakpoints(original_bytes) => *lock(&self.original_bytes) = original_bytes,
            Notice::Event(event) => {
                if let Event::Hit {
                    arm, acted: true, ..
                } = event
                {
                    let now = Instant::now();
                    lock(&self.acted).entry(arm).or_insert((now, now)).1 = now;
                }
                // Having no subscribers is not an error.
                let _ = self.events.send(event);
            }
        }
    }
}

/// Removes the breakpoints of a killed tracer. The kernel detaches from the process but leaves them in its memory.
fn remove_breakpoints(launcher: &Path, pid: i32, original_bytes: &OriginalBytes) {
    if original_bytes.is_empty() {
        return;
    }
    let mut arguments = vec![pid.to_string()];
    for some in original_bytes.chunks(ADDRESSES_AT_ONCE) {
        let some = serde_json::to_string(some).unwrap_or_default();
        arguments.push(format!("{CLEAR}{some}"));
    }
    let mut command = helper::command(launcher, SUBCOMMAND, &arguments);
    // This fails only if the traced process has exited or no process can be started.
    let _ = command.stdin(Stdio::null()).stdout(Stdio::null()).status();
}

/// The tracers of all processes. All faults in a process share one tracer, because ptrace allows only one.
#[derive(Debug)]
pub struct Tracers {
    launcher: PathBuf,
    running: AsyncMutex<HashMap<i32, Arc<Tracer>>>,
}

impl Tracers {
    pub fn new(launcher: impl Into<PathBuf>) -> Self {
        Self {
            launcher: launcher.into(),
            running: AsyncMutex::default(),
        }
    }

    /// Returns the tracer of a process, starting it if necessary. It is kept until [`forget`](Self::forget).
    pub async fn of(&self, process: &Handle) -> Result<Arc<Tracer>, TraceError> {
        let pid = process.pid();
        let mut running = self.running.lock().await;
        if let Some(tracer) = running.get(&pid) {
            return Ok(Arc::clone(tracer));
        }
        let tracer = Arc::new(Tracer::start(&self.launcher, pid).await?);
        running.insert(pid, Arc::clone(&tracer));
        Ok(tracer)
    }

    /// Drops the tracer of a process that has exited. Returns whether the tracer had been killed, in which case a
    /// leftover breakpoint may have crashed the process.
    pub async fn forget(&self, process: &Handle) -> bool {
        let tracer = self.running.lock().await.remove(&process.pid());
        match tracer {
            Some(tracer) => !tracer.is_running().await,
            None => false,
        }
    }
}
