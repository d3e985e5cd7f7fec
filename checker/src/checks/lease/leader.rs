//! Bounds the age of the state from which renewals and TimeToLive requests are served.
//!
//! A member forwards them to the member that it takes for the leader, which responds from its local state without a
//! quorum (`LeaseRenew` and `leaseTimeToLive` in etcd's `etcdserver/v3_server.go`).

use hashbrown::HashMap;

use super::expiry::Deadlines;
use super::response_time;
use crate::history::{ProcessEventKind, Response};
use crate::run::{Op, OptionalRule, Run};
use crate::state::Window;

/// With larger values, committed entries may exceed the 1 MB that Raft hands over at a time. A follower can then apply
/// an entry that the leader does not wait for yet.
const SMALL_VALUE_MAX: usize = 4096;

pub(super) struct LeaderWindows<'a> {
    run: &'a Run<'a>,
    deadlines: &'a Deadlines,
    /// The time of each member's first response in each term.
    terms: HashMap<&'a str, HashMap<u64, u64>>,
    /// Whether a leader applies all committed entries before a TimeToLive request. Early 3.4 and 3.5 releases do not.
    waits_for_apply: bool,
    /// When the cluster was replaced. Its terms then start anew, so they no longer identify a leader.
    replaced_at: u64,
}

impl<'a> LeaderWindows<'a> {
    pub(super) fn of(run: &'a Run<'a>, deadlines: &'a Deadlines) -> Self {
        let mut terms: HashMap<_, HashMap<_, _>> = HashMap::new();
        let mut largest = 0;
        for op in &run.ops {
            let of_member = terms.entry(op.member).or_default();
            if let Some(header) = op.response().and_then(Response::header) {
                let first = of_member.entry(header.raft_term).or_insert(u64::MAX);
                *first = response_time(op).min(*first);
            }
            largest = op
                .request
                .puts()
                .map(|put| put.value.len_max())
                .sum::<usize>()
                .max(largest);
        }
        // A member that gets no request in this segment may still take itself for the leader.
        let known = run
            .processes()
            .filter(|event| run.earlier.end.is_some() && event.event == ProcessEventKind::Started);
        for event in known {
            terms.entry(event.member.as_str()).or_default();
        }
        Self {
            run,
            deadlines,
            terms,
            waits_for_apply: run.applies(OptionalRule::CurrentTimeToLive)
                && largest <= SMALL_VALUE_MAX,
            replaced_at: run.replacements().first().copied().unwrap_or(u64::MAX),
        }
    }

    /// Whether the request reached the true leader, and no lease's deadline was reset from `since` until the response.
    pub(super) fn is_stable(&self, op: &Op<'_>, since: u64) -> bool {
        let until = response_time(op);
        let terms = self.terms.values().flatten();
        let current = terms
            .filter(|(_, first)| **first <= until)
            .map(|(term, _)| term)
            .max();
        let joined = current.and_then(|term| self.terms.get(op.member)?.get(term));
        until < self.replaced_at
            && joined.is_some_and(|at| *at < op.call)
            && self.deadlines.are_stable(since, until)
    }

    pub(super) fn of_time_to_live(&self, op: &Op<'_>) -> Window {
        if self.waits_for_apply && self.is_stable(op, op.call) {
            Window::linearizable(op)
        } else {
            self.of_any_member(op)
        }
    }

    /// The window of a request that any member may have served from its local state.
    pub(super) fn of_any_member(&self, op: &Op<'_>) -> Window {
        let from = |member: &&str| {
            let forwarded = Op {
                member,
                outcome: None,
                ..*op
            };
            self.run.local_windows().window(&forwarded).from
        };
        Window {
            from: self.terms.keys().map(from).min().unwrap_or(0),
            ..Window::linearizable(op)
        }
    }
}
