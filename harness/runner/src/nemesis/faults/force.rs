//! The `force_new_cluster` action: kills all members, and restarts one as a cluster of its own.
//!
//! If that member lacks committed entries, the plan discards them. The step records that, and the checker then expects
//! only what the member had.

use checker::history::{FileChange, Purpose};
use futures_util::future::join_all;

use super::clock::Shifts;
use super::processes::{kill_all, restart};
use crate::cluster::{FORCE_NEW_CLUSTER, WalPosition};
use crate::nemesis::RESTART_LIMIT;
use crate::workload::admin::Admin;

pub(in crate::nemesis) async fn force_new_cluster(
    admin: &Admin,
    shifts: &Shifts,
    member: &str,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let was_removed = cluster.roster().was_removed(member).await;
    if was_removed {
        cluster.prepare_removed(member, true).await?;
    }
    let was_leader = is_serving_leader(admin, member).await?;
    kill_all(admin).await?;
    let is_behind = was_removed || may_lack_entries(admin, member, was_leader).await;
    for other in cluster.roster().names().await {
        if other != member {
            cluster.removed(&other).await?;
        }
    }
    let is_altered = cluster
        .storage()
        .altered()
        .await
        .iter()
        .any(|name| name == member);
    if is_behind {
        cluster
            .storage()
            .record_files(member, FileChange::ForcedBehind)
            .await?;
    }
    if is_behind && is_altered {
        // It may also lack entries that it has reported.
        cluster
            .storage()
            .record_files(member, FileChange::Unprotected)
            .await?;
    }
    let mut detail = restart(admin, shifts, member, Some(FORCE_NEW_CLUSTER), true).await?;
    if cluster.roster().is_cut_off(member).await && !is_altered {
        // It needs none of its links now.
        let exit = admin.wait_ready_or_exit(member, RESTART_LIMIT);
        detail = exit.await?.unwrap_or_default();
    }
    if is_behind {
        let separator = if detail.is_empty() { "" } else { "; " };
        detail += &format!("{separator}the writes that {member} lacked are discarded");
    }
    Ok(detail)
}

async fn is_serving_leader(admin: &Admin, member: &str) -> anyhow::Result<bool> {
    let cluster = admin.cluster();
    // The request would delay a kill that is meant to follow a write at once.
    if cluster.storage().has_wal(member).await
        || !cluster.roster().serving().await.contains(&member.into())
    {
        return Ok(false);
    }
    let status = admin.status(Purpose::Watchdog, 0, member).await?;
    Ok(status.is_some_and(|status| status.leader == status.header.member_id))
}

/// Whether a member of the stopped cluster may lack a committed entry. Without WALs, only a leader is known to have all.
async fn may_lack_entries(admin: &Admin, member: &str, was_leader: bool) -> bool {
    let cluster = admin.cluster();
    let voters = cluster.roster().voters().await;
    let mut others = voters.clone();
    others.retain(|voter| voter != member);
    if others.is_empty() {
        return false;
    }
    let Some(own) = cluster.storage().wal_position(member).await else {
        return !was_leader;
    };
    let others = join_all(
        others
            .iter()
            .map(|voter| cluster.storage().wal_position(voter)),
    )
    .await;
    is_behind(own, &others, voters.len())
}

/// A committed entry is in a majority of the WALs, each of which is ahead of a WAL without it. The commit indexes also
/// cover earlier memberships. An unreadable WAL may be ahead.
fn is_behind(own: WalPosition, others: &[Option<WalPosition>], voters: usize) -> bool {
    let ahead = others
        .iter()
        .filter(|other| other.is_none_or(|other| other.last > own.last));
    let (_, last_index) = own.last;
    2 * ahead.count() > voters
        || others
            .iter()
            .flatten()
            .any(|other| other.commit > last_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_behind_only_if_an_entry_that_it_lacks_may_be_committed() {
        let at = |term, index, commit| WalPosition {
            last: (term, index),
            commit,
        };
        let own = at(2, 10, 9);
        for (others, expected) in [
            (vec![Some(own), Some(own)], false),
            (vec![Some(at(2, 11, 10)), Some(own)], false),
            (vec![Some(at(2, 11, 10))], false),
            (vec![Some(at(2, 11, 10)), Some(at(2, 11, 10))], true),
            (vec![Some(at(3, 9, 8)), Some(at(3, 9, 8))], true),
            (vec![Some(at(2, 12, 11)), Some(own)], true),
            (vec![Some(at(2, 11, 10)), None], true),
        ] {
            let voters = others.len() + 1;
            assert_eq!(is_behind(own, &others, voters), expected, "{others:?}");
        }
    }
}
