//! Hooks that observe traffic between clients and members before it is forwarded.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Member,
}

/// Observes every client connection without modifying it.
pub trait Observer: Send + Sync {
    fn connected(&self, member: &str) -> Arc<dyn Conversation>;
}

/// Observes one connection, and is dropped when the connection closes.
pub trait Conversation: Send + Sync {
    /// The proxy forwards the bytes after the returned future completes.
    fn observe<'a>(
        &'a self,
        from: Side,
        bytes: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

pub(super) type Observed = (Arc<dyn Conversation>, Side);
