//! Waits until a member serves requests.

use std::time::Duration;

use anyhow::bail;
use checker::history::{Bytes, MaintenanceRequest, Outcome, Purpose, RangeRequest, Request};

use super::step_requests::RetryTimer;
use super::{Admin, POLL};
use crate::cluster::MemberEnded;

pub(crate) fn ready_read() -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/ready"),
        ..Default::default()
    })
}

impl Admin {
    /// Waits up to `limit` until a member serves requests. A voter must respond to a linearizable read, or reject it
    /// with an auth error, which happens after the read index is confirmed. A learner must respond to Status. The limit
    /// grows with the data. Fails at once, with the reason, if the member crashes. A failed join is retried.
    pub async fn wait_ready(&self, member: &str, limit: Duration) -> anyhow::Result<()> {
        let limit = limit + self.cluster.storage().time_allowance();
        self.poll_until_ready(member, limit).await?;
        self.cluster.storage().mark_served(member).await
    }

    /// Sends one linearizable read to a member with changed files, to notice that it serves if no step waits for that.
    pub(crate) async fn probe_recovery(&self, member: &str) -> anyhow::Result<()> {
        if self.cluster.storage().may_recover_by_serving(member).await {
            let outcome = self.ask(Purpose::Ready, 0, member, ready_read()).await?;
            if outcome.response().is_some() {
                self.cluster.storage().mark_served(member).await?;
            }
        }
        Ok(())
    }

    /// Like [`Admin::wait_ready`], for a member that the plan may keep from starting. If it has exited for that reason,
    /// returns a description.
    pub(crate) async fn wait_ready_or_exit(
        &self,
        member: &str,
        limit: Duration,
    ) -> anyhow::Result<Option<String>> {
        let exit = async {
            loop {
                tokio::time::sleep(POLL).await;
                if let Some(exit) = self.cluster.host().planned_exit(member).await {
                    return exit;
                }
            }
        };
        tokio::select! {
            ready = self.wait_ready(member, limit) => match ready {
                Ok(()) => Ok(None),
                Err(error) => self.cluster.host().planned_exit(member).await.map(Some).ok_or(error),
            },
            exit = exit => Ok(Some(exit)),
        }
    }

    async fn poll_until_ready(&self, member: &str, limit: Duration) -> anyhow::Result<()> {
        let mut timer = RetryTimer::start(limit);
        let voter = self
            .cluster
            .roster()
            .voters()
            .await
            .iter()
            .any(|name| name == member);
        let request = if voter {
            ready_read()
        } else {
            Request::Maintenance(MaintenanceRequest::Status)
        };
        for round in 0.. {
            let last = match self
                .ask(Purpose::Ready, round, member, request.clone())
                .await?
            {
                Outcome::Ok { .. } => return Ok(()),
                Outcome::Error { code, message, .. } => {
                    if api::errors::is_invalid_auth_token(code, &message)
                        || api::errors::is_permission_denied(code, &message)
                        || self.is_locked_out(code, &message)
                        // A generated request may have raised the alarm.
                        || self.clients_may_change_auth() && api::errors::is_corrupt(code, &message)
                        // With auth, Status needs a login. A learner rejects it, and no voter may be serving.
                        || !voter && message.contains("not supported for learner")
                    {
                        return Ok(());
                    }
                    format!("code {code}: {message}")
                }
            };
            match self.cluster.host().unexpected_end(member).await {
                Some(MemberEnded::Unheard { .. }) => {
                    Box::pin(self.retry_failed_join(member)).await?
                }
                Some(end) => return Err(end.into()),
                None => {}
            }
            self.cluster.host().ensure_alive(member).await?;
            if self.cluster.roster().was_removed(member).await {
                bail!("{member} has been removed from the cluster");
            }
            if self.is_overdue(&mut timer).await? {
                self.cluster.host().mark_hung(member).await;
                bail!(
                    "{member} did not serve within {} s; last error: {last}",
                    limit.as_secs()
                );
            }
            tokio::time::sleep(POLL).await;
        }
        unreachable!("the loop ends by return")
    }
}
