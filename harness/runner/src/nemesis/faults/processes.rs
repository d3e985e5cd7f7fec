//! Steps that stop, pause and start members' processes.

use std::time::Duration;

use checker::history::Purpose;
use futures_util::future::{join_all, try_join_all};
use scenarios::plan::SurveyScope;

use super::clock::Shifts;
use super::verify::{verify_down, verify_paused};
use crate::nemesis::{RESTART_LIMIT, STEP_LIMIT};
use crate::workload::admin::{Admin, ready_read};
use crate::workload::wind_down;

/// The pause between reads of a removed member that was started again.
const REMOVED_POLL: Duration = Duration::from_millis(50);

/// Formats the pid for the record of a step that stopped a member. Empty for a remote member, whose pid is unknown.
fn describe_pid(member: &str, pid: i32) -> String {
    match pid {
        0 => String::new(),
        pid => format!("{member} had pid {pid}"),
    }
}

pub(in crate::nemesis) async fn survey(
    admin: &Admin,
    shifts: &Shifts,
    member: &str,
    state: &str,
    scope: SurveyScope,
) -> anyhow::Result<String> {
    let description = crate::survey::run(admin, member, state, scope).await?;
    if scope == SurveyScope::Shutdown {
        restart(admin, shifts, member, None, true).await?;
    }
    Ok(description)
}

pub(in crate::nemesis) async fn resume(
    admin: &Admin,
    shifts: &Shifts,
    member: &str,
) -> anyhow::Result<String> {
    admin.cluster().host().resume(member).await?;
    shifts.verify_shift(admin, member).await?;
    Ok(String::new())
}

pub(in crate::nemesis) async fn restart(
    admin: &Admin,
    shifts: &Shifts,
    member: &str,
    flag: Option<&str>,
    wait_ready: bool,
) -> anyhow::Result<String> {
    if admin.cluster().roster().was_removed(member).await {
        return start_removed(admin, member).await;
    }
    let is_armed = admin
        .cluster()
        .instruments()
        .has_fault_at_start(member)
        .await;
    // A member need not exit after a disk fault or an armed fault. Those faults are verified on their own.
    let mut runs = admin.cluster().host().runs_on(member).await?;
    // Such a fault may be about to stop a member that has only just started.
    if runs && wait_ready && admin.cluster().host().is_starting_with_fault(member).await {
        runs = admin
            .wait_ready_or_exit(member, RESTART_LIMIT)
            .await?
            .is_none();
    }
    if !runs {
        start(admin, member, flag).await?;
    }
    let waited = if wait_ready && is_armed {
        admin
            .wait_ready_or_exit(member, RESTART_LIMIT)
            .await?
            .unwrap_or_default()
    } else if wait_ready {
        serves_again(admin, shifts, member).await?
    } else {
        String::new()
    };
    Ok(if runs {
        format!("{member} was still running, so it was not restarted")
    } else {
        waited
    })
}

/// Waits until a restarted member serves, unless it is partitioned.
async fn serves_again(admin: &Admin, shifts: &Shifts, member: &str) -> anyhow::Result<String> {
    // A service is ready once it has been started.
    if admin.cluster().host().is_service(member) {
        return Ok(String::new());
    }
    if admin.cluster().roster().is_cut_off(member).await {
        return Ok(format!("{member} is cut off, and was not waited for"));
    }
    let cluster = admin.cluster();
    let (restored, is_majority) = cluster.storage().restored().await;
    let is_restored = restored.iter().any(|name| name == member);
    // A restored minority with the old cluster ID joins the old cluster.
    let joins_majority = !is_majority && cluster.storage().keeps_cluster_id().await;
    if is_restored != is_majority && !joins_majority {
        return Ok(format!(
            "{member} is in a cluster without a majority, and was not waited for"
        ));
    }
    if cluster
        .storage()
        .altered()
        .await
        .iter()
        .any(|name| name == member)
    {
        let exit = admin
            .wait_ready_or_exit(member, wind_down::ALTERED_LIMIT)
            .await;
        return Ok(exit.map_or_else(|error| format!("{error:#}"), Option::unwrap_or_default));
    }
    let ready = admin.wait_ready(member, RESTART_LIMIT).await;
    unless_removed(admin, member, ready).await?;
    shifts.verify_shift(admin, member).await?;
    if is_restored {
        admin.via(member).learn_members(STEP_LIMIT).await?;
    }
    Ok(String::new())
}

