//! Restarts members from the states that a crash could have left, and judges what they then serve.
//!
//! A run with crash states [records](failpoints::recording) the file operations of every member. Once the cluster has
//! stopped:
//!
//! 1. `timeline` replays the recordings, and lists the states after each operation. On the way, `log` rebuilds the
//!    cluster's Raft log from the WAL writes, and what was durable is compared with what members sent (`promises`) and
//!    with what clients saw succeed (`acknowledged`, `voters`).
//!    `commits` compares all commits of the databases, `conf_states` the members in all snapshots, and `syncs` looks for missing syncs.
//! 2. `sample` chooses the first and the last state of each of the `shapes`.
//! 3. `export` writes each, and `restart` starts the real binary on it.
//!    For etcd, `leader` stands in for the cluster, and `served` reads the member's state. It must equal that of a
//!    member which got the same log and never crashed. Other stores are compared with the checker's model (`history`).
//! 4. Some recoveries are recorded in turn, for states after a second crash.
//! 5. `windows` groups the bad states, and asks for the states that show where a window begins and ends.
//! 6. `losses` finds what the crash of each window must lose.
//!
//! A signal ends only the restarts of the sample. What they have found is still judged, narrowed and recorded.
//!
//! The result is one observation, from which the checker derives the verdict. `kept` saves one bad state, and
//! `restart::demonstration` adds what shows its problem without gauntlet.
//!
//! The method follows the research tools ALICE, PACE and `CrashMonkey`. Some restarted members also get the cluster's
//! next entries, which reveals hidden damage, such as a key that is no longer attached to its lease.
//!
//! # The model of the disk
//!
//! * A sector of 512 bytes is written completely or not at all. A torn write is cut after its first sector, before its
//!   last, or at a random sector.
//! * A sync covers only what was written before it began. A write with `O_SYNC` or `O_DSYNC` syncs only its own data.
//! * A kill syncs nothing, so the changes are still unsynced when the member starts again. Only the strict model lets a
//!   later power loss drop them, and never as a second crash, because no etcd release syncs its files at startup.
//! * A power loss while bbolt creates a database is not tried: bbolt documents that it can corrupt the file (etcd
//!   #16596).
//!
//! # Limits of the recording
//!
//! It ends when a step changes a member's files, at 64 MiB for one process, at 512 MiB for the run, or once the history
//! of a long run has about 400,000 records. The result says that later states were not checked.
//!
//! The result is inconclusive if a replay does not give the directory that the member left, if the member uses a
//! writable memory mapping or asynchronous I/O, which ptrace does not see, or if it keeps syncing files outside its
//! data directory.

mod acknowledged;
mod commits;
mod conf_states;
mod export;
mod history;
mod kept;
mod leader;
mod log;
mod losses;
mod promises;
mod queries;
mod raft;
mod restart;
mod sample;
mod served;
mod shapes;
mod syncs;
mod timeline;
mod voters;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use checker::history::{CrashStates, CrashWindow, MissingSync, ObservationRecord};
use checker::known::{Failure, Target};
use checker::verdict::FindingKind;
use datadir::Database;
use failpoints::disk::Metadata;
use futures_util::future::BoxFuture;
use scenarios::plan::{Plan, StoreKind};
use scenarios::stream::Stream;
use tokio::task::block_in_place;

use self::export::export_one;
use self::history::History;
pub(crate) use self::kept::restart_kept;
pub use self::kept::{KEPT_STATE, KeptResult};
use self::restart::{Restarter, StateResult};
use self::timeline::{Reader, State, Timeline};
use self::windows::Described;
use crate::workload::admin::Admin;

/// One in this many states is the result of a second crash.
const SECOND_CRASH_SHARE: usize = 8;

/// The number of second crashes in each recorded recovery.
const CRASHES_PER_RECOVERY: usize = 3;

/// How often further states are restarted to find the ends of windows.
const NARROWING_ROUNDS: usize = 5;

/// The number of states that are restarted to look for an earlier run's window.
const NEAR_STATES: usize = 24;

/// The number of states that are restarted for missing syncs.
const MISSING_SYNC_STATES: usize = 48;

/// With [`Focus::Functions`], up to one state in this many is within those functions.
const FUNCTIONS_SHARE: usize = 5;

const FULL_DISK_ADVICE: &str = "free some space in TMPDIR";

