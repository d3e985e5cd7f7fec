//! Steps that add, update and remove members.
//!
//! etcd exits with "member count is unequal" if the peer that a new member asks has not applied its addition (etcd
//! #14174). If a peer lagged or a fault overlapped the addition, the member is started again, and the summary quotes
//! the first exit. Otherwise the exit violates `process-stays-up`.
//!
//! After `member_remove`, the run continues while the member exits, and so do its clients. It is not polled, since that
//! could trigger etcd's PR 22188. A member that logs its removal and keeps running is a `no-exit` violation (under
//! `slow_fsync`, etcd #14338). It is killed without a violation if it does not log its removal within 3 s, is starved,
//! has a fault that is still armed, is held by `delay_threads` for a quarter of the time, cannot reach a peer, or waits
//! for the machine's disk. The summary then says why. No time limit runs while it is paused or cut off.

use std::time::Duration;

use anyhow::bail;
use api::errors::is_member_not_found;
use checker::history::{ClusterRequest, Purpose, Request, Response};
use futures_util::future::try_join_all;
use scenarios::bugs;

use super::Faults;
use crate::nemesis::{RESTART_LIMIT, STEP_LIMIT};
use crate::workload::admin::Admin;

/// How long to wait for each member to apply a MemberAdd before the new member is started.
const PROPAGATION_LIMIT: Duration = Duration::from_secs(3);

/// Follows the rejection of a new member during an outage that does not justify it. Signatures match this text.
pub(in crate::nemesis) const DESPITE_QUORUM: &str =
    "while a voter was down, although the others are a quorum even after an addition";

pub(in crate::nemesis) async fn member_add(
    admin: &Admin,
    faults: &Faults,
    name: &str,
    learner: bool,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let url = cluster.prepare(name, learner).await?;
    let members = match admin.add_member(&url, learner, STEP_LIMIT).await {
        Ok(members) => members,
        Err(error) => {
            cluster.roster().forget(name).await;
            let why = explain_failed_addition(admin, faults, &format!("{error:#}")).await?;
            bail!("the cluster did not add {name}: {why}");
        }
    };
    let unknown_to_some = !wait_for_member_add(admin, name).await?;
    let is_cut_off = cluster.roster().is_cut_off(name).await;
    cluster.join(name, &url, &members, unknown_to_some).await?;
    admin.left().note_started(&url);
    if is_cut_off {
        return Ok(format!("{name} is cut off, and was not waited for"));
    }
    // If the plan stops the new member, its next start completes the addition.
    let exit = admin.wait_ready_or_exit(name, RESTART_LIMIT).await?;
    faults.shifts.verify_shift(admin, name).await?;
    let role = if learner { "learner" } else { "voter" };
    Ok(exit.unwrap_or_else(|| format!("{name} joined as a {role}")))
}

/// Waits for the running peers of a new member to apply its MemberAdd, and returns whether all its peers did. The
/// new member fetches the member list from any peer, and exits if it is not in that list.
async fn wait_for_member_add(admin: &Admin, added: &str) -> anyhow::Result<bool> {
    let cluster = admin.cluster();
    let mut peers = cluster.roster().names().await;
    peers.retain(|peer| peer != added);
    let caught_up = peers.iter().map(async |peer| {
        if !cluster.roster().is_running(peer).await {
            return Ok(false);
        }
        if peers.len() == 1 {
            return Ok(true);
        }
        admin
            .wait_caught_up(Purpose::Nemesis, peer, PROPAGATION_LIMIT)
            .await
    });
    let caught_up = try_join_all(caught_up).await?;
    Ok(caught_up.into_iter().all(|done| done))
}

/// Adds a second peer URL for the member, with another host name for the same port.
pub(in crate::nemesis) async fn member_update(admin: &Admin, name: &str) -> anyhow::Result<String> {
    let id = admin.cluster().roster().id(name).await;
    let list = Request::Cluster(ClusterRequest::List { linearizable: true });
    let response = admin.insist(Purpose::Nemesis, list, STEP_LIMIT);
    let Response::Cluster { members, .. } = response.await? else {
        bail!("unexpected response to MemberList");
    };
    let Some(member) = members.into_iter().find(|member| member.id == id) else {
        bail!("{name} is not in the member list");
    };
    let mut peer_urls = member.peer_urls;
    let second = peer_urls
        .first()
        .map(|url| url.replace("127.0.0.1", "localhost"));
    peer_urls.extend(second.filter(|url| !peer_urls.contains(url)));
    let urls = peer_urls.join(", ");
    let update = Request::Cluster(ClusterRequest::Update { id, peer_urls });
    admin.insist(Purpose::Nemesis, update, STEP_LIMIT).await?;
    Ok(format!("{name} is at {urls}"))
}

pub(in crate::nemesis) async fn member_remove(
    admin: &Admin,
    target: &str,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let id = cluster.roster().id(target).await;
    if id == 0 {
        bail!("the id of {target} is not known");
    }
    cluster.roster().set_leaving(target, true).await?;
    cluster.host().expect_end(target).await?;
    let request = Request::Cluster(ClusterRequest::Remove { id });
    let removed = admin
        .insist_or_find_done(
            Purpose::Nemesis,
            request,
            STEP_LIMIT,
            Some(target),
            is_member_not_found,
        )
        .await;
    if let Err(error) = removed {
        cluster.roster().set_leaving(target, false).await?;
        return Err(error);
    }
    cluster.follow_removal(target).await?;
    Ok(String::new())
}

/// Whether the running voters would be a quorum if a voter that has not started were added.
fn has_quorum_after_addition(running: usize, voters: usize) -> bool {
    2 * running > voters + 1
}

/// The voters that are down, if that is no reason to reject a new member. Otherwise none.
pub(in crate::nemesis) async fn dispensable_voters(admin: &Admin) -> Vec<String> {
    let cluster = admin.cluster();
    let serving = cluster.roster().serving().await;
    let mut voters = cluster.roster().voters().await;
    if !has_quorum_after_addition(serving.len(), voters.len()) {
        return Vec::new();
    }
    voters.retain(|voter| !serving.contains(voter));
    voters
}

/// Adds to the error of an addition that is not judged the known bug that it resembles, if dispensable voters are down.
/// The text is the same for every release, since it is part of the failure's identity.
pub(in crate::nemesis) async fn explain_failed_addition(
    admin: &Admin,
    faults: &Faults,
    error: &str,
) -> anyhow::Result<String> {
    let down = dispensable_voters(admin).await;
    if down.is_empty() || faults.has_fault_besides(admin, &down).await? {
        return Ok(error.to_owned());
    }
    let text = format!("{error} {DESPITE_QUORUM}");
    let resembled = bugs::record().iter().find(|bug| {
        let mut messages = bug.shows.iter().map(|signature| &signature.says);
        messages.any(|says| says.contains(DESPITE_QUORUM) && text.contains(says))
    });
    Ok(match resembled {
        Some(bug) => format!("{text} (resembles {bug} of {})", bug.releases),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_justifies_rejecting_a_member_only_if_its_addition_would_cost_the_quorum() {
        for (running, voters, expected) in
            [(2, 3, false), (3, 4, true), (4, 5, true), (3, 5, false)]
        {
            assert_eq!(
                has_quorum_after_addition(running, voters),
                expected,
                "{running} of {voters}"
            );
        }
    }
}
