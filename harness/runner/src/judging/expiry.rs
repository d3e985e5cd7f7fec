//! Recognises, in the stored findings of `gauntlet hunt`, differences between members that a lease's expiry explains.

use checker::history::{Request, Response};
use checker::run::{Class, Op, Run};
use checker::verdict::{Finding, FindingKind};
use client::calls::{Call, GrpcService};

use super::Evidence;

/// A lease with a TTL below this many seconds may expire during a session of `gauntlet hunt`.
pub const SHORT_TTL: i64 = 60;

/// Whether a lease's expiry, or any other write, can change the response of this method.
pub fn depends_on_keys(call: Call) -> bool {
    matches!(call.service(), GrpcService::KV | GrpcService::Lease) || call == Call::HashKV
}

/// Drops state differences that a lease's expiry can explain. Hunts before format 1.8 stored these as evidence.
pub(super) fn without_expiry_effects(run: &Run<'_>, mut evidence: Evidence) -> Evidence {
    evidence.retain(|(_, finding)| {
        !is_state_of_keys(finding) || !had_short_lease(run, finding.at.unwrap_or(u64::MAX))
    });
    evidence
}

fn is_state_of_keys(finding: &Finding) -> bool {
    matches!(
        finding.finding_kind(),
        Some(FindingKind::State | FindingKind::Revision | FindingKind::Hash)
    ) && finding
        .kind
        .as_ref()
        .and_then(|kind| Call::from_name(&kind.request))
        .is_some_and(depends_on_keys)
}

/// Whether a lease could have expired while the members' states were being compared: it had a short TTL and was not
/// revoked. `end` is the time at which the comparison finished.
fn had_short_lease(run: &Run<'_>, end: u64) -> bool {
    let latest_first = || run.traffic().iter().rev().filter(move |op| op.call <= end);
    // A comparison lists the leases once on each voter, and once more after the restart.
    let lists = latest_first().filter(|op| matches!(op.response(), Some(Response::Leases { .. })));
    let Some(first_list) = lists.take(run.roster().voters.len() + 1).last() else {
        return false;
    };
    let during = || latest_first().take_while(|op| op.call >= first_list.call);
    during().any(|op| match op.response() {
        Some(Response::LeaseTimeToLive {
            id, granted_ttl, ..
        }) if (1..SHORT_TTL).contains(granted_ttl) => {
            let revokes = |revoke: &Op<'_>| {
                *revoke.request == Request::LeaseRevoke { id: *id } && revoke.class == Class::Ok
            };
            !during().any(revokes)
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use checker::run::{About, Recorded, Records};
    use checker::verdict::{Guarantee, Kind};
    use serde_json::json;

    use super::*;

    /// Whether members' differing responses to `call` still count as a violation if a lease with this TTL existed.
    fn stands(call: &str, granted_ttl: i64, is_revoked: bool) -> bool {
        let header = json!({"cluster_id": "1", "member_id": "1", "revision": 1, "raft_term": "2"});
        let mut exchanges = vec![
            (
                json!({"op": "lease_list"}),
                json!({"op": "leases", "header": header, "leases": ["7"]}),
            ),
            (
                json!({"op": "lease_time_to_live", "id": "7"}),
                json!({"op": "lease_time_to_live", "header": header, "id": "7", "ttl": 1, "granted_ttl": granted_ttl, "keys": []}),
            ),
        ];
        if is_revoked {
            exchanges.push((
                json!({"op": "lease_revoke", "id": "7"}),
                json!({"op": "lease_revoke", "header": header}),
            ));
        }
        let history = (0..).zip(exchanges).flat_map(|(id, (request, response))| {
            [
                json!({"type": "invoke", "id": id, "at": 10 * id, "client": 1, "member": "m1", "request": request}),
                json!({"type": "return", "id": id, "at": 10 * id + 5, "outcome": {"status": "ok", "response": response}}),
            ]
        });
        let recorded = Recorded {
            history: Records::whole(serde_json::from_value(history.collect()).unwrap()),
            ..Recorded::default()
        };
        let finding = Finding {
            kind: Some(Kind {
                request: call.into(),
                ..Kind::new(FindingKind::State)
            }),
            ..Finding::default()
        };
        let run = Run::of(&recorded, About::default());
        !without_expiry_effects(&run, vec![(Guarantee::Durable, finding)]).is_empty()
    }

    #[test]
    fn stored_evidence_is_dropped_only_if_an_expiry_can_explain_it() {
        assert!(!stands("Lease/LeaseLeases", 3, false));
        assert!(stands("Lease/LeaseLeases", 3, true));
        assert!(stands("Lease/LeaseLeases", 600, false));
        assert!(stands("Auth/UserList", 3, false));
    }
}