/// Narrows the search of a run to what an earlier run has found.
#[derive(Clone, Debug)]
pub enum Focus {
    /// The state in this archive is restarted, and judged by the records beside it. The plan runs only if the state is no
    /// longer bad. The run must use the binary that left it.
    Kept(PathBuf),
    /// Only a few states like those in this window are restarted.
    Near(Box<CrashWindow>),
    /// Only states that lack one change are restarted, for the missing syncs that are not among these.
    SyncsOtherThan(BTreeSet<MissingSync>),
    /// A share of the states follow the operations that these functions made.
    Functions(BTreeSet<String>),
    /// The run ends as soon as a member hangs, with goroutines that wait for locks in these functions.
    Deadlock(Vec<String>),
}

impl Focus {
    /// The focus of a run that looks for this failure.
    pub fn of_target(target: &Target) -> Option<Self> {
        if let Some(window) = &target.window {
            return Some(Self::Near(window.clone()));
        }
        // Any other failure may need the run's final reads.
        let is_deadlock = |failure: &Failure| !failure.circumstances.blocked.is_empty();
        let blocked = &target.wanted.first()?.circumstances.blocked;
        let are_deadlocks = target.wanted.iter().all(is_deadlock);
        are_deadlocks.then(|| Self::Deadlock(blocked.clone()))
    }
}

type Results = BTreeMap<State, StateResult>;
type OnProgress<'a> = &'a (dyn Fn(&str) + Sync);

/// Restarts the crash states of a run whose members have stopped, and records the result. Does nothing unless the plan
/// asks for crash states.
pub(crate) fn check<'a>(
    admin: &'a Admin,
    plan: &'a Plan,
    dir: &'a Path,
    focus: Option<&'a Focus>,
    on_progress: OnProgress<'a>,
) -> BoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        if plan.cluster.crash_states == 0 {
            return Ok(());
        }
        on_progress("crash states");
        let mut record = CrashStates {
            shrunk: admin.cluster().instruments().shrunk().await,
            ..CrashStates::default()
        };
        admin.cluster().network().close_proxies().await;
        if let Err(error) = explore(admin, plan, dir, focus, on_progress, &mut record).await {
            record.inconclusive = format!("{error:#}");
            if is_disk_full(&error) {
                record.inconclusive += &format!("; {FULL_DISK_ADVICE}");
            }
        }
        Ok(admin
            .recorder()
            .observe(ObservationRecord::CrashStates(Box::new(record)))
            .await?)
    })
}

fn is_disk_full(error: &anyhow::Error) -> bool {
    let mut causes = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| cause.kind() == io::ErrorKind::StorageFull)
}

/// Fails if the search is incomplete. The record then has what was found until then.
async fn explore(
    admin: &Admin,
    plan: &Plan,
    dir: &Path,
    focus: Option<&Focus>,
    on_progress: OnProgress<'_>,
    record: &mut CrashStates,
) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    let recordings = cluster
        .storage()
        .recordings()
        .context("the store does not keep its data in its members' directories on this machine")?;
    admin.recorder().flush().await?;
    let history = block_in_place(|| History::read(dir, plan))?;
    let mut reader = Reader::new(plan, recordings, history, admin.recorder().clock());
    let mut final_dirs = BTreeMap::new();
    for process in recordings.processes() {
        let data = cluster.roster().data_dir(&process.member).await;
        final_dirs.insert(process.member, data);
    }
    let log = recordings
        .take_failure()
        .and_then(|()| block_in_place(|| reader.add_members(&final_dirs)))
        .context("the file operations were not recorded completely")?;
    let claims_etcd = plan.store.kind == StoreKind::Etcd || !plan.store.wrapped_etcd.is_empty();
    let has_database = final_dirs
        .values()
        .flatten()
        .any(|data| Database::find(data).is_ok());
    ensure!(
        !(claims_etcd && has_database && log.ids.is_empty()),
        "no WAL was recorded in member/wal: crash states need etcd without --wal-dir"
    );
    let is_etcd = restart::is_etcd(cluster, &log);
    reader.add_acknowledged(is_etcd.then_some(&log));
    record.compares_only_keys = !is_etcd;
    record.ended_early = reader.ended_early();
    record.without_promises = match (reader.never_syncs, log.ids.is_empty(), plan.cluster.tls) {
        (true, ..) => "--unsafe-no-fsync makes nothing durable",
        (_, true, _) => "only etcd's peer protocol can be read",
        (.., true) => "TLS hides the votes and append responses",
        _ => "",
    }
    .into();
    let expectations = block_in_place(|| reader.timeline.history.expectations(is_etcd));
    let restarter = Restarter::new(cluster, recordings, log, expectations);
    let mut results = Results::new();
    let searched = search(
        &restarter,
        &mut reader,
        plan,
        focus,
        &mut results,
        on_progress,
    )
    .await;
    record.was_interrupted = restarter.was_interrupted();
    count(&reader.timeline, &results, record);
    let timeline = &mut reader.timeline;
    let mut windows = windows::describe(timeline, &results, record);
    let wrong = block_in_place(|| commits::find_wrong(timeline, recordings, &results))?;
    windows::add_wrong_commits(timeline, wrong, &mut windows);
    let snapshot = conf_states::find_wrong(timeline, &restarter.log);
    windows.extend(snapshot.map(|snapshot| windows::of_snapshot(timeline, snapshot)));
    let explained = losses::explain(&restarter, timeline, results, &mut windows).await;
    let breaches = syncs::judge(&restarter, timeline).await?;
    record.harmless_syncs = breaches.harmless;
    for reason in &breaches.unjudged {
        record.add_uncompared(reason);
    }
    for (breach, problem) in breaches.violations {
        windows.push(windows::of_breach(timeline, breach, problem));
    }
    add_windows(&restarter, timeline, windows, dir, record).await?;
    searched.and(explained)
}

