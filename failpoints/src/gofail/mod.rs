//! Controls gofail failpoints in binaries that were built with them.
//!
//! etcd's own robustness test builds every release with gofail (<https://github.com/etcd-io/gofail>), which turns
//! special comments in the source into failpoints that can sleep, panic or return. Such a process serves its
//! failpoints over HTTP ([`Gofail`]) at the address set with [`endpoint`].
//!
//! Release binaries have no gofail failpoints: see [`symbol`](crate::symbol).

mod client;
mod terms;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;

pub use client::{Gofail, Listed};
pub use terms::{Action, Modifier, Term, TermError, Terms, Value};

#[derive(Debug, thiserror::Error)]
pub enum GofailError {
    #[error("`{name}` is not a valid gofail failpoint name: {what}")]
    BadName { name: String, what: &'static str },
    /// The connection failed, timed out or did not return HTTP.
    #[error(
        "no gofail endpoint responds at {address}: {reason}; the binary must be built with gofail, started with GOFAIL_HTTP={address}, and running"
    )]
    Unreachable {
        address: SocketAddr,
        reason: io::Error,
    },
    #[error("the process at {address} has no gofail point `{name}`; nearest: {}", .nearest.join(", "))]
    NoSuchPoint {
        address: SocketAddr,
        name: String,
        /// The most similar failpoint names, best first; empty if the process has no failpoints.
        nearest: Vec<String>,
    },
    #[error("the gofail endpoint at {address} returned {status}: {answer_text}")]
    Refused {
        address: SocketAddr,
        status: u16,
        answer_text: String,
    },
}

fn check_name(name: &str) -> Result<(), GofailError> {
    let what = if name.len() > 1024 {
        "it is too long"
    } else if name.contains(|c: char| !c.is_ascii_graphic() || c == '=' || c == ';') {
        "it may not contain spaces, = or ;"
    } else if name.eq_ignore_ascii_case("failpoints") {
        "gofail reserves it for the list of all failpoints"
    } else {
        return Ok(());
    };
    Err(GofailError::BadName {
        name: name.chars().take(80).collect(),
        what,
    })
}

/// The environment variable that makes a process serve its failpoints at `address`, for
/// [`SpawnSpec::envs`](crate::process::SpawnSpec::envs).
pub fn endpoint(address: SocketAddr) -> (OsString, OsString) {
    ("GOFAIL_HTTP".into(), address.to_string().into())
}
