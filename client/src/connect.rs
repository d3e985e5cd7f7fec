//! Connects to members: their client URLs, TLS and login, with the meanings that etcdctl gives them.
//!
//! Every gRPC channel is opened here, to gauntlet's own members and to a user's cluster alike.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use api::errors::{is_auth_not_enabled, is_permission_denied, is_user_empty};
use api::pb::etcdserverpb as pb;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use tonic::Status;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Uri};
use tracing::debug;
use ureq::tls::{ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

use crate::rpc::Session;

/// How long a member may take to accept a connection, or to respond to a request that reads no keys.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How to reach the members of a running cluster.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// Client URLs, or `HOST:PORT`.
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

/// Certificates and a private key in PEM format.
#[derive(Clone)]
pub(crate) struct TlsPem {
    pub(crate) authorities: Vec<u8>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The name in the server's certificate, if it is not the URL's host.
    pub(crate) server_name: Option<&'static str>,
}

/// Creates a channel that connects on first use and reconnects after each disconnect.
pub(crate) fn open_channel(
    mut endpoint: Endpoint,
    tls: Option<&TlsPem>,
) -> anyhow::Result<Channel> {
    if let Some(tls) = tls {
        let mut config =
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&tls.authorities));
        if let Some(name) = tls.server_name {
            config = config.domain_name(name);
        }
        if let Some((certificate, key)) = &tls.identity {
            config = config.identity(Identity::from_pem(certificate, key));
        }
        endpoint = endpoint.tls_config(config)?;
    }
    Ok(endpoint.connect_lazy())
}

/// A connection to a member that gauntlet did not start.
#[derive(Clone)]
pub struct MemberConnection {
    /// The member's client address, as `HOST:PORT`.
    pub address: String,
    pub session: Session,
    url: String,
    tls: Option<TlsPem>,
    login: Option<Login>,
}

impl ConnectOptions {
    /// Prepares a connection to each distinct endpoint, without sending anything. Must be called in a Tokio runtime.
    /// Fails if an endpoint, certificate or key is invalid.
    pub fn connect(&self) -> anyhow::Result<Vec<MemberConnection>> {
        let has_tls_flags = self.cacert.is_some() || self.identity.is_some();
        let mut members: Vec<MemberConnection> = Vec::new();
        let separators = |c: char| c == ',' || c.is_whitespace();
        let endpoints = self
            .endpoints
            .iter()
            .flat_map(|list| list.split(separators));
        for endpoint in endpoints.filter(|endpoint| !endpoint.is_empty()) {
            let (is_tls, address) = parse_endpoint(endpoint, has_tls_flags)?;
            if members.iter().any(|member| member.address == address) {
                continue;
            }
            let url = format!("{}://{address}", if is_tls { "https" } else { "http" });
            debug!(url, cacert = ?self.cacert, identity = ?self.identity, "connecting to a member");
            let tls = is_tls.then(|| self.read_tls()).transpose()?;
            let endpoint = Endpoint::from_shared(url.clone())?.connect_timeout(RESPONSE_TIMEOUT);
            let channel = open_channel(endpoint, tls.as_ref()).context(
                "cannot set up TLS: check that --cacert, --cert and --key name valid PEM files, and that the key matches the certificate",
            )?;
            members.push(MemberConnection {
                address,
                session: Session::on(channel),
                url,
                tls,
                login: self.login.clone(),
            });
        }
        anyhow::ensure!(
            !members.is_empty(),
            "--endpoints is empty: pass the members' client URLs, such as https://10.0.0.1:2379"
        );
        Ok(members)
    }

    fn read_tls(&self) -> anyhow::Result<TlsPem> {
        let authorities = match &self.cacert {
            Some(path) => read_certificates("--cacert", path)?,
            None => system_authorities(),
        };
        let identity = self.identity.as_ref().map(|(certificate, key)| {
            let pem = read_file("--key", key)?;
            anyhow::ensure!(
                PrivateKey::from_pem(&pem).is_ok(),
                "--key: {} has no unencrypted private key in PEM format",
                key.display()
            );
            Ok((read_certificates("--cert", certificate)?, pem))
        });
        Ok(TlsPem {
            authorities,
            identity: identity.transpose()?,
            server_name: None,
        })
    }
}

/// Returns whether an endpoint uses TLS, and its `HOST:PORT`. As in etcdctl, TLS flags imply `https`.
fn parse_endpoint(endpoint: &str, has_tls_flags: bool) -> anyhow::Result<(bool, String)> {
    let parse = || {
        let uri: Uri = endpoint.trim_end_matches('/').parse().ok()?;
        let is_tls = match uri.scheme_str() {
            // A bare word is more likely a mistake than a host.
            None => uri.port().map(|_| has_tls_flags)?,
            Some("http") => false,
            Some("https") => true,
            Some(_) => return None,
        };
        let address = uri.authority()?.as_str();
        let is_plain = matches!(uri.path(), "" | "/") && !address.contains('@');
        let has_valid_port = uri.port().is_some() || Some(address) == uri.host();
        (is_plain && has_valid_port).then(|| (is_tls, address.to_owned()))
    };
    parse().with_context(|| {
        // A URL can contain a password.
        let shown = endpoint.rsplit('@').next().unwrap_or_default();
        format!(
            "--endpoints: {shown:?} is not a client URL; pass HOST:PORT or https://HOST:PORT, and any login in --user"
        )
    })
}