pub(in crate::nemesis) async fn power_cycle(
    admin: &Admin,
    shifts: &Shifts,
    down: Duration,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    kill_all(admin).await?;
    tokio::time::sleep(down).await;
    // This includes members that were already down.
    let members = cluster.roster().established().await;
    for member in &members {
        start(admin, member, None).await?;
    }
    // The others may need a member whose join must be retried.
    try_join_all(
        members
            .iter()
            .map(|member| serves_again(admin, shifts, member)),
    )
    .await?;
    Ok(format!(
        "{} were down for {} ms",
        members.join(", "),
        down.as_millis()
    ))
}

/// Stops each member in turn with SIGTERM and restarts it.
pub(in crate::nemesis) async fn rolling_restart(
    admin: &Admin,
    shifts: &Shifts,
    members: &[String],
) -> anyhow::Result<String> {
    for member in members {
        terminate(admin, member).await?;
        start(admin, member, None).await?;
        serves_again(admin, shifts, member).await?;
    }
    Ok(format!("restarted {}", members.join(", ")))
}

pub(in crate::nemesis) async fn kill(admin: &Admin, member: &str) -> anyhow::Result<String> {
    let pid = admin.cluster().kill(member).await?;
    verify_down(admin, member, "after SIGKILL").await?;
    Ok(describe_pid(member, pid))
}

pub(in crate::nemesis) async fn terminate(admin: &Admin, member: &str) -> anyhow::Result<String> {
    let pid = admin.cluster().terminate(member).await?;
    verify_down(admin, member, "after SIGTERM").await?;
    Ok(describe_pid(member, pid))
}

pub(in crate::nemesis) async fn pause(admin: &Admin, member: &str) -> anyhow::Result<String> {
    admin.cluster().host().pause(member).await?;
    verify_paused(admin, member).await?;
    Ok(String::new())
}

/// Starts a member that is down. Fails if another process already listens on the member's port.
async fn start(admin: &Admin, member: &str, flag: Option<&str>) -> anyhow::Result<()> {
    verify_down(admin, member, "before it is started").await?;
    let cluster = admin.cluster();
    let started = cluster.ensure_started(member, flag).await;
    unless_removed(admin, member, started).await
}

/// Ignores an error in starting a member that a background step is removing.
pub(in crate::nemesis) async fn unless_removed(
    admin: &Admin,
    member: &str,
    result: anyhow::Result<()>,
) -> anyhow::Result<()> {
    if admin.cluster().roster().may_have_left(member).await {
        Ok(())
    } else {
        result
    }
}

/// Starts a removed member, and sends it reads until it exits. It is killed if it keeps running.
async fn start_removed(admin: &Admin, member: &str) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let exit = cluster.start_removed(member).await?;
    let reads = async {
        while cluster.roster().is_running(member).await {
            admin.ask(Purpose::Nemesis, 0, member, ready_read()).await?;
            tokio::time::sleep(REMOVED_POLL).await;
        }
        Ok(())
    };
    let (outcome, ()) = tokio::try_join!(exit, reads)?;
    Ok(outcome)
}

pub(super) async fn kill_all(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let cluster = admin.cluster();
    let mut running = Vec::new();
    for member in cluster.roster().names().await {
        if cluster.roster().is_running(&member).await {
            running.push(member);
        }
    }
    let killed = join_all(running.iter().map(|member| kill(admin, member))).await;
    killed.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    Ok(running)
}
