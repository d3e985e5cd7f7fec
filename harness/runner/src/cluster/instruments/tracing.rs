//! Arms faults inside members' processes: resolves functions to addresses and manages one tracer per process.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use client::recorder::Recorder;
use failpoints::gofail::Gofail;
use failpoints::process::Handle;
use failpoints::symbol::{self, ResultUse, Symbols};
use failpoints::trace::{self, ArmId, Event, Tracer, Tracers};
use scenarios::plan::{Act, Arm, Binding, Edge, Place, Planted, PlantedBy, Returns};
use tokio::sync::{Mutex, broadcast, mpsc, oneshot};

use super::Instruments;
use super::delays::ArmedGuard;
use super::points::{self, Point};
use crate::cluster::ends::{self, InjectedFaults};
use crate::cluster::functions::{self, first};
use crate::cluster::{Happening, ReachProbe, bind};

/// Go's messages for `EIO` and `ENOSPC`.
const DISK_ERRORS: [&str; 2] = ["input/output error", "no space left on device"];

/// The members' tracers, and the state for planting bugs.
pub(in crate::cluster) struct Tracing {
    pub(super) tracers: Arc<Tracers>,
    /// Functions already verified as safe to skip. Cached, since examining all callers of a function is slow.
    can_skip: Mutex<HashSet<(PathBuf, u64, Returns)>>,
    planted_hits: Arc<AtomicU64>,
    pub(super) reach: Option<Arc<ReachProbe>>,
}

/// A function that is skipped in every process from startup, to reintroduce a bug.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct Skip {
    pub(in crate::cluster) issue: String,
    /// Candidate function names. The first that the binary contains is used.
    pub(in crate::cluster) function: Vec<String>,
    /// Skip only the calls made from within this function.
    pub(in crate::cluster) called_from: Option<String>,
    pub(in crate::cluster) returns: Returns,
}

impl Skip {
    /// The function to skip for a planted bug, if any.
    pub(in crate::cluster) fn of(planted: &Planted) -> Option<Self> {
        match &planted.by {
            PlantedBy::Flag { .. } => None,
            PlantedBy::Skip {
                skip,
                called_from,
                returns,
            } => Some(Self {
                issue: planted.issue.clone(),
                function: skip.clone(),
                called_from: called_from.clone(),
                returns: *returns,
            }),
        }
    }
}

/// How long a new process may take until it serves its failpoints, and how often that is tried.
const POINTS_LIMIT: Duration = Duration::from_secs(5);
const POINTS_POLL: Duration = Duration::from_millis(2);

type ArmResult = anyhow::Result<(Armed, Happenings)>;

/// A fault that waits for a member's next start.
pub(in crate::cluster) struct PendingArm {
    arm: Arm,
    result: oneshot::Sender<ArmResult>,
}

impl PendingArm {
    pub(super) fn is_wanted(&self) -> bool {
        !self.result.is_closed()
    }
}

pub struct Armed {
    pub member: String,
    pub process: Handle,
    /// How long it took to attach to the process and arm the fault.
    pub took: Duration,
    by: ArmedBy,
    _active: ArmedGuard,
}

enum ArmedBy {
    Tracer { id: ArmId, tracer: Arc<Tracer> },
    Point(Point),
}

/// The events of one armed fault. The subscription starts before the fault is armed.
pub struct Happenings(EventSource);

enum EventSource {
    Tracer(ArmId, broadcast::Receiver<Event>),
    Point(mpsc::Receiver<Happening>),
}

impl Happenings {
    /// The armed fault's next event, or `None` once the process has exited.
    pub async fn next(&mut self) -> Option<Happening> {
        let (id, events) = match &mut self.0 {
            EventSource::Point(hits_seen) => return hits_seen.recv().await,
            EventSource::Tracer(id, events) => (*id, events),
        };
        loop {
            match events.recv().await {
                Ok(Event::Hit {
                    arm,
                    tid,
                    number,
                    acted: true,
                    path,
                    ..
                }) if arm == id => {
                    return Some(Happening::Hit {
                        number,
                        times: 1,
                        at: Some((tid, path)),
                    });
                }
                Ok(Event::Released {
                    arm,
                    held_ns,
                    advanced,
                    why,
                    ..
                }) if arm == id => {
                    return Some(Happening::Released {
                        held: Duration::from_nanos(held_ns),
                        advanced,
                        why,
                    });
                }
                Ok(Event::TracerEnded) => return Some(Happening::TracerKilled),
                Ok(Event::Ended { .. } | Event::Exec)
                | Err(broadcast::error::RecvError::Closed) => return None,
                Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
            }
        }
    }
}

