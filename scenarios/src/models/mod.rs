//! Models of the protocols behind two scenarios, small enough to check exhaustively.
//!
//! A scenario tests a real etcd and finds a bug in some runs. Its model contains only the protocol that has the bug.
//! [`Protocol::check`] uses stateright to visit every state within the [bounds](Protocol::bounds), breadth first. It
//! finds a shortest counterexample for a buggy design, and shows that a fixed design has none within those bounds.
//!
//! ```
//! use scenarios::models::Protocol;
//!
//! let protocol = Protocol::DefragCrash;
//! let fixed = protocol.check(None);
//! assert!(fixed.counterexamples.is_empty());
//!
//! let broken = protocol.check(Some(&protocol.bugs()[0]));
//! assert_eq!(broken.counterexamples[0].steps.len(), 8);
//! ```
//!
//! Each model's module lists what it omits. A passing model is evidence, not a verdict: a correct design can be
//! implemented wrongly, and the bounds can be too small to expose a bug.

mod auth_member_add;
mod defrag_crash;
mod trace;

use std::net::{SocketAddr, TcpListener};

pub use trace::{Checked, Counterexample, Step};

/// A bug that a model can have.
#[derive(Debug, PartialEq, Eq)]
pub struct Bug {
    pub issue: u32,
    /// A short description of the bug.
    pub what: &'static str,
    pub releases: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// etcd's apply loop, batched commits, consistent index, defragmentation and WAL replay after a crash. Corresponds
    /// to the scenarios `defrag-crash` and `random-kills`.
    DefragCrash,
    /// etcd's permission cache and its recovery from snapshots. Corresponds to the scenarios `auth-member-add` and
    /// `auth-stale-permissions`.
    AuthMemberAdd,
}

impl Protocol {
    pub const ALL: [Self; 2] = [Self::DefragCrash, Self::AuthMemberAdd];

    /// The model's name on the command line, which is also the name of its scenario.
    pub const fn name(self) -> &'static str {
        match self {
            Self::DefragCrash => "defrag-crash",
            Self::AuthMemberAdd => "auth-member-add",
        }
    }

    /// A one-line description of the protocol.
    pub const fn title(self) -> &'static str {
        match self {
            Self::DefragCrash => defrag_crash::TITLE,
            Self::AuthMemberAdd => auth_member_add::TITLE,
        }
    }

    /// The limits of the search, as names and maximum counts.
    pub const fn bounds(self) -> &'static [(&'static str, u8)] {
        match self {
            Self::DefragCrash => &defrag_crash::BOUNDS,
            Self::AuthMemberAdd => &auth_member_add::BOUNDS,
        }
    }

    /// The bugs that can be enabled in the model. The first is the one that the scenario of the same name reproduces.
    pub const fn bugs(self) -> &'static [Bug] {
        match self {
            Self::DefragCrash => &defrag_crash::BUGS,
            Self::AuthMemberAdd => &auth_member_add::BUGS,
        }
    }

    /// Checks the fixed design, or the design with `bug`. The search ends when it has visited every state within the
    /// bounds, or found a shortest counterexample for every property.
    pub fn check(self, bug: Option<&'static Bug>) -> Checked {
        match self {
            Self::DefragCrash => trace::check(defrag_crash::Model::new(bug)),
            Self::AuthMemberAdd => trace::check(auth_member_add::Model::new(bug)),
        }
    }

    /// Serves stateright's Explorer for the fixed or a buggy design, until the process exits. `ready` is called first
    /// with the address that was actually bound. Fails if the address is not on loopback (Explorer has no
    /// authentication) or cannot be bound.
    pub fn explore(
        self,
        bug: Option<&'static Bug>,
        address: SocketAddr,
        ready: impl FnOnce(SocketAddr),
    ) -> std::io::Result<()> {
        if !address.ip().is_loopback() {
            return Err(std::io::Error::new(
                std::io::ErrorKind::InvalidInput,
                format!(
                    "{address} is not on loopback, and the Explorer has no authentication; pass 127.0.0.1:PORT"
                ),
            ));
        }
        // stateright panics if it cannot bind, so test the address first.
        let address = TcpListener::bind(address)?.local_addr()?;
        ready(address);
        match self {
            Self::DefragCrash => trace::explore(defrag_crash::Model::new(bug), address),
            Self::AuthMemberAdd => trace::explore(auth_member_add::Model::new(bug), address),
        }
        Ok(())
    }
}
