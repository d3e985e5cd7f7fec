//! Reads the cluster's state at the end of a segment. Unlike the end of a run, this leaves auth, leases and watches as
//! they are. Leases go on expiring, so members are compared at one fixed revision.

use std::time::Instant;

use checker::history::{Boundary, ClusterRequest, Phase, Purpose, Request};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use super::{CHANGE_LIMIT, REST_LIMIT, ROUND, ask_auth, ask_liveness, enter, read_hashes};
use crate::workload::admin::Admin;
use crate::workload::content;

/// How often a member of a healed cluster is asked for its keys. A read can fail during an election.
const READ_ATTEMPTS: u32 = 3;

/// Reads all keys, and compares the members at that revision. If the cluster is `healed`, first probes liveness and
/// auth. No client or step may send writes meanwhile.
pub(crate) async fn read_boundary(
    admin: &Admin,
    plan: &Plan,
    healed: bool,
) -> anyhow::Result<Boundary> {
    let clock = admin.recorder().clock();
    let since = clock.now();
    if healed {
        admin.take_back_alarms().await?;
        enter(admin, Phase::Liveness).await?;
        ask_liveness(admin, plan).await?;
        enter(admin, Phase::Final).await?;
        ask_auth(admin, plan).await?;
    }
    let revision = read_start_state(admin, plan, healed).await?;
    if let Some(revision) = revision {
        compare_members(admin, plan, revision, healed).await?;
    }
    Ok(Boundary {
        since,
        at: clock.now(),
        revision,
        healed,
    })
}

/// Reads the keys and leases with which the next segment starts, and returns the keys' revision.
async fn read_start_state(admin: &Admin, plan: &Plan, healed: bool) -> anyhow::Result<Option<i64>> {
    let start = Instant::now();
    loop {
        for member in admin.cluster().roster().serving().await {
            let read = content::read_at(admin, plan, Purpose::Boundary, &member, false, 0);
            if let Some(revision) = read.await? {
                if !lacks(plan, Feature::Lease) && !lacks(plan, Feature::LeaseList) {
                    let list = admin.ask(Purpose::Boundary, 0, &member, Request::LeaseList);
                    list.await?;
                }
                return Ok(Some(revision));
            }
            if !healed {
                return Ok(None);
            }
        }
        let can_retry = !admin.has_failed_liveness() && admin.cluster().roster().has_quorum().await;
        if !healed || !can_retry || start.elapsed() > CHANGE_LIMIT {
            return Ok(None);
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// Reads the keys, hash and member list of each member that can serve them.
async fn compare_members(
    admin: &Admin,
    plan: &Plan,
    revision: i64,
    healed: bool,
) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    let (members, attempts) = if healed {
        (cluster.roster().names().await, READ_ATTEMPTS)
    } else {
        (cluster.roster().serving().await, 1)
    };
    let voters = cluster.roster().voters().await;
    let mut readable = Vec::new();
    for member in members {
        if admin.is_stuck(&member) || !cluster.roster().is_running(&member).await {
            continue;
        }
        // A learner serves only serializable reads, which do not wait for the revision.
        let is_learner = !voters.contains(&member);
        if is_learner {
            let limit = REST_LIMIT + cluster.storage().time_allowance();
            let caught_up = admin.wait_caught_up(Purpose::Watchdog, &member, limit);
            caught_up.await?;
        }
        for _ in 0..attempts {
            let purpose = Purpose::ConvergenceContent;
            let read = content::read_at(admin, plan, purpose, &member, is_learner, revision);
            if read.await?.is_some() {
                readable.push(member);
                break;
            }
        }
    }
    readable.retain(|member| voters.contains(member));
    if !cluster.host().is_shared() && !lacks(plan, Feature::HashKv) {
        read_hashes(admin, &[(revision, readable.clone())].into()).await?;
    }
    if healed && !lacks(plan, Feature::Membership) {
        for voter in &readable {
            let list = Request::Cluster(ClusterRequest::List { linearizable: true });
            admin.ask(Purpose::MemberLists, 0, voter, list).await?;
        }
    }
    Ok(())
}
