//! Classifies findings, so that they can be grouped and matched with known bugs.

use std::ops::RangeBounds as _;

use super::super::facts::ObservedKv;
use super::super::operation::each_executed;
use super::Explainer;
use crate::history::{
    Bytes, DeleteRequest, KeyValue, PutRequest, RangeRequest, Request, Response, SortOrder,
    SortTarget, TxnOp, TxnOpResponse,
};
use crate::linearizable::operation::Op;
use crate::model::{Difference, DifferenceKind, bounds};
use crate::verdict::FAILURE_BRANCH;
use crate::verdict::{FindingKind, Kind};

impl Explainer<'_, '_> {
    /// The special kind of finding for a stale response to this operation, if there is one. Stale lists and stale
    /// failed transactions have their own kinds, because they harm clients differently from other stale responses.
    pub(in super::super) fn stale_kind(&self, op: Op) -> Option<FindingKind> {
        let operation = self.op(op);
        match (operation.request, operation.response()?) {
            (Request::Range(range), _) if !range.range_end.is_empty() => {
                let unpaged = RangeRequest {
                    limit: 0,
                    revision: 0,
                    keys_only: false,
                    ..range.clone()
                };
                unpaged.is_plain().then_some(FindingKind::StaleList)
            }
            (Request::Txn(txn), Response::Txn(response)) => {
                let writes = |branch| TxnOp::all_of(branch).any(TxnOp::writes);
                let is_conflict =
                    !response.succeeded && writes(&txn.success) && !writes(&txn.failure);
                is_conflict.then_some(FindingKind::StaleTxn)
            }
            _ => None,
        }
    }

    /// The kind of finding for an outdated key-value, if a put or delete returned it as the previous one.
    pub(in super::super) fn stale_previous(&self, shown: ObservedKv) -> Option<Kind> {
        let kind = self.kind(
            FindingKind::Previous,
            shown.op,
            Some(&shown.kv.key),
            Some(shown.kv),
            "",
        );
        matches!(kind.request.as_str(), "put" | "delete").then_some(kind)
    }

    /// Whether a response differs from the model's because it does not reflect a put or delete at or before `revision`.
    pub(in super::super) fn lacks_write(
        &self,
        op: Op,
        revision: i64,
        difference: &Difference,
    ) -> bool {
        let sides = (
            difference.expected.key_value(),
            difference.answered.key_value(),
        );
        match (difference.kind, sides) {
            (DifferenceKind::Presence, (_, returned)) => {
                returned.is_none_or(|kv| kv.mod_revision < revision)
            }
            (DifferenceKind::Content, (Some(expected), Some(returned))) => {
                returned.mod_revision < expected.mod_revision
            }
            // A full page has another key in place of the missing one.
            (DifferenceKind::Order, (Some(expected), _)) => matches!(self.op(op).response(),
                Some(Response::Range(page)) if page.kvs.is_sorted_by(|a, b| a.key < b.key)
                    && page.kvs.iter().all(|kv| kv.key != expected.key)),
            _ => false,
        }
    }

    /// Classifies a violation in an operation's response. `key` and `field` say which part is wrong, if known.
    pub(in super::super) fn kind(
        &self,
        kind: FindingKind,
        op: Op,
        key: Option<&Bytes>,
        wrong: Option<&KeyValue>,
        field: &str,
    ) -> Kind {
        self.kind_in(kind, op, key, (None, wrong), field)
    }