/// Restarts a sample of the states, some of them after a second crash, and then those at the ends of windows.
async fn search(
    restarter: &Restarter<'_>,
    reader: &mut Reader<'_>,
    plan: &Plan,
    focus: Option<&Focus>,
    results: &mut Results,
    on_progress: OnProgress<'_>,
) -> anyhow::Result<()> {
    let stream = &mut Stream::new(plan.seed, "crash states");
    let timeline = &reader.timeline;
    let focused = match focus {
        Some(Focus::Near(window)) if window.first_crash.is_none() => {
            Some(sample::near(timeline, window, NEAR_STATES, stream))
        }
        Some(Focus::SyncsOtherThan(known)) => {
            Some(losses::choose(timeline, known, MISSING_SYNC_STATES, stream))
        }
        _ => None,
    };
    let suspects = commits::suspects(&timeline.commits);
    if let Some(mut states) = focused {
        add_missing(&mut states, suspects.clone());
        // A run that restarts no state with data is inconclusive, and a build with the fix may have none like the window's.
        add_missing(&mut states, timeline.intact_state("m1"));
        restarter
            .judge_sample(timeline, states, results, 0, on_progress)
            .await?;
        return judge_remaining(restarter, timeline, suspects, results, on_progress).await;
    }
    let budget = plan.cluster.crash_states as usize;
    let later = budget / SECOND_CRASH_SHARE;
    let aimed = match focus {
        Some(Focus::Functions(functions)) => {
            sample::within(timeline, functions, budget / FUNCTIONS_SHARE, stream)
        }
        _ => Vec::new(),
    };
    let mut first = sample::choose_first(timeline, budget - later - aimed.len());
    add_missing(&mut first, aimed);
    add_missing(&mut first, suspects.clone());
    restarter
        .judge_sample(timeline, first.clone(), results, later, on_progress)
        .await?;
    if restarter.was_interrupted() {
        judge_remaining(restarter, timeline, suspects, results, on_progress).await?;
        return narrow(restarter, timeline, results, on_progress).await;
    }

    let members = timeline.processes.len();
    let good = first.iter().filter(|state| results[state].has_started());
    let recrashed = good
        .copied()
        .take(later.div_ceil(CRASHES_PER_RECOVERY))
        .collect();
    for (state, recovery) in restarter.record_recoveries(timeline, recrashed).await? {
        // A recovery that cannot be replayed only makes the sample smaller.
        let _ = block_in_place(|| reader.add_recovery(&recovery, state));
    }
    let timeline = &reader.timeline;
    let second = sample::choose(
        timeline,
        members,
        later.max(budget.saturating_sub(first.len())),
    );
    restarter
        .judge_sample(timeline, second, results, 0, on_progress)
        .await?;
    narrow(restarter, timeline, results, on_progress).await
}

/// Restarts the states after suspect commits that a signal has skipped. A wrong commit is identified by what its state serves.
async fn judge_remaining(
    restarter: &Restarter<'_>,
    timeline: &Timeline,
    mut suspects: Vec<State>,
    results: &mut Results,
    on_progress: OnProgress<'_>,
) -> anyhow::Result<()> {
    suspects.retain(|state| !results.contains_key(state));
    restarter
        .judge(timeline, suspects, results, 0, on_progress)
        .await
}

