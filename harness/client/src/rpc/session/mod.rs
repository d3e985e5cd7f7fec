//! One channel to one member, with or without a token.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::pb::etcdserverpb as pb;
use checker::history::{ErrorOrigin, Outcome, Request, Response};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity};
use tonic::{Code, Status};

use super::decode;
use crate::connect::Login;
use crate::connect::guard::GuardedConnector;

/// The maximum response size in bytes. It is far above tonic's default of 4 MiB, because tonic fails an oversized
/// response with `OutOfRange`, which could be mistaken for etcd's error for a compacted revision.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// An HTTP/2 flow-control window that holds only a few messages, in bytes.
const SMALL_WINDOW: u32 = 8_192;

/// The prefix of the passwords that the harness assigns. The user name follows.
const PASSWORD_PREFIX: &str = "correct horse of ";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Numbers auth tokens, so that the history can distinguish them without storing them.
static NEXT_TOKEN_ID: AtomicU64 = AtomicU64::new(1);

/// PEM certificate and private key by user name.
pub type Identities = BTreeMap<String, (String, String)>;

/// A client's TLS configuration: the CA to trust and the client certificates.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The run's CA certificate, in PEM format.
    pub ca_pem: String,
    /// Client certificates by user. Empty if members do not require them.
    pub identities: Arc<Identities>,
}

#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Host and port, for example `127.0.0.1:20001`, or the absolute path of a Unix socket.
    pub address: String,
    pub tls: Option<Tls>,
}

impl Endpoint {
    pub fn url(&self) -> String {
        self.url_of(if self.is_unix() { "unix" } else { "http" }, &self.address)
    }

    pub(crate) fn is_unix(&self) -> bool {
        self.address.starts_with('/')
    }

    /// The URL that requests name.
    fn origin(&self) -> String {
        self.url_of(
            "http",
            if self.is_unix() {
                "localhost"
            } else {
                &self.address
            },
        )
    }

    fn url_of(&self, scheme: &str, address: &str) -> String {
        let suffix = if self.tls.is_some() { "s" } else { "" };
        format!("{scheme}{suffix}://{address}")
    }
}

/// The credentials with which the harness authenticates a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    pub user: String,
    /// The password, which is never written to the history.
    password: String,
}

impl Credentials {
    /// The credentials that the harness assigns to `user`.
    pub fn of(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            password: format!("{PASSWORD_PREFIX}{user}"),
        }
    }

    /// Finds the user to whom the harness assigns this password.
    pub fn with_password(password: &str) -> Option<Self> {
        password.strip_prefix(PASSWORD_PREFIX).map(Self::of)
    }

    pub fn password(&self) -> &str {
        &self.password
    }

    /// The label that stands for the password in the history.
    pub fn password_name(&self) -> String {
        password_name(&self.user)
    }

    pub fn login(&self) -> Request {
        self.login_as(&self.user)
    }

    /// A login as `user` with this password.
    pub fn login_as(&self, user: &str) -> Request {
        Request::Authenticate {
            user: user.to_owned(),
            password: self.password_name(),
        }
    }
}

fn password_name(user: &str) -> String {
    format!("password of {user}")
}

/// Returns the history's label for a password that the harness assigned. Other passwords belong to randomly generated
/// users and are returned unchanged, except the empty one: an empty label means that a user has no password.
pub fn password_name_of(password: &str) -> String {
    match password.strip_prefix(PASSWORD_PREFIX) {
        Some(user) => password_name(user),
        None if password.is_empty() => "(empty)".into(),
        None => password.to_owned(),
    }
}

fn password_by_name(name: &str) -> String {
    let user = name.strip_prefix("password of ").unwrap_or(name);
    Credentials::of(user).password
}

#[derive(Clone)]
pub struct Session {
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
    /// The password for the next login, if it is not the one that the harness derives from the user name.
    password: Option<String>,
}

/// A pending response. It is boxed and returned by non-`async` functions, because the large body of an `async`
/// function would be compiled again at every call site.
type ResponseFuture<'a, T = Result<Response, Status>> =
    Pin<Box<dyn Future<Output = T> + Send + 'a>>;

macro_rules! client {
    ($self:ident, $module:ident :: $client:ident) => {
        pb::$module::$client::new($self.channel.clone())
            .max_decoding_message_size(MAX_RESPONSE_BYTES)
    };
}

mod renewals;
mod services;

pub use self::renewals::RenewalStream;

impl Session {
    /// Creates a channel that connects on first use and reconnects after each disconnect. Fails if the address or the
    /// CA certificate is invalid.
    pub fn new(endpoint: &Endpoint) -> anyhow::Result<Self> {
        Ok(Self::of(endpoint, "")?.0)
    }

    /// Like [`new`](Self::new), but presents `user`'s client certificate. Also returns whether the user has one.
    pub fn of(endpoint: &Endpoint, user: &str) -> anyhow::Result<(Self, bool)> {
        let builder = Channel::from_shared(endpoint.origin())?;
        let known = endpoint
            .tls
            .as_ref()
            .is_some_and(|tls| tls.identities.contains_key(user));
        Ok((Self::connect_lazily(builder, endpoint, user)?, known))
    }

    /// Like [`new`](Self::new), but with an 8 KiB window per stream, so that unread responses apply backpressure to
    /// the member.
    pub fn with_small_window(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let builder =
            Channel::from_shared(endpoint.origin())?.initial_stream_window_size(SMALL_WINDOW);
        Self::connect_lazily(builder, endpoint, "")
    }

