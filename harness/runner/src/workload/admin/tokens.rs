//! Obtains auth tokens, and finds out whether a member still accepts them.

use std::collections::HashMap;
use std::sync::{MutexGuard, PoisonError};

use api::errors::is_learner;
use checker::history::{Bytes, Outcome, Purpose, RangeRequest, Request};
use client::caller::{Caller, is_token_outdated};
use client::rpc::Credentials;

use super::Admin;

/// For each member and user whose token is borrowed, the voter that issued it.
pub(super) type TokenIssuers = HashMap<(String, String), String>;

impl Admin {
    /// Gives a caller a new token of `user`. A learner rejects logins, but accepts a token from a voter.
    pub(super) async fn authenticate(
        &self,
        caller: &mut Caller,
        round: u32,
        user: &str,
    ) -> anyhow::Result<Outcome> {
        let login = Credentials::of(user).login();
        let outcome = self.send(caller, Purpose::Watchdog, round, login).await?;
        if !matches!(&outcome, Outcome::Error { code, message, .. } if is_learner(*code, message)) {
            self.token_issuers()
                .remove(&(caller.member().into(), user.into()));
            return Ok(outcome);
        }
        let elsewhere = self.log_in_elsewhere(caller, round, user).await?;
        Ok(elsewhere.unwrap_or(outcome))
    }

    /// Authenticates as `user` with the password that the harness assigns to `owner`, and caches the token.
    pub async fn log_in(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        (user, owner): (&str, &str),
    ) -> anyhow::Result<Outcome> {
        let caller = self.caller(member, user).await?;
        let mut caller = caller.lock().await;
        let login = Credentials::of(owner).login_as(user);
        self.send(&mut caller, purpose, round, login).await
    }

    /// Sends a request with `user`'s cached token, however old it is. Does nothing if there is no token.
    pub(crate) async fn ask_with_old_token(
        &self,
        member: &str,
        user: &str,
        request: Request,
    ) -> anyhow::Result<()> {
        let caller = self.caller(member, user).await?;
        let caller = caller.lock().await;
        if caller.session.has_token() {
            // Only the clone drops a rejected token.
            self.send(&mut caller.clone(), Purpose::AuthOutdated, 0, request)
                .await?;
        }
        Ok(())
    }

    /// Sends a request with `user`'s cached token, and keeps that token if the member rejects it.
    pub(crate) async fn ask_with_cached_token(
        &self,
        purpose: Purpose,
        member: &str,
        user: &str,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let caller = self.caller(member, user).await?;
        let caller = caller.lock().await;
        let mut own = caller.clone();
        own.is_user_implied = true;
        self.send(&mut own, purpose, 0, request).await
    }

    /// Sends a request with a token that no member issued.
    pub(crate) async fn ask_with_forged_token(
        &self,
        member: &str,
        token: &'static str,
        request: Request,
    ) -> anyhow::Result<()> {
        let mut caller = self.new_caller(member, "root").await?;
        caller.session.take_token(token);
        self.send(&mut caller, Purpose::AuthOutdated, 0, request)
            .await?;
        Ok(())
    }

    /// Gives root's caller of `member` a token from another voter, and returns whether one issued it.
    pub(crate) async fn borrow_token(&self, member: &str) -> anyhow::Result<bool> {
        let caller = self.caller(member, "root").await?;
        let mut caller = caller.lock().await;
        let login = self.log_in_elsewhere(&mut caller, 0, "root");
        Ok(login.await?.is_some())
    }

    /// Copies the token of the first other voter that accepts a login, and returns that response.
    async fn log_in_elsewhere(
        &self,
        caller: &mut Caller,
        round: u32,
        user: &str,
    ) -> anyhow::Result<Option<Outcome>> {
        let mut voters = self.cluster.roster().serving().await;
        voters.retain(|voter| voter != caller.member());
        for voter in voters {
            let mut issuer = self.new_caller(&voter, user).await?;
            let login = Credentials::of(user).login();
            let outcome = self
                .send(&mut issuer, Purpose::Watchdog, round, login)
                .await?;
            if outcome.response().is_some() {
                caller.session.copy_token_from(&issuer.session);
                let owner = (caller.member().to_owned(), user.to_owned());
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
        let sent = self.ask_with_cached_token(Purpose::Watchdog, member, "root", probe());
        Ok(match sent.await? {
            Outcome::Error { code, message, .. } => is_token_outdated(code, &message),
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
