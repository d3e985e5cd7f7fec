//! A member must accept the tokens that it has just issued, at any time of the run.
//!
//! The history does not say which token a request carried, and a sound member rejects many: those that have expired, and those
//! from before a restart or a change of accounts. So a rejection counts only if it directly follows its sender's login on the
//! same process, and no such change can lie between them. A member applies a login before it responds, so lag is no cause.
//!
//! One sender can have several sessions, of which one still has an older token. A violation therefore takes
//! [`REJECTIONS_MIN`] such logins, one after another, while the process accepts no token of that user. If no other member ever
//! accepts one either, the members are consistent, and their keys may be misconfigured.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use api::errors::is_invalid_auth_token;

use crate::checks::findings::Findings;
use crate::history::words::moment;
use crate::history::{AuthRequest, Purpose, Request};
use crate::run::{Class, Op, OptionalRule, Run};
use crate::verdict::{Finding, FindingKind};

const REJECTIONS_MIN: usize = 3;

/// The shortest `--auth-token-ttl`.
const FRESH_NS: u64 = 1_000_000_000;

/// A successful login, and its sender's next request, whose token was rejected.
struct Rejection<'r> {
    login: &'r Op<'r>,
    request: &'r Op<'r>,
    at: u64,
}

/// Reports each process that rejects its own tokens.
pub(super) fn check(run: &Run<'_>, findings: &mut Findings) {
    if !run.applies(OptionalRule::FreshTokens) {
        return;
    }
    // A proxy issues no tokens of its own.
    let members = run.rosters().flat_map(|(_, members)| members);
    let members: BTreeSet<_> = members.map(|member| member.name.as_str()).collect();
    // The user's own clients can share and forge tokens.
    let has_external_clients = run.has_external_clients();
    let mut by_user: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for op in run.unjudged_ops() {
        if let Some(user) = token_user(op)
            && members.contains(op.member)
            && !(has_external_clients && op.client.is_some())
        {
            by_user.entry((op.member, user)).or_default().push(op);
        }
    }
    let mut reported = BTreeSet::new();
    for ((member, user), mut ops) in by_user {
        ops.sort_by_key(|op| op.call);
        let events = run.processes().filter(|event| event.member == member);
        let events: Vec<_> = events.map(|event| event.at).collect();
        let process = |op: &Op<'_>| events.partition_point(|at| Some(*at) <= op.ret);
        for ops in ops.chunk_by(|left, right| process(left) == process(right)) {
            if let Some(rejection) = find_repeated_rejection(run, user, ops)
                && let Some(other) = find_accepting_member(run, user, member)
                && reported.insert((member, process(rejection.request)))
            {
                findings.add_violation(FindingKind::TokenRejected, rejection.describe(user, other));
            }
        }
    }
}

/// The user who gets or uses a token. Only KV requests validate it on every release.
fn token_user<'a>(op: &Op<'a>) -> Option<&'a str> {
    match op.request {
        _ if op.is_implied() || op.purpose == Some(Purpose::AuthOutdated) => None,
        Request::Authenticate { user, .. } if op.class == Class::Ok => Some(user),
        Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_) => op.user,
        _ => None,
    }
}

fn is_login(op: &Op<'_>) -> bool {
    matches!(op.request, Request::Authenticate { .. })
}

fn find_accepting_member<'a>(run: &Run<'a>, user: &str, except: &str) -> Option<&'a str> {
    let mut served = run
        .ops
        .iter()
        .filter(|op| op.class == Class::Ok && !is_login(op));
    let accepted = served.find(|op| op.member != except && token_user(op) == Some(user))?;
    Some(accepted.member)
}

/// The first of enough rejections in a row. `ops` are one user's requests to one process, in order.
fn find_repeated_rejection<'r>(
    run: &Run<'_>,
    user: &str,
    ops: &[&'r Op<'r>],
) -> Option<Rejection<'r>> {
    let mut logins = HashMap::new();
    let mut series: Vec<Rejection<'r>> = Vec::new();
    for &request in ops {
        if is_login(request) {
            logins.insert(request.client, request);
        } else if !request.failed_with(is_invalid_auth_token) {
            logins.clear();
            series.clear();
        } else if let Some(login) = logins.remove(&request.client)
            && let Some(at) = request.ret
            && login.latest() <= request.call
            && at.saturating_sub(login.call) < FRESH_NS
            && series.last().is_none_or(|last| last.at <= login.call)
            && !may_be_revoked(run, user, login.call, at)
            && !has_clock_changed(run, request.member, login.call, at)
        {
            series.push(Rejection { login, request, at });
            if series.len() == REJECTIONS_MIN {
                return series.into_iter().next();
            }
        }
    }
    None
}

/// A JWT expires by the wall clock. A change is recorded shortly after it was made.
fn has_clock_changed(run: &Run<'_>, member: &str, from: u64, until: u64) -> bool {
    let period = from..=until.saturating_add(FRESH_NS);
    run.clock_changes()
        .any(|(change, _)| change.member == member && period.contains(&change.at))
}

/// Whether a change that invalidates a user's tokens can have taken effect in this period.
fn may_be_revoked(run: &Run<'_>, owner: &str, from: u64, until: u64) -> bool {
    use AuthRequest::{Disable, UserChangePassword, UserDelete};
    run.all_ops().any(|op| {
        let revokes = match op.request {
            Request::Auth(Disable) => true,
            Request::Auth(UserDelete { user } | UserChangePassword { user, .. }) => user == owner,
            _ => false,
        };
        revokes
            && matches!(op.class, Class::Ok | Class::Unknown)
            && op.call <= until
            && op.latest() >= from
    })
}

impl Rejection<'_> {
    fn describe(&self, user: &str, other: &str) -> Finding {
        let member = self.request.member;
        let title = format!("{member} rejects the tokens that it issues to {user}");
        Finding::new(title, Vec::new())
            .by_rule(format!("{user} logged in on {member} at {}, so the token was valid.", moment(self.login.call)))
            .because(format!(
                "{member} rejected the request after each of {REJECTIONS_MIN} logins in a row, although it did not restart and no \
                 change invalidated the token. {other} accepted a token of {user}."
            ))
            .accusing(&[member])
            .citing([self.request.id])
            .seen(self.at)
    }
}
