//! What Status tells: a member's ID, the leader, and whether a member has caught up.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::{MaintenanceRequest, Outcome, Purpose, Request, Response, StatusResponse};

use super::{Admin, POLL};

impl Admin {
    /// The member's ID, or 0 if it is unknown. On a store that lists no members, it is taken from Status.
    pub(crate) async fn member_id(&self, member: &str) -> anyhow::Result<u64> {
        let listed = self.cluster.roster().id(member).await;
        if listed != 0 {
            return Ok(listed);
        }
        let status = self.status(Purpose::Watchdog, 0, member).await?;
        Ok(status.map_or(0, |status| status.header.member_id))
    }

    pub async fn status(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
    ) -> anyhow::Result<Option<StatusResponse>> {
        if !self.cluster.host().permits_status() {
            return Ok(None);
        }
        let request = Request::Maintenance(MaintenanceRequest::Status);
        Ok(match self.ask(purpose, round, member, request).await? {
            Outcome::Ok {
                response: Response::Status(status),
            } => {
                self.cluster
                    .host()
                    .note_cluster_id(status.header.cluster_id);
                if status.leader != 0 {
                    self.last_leader.store(status.leader, Ordering::Relaxed);
                }
                Some(*status)
            }
            _ => None,
        })
    }

    /// Returns the leader's name according to the first voter that knows a leader. Fails like [`Admin::ask`], or if
    /// no voter knows a leader within `limit`.
    pub async fn leader(&self, limit: Duration) -> anyhow::Result<String> {
        let start = Instant::now();
        for round in 0.. {
            for member in self.cluster.roster().serving().await {
                if let Some(status) = self.status(Purpose::Watchdog, round, &member).await?
                    && let Some(name) = self.cluster.roster().name_of(status.leader).await
                {
                    return Ok(name);
                }
            }
            self.cluster.host().ensure_quorum_alive().await?;
            if start.elapsed() > limit {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("no leader within {} s", limit.as_secs())
    }

    /// Resolves a step's `leader` target. If faults leave no quorum to elect a leader, returns the last known leader.
    pub(crate) async fn leader_or_last(&self, limit: Duration) -> anyhow::Result<String> {
        let (serving, voters) = (
            self.cluster.roster().serving().await,
            self.cluster.roster().voters().await,
        );
        if 2 * serving.len() <= voters.len() {
            let last_leader = self.last_leader.load(Ordering::Relaxed);
            if let Some(name) = self.cluster.roster().name_of(last_leader).await {
                return Ok(name);
            }
        }
        self.leader(limit).await
    }

    /// Like [`Admin::leader_or_last`], but waits for the successor of a leader that is down, if one can be elected.
    pub(crate) async fn running_leader_or_last(&self, limit: Duration) -> anyhow::Result<String> {
        let start = Instant::now();
        loop {
            let leader = self.leader_or_last(limit).await?;
            if self.cluster.roster().is_running(&leader).await
                || !self.cluster.roster().has_quorum().await
            {
                return Ok(leader);
            }
            if start.elapsed() > limit {
                bail!(
                    "{leader} is down, and has no successor after {} s",
                    limit.as_secs()
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until a member's applied index reaches the highest that another voter had when the wait began, or
    /// it crashes.
    pub async fn wait_caught_up(
        &self,
        purpose: Purpose,
        member: &str,
        limit: Duration,
    ) -> anyhow::Result<bool> {
        let start = Instant::now();
        let mut goal = None;
        for round in 0.. {
            if goal.is_none() {
                for voter in self.cluster.roster().serving().await {
                    if voter != member
                        && let Some(status) = self.status(purpose, round, &voter).await?
                    {
                        goal = goal.max(Some(status.raft_applied_index));
                    }
                }
            }
            let own = self.status(purpose, round, member).await?;
            let alone = self.cluster.roster().voters().await.len() <= 1;
            match (goal, own) {
                (Some(goal), Some(own)) if own.raft_applied_index >= goal => return Ok(true),
                (None, Some(_)) if alone => return Ok(true),
                _ => {}
            }
            if start.elapsed() > limit || self.cluster.host().ensure_alive(member).await.is_err() {
                return Ok(false);
            }
            tokio::time::sleep(POLL).await;
        }
        unreachable!("the loop ends by return")
    }
}
