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

/// Largest answer accepted, in bytes. tonic's own limit is 4 MiB and shows as `OutOfRange`, the
/// code that etcd uses for a compacted revision.
pub(super) const ANSWER_BYTES_MAX: usize = 256 << 20;

/// A window of HTTP/2 that holds few messages, in bytes.
const SMALL_WINDOW: u32 = 8_192;

/// How passwords begin that the harness gives; the user's name follows.
const PASSWORD: &str = "correct horse of ";

/// Time to set up a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Numbers the tokens of the process, so that records can tell them apart without holding them.
static TOKENS: AtomicU64 = AtomicU64::new(1);

/// Certificates and keys of users by their names, PEM.
pub type Identities = BTreeMap<String, (String, String)>;

/// What a client needs to trust a member's certificate, and to show its own.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The run's own authority, PEM.
    pub ca_pem: String,
    /// Empty where members ask for no certificate.
    pub identities: Arc<Identities>,
}

/// Where a member serves clients.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// For example `127.0.0.1:20001`.
    pub address: String,
    /// Present when members serve TLS.
    pub tls: Option<Tls>,
}

impl Endpoint {
    /// The address with its scheme.
    pub fn url(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

/// A user as the harness logs it in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    pub user: String,
    /// The password, which never reaches a record.
    password: String,
}

impl Credentials {
    /// The password that the harness gives to `user`.
    pub fn of(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            password: format!("{PASSWORD}{user}"),
        }
    }

    /// The user whom the harness gives this password.
    pub(crate) fn with_password(password: &str) -> Option<Self> {
        password.strip_prefix(PASSWORD).map(Self::of)
    }

    pub(crate) fn password(&self) -> &str {
        &self.password
    }

    /// What records call the password.
    pub fn password_name(&self) -> String {
        password_name(&self.user)
    }
}

fn password_name(user: &str) -> String {
    format!("password of {user}")
}

/// What records call a password, if the harness gave it; others are of users that are drawn.
pub(super) fn password_name_of(password: &str) -> String {
    match password.strip_prefix(PASSWORD) {
        Some(user) => password_name(user),
        None => password.to_owned(),
    }
}

fn password_by_name(name: &str) -> String {
    let user = name.strip_prefix("password of ").unwrap_or(name);
    Credentials::of(user).password
}

/// One channel to one member.
#[derive(Clone)]
pub struct Session {
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
}

/// An answer on its way. A pointer, and made by a function that is not `async` itself: the code of an `async`
/// one is built again in every part of the program that waits for it, and this is much code.
type Answering<'a, T = Result<Response, Status>> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

macro_rules! client {
    ($self:ident, $module:ident :: $client:ident) => {
        pb::$module::$client::new($self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    };
}

mod services;

impl Session {
    /// A channel that connects on first use, and anew after each break.
    /// Fails when the address or the authority's certificate is no such thing.
    pub fn new(endpoint: &Endpoint) -> anyhow::Result<Self> {
        Ok(Self::of(endpoint, "")?.0)
    }

    /// The same for a user whom members know by a certificate; whether they do.
    pub fn of(endpoint: &Endpoint, user: &str) -> anyhow::Result<(Self, bool)> {
        let builder = Channel::from_shared(endpoint.url())?.connect_timeout(CONNECT_TIMEOUT);
        let known = endpoint
            .tls
            .as_ref()
            .is_some_and(|tls| tls.identities.contains_key(user));
        Ok((Self::connecting(builder, endpoint, user)?, known))
    }

    /// The same with a window of 8 KiB a stream: an answer that is not read soon holds the member
    /// back.
    pub fn with_small_window(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let builder = Channel::from_shared(endpoint.url())?
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(SMALL_WINDOW);
        Self::connecting(builder, endpoint, "")
    }

    fn connecting(
        mut builder: tonic::transport::Endpoint,
        endpoint: &Endpoint,
        user: &str,
    ) -> anyhow::Result<Self> {
        if let Some(tls) = &endpoint.tls {
            let mut config = ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(&tls.ca_pem))
                .domain_name("localhost");
            if let Some((certificate, key)) = tls.identities.get(user) {
                config = config.identity(Identity::from_pem(certificate, key));
            }
            builder = builder.tls_config(config)?;
        }
        Ok(Self {
            channel: builder.connect_lazy(),
            token: None,
        })
    }

    pub(super) fn channel(&self) -> &Channel {
        &self.channel
    }

    /// Whether requests carry a token.
    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    pub fn forget_token(&mut self) {
        self.token = None;
    }

    /// Takes this as the token of later requests, whoever made it.
    pub(crate) fn take_token(&mut self, token: &'static str) {
        self.token = Some(MetadataValue::from_static(token));
    }

    pub(crate) fn with_token<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub(crate) fn watch_client(&self) -> pb::watch_client::WatchClient<Channel> {
        client!(self, watch_client::WatchClient)
    }

    /// Sends one request and waits for its answer, at most `limit`. A log-in that succeeds changes
    /// the token of later requests. Never retries.
    pub async fn call(&mut self, request: &Request, limit: Duration) -> Outcome {
        if let Request::Authenticate { user, password } = request {
            return self.log_in(user, password, limit).await;
        }
        match tokio::time::timeout(limit, self.send(request)).await {
            Ok(Ok(response)) => Outcome::Ok { response },
            Ok(Err(status)) => error_outcome(&status),
            Err(_) => deadline_outcome(limit),
        }
    }

    fn log_in<'a>(
        &'a mut self,
        user: &str,
        password: &str,
        limit: Duration,
    ) -> Answering<'a, Outcome> {
        let message = pb::AuthenticateRequest {
            name: user.to_owned(),
            password: password_by_name(password),
        };
        Box::pin(async move {
            let mut client = client!(self, auth_client::AuthClient);
            match tokio::time::timeout(limit, client.authenticate(message)).await {
                Ok(Ok(answer)) => {
                    let answer = answer.into_inner();
                    match answer.token.parse() {
                        Ok(token) => self.token = Some(token),
                        Err(_) => {
                            return Outcome::Error {
                                code: Code::Internal as i32,
                                message: "the token is not ASCII".into(),
                                origin: ErrorOrigin::Client,
                            };
                        }
                    }
                    Outcome::Ok {
                        response: Response::Authenticate {
                            header: decode::header(answer.header),
                            token: TOKENS.fetch_add(1, Ordering::Relaxed),
                        },
                    }
                }
                Ok(Err(status)) => error_outcome(&status),
                Err(_) => deadline_outcome(limit),
            }
        })
    }
}

fn deadline_outcome(limit: Duration) -> Outcome {
    Outcome::Error {
        code: Code::DeadlineExceeded as i32,
        message: format!("gauntlet: no answer within {} ms", limit.as_millis()),
        origin: ErrorOrigin::Deadline,
    }
}

/// A status in recorded form. A status without an error behind it came over the wire; one with a
/// refused connection behind it was made before anything was sent.
pub(crate) fn error_outcome(status: &Status) -> Outcome {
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
