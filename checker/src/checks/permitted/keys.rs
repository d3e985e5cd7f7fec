//! No request lets a user read or change keys that their roles do not allow.
//!
//! A successful request is a violation if auth was certainly enabled and none of the user's roles can have had the
//! permission. Source: `isOpPermitted` in etcd's `auth/store.go`.

use super::needs::{self, AccessPath, AttachedKeys, NO_RANGE_END, RequiredPermission};
use super::{Context, FORGOTTEN, is_auth_call, is_key_request, replaced_rule};
use crate::checks::findings::{Findings, Rule};
use crate::history::words::{Detail, range, timestamp};
use crate::history::{Access, LockRequest, Purpose, Request, TxnOp, TxnRequest, WatchRequest};
use crate::run::{Class, Op, Run};
use crate::state::accounts::AccountsView;
use crate::verdict::{Assumption, Finding, FindingKind, Gap};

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

/// Returns the number of responses judged.
pub(super) fn judge(context: &Context<'_>, findings: &mut Findings) -> usize {
    let run = context.run;
    let mut judged = 0;
    let mut lease_keys = Vec::new();
    let mut lease_uses = Vec::new();
    for op in run.unjudged_ops().filter(|op| is_subject(context, op)) {
        let (Class::Ok, Some(response)) = (op.class, op.response()) else {
            continue;
        };
        // Calls that name no keys look for a login before they are proposed.
        let state = if op.user.is_none() && !is_key_request(op.request) {
            context.local_state(op)
        } else {
            context.state(op)
        };
        // The harness's routine requests must not make up for a lack of traffic.
        let weight = usize::from(matches!(op.purpose, None | Some(Purpose::AuthDenied)));
        if run.left_out.doubts(op.id) {
            findings.not_judged(
                Gap::Reported,
                1,
                "response",
                "already reported by `linearizable`",
            );
            continue;
        }
        if !state.is_enabled().is_certain() {
            count_unjudged(state, weight, findings);
            continue;
        }
        judged += weight;
        let at = op.latest();
        match op.user {
            None if !needs_no_login(op.request) => Violation {
                op: *op,
                need: None,
                at,
            }
            .report(context, findings),
            None => {}
            Some(user) => {
                needs::each(op.request, Some(response), &mut |need| {
                    if !state.may_allow(user, need.access, need.range()) {
                        let of_lease = need.way == AccessPath::LeaseKeys;
                        let breach = Violation {
                            op: *op,
                            need: Some(need),
                            at,
                        };
                        if of_lease {
                            lease_keys.push(breach);
                        } else {
                            breach.report(context, findings);
                        }
                    }
                });
                let used = needs::used(op.request, response);
                lease_uses.extend(used.map(|used| (*op, user, state, used)));
            }
        }
    }
    for watch in &run.watches {
        // Permissions are checked only when a watch is created.
        let creation = Op {
            ret: watch.messages.first().map(|message| message.at),
            ..watch.op
        };
        if !context.is_defined(&creation) {
            continue;
        }
        let state = context.local_state(&creation);
        for message in &watch.messages {
            if message.response.events.is_empty() {
                continue;
            }
            if !state.is_enabled().is_certain() {
                count_unjudged(state, 1, findings);
                continue;
            }
            judged += 1;
            for event in &message.response.events {
                let key = &event.kv.key;
                let allowed = |user| state.may_allow(user, Access::Read, (key, NO_RANGE_END));
                if !watch.op.user.is_some_and(allowed) {
                    Violation {
                        op: creation,
                        need: watch.op.user.map(|_| RequiredPermission {
                            access: Access::Read,
                            key,
                            range_end: NO_RANGE_END,
                            way: AccessPath::Watch,
                        }),
                        at: message.at,
                    }
                    .report(context, findings);
                }
            }
        }
    }
    findings.judged(judged, "response");
    let excess = lease_keys.len().saturating_sub(LEASES_MAX);
    findings.not_judged(Gap::Missing, excess, "lease key", OVER_LEASES_MAX);
    lease_keys.truncate(LEASES_MAX);
    for breach in lease_keys {
        if breach.member_knew(run) {
            breach.report(context, findings);
        } else {
            findings.remark(breach.describe(context));
        }
    }
    let attached = AttachedKeys::of(run);
    let mut uses = lease_uses
        .iter()
        .flat_map(|(op, user, state, (access, ids))| {
            let keys = ids.iter().flat_map(|id| {
                let keys = attached.to(*id, op);
                keys.map(|(key, put)| (*id, key, put))
            });
            let others =
                keys.filter(|(_, key, _)| !state.may_allow(user, *access, (*key, NO_RANGE_END)));
            others.map(move |other| (op, *access, other))
        });
    for (op, access, (lease, key, put)) in uses.by_ref().take(LEASES_MAX) {
        if needs::was_attached_throughout(run, lease, &put, key, op) {
            Violation {
                op: *op,
                need: Some(RequiredPermission {
                    access,
                    key,
                    range_end: NO_RANGE_END,
                    way: AccessPath::Lease,
                }),
                at: op.latest(),
            }
            .report(context, findings);
        } else {
            findings.not_judged(
                Gap::Ambiguous,
                1,
                "lease key",
                "the key may not have been attached to the lease at the time",
            );
        }
    }
    findings.not_judged(Gap::Missing, uses.count(), "lease key", OVER_LEASES_MAX);
    findings.sort_by_time();
    judged
}

