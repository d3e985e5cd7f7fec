//! Connects to the members of a user's cluster: their client URLs, TLS and login, with the meanings that etcdctl gives
//! them. [`HttpClient`] also reaches the members of a run.

mod dial;
mod endpoint;
mod failure;
pub mod guard;
mod http;
mod stalled;
mod tls;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::errors::is_auth_not_enabled;
use api::pb::etcdserverpb as pb;
use serde::Deserialize;
use tokio::time::timeout;
use tonic::Status;
use tracing::debug;

pub(crate) use self::dial::Dialer;
use self::endpoint::ClientUrl;
pub use self::endpoint::Transport;
use self::failure::{ConnectionFailure, is_broken_connection};
pub use self::failure::{explain, query_failure};
pub use self::http::{HttpClient, HttpResponse};
pub use self::stalled::{StallPoint, StalledConnection};
use crate::rpc::Session;

/// How long a member may take to accept a connection, or to respond to a request that reads no keys.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How to reach the members of a running cluster.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// Client URLs, or `HOST:PORT`. The schemes `https+insecure` and `unixs+insecure` accept any certificate; see
    /// [`with_transport`](Self::with_transport).
    pub endpoints: Vec<String>,
    /// The CA certificate to trust. If `None`, the system's certificate authorities are trusted.
    pub cacert: Option<PathBuf>,
    /// The client certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub login: Option<Login>,
}

/// A user name and password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({:?})", self.user)
    }
}

/// A connection to a member that gauntlet did not start.
#[derive(Clone)]
pub struct MemberConnection {
    /// The member's client address, as `HOST:PORT` or a socket's URL.
    pub address: String,
    pub session: Session,
    url: String,
    dialer: Dialer,
    login: Option<Login>,
}

impl ConnectOptions {
    /// Applies etcdctl's `--insecure-transport` and `--insecure-skip-tls-verify`, by setting each endpoint's scheme.
    /// Fails if etcdctl would not accept an endpoint, so only `requested` can turn verification off.
    pub fn with_transport(mut self, requested: Transport) -> anyhow::Result<Self> {
        let transport = match requested {
            Transport::Plaintext => self.implied_transport(),
            tls => tls,
        };
        self.endpoints = endpoint::split(&self.endpoints)
            .map(|endpoint| Ok(ClientUrl::parse(endpoint, transport)?.encode()))
            .collect::<anyhow::Result<_>>()?;
        Ok(self)
    }

    /// As in etcdctl, a certificate implies TLS.
    fn implied_transport(&self) -> Transport {
        if self.cacert.is_some() || self.identity.is_some() {
            Transport::Tls
        } else {
            Transport::Plaintext
        }
    }

    /// Prepares a connection to each distinct endpoint, without sending anything. Must be called in a Tokio runtime.
    /// Fails if an endpoint, certificate or key is invalid.
    pub fn connect(&self) -> anyhow::Result<Vec<MemberConnection>> {
        let mut members: Vec<MemberConnection> = Vec::new();
        for endpoint in endpoint::split(&self.endpoints) {
            let endpoint = ClientUrl::decode(endpoint, self.implied_transport())?;
            let (address, url) = (endpoint.address(), endpoint.url());
            if members.iter().any(|member| member.address == address) {
                continue;
            }
            debug!(?endpoint, cacert = ?self.cacert, identity = ?self.identity, "connecting to a member");
            let dialer = Dialer::new(endpoint, self)?;
            members.push(MemberConnection {
                address,
                session: Session::on(dialer.channel()?),
                url,
                dialer,
                login: self.login.clone(),
            });
        }
        anyhow::ensure!(
            !members.is_empty(),
            "--endpoints is empty: pass the members' client URLs, such as https://10.0.0.1:2379"
        );
        Ok(members)
    }
}

impl MemberConnection {
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Logs in, if a user was specified and the cluster has auth enabled. Current etcd releases require a login even
    /// for Status requests.
    pub async fn log_in(&mut self) -> Result<(), Status> {
        let Some(login) = &self.login else {
            return Ok(());
        };
        match within(RESPONSE_TIMEOUT, self.session.authenticate(login)).await {
            Err(status) if is_auth_not_enabled(status.code() as i32, status.message()) => Ok(()),
            Err(status) => Err(self.diagnose(status).await),
            Ok(_) => Ok(()),
        }
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, Status> {
        let channel = self.session.channel().clone();
        let mut client = pb::maintenance_client::MaintenanceClient::new(channel);
        let response = client.status(self.session.with_token(pb::StatusRequest {}));
        let response = within(RESPONSE_TIMEOUT, response).await;
        let response = response.map(tonic::Response::into_inner);
        debug!(url = self.url, ?response, "requested a member's status");
        match response {
            Ok(status) => Ok(status),
            Err(status) => Err(self.diagnose(status).await),
        }
    }

    /// If a request's connection broke, adds the reason why the member rejects connections, if it does.
    async fn diagnose(&self, mut status: Status) -> Status {
        if is_broken_connection(&status)
            && let Ok(Err(failure)) = timeout(RESPONSE_TIMEOUT / 2, self.dialer.probe()).await
        {
            status.set_source(Arc::new(failure));
        }
        status
    }

    /// The page `/metrics`, if the member serves it on its client port.
    pub async fn metrics(&self) -> Option<String> {
        let http = HttpClient::with_dialer(self.dialer.clone(), RESPONSE_TIMEOUT / 2);
        let page = http.get("/metrics").await?;
        (page.status == 200).then_some(page.body)
    }

    /// The member's etcd version, or why it is unknown.
    ///
    /// `GET /version` needs no login. If that fails, Status is used, since `--listen-client-http-urls` moves HTTP to
    /// another port.
    pub async fn version(&mut self) -> Result<String, String> {
        if let Some(version) = get_version(&self.dialer).await {
            return Ok(version);
        }
        let status = async {
            self.log_in().await?;
            self.status().await
        };
        let version = status.await.map(|status| status.version);
        version.map_err(|status| explain(&status))
    }
}

async fn get_version(dialer: &Dialer) -> Option<String> {
    #[derive(Deserialize)]
    struct VersionResponse {
        etcdserver: String,
    }
    let http = HttpClient::with_dialer(dialer.clone(), RESPONSE_TIMEOUT / 2);
    let page = http
        .get("/version")
        .await
        .filter(|page| page.status == 200)?;
    let response: VersionResponse = serde_json::from_str(&page.body).ok()?;
    Some(response.etcdserver)
}

/// Limits the time that a request may take.
pub async fn within<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let message = || ConnectionFailure::Timeout(limit).to_string();
    let response = timeout(limit, response).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded(message())))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_version_is_read_over_http_and_a_repeated_endpoint_counts_once() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            let mut request = BufReader::new(&stream).lines();
            assert!(request.any(|line| line.unwrap().is_empty()));
            let body = r#"{"etcdserver":"3.6.4","etcdcluster":"3.5.0"}"#;
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + body).as_bytes()).unwrap();
        });
        let options = ConnectOptions {
            endpoints: vec![format!("{address}, http://{address}/,")],
            ..ConnectOptions::default()
        };
        let mut members = options.connect().unwrap();
        assert_eq!(members.len(), 1);
        assert_eq!(members[0].version().await.as_deref(), Ok("3.6.4"));
    }
}
