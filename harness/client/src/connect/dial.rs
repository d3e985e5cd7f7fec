//! Opens TCP or Unix connections to one member, with or without TLS, for gRPC and HTTP.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use anyhow::anyhow;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint, Uri};

use super::endpoint::{ClientUrl, Socket, Transport};
use super::failure::ConnectionFailure;
use super::{ConnectOptions, RESPONSE_TIMEOUT, guard, tls};

/// The first bytes that an HTTP/2 client sends: the preface and an empty SETTINGS frame.
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const SETTINGS_FRAME: u8 = 4;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Clone)]
pub(crate) struct Dialer {
    url: ClientUrl,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// When the user's client certificate is valid.
    client_validity: Option<RangeInclusive<SystemTime>>,
}

impl Dialer {
    pub(super) fn new(url: ClientUrl, options: &ConnectOptions) -> anyhow::Result<Self> {
        let mut tls = None;
        if url.is_tls() {
            let config = tls::client_config(options, url.transport)?;
            tls = Some((Arc::new(config).into(), server_name(&url)?));
        }
        Ok(Self {
            url,
            tls,
            client_validity: tls::client_validity(options),
        })
    }

    /// A dialer for a member that gauntlet started.
    pub(super) fn for_run(endpoint: &crate::rpc::Endpoint, user: &str) -> anyhow::Result<Self> {
        let url = ClientUrl::parse(&endpoint.url(), Transport::Plaintext)?;
        let mut tls = None;
        if let Some(certificates) = &endpoint.tls {
            tls = Some((
                Arc::new(tls::run_config(certificates, user)?).into(),
                server_name(&url)?,
            ));
        }
        Ok(Self {
            url,
            tls,
            client_validity: None,
        })
    }

    /// A dialer for a Unix socket, without TLS.
    pub(crate) fn for_socket(path: &str) -> Self {
        let url = ClientUrl {
            socket: Socket::Unix(path.to_owned()),
            transport: Transport::Plaintext,
        };
        Self {
            url,
            tls: None,
            client_validity: None,
        }
    }

    /// Creates a channel that connects on first use and reconnects after each disconnect.
    pub(super) fn channel(&self) -> anyhow::Result<Channel> {
        let scheme = if self.url.is_tls() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", self.url.authority()).parse()?;
        // The dialer ignores this URL. With `https`, tonic would add TLS a second time.
        let endpoint = Endpoint::from_static("http://member").origin(origin);
        Ok(endpoint.connect_with_connector_lazy(self.clone()))
    }

    pub(super) fn authority(&self) -> &str {
        self.url.authority()
    }

    /// Checks that the member accepts an HTTP/2 connection. The caller limits the time.
    ///
    /// In TLS 1.3, a client certificate is rejected after the handshake. A channel then reports whichever of its reads
    /// and writes fails first, whereas this always reads the member's alert.
    pub(super) async fn probe(&self) -> Result<(), ConnectionFailure> {
        let mut stream = self.dial("h2").await?;
        let _ = stream.write_all(HTTP2_GREETING).await;
        let _ = stream.flush().await;
        let mut length_and_type = [0; 4];
        let read = stream.read_exact(&mut length_and_type).await;
        read.map_err(|error| self.classify(error))?;
        match length_and_type {
            [.., SETTINGS_FRAME] => Ok(()),
            _ => Err(ConnectionFailure::WrongProtocol),
        }
    }

    fn classify(&self, error: io::Error) -> ConnectionFailure {
        ConnectionFailure::of_stream(error).with_client_validity(self.client_validity.as_ref())
    }

    /// Connects, and offers `protocol` in the TLS handshake.
    pub(super) async fn dial(&self, protocol: &str) -> Result<Box<dyn Stream>, ConnectionFailure> {
        let socket = self.open_socket().await;
        let socket = socket.map_err(ConnectionFailure::Unreachable)?;
        let Some((connector, name)) = &self.tls else {
            return Ok(socket);
        };
        let connector = connector.with_alpn(vec![protocol.into()]);
        let stream = connector.connect(name.clone(), socket).await;
        Ok(Box::new(stream.map_err(|error| self.classify(error))?))
    }

    async fn open_socket(&self) -> io::Result<Box<dyn Stream>> {
        match &self.url.socket {
            Socket::Tcp(address) => {
                // This connector tries a host's IPv4 and IPv6 addresses concurrently.
                let mut connector = HttpConnector::new();
                connector.enforce_http(false);
                connector.set_nodelay(true);
                connector.set_connect_timeout(Some(RESPONSE_TIMEOUT));
                let uri = self.url.url().parse().map_err(io::Error::other)?;
                let stream = connector.call(uri).await.map_err(io::Error::other)?;
                guard::admit(address).await?;
                Ok(Box::new(stream.into_inner()))
            }
            Socket::Unix(path) => {
                // As in Go, `@` selects Linux's abstract namespace.
                let name = path.strip_prefix('@').map(|name| format!("\0{name}"));
                Ok(Box::new(
                    UnixStream::connect(name.as_ref().unwrap_or(path)).await?,
                ))
            }
        }
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = ConnectionFailure;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let stream = tokio::time::timeout(RESPONSE_TIMEOUT, dialer.dial("h2")).await;
            let timeout = Err(ConnectionFailure::Timeout(RESPONSE_TIMEOUT));
            stream.unwrap_or(timeout).map(TokioIo::new)
        })
    }
}

fn server_name(url: &ClientUrl) -> anyhow::Result<ServerName<'static>> {
    match ServerName::try_from(url.host()) {
        Ok(name) => Ok(name.to_owned()),
        Err(_) if url.transport == Transport::UnverifiedTls => Ok("localhost".try_into()?),
        Err(_) => Err(anyhow!(
            "--endpoints: no certificate can be valid for {:?}, which is not a host name; use a name from the member's certificate",
            url.host()
        )),
    }
}
