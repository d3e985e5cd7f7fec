//! Records which of a set of instructions the members of a run execute, with a one-shot breakpoint on each.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use failpoints::process::Handle;
use failpoints::symbol::Symbols;
use failpoints::trace::{Act, Arm, Event, Point, Tracer, Tracers};
use tokio::sync::broadcast::{Receiver, error::RecvError};

/// The number of breakpoint addresses per request to the tracer.
const ADDRESSES_PER_ARM: usize = 1_000;

tokio::task_local! {
    static CURRENT: Arc<ReachProbe>;
}

/// The instructions that get breakpoints in one run, and those that were executed.
#[derive(Debug)]
pub struct ReachProbe {
    symbols: Arc<Symbols>,
    /// The addresses, as they appear in the binary file.
    entries: Vec<u64>,
    /// The addresses that were executed, or why a process could not be traced.
    reached: Mutex<Result<BTreeSet<u64>, String>>,
}

impl ReachProbe {
    /// Calls `run`, with breakpoints at these addresses in every member that it starts from the binary of `symbols`.
    /// Returns the addresses that were hit, or why tracing failed.
    pub fn observe<T>(
        symbols: Arc<Symbols>,
        entries: Vec<u64>,
        run: impl FnOnce() -> T,
    ) -> (T, Result<BTreeSet<u64>, String>) {
        let probe = Arc::new(Self {
            symbols,
            entries,
            reached: Mutex::new(Ok(BTreeSet::new())),
        });
        let result = CURRENT.sync_scope(probe.clone(), run);
        (result, probe.update(|reached| reached.clone()))
    }

    /// The set of breakpoints of the enclosing call to [`observe`](Self::observe), if there is such a call.
    pub(super) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    fn update<T>(&self, change: impl FnOnce(&mut Result<BTreeSet<u64>, String>) -> T) -> T {
        change(&mut self.reached.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets breakpoints in a process that was started paused, and resumes it. A failure does not affect the run.
    pub(super) async fn attach(
        self: &Arc<Self>,
        process: &Handle,
        binary: &Path,
        tracers: &Tracers,
    ) {
        let remaining = self.update(|reached| match reached {
            Ok(reached) => {
                let entries = self.entries.iter().copied();
                entries.filter(|entry| !reached.contains(entry)).collect()
            }
            Err(_) => Vec::new(),
        });
        let armed = if remaining.is_empty() || binary != self.symbols.path() {
            Ok(())
        } else {
            self.arm(&remaining, process, tracers).await
        };
        let is_running = process.resume().is_ok() && process.is_running();
        if let (Err(error), true) = (armed, is_running) {
            self.update(|reached| *reached = Err(format!("{error:#}")));
        }
    }

    async fn arm(
        self: &Arc<Self>,
        entries: &[u64],
        process: &Handle,
        tracers: &Tracers,
    ) -> anyhow::Result<()> {
        let bias = self.symbols.bias_in(process.pid())?;
        let tracer = tracers.of(process).await?;
        let events = tracer.events();
        let mut arms = HashMap::new();
        for chunk in entries.chunks(ADDRESSES_PER_ARM) {
            let point = Point::Code {
                addresses: chunk.iter().map(|entry| entry + bias).collect(),
                entry: false,
            };
            let arm = Arm {
                once: true,
                ..Arm::new("reach", point, Act::Report)
            };
            arms.insert(tracer.arm(arm).await?, chunk.len());
        }
        let (probe, tracer) = (self.clone(), Arc::downgrade(&tracer));
        tokio::spawn(async move { probe.collect(events, bias, arms, tracer).await });
        Ok(())
    }

    /// Records breakpoint hits until the process exits. `arms` counts the remaining breakpoints of each batch. An empty
    /// batch is removed, so that the tracer can detach.
    async fn collect(
        &self,
        mut events: Receiver<Event>,
        bias: u64,
        mut arms: HashMap<failpoints::trace::ArmId, usize>,
        tracer: std::sync::Weak<Tracer>,
    ) {
        loop {
            match events.recv().await {
                Ok(Event::Reached { arm, address }) => {
                    let Some(remaining) = arms.get_mut(&arm) else {
                        continue;
                    };
                    self.update(|reached| {
                        if let Ok(reached) = reached {
                            reached.insert(address - bias);
                        }
                    });
                    *remaining = remaining.saturating_sub(1);
                    if let (0, Some(tracer)) = (*remaining, tracer.upgrade()) {
                        // This fails only if the process has exited.
                        let _ = tracer.disarm(arm).await;
                    }
                }
                Ok(Event::Ended { .. } | Event::Exec | Event::TracerEnded)
                | Err(RecvError::Closed) => return,
                Ok(_) | Err(RecvError::Lagged(_)) => {}
            }
        }
    }
}
