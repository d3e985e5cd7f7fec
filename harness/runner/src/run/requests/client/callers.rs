//! Keeps a client's connections and tokens.

use std::time::Instant;

use checker::history::{ErrorOrigin, Outcome};
use client::caller::{Caller, Retry};
use client::calls::Call;
use client::connect::HttpClient;
use client::rpc::{Credentials, Endpoint, Session};
use tonic::Status;

use super::{Client, HistoryState, Reply, SessionStatus, lock};
use crate::sequence::Line;

/// A request's member and credentials.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Sender {
    pub(super) member: String,
    /// The user whose token is sent, or empty.
    user: String,
    /// The name in the client certificate, or empty.
    certificate: String,
    /// Whether the member takes the certificate's name for the user. Only gRPC requests without a token can.
    is_certificate_user: bool,
}

impl Sender {
    pub(super) fn of(line: &Line, status: SessionStatus) -> Self {
        let user = status.user(line);
        Self {
            member: format!("m{}", line.member),
            user: user.to_owned(),
            certificate: line.certificate.clone().unwrap_or_default(),
            is_certificate_user: user.is_empty()
                && line.certificate.is_some()
                && line.gateway.is_none(),
        }
    }
}

impl Client {
    /// Drops all connections and tokens.
    pub(crate) fn disconnect(&mut self) {
        self.sessions.clear();
        self.gateways.clear();
    }

    async fn endpoint(&self, sender: &Sender) -> anyhow::Result<Endpoint> {
        let roster = self.admin.cluster().roster();
        roster.client_endpoint(&sender.member).await
    }

    pub(super) async fn gateway(&mut self, sender: &Sender) -> anyhow::Result<HttpClient> {
        let key = (sender.member.clone(), sender.certificate.clone());
        if let Some(http) = self.gateways.get(&key) {
            return Ok(http.clone());
        }
        let http = HttpClient::of(&self.endpoint(sender).await?, &sender.certificate)?;
        self.gateways.insert(key, http.clone());
        Ok(http)
    }

    async fn connect(&self, sender: &Sender) -> anyhow::Result<Caller> {
        if let Some(caller) = self.sessions.get(sender) {
            return Ok(caller.clone());
        }
        let (session, _) = Session::of(&self.endpoint(sender).await?, &sender.certificate)?;
        let user = if sender.is_certificate_user {
            &sender.certificate
        } else {
            &sender.user
        };
        let recorder = self.shared.recorder.clone();
        let mut caller = Caller::new(session, recorder, &sender.member, Some(user));
        caller.is_user_implied = sender.is_certificate_user;
        Ok(caller)
    }

    /// Returns the sender's caller, logging in if needed. If the login fails, its requests are anonymous.
    pub(super) async fn caller(&mut self, sender: &Sender) -> anyhow::Result<Caller> {
        let mut caller = self.connect(sender).await?;
        let user = &sender.user;
        if !user.is_empty() && !caller.session.has_token() {
            let owner = lock(&self.shared.passwords).get(user).cloned();
            let owner = owner.unwrap_or_else(|| Credentials::of(user));
            self.log_in(&mut caller, user, &owner).await?;
        }
        self.sessions.insert(sender.clone(), caller.clone());
        Ok(caller)
    }

    async fn log_in(
        &self,
        caller: &mut Caller,
        user: &str,
        owner: &Credentials,
    ) -> anyhow::Result<Outcome> {
        let login = owner.login_as(user);
        let limit = self.shared.status().login_timeout();
        // Do not record the login: it would be checked against a history that lacks later password changes.
        if *self.shared.complete.borrow() == HistoryState::Incomplete {
            return Ok(caller.session.call(&login, limit).await);
        }
        Ok(caller
            .call(self.number, &login, limit, Retry::Never)
            .await?)
    }

    /// Sends a plain Authenticate request as its user's next login, so that the checker judges it. Returns `None` for
    /// any other line, and if the response is needed for a comparison.
    pub(super) async fn send_as_login(&mut self, line: &Line) -> anyhow::Result<Option<Reply>> {
        let is_plain = line.user.is_none() && line.certificate.is_none() && line.gateway.is_none();
        if !line.is_call(Call::Authenticate) || !is_plain || self.shared.responses.is_some() {
            return Ok(None);
        }
        let text = |field| line.request[field].as_str().unwrap_or_default();
        let user = text("name");
        let Some(owner) = Credentials::with_password(text("password")) else {
            return Ok(None);
        };
        let sender = Sender {
            user: user.to_owned(),
            ..Sender::of(line, self.shared.status())
        };
        if user.is_empty() || !self.shared.status().is_auth_enabled() {
            return Ok(None);
        }
        let mut caller = self.connect(&sender).await?;
        let began = Instant::now();
        let reply = match self.log_in(&mut caller, user, &owner).await? {
            Outcome::Ok { .. } => Reply::of(Ok(Vec::new())),
            Outcome::Error {
                origin: ErrorOrigin::Deadline,
                ..
            } => Reply::timeout(),
            Outcome::Error { code, message, .. } => {
                Reply::of(Err(Status::new(code.into(), message)))
            }
        };
        self.sessions.insert(sender, caller);
        self.count(Call::Authenticate, line, &reply, began.elapsed());
        Ok(Some(reply))
    }
}
