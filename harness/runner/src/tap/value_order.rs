//! Rewrites requests that depend on the order of values, which their hashes do not preserve.
//!
//! * A range sorted by value is recorded as sorted by key. Its response is sorted likewise only if the real values were
//!   in order, so the checker still reports a wrong order. With a limit, only its count is recorded.
//! * A transaction that compares values with `<` or `>` is recorded twice: with comparisons that always hold, and with
//!   ones that never do. The response selects one variant, and the other is recorded as not sent. Without a response,
//!   either may have taken effect.

use checker::history::{
    Compare, CompareResult, CompareTarget, RangeRequest, RangeResponse, Request, Response,
    SortOrder, SortTarget, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};

/// The maximum number of transactions in one request that compare values with `<` or `>`. Each doubles the number of
/// variants that are recorded.
const BRANCHINGS_MAX: usize = 3;

fn orders_values(compare: &Compare) -> bool {
    matches!(compare.target, CompareTarget::Value(_))
        && matches!(compare.result, CompareResult::Less | CompareResult::Greater)
}

fn has_ordering_compare(txn: &TxnRequest) -> bool {
    txn.compare.iter().any(orders_values)
}

fn sorts_by_value(range: &RangeRequest) -> bool {
    range.sort_target == SortTarget::Value
}

/// The transactions of a request that compare the order of values, in a fixed order.
fn branchings(request: &Request) -> Vec<&TxnRequest> {
    let Request::Txn(txn) = request else {
        return Vec::new();
    };
    let nested = txn.ops().filter_map(|op| match op {
        TxnOp::Txn(inner) => Some(inner),
        _ => None,
    });
    std::iter::once(txn)
        .chain(nested)
        .filter(|txn| has_ordering_compare(txn))
        .collect()
}

fn has_range(request: &Request, is_wanted: impl Fn(&RangeRequest) -> bool) -> bool {
    match request {
        Request::Range(range) => is_wanted(range),
        Request::Txn(txn) => txn
            .ops()
            .any(|op| matches!(op, TxnOp::Range(range) if is_wanted(range))),
        _ => false,
    }
}

/// Whether the request depends on the order of values, and so must be rewritten before its values are hashed.
pub(super) fn affects(request: &Request) -> bool {
    has_range(request, sorts_by_value) || !branchings(request).is_empty()
}

/// Whether rewriting the request loses information that the checker could have verified.
pub(super) fn weakens(request: &Request) -> bool {
    has_range(request, |range| sorts_by_value(range) && range.limit > 0)
        || !branchings(request).is_empty()
}

/// The variants of a request to record, one for each combination of outcomes of its `<` and `>` value comparisons. Bit
/// `n` of a variant's index is set if the comparisons of the `n`th such transaction hold in it. Returns `None` if there
/// would be too many.
pub(super) fn variants(request: &Request) -> Option<Vec<Request>> {
    let count = branchings(request).len();
    let variant = |mut bits: usize| {
        let mut variant = request.clone();
        match &mut variant {
            Request::Range(range) => rewrite_range(range),
            Request::Txn(txn) => rewrite_txn(txn, &mut bits),
            _ => {}
        }
        variant
    };
    (count <= BRANCHINGS_MAX).then(|| (0..1 << count).map(variant).collect())
}

fn rewrite_range(range: &mut RangeRequest) {
    if sorts_by_value(range) {
        range.count_only |= range.limit > 0;
        (range.sort_target, range.sort_order, range.limit) = (SortTarget::Key, SortOrder::None, 0);
    }
}

/// Rewrites a transaction into one variant, in which each `<` or `>` value comparison has a fixed outcome. Visits
/// transactions in the order of [`branchings`], and consumes one bit of the variant's index for each.
fn rewrite_txn(txn: &mut TxnRequest, bits: &mut usize) {
    if has_ordering_compare(txn) {
        let result = if *bits & 1 == 1 {
            CompareResult::Greater
        } else {
            CompareResult::Less
        };
        *bits >>= 1;
        for compare in txn
            .compare
            .iter_mut()
            .filter(|compare| orders_values(compare))
        {
            // Every version is greater than -1, even that of a missing key.
            (compare.result, compare.target) = (result, CompareTarget::Version(-1));
        }
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Range(range) => rewrite_range(range),
            TxnOp::Txn(inner) => rewrite_txn(inner, bits),
            TxnOp::Put(_) | TxnOp::Delete(_) => {}
        }
    }
}

/// Of the recorded variants of a transaction, the index of the one that takes the same branches as the response.
pub(super) fn variant_of(request: &Request, response: &Response) -> usize {
    fn bits(txn: &TxnRequest, response: &TxnResponse, branchings: &[&TxnRequest]) -> usize {
        let position = branchings
            .iter()
            .position(|other| std::ptr::eq(*other, txn));
        let own = position.map_or(0, |position| usize::from(response.succeeded) << position);
        txn.taken(response)
            .iter()
            .zip(&response.responses)
            .fold(own, |all, pair| match pair {
                (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => {
                    all | bits(inner, response, branchings)
                }
                _ => all,
            })
    }
    match (request, response) {
        (Request::Txn(txn), Response::Txn(response)) => bits(txn, response, &branchings(request)),
        _ => 0,
    }
}

/// Turns the response to a request into the response to its rewritten form. The values must not be hashed yet.
pub(super) fn adapt_response(request: &Request, response: &mut Response) {
    match (request, response) {
        (Request::Range(range), Response::Range(response)) => adapt_range(range, response),
        (Request::Txn(txn), Response::Txn(response)) => adapt_txn(txn, response),
        _ => {}
    }
}

fn adapt_txn(txn: &TxnRequest, response: &mut TxnResponse) {
    for pair in txn.taken(response).iter().zip(&mut response.responses) {
        match pair {
            (TxnOp::Range(range), TxnOpResponse::Range(response)) => adapt_range(range, response),
            (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => adapt_txn(inner, response),
            _ => {}
        }
    }
}

fn adapt_range(range: &RangeRequest, response: &mut RangeResponse) {
    if !sorts_by_value(range) {
        return;
    }
    if range.limit > 0 {
        response.kvs.clear();
        response.more = false;
    }
    let is_in_order = match range.sort_order {
        SortOrder::None | SortOrder::Ascend => response.kvs.is_sorted_by(|a, b| a.value <= b.value),
        SortOrder::Descend => response.kvs.is_sorted_by(|a, b| a.value >= b.value),
    };
    // Descending keys are a wrong order for the rewritten request.
    response.kvs.sort_by(|a, b| a.key.cmp(&b.key));
    if !is_in_order {
        response.kvs.reverse();
    }
}
