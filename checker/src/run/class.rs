//! Classifies a request's outcome by what it implies about the request's effect.

use api::errors::{ErrorClass, RequestKind, Rule, classify, is_final, messages};

use crate::history::{ClusterRequest, ErrorOrigin, Outcome, Request};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    Ok,
    /// The request certainly had no effect: the error proves that, or it was never sent.
    Definite,
    /// The member rejected the request and claims that it had no effect.
    Refused,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl Class {
    pub const ALL: [Self; 4] = [Self::Ok, Self::Definite, Self::Refused, Self::Unknown];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Definite => "definite",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Self::Ok => "succeeded",
            Self::Definite => "an error that rules out any effect",
            Self::Refused => "rejected: the member claims that it had no effect",
            Self::Unknown => "no response, or an error that leaves the effect unknown",
        }
    }
}

pub fn class_of(request: &Request, outcome: &Outcome) -> Class {
    match outcome {
        Outcome::Ok { .. } => Class::Ok,
        Outcome::Error {
            origin: ErrorOrigin::NotSent,
            ..
        } => Class::Definite,
        Outcome::Error {
            origin: ErrorOrigin::Client | ErrorOrigin::Deadline,
            ..
        } => Class::Unknown,
        Outcome::Error { code, message, .. } if matches!(request, Request::Lock(_)) => {
            class_of_lock_error(*code, message)
        }
        Outcome::Error {
            code,
            message,
            origin: ErrorOrigin::Server,
        } => match classify(kind_of(request), *code, message).class {
            ErrorClass::Definite => Class::Definite,
            ErrorClass::Refused => Class::Refused,
            ErrorClass::Unknown => Class::Unknown,
        },
    }
}

/// A Lock or Election call consists of several requests, and most errors can come after its write.
fn class_of_lock_error(code: i32, message: &str) -> Class {
    const UNIMPLEMENTED: i32 = 12;
    if code == UNIMPLEMENTED
        || messages::is_lease_not_found(message)
        || messages::is_election_without_leader(message)
        || messages::is_not_election_leader(message)
    {
        Class::Definite
    } else {
        Class::Unknown
    }
}

/// Whether a retry of the request would get the same response.
pub fn is_last_word(request: &Request, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => true,
        Outcome::Error {
            code,
            message,
            origin,
        } => *origin == ErrorOrigin::Server && is_final(kind_of(request), *code, message),
    }
}

/// The rule in `api::errors` that matches the outcome's error, if any.
pub(crate) fn rule_of(request: &Request, outcome: &Outcome) -> Option<&'static Rule> {
    match outcome {
        Outcome::Error {
            code,
            message,
            origin: ErrorOrigin::Server,
        } => classify(kind_of(request), *code, message).rule,
        _ => None,
    }
}

pub(crate) fn kind_of(request: &Request) -> RequestKind {
    match request {
        Request::Range(_) => RequestKind::Range,
        Request::Put(_) => RequestKind::Put,
        Request::Delete(_) => RequestKind::DeleteRange,
        Request::Txn(_) | Request::Lock(_) => RequestKind::Txn,
        Request::Compact { .. } => RequestKind::Compact,
        Request::LeaseGrant { .. } => RequestKind::LeaseGrant,
        Request::LeaseRevoke { .. } => RequestKind::LeaseRevoke,
        Request::LeaseKeepAlive { .. } => RequestKind::LeaseKeepAlive,
        Request::LeaseTimeToLive { .. } | Request::LeaseList => RequestKind::LeaseTimeToLive,
        Request::Watch(_) => RequestKind::Watch,
        Request::Authenticate { .. } => RequestKind::Authenticate,
        Request::Auth(_) | Request::Accounts(_) => RequestKind::Auth,
        Request::Cluster(ClusterRequest::Promote { .. }) => RequestKind::MemberPromote,
        Request::Cluster(_) => RequestKind::Cluster,
        Request::Maintenance(_) => RequestKind::Maintenance,
    }
}

/// Formats an error for a finding: `"etcdserver: permission denied" (code 7)`.
pub fn error_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Ok { .. } => "no error".to_owned(),
        Outcome::Error {
            origin: ErrorOrigin::Deadline,
            ..
        } => "no response in time".to_owned(),
        Outcome::Error {
            origin: ErrorOrigin::NotSent,
            message,
            ..
        } => {
            format!("not sent: {message:?}")
        }
        Outcome::Error { code, message, .. } => format!("{message:?} (code {code})"),
    }
}
