//! Probes whether the cluster serves again after its faults were healed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::errors::{is_corrupt, is_invalid_auth_token, is_no_space, is_permission_denied};
use checker::history::{
    Bytes, ObservationRecord, Outcome, Purpose, PutRequest, RangeRequest, Request,
};
use futures_util::future::try_join_all;
use scenarios::plan::Plan;
use tokio::time::timeout;

use super::{LIVENESS_LIMIT, ROUND};
use crate::workload::admin::{Admin, Responsiveness};
use crate::workload::free_space::{is_over_quota, make_room};
use crate::workload::hangs::has_timed_out;
use crate::workload::misconfiguration::ensure_added_members_serve;

/// How long a store may keep rejecting writes with NOSPACE after space was freed.
const FULL_LIMIT: Duration = Duration::from_secs(3);

/// How long a Status request may take once [`LIVENESS_LIMIT`] has passed.
const STATUS_GRACE: Duration = Duration::from_secs(2);

/// The result of a write and a read on one voter.
struct Probe {
    voter: String,
    write: Outcome,
    is_served: bool,
    has_timed_out: bool,
}

/// Probes each voter with a write and a linearizable read, and waits for each member to catch up, for at most
/// [`LIVENESS_LIMIT`]. Later requests to voters that fail get short timeouts.
pub async fn ask_liveness(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let start = Instant::now();
    let waits = admin.cluster().host().waits().await;
    Box::pin(ensure_added_members_serve(admin, plan)).await?;
    let failed = probe_voters(admin, plan, start).await?;
    let members = admin.cluster().roster().names().await;
    // Without Status, the probes above are the evidence that a member has caught up.
    let can_wait =
        admin.cluster().roster().has_quorum().await && admin.cluster().host().permits_status();
    let catch_up = members.iter().map(async |member| {
        let limit = if can_wait && admin.cluster().roster().is_running(member).await {
            time_limit(admin).saturating_sub(start.elapsed())
        } else {
            Duration::ZERO
        };
        let caught_up = admin.wait_caught_up(Purpose::LivenessCatchUp, member, limit);
        let caught_up = timeout(limit + STATUS_GRACE, caught_up).await;
        caught_up.unwrap_or(Ok(false))
    });
    let classified = failed.iter().map(|probe| classify(admin, probe));
    let (caught_up, classified) =
        tokio::try_join!(try_join_all(catch_up), try_join_all(classified))?;
    if !classified.is_empty() {
        admin.set_failed_liveness(BTreeMap::from_iter(classified));
    }
    // Starvation is only meaningful over a long interval, since any member waits briefly.
    if start.elapsed() > time_limit(admin) / 2 {
        if start.elapsed() > time_limit(admin) {
            admin.cluster().host().record_exhaustion().await?;
            for member in hung_members(&failed, &members, &caught_up) {
                admin.cluster().host().mark_hung(member).await;
            }
        }
        let (at, members) = (admin.recorder().clock().now(), waits.starved());
        // A suspension has its own record.
        if !members.is_empty() && !waits.was_suspended() {
            let starved = ObservationRecord::Starved { at, members };
            admin.recorder().observe(starved).await?;
        }
    }
    Ok(())
}

fn time_limit(admin: &Admin) -> Duration {
    LIVENESS_LIMIT + admin.cluster().storage().time_allowance()
}

/// The voters that did not serve, unless an alarm explains it. If all served, the members that did not catch up:
/// otherwise they had no time left for it.
fn hung_members<'a>(
    failed: &'a [Probe],
    members: &'a [String],
    caught_up: &[bool],
) -> Vec<&'a String> {
    if failed.is_empty() {
        let behind = members.iter().zip(caught_up).filter(|(_, done)| !**done);
        return behind.map(|(member, _)| member).collect();
    }
    let is_alarm = |write| is_rejection(write, is_no_space) || is_rejection(write, is_corrupt);
    let hung = failed.iter().filter(|probe| !is_alarm(&probe.write));
    hung.map(|probe| &probe.voter).collect()
}

