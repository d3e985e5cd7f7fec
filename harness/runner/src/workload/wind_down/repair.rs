//! Deals with the members that do not serve on their altered files, as an operator would.

use std::time::Duration;

use api::errors::is_member_not_found;
use checker::history::{ClusterRequest, Purpose, Request};
use checker::history::{Effect, EffectKind, ObservationRecord};
use futures_util::future::join_all;

use super::CHANGE_LIMIT;
use crate::workload::admin::Admin;

/// How long a member may take to serve on altered files before it counts as having refused to.
pub(crate) const ALTERED_LIMIT: Duration = Duration::from_secs(8);

/// Removes those members from the cluster. If the others are not a majority, restarts them on their original files instead.
pub(super) async fn repair(admin: &Admin) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    let altered = cluster.storage().altered().await;
    let (restored, has_replaced_cluster) = cluster.storage().restored().await;
    let serves = join_all(altered.iter().map(|member| serves(admin, member))).await;
    let mut broken = Vec::from_iter(
        altered
            .into_iter()
            .zip(serves)
            .filter_map(|(member, serves)| (!serves).then_some(member)),
    );
    if has_replaced_cluster {
        // Its members may have new IDs. If it does not serve, the liveness probes report that.
        let _ = admin.learn_members(CHANGE_LIMIT).await;
    } else if !cluster.storage().keeps_cluster_id().await {
        // A restored minority with another cluster ID cannot serve.
        broken.retain(|member| !restored.contains(member));
        broken.extend(restored);
    }
    for member in &broken {
        if cluster.roster().is_running(member).await {
            // It may exit by itself meanwhile.
            let _ = cluster.kill(member).await;
        }
    }
    let voters = cluster.roster().voters().await;
    let has_quorum = 2 * voters
        .iter()
        .filter(|voter| !broken.contains(voter))
        .count()
        > voters.len();
    for member in &broken {
        let repaired = if has_quorum {
            remove(admin, member).await
        } else {
            restart_on_original(admin, member).await
        };
        let repair = repaired.map_or_else(
            |error| format!("could not be repaired: {error:#}"),
            str::to_owned,
        );
        let recorder = admin.recorder();
        let kind = EffectKind::NotServedOnAlteredFiles { repair };
        let effect = Effect::new(recorder.clock().now(), member, kind);
        recorder.observe(ObservationRecord::Effect(effect)).await?;
    }
    Ok(())
}

async fn serves(admin: &Admin, member: &str) -> bool {
    matches!(
        admin.wait_ready_or_exit(member, ALTERED_LIMIT).await,
        Ok(None)
    )
}

async fn remove(admin: &Admin, member: &str) -> anyhow::Result<&'static str> {
    let request = Request::Cluster(ClusterRequest::Remove {
        id: admin.cluster().roster().id(member).await,
    });
    admin
        .insist_or_find_done(
            Purpose::WindDown,
            request,
            CHANGE_LIMIT,
            Some(member),
            is_member_not_found,
        )
        .await?;
    admin.cluster().removed(member).await?;
    Ok("was removed from the cluster")
}

async fn restart_on_original(admin: &Admin, member: &str) -> anyhow::Result<&'static str> {
    admin.cluster().storage().undo_alterations(member).await?;
    admin.cluster().restart(member, None).await?;
    Ok("was restarted on its original files")
}