fn count_unjudged(state: AccountsView<'_>, responses: usize, findings: &mut Findings) {
    if state.is_known {
        findings.not_judged(Gap::Ambiguous, responses, "response", AUTH_MAY_BE_OFF);
    } else {
        findings.not_judged(Gap::OtherSegment, responses, "response", FORGOTTEN);
    }
}

/// Whether these rules apply to a request. The harness's anonymous calls are exempt on releases that are known to serve
/// them.
fn is_subject(context: &Context<'_>, op: &Op<'_>) -> bool {
    let is_guarded =
        || op.user.is_some() || is_key_request(op.request) || context.guards_every_call;
    match op.purpose {
        _ if is_auth_call(op.request) || op.is_implied() || !context.is_defined(op) => false,
        // A client's certificate counts as a login even if it names no user, but gives access to no key.
        None => op.user.is_some() || !context.has_certificate_users || is_key_request(op.request),
        Some(Purpose::AuthDenied) if op.user.is_some() => true,
        Some(_) => context.is_strict && context.knows_caller(op) && is_guarded(),
    }
}

/// Whether the request may be recorded as successful for a client that has not logged in. That is so for a stream, whose
/// outcome records only that it was closed, and for an empty transaction, which reads and changes nothing.
fn needs_no_login(request: &Request) -> bool {
    use crate::history::MaintenanceRequest::{
        DowngradeCancel, DowngradeEnable, DowngradeValidate, Status,
    };
    match request {
        Request::Watch(_) | Request::Lock(LockRequest::Observe { .. }) => true,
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
    fn report(&self, context: &Context<'_>, findings: &mut Findings) {
        let mut rule = self.rule(context);
        // Some releases serve other calls without a login, but none serves keys.
        let names_keys =
            is_key_request(self.op.request) || matches!(self.op.request, Request::Watch(_));
        // A delete reads the previous values. A bug that lets it through must not excuse a range.
        let is_read_by_delete =
            rule.kind == FindingKind::Read && matches!(self.op.request, Request::Delete(_));
        if rule.kind == FindingKind::Unguarded && names_keys || is_read_by_delete {
            rule = rule.for_request(&self.op);
        }
        if !matches!(self.op.purpose, None | Some(Purpose::AuthDenied)) {
            rule = rule.assuming(Assumption::IntactAccounts);
        }
        // A violation that names a user and a key is the better example.
        findings.add_ranked_by(
            Some(self.op.member),
            rule,
            (self.need.is_none(), self.at),
            || self.describe(context),
        );
    }

    /// For a TimeToLive response that listed a forbidden key: whether the member had applied every put that can have
    /// attached that key to the lease.
    ///
    /// If not, the member checked permissions against its own stale key list and then returned the leader's list. Every
    /// etcd release does that, so it is reported as a remark and not as a violation.
    fn member_knew(&self, run: &Run<'_>) -> bool {
        let (Request::LeaseTimeToLive { id, .. }, Some(need)) = (self.op.request, &self.need)
        else {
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

    fn rule(&self, context: &Context<'_>) -> Rule {
        if let (Some(need), Some(user)) = (&self.need, self.op.user)
            && context
                .keeping_replaced()
                .state(&self.op)
                .may_allow(user, need.access, need.range())
        {
            return replaced_rule(match need.access {
                Access::Write => FindingKind::Written,
                _ => FindingKind::Read,
            });
        }
        self.kind().into()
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

    fn describe(&self, context: &Context<'_>) -> Finding {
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
                let allowed = context.state(op).describe_permissions(user);
                let rule =
                    format!("All permissions that {user} can have had at the time: {allowed}.");
                (title, sent(&format!("as {user}")), rule)
            }
            _ => {
                let kind = op.request.kind();
                let title = format!("{member} served a {kind} to a client that had not logged in");
                let rule = format!("{member} had applied the request that enabled auth.");
                (title, sent("without a token"), rule)
            }
        };
        let found = Finding::new(title, vec![sent])
            .by_rule(rule)
            .citing([op.id])
            .about(&[member])
            .seen(*at);
        Finding {
            keys: need.iter().map(|need| need.key.to_string()).collect(),
            ..found
        }
    }
}
