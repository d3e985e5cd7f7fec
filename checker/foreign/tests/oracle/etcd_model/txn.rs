//! Transactions: evaluate all comparisons, validate the chosen branches, then run them.

use super::state::{Change, EtcdState};
use checker::history::{Compare, CompareTarget, KeyValue, TxnOp, TxnRequest};
use checker::model::{Answer, Refusal};

/// The operations of the chosen branch. A nested transaction comes with its own chosen branch.
struct Branch<'a> {
    succeeded: bool,
    ops: Vec<(&'a TxnOp, Option<Branch<'a>>)>,
}

impl<'a> Branch<'a> {
    fn of(state: &EtcdState, txn: &'a TxnRequest) -> Self {
        let succeeded = txn.compare.iter().all(|guard| holds(state, guard));
        let ops = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        let with_branch = |op: &'a TxnOp| match op {
            TxnOp::Txn(inner) => (op, Some(Self::of(state, inner))),
            _ => (op, None),
        };
        Self {
            succeeded,
            ops: ops.iter().map(with_branch).collect(),
        }
    }

    /// Calls `check` on every operation in order, descending into nested transactions.
    fn each(&self, check: &mut impl FnMut(&TxnOp) -> Result<(), Refusal>) -> Result<(), Refusal> {
        for (op, inner) in &self.ops {
            match inner {
                Some(inner) => inner.each(check)?,
                None => check(op)?,
            }
        }
        Ok(())
    }
}

impl Change<'_> {
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<Answer, Refusal> {
        let branch = Branch::of(self.state, txn);
        branch.each(&mut |op| match op {
            TxnOp::Put(put) => self.check_put(put),
            _ => Ok(()),
        })?;
        branch.each(&mut |op| match op {
            TxnOp::Range(range) if range.revision != 0 => {
                // Unlike in a standalone range, a negative revision here counts as compacted.
                if range.revision > self.state.revision {
                    Err(Refusal::FutureRevision)
                } else if range.revision < self.state.compacted {
                    Err(Refusal::Compacted)
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        })?;
        Ok(self.run(&branch))
    }

    fn run(&mut self, branch: &Branch) -> Answer {
        let mut answers = Vec::with_capacity(branch.ops.len());
        for (op, inner) in &branch.ops {
            answers.push(match (op, inner) {
                (_, Some(inner)) => self.run(inner),
                (TxnOp::Range(range), _) => self.range(range),
                (TxnOp::Delete(delete), _) => self.delete(delete),
                (TxnOp::Put(put), _) => Answer::Put {
                    previous: self.put(put),
                },
                (TxnOp::Txn(_), None) => continue,
            });
        }
        Answer::Txn {
            succeeded: branch.succeeded,
            answers,
        }
    }
}

fn holds(state: &EtcdState, guard: &Compare) -> bool {
    let found = state.select(&guard.key, &guard.range_end);
    if found.is_empty() {
        // A missing key has no value, and 0 in every other field.
        return !matches!(guard.target, CompareTarget::Value(_))
            && fits(guard, &KeyValue::default());
    }
    found.into_iter().all(|entry| fits(guard, &entry.0))
}

fn fits(guard: &Compare, kv: &KeyValue) -> bool {
    let ordering = match &guard.target {
        CompareTarget::Version(given) => kv.version.cmp(given),
        CompareTarget::Create(given) => kv.create_revision.cmp(given),
        CompareTarget::Mod(given) => kv.mod_revision.cmp(given),
        CompareTarget::Lease(given) => kv.lease.cmp(given),
        CompareTarget::Value(given) => kv.value.cmp(given),
    };
    guard.result.admits(ordering)
}
