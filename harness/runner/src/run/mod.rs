//! Executes one run, from plan to verdict: starts members and traffic, injects faults, heals them, reads the final
//! state, stops the members, checks the records and writes the report.
//!
//! The body of an `async fn` is compiled in every crate that awaits it. So the large futures below the public functions
//! are returned as a [`BoxFuture`] by ordinary functions, which are compiled once.

pub mod archive;
pub mod capabilities;
mod decided;
mod failure;
pub(crate) mod footprint;
mod kept_state;
mod outcome;
mod phases;
mod planned_traffic;
pub mod progress;
pub mod requests;
pub mod run_dir;
mod search_status;
mod stored_revisions;
mod suspensions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{FaultPhase, limits};
use checker::verdict::{Judgement, Verdict};
use client::clock::RunClock;
use client::recorder::Recorder;
use futures_util::future::BoxFuture;
use scenarios::plan::{Action, Plan};
use tracing::debug;

pub use self::failure::{StoreFailed, has_panicked, unless_store_fails};
pub use self::kept_state::{KEPT_FILES, copy_kept_files, restart_kept};
pub use self::outcome::Outcome;
pub(crate) use self::phases::{LiveRun, TrafficEnd, Workload, conduct};
pub use self::planned_traffic::phases;
pub use self::search_status::SearchStatus;
use self::suspensions::SuspensionLog;
use crate::BUILD;
use crate::cluster::environment::Environment;
use crate::cluster::sparse::make_sparse;
use crate::cluster::{self, Cluster, Program, ReachProbe, SERVICES_DIR, free_bytes};
use crate::crash::{self, Focus};
use crate::judging::{StoredRun, sealed};
use crate::nemesis::Tally;
use crate::run::progress::Progress;
use crate::sequence::CERTIFICATES;
use crate::system::capacity::MEMBER_BYTES;
use crate::system::deadline::{self, Deadline};
use crate::system::signals;
use crate::system::usage::usage;
use crate::workload::admin::Admin;

/// How long the crash states that were restarted before a signal may take to be judged. A second signal ends that.
const WRAP_UP_LIMIT: Duration = Duration::from_secs(60);

/// The settings of a run that are not part of its plan.
#[derive(Clone, Debug)]
pub struct RunOptions {
    pub program: Program,
    /// Other stores that steps swap members to, by their names in the plan.
    pub swaps: BTreeMap<String, Program>,
    pub launcher: PathBuf,
    pub out: PathBuf,
    pub keep_data: bool,
    /// Whether the plan came from this user's own input, so that it is safe to print as a command to rerun it. A plan
    /// file may be untrusted.
    pub typed: bool,
    /// Make the run directory readable only by its owner, because it contains users' data.
    pub private: bool,
    /// The first port of a consecutive range for the members. If `None`, free ports are chosen.
    pub first_port: Option<u16>,
    /// Whether the run can pass although an anchor is stale, as a job's runs of built-in scenarios can.
    pub allows_stale: bool,
    pub controls: Controls,
}

/// How a search steers and observes one run. By default it does neither.
#[derive(Clone, Debug, Default)]
pub struct Controls {
    pub deadline: Deadline,
    pub focus: Option<Focus>,
    pub reach: Option<Arc<ReachProbe>>,
}

/// What a run writes into its directory once it is judged.
#[derive(Clone, Copy)]
pub enum Reporting {
    Full,
    /// Only the verdict and the measurements.
    WithoutReport,
    /// No results for a pass, whose directory the caller deletes.
    UnlessPassed,
}

/// The run was interrupted by a signal, or by an alarm of a running cluster. Its directory holds a prefix of the records.
#[derive(Debug, thiserror::Error)]
#[error("interrupted by {signal}; the partial records are in {}{}", dir.display(), sealed::describe_sealed(dir))]
pub struct Interrupted {
    pub signal: &'static str,
    pub dir: PathBuf,
}

