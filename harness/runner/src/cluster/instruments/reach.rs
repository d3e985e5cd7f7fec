//! Records which of a set of instructions the members of a run execute, with a one-shot breakpoint on each.
//!
//! To count executions, some breakpoints are set again at intervals. The count is then a lower bound, and costs the member
//! little however hot the code is.
//!
//! Code that runs before the new cluster serves is *start-up code*, unless it runs again in a member that has served. To
//! tell, some breakpoints are set once more at that moment.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use failpoints::process::Handle;
use failpoints::symbol::Symbols;
use failpoints::trace::{Act, Arm, ArmId, Event, Point, Tracer, Tracers};
use futures_util::FutureExt as _;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::Instruments;

/// The number of breakpoint addresses per request to the tracer.
const ADDRESSES_PER_ARM: usize = 1_000;

/// How often the counting breakpoints that were hit are set again.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);

/// The instructions that the members of a run executed.
#[derive(Clone, Debug, Default)]
pub struct Reached {
    /// The number of hits at each address that had any.
    pub counts: BTreeMap<u64, u64>,
    /// The addresses that were hit before the cluster first served.
    at_startup: BTreeSet<u64>,
    /// The addresses that the cluster's first processes hit afterwards. Later processes repeat the start-up.
    while_serving: BTreeSet<u64>,
}

/// When a breakpoint was hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HitPhase {
    /// Before the cluster first served.
    Startup,
    /// Afterwards, in one of its first processes.
    Serving,
    /// In a process that was started afterwards.
    LaterProcess,
}

impl Reached {
    pub fn add_hit(&mut self, address: u64, phase: HitPhase) {
        *self.counts.entry(address).or_default() += 1;
        match phase {
            HitPhase::Startup => self.at_startup.insert(address),
            HitPhase::Serving => self.while_serving.insert(address),
            HitPhase::LaterProcess => return,
        };
    }

    /// Whether the address was hit, and not only as a part of every start.
    pub fn ran_beyond_startup(&self, address: u64) -> bool {
        self.while_serving.contains(&address)
            || self.counts.contains_key(&address) && !self.at_startup.contains(&address)
    }
}

/// The instructions that get breakpoints in one run, and those that were executed.
#[derive(Debug)]
pub struct ReachProbe {
    symbols: Arc<Symbols>,
    /// The addresses, as they appear in the binary file.
    entries: Vec<u64>,
    /// The entries whose breakpoints are set again after a hit, each until it has had this many.
    counted: BTreeMap<u64, u64>,
    /// The entries whose breakpoints are set again once the cluster serves, if they were hit before.
    rechecked: BTreeSet<u64>,
    has_served: watch::Sender<bool>,
    /// The hits so far, or why a process could not be traced.
    reached: Mutex<Result<Reached, String>>,
}

impl Instruments {
    /// Notes that every member of the new cluster has served.
    pub(crate) fn end_startup(&self) {
        if let Some(probe) = &self.tracing.reach {
            probe.has_served.send_replace(true);
        }
    }
}

impl ReachProbe {
    /// A probe for one run, which sets breakpoints at `entries` in every member that it starts from the binary of `symbols`.
    /// An address has at most one hit, unless `counted` has a higher limit for it, or it is `rechecked`.
    pub fn new(
        symbols: Arc<Symbols>,
        entries: Vec<u64>,
        counted: BTreeMap<u64, u64>,
        rechecked: BTreeSet<u64>,
    ) -> Arc<Self> {
        Arc::new(Self {
            symbols,
            entries,
            counted,
            rechecked,
            has_served: watch::Sender::new(false),
            reached: Mutex::new(Ok(Reached::default())),
        })
    }

    /// The hits so far, or why tracing failed.
    pub fn reached(&self) -> Result<Reached, String> {
        self.update(|reached| reached.clone())
    }

    fn wants_hit(&self, reached: &Reached, entry: &u64) -> bool {
        reached.counts.get(entry).unwrap_or(&0) < self.counted.get(entry).unwrap_or(&1)
    }

    fn rechecks(&self, entry: &u64, phase: HitPhase) -> bool {
        phase == HitPhase::Startup && self.rechecked.contains(entry)
    }

