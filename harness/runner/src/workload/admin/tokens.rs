//! Finds out whether a member still accepts an auth token.

use api::errors::{is_auth_old_revision, is_invalid_auth_token};
use checker::history::{Bytes, Outcome, Purpose, RangeRequest, Request};

use super::Admin;

impl Admin {
    /// Reads through a member as root, so that root has a token for it. Returns whether the read succeeded.
    pub(crate) async fn obtain_token(&self, member: &str) -> anyhow::Result<bool> {
        let outcome = self.ask(Purpose::Watchdog, 0, member, probe()).await?;
        Ok(outcome.response().is_some())
    }

    /// Whether a member rejects root's cached token as invalid. The token is not renewed.
    pub(crate) async fn rejects_token(&self, member: &str) -> anyhow::Result<bool> {
        let session = self.session(member, "root").await?;
        let mut session = session.lock().await;
        let sent = self.send(
            &mut session,
            Purpose::Watchdog,
            0,
            member,
            Some("root"),
            probe(),
        );
        Ok(match sent.await? {
            Outcome::Error { code, message, .. } => {
                is_invalid_auth_token(code, &message) || is_auth_old_revision(code, &message)
            }
            Outcome::Ok { .. } => false,
        })
    }
}

fn probe() -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/token"),
        ..Default::default()
    })
}
