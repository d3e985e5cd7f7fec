//! Starts the delays of a `delay_threads` step in one process and follows its holds, and tracks when a process is delayed.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use failpoints::fnv1a;
use failpoints::process::Handle;
use failpoints::symbol::{Function, LineStart, Symbols, is_standard};
use failpoints::trace::{ArmId, Delays, Event, Tracer};
use scenarios::plan::DelayThreads;
use scenarios::stream::Stream;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::Instruments;
use super::tracing::symbols;
use crate::cluster::tracer_killed;

/// More breakpoints would take long to set, and each would seldom be held.
pub(crate) const SITES_MAX: usize = 20_000;

/// The start of the import paths of etcd's own packages.
const ETCD_MODULE: &str = "go.etcd.io/etcd/";

/// The function of gRPC that calls the handler of each request.
const REQUEST_HANDLER: &str = "grpc.(*Server).handleStream";

/// How long after a tracer's failure the exit of its process may be noticed.
const EXIT_LIMIT: Duration = Duration::from_secs(2);

/// How long the holds of a process are remembered: longer than any wait for its exit.
const REMEMBERED: Duration = Duration::from_secs(300);

/// The faults that can keep one process from making progress.
#[derive(Clone, Default)]
pub(in crate::cluster) struct ActiveDelays(Arc<Mutex<DelayRecord>>);

#[derive(Default)]
struct DelayRecord {
    /// The number of breakpoints and failpoints that are set.
    armed: usize,
    /// When the effect of those that were cleared ended at the latest.
    ended: Option<Instant>,
    /// The end and the length of each recent hold of `delay_threads`.
    holds: VecDeque<(Instant, Duration)>,
}

/// Keeps a fault among the [`ActiveDelays`] until it is dropped, and for `lingers` after that.
pub(in crate::cluster) struct ArmedGuard {
    delays: ActiveDelays,
    lingers: Duration,
}

impl ActiveDelays {
    fn record(&self) -> MutexGuard<'_, DelayRecord> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a fault that stays set for the life of the process.
    pub(in crate::cluster) fn add_permanent(&self) {
        self.record().armed += 1;
    }

    pub(in crate::cluster) fn add(&self, lingers: Duration) -> ArmedGuard {
        self.add_permanent();
        let delays = self.clone();
        ArmedGuard { delays, lingers }
    }

    fn add_hold(&self, length: Duration) {
        let holds = &mut self.record().holds;
        while holds
            .front()
            .is_some_and(|(end, _)| end.elapsed() > REMEMBERED)
        {
            holds.pop_front();
        }
        holds.push_back((Instant::now(), length));
    }

    /// Whether a fault was armed after `since`, or holds took more than a quarter of the time.
    pub(in crate::cluster) fn were_active(&self, since: Instant) -> bool {
        let record = self.record();
        let recent = record.holds.iter().filter(|(end, _)| *end >= since);
        let held: Duration = recent.map(|(_, length)| *length).sum();
        record.armed > 0 || record.ended >= Some(since) || 4 * held > since.elapsed()
    }
}

impl Drop for ArmedGuard {
    fn drop(&mut self) {
        let mut record = self.delays.record();
        record.armed -= 1;
        record.ended = record.ended.max(Instant::now().checked_add(self.lingers));
    }
}

/// The instructions of a binary at which a step may hold threads. An optional step can have too many.
pub(in crate::cluster) fn find_sites(
    symbols: &Symbols,
    step: &DelayThreads,
) -> anyhow::Result<Vec<LineStart>> {
    let mut sites = if step.covers_all_code() {
        let points = symbols.sync_points(ETCD_MODULE);
        ensure!(
            !points.is_empty(),
            "the program has none of etcd's packages; name its `functions`"
        );
        points
    } else {
        symbols.line_starts(&find_functions(symbols, step)?)
    };
    sites.retain(|site| {
        let mut lines = step.lines.iter();
        step.lines.is_empty() || lines.any(|line| DelayThreads::selects(line, &site.line))
    });
    for line in &step.lines {
        ensure!(
            sites
                .iter()
                .any(|site| DelayThreads::selects(line, &site.line)),
            "the functions have no code at {line}; line numbers differ between builds, so correct or remove `lines`"
        );
    }
    ensure!(
        step.optional || sites.len() <= SITES_MAX,
        "the functions need {} breakpoints, and the limit is {SITES_MAX}; name fewer functions",
        sites.len()
    );
    Ok(sites)
}

fn find_functions<'a>(
    symbols: &'a Symbols,
    step: &DelayThreads,
) -> anyhow::Result<Vec<Function<'a>>> {
    let mut functions = Vec::new();
    for pattern in &step.functions {
        let mut found = symbols.find_all(pattern);
        if found.is_empty() && !step.optional {
            // Its error suggests similar names.
            symbols.find(pattern)?;
        }
        found.retain(|function| !is_standard(function.name));
        ensure!(
            !found.is_empty() || step.optional,
            "{pattern} is in Go's standard library, in which breakpoints are not safe; name its caller"
        );
        functions.extend(found);
    }
    functions.sort_by_key(|function| function.entry);
    functions.dedup();
    Ok(functions)
}

