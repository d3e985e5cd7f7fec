//! The `move_leader` action.

use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::{MaintenanceRequest, Purpose, Request};
use checker::run::{error_text, is_last_word};
use tokio::time::sleep;

use super::RETRY_DELAY;
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::context::StepContext;
use crate::workload::admin::Admin;

/// How long the new leader may keep reporting the old one after the transfer was acknowledged.
const REPORT_LIMIT: Duration = Duration::from_secs(2);

const STATUS_POLL: Duration = Duration::from_millis(50);

/// Transfers leadership to this member, unless it is the leader already.
pub(in crate::nemesis) async fn move_leader(
    context: &StepContext<'_>,
    to: &str,
) -> anyhow::Result<String> {
    let target = context.admin.cluster().roster().id(to).await;
    if target == 0 {
        bail!("the id of {to} is not known");
    }
    if context.admin.cluster().roster().voters().await.len() < 2 {
        bail!("leadership cannot be transferred: the cluster has only one voter");
    }
    let request = Request::Maintenance(MaintenanceRequest::MoveLeader { target });
    let until = Instant::now() + STEP_LIMIT;
    for round in 0.. {
        let leader = context.admin.leader(STEP_LIMIT).await?;
        if leader == to {
            if round == 0 {
                context.note_no_effect();
            }
            return Ok(format!("{to} leads"));
        }
        let before = context.admin.status(Purpose::Watchdog, 0, &leader).await?;
        let asked = context
            .admin
            .ask(Purpose::Nemesis, round, &leader, request.clone());
        let outcome = asked.await?;
        if outcome.response().is_some() {
            if let Some(before) = before {
                verify_leader_moved(context.admin, to, &leader, before.header.raft_term).await?;
            }
            return Ok(format!("{leader} transferred leadership to {to}"));
        }
        if is_last_word(&request, &outcome) || Instant::now() > until {
            let why = error_text(&outcome);
            bail!("{leader} did not transfer leadership to {to}: {why}");
        }
        sleep(RETRY_DELAY).await;
    }
    unreachable!("the loop ends by return")
}

/// Fails if the member that was to become leader keeps reporting the old leader in the old term.
async fn verify_leader_moved(
    admin: &Admin,
    to: &str,
    old_leader: &str,
    old_term: u64,
) -> anyhow::Result<()> {
    let old_id = admin.cluster().roster().id(old_leader).await;
    let start = Instant::now();
    loop {
        let is_last = start.elapsed() > REPORT_LIMIT;
        let status = admin.status(Purpose::Watchdog, 0, to).await?;
        if !status.is_some_and(|now| now.leader == old_id && now.header.raft_term == old_term) {
            return Ok(());
        }
        if is_last {
            bail!("{old_leader} acknowledged the transfer to {to}, but is still the leader");
        }
        sleep(STATUS_POLL).await;
    }
}
