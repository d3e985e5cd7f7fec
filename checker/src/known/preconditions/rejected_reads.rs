//! The precondition of a transaction that one member rejects for its read, while the others apply its writes.

use api::errors::{self, Stage};

use super::{Trigger, is_faulty};
use crate::checks::may_forbid_only_reads;
use crate::history::{Request, TxnOp};
use crate::known::releases;
use crate::model::in_range;
use crate::run::{Class, Op, Run, deletes, rule_of};
use crate::state::accounts::Accounts;
use crate::verdict::{Finding, FindingKind};

/// Whether the request is a transaction with both a write and a read that can fail at apply. A read can fail if it
/// names a revision or, with `checks_permissions`, because the user may not read its key.
pub fn writes_with_rejectable_read(request: &Request, checks_permissions: bool) -> bool {
    let Request::Txn(txn) = request else {
        return false;
    };
    let is_rejectable =
        |op: &TxnOp| matches!(op, TxnOp::Range(read) if checks_permissions || read.revision != 0);
    request.writes() && txn.ops().any(is_rejectable)
}

/// Whether a transaction with writes was rejected at apply, and one of its reads may be the cause.
pub(super) fn has_rejected_read(accounts: &Accounts<'_>, op: &Op<'_>) -> bool {
    let rule = || rule_of(op.request, op.outcome?);
    let is_denied = op.failed_with(|code, _| code == errors::code::PERMISSION_DENIED);
    op.class == Class::Refused
        && rule().is_some_and(|rule| rule.stage != Stage::BeforeProposal)
        && writes_with_rejectable_read(op.request, is_denied)
        && (!is_denied || may_forbid_only_reads(accounts, op))
}

/// Finds a transaction with writes whose read was rejected. Only the member that responds evaluates the reads. The
/// other members, and that member when it replays its WAL, apply the writes.
pub(super) fn rejected_read_in_txn(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let accounts = Accounts::of(run);
    // In a mixed cluster, members with the fix also reject it, so the responder may be in the majority.
    let is_on_faulty_member =
        |op: &Op<'_>| is_faulty(finding, op.member) || releases::is_mixed(run, op.call);
    let until = finding.at.unwrap_or(u64::MAX);
    let can_be_applied = |op: &Op<'_>| {
        // The restarts of a hunt's twin are in the records of the other run.
        finding.finding_kind() == Some(FindingKind::Restarted)
            || run
                .all_processes()
                .any(|event| event.member != op.member || (op.call..=until).contains(&event.at))
            || run.all_ops().any(|other| other.member != op.member)
    };
    let op = run.all_ops().find(|op| {
        op.call >= since
            && has_rejected_read(&accounts, op)
            && is_on_faulty_member(op)
            && can_be_applied(op)
            && !has_changed_nothing(run, op)
    })?;
    Some(Trigger {
        at: op.call,
        text: format!(
            "{} rejected a read in a transaction that also writes ({})",
            op.member, op.id
        ),
    })
}

/// Whether a transaction only deletes keys that did not exist at the start, and that no request has put.
fn has_changed_nothing(run: &Run<'_>, op: &Op<'_>) -> bool {
    let rejected_at = op.ret.unwrap_or(u64::MAX);
    let is_deleted =
        |key| deletes(op.request).any(|delete| in_range(key, &delete.key, &delete.range_end));
    let earlier = run.all_ops().filter(|other| other.call <= rejected_at);
    let put_keys = earlier.flat_map(|other| other.request.puts().map(|put| &put.key));
    let start_keys = run.start_state().keys.iter().map(|kv| &kv.key);
    op.request.puts().next().is_none() && !start_keys.chain(put_keys).any(is_deleted)
}