fn read_file(flag: &str, path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("{flag}: cannot read {}", path.display()))
}

fn read_certificates(flag: &str, path: &Path) -> anyhow::Result<Vec<u8>> {
    let pem = read_file(flag, path)?;
    anyhow::ensure!(
        !certificates_in(&pem).is_empty(),
        "{flag}: {} has no certificate in PEM format",
        path.display()
    );
    Ok(pem)
}

fn certificates_in(pem: &[u8]) -> Vec<ureq::tls::Certificate<'static>> {
    let certificates = parse_pem(pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    certificates.collect()
}

fn system_authorities() -> Vec<u8> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    let pems = certificates.iter().map(|der| {
        let body = STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
    });
    pems.collect::<String>().into_bytes()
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
            result => result.map(drop),
        }
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, Status> {
        let channel = self.session.channel().clone();
        let mut client = pb::maintenance_client::MaintenanceClient::new(channel);
        let response = client.status(self.session.with_token(pb::StatusRequest {}));
        let response = within(RESPONSE_TIMEOUT, response).await;
        let response = response.map(tonic::Response::into_inner);
        debug!(url = self.url, ?response, "requested a member's status");
        response
    }

    /// The member's etcd version, or why it is unknown.
    ///
    /// `GET /version` needs no login. If that fails, Status is used, since `--listen-client-http-urls` moves HTTP to
    /// another port.
    pub async fn version(&mut self) -> Result<String, String> {
        let (url, tls) = (format!("{}/version", self.url), self.tls.clone());
        let response = tokio::task::spawn_blocking(move || get_version(&url, tls.as_ref())).await;
        match response.unwrap_or_else(|error| Err(error.into())) {
            Ok(version) => return Ok(version),
            Err(error) => debug!(url = self.url, "GET /version failed: {error:#}"),
        }
        let status = async {
            self.log_in().await?;
            self.status().await
        };
        let version = status.await.map(|status| status.version);
        version.map_err(|status| explain(&status))
    }
}

fn get_version(url: &str, tls: Option<&TlsPem>) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct VersionResponse {
        etcdserver: String,
    }
    let mut config = TlsConfig::builder();
    if let Some(tls) = tls {
        config = config.root_certs(RootCerts::from(certificates_in(&tls.authorities)));
        if let Some((certificate, key)) = &tls.identity {
            let (chain, key) = (certificates_in(certificate), PrivateKey::from_pem(key)?);
            config = config.client_cert(Some(ClientCert::new_with_certs(&chain, key)));
        }
    }
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(RESPONSE_TIMEOUT / 2))
        .max_redirects(0)
        .tls_config(config.build())
        .build()
        .new_agent();
    let body = agent.get(url).call()?.body_mut().read_to_string()?;
    Ok(serde_json::from_str::<VersionResponse>(&body)?.etcdserver)
}

/// Limits the time that a request may take.
pub async fn within<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let message = || format!("no response within {} s", limit.as_secs());
    let response = tokio::time::timeout(limit, response).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded(message())))
}

/// Describes a failed request by its root cause, and names the flags that may fix it.
pub fn explain(status: &Status) -> String {
    let (code, message) = (status.code() as i32, status.message());
    if is_permission_denied(code, message) || is_user_empty(code, message) {
        return format!("{message}; pass --user with a user who has the root role");
    }
    let Some(source) = std::error::Error::source(status) else {
        return message.to_owned();
    };
    let causes = std::iter::successors(Some(source), |error| error.source());
    let cause = causes.last().unwrap_or(source).to_string();
    let is_unreachable = ["refused", "unreachable", "No route", "lookup", "deadline"]
        .iter()
        .any(|word| cause.contains(word));
    if is_unreachable {
        cause
    } else if cause.contains("UnknownIssuer") {
        format!(
            "{cause}; pass the members' CA with --cacert (kubeadm: /etc/kubernetes/pki/etcd/ca.crt)"
        )
    } else {
        format!(
            "{cause}; check that this is a member's client URL, and whether it needs https, --cacert, --cert and --key"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn endpoints_are_read_as_etcdctl_reads_them() {
        for (endpoint, has_tls_flags, is_tls, address) in [
            ("10.0.0.1:2379", false, false, "10.0.0.1:2379"),
            ("10.0.0.1:2379", true, true, "10.0.0.1:2379"),
            ("http://node:2379/", true, false, "node:2379"),
            ("https://[::1]:2379", false, true, "[::1]:2379"),
            ("https://etcd.test", false, true, "etcd.test"),
        ] {
            let parsed = parse_endpoint(endpoint, has_tls_flags).unwrap();
            assert_eq!(parsed, (is_tls, address.to_owned()));
        }
        for endpoint in [
            "node",
            "unix://etcd.sock",
            "http://node:2379/health",
            "http://node:99999",
            "http://root:hunter2@node:2379",
        ] {
            let error = parse_endpoint(endpoint, false).unwrap_err().to_string();
            assert!(error.contains("not a client URL") && !error.contains("hunter2"));
        }
    }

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
