//! Sends one user's requests to one member: logs in, keeps and renews the token, and records the requests.
//!
//! The checker's rules on auth read a request's user, so [`Caller::identity`] alone decides it.

use std::time::Duration;

use api::errors::{is_auth_old_revision, is_invalid_auth_token};
use checker::history::{Outcome, Purpose, Request};

use crate::recorder::{Recorder, RecorderGone};
use crate::rpc::{Credentials, Session};

/// Whether an error means that the token is invalid, or older than the last change of accounts.
pub fn is_token_outdated(code: i32, message: &str) -> bool {
    is_invalid_auth_token(code, message) || is_auth_old_revision(code, message)
}

/// What follows a request whose token the member rejected. No other error is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    Never,
    /// Logs in and repeats the request once. If the login fails, its outcome is the result.
    AfterLogin,
}

#[derive(Clone, Copy, Debug)]
pub enum RecordAs {
    /// An operation of this client in the history.
    Client(u32),
    /// One of the harness's own requests. `id` is from [`Recorder::reserve_id`].
    Observation {
        id: u64,
        purpose: Purpose,
        round: u32,
    },
}

/// A clone shares the connection, and has its own copy of the token.
#[derive(Clone)]
pub struct Caller {
    pub session: Session,
    /// Whether requests are the user's even without a token, as with a client certificate.
    pub is_user_implied: bool,
    recorder: Recorder,
    member: String,
    user: Option<String>,
    /// The number of restores before the last login.
    restores: u64,
}

impl Caller {
    /// Without a user, the caller is anonymous and never logs in.
    pub fn new(session: Session, recorder: Recorder, member: &str, user: Option<&str>) -> Self {
        Self {
            session,
            is_user_implied: false,
            recorder,
            member: member.to_owned(),
            user: user.map(str::to_owned),
            restores: 0,
        }
    }

    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    pub fn member(&self) -> &str {
        &self.member
    }

    /// The user that the member sees in the next request.
    pub fn identity(&self) -> Option<&str> {
        if self.is_user_implied || self.session.has_token() {
            self.user.as_deref()
        } else {
            None
        }
    }

    /// The login that must precede the user's next request, if one must.
    pub fn pending_login(&self) -> Option<Request> {
        if self.identity().is_some() {
            return None;
        }
        Some(Credentials::of(self.user.as_ref()?).login())
    }

    /// Drops the token if the number of restores has changed since the last call.
    pub fn note_restores(&mut self, restores: u64) {
        if std::mem::replace(&mut self.restores, restores) != restores {
            self.session.forget_token();
        }
    }