    /// Like [`new`](Self::new) for a TCP address, but bypasses its [guard](crate::connect::guard).
    pub fn unguarded(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let builder = Channel::from_shared(endpoint.origin())?.connect_timeout(CONNECT_TIMEOUT);
        Ok(Self::on(with_tls(builder, endpoint, "")?.connect_lazy()))
    }

    fn connect_lazily(
        builder: tonic::transport::Endpoint,
        endpoint: &Endpoint,
        user: &str,
    ) -> anyhow::Result<Self> {
        let builder = with_tls(builder, endpoint, user)?;
        if endpoint.is_unix() {
            let dialer = crate::connect::Dialer::for_socket(&endpoint.address);
            let builder = builder.connect_timeout(CONNECT_TIMEOUT);
            return Ok(Self::on(builder.connect_with_connector_lazy(dialer)));
        }
        let connector = GuardedConnector::new(&endpoint.address, CONNECT_TIMEOUT);
        Ok(Self::on(builder.connect_with_connector_lazy(connector)))
    }

    pub(crate) fn on(channel: Channel) -> Self {
        Self {
            channel,
            token: None,
            password: None,
        }
    }

    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    pub fn token(&self) -> Option<&str> {
        self.token.as_ref()?.to_str().ok()
    }

    pub fn forget_token(&mut self) {
        self.token = None;
    }

    /// Uses `password` for the next login, instead of the one that the request names.
    pub fn set_password(&mut self, password: String) {
        self.password = Some(password);
    }

    /// Uses the token of another session for later requests.
    pub fn copy_token_from(&mut self, other: &Self) {
        self.token.clone_from(&other.token);
    }

    /// Uses `token` for later requests, regardless of who issued it.
    pub fn take_token(&mut self, token: &'static str) {
        self.token = Some(MetadataValue::from_static(token));
    }

    pub fn with_token<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub fn watch_client(&self) -> pb::watch_client::WatchClient<Channel> {
        client!(self, watch_client::WatchClient)
    }

    /// Sends one request and waits up to `limit` for the response. Never retries. A successful `Authenticate` sets
    /// the token for later requests.
    pub async fn call(&mut self, request: &Request, limit: Duration) -> Outcome {
        if let Request::Authenticate { user, password } = request {
            return self.log_in(user, password, limit).await;
        }
        outcome_within(limit, self.send(request)).await
    }

    fn log_in<'a>(
        &'a mut self,
        user: &str,
        password: &str,
        limit: Duration,
    ) -> ResponseFuture<'a, Outcome> {
        let login = Login {
            user: user.to_owned(),
            password: self
                .password
                .take()
                .unwrap_or_else(|| password_by_name(password)),
        };
        Box::pin(async move {
            match tokio::time::timeout(limit, self.authenticate(&login)).await {
                Ok(Ok(header)) => Outcome::Ok {
                    response: login_response(decode::header(header)),
                },
                Ok(Err(status)) => error_outcome(&status),
                Err(_) => deadline_outcome(limit),
            }
        })
    }

    /// Logs in, and uses the token for later requests.
    pub(crate) async fn authenticate(
        &mut self,
        login: &Login,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let message = pb::AuthenticateRequest {
            name: login.user.clone(),
            password: login.password.clone(),
        };
        let mut client = client!(self, auth_client::AuthClient);
        let response = client.authenticate(message).await?.into_inner();
        self.token = Some(response.token.parse().map_err(|error| {
            let mut status = Status::internal("the token is not ASCII");
            status.set_source(Arc::new(error));
            status
        })?);
        Ok(response.header)
    }
}

/// Applies the endpoint's TLS configuration, if it has one, with `user`'s client certificate.
fn with_tls(
    builder: tonic::transport::Endpoint,
    endpoint: &Endpoint,
    user: &str,
) -> anyhow::Result<tonic::transport::Endpoint> {
    let Some(tls) = &endpoint.tls else {
        return Ok(builder);
    };
    let mut config = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&tls.ca_pem))
        .domain_name("localhost");
    if let Some((certificate, key)) = tls.identities.get(user) {
        config = config.identity(Identity::from_pem(certificate, key));
    }
    Ok(builder.tls_config(config)?)
}

fn login_response(header: checker::history::ResponseHeader) -> Response {
    Response::Authenticate {
        header,
        token: NEXT_TOKEN_ID.fetch_add(1, Ordering::Relaxed),
    }
}

async fn outcome_within(limit: Duration, response: ResponseFuture<'_>) -> Outcome {
    match tokio::time::timeout(limit, response).await {
        Ok(Ok(response)) => Outcome::Ok { response },
        Ok(Err(status)) => error_outcome(&status),
        Err(_) => deadline_outcome(limit),
    }
}

fn deadline_outcome(limit: Duration) -> Outcome {
    Outcome::Error {
        code: Code::DeadlineExceeded as i32,
        message: format!("gauntlet: no answer within {} ms", limit.as_millis()),
        origin: ErrorOrigin::Deadline,
    }
}

/// Converts a gRPC status to its recorded form. A status without an underlying Rust error came from the server. If the
/// underlying error is "connection refused", the request was never sent.
pub fn error_outcome(status: &Status) -> Outcome {
    let mut origin = ErrorOrigin::Server;
    let mut cause = status.source();
    while let Some(error) = cause {
        if origin == ErrorOrigin::Server {
            origin = ErrorOrigin::Client;
        }
        if let Some(io) = error.downcast_ref::<std::io::Error>()
            && io.kind() == std::io::ErrorKind::ConnectionRefused
        {
            origin = ErrorOrigin::NotSent;
        }
        cause = error.source();
    }
    Outcome::Error {
        code: status.code() as i32,
        message: status.message().to_owned(),
        origin,
    }
}
