//! Permitted: nobody sees or changes what their roles do not allow, by any request.
//!
//! Source: etcd's guide to role-based access control: permissions are on keys, and a user with none gets
//! nothing. Evidence: the auth changes in the records, clients' answered requests, and the keys that
//! watches and leases showed them. What was answered was allowed. It should not have been if no role of
//! its user can have had the permission while it was judged: a permission counts from when it was asked
//! for until its taking back was acknowledged, and for what a member answers by what it knows itself,
//! for ever. Nothing is asked of a member before it has shown, by a log-in, that its auth is on.
//! A log-in itself needs the user's current password ([`passwords`]).

mod needs;
mod passwords;
mod roles;

use std::collections::BTreeMap;

use self::needs::{Attached, Need, ONE, Way};
use self::roles::{Roles, When};
use super::findings::{Findings, Found};
use crate::history::words::{Detail, count, ms, range};
use crate::history::{Access, Purpose, Request, TxnOp, TxnRequest, WatchRequest};
use crate::model::is_serializable;
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

/// What was done for a client and should not have been.
struct Breach<'a> {
    op: Op<'a>,
    /// None where there was no user: nobody had logged in.
    need: Option<Need<'a>>,
    at: u64,
}

/// How many answers about a lease with others' keys are looked into. Most are certain at once.
const LEASES_MAX: usize = 200;

const AUTH_MAY_BE_OFF: &str = "the member may have had auth disabled";
const OVER_LEASES_MAX: &str = "more than the check examines";

/// The first breach of each kind, and how many there are.
#[derive(Default)]
struct Breaches<'a>(BTreeMap<FindingKind, (Breach<'a>, usize)>);

impl<'a> Breaches<'a> {
    fn add(&mut self, breach: Breach<'a>) {
        let (_, times) = self.0.entry(breach.kind()).or_insert((breach, 0));
        *times += 1;
    }
}

