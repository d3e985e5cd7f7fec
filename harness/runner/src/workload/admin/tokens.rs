//! Obtains auth tokens, and finds out whether a member still accepts them.

use std::collections::HashMap;
use std::sync::{MutexGuard, PoisonError};

use api::errors::{is_auth_old_revision, is_invalid_auth_token, is_learner};
use checker::history::{Bytes, Outcome, Purpose, RangeRequest, Request};
use client::rpc::{Credentials, Session};

use super::Admin;

/// For each member and user whose token is borrowed, the voter that issued it.
pub(super) type TokenIssuers = HashMap<(String, String), String>;

impl Admin {
    /// Gives a session with `member` a token of `user`. A learner rejects logins, but accepts a token from a voter.
    pub(super) async fn authenticate(
        &self,
        session: &mut Session,
        round: u32,
        member: &str,
        user: &str,
    ) -> anyhow::Result<Outcome> {
        let outcome = self
            .send(
                session,
                Purpose::Watchdog,
                round,
                member,
                None,
                log_in(user),
            )
            .await?;
        if !matches!(&outcome, Outcome::Error { code, message, .. } if is_learner(*code, message)) {
            self.token_issuers().remove(&(member.into(), user.into()));
            return Ok(outcome);
        }
        let elsewhere = self.log_in_elsewhere(session, round, member, user).await?;
        Ok(elsewhere.unwrap_or(outcome))
    }

    /// Gives root's session with `member` a token from another voter, and returns whether one issued it.
    pub(crate) async fn borrow_token(&self, member: &str) -> anyhow::Result<bool> {
        let session = self.session(member, "root").await?;
        let mut session = session.lock().await;
        let login = self.log_in_elsewhere(&mut session, 0, member, "root");
        Ok(login.await?.is_some())
    }

    /// Copies the token of the first voter other than `member` that accepts a login, and returns that response.
    async fn log_in_elsewhere(
        &self,
        session: &mut Session,
        round: u32,
        member: &str,
        user: &str,
    ) -> anyhow::Result<Option<Outcome>> {
        let mut voters = self.cluster.serving().await;
        voters.retain(|voter| voter != member);
        for voter in voters {
            let mut voter_session = Session::new(&self.cluster.endpoint(&voter).await?)?;
            let purpose = Purpose::Watchdog;
            let outcome = self
                .send(
                    &mut voter_session,
                    purpose,
                    round,
                    &voter,
                    None,
                    log_in(user),
                )
                .await?;
            if outcome.response().is_some() {
                session.copy_token_from(&voter_session);
                let owner = (member.to_owned(), user.to_owned());
                self.token_issuers().insert(owner, voter);
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    }

    /// The other member that issued the token which `user` sends to `member`, if one did.
    pub(crate) fn token_issuer(&self, member: &str, user: &str) -> Option<String> {
        let owner = (member.to_owned(), user.to_owned());
        self.token_issuers().get(&owner).cloned()
    }

    fn token_issuers(&self) -> MutexGuard<'_, TokenIssuers> {
        let issuers = self.token_issuers.lock();
        issuers.unwrap_or_else(PoisonError::into_inner)
    }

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

fn log_in(user: &str) -> Request {
    Request::Authenticate {
        user: user.to_owned(),
        password: Credentials::of(user).password_name(),
    }
}
