//! The order of a run: setup, traffic with faults, and wind-down. `run`, `test` and `hunt` differ only in their [`Workload`].
//!
//! * Each named component of a plan has its own ChaCha20 stream, so that a new random choice in one does not shift
//!   another. A plan has both a fault's failpoint and its function, and `cluster::binding` chooses for each binary.
//! * One long-lived thread starts the members, each in its own process group, through a re-exec of gauntlet that sets
//!   `PR_SET_PDEATHSIG`. That signal fires when the forking *thread* exits. No lock is held meanwhile: the launch takes
//!   its member out of the roster's table, and whatever needs that member waits.
//! * Setup waits for a linearizable read through every voter, since gRPC health always reports "serving" in 3.4 and
//!   3.5.1. If this or a later phase fails, `run::failure` decides whether the store is to blame, and so gets a verdict.
//! * Each client has one channel to one member. Once a write has failed, it only reads until a read succeeds, so an
//!   outage costs at most one unknown write per client (more if a limit names `write_pause`).
//! * Beside the traffic, `status_poller` requests each member's Status ten times per second, `sampler` records what
//!   measurements need, and `hangs` ends traffic if the store hangs. `comparison` reads the members' state after each
//!   received snapshot, for a `compare_members` step, and once more before the wind-down changes it.
//! * A step may wait for an event, and `nemesis::walker::overlap` has the rules for overlapping steps. An error that a
//!   retry would repeat (`api::errors::is_final`) fails a step at once. If a step fails, an armed fault is never hit, or
//!   no client gets a response, no guarantee holds. `nemesis::context::stale` has the exception for stale anchors.
//! * The wind-down removes what steps left in the store, and requires a write and a linearizable read through every
//!   voter within 30 s. It then probes auth through every voter, lets short leases expire, disables auth, revokes
//!   leases, makes a last put, waits for two equal rounds of Status, and reads each member's hash and content.
//! * Members are stopped by SIGKILL, since no check depends on a graceful stop. `run::stored_revisions` records their
//!   databases' revisions, as hints for the checker and to compare removed members.
//! * A timer (`judging::search`) stops the checker's search. The history that a restore or a forced start discarded is
//!   checked too. If a known bug has left a defect in a member (`cluster::storage::defects`), the checks run again
//!   without that member. If no request explains a revision or a lost lease, `judging::wal` reads the WAL entries behind
//!   it, and the run is judged again with them.

use std::time::Instant;

use checker::history::{FaultAction, FaultPhase, Phase};
use futures_util::future::try_join;
use scenarios::plan::{Plan, StepPhase};

use super::decided::EarlyEnd;
use super::failure::retry_after_healing;
use super::progress::Progress;
use crate::nemesis::{ClientControl, Nemesis, Tally};
use crate::system::usage::usage;
use crate::workload::admin::Admin;
use crate::workload::sampler::Sampler;
use crate::workload::{comparison, setup, wind_down};

/// A run whose cluster has been set up.
pub(crate) struct LiveRun<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) admin: &'a Admin,
    pub(crate) progress: &'a Progress,
    pub(crate) nemesis: Nemesis,
    pub(crate) sampler: Sampler<'a>,
}

/// The clients of a run.
pub(crate) trait Workload {
    fn control(&self) -> ClientControl;

