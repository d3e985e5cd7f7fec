//! Repeats a request on each voter in turn until it succeeds.

use std::time::Duration;

use anyhow::{anyhow, bail};
use checker::history::{Outcome, Purpose, Request, Response};
use checker::run::{Class, class_of, error_text, is_last_word};

use super::step_requests::RetryTimer;
use super::{Admin, POLL};

impl Admin {
    /// Retries a request on each serving voter in turn until it succeeds. Fails after `limit`, or immediately on an
    /// error that a retry would not change.
    pub(crate) async fn insist(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
    ) -> anyhow::Result<Response> {
        let response = self
            .insist_or_find_done(purpose, request, limit, None, |_, _| false)
            .await?;
        response.ok_or_else(|| {
            anyhow!("the first attempt of a request was rejected as if it had already been applied")
        })
    }

    /// Like [`Admin::insist`], for requests that are not idempotent. `done` recognises the error that means "already
    /// applied". If that error follows an attempt with an unknown outcome, the earlier attempt took effect, and the
    /// result is `None`. No request is sent to the member `avoid`, unless a step has chosen it.
    pub(crate) async fn insist_or_find_done(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
        avoid: Option<&str>,
        done: fn(i32, &str) -> bool,
    ) -> anyhow::Result<Option<Response>> {
        let has_taken_effect = || std::future::ready(Ok(false));
        self.retry(purpose, request, limit, avoid, done, has_taken_effect)
            .await
    }

    /// Like [`Admin::insist_or_find_done`]. Once an attempt has had an unknown outcome, also ends if `has_taken_effect`.
    pub(super) async fn retry<F: Future<Output = anyhow::Result<bool>>>(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
        avoid: Option<&str>,
        done: fn(i32, &str) -> bool,
        has_taken_effect: impl Fn() -> F,
    ) -> anyhow::Result<Option<Response>> {
        let mut timer = RetryTimer::start(limit);
        let mut last = String::from("every voter is down, paused or partitioned: heal one first");
        let mut unknown = false;
        for round in 0.. {
            // A member that was asked to remove itself may exit without a response.
            let is_chosen = self.via.is_some() && !(unknown && self.via.as_deref() == avoid);
            let members = if is_chosen {
                self.receivers().await
            } else {
                self.cluster.roster().serving().await
            };
            for member in members {
                if !is_chosen && avoid == Some(member.as_str()) {
                    continue;
                }
                if unknown && has_taken_effect().await? {
                    return Ok(None);
                }
                match self.ask(purpose, round, &member, request.clone()).await? {
                    Outcome::Ok { response } => return Ok(Some(response)),
                    Outcome::Error { code, message, .. } if unknown && done(code, &message) => {
                        return Ok(None);
                    }
                    rejected if is_last_word(&request, &rejected) => {
                        bail!("{member} rejected the request: {}", error_text(&rejected));
                    }
                    failed => {
                        unknown |= class_of(&request, &failed) == Class::Unknown;
                        last = format!("{member}: {}", error_text(&failed));
                    }
                }
            }
            self.cluster.host().ensure_quorum_alive().await?;
            if self.is_overdue(&mut timer).await? {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("failed for {} s; last error: {last}", limit.as_secs())
    }
}
