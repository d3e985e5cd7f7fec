//! Hooks that observe traffic between clients and members before it is forwarded.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Member,
}

/// Observes every client connection without modifying it.
pub trait Observer: Send + Sync {
    /// Called for every connection that a client opens, even if the member is unreachable.
    fn connected(&self, member: &str) -> Arc<dyn Conversation>;
}

/// Observes one connection, and is dropped when the connection closes.
pub trait Conversation: Send + Sync {
    /// Reports the two addresses of the client's socket. The proxy keeps the connection open, and forwards nothing,
    /// until the returned future completes.
    fn opened(
        &self,
        _client: SocketAddr,
        _proxy: SocketAddr,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {})
    }

    /// Reports that one side has closed or reset the connection. Not called if a fault resets it.
    fn closed(&self, _by: Side) {}

    /// Called with each chunk of bytes that one side sends. The proxy forwards the chunk after the returned future
    /// completes.
    fn observe<'a>(
        &'a self,
        from: Side,
        bytes: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

pub(super) type Observed = (Arc<dyn Conversation>, Side);
