//! Prepares a cluster for traffic.

use std::time::{Duration, Instant};

use checker::history::{Access, AuthRequest, Bytes, Purpose, RangeRequest, Request};
use client::rpc::Credentials;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use crate::cluster::ExitAfterFault;
use crate::workload::admin::Admin;
use crate::workload::preload;

/// Shows how far the setup is.
pub(crate) type OnProgress<'a> = &'a (dyn Fn(&str) + Sync);

/// How long the setup may go without progress, for example until all members serve for the first time.
const START_LIMIT: Duration = Duration::from_secs(50);

/// The time limit for retrying a request. It is longer than [`START_LIMIT`], so that `START_LIMIT` always expires
/// first.
const RETRY_LIMIT: Duration = START_LIMIT.saturating_mul(2);

/// The member that is asked first for a request that any voter can serve.
pub(super) const FIRST_MEMBER: &str = "m1";

const EXIT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A member of the new cluster did not serve in time.
#[derive(Debug, thiserror::Error)]
#[error("{member} did not serve within {} s; see members/{member}/log", since.elapsed().as_secs())]
pub(crate) struct Unresponsive {
    pub(crate) member: String,
    pub(crate) since: Instant,
}

/// Runs a part of the setup. Fails with [`Unresponsive`] if it has not finished within [`START_LIMIT`] of `since`.
pub(super) async fn in_time<T>(
    member: &str,
    since: Instant,
    part: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let done = tokio::time::timeout_at((since + START_LIMIT).into(), part).await;
    let member = member.to_owned();
    done.map_err(|_| Unresponsive { member, since })?
}

/// Waits for every member, then creates the plan's keys, users, roles and permissions. Fails if the cluster does not
/// start or rejects a request.
pub async fn set_up(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    set_up_with_progress(admin, plan, &|_| {}).await
}

pub(crate) async fn set_up_with_progress(
    admin: &Admin,
    plan: &Plan,
    on_progress: OnProgress<'_>,
) -> anyhow::Result<()> {
    wait_for_members(admin).await?;
    if !lacks(plan, Feature::Membership) {
        in_time(
            FIRST_MEMBER,
            Instant::now(),
            admin.learn_members(RETRY_LIMIT),
        )
        .await?;
    }
    // Learn the leader now, in case the plan's first step takes away the quorum.
    for member in admin.cluster().roster().names().await.iter().take(1) {
        admin.status(Purpose::Setup, 0, member).await?;
    }
    if lacks(plan, Feature::EmptyStart)
        && let Some(member) = admin.cluster().roster().names().await.first()
    {
        for read in content_reads(plan) {
            admin
                .ask(Purpose::Setup, 0, member, Request::Range(read))
                .await?;
        }
    }
    preload::write(admin, plan, on_progress).await?;
    let Some(auth) = &plan.auth else {
        return Ok(());
    };
    let change = async |change| {
        let changed = admin.change_auth(Purpose::Setup, change, RETRY_LIMIT);
        in_time(FIRST_MEMBER, Instant::now(), changed).await
    };
    let add = |user: &str| AuthRequest::UserAdd {
        user: user.to_owned(),
        password: Credentials::of(user).password_name(),
    };
    change(add("root")).await?;
    let role = "root".to_owned();
    change(AuthRequest::UserGrantRole {
        user: role.clone(),
        role,
    })
    .await?;
    for user in &auth.users {
        let name = user.name.clone();
        change(AuthRequest::RoleAdd { role: name.clone() }).await?;
        for prefix in &user.prefixes {
            change(grant(&name, prefix, Access::ReadWrite)).await?;
        }
        for prefix in &user.write_only {
            change(grant(&name, prefix, Access::Write)).await?;
        }
        change(add(&name)).await?;
        change(AuthRequest::UserGrantRole {
            user: name.clone(),
            role: name,
        })
        .await?;
    }
    change(AuthRequest::Enable).await
}

/// Waits until every member serves. Fails as soon as any has crashed, since the others may be waiting for it.
pub async fn wait_for_members(admin: &Admin) -> anyhow::Result<()> {
    let members = admin.cluster().roster().names().await;
    let all_ready = async {
        let start = Instant::now();
        for member in &members {
            in_time(member, start, wait_ready_despite_faults(admin, member)).await?;
        }
        admin.cluster().instruments().end_startup();
        Ok(())
    };
    let first_exit = async {
        loop {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            for member in &members {
                if let Some(exit) = admin.cluster().host().unexpected_end(member).await {
                    return exit;
                }
            }
        }
    };
    tokio::select! {
        ready = all_ready => ready,
        exit = first_exit => Err(exit.into()),
    }
}

/// If a step of the setup makes the member exit, a later step may restart it.
async fn wait_ready_despite_faults(admin: &Admin, member: &str) -> anyhow::Result<()> {
    loop {
        match admin.wait_ready(member, RETRY_LIMIT).await {
            Err(error) if error.is::<ExitAfterFault>() => {
                tokio::time::sleep(EXIT_POLL_INTERVAL).await
            }
            ready => return ready,
        }
    }
}

pub fn grant(role: &str, prefix: &str, access: Access) -> AuthRequest {
    let key = Bytes::from(prefix);
    let range_end = key.prefix_end();
    AuthRequest::RoleGrantPermission {
        role: role.to_owned(),
        access,
        key,
        range_end,
    }
}

/// A read of all keys or, if the store does not support that, one read for each of the traffic's prefixes.
pub(crate) fn content_reads(plan: &Plan) -> Vec<RangeRequest> {
    let range = |key, range_end| RangeRequest {
        key,
        range_end,
        ..Default::default()
    };
    let mut prefixes = plan.traffic.profile.prefixes.clone();
    if !lacks(plan, Feature::AllKeys) || prefixes.is_empty() {
        return vec![range(Bytes::from([0]), Bytes::from([0]))];
    }
    prefixes.sort();
    prefixes.dedup_by(|longer, prefix| longer.starts_with(prefix.as_str()));
    let prefixes = prefixes.into_iter().map(Bytes::from);
    prefixes
        .map(|prefix| range(prefix.clone(), prefix.prefix_end()))
        .collect()
}

/// Returns the name of the user with this number, and the label from which that user's final password is derived.
pub fn account(number: u32) -> (String, String) {
    (format!("user-{number}"), format!("user-{number} later"))
}
