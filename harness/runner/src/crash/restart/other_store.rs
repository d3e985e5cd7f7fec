//! Reads a restarted member of a store other than etcd, and compares its keys with the checker's model.
//!
//! An only voter must serve, and have every acknowledged write. Any other member may wait for its peers.

use std::time::{Duration, Instant};

use api::errors::messages::is_stale_token;
use checker::history::{MaintenanceRequest, Outcome, RangeResponse, Request, Response, Uncompared};
use checker::verdict::FindingKind;
use client::rpc::Session;
use scenarios::plan::StoreKind;

use super::{LIMIT, POLL, Restarted, Restarter, StateResult, problem};
use crate::cluster::LoneMember;
use crate::crash::history::Expectations;
use crate::crash::promises::Promised;
use crate::crash::served::{Served, log_in};
use crate::member_state::all_keys;

/// A member waits for its peers if it has listened for this time, is idle, and then does not serve for as long again.
const WITHOUT_PEERS_LIMIT: Duration = Duration::from_millis(200);

impl Restarter<'_> {
    pub(super) async fn read_other_store(
        &self,
        member: &LoneMember,
        promised: Promised,
        restarted: &mut Restarted,
    ) -> anyhow::Result<Option<StateResult>> {
        if promised.may_be_removed {
            return Ok(Some(StateResult::Uncompared(Uncompared::Removed)));
        }
        let Some(range) = self.read_keys(member, promised).await? else {
            let reason = if promised.has_data() {
                Uncompared::DoesNotServeAlone
            } else {
                Uncompared::NoData
            };
            return Ok(Some(StateResult::Uncompared(reason)));
        };
        let revision = range.header.revision.cast_unsigned();
        if revision <= 1
            && self
                .expectations
                .cluster_id
                .is_some_and(|id| id != range.header.cluster_id)
        {
            return Ok(Some(StateResult::started_afresh(promised)));
        }
        if revision < promised.write {
            let text = format!(
                "A write at revision {} had been acknowledged, but after the restart the store is at revision {revision}.",
                promised.write
            );
            return Ok(Some(StateResult::Bad(problem(
                FindingKind::EarlyResponse,
                "",
                text,
            ))));
        }
        restarted.is_late = self.has_run_too_long(member);
        restarted.served.push((
            revision,
            Served::of_digest(range.header.revision, range.kvs.iter()),
        ));
        Ok(None)
    }

    /// Waits until the member serves its keys. Returns `None` if it does not, and need not.
    async fn read_keys(
        &self,
        member: &LoneMember,
        promised: Promised,
    ) -> anyhow::Result<Option<RangeResponse>> {
        let mut session = Session::new(&member.endpoint())?;
        let is_only_voter = promised.write > 0;
        let is_embedded = self.cluster.options().store.kind == StoreKind::Embedded;
        let must_serve = is_only_voter || is_embedded && promised.has_data();
        let limit = if must_serve {
            LIMIT
        } else {
            WITHOUT_PEERS_LIMIT
        };
        member.wait_until_listening().await;
        let listening_since = Instant::now();
        loop {
            let status = session
                .call(&Request::Maintenance(MaintenanceRequest::Status), limit)
                .await;
            let is_behind = matches!(status.response(), Some(Response::Status(status)) if status.raft_applied_index < status.raft_index);
            let has_settled =
                listening_since.elapsed() > WITHOUT_PEERS_LIMIT && member.is_idle().await;
            match session.call(&all_keys(0, 0, !is_only_voter), limit).await {
                Outcome::Ok {
                    response: Response::Range(range),
                } if !is_behind || has_settled => return Ok(Some(range)),
                Outcome::Error { .. } if has_settled && !must_serve => return Ok(None),
                Outcome::Error { message, .. } if is_stale_token(&message) => {
                    drop(log_in(&mut session, limit).await)
                }
                Outcome::Error { message, .. }
                    if self.expectations.has_corrupt_alarm && message.contains("corrupt") =>
                {
                    return Ok(None);
                }
                _ => {}
            }
            tokio::time::sleep(2 * POLL).await;
        }
    }
}

pub(super) fn compare(restarted: Restarted, expectations: &Expectations) -> StateResult {
    if let Some(result) = restarted.result {
        return result;
    }
    let (revision, served) = &restarted.served[0];
    let (position, at) = if expectations.by_revision.contains_key(revision) {
        (*revision, format!("At revision {revision}"))
    } else {
        (u64::MAX, "At the end of the run".to_owned())
    };
    let Some(expected) = expectations.by_revision.get(&position) else {
        return StateResult::Uncompared(Uncompared::KeysNotRecorded);
    };
    match served.compare(expected, &at) {
        None => StateResult::Good,
        Some(_) if restarted.is_late => StateResult::Uncompared(Uncompared::ReadTooLate),
        Some(_) if expectations.ambiguous.contains(&position) => {
            StateResult::Uncompared(Uncompared::KeysAmbiguous)
        }
        Some(problem) => StateResult::Bad(problem),
    }
}
