//! Permitted: no request lets a user read or change keys that their roles do not allow.
//!
//! Source: etcd's guide to role-based access control. Permissions apply to keys, and a user without permissions has no
//! access. Evidence: the recorded auth changes, successful client requests, and the keys that watches and leases
//! returned. A successful request is a violation if none of the user's roles can have had the permission while it ran.
//! A permission counts from when its grant was sent until its revocation was acknowledged; for requests that a member
//! serves from local state, it counts indefinitely. A member is judged only after a login has shown that it has auth
//! enabled. A login requires the user's current password ([`passwords`]).

mod needs;
mod passwords;
mod roles;

use std::collections::BTreeMap;

use self::needs::{AccessPath, AttachedKeys, NO_RANGE_END, RequiredPermission};
use self::roles::CheckWindow;
pub(crate) use self::roles::Roles;
use super::findings::{CheckResult, Findings};
use crate::history::words::{Detail, count, range, timestamp};
use crate::history::{Access, Purpose, Request, TxnOp, TxnRequest, WatchRequest};
use crate::model::is_serializable;
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

/// A request that succeeded without the required permission.
struct Violation<'a> {
    op: Op<'a>,
    /// The permission that the user lacked; `None` if the client had not logged in.
    need: Option<RequiredPermission<'a>>,
    at: u64,
}

/// The maximum number of cases to examine in which a lease request touched a key that the user may not access. The
/// first case is usually conclusive.
const LEASES_MAX: usize = 200;

const AUTH_MAY_BE_OFF: &str = "the member may have had auth disabled";
const OVER_LEASES_MAX: &str = "over the check's limit on lease responses";

/// The first violation of each kind, and how many of that kind occurred.
#[derive(Default)]
struct Violations<'a>(BTreeMap<FindingKind, (Violation<'a>, usize)>);

