//! Classifies etcd's errors by whether they prove that a request had no effect.
//!
//! A checker may only drop a failed write if the failure is *definite*. [`RULES`] lists these errors by
//! request kind, gRPC code and exact message, with the lines that raise them in etcd v3.5.16, v3.5.1
//! and v3.4.23. Any other error is [`ErrorClass::Unknown`]: the request may or may not have taken effect.
//!
//! ```
//! use api::errors::{classify, code, ErrorClass, RequestKind};
//!
//! let gone = "etcdserver: requested lease not found";
//! let verdict = classify(RequestKind::Put, code::NOT_FOUND, gone);
//! assert_eq!(verdict.class, ErrorClass::Definite);
//! assert_eq!(verdict.rule.unwrap().id, "lease-not-found");
//!
//! let late = "etcdserver: request timed out";
//! assert_eq!(classify(RequestKind::Put, code::UNAVAILABLE, late).class, ErrorClass::Unknown);
//! ```
//!
//! # Where an error is raised
//!
//! An error raised before the proposal is definite because the request never left the member. An error
//! raised at apply is definite because every member applies the same entry to the same state, and fails
//! the same check before changing anything. Diverged members may decide differently; the unexpected
//! effect is then correctly reported as a violation.
//!
//! # Rejections that are only claims
//!
//! Two families of errors claim that there was no effect, although other members may disagree:
//!
//! - Each member checks a write's permissions at apply, against its own cache (#14571, #13883).
//! - A transaction that reads at a compacted or future revision (#18667) fails only on the member
//!   that waits for its result. The others strip the reads from the entry and apply its writes, as
//!   does that member itself if it replays its WAL after a crash.
//!
//! These are [`ErrorClass::Refused`]. If such a request does take effect, that is a separate violation,
//! which names the rule. Treating #18667 as unknown would let a checker accept the write.
//!
//! The absence of an error proves nothing about permissions. In all three releases, nested transactions
//! are not checked (server/etcdserver/apply_auth.go:110-151 at v3.5.16), and lease grants and
//! compactions need no user.
//!
//! # Left out on purpose
//!
//! - `etcdserver: mvcc: database space exceeded`: the quota check at apply runs the request first
//!   and adds the error afterwards (server/etcdserver/apply.go:974-999 at v3.5.16), so a put, a
//!   transaction or a lease may have taken effect.
//! - `request timed out` in all its forms, `leader changed`, `server stopped`, `request
//!   cancelled`: the proposal may still be committed.
//! - `etcdserver: corrupt cluster`: the request has no effect on the responding member, but a member
//!   with that alarm cannot be trusted.
//! - Promotion of a learner through a follower: the follower retries, and the retry can return
//!   `can only promote a learner member` because the first attempt succeeded
//!   (server/etcdserver/server.go:1737-1752 at v3.5.16). The same goes for `member not found` and
//!   `in sync with leader`. Promotion therefore has its own request kind.
//! - A membership change that follows another too closely: Raft replaces it with an empty entry
//!   (raft/raft.go:1045-1060 at v3.5.16), and the member never responds, because it waits without a
//!   timeout (server/etcdserver/server.go:2012-2032). Set a client timeout on such requests.
//! - Keep-alive errors: a renewal counts only once it is acknowledged.
//! - Watch requests, which are rejected in a response (`canceled`, `cancel_reason`), not by a status.
//! - Any error that the client library generates itself, whatever its code.
//!
//! A read never has an effect. A rule for a read means that the error is final.

pub mod messages;
mod recognise;
mod table;

pub use recognise::*;
pub use table::RULES;

use std::fmt;

/// gRPC status codes, as numbers on the wire.
pub mod code {
    pub const CANCELLED: i32 = 1;
    /// The code of errors that etcd does not map to a gRPC status.
    pub const UNKNOWN: i32 = 2;
    pub const INVALID_ARGUMENT: i32 = 3;
    pub const DEADLINE_EXCEEDED: i32 = 4;
    pub const NOT_FOUND: i32 = 5;
    pub const PERMISSION_DENIED: i32 = 7;
    pub const RESOURCE_EXHAUSTED: i32 = 8;
    pub const FAILED_PRECONDITION: i32 = 9;
    /// The code of etcd's compacted and future revision errors. A client also uses it if a response exceeds its decode
    /// limit.
    pub const OUT_OF_RANGE: i32 = 11;
    pub const UNIMPLEMENTED: i32 = 12;
    /// The member or the connection is down.
    pub const UNAVAILABLE: i32 = 14;
    pub const DATA_LOSS: i32 = 15;
    pub(crate) const UNAUTHENTICATED: i32 = 16;
}

/// Request types, grouped by the errors that they can return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RequestKind {
    Range,
    Put,
    DeleteRange,
    /// KV Txn, read-only ones included.
    Txn,
    Compact,
    LeaseGrant,
    LeaseRevoke,
    LeaseKeepAlive,
    LeaseTimeToLive,
    Watch,
    Authenticate,
    /// All other Auth requests: enable, disable, status, users, roles.
    Auth,
    /// Cluster MemberAdd, MemberRemove, MemberUpdate and MemberList.
    Cluster,
    /// Cluster MemberPromote, which the receiving member may retry.
    MemberPromote,
    /// Maintenance: alarms, status, defragmentation, hashes, snapshot, leader, downgrade.
    Maintenance,
}