impl Armed {
    /// Disarms the fault. Succeeds if the process has already exited.
    pub async fn disarm(&self) -> anyhow::Result<()> {
        match &self.by {
            ArmedBy::Tracer { id, tracer } => self.ended_or(tracer.disarm(*id).await),
            ArmedBy::Point(point) => point.clear().await,
        }
    }

    pub async fn release(&self) -> anyhow::Result<()> {
        match &self.by {
            ArmedBy::Tracer { id, tracer } => self.ended_or(tracer.release(*id).await),
            ArmedBy::Point(_) => bail!("a failpoint sleep cannot be released early"),
        }
    }

    fn ended_or(&self, done: Result<(), trace::TraceError>) -> anyhow::Result<()> {
        match done {
            Err(_) if !self.process.is_running() => Ok(()),
            done => Ok(done?),
        }
    }
}

impl Tracing {
    pub(in crate::cluster) fn new(launcher: &Path, reach: Option<Arc<ReachProbe>>) -> Self {
        Self {
            tracers: Arc::new(Tracers::new(launcher)),
            can_skip: Mutex::default(),
            planted_hits: Arc::default(),
            reach,
        }
    }

    /// Checks that the bug can be planted in a binary. This runs before any member starts, because the bug must be
    /// present from startup.
    pub(in crate::cluster) async fn prepare(
        &self,
        skip: &Skip,
        binary: &Path,
    ) -> anyhow::Result<()> {
        let symbols = symbols(binary).await?;
        if let Some(from) = &skip.called_from {
            symbols.return_addresses(from)?;
        }
        let function = first(&symbols, &skip.function)?;
        self.check_skip(&symbols, function, skip.returns).await
    }

    async fn check_skip(
        &self,
        symbols: &Symbols,
        function: symbol::Function<'_>,
        returns: Returns,
    ) -> anyhow::Result<()> {
        let mut known = self.can_skip.lock().await;
        let key = (symbols.path().to_owned(), function.entry, returns);
        if !known.contains(&key) {
            tokio::task::block_in_place(|| can_skip(symbols, function, returns))?;
            known.insert(key);
        }
        Ok(())
    }

