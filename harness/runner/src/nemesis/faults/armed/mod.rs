//! Arms faults in a process, follows their hits, and disarms them.

mod delays;
mod fallback;
mod held_start;
mod held_time;
mod missed;
mod sleeps;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use checker::history::{FaultAction, HitKind, StepResult};
use client::recorder::Recorder;
use failpoints::process::Handle;
use failpoints::trace::ReleasedBy;
use scenarios::plan::{Act, Arm};
use tokio::sync::{Mutex, oneshot, watch};
use tokio::task::JoinHandle;

use self::fallback::PendingKill;
use self::held_time::HeldTime;
use self::sleeps::{SleepingPoint, Sleeps};
use crate::cluster::{Armed, Happening, Happenings, hold_time, tracer_killed};
use crate::nemesis::context::StepContext;

/// Maximum number of hits recorded per armed fault. Further hits are only counted.
const HITS_RECORDED_MAX: u64 = 20;

/// Further hits are recorded at this interval, so that the records show for how long the fault fired.
const LATER_HITS_INTERVAL: Duration = Duration::from_millis(500);

const KILL_LIMIT: Duration = Duration::from_secs(10);

/// How far the steps of a run have come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nemesis) enum Progress {
    /// The traffic and the steps ran to their end, as planned.
    Complete,
    Incomplete,
    GivenUp,
}

#[derive(Clone)]
pub(in crate::nemesis) struct ArmedFaults {
    table: Arc<Mutex<BTreeMap<String, Fault>>>,
    /// Counts the hits of all faults, to wake waiting steps.
    hits: watch::Sender<u64>,
    sleeps: Sleeps,
}

impl Default for ArmedFaults {
    fn default() -> Self {
        Self {
            table: Arc::default(),
            hits: watch::Sender::new(0),
            sleeps: Sleeps::default(),
        }
    }
}

#[derive(Default)]
struct Fault {
    /// The first step that armed the fault.
    step: usize,
    /// The location at which it was last armed. `None` if it delays threads.
    location: Option<String>,
    /// Whether its location has been recorded as stale.
    is_stale: bool,
    /// Whether the plan requires this fault to trigger at least once.
    needed: bool,
    /// Whether a step has armed the fault, even in no process, and none has disarmed it.
    is_armed: bool,
    /// Whether the fault, as it was last armed, does nothing but hold threads.
    holds_threads: bool,
    /// The functions of `delay_threads` steps, and whether a thread was held in each.
    functions: BTreeMap<String, bool>,
    armed: Vec<WatchedFault>,
    /// Kills whose stage could not be armed.
    pending_kills: Vec<PendingKill>,
    /// Whether the fault is a kill at a stage of an addition that has yet to begin.
    awaits_addition: bool,
    /// How many threads that the fault held have resumed or exited.
    released: u64,
    /// How many threads of each member its tracer holds now.
    held_threads: BTreeMap<String, u64>,
    /// A member whose process had exited when the fault was last disarmed.
    exited_member: Option<String>,
    /// Hits that triggered the fault in the whole run.
    acted: u64,
    /// Hits that triggered the fault since it was last armed.
    acted_since: u64,
    /// The processes that this fault has killed.
    killed: Vec<Handle>,
}

/// A fault armed in one process, and the task that records its events.
struct WatchedFault {
    /// Empty until the member has started.
    armed: Arc<OnceLock<Armed>>,
    stop: oneshot::Sender<()>,
    /// Disarms the fault when it is stopped.
    watcher: JoinHandle<anyhow::Result<()>>,
}

impl ArmedFaults {
    /// Disarms any earlier fault of this name, and marks the fault as armed.
    async fn reset_fault(
        &self,
        step: usize,
        name: &str,
        is_needed: bool,
        holds_threads: bool,
    ) -> anyhow::Result<()> {
        let before = {
            let mut table = self.table.lock().await;
            let fault = table.entry(name.to_owned()).or_insert_with(|| Fault {
                step,
                ..Fault::default()
            });
            fault.is_armed = true;
            fault.is_stale = false;
            fault.needed |= is_needed;
            fault.holds_threads = holds_threads;
            fault.acted_since = 0;
            fault.killed.clear();
            fault.exited_member = None;
            fault.awaits_addition = false;
            fault.pending_kills.clear();
            std::mem::take(&mut fault.armed)
        };
        self.disarm_and_drain(before).await
    }

