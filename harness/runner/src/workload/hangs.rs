//! Notices a store that hangs during traffic, so that its run ends soon and with a verdict.
//!
//! Reads are not probed if a step can block members; traffic then lasts its planned time. A hang also shows in other
//! ways:
//!
//! * A store does not serve within 50 s of its first start. Setup faults are healed, and it gets another 30 s. The run
//!   is inconclusive if the store is starved, or is a command that does not listen or has several members, since its
//!   addresses may be wrong.
//! * Steps fail after a long wait (see `crate::nemesis`).
//! * A member does not exit within 20 s plus four election timeouts of SIGTERM, or up to four times as long if it is
//!   starved. It is killed, and the remaining steps are skipped. This only fails the step if the member had a fault
//!   meanwhile, was starved, or is a command.
//!
//! After a hang, the run keeps its data. Its summary names the missing quorum, with each member's term, vote, last and
//! committed index and member list from its files.
//!
//! If goroutines of a hung member wait for locks, the hang is a deadlock, and `facts.circumstances.blocked` in
//! `verdict.json` lists their functions. `reproduce`, `shrink`, `bisect` and a comparison's retests do not wait 30 s
//! for it again. They take the stacks of an idle member once two reads in a row have each exceeded an election timeout
//! by 1 s. The run violates `live` if most of the blocked functions are the same, and is inconclusive otherwise. Plans
//! with a step that can block members, other than `delay_threads`, wait the full time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use checker::history::action_traits::Touches;
use checker::history::{Bytes, FaultAction, FaultPhase, Purpose, RangeRequest, Request};
use futures_util::future::try_join_all;
use scenarios::plan::{Action, Plan};

use crate::cluster::Cluster;
use crate::workload::admin::{ASK_LIMIT, Admin};

/// How long traffic runs before members are first probed for hangs. Shorter runs are not probed at all.
const FIRST_PROBE: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A member hangs if this many linearizable reads in a row time out, each after 5 s. On large data it takes more, since
/// a defragmentation or a snapshot blocks reads.
const TIMEOUTS_MAX: u32 = 3;

/// Whether a failed read that was sent at `sent` took long enough to count as a timeout rather than a rejection.
pub(crate) fn has_timed_out(sent: Instant) -> bool {
    sent.elapsed() > Duration::from_secs(2)
}

/// Waits until a member stops serving while no fault is active, and records that traffic ends early. The liveness check
/// then decides whether it recovers.
pub(crate) async fn wait_for_hang(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    if may_block_members(plan) || plan.has_delays() || plan.has_survey() {
        return std::future::pending().await;
    }
    let (admin, cluster) = (admin.apart(), admin.cluster());
    let mut timeouts: BTreeMap<String, u32> = BTreeMap::new();
    tokio::time::sleep(FIRST_PROBE).await;
    loop {
        let waits = cluster.host().waits().await;
        let stuck = stuck_members(&admin, Duration::MAX).await?.into_iter();
        let counted = stuck.map(|member| {
            let count = timeouts.get(&member).map_or(1, |count| count + 1);
            (member, count)
        });
        timeouts = counted.collect();
        let timeouts_max = TIMEOUTS_MAX
            + (cluster.storage().time_allowance().as_secs() / ASK_LIMIT.as_secs()) as u32;
        if timeouts.is_empty() || waits.blames_machine() {
            timeouts.clear();
            tokio::time::sleep(PROBE_INTERVAL).await;
        } else if let Some((member, _)) = timeouts.iter().find(|(_, count)| **count >= timeouts_max)
        {
            let why = format!(
                "traffic was stopped early, since {timeouts_max} reads on {member} timed out in a row while no fault was active"
            );
            let recorder = admin.recorder();
            let step = plan.first_unplanned_step();
            return Ok(recorder
                .fault(
                    step,
                    FaultAction::Traffic.name(),
                    &[],
                    FaultPhase::Skipped,
                    why,
                )
                .await?);
        }
    }
}

/// Whether a quorum is running, and no member is paused or cut off.
pub(crate) async fn can_serve(cluster: &Cluster) -> anyhow::Result<bool> {
    Ok(
        2 * cluster.roster().serving().await.len() > cluster.roster().voters().await.len()
            && !cluster.network().has_unreachable_member().await?,
    )
}

/// The members on which a linearizable read times out or exceeds `limit`, although they are running and connected to a quorum.
pub(crate) async fn stuck_members(admin: &Admin, limit: Duration) -> anyhow::Result<Vec<String>> {
    if !can_serve(admin.cluster()).await? {
        return Ok(Vec::new());
    }
    let members = admin.cluster().roster().serving().await;
    let probes = members.into_iter().map(async |member| {
        let probe = tokio::time::timeout(limit, times_out(admin, &member)).await;
        anyhow::Ok(probe.unwrap_or(Ok(true))?.then_some(member))
    });
    Ok(try_join_all(probes).await?.into_iter().flatten().collect())
}

/// Whether a step other than `delay_threads` can keep a running, connected member from serving for a long time.
pub(crate) fn may_block_members(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| {
        let traits = step.action.traits();
        match &step.action {
            Action::DelayThreads(_) => false,
            Action::Arm(_) => traits.touches(Touches::Threads),
            _ => traits.is_fault() && traits.touches_any(&[Touches::Threads, Touches::Disk]),
        }
    })
}

async fn times_out(admin: &Admin, member: &str) -> anyhow::Result<bool> {
    let read = Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/ready"),
        ..RangeRequest::default()
    });
    let sent = Instant::now();
    let outcome = admin.ask(Purpose::Watchdog, 0, member, read).await?;
    Ok(outcome.response().is_none() && has_timed_out(sent))
}