pub(super) fn judge(run: &Run<'_>) -> Found {
    if !run.auth_was_on() {
        return Found::NotRun("auth was off in this run");
    }
    let roles = Roles::of(run);
    let mut breaches = Breaches::default();
    let mut findings = Findings::default();
    let mut judged = 0;
    let mut lease_keys = Vec::new();
    let mut lease_uses = Vec::new();
    // What the harness asks for as a user who may not is held to the same.
    let denied = |op: &&Op<'_>| op.purpose == Some(Purpose::AuthDenied) && op.user.is_some();
    let own = run.ops[run.traffic().len()..].iter().filter(denied);
    for op in run.traffic().iter().chain(own) {
        let (Class::Ok, Some(response)) = (op.class, op.response()) else {
            continue;
        };
        let when = When {
            from: op.call,
            until: op.latest(),
            locally: is_local(op.request),
        };
        if run.left_out.contains(op.id) {
            findings.not_judged(1, "response", "already reported by `linearizable`");
            continue;
        }
        if !roles.are_in_force(op.member, when) {
            findings.not_judged(1, "response", AUTH_MAY_BE_OFF);
            continue;
        }
        judged += 1;
        let at = op.latest();
        match op.user {
            None if !is_for_everybody(op.request) => breaches.add(Breach {
                op: *op,
                need: None,
                at,
            }),
            None => {}
            Some(user) => {
                needs::each(op.request, response, &mut |need| {
                    if !roles.may_allow(user, need.access, (need.key, need.range_end), when) {
                        let of_lease = need.way == Way::LeaseKeys;
                        let breach = Breach {
                            op: *op,
                            need: Some(need),
                            at,
                        };
                        match of_lease {
                            true => lease_keys.push(breach),
                            false => breaches.add(breach),
                        }
                    }
                });
                let used = needs::used(op.request, response);
                lease_uses.extend(used.map(|used| (*op, user, when, used)));
            }
        }
    }
    for watch in &run.watches {
        for message in &watch.messages {
            let when = When {
                from: watch.op.call,
                until: message.at,
                locally: true,
            };
            if message.response.events.is_empty() {
                continue;
            }
            if !roles.are_in_force(watch.op.member, when) {
                findings.not_judged(1, "response", AUTH_MAY_BE_OFF);
                continue;
            }
            judged += 1;
            for event in &message.response.events {
                let key = &event.kv.key;
                let allowed = |user| roles.may_allow(user, Access::Read, (key, ONE), when);
                if !watch.op.user.is_some_and(allowed) {
                    breaches.add(Breach {
                        op: watch.op,
                        need: watch.op.user.map(|_| Need {
                            access: Access::Read,
                            key,
                            range_end: ONE,
                            way: Way::Watch,
                        }),
                        at: message.at,
                    });
                }
            }
        }
    }
    for (kind, finding) in passwords::wrong_log_ins(run, &roles, &mut findings) {
        findings.broken(kind, finding);
    }
    findings.judged(judged, "response");
    let excess = lease_keys.len().saturating_sub(LEASES_MAX);
    findings.not_judged(excess, "lease key", OVER_LEASES_MAX);
    lease_keys.truncate(LEASES_MAX);
    for breach in lease_keys {
        if breach.member_knew(run) {
            breaches.add(breach);
        } else {
            findings.remark(breach.describe(&roles, 0));
        }
    }
    let attached = Attached::of(run);
    let mut uses = lease_uses
        .iter()
        .flat_map(|(op, user, when, (access, ids))| {
            let keys = ids.iter().flat_map(|id| {
                let keys = attached.to(*id, op);
                keys.map(|(key, put)| (*id, key, put))
            });
            let others =
                keys.filter(|(_, key, _)| !roles.may_allow(user, *access, (*key, ONE), *when));
            others.map(move |other| (op, *access, other))
        });
    for (op, access, (lease, key, put)) in uses.by_ref().take(LEASES_MAX) {
        if needs::had(run, lease, &put, key, op) {
            breaches.add(Breach {
                op: *op,
                need: Some(Need {
                    access,
                    key,
                    range_end: ONE,
                    way: Way::Lease,
                }),
                at: op.latest(),
            });
        } else {
            findings.not_judged(1, "lease key", "it may not have been attached at the time");
        }
    }
    findings.not_judged(uses.count(), "lease key", OVER_LEASES_MAX);
    let mut found: Vec<_> = breaches.0.into_iter().collect();
    found.sort_by_key(|(_, (breach, _))| breach.at);
    for (kind, (breach, times)) in found {
        findings.broken(kind, breach.describe(&roles, times - 1));
    }
    let holds = format!(
        "{} showed and changed only what roles allow",
        count(judged, "answer")
    );
    findings.found(holds, &[("answers", judged as u64)])
}

/// Whether a member answers it by what it knows itself, and may be behind.
fn is_local(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => is_serializable(txn),
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => false,
        _ => true,
    }
}

/// Whether somebody who has not logged in may have it. The end of a watch is not an answer to it, and a transaction
/// without an operation shows and changes nothing.
fn is_for_everybody(request: &Request) -> bool {
    match request {
        Request::Authenticate { .. } | Request::Watch(_) => true,
        Request::Txn(txn) => is_empty(txn),
        _ => false,
    }
}

/// Whether a transaction has no operation, but for others that have none.
fn is_empty(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    txn.compare.is_empty() && ops.all(|op| matches!(op, TxnOp::Txn(inner) if is_empty(inner)))
}