/// Runs a plan. Fails if the harness fails, for example if members cannot be started or the disk is full. A violated
/// guarantee is a verdict, not an error. No member outlives the call.
pub async fn run(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
    reporting: Reporting,
) -> anyhow::Result<Outcome> {
    let start = Instant::now();
    let focus = options.controls.focus.as_ref();
    let phases = async |admin: &Admin| phases(plan, admin, focus, progress).await;
    let driven = match Box::pin(kept_state::record(plan, options, progress)).await? {
        Some(driven) => driven,
        None => record(plan, options, progress, phases).await?,
    };

    progress.now("judging");
    let dir = driven.dir.clone();
    let typed = options.typed;
    let search = progress.search();
    let judged = signals::abandon_on_signal(&options.controls.deadline, move || {
        let _observed = search.observe();
        let stored = StoredRun::as_stored(&dir)?;
        let judged = stored.judge()?;
        match reporting {
            Reporting::Full => judged.write(typed),
            Reporting::WithoutReport => judged.write_without_report(),
            Reporting::UnlessPassed => judged.write_unless_passed(typed),
        }
    });
    let (judgement, story) = match judged.await {
        Ok(result) => result?,
        Err(signal) => {
            return Err(Interrupted {
                signal,
                dir: driven.dir,
            }
            .into());
        }
    };
    let time_to_verdict = start.elapsed();
    debug!(
        verdict = judgement.verdict.name(),
        ?time_to_verdict,
        "judged the run"
    );
    put_away_judged(&driven.dir, options, &judgement)?;
    Ok(Outcome::judged(
        plan,
        driven,
        &judgement,
        story,
        time_to_verdict,
    ))
}

/// Like [`put_away`], but also keeps a liveness failure, whose verdict is `inconclusive`.
pub fn put_away_judged(
    dir: &Path,
    options: &RunOptions,
    judgement: &Judgement,
) -> anyhow::Result<()> {
    let violated = judgement.broken().next().map(|_| Verdict::Violated);
    put_away(dir, options, violated.unwrap_or(judgement.verdict))
}

/// Deletes members' data, unless there is a violation or `keep_data` is set. After a violation, points the
/// `latest-violated` link at this run.
pub fn put_away(dir: &Path, options: &RunOptions, verdict: Verdict) -> anyhow::Result<()> {
    let violated = verdict == Verdict::Violated;
    if violated {
        run_dir::point(&options.out, "latest-violated", dir);
    }
    if violated || options.keep_data {
        Ok(make_sparse(&dir.join("members"))?)
    } else {
        remove_data(dir)
    }
}

/// A recorded run that has not been checked yet.
pub struct Driven<T> {
    pub dir: PathBuf,
    pub operations: u64,
    pub result: T,
}

/// Starts the plan's members, runs `phases` and stops the members, recording everything in a new run directory.
pub async fn record<T>(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
    phases: impl AsyncFnOnce(&Admin) -> anyhow::Result<T>,
) -> anyhow::Result<Driven<T>> {
    let focus = options.controls.focus.as_ref();
    let work = async |admin: &Admin, wraps_up: &AtomicBool| {
        drive(plan, admin, focus, progress, wraps_up, phases).await
    };
    record_cluster(plan, options, progress, work).await
}

/// Records the plan's own phases. Fails if they, or the restarts from crash states, have not ended by the deadline.
pub async fn record_before(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
    deadline: Instant,
) -> anyhow::Result<Driven<Tally>> {
    let focus = options.controls.focus.as_ref();
    let own_phases = async |admin: &Admin| phases(plan, admin, focus, progress).await;
    let work = async |admin: &Admin, wraps_up: &AtomicBool| {
        let driven = drive(plan, admin, focus, progress, wraps_up, own_phases);
        tokio::time::timeout_at(deadline.into(), driven).await?
    };
    record_cluster(plan, options, progress, work).await
}

