//! Classifies the result of a request.

use api::errors::{ErrorClass, RequestKind, classify, messages};
use checker::history::{ErrorOrigin, Outcome};
use client::calls::Call;
use client::rpc::{error_outcome, recorded};
use tonic::{Code, Status};

use crate::judging::twin::TwinResponse;
use crate::sequence::Line;

/// The messages of a response, or the error.
pub(super) type RawResponse = Result<Vec<Vec<u8>>, Status>;

/// Whether the connection failed before a response arrived.
pub(super) fn is_broken<T>(response: &Result<T, Status>) -> bool {
    let Err(status) = response else { return false };
    let Outcome::Error { origin, .. } = error_outcome(status) else {
        return false;
    };
    let broken = origin != ErrorOrigin::Server || status.code() == Code::Unavailable;
    broken && !messages::is_from_etcd(status.message())
}

/// Whether the store accepted or rejected a request.
pub(super) fn is_served(response: &RawResponse) -> bool {
    let is_unserved = |status: &Status| match status.code() {
        Code::DeadlineExceeded => true,
        // etcd also uses this code to reject some options.
        Code::Unimplemented => status.message().starts_with("unknown "),
        _ => false,
    };
    !is_broken(response) && !response.as_ref().is_err_and(is_unserved)
}

/// Whether a membership change may take effect despite this error.
pub(super) fn is_unknown(status: &Status) -> bool {
    let verdict = classify(RequestKind::Cluster, status.code() as i32, status.message());
    verdict.class == ErrorClass::Unknown
}

/// Converts a response for comparison with a second run of the sequence. Returns `None` if it could depend on timing.
pub(super) fn definite(line: &Line, response: RawResponse) -> Option<TwinResponse> {
    let status = match response {
        Ok(messages) => {
            return Some(TwinResponse::Accepted(
                line.call()?.decode(messages.first()?),
            ));
        }
        Err(status) => status,
    };
    let by_server = matches!(
        error_outcome(&status),
        Outcome::Error {
            origin: ErrorOrigin::Server,
            ..
        }
    );
    let by_chance = [
        Code::DeadlineExceeded,
        Code::Unavailable,
        Code::Cancelled,
        Code::Unauthenticated,
        Code::Unimplemented,
    ];
    (by_server && !by_chance.contains(&status.code()))
        .then(|| TwinResponse::Rejected(status.message().into()))
}

pub(super) struct Reply {
    pub(super) response: RawResponse,
    /// The client's timeout expired, as opposed to a deadline in the store.
    pub(super) timed_out: bool,
    /// False if the HTTP server in front of the gateway rejected the request.
    pub(super) was_forwarded: bool,
}

impl Reply {
    pub(super) fn of(response: RawResponse) -> Self {
        Self {
            response,
            timed_out: false,
            was_forwarded: true,
        }
    }

    pub(super) fn timeout() -> Self {
        Self {
            timed_out: true,
            ..Self::of(Err(Status::deadline_exceeded(
                "gauntlet: no answer in time",
            )))
        }
    }

    /// Whether a write may or may not have taken effect.
    pub(super) fn is_indefinite(&self) -> bool {
        self.timed_out || is_broken(&self.response)
    }

    pub(super) fn outcome(&self, call: Call) -> Outcome {
        match &self.response {
            Ok(messages) => match recorded::response(call, messages) {
                Some(response) => Outcome::Ok { response },
                None => Outcome::Error {
                    code: Code::Unknown as i32,
                    message: "gauntlet: no answer".into(),
                    origin: ErrorOrigin::Client,
                },
            },
            Err(status) => match error_outcome(status) {
                Outcome::Error { code, message, .. } if self.timed_out => Outcome::Error {
                    code,
                    message,
                    origin: ErrorOrigin::Deadline,
                },
                Outcome::Error { code, message, .. } if !self.was_forwarded => Outcome::Error {
                    code,
                    message,
                    origin: ErrorOrigin::NotSent,
                },
                outcome => outcome,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clients_own_timeout_is_recorded_as_its_deadline() {
        for timed_out in [true, false] {
            let response = Err(Status::deadline_exceeded("etcdserver: too slow"));
            let reply = Reply {
                timed_out,
                ..Reply::of(response)
            };
            let is_deadline = matches!(
                reply.outcome(Call::Put),
                Outcome::Error {
                    origin: ErrorOrigin::Deadline,
                    ..
                }
            );
            assert_eq!((is_deadline, reply.is_indefinite()), (timed_out, timed_out));
        }
    }
}
