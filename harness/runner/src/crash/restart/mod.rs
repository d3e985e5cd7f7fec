//! Restarts members from crash states, and observes what they serve.
//!
//! A batch of states takes two passes. First each member is started, and read at the position in the cluster's history
//! that it has recovered. Then those positions are compared with a reference (`etcd`) or the model (`other_store`).
//!
//! * A state is good only if the member served, and all that it served was compared. Any other ending is bad or has a
//!   [reason](Uncompared), and the checker decides which reasons allow a pass.
//! * A state is restarted a second time, on its own, only if the machine, a suspension or another restart may have spoilt the first.
//! * A member is blamed only if its [control](Restarter::control) starts.
//!
//! A state does not prevent a pass if its member had no data yet or had been removed. Nor does a state of another store
//! that does not serve without its peers, or whose keys the history does not account for, as after a preload or 50,000
//! requests. A member that exits while `TMPDIR` has less than 160 MiB free is not blamed, and the result is
//! inconclusive.

mod demonstration;
mod etcd;
mod other_store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use checker::history::{CrashProblem, MachineProblem, Uncompared};
use checker::verdict::FindingKind;
use failpoints::process::Stopwatch;
use futures_util::stream::iter;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use tempfile::TempDir;
use tokio_stream::wrappers::ReceiverStream;

use super::export::Exporter;
use super::history::Expectations;
use super::leader::wait_for_peer_port;
use super::log::ClusterLog;
use super::promises::Promised;
use super::served::Served;
use super::timeline::{State, Timeline};
use super::{OnProgress, Results};
use crate::cluster::{Cluster, LoneMember, LoneSetup, RecordedProcess, Recordings};

/// How long a restarted member may take to serve.
pub(super) const LIMIT: Duration = Duration::from_secs(20);

/// After this many members have reached [`LIMIT`], no further state is restarted.
const TIMEOUTS_MAX: usize = 4;

/// If more states of a batch would need a second attempt, the cause is not a passing one.
const RETRIES_MAX: usize = 20;

/// How long a recovery is recorded after the member has read its files. etcd commits its database every 100 ms.
const RECOVERY_TIME: Duration = Duration::from_millis(130);

const POLL: Duration = Duration::from_millis(2);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum StateResult {
    Good,
    Bad(CrashProblem),
    Uncompared(Uncompared),
}

impl StateResult {
    /// Whether the member started, and nothing was found wrong with it.
    pub(super) fn has_started(&self) -> bool {
        match self {
            Self::Good => true,
            Self::Bad(_) => false,
            Self::Uncompared(reason) => reason.has_started(),
        }
    }

    /// Whether the restart says anything about the state.
    pub(super) fn was_judged(&self) -> bool {
        self.has_started() || self.is_bad()
    }

    pub(super) fn is_bad(&self) -> bool {
        matches!(self, Self::Bad(_))
    }

    fn deserves_retry(&self) -> bool {
        use Uncompared::{Machine, NoReference, ReadTooLate, Suspended, Unreadable};
        matches!(
            self,
            Self::Uncompared(
                Machine { .. } | NoReference | ReadTooLate | Suspended | Unreadable { .. }
            )
        )
    }

    /// The result for a member that has started a new cluster.
    fn started_afresh(promised: Promised) -> Self {
        if !promised.has_data() {
            return Self::Uncompared(Uncompared::NoData);
        }
        let text = "The restarted member has lost its data, and has started a new cluster.";
        Self::Bad(problem(FindingKind::WrongRecovery, "identity", text.into()))
    }
}

pub(super) fn problem(kind: FindingKind, field: &str, text: String) -> CrashProblem {
    let mut problem = CrashProblem::default();
    (problem.kind, problem.field, problem.text) = (kind.name().into(), field.into(), text);
    problem
}

/// What a restarted member did.
#[derive(Default)]
pub(super) struct Restarted {
    /// What it served at each position: a Raft index or, for a store other than etcd, a revision.
    served: Vec<(u64, Served)>,
    /// The position to which the leader was taking it when it stopped.
    heading_for: Option<u64>,
    /// The position at which it was defragmented.
    defragmented_at: Option<u64>,
    /// Whether it may have changed its state by itself before it was read.
    is_late: bool,
    /// The result, unless that is up to the comparison.
    result: Option<StateResult>,
}

