//! Hooks that observe traffic between clients and members before it is forwarded.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// Who sent something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Member,
}

/// Observes every connection of a client. It changes none of them.
pub trait Observer: Send + Sync {
    fn connected(&self, member: &str) -> Arc<dyn Conversation>;
}

/// One connection. It is dropped when the connection is over.
pub trait Conversation: Send + Sync {
    /// The bytes go on when this is done.
    fn observe<'a>(
        &'a self,
        from: Side,
        bytes: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
}

/// One direction of a conversation.
pub(super) type Observed = (Arc<dyn Conversation>, Side);