    /// For a transaction, uses the inner request whose response is `part`, or else contains the `wrong` key-value, or
    /// else whose range contains the key.
    pub(super) fn kind_in(
        &self,
        kind: FindingKind,
        op: Op,
        key: Option<&Bytes>,
        (part, wrong): (Option<&TxnOpResponse>, Option<&KeyValue>),
        field: &str,
    ) -> Kind {
        let operation = self.op(op);
        let (request, options) = match (operation.request, operation.response()) {
            (Request::Range(range), _) => ("range", of_range(range)),
            (Request::Put(put), _) => ("put", of_put(put)),
            (Request::Delete(delete), _) => ("delete", of_delete(delete)),
            (Request::Txn(_), Some(Response::Txn(answer))) if kind == FindingKind::Branch => {
                ("txn", set([(FAILURE_BRANCH, !answer.succeeded)]))
            }
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                let mut inner = ("txn", Vec::new());
                let mut best = None;
                each_executed(txn, answer, &mut |op, answer| {
                    let (span, found, is_shown) = match op {
                        TxnOp::Range(range) => (
                            (&range.key, &range.range_end),
                            ("range", of_range(range)),
                            true,
                        ),
                        TxnOp::Put(put) => ((&put.key, &NO_END), ("put", of_put(put)), put.prev_kv),
                        TxnOp::Delete(delete) => (
                            (&delete.key, &delete.range_end),
                            ("delete", of_delete(delete)),
                            delete.prev_kv,
                        ),
                        TxnOp::Txn(_) => return,
                    };
                    let covers = |key| bounds(span.0, span.1).is_some_and(|b| b.contains(key));
                    let has_wrong = wrong.is_some_and(|wrong| key_values(answer).contains(wrong));
                    let is_part = part.is_some_and(|part| std::ptr::eq(part, answer));
                    let fit = Some((is_part, has_wrong, is_shown));
                    if fit > best && key.is_some_and(covers) {
                        (inner, best) = (found, fit);
                    }
                });
                inner
            }
            (other, _) => (other.kind(), Vec::new()),
        };
        // A bug that omits leases from keys-only ranges must not explain an invented lease.
        let is_invented = field == "lease"
            && options.contains(&"keys_only")
            && wrong.is_some_and(|kv| kv.lease != 0);
        let field = if is_invented { "lease_id" } else { field };
        Kind {
            request: request.to_owned(),
            options: options.into_iter().map(str::to_owned).collect(),
            field: field.to_owned(),
            ..Kind::new(kind)
        }
    }
}

fn key_values(answer: &TxnOpResponse) -> &[KeyValue] {
    match answer {
        TxnOpResponse::Range(range) => &range.kvs,
        TxnOpResponse::Put(put) => put.prev_kv.as_slice(),
        TxnOpResponse::Delete(delete) => &delete.prev_kvs,
        TxnOpResponse::Txn(_) => &[],
    }
}

static NO_END: Bytes = Bytes::EMPTY;

fn set<const N: usize>(options: [(&'static str, bool); N]) -> Vec<&'static str> {
    let set = options.into_iter().filter(|(_, set)| *set);
    set.map(|(name, _)| name).collect()
}

/// The options of a read, as signatures name them.
pub fn of_range(range: &RangeRequest) -> Vec<&'static str> {
    let is_sorted = range.sort_target != SortTarget::Key;
    set([
        ("serializable", range.serializable),
        ("keys_only", range.keys_only),
        ("sort_target", is_sorted),
        ("count_only", range.count_only),
        ("stream", range.stream),
        ("limit", range.limit > 0),
        ("revision", range.revision > 0),
        ("sort_order", range.sort_order != Default::default()),
        (
            "default_sort_order",
            is_sorted && range.limit > 0 && range.sort_order == SortOrder::None,
        ),
        ("min_mod_revision", range.min_mod_revision != 0),
        ("max_mod_revision", range.max_mod_revision != 0),
        ("min_create_revision", range.min_create_revision != 0),
        ("max_create_revision", range.max_create_revision != 0),
    ])
}

fn of_put(put: &PutRequest) -> Vec<&'static str> {
    set([
        ("prev_kv", put.prev_kv),
        ("ignore_value", put.ignore_value),
        ("ignore_lease", put.ignore_lease),
    ])
}

fn of_delete(delete: &DeleteRequest) -> Vec<&'static str> {
    set([("prev_kv", delete.prev_kv)])
}
