//! Sends one request to one member, with a login if it needs one, and notes its effects.

use std::time::Duration;

use checker::history::{MaintenanceRequest, Outcome, Purpose, Request, Response};
use client::caller::{Caller, RecordAs};
use client::calls::Call;
use client::rpc::Session;

use super::{ASK_LIMIT, Admin, FULL_SCAN_LIMIT};

/// The circumstances with which a request is recorded.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) purpose: Purpose,
    pub(crate) round: u32,
    pub(crate) member: &'a str,
    pub(crate) user: Option<&'a str>,
}

/// How one request is sent, and the details of its result that the records omit.
#[derive(Default)]
pub(crate) struct Delivery {
    /// Replaces the usual timeout.
    pub(crate) limit: Option<Duration>,
    /// The exact message to send, instead of one built from the recorded request.
    pub(crate) encoded: Option<(Call, Vec<u8>)>,
    /// Records the request in the history under this client ID, instead of as an observation.
    pub(crate) client: Option<u32>,
    /// Part of an error that is the result, even if it is about the token. Any other such error leads to a new login and a retry.
    pub(crate) expected_error: Option<String>,
    /// The response to `encoded`.
    pub(crate) responses: Vec<Vec<u8>>,
    /// Whether the outcome is that of a failed login, and not of the request.
    pub(crate) has_failed_login: bool,
}

impl Delivery {
    fn expects(&self, outcome: &Outcome) -> bool {
        match (&self.expected_error, outcome) {
            (Some(text), Outcome::Error { message, .. }) => message.contains(text),
            _ => false,
        }
    }
}

impl Admin {
    /// Sends a request to a member, as root if auth is enabled. Fails if the recorder has stopped or the member does
    /// not exist. An error response is returned as an [`Outcome`].
    pub async fn ask(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let user = || self.auth_is_on().then_some("root");
        if self.clients_may_change_auth() {
            let outcome = self
                .ask_as(purpose, round, member, user(), request.clone())
                .await?;
            if !self.learn_auth_state(&outcome) {
                return Ok(outcome);
            }
        }
        self.ask_as(purpose, round, member, user(), request).await
    }

    /// Sends a request as `user`, authenticating first if there is no cached token. If the member rejects the token
    /// as invalid, it is renewed once, since members lose tokens on restart. Both attempts are recorded.
    pub(crate) async fn ask_as(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        user: Option<&str>,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let sender = Sender {
            purpose,
            round,
            member,
            user,
        };
        self.deliver(sender, request, &mut Delivery::default())
            .await
    }

    /// Like [`Admin::ask_as`], with control over how the request is sent.
    pub(crate) async fn deliver(
        &self,
        sender: Sender<'_>,
        request: Request,
        delivery: &mut Delivery,
    ) -> anyhow::Result<Outcome> {
        let Sender {
            purpose,
            round,
            member,
            user,
        } = sender;
        let caller = self.caller(member, user.unwrap_or_default()).await?;
        let Some(user) = user else {
            // Without a token there is no session state to update, so the lock need not be held during the request.
            let mut own = caller.lock().await.clone();
            return self
                .deliver_on(&mut own, purpose, round, request, delivery)
                .await;
        };
        for renewed in [false, true] {
            // The lock is not held during the request either, since steps that overlap it use the same caller.
            let mut own = {
                let mut caller = caller.lock().await;
                if renewed || !caller.session.has_token() {
                    let outcome = self.authenticate(&mut caller, round, user).await?;
                    if outcome.response().is_none() {
                        delivery.has_failed_login = true;
                        return Ok(outcome);
                    }
                }
                caller.clone()
            };
            let outcome = self
                .deliver_on(&mut own, purpose, round, request.clone(), delivery)
                .await?;
            if renewed || !own.rejects_token(&outcome) || delivery.expects(&outcome) {
                return Ok(outcome);
            }
        }
        unreachable!("the second attempt returns")
    }

    pub(super) async fn send(
        &self,
        caller: &mut Caller,
        purpose: Purpose,
        round: u32,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        self.deliver_on(caller, purpose, round, request, &mut Delivery::default())
            .await
    }

    async fn deliver_on(
        &self,
        caller: &mut Caller,
        purpose: Purpose,
        round: u32,
        mut request: Request,
        delivery: &mut Delivery,
    ) -> anyhow::Result<Outcome> {
        if delivery.encoded.is_none() {
            self.use_changed_password(&mut caller.session, &mut request);
        }
        let member = caller.member();
        let id = self.recorder.reserve_id();
        let scan = self.scan_for(id, purpose, &request);
        let limit = if scan.is_some() && purpose != Purpose::List {
            FULL_SCAN_LIMIT
        } else {
            self.time_limit(&request)
        };
        let limit = delivery
            .limit
            .or(self.shortened_limit(member, &request))
            .unwrap_or(limit);
        let changed = (purpose == Purpose::Nemesis).then(|| request.clone());
        if let Some(changed) = &changed {
            self.cues.note_sent(changed);
        }
        if let Some(step) = &self.step {
            step.note_request(purpose, member, &request);
        }
        let record_as = match delivery.client {
            Some(client) => RecordAs::Client(client),
            None => RecordAs::Observation { id, purpose, round },
        };
        let send =
            async |session: &mut Session, request: &Request| match (scan, delivery.encoded.clone())
            {
                (Some(scan), _) => Box::pin(scan.run(session, &self.recorder, limit)).await,
                (None, Some((call, message))) => {
                    Box::pin(session.call_encoded(call, message, limit, &mut delivery.responses))
                        .await
                }
                (None, None) => session.call(request, limit).await,
            };
        let outcome = caller.call_with(record_as, request, send).await?;
        if let Some(Response::Status(status)) = outcome.response() {
            self.cluster
                .storage()
                .note_data_bytes(status.db_size.try_into().unwrap_or(0));
        }
        if let Some(step) = &self.step {
            step.note_failure(purpose, &outcome);
        }
        if let Some(changed) = changed {
            self.left.note(&changed, &outcome);
            if let Some(step) = &self.step {
                step.note_outcome(&changed, &outcome);
            }
            if let Some(response) = outcome.response() {
                self.recent_writes.add(&changed, response);
            }
        }
        Ok(outcome)
    }

    pub(crate) fn time_limit(&self, request: &Request) -> Duration {
        use MaintenanceRequest::{Defragment, Hash, HashKv, Snapshot};
        let allowance = self.cluster.storage().time_allowance();
        match request {
            Request::Maintenance(Defragment | Snapshot) => FULL_SCAN_LIMIT + allowance,
            Request::Maintenance(Hash | HashKv { .. })
            | Request::Compact { physical: true, .. } => ASK_LIMIT + allowance,
            _ => ASK_LIMIT,
        }
    }
}