    fn update<T>(&self, change: impl FnOnce(&mut Result<Reached, String>) -> T) -> T {
        change(&mut self.reached.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets breakpoints in a process that was started paused, and resumes it. A failure does not affect the run.
    pub(in crate::cluster) async fn attach(
        self: &Arc<Self>,
        process: &Handle,
        binary: &Path,
        tracers: &Tracers,
    ) {
        let phase = if *self.has_served.borrow() {
            HitPhase::LaterProcess
        } else {
            HitPhase::Startup
        };
        let remaining = self.update(|reached| match reached {
            Ok(reached) => {
                let entries = self.entries.iter().copied();
                entries
                    .filter(|entry| self.wants_hit(reached, entry) || self.rechecks(entry, phase))
                    .collect()
            }
            Err(_) => Vec::new(),
        });
        let armed = if remaining.is_empty() || binary != self.symbols.path() {
            Ok(())
        } else {
            self.arm(&remaining, phase, process, tracers).await
        };
        let is_running = process.resume().is_ok() && process.is_running();
        if let (Err(error), true) = (armed, is_running) {
            self.update(|reached| *reached = Err(format!("{error:#}")));
        }
    }

    async fn arm(
        self: &Arc<Self>,
        entries: &[u64],
        phase: HitPhase,
        process: &Handle,
        tracers: &Tracers,
    ) -> anyhow::Result<()> {
        let bias = self.symbols.bias_in(process.pid())?;
        let tracer = tracers.of(process).await?;
        let events = tracer.events();
        let mut breakpoints = Breakpoints {
            tracer: Arc::downgrade(&tracer),
            bias,
            batches: HashMap::new(),
            to_set: entries.to_vec(),
            after_startup: Vec::new(),
        };
        breakpoints.renew().await?;
        let probe = self.clone();
        tokio::spawn(async move { probe.collect(events, breakpoints, phase).await });
        Ok(())
    }

    /// Records breakpoint hits until the process exits.
    async fn collect(
        &self,
        mut events: Receiver<Event>,
        mut breakpoints: Breakpoints,
        mut phase: HitPhase,
    ) {
        let mut has_served = self.has_served.subscribe();
        let mut interval = tokio::time::interval(COUNT_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let event = tokio::select! {
                // The hits that are queued when the cluster serves belong to the start-up.
                biased;
                event = events.recv() => event,
                _ = has_served.wait_for(|has_served| *has_served).map(drop), if phase == HitPhase::Startup => {
                    phase = HitPhase::Serving;
                    breakpoints.to_set.append(&mut breakpoints.after_startup);
                    interval.reset_immediately();
                    continue;
                }
                _ = interval.tick() => {
                    // This fails only if the process has exited, and its last hits may still be queued.
                    let _ = breakpoints.renew().await;
                    continue;
                }
            };
            match event {
                Ok(Event::Reached { arm, address }) => {
                    let Some(remaining) = breakpoints.batches.get_mut(&arm) else {
                        continue;
                    };
                    *remaining = remaining.saturating_sub(1);
                    let entry = address - breakpoints.bias;
                    self.update(|reached| {
                        if let Ok(reached) = reached {
                            reached.add_hit(entry, phase);
                            if self.wants_hit(reached, &entry) {
                                breakpoints.to_set.push(entry);
                            } else if self.rechecks(&entry, phase) {
                                breakpoints.after_startup.push(entry);
                            }
                        }
                    });
                }
                Ok(Event::Ended { .. } | Event::Exec | Event::TracerEnded)
                | Err(RecvError::Closed) => return,
                Ok(_) | Err(RecvError::Lagged(_)) => {}
            }
        }
    }
}

/// The one-shot breakpoints in one process.
struct Breakpoints {
    tracer: Weak<Tracer>,
    /// The difference between an address in the process and in the file.
    bias: u64,
    /// The number of breakpoints in each batch that were not hit yet.
    batches: HashMap<ArmId, usize>,
    to_set: Vec<u64>,
    /// The breakpoints to set once the cluster serves.
    after_startup: Vec<u64>,
}

impl Breakpoints {
    /// Sets the breakpoints that are due. Then removes the empty batches, so that the tracer can detach.
    async fn renew(&mut self) -> anyhow::Result<()> {
        let Some(tracer) = self.tracer.upgrade() else {
            return Ok(());
        };
        for batch in std::mem::take(&mut self.to_set).chunks(ADDRESSES_PER_ARM) {
            let point = Point::Code {
                addresses: batch.iter().map(|entry| entry + self.bias).collect(),
                entry: false,
            };
            let arm = Arm {
                once: true,
                ..Arm::new("reach", point, Act::Report)
            };
            self.batches.insert(tracer.arm(arm).await?, batch.len());
        }
        if !self.after_startup.is_empty() {
            return Ok(());
        }
        let empty = self.batches.extract_if(|_, remaining| *remaining == 0);
        for (arm, _) in empty.collect::<Vec<_>>() {
            tracer.disarm(arm).await?;
        }
        Ok(())
    }
}