impl RequestKind {
    pub const ALL: [Self; 15] = [
        Self::Range,
        Self::Put,
        Self::DeleteRange,
        Self::Txn,
        Self::Compact,
        Self::LeaseGrant,
        Self::LeaseRevoke,
        Self::LeaseKeepAlive,
        Self::LeaseTimeToLive,
        Self::Watch,
        Self::Authenticate,
        Self::Auth,
        Self::Cluster,
        Self::MemberPromote,
        Self::Maintenance,
    ];
}

impl fmt::Display for RequestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ErrorClass {
    /// The request had no effect and never will.
    Definite,
    /// The member claims that the request had no effect. Observing an effect anyway is a violation.
    Refused,
    Unknown,
}

impl fmt::Display for ErrorClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Definite => "definite",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        })
    }
}

/// The stage at which etcd raises an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Stage {
    /// On the receiving member, before the request enters the Raft log.
    BeforeProposal,
    /// On the receiving member, for a request that never enters the Raft log.
    Read,
    /// When the committed entry is applied, before its first change.
    AtApply,
    Either,
}

/// A row of [`RULES`]: one error and its classification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// A short name, unique in the table, for reports.
    pub id: &'static str,
    pub kinds: &'static [RequestKind],
    /// The gRPC codes on the wire, which may differ between releases and from the code that etcd declares.
    pub codes: &'static [i32],
    pub message: &'static str,
    /// [`ErrorClass::Definite`] or [`ErrorClass::Refused`], never unknown.
    pub class: ErrorClass,
    /// The stage at which etcd raises the error. For a kind of request that can be read-only or writing, such as Txn,
    /// this is the stage for the writing form.
    pub stage: Stage,
    /// The lines in etcd's source that raise the error, as `file:line at tag`.
    pub sources: &'static [&'static str],
    pub note: &'static str,
}

impl Rule {
    pub fn matches(&self, kind: RequestKind, code: i32, message: &str) -> bool {
        self.codes.contains(&code) && self.message == message && self.kinds.contains(&kind)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub class: ErrorClass,
    /// The matching rule; `None` if the class is unknown.
    pub rule: Option<&'static Rule>,
}

/// Classifies an error. `code` and `message` must come from the server: an error generated by the
/// client library or the harness is always unknown, and must not be passed here.
pub fn classify(kind: RequestKind, code: i32, message: &str) -> Verdict {
    let rule = RULES.iter().find(|rule| rule.matches(kind, code, message));
    Verdict {
        class: rule.map_or(ErrorClass::Unknown, |rule| rule.class),
        rule,
    }
}

/// Definite errors that are transient: the member has just started or lost its leader, or the cluster version
/// lags behind the members' versions. Matched by message, since the codes differ between releases.
const TRANSIENT: &[&str] = &[
    "etcdserver: too many requests",
    "raft proposal dropped",
    "etcdserver: not capable",
    "etcdserver: rpc not supported for learner",
    "etcdserver: no leader",
    "etcdserver: not leader",
    "etcdserver: unhealthy cluster",
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: cluster version not found during downgrade",
    "etcdserver: invalid downgrade target version",
    "etcdserver: cluster has a downgrade job in progress",
];

/// The prefix of gRPC's error for a request that exceeds the server's size limit.
const TOO_LARGE: &str = "grpc: received message larger than max";

/// Whether a retry is pointless, because every member will return the same error until the store's state
/// changes. As for [`classify`], the error must come from the server.
///
/// Auth rejections are not final, since each member uses its own cache. NOSPACE and CORRUPT errors are final
/// until the alarm is disarmed, although the request may have taken effect.
pub fn is_final(kind: RequestKind, code: i32, message: &str) -> bool {
    let definite = classify(kind, code, message).class == ErrorClass::Definite;
    let alarm = is_no_space(code, message) || is_corrupt(code, message);
    // gRPC rejects the request before reading all of it.
    let large = code == code::RESOURCE_EXHAUSTED && message.starts_with(TOO_LARGE);
    code == code::UNIMPLEMENTED || large || alarm || definite && !TRANSIENT.contains(&message)
}

pub fn rule(id: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_errors_are_in_the_table_and_not_final() {
        for message in TRANSIENT {
            let rows: Vec<_> = RULES.iter().filter(|row| row.message == *message).collect();
            assert!(!rows.is_empty(), "{message}");
            for row in rows {
                assert!(!is_final(row.kinds[0], row.codes[0], message), "{message}");
            }
        }
    }

    #[test]
    fn state_errors_are_final_but_timeouts_and_auth_errors_are_not() {
        let learners = "etcdserver: too many learner members in cluster";
        let late = "etcdserver: request timed out";
        let denied = "etcdserver: permission denied";
        assert!(is_final(RequestKind::Cluster, 9, learners));
        assert!(is_final(
            RequestKind::Maintenance,
            12,
            "unknown method Downgrade"
        ));
        assert!(!is_final(RequestKind::Put, code::UNAVAILABLE, late));
        assert!(!is_final(
            RequestKind::Auth,
            code::PERMISSION_DENIED,
            denied
        ));
    }
}
