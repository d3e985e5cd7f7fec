//! Finds the releases that produced a finding, in a run whose members run different releases.
//!
//! The member that produced a finding must have run an affected release at that time. For a signature with
//! preconditions, any time since the last of them counts, and for attribution by scenario any earlier time. After
//! a precondition that can affect a majority, or reach others in a snapshot, every member counts.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Request, TxnOp};
use crate::run::{MemberRelease, Op, Run};
use crate::verdict::Finding;

/// Selects the member processes of which at least one must run an affected release for a finding to be a known bug.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope {
    /// The processes that produced the finding.
    Producers,
    /// The processes that produced the finding, and the same members' earlier processes back to this time. Earlier
    /// processes count because damaged data survives an upgrade.
    ProducersSince(u64),
    /// The processes of all members, back to this time.
    ClusterSince(u64),
}

/// The member processes that may have caused a finding, each with the release that it ran. `scope` says which members
/// count, and how far back. `None` if the whole run used a single release.
pub(super) fn processes<'r>(
    run: &'r Run<'_>,
    finding: &Finding,
    scope: Scope,
) -> Option<Vec<&'r MemberRelease>> {
    let all = &run.about.releases;
    if all.is_empty() {
        return None;
    }
    let at = finding.at.unwrap_or(u64::MAX);
    let mut producers = producers(run, finding);
    if producers.is_empty() || matches!(scope, Scope::ClusterSince(_)) {
        let members: BTreeSet<_> = all.iter().map(|process| process.member.as_str()).collect();
        producers = members.into_iter().map(|member| (member, at)).collect();
    }
    let mut found = Vec::new();
    for (member, until) in producers {
        let since = match scope {
            Scope::Producers => until,
            Scope::ProducersSince(since) | Scope::ClusterSince(since) => since,
        };
        let latest_first = all.iter().rev().filter(|process| process.since < u64::MAX);
        for process in
            latest_first.filter(|process| process.member == member && process.since <= until)
        {
            found.push(process);
            if process.since <= since {
                break;
            }
        }
    }
    Some(found)
}

/// Whether members ran different releases at this time.
pub(super) fn is_mixed(run: &Run<'_>, at: u64) -> bool {
    let started = run
        .about
        .releases
        .iter()
        .filter(|process| process.since <= at);
    let current: BTreeMap<_, _> = started
        .map(|process| (&process.member, &process.release))
        .collect();
    BTreeSet::from_iter(current.into_values()).len() > 1
}

/// The members that produced a finding, each with the time at which it did.
fn producers<'r>(run: &'r Run<'_>, finding: &'r Finding) -> Vec<(&'r str, u64)> {
    let at = finding.at.unwrap_or(u64::MAX);
    let at_finding =
        |members: &'r [String]| members.iter().map(|member| (member.as_str(), at)).collect();
    if !finding.odd.is_empty() {
        return at_finding(&finding.odd);
    }
    // A wrong read also cites the write that it contradicts, which another member may have served.
    let request = finding.kind.as_ref().map_or("", |kind| &kind.request);
    let is_plain: fn(&Op<'_>, &str) -> bool = |op, request| op.request.kind() == request;
    for is_accused in [is_plain, is_in_txn] {
        let cited = finding.cited().filter_map(|id| run.op(id));
        let responders: Vec<_> = cited
            .filter(|op| is_accused(op, request))
            .map(|op| (op.member, op.ret.unwrap_or(op.call)))
            .collect();
        if !responders.is_empty() {
            return responders;
        }
    }
    at_finding(&finding.members)
}

fn is_in_txn(op: &Op<'_>, request: &str) -> bool {
    let Request::Txn(txn) = op.request else {
        return false;
    };
    txn.ops().any(|inner| match inner {
        TxnOp::Range(_) => request == "range",
        TxnOp::Put(_) => request == "put",
        TxnOp::Delete(_) => request == "delete",
        TxnOp::Txn(_) => false,
    })
}
