//! Finds errors that a request cannot get in any state.

use api::errors::messages::is_from_etcd;
use api::errors::{RULES, RequestKind, Rule, code, is_final, is_recognised};

use super::CAUSE;
use super::validation::{Defect, Limits};
use crate::checks::findings;
use crate::history::{MaintenanceRequest, PutRequest, Request, TxnOp};
use crate::run::{Op, kind_of};

/// Precedes the error of a read that fails after its transaction was validated. See `executeTxn` in `etcdserver/txn`.
const FAILED_READ_IN_TXN: &str = "applyTxn: failed Range: ";

/// What an error says about the request or the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    Invalid(Defect),
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseNotFound,
    /// Another check compares the error with the state.
    Other,
}

/// A request that a member rejected with an error that is neither transient nor about credentials.
pub(super) struct Rejection<'a> {
    pub(super) op: &'a Op<'a>,
    /// The first rule with the error's message, for any kind of request.
    pub(super) rule: &'static Rule,
    pub(super) claim: Claim,
}

impl<'a> Rejection<'a> {
    pub(super) fn of(op: &'a Op<'a>) -> Option<Self> {
        let (_, message) = op.server_error()?;
        let rule = match message.strip_prefix(FAILED_READ_IN_TXN) {
            Some(cause) => RULES
                .iter()
                .find(|rule| rule.message.strip_prefix("etcdserver: ") == Some(cause))?,
            None => RULES.iter().find(|rule| rule.message == message)?,
        };
        let claim = match rule.id {
            "empty-key" => Claim::Invalid(Defect::EmptyKey),
            "value-provided" => Claim::Invalid(Defect::ValueProvided),
            "lease-provided" => Claim::Invalid(Defect::LeaseProvided),
            "too-many-ops" => Claim::Invalid(Defect::TooManyOps),
            "duplicate-key" => Claim::Invalid(Defect::DuplicateKey),
            "invalid-sort-option" => Claim::Invalid(Defect::SortOption),
            "request-too-large" => Claim::Invalid(Defect::TooLarge),
            "range-compacted" => Claim::Compacted,
            "range-future-revision" => Claim::FutureRevision,
            "put-key-not-found" => Claim::KeyNotFound,
            "lease-not-found" => Claim::LeaseNotFound,
            _ => Claim::Other,
        };
        is_final(rule.kinds[0], rule.codes[0], rule.message).then_some(Self { op, rule, claim })
    }

    /// The rule that the error violates if the request cannot have caused it.
    pub(super) fn cause_rule(&self, limits: &Limits) -> findings::Rule {
        match self.claim {
            _ if !self.is_listed() => {
                CAUSE.observed_as("Each call returns only the errors that are listed for it.")
            }
            Claim::Invalid(defect) => limits.qualify(CAUSE, defect),
            _ => CAUSE,
        }
    }

    /// Whether the error table, which cites each source, lists the error for this kind of request.
    fn is_listed(&self) -> bool {
        let kind = match kind_of(self.op.request) {
            RequestKind::MemberPromote => RequestKind::Cluster,
            kind => kind,
        };
        RULES
            .iter()
            .any(|rule| rule.kinds.contains(&kind) && rule.message == self.rule.message)
    }
}

/// The message with which etcd rejected a request, if gauntlet does not know it.
pub(super) fn unknown_rejection<'a>(op: &Op<'a>) -> Option<&'a str> {
    let (code, message) = op.server_error()?;
    let is_rejection = matches!(
        code,
        code::INVALID_ARGUMENT
            | code::NOT_FOUND
            | code::PERMISSION_DENIED
            | code::FAILED_PRECONDITION
            | code::OUT_OF_RANGE
    );
    let is_unknown = || {
        !is_recognised(code, message) && !RULES.iter().any(|rule| message.starts_with(rule.message))
    };
    (is_rejection && is_from_etcd(message) && is_unknown()).then_some(message)
}

/// Why the request itself rules out its error. See `rangeKeys` in `storage/mvcc/kvstore_txn.go`, and `checkRange` and
/// `checkPut` in `etcdserver/txn`, which were in `etcdserver/apply.go` before 3.6.
pub(super) fn objection(rejection: &Rejection<'_>, limits: &Limits) -> Option<&'static str> {
    if !rejection.is_listed() {
        return Some("that error does not apply to this call");
    }
    let request = rejection.op.request;
    let (is_possible, objection) = match rejection.claim {
        Claim::Invalid(defect) => (
            defect.may_apply(rejection.op, limits),
            "the request is valid in that respect",
        ),
        Claim::Compacted => (may_read_compacted(request), "it asks for no past revision"),
        Claim::FutureRevision => (highest_revision(request) > 0, "it names no revision"),
        Claim::KeyNotFound => (request.puts().any(needs_key), "it needs no existing key"),
        Claim::LeaseNotFound => (
            matches!(request, Request::LeaseRevoke { .. })
                || request.puts().any(|put| put.lease != 0),
            "it names no lease",
        ),
        Claim::Other => return None,
    };
    (!is_possible).then_some(objection)
}

pub(super) fn needs_key(put: &PutRequest) -> bool {
    put.ignore_value || put.ignore_lease
}

fn may_read_compacted(request: &Request) -> bool {
    match request {
        // A stream reads all its parts at the revision of the first.
        Request::Range(range) => range.revision > 0 || range.stream,
        // In a transaction, a negative revision counts as compacted.
        Request::Txn(txn) => txn
            .ops()
            .any(|op| matches!(op, TxnOp::Range(range) if range.revision != 0)),
        Request::Compact { .. } | Request::Maintenance(MaintenanceRequest::HashKv { .. }) => true,
        _ => false,
    }
}

/// The highest revision that a request names; 0 or less if it names none.
pub(super) fn highest_revision(request: &Request) -> i64 {
    match request {
        Request::Range(range) => range.revision,
        Request::Txn(txn) => txn.ops().fold(0, |highest, op| match op {
            TxnOp::Range(range) => highest.max(range.revision),
            _ => highest,
        }),
        Request::Compact { revision, .. }
        | Request::Maintenance(MaintenanceRequest::HashKv { revision }) => *revision,
        _ => 0,
    }
}