    pub(super) async fn plant(
        &self,
        skip: &Skip,
        member: &str,
        process: &Handle,
        binary: &Path,
        recorder: &Recorder,
    ) -> anyhow::Result<()> {
        let place = Place::Symbol {
            symbol: skip.function.clone(),
            edge: Edge::Entry,
        };
        let act = Act::Skip {
            returns: skip.returns,
        };
        let from = skip.called_from.as_deref();
        let arm = self
            .arm(&skip.issue, &place, from, &act, process, binary)
            .await?;
        let tracer = self.tracers.of(process).await?;
        let mut events = tracer.events();
        let id = tracer.arm(arm).await?;
        let hits = Arc::clone(&self.planted_hits);
        let (member, recorder) = (member.to_owned(), recorder.clone());
        tokio::spawn(async move {
            loop {
                match events.recv().await {
                    Ok(Event::Hit {
                        arm, acted: true, ..
                    }) if arm == id => {
                        hits.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(Event::TracerEnded) => return recorder.fail(tracer_killed(&member)),
                    Ok(Event::Ended { .. } | Event::Exec)
                    | Err(broadcast::error::RecvError::Closed) => return,
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                }
            }
        });
        Ok(())
    }

    /// Resolves a fault's location in a process. By default the fault triggers every time a thread reaches that
    /// location.
    async fn arm(
        &self,
        name: &str,
        place: &Place,
        called_from: Option<&str>,
        act: &Act,
        process: &Handle,
        binary: &Path,
    ) -> anyhow::Result<trace::Arm> {
        let mut arm = match place {
            Place::Symbol { symbol, edge } => {
                let symbols = symbols(binary).await?;
                let function = first(&symbols, symbol)?;
                if let Act::Skip { returns } = act {
                    self.check_skip(&symbols, function, *returns).await?;
                }
                let bias = symbols.bias_in(process.pid())?;
                let addresses = symbols.addresses(function, *edge)?;
                let point = trace::Point::Code {
                    addresses: addresses
                        .into_iter()
                        .map(|address| address + bias)
                        .collect(),
                    entry: *edge == Edge::Entry,
                };
                let mut arm = trace::Arm::new(name, point, act.clone());
                arm.go = true;
                arm
            }
            Place::Syscall { call, path, edge } => {
                let point = trace::Point::Syscall {
                    calls: call.clone(),
                    path: path.clone(),
                    at: *edge,
                };
                trace::Arm::new(name, point, act.clone())
            }
        };
        if let Some(pattern) = called_from {
            let symbols = symbols(binary).await?;
            let bias = symbols.bias_in(process.pid())?;
            let ranges = symbols.return_addresses(pattern)?.into_iter();
            arm.called_from = ranges
                .map(|range| range.start + bias..range.end + bias)
                .collect();
        }
        Ok(arm)
    }
}

pub fn tracer_killed(member: &str) -> String {
    format!(
        "the tracer of {member} was killed while a fault was armed: the fault is gone, and leftover breakpoints may crash {member}"
    )
}

pub(in crate::cluster) async fn symbols(binary: &Path) -> anyhow::Result<Arc<Symbols>> {
    let binary = binary.to_owned();
    Ok(tokio::task::spawn_blocking(move || functions::of(&binary)).await??)
}

/// Checks that a function can be skipped with these return values. Before 1.17, Go returns results on the stack,
/// where a skip cannot set them.
fn can_skip(
    symbols: &Symbols,
    function: symbol::Function<'_>,
    returns: Returns,
) -> anyhow::Result<()> {
    match returns {
        Returns::Nothing => match symbols.results_read(function)? {
            ResultUse::Used { at } => bail!(
                "cannot skip {} without a return value, because a caller reads it (after the call at {:#x}): set returns = \"zero\" or \"one\"",
                function.name,
                at.first().copied().unwrap_or_default()
            ),
            ResultUse::Unused { .. } | ResultUse::Unknown => Ok(()),
        },
        Returns::Zero | Returns::One => {
            let old = matches!(
                symbols.layout(),
                symbol::Layout::Go12 | symbol::Layout::Go116
            );
            if old {
                bail!(
                    "{} was built with a Go version that returns results on the stack, so only functions without results can be skipped",
                    symbols.path().display()
                );
            }
            Ok(())
        }
    }
}

/// The longest time for which an action holds a thread, if it does.
pub(crate) fn hold_time(act: &Act) -> Option<Duration> {
    match act {
        Act::Hold { for_ms } => Some(Duration::from_millis(*for_ms)),
        _ => None,
    }
}

async fn arm_point(
    name: &str,
    arm: &Arm,
    point: &str,
    points: Option<Gofail>,
    process: &Handle,
    injected: Arc<InjectedFaults>,
) -> anyhow::Result<(Armed, Happenings)> {
    let points = points.with_context(|| format!("{name} serves no failpoints"))?;
    let start = Instant::now();
    // Clearing a failpoint does not end its sleep.
    let active = injected.delays.add(hold_time(&arm.act).unwrap_or_default());
    let (set, hits_seen) = Point::set(points, point, arm, process, injected).await?;
    let armed = Armed {
        member: name.to_owned(),
        process: process.clone(),
        took: start.elapsed(),
        by: ArmedBy::Point(set),
        _active: active,
    };
    Ok((armed, Happenings(EventSource::Point(hits_seen))))
}

impl Instruments {
    /// Arms a fault in a member's process. Also returns its events, subscribed to before the fault is armed.
    pub async fn arm(&self, name: &str, arm: &Arm) -> anyhow::Result<(Armed, Happenings)> {
        let (process, binary, points, injected, paused) = {
            let member = &mut *self.roster.member(name).await?;
            let Some(running) = member.running.as_ref().filter(|r| r.ended().is_none()) else {
                bail!("{name} is not running");
            };
            let (process, binary) = (running.process.handle(), running.binary.clone());
            let injected = running.injected.clone();
            if ends::how(&arm.act).is_some() {
                injected.note_fatal_fault();
            }
            if matches!(arm.act, Act::Short { .. }) {
                member.storage.note_short_write();
            }
            let points = points::endpoint_of(member);
            (process, binary, points, injected, member.paused)
        };
        match bind(arm, &self.options.store, &binary) {
            Ok(Binding::Place(place)) => {
                let _injecting = injected.injecting().await;
                let active = injected.delays.add(Duration::ZERO);
                let armed = self
                    .arm_process(name, arm, place, &process, &binary, active)
                    .await?;
                if let ArmedBy::Tracer { id, tracer } = &armed.0.by {
                    injected.armed(&arm.act, &arm.fault, *id, tracer);
                }
                Ok(armed)
            }
            Ok(Binding::Point(_)) if paused => {
                bail!("{name} is paused, so a failpoint cannot be set: resume it first")
            }
            Ok(Binding::Point(point)) => {
                arm_point(name, arm, point, points, &process, injected).await
            }
            Err(why) => Err(anyhow!(why)),
        }
    }

