//! Transactions. All comparisons, including nested ones, are evaluated before anything is written. The chosen branch is
//! then validated and executed.

use super::{Answer, Refusal, Store};
use history::{Compare, CompareTarget, KeyValue, RangeRequest, Request, TxnOp, TxnRequest};

/// A transaction whose comparisons have been evaluated, so that it and its nested transactions each have a branch
/// chosen.
struct ResolvedTxn<'a> {
    succeeded: bool,
    branch: &'a [TxnOp],
    /// The branches chosen for the nested transactions of this branch, in order.
    nested: Vec<ResolvedTxn<'a>>,
}

/// Whether etcd serves a transaction from the member's local state: every operation in both branches, if any, is a
/// serializable range (`isTxnReadonly` and `isTxnSerializable` in `etcdserver/v3_server.go`).
pub fn is_serializable(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.all(|op| {
        matches!(
            op,
            TxnOp::Range(RangeRequest {
                serializable: true,
                ..
            })
        )
    })
}

impl Store {
    pub(crate) fn txn(&mut self, txn: &TxnRequest) -> Result<Answer, Refusal> {
        let chosen = self.accept(txn)?;
        let answer = self.run(&chosen);
        self.settle();
        Ok(answer)
    }

    /// Applies a request that has no recorded response. A transaction's ranges are skipped, because the linearizability
    /// search tries such a request many times, and its ranges may cost far more than its writes.
    pub fn apply_unanswered(&mut self, request: &Request) -> Result<(), Refusal> {
        let Request::Txn(txn) = request else {
            return self.apply(request).map(drop);
        };
        let chosen = self.accept(txn)?;
        self.write(&chosen);
        self.settle();
        Ok(())
    }

    fn accept<'a>(&self, txn: &'a TxnRequest) -> Result<ResolvedTxn<'a>, Refusal> {
        let chosen = self.choose(txn);
        self.check_puts(&chosen)?;
        self.check_ranges(&chosen)?;
        Ok(chosen)
    }

    fn choose<'a>(&self, txn: &'a TxnRequest) -> ResolvedTxn<'a> {
        let succeeded = txn.compare.iter().all(|guard| self.holds(guard));
        let branch: &[TxnOp] = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        let nested = branch
            .iter()
            .filter_map(|op| match op {
                TxnOp::Txn(inner) => Some(self.choose(inner)),
                _ => None,
            })
            .collect();
        ResolvedTxn {
            succeeded,
            branch,
            nested,
        }
    }

    pub(crate) fn holds(&self, guard: &Compare) -> bool {
        let kvs = self.select(&guard.key, &guard.range_end);
        if kvs.is_empty() {
            return !matches!(guard.target, CompareTarget::Value(_))
                && guard_holds(guard, &KeyValue::default());
        }
        kvs.iter().all(|kv| guard_holds(guard, kv))
    }

    fn check_puts(&self, chosen: &ResolvedTxn) -> Result<(), Refusal> {
        let mut nested = chosen.nested.iter();
        for op in chosen.branch {
            match op {
                TxnOp::Put(put) => self.check_put(put)?,
                TxnOp::Txn(_) => self.check_puts(nested.next().expect("one for each"))?,
                TxnOp::Range(_) | TxnOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    fn check_ranges(&self, chosen: &ResolvedTxn) -> Result<(), Refusal> {
        let mut nested = chosen.nested.iter();
        for op in chosen.branch {
            match op {
                TxnOp::Range(range) if range.revision == 0 => {}
                TxnOp::Range(range) if range.revision > self.revision => {
                    return Err(Refusal::FutureRevision);
                }
                TxnOp::Range(range) if range.revision < self.compacted => {
                    return Err(Refusal::Compacted);
                }
                TxnOp::Txn(_) => self.check_ranges(nested.next().expect("one for each"))?,
                TxnOp::Range(_) | TxnOp::Put(_) | TxnOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    fn write(&mut self, chosen: &ResolvedTxn) {
        let mut nested = chosen.nested.iter();
        for op in chosen.branch {
            match op {
                TxnOp::Range(_) => {}
                TxnOp::Put(put) => drop(self.put(put)),
                TxnOp::Delete(delete) => drop(self.delete(delete)),
                TxnOp::Txn(_) => self.write(nested.next().expect("one for each")),
            }
        }
    }

    fn run(&mut self, chosen: &ResolvedTxn) -> Answer {
        let mut nested = chosen.nested.iter();
        let answers = chosen
            .branch
            .iter()
            .map(|op| match op {
                TxnOp::Range(range) => self.range_at(range),
                TxnOp::Put(put) => Answer::Put {
                    previous: self.put(put).filter(|_| put.prev_kv),
                },
                TxnOp::Delete(delete) => Answer::deleted(delete, self.delete(delete)),
                TxnOp::Txn(_) => self.run(nested.next().expect("one for each")),
            })
            .collect();
        Answer::Txn {
            succeeded: chosen.succeeded,
            answers,
        }
    }
}

pub(crate) fn guard_holds(guard: &Compare, kv: &KeyValue) -> bool {
    let order = match &guard.target {
        CompareTarget::Version(given) => kv.version.cmp(given),
        CompareTarget::Create(given) => kv.create_revision.cmp(given),
        CompareTarget::Mod(given) => kv.mod_revision.cmp(given),
        CompareTarget::Lease(given) => kv.lease.cmp(given),
        CompareTarget::Value(given) => kv.value.cmp(given),
    };
    guard.result.admits(order)
}