    fn fault_watcher(&self, recorder: &Recorder, step: usize, name: &str) -> FaultWatcher {
        FaultWatcher {
            step,
            fault: name.to_owned(),
            kills: false,
            hold: None,
            times: 0,
            table: Arc::downgrade(&self.table),
            hits: self.hits.clone(),
            sleeps: self.sleeps.clone(),
            recorder: recorder.clone(),
        }
    }

    async fn add_watched(&self, name: &str, watched: WatchedFault) {
        if let Some(fault) = self.table.lock().await.get_mut(name) {
            fault.armed.push(watched);
        }
    }

    /// Disarms a fault, and waits until it holds no thread.
    pub(in crate::nemesis) async fn disarm(&self, name: &str) -> anyhow::Result<String> {
        let detail = self.clear_armed(name).await?;
        if let Some(member) = self.sleeps.wait(Some(name)).await.first() {
            bail!(
                "{name:?} keeps {member} asleep at a failpoint, which cannot be ended early; shorten \"for\""
            );
        }
        Ok(detail)
    }

    async fn clear_armed(&self, name: &str) -> anyhow::Result<String> {
        let (armed, acted) = {
            let mut table = self.table.lock().await;
            let fault = table
                .get_mut(name)
                .ok_or_else(|| anyhow!("{name:?} was not armed"))?;
            fault.is_armed = false;
            for armed in fault.armed.iter().filter_map(|watched| watched.armed.get()) {
                if !armed.process.is_running() {
                    fault.exited_member = Some(armed.member.clone());
                }
            }
            fault.pending_kills.clear();
            (std::mem::take(&mut fault.armed), fault.acted_since)
        };
        self.disarm_and_drain(armed).await?;
        Ok(format!("the fault fired {acted} times"))
    }

    pub(in crate::nemesis) async fn is_armed(&self, name: &str) -> bool {
        let table = self.table.lock().await;
        table.get(name).is_some_and(|fault| fault.is_armed)
    }

    pub(super) async fn is_any_armed(&self) -> bool {
        let table = self.table.lock().await;
        table.values().any(|fault| fault.is_armed) || self.sleeps.is_any_left()
    }

    /// Whether an armed fault holds a thread, or is optional and so need not.
    pub(in crate::nemesis) async fn may_hold_thread(&self, name: &str) -> bool {
        let table = self.table.lock().await;
        table
            .get(name)
            .is_some_and(|fault| fault.is_armed && (!fault.needed || fault.acted > fault.released))
    }

    /// Disarms the faults and waits until all their events are recorded.
    async fn disarm_and_drain(&self, armed: Vec<WatchedFault>) -> anyhow::Result<()> {
        for watched in armed {
            drop(watched.stop);
            watched.watcher.await??;
        }
        Ok(())
    }

    pub(in crate::nemesis) async fn release(&self, name: &str) -> anyhow::Result<String> {
        let armed = {
            let table = self.table.lock().await;
            let fault = table
                .get(name)
                .ok_or_else(|| anyhow!("{name:?} was not armed"))?;
            fault
                .armed
                .iter()
                .map(|watched| watched.armed.clone())
                .collect::<Vec<_>>()
        };
        for fault in armed.iter().filter_map(|armed| armed.get()) {
            fault.release().await?;
        }
        Ok(String::new())
    }

    /// Waits until a fault has been triggered since it was last armed and, if it kills, until the process has exited. A stale
    /// fault is not waited for.
    pub(in crate::nemesis) async fn wait_hit(&self, name: &str) -> anyhow::Result<()> {
        let mut hits = self.hits.subscribe();
        loop {
            let killed = {
                let table = self.table.lock().await;
                let fault = table
                    .get(name)
                    .ok_or_else(|| anyhow!("{name:?} was not armed"))?;
                (fault.acted_since > 0 || fault.is_stale).then(|| fault.killed.clone())
            };
            if let Some(killed) = killed {
                for process in killed {
                    if tokio::time::timeout(KILL_LIMIT, process.exit())
                        .await
                        .is_err()
                    {
                        bail!(
                            "the fault {name:?} was triggered and should have killed a process, but the process is still running after {KILL_LIMIT:?}"
                        );
                    }
                }
                return Ok(());
            }
            hits.changed().await?;
        }
    }

