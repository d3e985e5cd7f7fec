//! Decides whether acknowledged writes are evidence of what every member has applied.

use std::collections::BTreeSet;

use crate::history::{Request, TxnOp};
use crate::run::Run;

/// Whether all members applied one sequence of writes, as far as other checks can tell. If not, a response that
/// contradicts an acknowledged write is only a consequence of the violation that those checks report.
pub(super) fn has_single_history(run: &Run<'_>, diverged: &BTreeSet<String>) -> bool {
    let left_out = &run.left_out;
    let mut excluded = left_out.answers.keys().filter_map(|id| run.op(*id));
    diverged.is_empty()
        && left_out.from().is_none()
        && left_out.writes + left_out.phantoms == 0
        && excluded.all(|op| reads_keys_only(op.request))
}

/// etcd 3.7 omits leases from keys-only ranges (#22209), although its data is correct.
fn reads_keys_only(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.keys_only,
        Request::Txn(txn) => txn
            .ops()
            .any(|op| matches!(op, TxnOp::Range(range) if range.keys_only)),
        _ => false,
    }
}
