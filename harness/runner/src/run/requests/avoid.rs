//! Recognises the requests that trigger known bugs, or that the history cannot represent.

use std::sync::LazyLock;

use checker::history::{RangeRequest, Request, TxnOp};
use checker::known::writes_with_rejectable_read;
use checker::linearizable::range_options;
use client::calls::Call;
use client::rpc::recorded;
use scenarios::Trigger;
use scenarios::bugs::{self, AvoidedRequests};
use scenarios::plan::Plan;

use crate::cluster::tls::MEMBER_NAME;
use crate::sequence::{Line, Placeholders};

/// The requests that would trigger a known bug of a plan's store in every run.
pub(super) struct KnownTriggers {
    classes: Vec<AvoidedRequests>,
    /// The options of each kind of read that a signature names.
    reads: Vec<&'static [String]>,
    /// Whether a keys-only read must not return a key that has a lease.
    pub(super) hides_leases: bool,
}

impl KnownTriggers {
    pub(super) fn of(plan: &Plan) -> Self {
        let bugs: Vec<_> = bugs::of(plan).into_iter().map(|(bug, _)| bug).collect();
        let mut classes: Vec<_> = bugs.iter().filter_map(|bug| bug.hunt_avoids).collect();
        // No release has this fix yet, but every branch has.
        if plan.store.is_own_build() && plan.store.is_newer_than_known() {
            classes.retain(|class| *class != AvoidedRequests::MemberAsUser);
        }
        // A bug with `avoid` needs more than its signature's options.
        let signatures = bugs
            .iter()
            .filter(|bug| bug.avoid.is_none())
            .flat_map(|bug| &bug.shows);
        let reads = signatures.filter(|signature| {
            signature.request == "range"
                && !signature.options.is_empty()
                && signature.after.is_empty()
        });
        Self {
            classes,
            reads: reads.map(|signature| &signature.options[..]).collect(),
            hides_leases: bugs
                .iter()
                .any(|bug| bug.avoid == Some(Trigger::KeysOnlyWithLease)),
        }
    }

    pub(super) fn contains(&self, line: &Line) -> bool {
        let is_listed = |read: &RangeRequest| {
            let options = range_options(read);
            let has = |option: &String| options.contains(&option.as_str());
            self.reads.iter().any(|listed| listed.iter().all(has))
        };
        let has_listed_read = match recorded_request(line) {
            Some(Request::Range(read)) => is_listed(&read),
            Some(Request::Txn(txn)) => txn
                .ops()
                .any(|op| matches!(op, TxnOp::Range(read) if is_listed(read))),
            _ => false,
        };
        has_listed_read || self.classes.iter().any(|class| is_among(line, *class))
    }
}

/// Whether a request is of the kind `avoided`, which hunts do not send because it triggers a known bug.
pub fn is_among(line: &Line, avoided: AvoidedRequests) -> bool {
    match avoided {
        AvoidedRequests::RejectableRead if !line.is_call(Call::Txn) => false,
        AvoidedRequests::RejectableRead => match recorded_request(line) {
            Some(txn) => writes_with_rejectable_read(&txn, line.user.is_some()),
            None => is_unattributable(line, avoided),
        },
        AvoidedRequests::MemberAsUser => {
            line.is_call(Call::UserAdd) && line.request["name"] == MEMBER_NAME
        }
    }
}

/// Whether a request may be of the kind `avoided`, but cannot be recorded in the history. If it triggered the known
/// bug, the finding would be mistaken for a new one.
pub fn is_unattributable(line: &Line, avoided: AvoidedRequests) -> bool {
    match avoided {
        AvoidedRequests::RejectableRead => {
            line.is_call(Call::Txn)
                && recorded_request(line).is_none()
                && line.has_field("requestRange")
        }
        AvoidedRequests::MemberAsUser => false,
    }
}

/// Whether the history can represent a request, or does not need to because it modifies no keys.
pub fn is_recorded(line: &Line) -> bool {
    line.call().is_none_or(|call| !call.writes()) || recorded_request(line).is_some()
}

fn recorded_request(line: &Line) -> Option<Request> {
    static ANY: LazyLock<Placeholders> = LazyLock::new(Placeholders::any);
    let call = line.call()?;
    let message = call.encode(&ANY.fill(&line.request)).ok()?;
    recorded::request(call, &message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rejectable_read_is_avoided_only_beside_a_write() {
        let write = json!({"requestTxn": {"failure": [{"requestPut": {"key": "YQ=="}}]}});
        let read = |revision| json!({"requestRange": {"key": "YQ==", "revision": revision}});
        for (operations, user, is_avoided) in [
            (json!([read("$compacted-1"), write]), None, true),
            (json!([read("0"), write]), None, false),
            (json!([read("0"), write]), Some("bob"), true),
            (json!([read("7")]), None, false),
        ] {
            let mut line = Line::new(Call::Txn, json!({"success": operations}));
            line.user = user.map(Into::into);
            assert_eq!(
                is_among(&line, AvoidedRequests::RejectableRead),
                is_avoided,
                "{line:?}"
            );
        }
    }
}