/// Restarts the states that show where each window of bad states begins and ends.
async fn narrow(
    restarter: &Restarter<'_>,
    timeline: &Timeline,
    results: &mut Results,
    on_progress: OnProgress<'_>,
) -> anyhow::Result<()> {
    for _ in 0..NARROWING_ROUNDS {
        let edges = windows::states_at_edges(timeline, results);
        restarter
            .judge(timeline, edges, results, 0, on_progress)
            .await?;
    }
    Ok(())
}

fn add_missing(states: &mut Vec<State>, more: impl IntoIterator<Item = State>) {
    for state in more {
        if !states.contains(&state) {
            states.push(state);
        }
    }
}

/// The number of different shapes among these states, without those after a second crash.
fn count_shapes(timeline: &Timeline, states: impl Iterator<Item = State>) -> u64 {
    let of_members = states.filter(|state| timeline.processes[state.process].first_crash.is_none());
    let shapes: BTreeSet<_> = of_members
        .filter_map(|state| timeline.shape(state))
        .collect();
    shapes.len() as u64
}

fn count(timeline: &Timeline, results: &Results, record: &mut CrashStates) {
    record.operations = timeline
        .processes
        .iter()
        .map(|process| process.operations.len() as u64)
        .sum();
    record.states = timeline.states(0).count() as u64;
    record.promises = timeline.promises;
    record.commits = timeline.commits.count_compared();
    record.without_commits = timeline.commits.why_uncompared.into();
    record.renames = timeline.renames;
    record.shapes = count_shapes(timeline, timeline.states(0));
    let judged = results.iter().filter(|(_, result)| result.was_judged());
    record.restarted_shapes = count_shapes(timeline, judged.map(|(state, _)| *state));
    if timeline.model == Metadata::Strict {
        record.missing_syncs = losses::missing_syncs(timeline).into_keys().collect();
    }
    for (state, result) in results {
        if let StateResult::Uncompared(reason) = result {
            record.add_uncompared(reason);
        }
        if result.was_judged() {
            record.restarted += 1;
            record.second_crashes +=
                u64::from(timeline.processes[state.process].first_crash.is_some());
        }
    }
}

/// Records each window with the result of its member's control, and keeps the example of the window that is reported first.
async fn add_windows(
    restarter: &Restarter<'_>,
    timeline: &Timeline,
    mut windows: Vec<Described>,
    dir: &Path,
    record: &mut CrashStates,
) -> anyhow::Result<()> {
    let export = |state| export_one(timeline, restarter.recordings, state);
    let mut controls = BTreeMap::new();
    // The windows that ask least of the disk come first.
    windows.sort_by_key(|Described { window, .. }| {
        (
            window.problem.kind == FindingKind::MissingSync.name(),
            window.needs_strict_model,
            window.lost_change().map(|change| !change.changes_data()),
        )
    });
    for found in &windows {
        let mut window = found.window.clone();
        let state = found.example;
        let name = timeline.member(state);
        // Another store's missing sync counts only because the restart behind it failed.
        let is_sync = window.problem.kind == FindingKind::MissingSync.name();
        if found.was_restarted || is_sync && !restarter.is_etcd {
            if !controls.contains_key(name) {
                let intact = timeline.intact_state(name).unwrap_or(state);
                let failure = restarter
                    .control(name, export(intact)?.path(), timeline.promised(intact))
                    .await?;
                controls.insert(name, failure);
            }
            window.failed_control.clone_from(&controls[name]);
        }
        record.windows.push(window);
    }
    // A new bug is reported before a known or a fixed one, and only the checker can tell them apart.
    let leading = match windows.len() {
        0 => return Ok(()),
        1 => 0,
        _ => block_in_place(|| crate::judging::leading_window(dir, record)).unwrap_or(0),
    };
    let Described {
        example, promised, ..
    } = windows[leading];
    record.windows[..=leading].rotate_right(1);
    let window = &mut record.windows[0];
    if window.failed_control.is_none() && window.is_about_crash() {
        let keep = async {
            let files = export(example)?;
            window.query = restarter
                .demonstrate(window, promised, files.path(), export(example)?.path())
                .await
                .unwrap_or_default();
            block_in_place(|| kept::save(restarter, files.path(), window, promised, dir))
        };
        // The finding stands without its state, for example if the disk is full.
        window.is_kept = keep.await.is_ok();
    }
    Ok(())
}
