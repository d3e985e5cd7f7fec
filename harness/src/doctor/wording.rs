//! Learns a store's own error messages from the requests that it had to reject.
//!
//! A message is mapped only if it stands for exactly one of etcd's errors, and its gRPC code blames the request, as
//! `NotFound` does. Kubernetes itself needs etcd's exact messages for compacted and future revisions.

use runner::dialect::wording::{Wordings, etcd_codes, is_specific, matches, pattern_of};
use tonic::Code;

/// The store's error for a request that etcd rejects too, with another message or code.
#[derive(Clone, Debug)]
pub(crate) struct Rewording {
    pub(crate) code: Code,
    pub(crate) message: String,
    pub(crate) etcd_message: &'static str,
}

impl Rewording {
    /// Describes how the error differs from etcd's.
    pub(crate) fn describe(&self) -> String {
        let Self {
            code,
            message,
            etcd_message,
        } = self;
        match etcd_codes(etcd_message).first() {
            Some(usual) if message == etcd_message => {
                format!("{code:?}: {message}; etcd: code {:?}", Code::from(*usual))
            }
            _ => format!("{code:?}: {message}; etcd: {etcd_message}"),
        }
    }

    /// Whether the store says that it does not implement such requests, valid or not.
    pub(crate) fn is_unsupported(&self) -> bool {
        let message = self.message.to_lowercase();
        let phrases = [
            "unsupported",
            "not supported",
            "unimplemented",
            "not implemented",
        ];
        self.code == Code::Unimplemented || phrases.iter().any(|phrase| message.contains(phrase))
    }

    /// Whether the error blames the request. Other errors may also stand for an internal failure or a missing feature.
    pub(crate) fn blames_request(&self) -> bool {
        use Code::*;
        self.message.ends_with(self.etcd_message)
            || matches!(
                self.code,
                InvalidArgument
                    | NotFound
                    | AlreadyExists
                    | PermissionDenied
                    | ResourceExhausted
                    | FailedPrecondition
                    | OutOfRange
                    | Unauthenticated
            )
    }
}

/// The messages that stand for exactly one of etcd's errors. Runs treat the others as unknown outcomes.
pub(crate) fn declare(rewordings: &[&Rewording]) -> Wordings {
    let entries = rewordings.iter().filter_map(|error| {
        let pattern = pattern_of(&error.message);
        let is_another_error =
            error.message != error.etcd_message && !etcd_codes(&error.message).is_empty();
        let is_shared = rewordings.iter().any(|other| {
            other.etcd_message != error.etcd_message && matches(&pattern, &other.message)
        });
        // gRPC also returns this error for the response to a request that took effect.
        let is_from_grpc = error.message.contains("message larger than max");
        let is_clear = error.blames_request()
            && is_specific(&pattern)
            && !is_another_error
            && !is_shared
            && !is_from_grpc;
        is_clear.then(|| (pattern, error.etcd_message.to_owned()))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_that_identify_one_error_are_declared() {
        let (lease, key) = (
            "etcdserver: requested lease not found",
            "etcdserver: key not found",
        );
        let errors = [
            (Code::NotFound, "lease 7000000 is gone", lease),
            (Code::InvalidArgument, "bad request", lease),
            (Code::InvalidArgument, "bad request", key),
            (
                Code::ResourceExhausted,
                "trying to send message larger than max",
                key,
            ),
            (Code::Internal, "failed", key),
            (Code::NotFound, "404", key),
            (Code::NotFound, lease, key),
        ]
        .map(|(code, message, etcd_message)| Rewording {
            code,
            message: message.into(),
            etcd_message,
        });
        assert_eq!(
            declare(&errors.each_ref()),
            [("lease * is gone".into(), lease.into())].into()
        );
    }
}