impl Breach<'_> {
    /// Whether the member had applied every put that can have given the lease its key. If not, it let its
    /// user have the keys by a list that was older than the leader's, which it then showed: every release
    /// does that, and it is a remark.
    fn member_knew(&self, run: &Run<'_>) -> bool {
        let (Request::LeaseTimeToLive { id }, Some(need)) = (self.op.request, &self.need) else {
            return true;
        };
        let applied = needs::applied(run, &self.op);
        let attaches = |op: &&Op<'_>| {
            let mut puts = op.request.puts();
            op.call <= self.op.latest() && puts.any(|put| put.lease == *id && put.key == *need.key)
        };
        let may_have = |op: &&Op<'_>| matches!(op.class, Class::Ok | Class::Unknown);
        let puts: Vec<_> = run
            .traffic()
            .iter()
            .filter(may_have)
            .filter(attaches)
            .collect();
        let known = |op: &&Op<'_>| op.class == Class::Ok && op.revision() <= applied;
        !puts.is_empty() && puts.iter().all(known)
    }

    /// Classifies the breach by the way in which the permission check was bypassed.
    fn kind(&self) -> FindingKind {
        let Some(need) = &self.need else {
            let nests = |op: &TxnOp| matches!(op, TxnOp::Txn(_));
            return match self.op.request {
                Request::Txn(txn) if txn.success.iter().chain(&txn.failure).any(nests) => {
                    FindingKind::NestedTxn
                }
                _ => FindingKind::Unguarded,
            };
        };
        match (need.way, need.access, self.op.request) {
            (Way::Plain, Access::Write, _) => FindingKind::Written,
            (Way::Plain, ..) => FindingKind::Read,
            (Way::Nested, ..) => FindingKind::NestedTxn,
            (Way::Previous, ..) => FindingKind::PreviousValueInTxn,
            (Way::NestedPrevious, ..) => FindingKind::PreviousValueInNestedTxn,
            (Way::LeaseKeys, ..) => FindingKind::LeaseKeys,
            (Way::Lease, _, Request::LeaseRevoke { .. }) => FindingKind::LeaseRevoked,
            (Way::Lease, ..) => FindingKind::Unguarded,
            (Way::Watch, _, Request::Watch(WatchRequest { range_end, .. }))
                if range_end.as_slice() == [0] =>
            {
                FindingKind::WatchedToTheEnd
            }
            (Way::Watch, ..) => FindingKind::Watched,
        }
    }

    fn describe(&self, roles: &Roles<'_>, more: usize) -> Finding {
        let Self { op, need, at } = self;
        let (member, name) = (op.member, op.name());
        let sent = |who: &str| {
            format!(
                "The {name} was sent to {member} {who} at {} and answered at {}.",
                ms(op.call),
                ms(*at)
            )
        };
        let (title, sent, rule) = match (need, op.user) {
            (Some(need), Some(user)) => {
                let keys = range(need.key, need.range_end, Detail::SHORT);
                let did = match (need.way, need.access) {
                    (Way::Plain, Access::Write) => format!("changed {keys}"),
                    (Way::Plain, _) => format!("read {keys}"),
                    (Way::Nested, Access::Write) => {
                        format!("changed {keys} by a transaction within a transaction")
                    }
                    (Way::Nested, _) => {
                        format!("read {keys} by a transaction within a transaction")
                    }
                    (Way::Previous, _) => {
                        format!("was given the value before a put of {keys} in a transaction")
                    }
                    (Way::NestedPrevious, _) => format!(
                        "was given the value before a put of {keys} in a transaction within a transaction"
                    ),
                    (Way::Watch, _) => format!("saw a change of {keys} by a watch"),
                    (Way::LeaseKeys, _) => format!("read {keys} as a key of a lease"),
                    (Way::Lease, _) => match op.request {
                        Request::LeaseRevoke { .. } => format!("revoked the lease of {keys}"),
                        Request::LeaseKeepAlive { .. } => format!("renewed the lease of {keys}"),
                        _ => format!("listed leases, among them that of {keys},"),
                    },
                };
                let title = format!("user {user} {did} through {member} without permission");
                let allowed = roles.describe(user);
                let rule = format!("All that roles ever allowed {user}: {allowed}.");
                (title, sent(&format!("as {user}")), rule)
            }
            _ => {
                let kind = op.request.kind();
                let title = format!("{member} answered a {kind} to somebody who had not logged in");
                let rule = format!(
                    "{member} had auth on: it had logged somebody in before, and was not restarted since."
                );
                (title, sent("without a token"), rule)
            }
        };
        let found = Finding::new(title, vec![sent])
            .by_rule(rule)
            .citing([op.id])
            .about(&[member])
            .seen(*at)
            .again(more);
        Finding {
            keys: need.iter().map(|need| need.key.to_string()).collect(),
            ..found
        }
    }
}