/// Probes all voters at once until each has served or time is up. Returns the last probes of the running voters that
/// never served.
async fn probe_voters(admin: &Admin, plan: &Plan, start: Instant) -> anyhow::Result<Vec<Probe>> {
    let mut voters = admin.cluster().roster().voters().await;
    let mut room_made: Option<Instant> = None;
    let mut failed = Vec::new();
    for round in 0.. {
        failed.clear();
        let probes = voters
            .into_iter()
            .map(|voter| probe(admin, voter, round, start));
        for probe in try_join_all(probes).await? {
            let is_full = is_rejection(&probe.write, is_no_space);
            if is_full || is_rejection(&probe.write, is_corrupt) {
                // An alarm request that timed out earlier may have taken effect by now.
                admin.take_back_alarms().await?;
            }
            // Making room would discard other clients' history, and clear alarms that are not the run's.
            if is_full && room_made.is_none() && !admin.cluster().host().is_shared() {
                make_room(admin, &probe.voter).await?;
                room_made = Some(Instant::now());
            }
            let stays_full = is_full
                && room_made.is_some_and(|made| made.elapsed() > FULL_LIMIT)
                && is_over_quota(admin, plan, &probe.voter).await?;
            // A member that crashed is not restarted, so there is no point in waiting for it.
            if !probe.is_served
                && !stays_full
                && admin.cluster().roster().is_running(&probe.voter).await
            {
                failed.push(probe);
            }
        }
        let is_over = failed.is_empty() || start.elapsed() > time_limit(admin);
        if is_over || !admin.cluster().roster().has_quorum().await {
            break;
        }
        voters = failed.iter().map(|probe| probe.voter.clone()).collect();
        tokio::time::sleep(ROUND).await;
    }
    Ok(failed)
}

async fn probe(admin: &Admin, voter: String, round: u32, start: Instant) -> anyhow::Result<Probe> {
    let key = Bytes::from(format!("gauntlet/live/{voter}"));
    // A long run probes after each segment, and the checks identify a write by its value.
    let now = admin.recorder().clock().now() / 1_000;
    let put = Request::Put(PutRequest {
        key: key.clone(),
        value: Bytes::from(format!("live-{voter}-{now}")),
        ..PutRequest::default()
    });
    let get = Request::Range(RangeRequest {
        key,
        ..RangeRequest::default()
    });
    let sent = Instant::now();
    let write = admin
        .ask(Purpose::LivenessWrite, round, &voter, put)
        .await?;
    let mut is_served = serves(&write);
    if is_served || start.elapsed() <= time_limit(admin) {
        is_served &= serves(&admin.ask(Purpose::LivenessRead, round, &voter, get).await?);
    }
    Ok(Probe {
        voter,
        write,
        is_served,
        has_timed_out: has_timed_out(sent),
    })
}

/// Determines which requests a voter still responds to after it has failed the liveness probes.
async fn classify(admin: &Admin, probe: &Probe) -> anyhow::Result<(String, Responsiveness)> {
    let status = admin.status(Purpose::Watchdog, 0, &probe.voter);
    let responsiveness = if !probe.has_timed_out {
        Responsiveness::Rejects
    } else if let Ok(status) = timeout(STATUS_GRACE, status).await {
        status?;
        Responsiveness::LocalOnly
    } else {
        Responsiveness::Silent
    };
    Ok((probe.voter.clone(), responsiveness))
}

fn is_rejection(outcome: &Outcome, is_known: fn(i32, &str) -> bool) -> bool {
    matches!(outcome, Outcome::Error { code, message, .. } if is_known(*code, message))
}

/// Whether a request succeeded or failed with an auth error. An auth error proves liveness; the auth check judges it.
fn serves(outcome: &Outcome) -> bool {
    outcome.response().is_some()
        || is_rejection(outcome, is_invalid_auth_token)
        || is_rejection(outcome, is_permission_denied)
}