    /// Runs the clients and the steps of the traffic phase.
    async fn run(&mut self, live: &LiveRun<'_>) -> anyhow::Result<TrafficEnd>;

    /// Waits for the last responses of complete traffic, and returns the leases that the clients left behind.
    async fn drain(&mut self, live: &LiveRun<'_>) -> anyhow::Result<Vec<i64>>;
}

pub(crate) enum TrafficEnd {
    Complete,
    /// A crash, a hang or another store at a member's address has decided the run.
    Decided(EarlyEnd),
    /// A sealed segment of a long run has a violation.
    SegmentFailed,
    /// The clients may have left the cluster unusable, so there is no wind-down.
    Final,
}

/// Takes a run through its phases. Returns the tally of the steps that precede the traffic.
pub(crate) async fn conduct(
    plan: &Plan,
    admin: &Admin,
    progress: &Progress,
    workload: &mut impl Workload,
) -> anyhow::Result<Tally> {
    let nemesis = Nemesis::with_clients(plan, admin.clone(), workload.control());
    let tally = Box::pin(set_up(plan, admin, progress, &nemesis)).await?;
    let live = LiveRun {
        plan,
        admin,
        progress,
        nemesis,
        sampler: Sampler::start(admin, plan).await?,
    };

    progress.now("traffic");
    wind_down::enter(admin, Phase::Traffic).await?;
    // A survey's metrics must not depend on when snapshots arrive. Generated requests may lock the harness out.
    let compares_snapshots =
        !plan.has_survey() && !plan.has_generated_requests() && !admin.cluster().host().is_shared();
    let end = tokio::select! {
        end = Box::pin(workload.run(&live)) => end?,
        never = Box::pin(comparison::snapshots::watch(admin)), if compares_snapshots => match never {},
    };
    match end {
        TrafficEnd::Complete => {
            live.nemesis.end_delays().await?;
            let leases = workload.drain(&live).await?;
            live.nemesis.disarm_all(true).await?;
            live.nemesis.finish_restore().await?;
            Box::pin(come_to_rest(plan, admin, progress, &leases)).await?;
            live.sampler.finish().await?;
        }
        TrafficEnd::Decided(end) => {
            abandon(&live).await;
            Box::pin(end.record(admin, plan)).await?;
            wind_down::enter(admin, Phase::Stop).await?;
        }
        TrafficEnd::SegmentFailed => abandon(&live).await,
        TrafficEnd::Final => wind_down::enter(admin, Phase::Stop).await?,
    }
    Ok(tally)
}

/// Completes the members' files after a violation, which an error here must not hide.
async fn abandon(live: &LiveRun<'_>) {
    live.admin.cluster().host().end_traffic();
    let _ = live.nemesis.disarm_all(false).await;
    let _ = live.admin.cluster().storage().heal_disks().await;
}

/// Whether steps precede the members' start, which is then left to [`set_up`].
pub(super) fn has_start_phase(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.phase == StepPhase::Start)
}

/// Prepares the store, and runs the setup's steps.
async fn set_up(
    plan: &Plan,
    admin: &Admin,
    progress: &Progress,
    nemesis: &Nemesis,
) -> anyhow::Result<Tally> {
    wind_down::enter(admin, Phase::Setup).await?;
    admin
        .cluster()
        .instruments()
        .record_absent_anchors()
        .await?;
    let mut early = Tally::default();
    if has_start_phase(plan) {
        early = Box::pin(
            nemesis.walk(plan, StepPhase::Start, Instant::now(), |step| {
                progress.now(step)
            }),
        )
        .await?;
        Box::pin(admin.cluster().start_members()).await?;
    }
    let steps = nemesis.walk(plan, StepPhase::Setup, Instant::now(), |step| {
        progress.now(step)
    });
    let on_progress = |text: &str| progress.now(text);
    let prepared = tokio::select! {
        prepared = try_join(Box::pin(steps), setup::set_up_with_progress(admin, plan, &on_progress)) => prepared,
        why = admin.cluster().host().wait_for_shortage() => return Err(usage(format!("the setup was stopped, since {why}"))),
    };
    let mut steps = plan.steps.iter();
    let has_fault =
        steps.any(|step| step.phase != StepPhase::Traffic && step.action.traits().is_fault());
    match prepared {
        Ok((mut faults, ())) => {
            faults += early;
            Ok(faults)
        }
        Err(error) if has_fault && error.is::<setup::Unresponsive>() => {
            Err(retry_after_healing(admin, nemesis).await)
        }
        Err(error) => Err(error),
    }
}

/// Heals all faults, probes liveness and reads the members' final state.
async fn come_to_rest(
    plan: &Plan,
    admin: &Admin,
    progress: &Progress,
    leases: &[i64],
) -> anyhow::Result<()> {
    progress.now("healing");
    wind_down::enter(admin, Phase::Heal).await?;
    let obstacle = match wind_down::heal(admin).await {
        Err(error) if admin.cluster().host().is_remote() => Some(format!("{error:#}")),
        Err(error) => return Err(error),
        Ok(()) if admin.may_lack_voter().await => {
            Some("a voter that the quorum needs may have been added, but was not started".into())
        }
        Ok(()) => None,
    };
    // The store is not to blame if it stays unavailable, so it is not probed.
    if let Some(obstacle) = obstacle {
        let step = plan.first_unplanned_step();
        let why = format!("the faults were not healed: {obstacle}");
        let action = FaultAction::Heal.name();
        admin
            .recorder()
            .fault(step, action, &[], FaultPhase::Skipped, why)
            .await?;
        return wind_down::enter(admin, Phase::Stop).await;
    }
    if admin.left().has_alarms() {
        Box::pin(comparison::at_end(admin)).await;
    }
    admin.take_back_alarms().await?;
    admin.take_back_rest().await?;
    progress.now("liveness");
    wind_down::enter(admin, Phase::Liveness).await?;
    wind_down::ask_liveness(admin, plan).await?;
    progress.now("reading final state");
    wind_down::enter(admin, Phase::Final).await?;
    Box::pin(comparison::at_end(admin)).await;
    wind_down::ask_auth(admin, plan).await?;
    wind_down::read_final_state(admin, plan, leases).await?;
    wind_down::enter(admin, Phase::Stop).await
}
