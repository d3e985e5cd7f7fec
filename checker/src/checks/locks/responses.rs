//! The rules that need no lock's state: responses fit their requests. `headers` judges their headers.

use super::{Findings, messages, prefix, report};
use crate::history::{LockRequest, LockResponse, Response};
use crate::run::Op;
use crate::verdict::FindingKind;

pub(super) fn check(calls: &[&Op<'_>], findings: &mut Findings) {
    for op in calls {
        if let Some(defect) = defect(op) {
            let title = format!("{}'s {} response {defect}", op.member, op.request.kind());
            let rule = "A response describes a key under the requested name, and leaders are reported in order.";
            report(findings, FindingKind::LockResponse, &[op], title, rule);
        }
    }
}

fn defect(op: &Op<'_>) -> Option<&'static str> {
    let call = op.lock_request()?;
    if !matches!(op.response()?, Response::Lock(_) | Response::Observe { .. }) {
        return Some("belongs to a different kind of request");
    }
    // `Election.observe` follows one key until it is deleted, and then reads the oldest one.
    let leaders = messages(op)
        .iter()
        .filter_map(|message| Some((message.kv.as_ref()?, message.header.revision)));
    let is_ordered = leaders.is_sorted_by(|(earlier, earlier_at), (later, later_at)| {
        earlier.create_revision <= later.create_revision
            && if earlier.key == later.key {
                earlier.mod_revision <= later.mod_revision
            } else {
                earlier_at <= later_at
            }
    });
    let defect = messages(op)
        .iter()
        .find_map(|message| message_defect(call, message));
    defect.or((!is_ordered).then_some("goes back to an earlier leader or value"))
}

/// See `lockServer.Lock`, and `electionServer.Campaign`, `Leader` and `Observe`.
fn message_defect(call: &LockRequest, response: &LockResponse) -> Option<&'static str> {
    let revisions = 1..=response.header.revision;
    match call {
        LockRequest::Lock { .. } => (response.key != call.key()?).then_some("has a wrong key"),
        LockRequest::Campaign { name, lease, .. } => {
            let key = call.key()?;
            let fits = response.leader.as_ref().is_some_and(|leader| {
                (&leader.name, &leader.key, leader.lease) == (name, &key, *lease)
                    && revisions.contains(&leader.rev)
            });
            (!fits).then_some("has a wrong leader key")
        }
        LockRequest::Leader { name } | LockRequest::Observe { name } => {
            let fits = response.kv.as_ref().is_some_and(|kv| {
                kv.key.as_slice().starts_with(prefix(name).as_slice())
                    && revisions.contains(&kv.mod_revision)
            });
            (!fits).then_some("names no possible leader of the election")
        }
        LockRequest::Unlock { .. } | LockRequest::Proclaim { .. } | LockRequest::Resign { .. } => {
            None
        }
    }
}
