//! Lets the owner of an address reject each new connection to it, before anything is sent.
//!
//! Guards are found by address, so that they apply to every [`Session`](crate::rpc::Session) and
//! [`HttpClient`](super::HttpClient), whoever created it.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::codegen::Service;
use tonic::transport::Uri;

static GUARDS: Mutex<BTreeMap<String, Weak<dyn AddressGuard>>> = Mutex::new(BTreeMap::new());

pub trait AddressGuard: Send + Sync {
    /// Whether a connection that has just been opened may be used.
    fn admits(self: Arc<Self>) -> BoxFuture<'static, bool>;
}

/// Guards `HOST:PORT` until the guard is dropped.
pub fn register(address: &str, guard: Weak<dyn AddressGuard>) {
    let mut guards = GUARDS.lock().unwrap_or_else(PoisonError::into_inner);
    guards.retain(|_, guard| guard.strong_count() > 0);
    guards.insert(address.to_owned(), guard);
}

fn find(address: &str) -> Option<Arc<dyn AddressGuard>> {
    let guards = GUARDS.lock().unwrap_or_else(PoisonError::into_inner);
    guards.get(address)?.upgrade()
}

/// Call this between connecting to `address` and sending. Fails as a refused connection does, since nothing was sent.
pub async fn admit(address: &str) -> io::Result<()> {
    if let Some(guard) = find(address)
        && !guard.admits().await
    {
        let why = "gauntlet: the member does not listen on its address";
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, why));
    }
    Ok(())
}

/// tonic keeps only the source of a connector's error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejected(#[source] io::Error);

/// Opens the TCP connections of a gRPC channel.
#[derive(Clone)]
pub(crate) struct GuardedConnector {
    address: String,
    connector: HttpConnector,
}

impl GuardedConnector {
    pub(crate) fn new(address: &str, connect_timeout: Duration) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(connect_timeout));
        Self {
            address: address.to_owned(),
            connector,
        }
    }
}

impl Service<Uri> for GuardedConnector {
    type Response = TokioIo<TcpStream>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.connector.call(uri);
        let address = self.address.clone();
        Box::pin(async move {
            let stream = connecting.await?;
            admit(&address).await.map_err(Rejected)?;
            Ok(stream)
        })
    }
}