pub(crate) struct DelayedProcess {
    member: String,
    process: Handle,
    tracer: Arc<Tracer>,
    id: ArmId,
    events: Receiver<Event>,
    /// By address in the process.
    sites: HashMap<u64, LineStart>,
    last_reached: u64,
    /// The address of each held thread.
    held: HashMap<i32, u64>,
    delays: ActiveDelays,
    /// The functions that the step names, and the step's patterns that match none.
    pub(crate) functions: BTreeSet<String>,
    /// Whether only some of the step's lines have a breakpoint.
    pub(crate) is_sample: bool,
}

impl DelayedProcess {
    /// Waits for the end of a hold. Returns `None` once the process has exited.
    pub(crate) async fn next_hold(&mut self) -> anyhow::Result<Option<(LineStart, u64)>> {
        loop {
            match self.events.recv().await {
                Ok(Event::Reached { arm, address }) if arm == self.id => {
                    self.last_reached = address
                }
                Ok(Event::Hit { arm, tid, .. }) if arm == self.id => {
                    self.held.insert(tid, self.last_reached);
                }
                Ok(Event::Released {
                    arm, tid, held_ns, ..
                }) if arm == self.id => {
                    if let Some(site) = self
                        .held
                        .remove(&tid)
                        .and_then(|address| self.sites.get(&address))
                    {
                        self.delays.add_hold(Duration::from_nanos(held_ns));
                        return Ok(Some((site.clone(), held_ns)));
                    }
                }
                Ok(Event::TracerEnded) => bail!(tracer_killed(&self.member)),
                Ok(Event::Ended { .. } | Event::Exec) | Err(RecvError::Closed) => return Ok(None),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
            }
        }
    }

    pub(crate) async fn stop(&self) -> anyhow::Result<()> {
        let stopped = self.tracer.disarm(self.id).await.map_err(Into::into);
        unless_exited(stopped, &self.process).await.map(drop)
    }
}

/// Ignores an error that is due to the exit of the traced process.
async fn unless_exited<T>(
    result: anyhow::Result<T>,
    process: &Handle,
) -> anyhow::Result<Option<T>> {
    if result.is_err()
        && tokio::time::timeout(EXIT_LIMIT, process.exit())
            .await
            .is_ok()
    {
        return Ok(None);
    }
    result.map(Some)
}

impl Instruments {
    /// Returns `None` if the member is not running.
    pub(crate) async fn delay_threads(
        &self,
        name: &str,
        step: &DelayThreads,
    ) -> anyhow::Result<Option<DelayedProcess>> {
        let running = self.roster.of(name, |member| {
            let running = member
                .running
                .as_ref()
                .filter(|running| running.ended().is_none())?;
            let active = running.injected.delays.clone();
            Some((running.process.handle(), running.binary.clone(), active))
        });
        let Some((process, binary, active)) = running.await.flatten() else {
            return Ok(None);
        };
        let symbols = symbols(&binary).await?;
        let mut sites = tokio::task::block_in_place(|| find_sites(&symbols, step))?;
        let is_sample = sites.len() > SITES_MAX;
        if is_sample {
            let mut stream = Stream::new(step.seed.parse()?, "sites");
            sites.sort_by_cached_key(|_| stream.bits());
            sites.truncate(SITES_MAX);
        }
        let mut functions = BTreeSet::new();
        if !step.covers_all_code() {
            functions.extend(sites.iter().map(|site| site.function.clone()));
            let patterns = step.functions.iter();
            let unmatched = patterns.filter(|pattern| symbols.find_all(pattern).is_empty());
            functions.extend(unmatched.cloned());
        }
        let start = async {
            let bias = symbols.bias_in(process.pid())?;
            let handler = if step.covers_all_code() {
                symbols.find(REQUEST_HANDLER).ok()
            } else {
                None
            };
            let delays = Delays {
                seed: step.seed.parse::<u64>()? ^ fnv1a(name.as_bytes()),
                longest: Duration::from_millis(step.up_to_ms),
                threads: step.threads,
                budget_percent: step.budget,
                goroutine_budget_percent: step.goroutine_budget,
                request_handler: handler.map(|handler| (handler.entry + bias, handler.end + bias)),
            };
            let addresses: Vec<_> = sites.iter().map(|site| site.address + bias).collect();
            let tracer = self.tracing.tracers.of(&process).await?;
            let events = tracer.events();
            Ok(DelayedProcess {
                id: tracer.delay(addresses.clone(), delays).await?,
                member: name.to_owned(),
                process: process.clone(),
                tracer,
                events,
                sites: addresses.into_iter().zip(sites).collect(),
                last_reached: 0,
                held: HashMap::new(),
                delays: active,
                functions,
                is_sample,
            })
        };
        unless_exited(start.await, &process).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_delays_a_process_only_while_it_is_armed_or_really_holds_it() {
        let soon = || Instant::now() + Duration::from_secs(1);
        let delays = ActiveDelays::default();
        let before = Instant::now();
        let armed = delays.add(Duration::ZERO);
        assert!(delays.were_active(soon()));
        drop(armed);
        assert!(delays.were_active(before) && !delays.were_active(soon()));
        drop(delays.add(Duration::from_secs(60)));
        assert!(delays.were_active(soon()));

        let delays = ActiveDelays::default();
        let since = Instant::now().checked_sub(Duration::from_secs(10)).unwrap();
        delays.add_hold(Duration::from_secs(1));
        assert!(!delays.were_active(since));
        delays.add_hold(Duration::from_secs(9));
        assert!(delays.were_active(since));
    }
}
