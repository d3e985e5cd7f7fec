//! Reads and waits for the members' progress.

use std::time::Duration;

use anyhow::bail;
use checker::history::{
    ClusterRequest, MaintenanceRequest, Member, Purpose, Request, Response, StatusResponse,
};
use tokio::time::sleep;

use super::STEP_LIMIT;
use crate::workload::admin::Admin;

/// Polling interval for conditions that need a request to a member.
pub(super) const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn status_of(
    admin: &Admin,
    member: &str,
) -> anyhow::Result<Option<StatusResponse>> {
    admin.status(Purpose::Watchdog, 0, member).await
}

/// The highest revision that a serving member reports, preferably a sound one. Waits until at least one responds.
pub(super) async fn highest_revision(admin: &Admin) -> anyhow::Result<i64> {
    loop {
        let mut highest = None;
        let cluster = admin.cluster();
        for member in cluster
            .storage()
            .prefer_sound(cluster.roster().serving().await)
        {
            let status = status_of(admin, &member).await?;
            highest = highest.max(status.map(|status| status.header.revision));
        }
        if let Some(revision) = highest {
            return Ok(revision);
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// Waits until the cluster commits an entry that changes nothing, unless the plan has taken away its quorum.
pub(super) async fn wait_for_commit(admin: &Admin) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    if 2 * cluster.roster().serving().await.len() > cluster.roster().voters().await.len() {
        let request = Request::Maintenance(MaintenanceRequest::AlarmList);
        let committed = admin.insist(Purpose::Watchdog, request, STEP_LIMIT);
        committed.await?;
    }
    Ok(())
}

pub(super) async fn wait_caught_up(
    admin: &Admin,
    member: &str,
    limit: Duration,
) -> anyhow::Result<String> {
    if admin.cluster().roster().is_paused(member).await {
        bail!("{member} is paused and cannot catch up: resume it first");
    }
    let limit = limit + admin.cluster().storage().time_allowance();
    let caught_up = admin.wait_caught_up(Purpose::Nemesis, member, limit);
    if !caught_up.await? {
        admin.cluster().host().ensure_alive(member).await?;
        bail!("{member} had not caught up after {} ms", limit.as_millis());
    }
    Ok(String::new())
}

pub(super) async fn member_list(admin: &Admin) -> anyhow::Result<Vec<Member>> {
    // etcd 3.4 lists members from local state, which is current only after a commit through the same member.
    wait_for_commit(admin).await?;
    let list = Request::Cluster(ClusterRequest::List { linearizable: true });
    let response = admin.insist(Purpose::Watchdog, list, STEP_LIMIT);
    match response.await? {
        Response::Cluster { members, .. } => Ok(members),
        other => bail!("MemberList returned {other:?}"),
    }
}