    /// Arms a fault when the member starts next, unless the receiver has been dropped by then.
    /// Returns `None` if the member is running, since the fault would then miss its process.
    pub(crate) async fn arm_at_start(
        &self,
        name: &str,
        arm: &Arm,
    ) -> anyhow::Result<Option<oneshot::Receiver<ArmResult>>> {
        let mut member = self.roster.member(name).await?;
        if member.is_running() {
            return Ok(None);
        }
        let (result, receiver) = oneshot::channel();
        member.instruments.armed_at_start.push(PendingArm {
            arm: arm.clone(),
            result,
        });
        Ok(Some(receiver))
    }

    pub(crate) async fn has_fault_at_start(&self, name: &str) -> bool {
        self.roster
            .of(name, |member| {
                member
                    .instruments
                    .armed_at_start
                    .iter()
                    .any(PendingArm::is_wanted)
            })
            .await
            == Some(true)
    }

    /// Adds the failpoints of these faults to the environment of the process that they wait for.
    pub(in crate::cluster) fn preset_points(
        &self,
        pending: &[PendingArm],
        binary: &Path,
        envs: &mut Vec<(OsString, OsString)>,
    ) -> anyhow::Result<()> {
        for PendingArm { arm, .. } in pending {
            if let Ok(Binding::Point(point)) = bind(arm, &self.options.store, binary) {
                points::preset(point, arm, envs)?;
            }
        }
        Ok(())
    }

    /// Arms faults in a process that was started paused, and resumes it. Only a running process reports a failpoint's hits.
    pub(in crate::cluster) async fn arm_and_resume(
        &self,
        name: &str,
        pending: Vec<PendingArm>,
        binary: &Path,
        process: &Handle,
    ) {
        let is_point = |pending: &PendingArm| {
            matches!(
                bind(&pending.arm, &self.options.store, binary),
                Ok(Binding::Point(_))
            )
        };
        let (points, places): (Vec<_>, Vec<_>) = pending.into_iter().partition(is_point);
        for PendingArm { arm, result } in places {
            drop(result.send(self.arm(name, &arm).await));
        }
        self.let_start(process, binary).await;
        let start = Instant::now();
        for PendingArm { arm, result } in points {
            let mut armed = self.arm(name, &arm).await;
            while armed.is_err()
                && start.elapsed() < POINTS_LIMIT
                && self.roster.is_running(name).await
            {
                tokio::time::sleep(POINTS_POLL).await;
                armed = self.arm(name, &arm).await;
            }
            drop(result.send(armed));
        }
    }

    async fn arm_process(
        &self,
        name: &str,
        arm: &Arm,
        place: &Place,
        process: &Handle,
        binary: &Path,
        active: ArmedGuard,
    ) -> anyhow::Result<(Armed, Happenings)> {
        let tracing = &self.tracing;
        let from = arm.called_from.as_deref();
        let mut resolved = tracing
            .arm(&arm.fault, place, from, &arm.act, process, binary)
            .await?;
        (resolved.hit, resolved.times) = (arm.hit, arm.times);
        let tracer = tracing.tracers.of(process).await?;
        let events = tracer.events();
        let start = Instant::now();
        let id = tracer.arm(resolved).await?;
        let armed = Armed {
            member: name.to_owned(),
            process: process.clone(),
            took: start.elapsed(),
            by: ArmedBy::Tracer { id, tracer },
            _active: active,
        };
        Ok((armed, Happenings(EventSource::Tracer(id, events))))
    }

    /// Whether an error from a member reports a disk error, and one was injected into its current process.
    pub(crate) async fn is_injected_error(&self, name: &str, error: &str) -> bool {
        let injected = {
            let members = self.roster.lock().await;
            match crate::cluster::find(&members, name).map(|member| &member.running) {
                Ok(Some(running)) => running.injected.clone(),
                _ => return false,
            }
        };
        DISK_ERRORS.iter().any(|text| error.contains(text)) && injected.had_injected_errors().await
    }

    /// How often the planted bug's function has been skipped. `None` if no function is skipped.
    pub(crate) fn planted_hits(&self) -> Option<u64> {
        let hits = self.tracing.planted_hits.load(Ordering::Relaxed);
        self.skip.as_ref().map(|_| hits)
    }
}
