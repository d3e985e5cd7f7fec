//! Steps that alter the files of stopped members.
//!
//! Raft assumes that a member keeps what it has acknowledged. A member that has lost entries does no harm as long as every
//! majority has a member with all committed ones. Each step establishes that before it acts, or records that it could not.
//!
//! Later violations are inconclusive if it could not. A member without a WAL is started with
//! `--initial-cluster-state=existing`.
//!
//! What a member may do on changed files follows from etcd's source:
//!
//! * After `damage_files` or `roll_back` it may exit or never serve: `decodeRecord` checks CRCs, and `commitTo` panics
//!   on lost entries. Wrong data from a damaged database is the known bug `14102`.
//! * A restored minority with a new cluster ID never serves, because `checkClusterCompatibilityFromHeader` rejects that
//!   ID. It must not crash.
//! * A removed member that is restarted may exit (`EtcdServer.run`). It gets reads, and is killed after 8 s.
//! * `force_new_cluster` on a removed member must start it, although later writes may be lost. etcd panics instead,
//!   which is the known bug `13848` (`GetEffectiveNodeIDsFromWALEntries`).
//!
//! A member that gets its original files back has no excuse for an exit, unless it had served or logged entries since.

use std::time::{Duration, Instant};

use checker::history::{FaultAction, FileChange};

use crate::workload::admin::Admin;

/// How long the other members get to catch up, in addition to ten election timeouts.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `alter` on the files of `targets`, and records if the data is then unprotected.
pub(in crate::nemesis) async fn alter_files(
    admin: &Admin,
    targets: &[String],
    alter: impl Future<Output = anyhow::Result<String>>,
) -> anyhow::Result<String> {
    let is_protected = protect(admin, targets).await;
    let done = alter.await?;
    if is_protected {
        return Ok(done);
    }
    let cluster = admin.cluster();
    for target in targets {
        cluster
            .storage()
            .record_files(target, FileChange::Unprotected)
            .await?;
    }
    Ok(format!("{done}; {}", FaultAction::UNPROTECTED)
        .trim_start_matches("; ")
        .to_owned())
}

/// Waits until every majority has an intact voter with all that `targets` have acknowledged. Returns whether it does.
async fn protect(admin: &Admin, targets: &[String]) -> bool {
    let cluster = admin.cluster();
    let (voters, altered) = (
        cluster.roster().voters().await,
        cluster.storage().altered().await,
    );
    let quorum = voters.len() / 2 + 1;
    let intact = Vec::from_iter(
        voters
            .iter()
            .filter(|voter| !targets.contains(voter) && !altered.contains(voter)),
    );
    // Two majorities share more members than were altered.
    if voters.len() - intact.len() < 2 * quorum - voters.len() {
        return true;
    }
    let mut acknowledged = (0, 0);
    for target in targets {
        match cluster.storage().last_entry(target).await {
            Some(last) => acknowledged = acknowledged.max(last),
            // An earlier step has dealt with what it had.
            None if altered.contains(target) => {}
            None => return false,
        }
    }
    let limit = CATCH_UP_LIMIT + 10 * Duration::from_millis(cluster.options().plan.election_ms);
    let start = Instant::now();
    loop {
        let serving = cluster.roster().serving().await;
        let (mut complete, mut catching_up) = (0, 0);
        for voter in &intact {
            if cluster.storage().last_entry(voter).await >= Some(acknowledged) {
                complete += 1;
            } else if serving.contains(voter) && serving.len() >= quorum {
                catching_up += 1;
            }
        }
        let needed = voters.len() - quorum + 1;
        if complete >= needed || complete + catching_up < needed || start.elapsed() > limit {
            return complete >= needed;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