impl<'a> Violations<'a> {
    fn add(&mut self, breach: Violation<'a>) {
        let (_, times) = self.0.entry(breach.kind()).or_insert((breach, 0));
        *times += 1;
    }
}

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    if !run.auth_was_on() {
        return CheckResult::NotRun("auth was off in this run");
    }
    let roles = Roles::of(run);
    let mut breaches = Violations::default();
    let mut findings = Findings::default();
    let mut judged = 0;
    let mut lease_keys = Vec::new();
    let mut lease_uses = Vec::new();
    // The harness's own requests as an unauthorized user are judged too.
    let denied = |op: &&Op<'_>| op.purpose == Some(Purpose::AuthDenied) && op.user.is_some();
    let own = run.ops[run.traffic().len()..].iter().filter(denied);
    for op in run.traffic().iter().chain(own) {
        let (Class::Ok, Some(response)) = (op.class, op.response()) else {
            continue;
        };
        let when = CheckWindow {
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
            None if !needs_no_login(op.request) => breaches.add(Violation {
                op: *op,
                need: None,
                at,
            }),
            None => {}
            Some(user) => {
                needs::each(op.request, response, &mut |need| {
                    if !roles.may_allow(user, need.access, (need.key, need.range_end), when) {
                        let of_lease = need.way == AccessPath::LeaseKeys;
                        let breach = Violation {
                            op: *op,
                            need: Some(need),
                            at,
                        };
                        if of_lease {
                            lease_keys.push(breach);
                        } else {
                            breaches.add(breach);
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
            let when = CheckWindow {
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
                let allowed = |user| roles.may_allow(user, Access::Read, (key, NO_RANGE_END), when);
                if !watch.op.user.is_some_and(allowed) {
                    breaches.add(Violation {
                        op: watch.op,
                        need: watch.op.user.map(|_| RequiredPermission {
                            access: Access::Read,
                            key,
                            range_end: NO_RANGE_END,
                            way: AccessPath::Watch,
                        }),
                        at: message.at,
                    });
                }
            }
        }
    }
    for (kind, finding) in passwords::wrong_log_ins(run, &roles, &mut findings) {
        findings.add_violation(kind, finding);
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
    let attached = AttachedKeys::of(run);
    let mut uses = lease_uses
        .iter()
        .flat_map(|(op, user, when, (access, ids))| {
            let keys = ids.iter().flat_map(|id| {
                let keys = attached.to(*id, op);
                keys.map(|(key, put)| (*id, key, put))
            });
            let others = keys
                .filter(|(_, key, _)| !roles.may_allow(user, *access, (*key, NO_RANGE_END), *when));
            others.map(move |other| (op, *access, other))
        });
    for (op, access, (lease, key, put)) in uses.by_ref().take(LEASES_MAX) {
        if needs::was_attached_throughout(run, lease, &put, key, op) {
            breaches.add(Violation {
                op: *op,
                need: Some(RequiredPermission {
                    access,
                    key,
                    range_end: NO_RANGE_END,
                    way: AccessPath::Lease,
                }),
                at: op.latest(),
            });
        } else {
            findings.not_judged(
                1,
                "lease key",
                "the key may not have been attached to the lease at the time",
            );
        }
    }
    findings.not_judged(uses.count(), "lease key", OVER_LEASES_MAX);
    let mut found: Vec<_> = breaches.0.into_iter().collect();
    found.sort_by_key(|(_, (breach, _))| breach.at);
    for (kind, (breach, times)) in found {
        findings.add_violation(kind, breach.describe(&roles, times - 1));
    }
    let holds = format!(
        "{} read and changed only keys that the users' roles allow",
        count(judged, "response")
    );
    findings.finish(holds, &[("answers", judged as u64)])
}

/// Whether a member serves the request from its local state, which may be stale.
fn is_local(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => is_serializable(txn),
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => false,
        _ => true,
    }
}

/// Whether the request may be recorded as successful for a client that has not logged in. That is so for a watch, whose
/// outcome records only that it was closed, and for an empty transaction, which reads and changes nothing.
fn needs_no_login(request: &Request) -> bool {
    use crate::history::MaintenanceRequest::{
        DowngradeCancel, DowngradeEnable, DowngradeValidate, Status,
    };
    match request {
        Request::Authenticate { .. } | Request::Watch(_) => true,
        // In etcd 3.5.5, for example, `authMaintenanceServer` passes these on without a check.
        Request::Maintenance(
            Status | DowngradeValidate { .. } | DowngradeEnable { .. } | DowngradeCancel,
        ) => true,
        Request::Txn(txn) => is_empty(txn),
        _ => false,
    }
}

/// Whether a transaction has no comparisons and no operations other than empty nested transactions.
fn is_empty(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    txn.compare.is_empty() && ops.all(|op| matches!(op, TxnOp::Txn(inner) if is_empty(inner)))
}

impl Violation<'_> {
    /// For a TimeToLive response that listed a forbidden key: whether the member had applied every put that can have
    /// attached that key to the lease.
    ///
    /// If not, the member checked permissions against its own stale key list and then returned the leader's list. Every
    /// etcd release does that, so it is reported as a remark and not as a violation.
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

    /// Classifies the violation by the way in which the permission check was bypassed.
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
            (AccessPath::Plain, Access::Write, _) => FindingKind::Written,
            (AccessPath::Plain, ..) => FindingKind::Read,
            (AccessPath::Nested, ..) => FindingKind::NestedTxn,
            (AccessPath::Previous, ..) => FindingKind::PreviousValueInTxn,
            (AccessPath::NestedPrevious, ..) => FindingKind::PreviousValueInNestedTxn,
            (AccessPath::LeaseKeys, ..) => FindingKind::LeaseKeys,
            (AccessPath::Lease, _, Request::LeaseRevoke { .. }) => FindingKind::LeaseRevoked,
            (AccessPath::Lease, ..) => FindingKind::Unguarded,
            (AccessPath::Watch, _, Request::Watch(WatchRequest { range_end, .. }))
                if range_end.as_slice() == [0] =>
            {
                FindingKind::WatchedToTheEnd
            }
            (AccessPath::Watch, ..) => FindingKind::Watched,
        }
    }

    fn describe(&self, roles: &Roles<'_>, more: usize) -> Finding {
        let Self { op, need, at } = self;
        let (member, name) = (op.member, op.name());
        let sent = |who: &str| {
            format!(
                "The {name} was sent to {member} {who} at {} and returned at {}.",
                timestamp(op.call),
                timestamp(*at)
            )
        };
        let (title, sent, rule) = match (need, op.user) {
            (Some(need), Some(user)) => {
                let keys = range(need.key, need.range_end, Detail::SHORT);
                let did = match (need.way, need.access) {
                    (AccessPath::Plain, Access::Write) => format!("changed {keys}"),
                    (AccessPath::Plain, _) => format!("read {keys}"),
                    (AccessPath::Nested, Access::Write) => {
                        format!("changed {keys} in a nested transaction")
                    }
                    (AccessPath::Nested, _) => {
                        format!("read {keys} in a nested transaction")
                    }
                    (AccessPath::Previous, _) => {
                        format!("received the previous value from a put of {keys} in a transaction")
                    }
                    (AccessPath::NestedPrevious, _) => format!(
                        "received the previous value from a put of {keys} in a nested transaction"
                    ),
                    (AccessPath::Watch, _) => format!("saw a change of {keys} by a watch"),
                    (AccessPath::LeaseKeys, _) => format!("read {keys} as a key of a lease"),
                    (AccessPath::Lease, _) => match op.request {
                        Request::LeaseRevoke { .. } => format!("revoked the lease of {keys}"),
                        Request::LeaseKeepAlive { .. } => format!("renewed the lease of {keys}"),
                        _ => format!("listed leases, among them that of {keys},"),
                    },
                };
                let title = format!("user {user} {did} through {member} without permission");
                let allowed = roles.describe(user);
                let rule = format!("All permissions that {user} ever had: {allowed}.");
                (title, sent(&format!("as {user}")), rule)
            }
            _ => {
                let kind = op.request.kind();
                let title = format!("{member} served a {kind} to a client that had not logged in");
                let rule = format!(
                    "{member} had auth on: it had accepted a login before, and was not restarted since."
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
