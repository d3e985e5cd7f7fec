//! A plain gRPC client that sends recorded requests and returns responses in recorded form.
//!
//! A [`Session`] is one channel to one member, with no load balancing, retries or hidden timeouts. An error status is
//! recorded unchanged; the checker decides whether it is a definite failure.

mod accounts;
mod cluster;
mod decode;
mod encode;
mod locks;
mod maintenance;
mod raw;
pub mod recorded;
mod session;

pub use self::decode::watch_response;
pub use self::encode::watch_create;
pub use self::raw::Until;
pub use self::session::{Credentials, Endpoint, Identities, RenewalStream, Session, Tls};
pub use self::session::{error_outcome, password_name_of};
