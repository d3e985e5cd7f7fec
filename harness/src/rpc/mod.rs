//! A plain gRPC client that sends recorded requests and returns responses in recorded form.
//!
//! A [`Session`] is one channel to one member, with no load balancing, retries or hidden timeouts. An error status is
//! recorded unchanged; the checker decides whether it is a definite failure.

mod decode;
mod encode;
mod raw;
pub(crate) mod recorded;
mod session;

pub(crate) use decode::watch_response;
pub(crate) use encode::watch_create;
pub(crate) use raw::Until;
pub(crate) use session::error_outcome;
pub use session::{Credentials, Endpoint, Identities, Session, Tls};
