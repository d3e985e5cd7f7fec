//! The client by which the harness controls tracer processes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use tokio::sync::{Mutex as AsyncMutex, broadcast};

use super::wire::{CLEAR, Done, MARK, Notice, Planted, Refusal, What};
use super::{Arm, ArmId, Event, TraceError};
use crate::helper::{self, AskError, Helper, StartError, lock};
use crate::process::Handle;

/// Events that wait for a slow receiver.
const EVENTS: usize = 4096;

struct Shared {
    events: broadcast::Sender<Event>,
    /// When each arm acted first.
    acted: Mutex<HashMap<ArmId, Instant>>,
    planted: Mutex<Planted>,
}

/// Traces one process; see the [module](super).
///
/// Dropping it disarms everything, lets held threads go on and ends the tracer
/// process.
pub struct Tracer {
    helper: Helper,
    pid: i32,
    shared: Arc<Shared>,
    last: AtomicU64,
}

impl std::fmt::Debug for Tracer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tracer").field("pid", &self.pid).finish()
    }
}

impl Tracer {
    /// Starts a tracer for a process. Nothing is seized before the first arm.
    ///
    /// `launcher` is an executable that calls
    /// [`tracer_main`](super::tracer_main) first, by absolute path; normally
    /// [`std::env::current_exe`].
    pub async fn start(launcher: &Path, pid: i32) -> Result<Self, TraceError> {
        if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            return Err(TraceError::Unsupported(std::env::consts::ARCH));
        }
        let shared = Arc::new(Shared {
            events: broadcast::Sender::new(EVENTS),
            acted: Mutex::default(),
            planted: Mutex::default(),
        });
        let (hearing, ending) = (Arc::clone(&shared), Arc::clone(&shared));
        let path = launcher.to_owned();
        let ended = move |in_order: bool| {
            if !in_order {
                clear(&path, pid, &lock(&ending.planted));
            }
            let _ = ending.events.send(Event::TracerEnded);
        };
        let handle = move |notice| hearing.handle(notice);
        let helper = Helper::start(launcher, MARK, &[pid.to_string()], handle, ended).await;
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

    /// The pid of the process it traces.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Whether the tracer process is there.
    pub async fn is_running(&self) -> bool {
        // No arm has this number: nothing is let go.
        let answer = self.release(ArmId(0)).await;
        !matches!(answer, Err(TraceError::TracerEnded { .. }))
    }

    /// Arms; resolves once in force on every thread.
    ///
    /// If the wait is cancelled, it is disarmed.
    /// When it fails, nothing is armed.
    pub async fn arm(&self, arm: Arm) -> Result<ArmId, TraceError> {
        let id = ArmId(self.last.fetch_add(1, Ordering::Relaxed));
        let name = arm.name.clone();
        let mut undo = Undo {
            helper: &self.helper,
            arm: Some(id),
        };
        let answer = self.ask(What::Arm(id, arm), &name).await;
        undo.arm = None;
        answer.map(|()| id)
    }

    /// Disarms and lets the threads it holds go on. The last arm detaches.
    /// Right also for an arm that is gone already.
    /// Fails when a thread hangs in the kernel (it is let go as soon as it does stop), or the tracer is gone (and all
    /// arms with it).
    pub async fn disarm(&self, id: ArmId) -> Result<(), TraceError> {
        self.ask(What::Disarm(id), "").await
    }

    /// Lets the threads it holds go on; it stays armed.
    pub async fn release(&self, id: ArmId) -> Result<(), TraceError> {
        self.ask(What::Release(id), "").await
    }

    /// When an arm acted first, as far as the tracer has reported; it is known as well once that is disarmed or
    /// the process has ended. All that happened before an answer of the tracer's was reported before it.
    pub fn acted(&self, id: ArmId) -> Option<Instant> {
        lock(&self.shared.acted).get(&id).copied()
    }

    /// What happens from now on. A receiver that reads too slowly gets to know how
    /// many events it missed.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    async fn ask(&self, what: What, name: &str) -> Result<(), TraceError> {
        let pid = self.pid;
        let name = name.to_owned();
        match self.helper.ask::<Done>(what).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Refusal::Ended)) => Err(TraceError::Ended { pid }),
            Ok(Err(Refusal::Kernel(reason))) => Err(TraceError::Refused { pid, reason }),
            Ok(Err(Refusal::Bad(reason))) | Err(AskError::Refused(reason)) => {
                Err(TraceError::BadArm { name, reason })
            }
            Err(AskError::Gone) => Err(TraceError::TracerEnded { pid }),
        }
    }
}

/// Disarms what nobody waits for any more.
struct Undo<'a> {
    helper: &'a Helper,
    arm: Option<ArmId>,
}

impl Drop for Undo<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.arm {
            // It fails only if the tracer is gone, and all arms with it.
            let _ = self.helper.notify(What::Disarm(id));
        }
    }
}

impl Shared {
    fn handle(&self, notice: Notice) {
        match notice {
            Notice::Planted(planted) => *lock(&self.planted) = planted,
            Notice::Event(event) => {
                if let Event::Hit {
                    arm, acted: true, ..
                } = event
                {
                    lock(&self.acted).entry(arm).or_insert_with(Instant::now);
                }
                // Nobody listens: that is their choice.
                let _ = self.events.send(event);
            }
        }
    }
}

/// A tracer was killed: the kernel detached, but left the breakpoints.
fn clear(launcher: &Path, pid: i32, planted: &Planted) {
    let planted = serde_json::to_string(planted).unwrap_or_default();
    let arguments = [pid.to_string(), format!("{CLEAR}{planted}")];
    let mut command = helper::command(launcher, MARK, &arguments);
    // It fails only if the process is gone, or nothing can be started at all.
    let _ = command.stdin(Stdio::null()).stdout(Stdio::null()).status();
}

/// One tracer per process, shared by everything that is armed in it: a process
/// can have only one.
#[derive(Debug)]
pub struct Tracers {
    launcher: PathBuf,
    running: AsyncMutex<HashMap<i32, Arc<Tracer>>>,
}

impl Tracers {
    /// See [`Tracer::start`] for `launcher`.
    pub fn new(launcher: impl Into<PathBuf>) -> Self {
        Self {
            launcher: launcher.into(),
            running: AsyncMutex::default(),
        }
    }

    /// The tracer of a process, which is there until that is
    /// [forgotten](Self::forget).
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

    /// Forgets a process that has ended. Says whether its tracer had been
    /// killed: then a breakpoint that was left may have ended it.
    pub async fn forget(&self, process: &Handle) -> bool {
        let tracer = self.running.lock().await.remove(&process.pid());
        match tracer {
            Some(tracer) => !tracer.is_running().await,
            None => false,
        }
    }
}