/// Runs `work` on a cluster whose members have not been started, and records it in a new run directory.
///
/// A signal cancels `work`, unless it has set its flag to say that it notices the signal and wraps up by itself.
async fn record_cluster<T>(
    plan: &Plan,
    options: &RunOptions,
    progress: &Progress,
    work: impl AsyncFnOnce(&Admin, &AtomicBool) -> anyhow::Result<T>,
) -> anyhow::Result<Driven<T>> {
    crate::judging::command::note_executed(plan);
    let _held = signals::held();
    // Teardown has its own time limits.
    let _deferred = signals::defer_exit(Duration::MAX);
    crate::sealer::Policy::from_environment()?;
    require_space(&options.out, plan.cluster.members)?;
    let seed = plan.seed;
    let text = plan.rewound().to_toml();
    if text.len() as u64 > limits::PLAN.bytes {
        return Err(usage(format!(
            "the plan is longer than the limit of {}: use fewer steps, or a shorter --for",
            limits::size(limits::PLAN.bytes)
        )));
    }
    let dir = run_dir::create(&options.out, &plan.scenario, seed, options.private)?;
    let _claim = run_dir::claim(&dir)?;
    crate::system::output::write_own(&dir.join("plan.toml"), text.as_bytes())?;
    run_dir::point(&options.out, "latest", &dir);

    debug!(dir = %dir.display(), store = plan.store.spec, seed, "starting a run");
    let environment = Environment::new(plan, &options.program, &dir)?;
    let clock = RunClock::start();
    let (recorder, writer) = Recorder::create(&dir, clock, BUILD)?;
    let wordings = plan.store.errors.clone();
    recorder.set_translator(move |outcome| crate::dialect::wording::translate(&wordings, outcome));
    progress.now("starting members");
    let mut suspensions = SuspensionLog::start();
    let wraps_up = AtomicBool::new(false);
    let driven = async {
        let options = cluster_options(plan, options, &dir);
        let cluster = prepare_cluster(environment.clone(), options, recorder.clone()).await?;
        if plan.shifts_clocks() {
            cluster.instruments().enable_clocks();
        }
        Box::pin(work(&Admin::new(cluster, recorder.clone()), &wraps_up)).await
    };
    let driven = tokio::select! {
        driven = driven => driven,
        reason = recorder.failed() => Err(anyhow::anyhow!(reason)),
        alarm = environment.wait_for_alarm() => Err(Interrupted { signal: alarm.description(), dir: dir.clone() }.into()),
        gone = suspensions.follow(&recorder) => Err(gone.into()),
        signal = interruption(&options.controls.deadline, &wraps_up) => Err(Interrupted { signal, dir: dir.clone() }.into()),
    };
    // The writer reports its own failure.
    let _ = suspensions.catch_up(&recorder).await;
    close_environment(environment).await;
    cluster::compact_logs(&dir);
    let operations = recorder.operations();
    if driven.is_err() {
        recorder.abandon();
    }
    drop(recorder);
    let written = tokio::task::spawn_blocking(move || writer.finish()).await?;
    match (driven, written) {
        (Ok(result), Ok(())) => {
            sealed::promote_failed(&dir)?;
            Ok(Driven {
                dir,
                operations,
                result,
            })
        }
        (Err(error), _) | (Ok(_), Err(error)) => {
            // Members' WAL files are preallocated and mostly empty.
            let _ = make_sparse(&dir.join("members"));
            Err(if error.is::<Interrupted>() {
                error
            } else {
                error.context(format!("run {}", dir.display()))
            })
        }
    }
}

/// Waits until a run must be cancelled, and returns the name of the signal.
async fn interruption(deadline: &Deadline, wraps_up: &AtomicBool) -> &'static str {
    let signal = deadline.wait_or_signal().await;
    if signal != deadline::NAME && wraps_up.load(Ordering::Relaxed) {
        tokio::time::sleep(WRAP_UP_LIMIT).await;
    }
    signal
}

