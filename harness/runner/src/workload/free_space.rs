//! Frees space in a store that has reached its quota, where that is possible.

use checker::history::{MaintenanceRequest, Purpose, Request, StatusResponse};
use scenarios::plan::Plan;

use crate::workload::admin::Admin;

/// The number of bytes by which one write may grow the database: one bbolt page.
const PAGE: i64 = 4096;

/// Recovers from an exceeded quota as etcd's maintenance guide describes: compacts, defragments each member and
/// clears the alarms. Traffic may have filled the store with its very last request.
pub(crate) async fn make_room(admin: &Admin, voter: &str) -> anyhow::Result<()> {
    let ask = async |member: &str, request| admin.ask(Purpose::WindDown, 0, member, request).await;
    if let Some(status) = admin.status(Purpose::WindDown, 0, voter).await? {
        let revision = status.header.revision;
        let physical = true;
        ask(voter, Request::Compact { revision, physical }).await?;
    }
    let members = admin.cluster().roster().serving().await;
    for member in &members {
        let defragment = Request::Maintenance(MaintenanceRequest::Defragment);
        ask(member, defragment).await?;
    }
    for member in &members {
        let member = admin.member_id(member).await?;
        let clear = Request::Maintenance(MaintenanceRequest::AlarmClear {
            member,
            corrupt: false,
        });
        ask(voter, clear).await?;
    }
    Ok(())
}

/// Whether a member's database has no room within the quota, so that retrying a write cannot succeed. Members
/// with another quota count too, since their alarms apply to the whole cluster.
pub(crate) async fn is_over_quota(
    admin: &Admin,
    plan: &Plan,
    member: &str,
) -> anyhow::Result<bool> {
    let quota_of = |member: &str| plan.cluster.parsed_flags_of(member).quota();
    let over = |(status, quota): (StatusResponse, i64)| status.db_size + PAGE > quota;
    let mut members = admin.cluster().roster().serving().await;
    members.retain(|other| quota_of(other) != quota_of(member));
    members.push(member.to_owned());
    for member in &members {
        let status = admin.status(Purpose::WindDown, 0, member).await?;
        if status.zip(quota_of(member)).is_some_and(over) {
            return Ok(true);
        }
    }
    Ok(false)
}