    pub fn rejects_token(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Error { code, message, .. } if is_token_outdated(*code, message))
    }

    /// Replaces the token with a new one, or with none if the login fails. Returns `None` if the caller is anonymous.
    pub async fn log_in(
        &mut self,
        client: u32,
        limit: Duration,
    ) -> Result<Option<Outcome>, RecorderGone> {
        let Some(user) = &self.user else {
            return Ok(None);
        };
        let login = Credentials::of(user).login();
        self.call_once(client, login, limit).await.map(Some)
    }

    /// Sends a request as an operation of `client`. Each attempt and each login is recorded, and may take `limit`.
    pub async fn call(
        &mut self,
        client: u32,
        request: &Request,
        limit: Duration,
        retry: Retry,
    ) -> Result<Outcome, RecorderGone> {
        let may_retry = retry == Retry::AfterLogin && self.identity().is_some();
        let outcome = self.call_once(client, request.clone(), limit).await?;
        if !may_retry || !self.rejects_token(&outcome) {
            return Ok(outcome);
        }
        match self.log_in(client, limit).await? {
            Some(failed @ Outcome::Error { .. }) => Ok(failed),
            _ => self.call_once(client, request.clone(), limit).await,
        }
    }

    async fn call_once(
        &mut self,
        client: u32,
        request: Request,
        limit: Duration,
    ) -> Result<Outcome, RecorderGone> {
        let send = async move |session: &mut Session, request: &Request| {
            session.call(request, limit).await
        };
        self.call_with(RecordAs::Client(client), request, send)
            .await
    }

    /// Records a request that `send` sends once, and drops the token if the member rejects it. A login drops the old
    /// token first, and is recorded without a user.
    pub async fn call_with(
        &mut self,
        record_as: RecordAs,
        request: Request,
        send: impl AsyncFnOnce(&mut Session, &Request) -> Outcome,
    ) -> Result<Outcome, RecorderGone> {
        let user = if matches!(request, Request::Authenticate { .. }) {
            self.session.forget_token();
            None
        } else {
            self.identity().map(str::to_owned)
        };
        let user = user.as_deref();
        let session = &mut self.session;
        let send = async move |request: &Request| send(session, request).await;
        let outcome = match record_as {
            RecordAs::Client(client) => {
                self.recorder
                    .operation(client, &self.member, user, request, send)
                    .await?
            }
            RecordAs::Observation { id, purpose, round } => {
                self.recorder
                    .ask(id, (purpose, round), &self.member, user, request, send)
                    .await?
            }
        };
        if self.rejects_token(&outcome) {
            self.session.forget_token();
        }
        Ok(outcome)
    }

    /// Records the invocation of a request that is sent on [`Self::session`] as a stream or as raw bytes. Returns the ID
    /// for [`Recorder::returned`].
    pub async fn invoke(&self, client: u32, request: Request) -> Result<u64, RecorderGone> {
        self.recorder
            .invoke(client, &self.member, self.identity(), request)
            .await
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{Reader, Record, open_lines};
    use tonic::Status;
    use tonic::service::{InterceptorLayer, Routes};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;
    use crate::clock::RunClock;
    use crate::rpc::Endpoint;

    const LIMIT: Duration = Duration::from_secs(30);

    /// Starts a server that rejects every request as etcd 3.5.1 rejects an outdated token.
    fn start_rejecting_server() -> Endpoint {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        let reject =
            |_: tonic::Request<()>| Err(Status::unknown("auth: revision in header is old"));
        let mut server = Server::builder().layer(InterceptorLayer::new(reject));
        tokio::spawn(
            server
                .add_routes(Routes::default())
                .serve_with_incoming(incoming),
        );
        Endpoint { address, tls: None }
    }

    /// Runs `act` with a caller of alice whose requests all fail with a rejected token. Returns each recorded
    /// request with its user.
    async fn record(act: impl AsyncFnOnce(&mut Caller)) -> Vec<(Request, Option<String>)> {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let session = Session::new(&start_rejecting_server()).unwrap();
        let mut caller = Caller::new(session, recorder, "m1", Some("alice"));
        act(&mut caller).await;
        drop(caller);
        writer.finish().unwrap();
        let file = open_lines(&dir.path().join("history.jsonl.gz")).unwrap();
        let records = Reader::<_, Record>::new(file).unwrap();
        records
            .filter_map(|record| match record.unwrap() {
                Record::Invoke(invoke) => Some((invoke.request, invoke.user)),
                _ => None,
            })
            .collect()
    }

    async fn list_leases(caller: &mut Caller, retry: Retry) {
        let outcome = caller.call(1, &Request::LeaseList, LIMIT, retry).await;
        assert!(outcome.unwrap().response().is_none());
    }

    fn list_by(user: Option<&str>) -> (Request, Option<String>) {
        (Request::LeaseList, user.map(str::to_owned))
    }

    #[tokio::test]
    async fn a_rejected_token_is_dropped_without_a_retry() {
        let recorded = record(async |caller| {
            caller.session.take_token("old");
            assert_eq!(caller.pending_login(), None);
            list_leases(caller, Retry::Never).await;
            assert!(caller.pending_login().is_some());
            list_leases(caller, Retry::AfterLogin).await;
        });
        assert_eq!(recorded.await, [list_by(Some("alice")), list_by(None)]);
    }

    #[tokio::test]
    async fn a_login_has_no_user_and_its_failure_ends_the_retry() {
        let recorded = record(async |caller| {
            caller.is_user_implied = true;
            list_leases(caller, Retry::AfterLogin).await;
        });
        let login = (Credentials::of("alice").login(), None);
        assert_eq!(recorded.await, [list_by(Some("alice")), login]);
    }

    #[tokio::test]
    async fn only_a_new_restore_drops_the_token() {
        record(async |caller| {
            for (restores, expected) in [(0, Some("alice")), (1, None), (1, Some("alice"))] {
                caller.session.take_token("token");
                caller.note_restores(restores);
                assert_eq!(caller.identity(), expected);
            }
        })
        .await;
    }
}