pub(super) struct Restarter<'a> {
    cluster: &'a Cluster,
    pub recordings: &'a Recordings,
    pub log: Arc<ClusterLog>,
    pub expectations: Expectations,
    pub is_etcd: bool,
    /// Whether members start with etcd's defaults, and are read together with their [queries](super::queries).
    is_demonstration: bool,
    timeouts: AtomicUsize,
    /// Whether members have competed for a port, as they do if a wrapper adds a fixed one.
    shares_port: AtomicBool,
    was_interrupted: AtomicBool,
}

/// The effect of a signal on the states of a batch that have not been started yet.
#[derive(Clone, Copy)]
enum OnSignal {
    Skip,
    /// They are needed to judge what has been found.
    Continue,
}

/// Whether members are restarted as etcd, with a stand-in leader. That depends on their files, not on how the store
/// was named.
pub(super) fn is_etcd(cluster: &Cluster, log: &ClusterLog) -> bool {
    !log.ids.is_empty() && cluster.options().program.arguments.takes_etcd_flags()
}

impl<'a> Restarter<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        recordings: &'a Recordings,
        log: impl Into<Arc<ClusterLog>>,
        expectations: Expectations,
    ) -> Self {
        let log = log.into();
        Self {
            cluster,
            recordings,
            is_etcd: is_etcd(cluster, &log),
            log,
            expectations,
            is_demonstration: false,
            timeouts: AtomicUsize::new(0),
            shares_port: AtomicBool::new(false),
            was_interrupted: AtomicBool::new(false),
        }
    }

    /// Adds the results of these states. `later` more states will follow.
    pub(super) async fn judge(
        &self,
        timeline: &Timeline,
        states: Vec<State>,
        results: &mut Results,
        later: usize,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<()> {
        self.judge_batch(
            timeline,
            states,
            results,
            later,
            on_progress,
            OnSignal::Continue,
        )
        .await
    }

    /// Like [`Self::judge`], but starts no further state after a signal. Those states get no result.
    pub(super) async fn judge_sample(
        &self,
        timeline: &Timeline,
        states: Vec<State>,
        results: &mut Results,
        later: usize,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<()> {
        self.judge_batch(
            timeline,
            states,
            results,
            later,
            on_progress,
            OnSignal::Skip,
        )
        .await
    }

    /// Whether states were skipped because of a signal.
    pub(super) fn was_interrupted(&self) -> bool {
        self.was_interrupted.load(Ordering::Relaxed)
    }

    async fn judge_batch(
        &self,
        timeline: &Timeline,
        mut states: Vec<State>,
        results: &mut Results,
        later: usize,
        on_progress: OnProgress<'_>,
        on_signal: OnSignal,
    ) -> anyhow::Result<()> {
        let total = results.len() + states.len() + later;
        let finished = AtomicUsize::new(results.len());
        let restart = async |state: State, dir: TempDir| {
            if self.timeouts.load(Ordering::Relaxed) >= TIMEOUTS_MAX {
                let result = Some(StateResult::Uncompared(Uncompared::NotTried));
                return Ok(Restarted {
                    result,
                    ..Restarted::default()
                });
            }
            // Further entries take time, so only one restart in three gets them.
            let continues = state.operation.is_multiple_of(3);
            let restarted = self
                .restart(
                    timeline.member(state),
                    dir.path(),
                    timeline.promised(state),
                    continues,
                )
                .await;
            let finished = total.min(finished.fetch_add(1, Ordering::Relaxed) + 1);
            on_progress(&format!(
                "crash states: {finished} checked, {} left",
                total - finished
            ));
            restarted
        };
        for width in [self.width(), 1] {
            let done = self
                .for_each_state(timeline, states, width, on_signal, &restart)
                .await?;
            states = done.iter().map(|(state, _)| *state).collect();
            let named = done
                .into_iter()
                .map(|(state, restarted)| (timeline.member(state), restarted))
                .collect();
            let compared = self.compare(named).await?;
            results.extend(states.iter().copied().zip(compared));
            if width > 1 && self.shares_port.load(Ordering::Relaxed) {
                // etcd can panic before it logs that its port is taken.
                let has_exited =
                    |problem: &CrashProblem| problem.kind == FindingKind::CannotRecover.name();
                states.retain(|state| match &results[state] {
                    StateResult::Bad(problem) => has_exited(problem),
                    other => other.deserves_retry(),
                });
                continue;
            }
            states.retain(|state| results[state].deserves_retry());
            if !(1..=RETRIES_MAX).contains(&states.len()) {
                break;
            }
        }
        Ok(())
    }

    /// The number of members that the processors and the temporary directory have room for.
    fn width(&self) -> usize {
        if self.shares_port.load(Ordering::Relaxed) {
            return 1;
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        // A restarted member spends most of its time waiting for its timers.
        self.recordings
            .room_for_members()
            .clamp(1, 3 * processors.min(4))
    }

    /// Writes each state to a directory, and works on `width` of them at a time.
    async fn for_each_state<T, F: Future<Output = anyhow::Result<T>>>(
        &self,
        timeline: &Timeline,
        states: Vec<State>,
        width: usize,
        on_signal: OnSignal,
        work: impl Fn(State, TempDir) -> F,
    ) -> anyhow::Result<Vec<(State, T)>> {
        let (sender, exported) = tokio::sync::mpsc::channel(1);
        let exporter = Exporter::new(timeline, self.recordings, states)?;
        let export = tokio::task::spawn_blocking(move || {
            exporter.run(|state, dir| sender.blocking_send((state, dir)).is_ok())
        });
        let interruption = async {
            match on_signal {
                OnSignal::Skip => self.cluster.options().deadline.wait_or_signal().await,
                OnSignal::Continue => std::future::pending().await,
            };
            self.was_interrupted.store(true, Ordering::Relaxed);
        };
        let works = ReceiverStream::new(exported)
            .take_until(interruption)
            .map(|(state, dir)| work(state, dir).map_ok(move |done| (state, done)));
        let done = works.buffer_unordered(width).try_collect().await?;
        export.await??;
        Ok(done)
    }

    fn setup<'s>(&self, name: &'s str, dir: &'s Path) -> LoneSetup<'s> {
        LoneSetup {
            name,
            dir,
            has_stand_in: self.is_etcd,
            is_probed: false,
            has_defaults: self.is_demonstration,
        }
    }

    /// Starts a member on the directory `data` in `dir`, and reads it. If it `continues`, it also gets further entries.
    pub(super) async fn restart(
        &self,
        name: &str,
        dir: &Path,
        promised: Promised,
        continues: bool,
    ) -> anyhow::Result<Restarted> {
        let stopwatch = Stopwatch::start();
        let mut restarted = Restarted::default();
        let found = self
            .is_etcd
            .then(|| etcd::FoundFiles::read(&dir.join("data")));
        let member = self
            .cluster
            .start_alone(LoneSetup {
                is_probed: continues,
                ..self.setup(name, dir)
            })
            .await?;
        let read = async {
            match found {
                Some(found) => {
                    self.read_etcd(&member, found, promised, continues, &mut restarted)
                        .await
                }
                None => {
                    self.read_other_store(&member, promised, &mut restarted)
                        .await
                }
            }
        };
        restarted.result = self.supervise(&member, read).await.unwrap_or_else(Some);
        self.cluster.end_alone(member).await;
        // The member has gone on without its leader and its client, and waits for it may have been cut short.
        if stopwatch.was_suspended() {
            return Ok(Restarted {
                result: Some(StateResult::Uncompared(Uncompared::Suspended)),
                ..Restarted::default()
            });
        }
        Ok(restarted)
    }

    /// Starts a member in the same way on a directory that no crash has harmed: for etcd that of the reference, and
    /// otherwise `intact`. Returns what went wrong, which then cannot be blamed on a crash.
    pub(super) async fn control(
        &self,
        name: &str,
        intact: &Path,
        promised: Promised,
    ) -> anyhow::Result<Option<CrashProblem>> {
        let result = if self.is_etcd {
            let first = self
                .log
                .ids
                .get(name)
                .map_or(0, |ids| self.log.serving(ids.member).start);
            self.read_reference(name, &[first.min(self.log.last())].into())
                .await?
                .failure
        } else {
            let promised = Promised {
                may_be_removed: false,
                ..promised
            };
            self.restart(name, intact, promised, false).await?.result
        };
        Ok(match result {
            Some(StateResult::Bad(problem)) => Some(problem),
            Some(StateResult::Uncompared(reason)) if !reason.has_started() => Some(problem(
                FindingKind::CannotRecover,
                "",
                format!("It was not read: {reason}."),
            )),
            _ => None,
        })
    }

    /// Runs `work` until the member exits or its time is up. The error is the result for a member that does so.
    async fn supervise<T>(
        &self,
        member: &LoneMember,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> Result<T, StateResult> {
        let limit = LIMIT + self.cluster.storage().time_allowance();
        let stopwatch = Stopwatch::start();
        let error = tokio::select! {
            _ = member.process.exit() => String::new(),
            done = tokio::time::timeout(limit, work) => match done {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(error)) => format!("{error:.100}"),
                Err(_) if stopwatch.was_suspended() => return Err(StateResult::Uncompared(Uncompared::Suspended)),
                Err(_) => return Err(self.explain_timeout(member, limit).await),
            },
        };
        // Requests fail shortly before the exit is noticed.
        Err(
            match tokio::time::timeout(Duration::from_secs(2), member.process.exit()).await {
                Ok(status) => self.with_log(
                    member,
                    FindingKind::CannotRecover,
                    format!("The restarted member ended with {status}."),
                ),
                Err(_) => StateResult::Uncompared(Uncompared::Unreadable { error }),
            },
        )
    }

    async fn explain_timeout(&self, member: &LoneMember, limit: Duration) -> StateResult {
        self.timeouts.fetch_add(1, Ordering::Relaxed);
        let activity = if member.is_idle().await {
            "was idle"
        } else if member.processor_time() > limit / 2 {
            "kept a processor busy"
        } else {
            return StateResult::Uncompared(Uncompared::Starved);
        };
        let text = format!(
            "The restarted member {activity}, and did not serve within {} s.",
            limit.as_secs()
        );
        self.with_log(member, FindingKind::RecoveryHang, text)
    }

    fn has_run_too_long(&self, member: &LoneMember) -> bool {
        self.expectations
            .alone_max
            .is_some_and(|limit| member.started.elapsed() > limit)
    }

    /// Compares restarted members, each with its name, with what the cluster had at the same positions.
    pub(super) async fn compare(
        &self,
        all: Vec<(&str, Restarted)>,
    ) -> anyhow::Result<Vec<StateResult>> {
        if !self.is_etcd {
            return Ok(all
                .into_iter()
                .map(|(_, restarted)| other_store::compare(restarted, &self.expectations))
                .collect());
        }
        let mut needed: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
        for (name, restarted) in &all {
            let indexes = restarted.served.iter().map(|(index, _)| *index);
            needed
                .entry(name)
                .or_default()
                .extend(indexes.chain(restarted.heading_for));
        }
        let read =
            async |(name, indexes)| anyhow::Ok((name, self.read_reference(name, &indexes).await?));
        let reads: Vec<_> = needed.into_iter().map(read).collect();
        let references: Vec<_> = iter(reads).buffer_unordered(self.width()).collect().await;
        let references: BTreeMap<_, _> = references.into_iter().collect::<Result<_, _>>()?;
        Ok(all
            .into_iter()
            .map(|(name, restarted)| etcd::compare(restarted, &references[name].served))
            .collect())
    }

    /// Records the start of a member from each state. It has no leader, so it writes only what its recovery needs.
    pub(super) async fn record_recoveries(
        &self,
        timeline: &Timeline,
        states: Vec<State>,
    ) -> anyhow::Result<BTreeMap<State, RecordedProcess>> {
        let recorded = self
            .for_each_state(
                timeline,
                states,
                self.width(),
                OnSignal::Skip,
                |state, dir| self.record_recovery(timeline.member(state), dir),
            )
            .await?;
        Ok(recorded
            .into_iter()
            .filter_map(|(state, recording)| Some((state, recording?)))
            .collect())
    }

    async fn record_recovery(
        &self,
        name: &str,
        dir: TempDir,
    ) -> anyhow::Result<Option<RecordedProcess>> {
        // Without its WAL, etcd would start a new cluster.
        if self.is_etcd && !dir.path().join("data/member/wal").exists() {
            return Ok(None);
        }
        let (member, recording) = self
            .cluster
            .record_alone(self.setup(name, dir.path()))
            .await?;
        let recover = async {
            if self.is_etcd {
                wait_for_peer_port(member.peer_port()).await;
            }
            member.wait_until_listening().await;
            tokio::time::sleep(RECOVERY_TIME).await;
            Ok(())
        };
        let has_recovered =
            self.supervise(&member, recover).await.is_ok() && !self.has_run_too_long(&member);
        self.cluster.end_alone(member).await;
        Ok(if has_recovered { recording } else { None })
    }

    fn with_log(&self, member: &LoneMember, kind: FindingKind, text: String) -> StateResult {
        if let Some(problem) = member.machine_problem() {
            self.shares_port
                .fetch_or(problem == MachineProblem::AddressInUse, Ordering::Relaxed);
            return StateResult::Uncompared(Uncompared::Machine { problem });
        }
        let mut problem = problem(kind, "", text);
        problem.lines = member.last_lines();
        StateResult::Bad(problem)
    }
}