    /// Ends the faults that only hold threads. A hold that the plan requires stays armed if it was not hit yet: it may be
    /// meant for the end of the clients' streams.
    pub(in crate::nemesis) async fn end_holds(&self) -> anyhow::Result<()> {
        let names: Vec<_> = (self.table.lock().await.iter())
            .filter(|(_, fault)| fault.holds_threads && (fault.acted > 0 || !fault.needed))
            .map(|(name, _)| name.clone())
            .collect();
        for name in &names {
            self.clear_armed(name).await?;
        }
        // Healing ends a sleep that is too long to wait for.
        self.sleeps.wait(None).await;
        Ok(())
    }

    pub(in crate::nemesis) async fn clear_except(&self, kept: Option<&str>) -> anyhow::Result<()> {
        let names: Vec<_> = self.table.lock().await.keys().cloned().collect();
        for name in names.iter().filter(|name| Some(name.as_str()) != kept) {
            self.clear_armed(name).await?;
        }
        Ok(())
    }

    pub(in crate::nemesis) async fn arm(
        &self,
        context: &StepContext<'_>,
        arm: &Arm,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let step = context.step;
        let is_needed = !arm.optional && arm.act != Act::Report;
        let hold = hold_time(&arm.act);
        self.reset_fault(step, &arm.fault, is_needed, hold.is_some())
            .await?;
        if let Some(stale) = self
            .locate(context.admin, context.missed_anchors, arm, targets)
            .await
        {
            return context.end_as_stale(&stale).await;
        }
        let (mut took, mut later) = (Duration::ZERO, Vec::new());
        let cluster = context.admin.cluster();
        let mut has_fallback = false;
        for target in targets {
            if self.defer_kill(context.admin, step, arm, target).await? {
                has_fallback = true;
                continue;
            }
            let at_start = if cluster.roster().is_running(target).await {
                None
            } else if arm.optional && cluster.host().has_started(target).await {
                continue;
            } else {
                // An overlapping step may start the member first.
                cluster.instruments().arm_at_start(target, arm).await?
            };
            let armed = if let Some(armed) = at_start {
                later.push(target.as_str());
                armed
            } else {
                let armed_now = cluster.instruments().arm(target, arm).await?;
                took = took.max(armed_now.0.took);
                let (result, armed) = oneshot::channel();
                drop(result.send(Ok(armed_now)));
                armed
            };
            let watcher = FaultWatcher {
                kills: arm.act.kills(),
                hold,
                times: arm.times,
                ..self.fault_watcher(context.admin.recorder(), step, &arm.fault)
            };
            let ((stop, stopped), slot) = (oneshot::channel(), Arc::default());
            let watched = WatchedFault {
                armed: Arc::clone(&slot),
                stop,
                watcher: tokio::spawn(watcher.watch_once_armed(armed, slot, stopped)),
            };
            self.add_watched(&arm.fault, watched).await;
        }
        Ok(if has_fallback {
            "the stage cannot be armed here, so the kill comes while the operation is in flight"
                .into()
        } else if later.is_empty() {
            format!("armed within {} us", took.as_micros())
        } else {
            format!("to be armed at the next start of {}", later.join(", "))
        })
    }
}

struct FaultWatcher {
    step: usize,
    fault: String,
    kills: bool,
    /// The longest time for which a hit holds its thread, if it does.
    hold: Option<Duration>,
    /// How often the fault fires; 0 if that is unlimited.
    times: u64,
    /// Weak, because the table holds the sender that stops this watcher. A canceled run only drops the table.
    table: Weak<Mutex<BTreeMap<String, Fault>>>,
    hits: watch::Sender<u64>,
    sleeps: Sleeps,
    recorder: Recorder,
}

impl FaultWatcher {
    /// Waits until the fault is armed, and records its events. Disarms it once `stopped` is closed.
    async fn watch_once_armed(
        self,
        armed: oneshot::Receiver<anyhow::Result<(Armed, Happenings)>>,
        slot: Arc<OnceLock<Armed>>,
        mut stopped: oneshot::Receiver<()>,
    ) -> anyhow::Result<()> {
        let result = tokio::select! {
            biased;
            Ok(result) = armed => result,
            _ = &mut stopped => return Ok(()),
        };
        let (armed, mut happenings) = match result {
            Ok((armed, happenings)) => (slot.get_or_init(|| armed), happenings),
            Err(error) => {
                return Ok(self
                    .recorder
                    .note(format!("{:?} could not be armed: {error:#}", self.fault))
                    .await?);
            }
        };
        let (disarmed, has_ended) = oneshot::channel::<()>();
        let disarm = async {
            let _ = stopped.await;
            let result = armed.disarm().await;
            drop(disarmed);
            result
        };
        tokio::join!(disarm, self.watch(armed, &mut happenings, has_ended)).0
    }

