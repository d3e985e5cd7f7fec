//! Finds the comparisons that contradict the branch in a transaction's response.

use std::rc::Rc;

use history::{
    Compare, KeyValue, Request, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};

use super::Store;
use super::txn::guard_holds;

/// The reason why a transaction had to take the other branch.
#[derive(Clone, Debug)]
pub struct WrongBranch<'a> {
    pub is_nested: bool,
    /// Whether the condition is true in the model.
    pub succeeds: bool,
    /// The first false comparison, or else all comparisons.
    pub comparisons: Vec<EvaluatedCompare<'a>>,
}

#[derive(Clone, Debug)]
pub struct EvaluatedCompare<'a> {
    pub compare: &'a Compare,
    /// The first key-value that makes the comparison false, or else the first in its range.
    pub key_value: Option<Rc<KeyValue>>,
}

impl Store {
    /// Finds the first transaction, nested or not, whose response has the wrong branch. The store must be in the state
    /// before the request.
    pub(crate) fn find_wrong_branch<'a>(
        &self,
        request: &'a Request,
        response: Option<&Response>,
    ) -> Option<Box<WrongBranch<'a>>> {
        let (Request::Txn(txn), Response::Txn(response)) = (request, response?) else {
            return None;
        };
        self.find_in_txn(txn, response).map(Box::new)
    }

    fn find_in_txn<'a>(
        &self,
        txn: &'a TxnRequest,
        response: &TxnResponse,
    ) -> Option<WrongBranch<'a>> {
        let first_false = txn.compare.iter().find(|compare| !self.holds(compare));
        let succeeds = first_false.is_none();
        if succeeds != response.succeeded {
            let deciding = first_false.map_or(&txn.compare[..], std::slice::from_ref);
            return Some(WrongBranch {
                is_nested: false,
                succeeds,
                comparisons: deciding
                    .iter()
                    .map(|compare| self.evaluate(compare))
                    .collect(),
            });
        }
        let mut executed = txn.taken(response).iter().zip(&response.responses);
        let nested = executed.find_map(|pair| match pair {
            (TxnOp::Txn(txn), TxnOpResponse::Txn(response)) => self.find_in_txn(txn, response),
            _ => None,
        })?;
        Some(WrongBranch {
            is_nested: true,
            ..nested
        })
    }

    fn evaluate<'a>(&self, compare: &'a Compare) -> EvaluatedCompare<'a> {
        let kvs = self.select(&compare.key, &compare.range_end);
        let failing = kvs.iter().find(|kv| !guard_holds(compare, kv));
        EvaluatedCompare {
            compare,
            key_value: failing.or(kvs.first()).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use history::{CompareResult, CompareTarget};

    use super::*;

    #[test]
    fn only_the_false_comparison_of_a_nested_transaction_is_blamed() {
        let has_version = |version| Compare {
            key: "a".into(),
            range_end: "".into(),
            result: CompareResult::Equal,
            target: CompareTarget::Version(version),
        };
        let nested = TxnRequest {
            compare: vec![has_version(0), has_version(1)],
            ..Default::default()
        };
        let txn = TxnRequest {
            success: vec![TxnOp::Txn(nested)],
            ..Default::default()
        };
        let response = |succeeded| TxnResponse {
            succeeded: true,
            responses: vec![TxnOpResponse::Txn(TxnResponse {
                succeeded,
                ..Default::default()
            })],
            ..Default::default()
        };
        let store = Store::holding(1, Vec::new(), []);
        assert!(store.find_in_txn(&txn, &response(false)).is_none());
        let wrong = store.find_in_txn(&txn, &response(true)).unwrap();
        assert!(wrong.is_nested && !wrong.succeeds);
        assert_eq!(wrong.comparisons.len(), 1);
        assert_eq!(*wrong.comparisons[0].compare, has_version(1));
    }
}