fn cluster_options(plan: &Plan, options: &RunOptions, dir: &Path) -> cluster::Options {
    cluster::Options {
        program: options.program.clone(),
        swaps: options.swaps.clone(),
        store: plan.store.clone(),
        launcher: options.launcher.clone(),
        plan: plan.cluster.clone(),
        planted: plan.planted.clone(),
        failpoints: plan.store.points
            || plan.swaps.iter().any(|store| store.points)
            || plan
                .steps
                .iter()
                .any(|step| matches!(step.action, Action::Gofail { .. })),
        auth: plan.auth.is_some() || plan.has_generated_requests(),
        users: certificate_users(plan),
        dir: dir.to_owned(),
        first_port: options.first_port,
        tolerates_stale: options.allows_stale && plan.tested_store().is_unknown_build(),
        deadline: options.controls.deadline.clone(),
        reach: options.controls.reach.clone(),
    }
}

async fn drive<T>(
    plan: &Plan,
    admin: &Admin,
    focus: Option<&Focus>,
    progress: &Progress,
    wraps_up: &AtomicBool,
    phases: impl AsyncFnOnce(&Admin) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let cluster = admin.cluster();
    if !phases::has_start_phase(plan) {
        start_members(cluster).await?;
    }
    let result = phases(admin).await;
    if cluster.instruments().planted_hits() == Some(0) {
        let why = "the planted bug was never triggered: the function call that it skips never ran";
        let step = plan.first_unplanned_step();
        let recorder = admin.recorder();
        recorder
            .fault(step, "plant", &[], FaultPhase::Skipped, why)
            .await?;
    }
    progress.now("stopping members");
    stop_members(cluster).await?;
    let result = result?;
    cluster.storage().record_evidence().await?;
    stored_revisions::record(cluster, admin.recorder()).await?;
    wraps_up.store(true, Ordering::Relaxed);
    crash::check(admin, plan, &cluster.options().dir, focus, &|text| {
        progress.now(text)
    })
    .await?;
    Ok(result)
}

fn start_members(cluster: &Cluster) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(cluster.start_members())
}

fn stop_members(cluster: &Cluster) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(cluster.stop())
}

fn close_environment(environment: Environment) -> BoxFuture<'static, ()> {
    Box::pin(environment.close(signals::received().is_some()))
}

fn prepare_cluster(
    environment: Environment,
    options: cluster::Options,
    recorder: Recorder,
) -> BoxFuture<'static, anyhow::Result<Cluster>> {
    Box::pin(Cluster::prepare_in(environment, options, recorder))
}

/// The users that need client certificates, if members require them. `""` stands for anonymous clients.
fn certificate_users(plan: &Plan) -> Vec<String> {
    if !plan.cluster.parsed_flags().has_certificate_users() {
        return Vec::new();
    }
    let users = plan
        .auth
        .iter()
        .flat_map(|auth| &auth.users)
        .map(|user| user.name.clone());
    let mut users: BTreeSet<_> = users.chain(["root".into(), String::new()]).collect();
    if plan.has_generated_requests() {
        users.extend(CERTIFICATES.map(str::to_owned));
    }
    users.into_iter().collect()
}

fn require_space(out: &Path, members: u32) -> anyhow::Result<()> {
    let free = free_bytes(out)?;
    let needed = u64::from(members) * MEMBER_BYTES;
    anyhow::ensure!(
        free >= needed,
        "the disk of {} is full: {} MiB are free, {members} members need {} MiB; free some space, or choose another place with --out",
        out.display(),
        free >> 20,
        needed >> 20
    );
    Ok(())
}

/// Deletes the data of members and services, and keeps their logs.
pub fn remove_data(dir: &Path) -> anyhow::Result<()> {
    let services = std::fs::read_dir(dir.join(SERVICES_DIR))
        .into_iter()
        .flatten();
    for member in std::fs::read_dir(dir.join("members"))?.chain(services) {
        let member = member?.path();
        // `data.unsynced` is left behind if a simulated disk could not be healed.
        for data in [member.join("data"), member.join("data.unsynced")] {
            if data.exists() {
                std::fs::remove_dir_all(&data)
                    .with_context(|| format!("cannot delete {}", data.display()))?;
            }
        }
    }
    Ok(())
}