    /// Records an armed fault's events until the process exits, or until the fault is disarmed and no event is left.
    async fn watch(
        &self,
        armed: &Armed,
        happenings: &mut Happenings,
        mut stopped: oneshot::Receiver<()>,
    ) {
        let mut held = HeldTime::new(self.recorder.clone(), self.step, &armed.member);
        let point = self.hold.map(|length| SleepingPoint {
            sleeps: self.sleeps.clone(),
            fault: Some(self.fault.clone()),
            member: armed.member.clone(),
            process: armed.process.clone(),
            length,
            times: self.times,
        });
        let mut hits = 0;
        let mut recorded = 0;
        let mut last_record = Instant::now();
        loop {
            let happening = tokio::select! {
                biased;
                happening = happenings.next() => happening,
                _ = &mut stopped => None,
                () = held.wait_until_due() => {
                    held.record().await;
                    continue;
                }
            };
            let hit = match happening {
                None => {
                    if let Some(point) = &point {
                        point.add_remaining(&mut held, hits);
                    }
                    self.update(|fault| _ = fault.held_threads.remove(&armed.member))
                        .await;
                    return held.finish(armed.process.is_running()).await;
                }
                Some(Happening::TracerKilled) => {
                    let why = tracer_killed(&armed.member);
                    return self.recorder.fail(why);
                }
                Some(Happening::Hit { number, times, at }) => {
                    hits += times;
                    match (&point, &at) {
                        (Some(_), Some(_)) => {
                            held.add_thread();
                            self.update(|fault| {
                                *fault.held_threads.entry(armed.member.clone()).or_default() += 1;
                            })
                            .await;
                        }
                        // A failpoint does not report the end of its sleep.
                        (Some(point), None) => point.begin_sleep(&mut held),
                        (None, _) => {}
                    }
                    self.count(times, self.kills.then_some(&armed.process))
                        .await;
                    recorded += 1;
                    let is_due = last_record.elapsed() >= LATER_HITS_INTERVAL;
                    (recorded <= HITS_RECORDED_MAX || is_due).then(|| {
                        last_record = Instant::now();
                        let mut detail = format!("{}: hit {number}", self.fault);
                        let Some((thread, path)) = at else {
                            return (StepResult::of_hit(HitKind::Failpoint, None), detail);
                        };
                        let _ = write!(detail, ", thread {thread}");
                        if let Some(path) = &path {
                            let _ = write!(detail, ", {path}");
                        }
                        (StepResult::of_hit(HitKind::Thread, path), detail)
                    })
                }
                Some(Happening::Released {
                    held: length,
                    advanced,
                    why,
                }) => {
                    held.release_thread(length).await;
                    // After a process has exited, its CPU time can no longer show whether it ran.
                    let unknown = !advanced && why == ReleasedBy::Death;
                    self.update(|fault| {
                        fault.released += 1;
                        if let Some(threads) = fault.held_threads.get_mut(&armed.member) {
                            *threads = threads.saturating_sub(1);
                        }
                    })
                    .await;
                    let others = match (advanced, unknown) {
                        (true, _) => "while other threads ran",
                        (false, true) => "until its process exited",
                        (false, false) => "while no other thread ran",
                    };
                    let fault = &self.fault;
                    let length = length.as_millis();
                    Some((
                        StepResult::of_hit(HitKind::Release, None),
                        format!("{fault}: held for {length} ms {others}"),
                    ))
                }
            };
            if let Some((result, detail)) = hit {
                let members = [armed.member.clone()];
                let record = self.recorder.end_step(
                    self.step,
                    FaultAction::Hit.name(),
                    &members,
                    result,
                    detail,
                );
                if record.await.is_err() {
                    return;
                }
            }
        }
    }

    async fn update(&self, change: impl FnOnce(&mut Fault)) {
        if let Some(table) = self.table.upgrade()
            && let Some(fault) = table.lock().await.get_mut(&self.fault)
        {
            change(fault);
        }
    }

    async fn count(&self, times: u64, killed: Option<&Handle>) {
        self.update(|fault| {
            fault.acted += times;
            fault.acted_since += times;
            fault.killed.extend(killed.cloned());
        })
        .await;
        self.hits.send_modify(|hits| *hits += 1);
    }
}
