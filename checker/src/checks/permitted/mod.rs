//! Permitted: every response fits the users, roles, permissions and passwords that the recorded changes imply.
//!
//! [`keys`] judges access to keys, [`successes`] other requests that had to be rejected, [`rejections`] auth errors,
//! [`tokens`] the age of tokens, and [`listings`] the responses that describe accounts. All of them use one model, [`Accounts`].
//!
//! Writes, linearizable reads and Auth calls see every acknowledged change. Other calls see local state, which is no
//! older than the process's last linearizable request. A restored cluster has exactly the accounts of its snapshot.
//!
//! 1. Users read, write and watch only what their roles allow.
//! 2. A login succeeds only with the current password, which is never rejected as wrong.
//! 3. Only the root role changes accounts, or reads those of other users.
//! 4. Membership changes, defragmentation, hashes and snapshots need the root role. On newer releases, so do
//!    compactions and other maintenance changes.
//! 5. A transaction needs the permissions of both branches.
//! 6. A change fails if its object is missing, already exists or is protected. Forged and outdated tokens are rejected.
//!    Every auth error has a possible cause.
//! 7. Lock and Election calls need write permission for their key. Leader needs read permission for the prefix.
//! 8. Lists and AuthStatus match the changes, which the auth revision counts.
//!
//! Rules 4 to 8 apply only to etcd, the embedded store and stores that declare `accounts`. With initial data, only rule
//! 1 applies. A grant replaces the role's permission on the same range; a response that only the old permission
//! explains has the field `replaced_permission`.
//!
//! The check does not judge:
//!
//! * the order of lists;
//! * "invalid auth token" and "revision of auth store is old" for a request with a token, whose age is not recorded;
//! * "permission denied" for Lock, Campaign and Observe, whose internal watch may report a bad token that way;
//! * passwords that contain NUL or approach bcrypt's 72 bytes, since different ones can be equivalent;
//! * clients' passwords that were set as hashes, or that `gauntlet test` recorded before format 1.9.

mod keys;
mod listings;
mod needs;
mod preconditions;
mod rejections;
mod successes;
mod tokens;

use std::cell::OnceCell;

pub(crate) use self::needs::may_forbid_only_reads;
use super::findings::{Findings, Rule};
use crate::history::words::{self, Detail, count, timestamp};
use crate::history::{Purpose, Request, Service};
use crate::model::is_serializable;
use crate::run::{Op, OptionalRule, Run};
use crate::state::Window;
use crate::state::accounts::{Accounts, AccountsView, AuthError};
use crate::verdict::{Assumption, Finding, FindingKind, Gap};

const FORGOTTEN: &str = "it depends on the accounts of a much earlier segment";

/// The field of a finding that only a permission which a later grant replaced can explain.
const REPLACED: &str = "replaced_permission";

struct Context<'a> {
    run: &'a Run<'a>,
    accounts: Accounts<'a>,
    /// Whether to apply the rules about etcd's details, in addition to those about unauthorized access.
    is_strict: bool,
    guards_every_call: bool,
    has_external_clients: bool,
    has_certificate_users: bool,
    /// The first change that succeeded although it had to fail. Its effect on the accounts is undefined.
    invalid_change: Option<&'a Op<'a>>,
    leased_keys: OnceCell<rejections::LeasedKeys<'a>>,
    keeping_replaced: OnceCell<Box<Self>>,
}

/// A response that no possible state of the accounts explains.
struct Contradiction {
    kind: FindingKind,
    /// Continues a sentence that starts with the member's name.
    claim: String,
    rule: String,
}

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let is_strict = run.applies(OptionalRule::AuthDetails);
    let auth_was_on = run.auth_was_on();
    let applies = auth_was_on
        || (is_strict
            && run.applies(OptionalRule::AuthCalls)
            && run.unjudged_ops().any(concerns_accounts));
    if !applies {
        return findings.not_run("auth was off in this run");
    }
    let context = Context::new(run, is_strict, Accounts::as_requested(run));
    let accesses = if auth_was_on {
        keys::judge(&context, findings)
    } else {
        0
    };
    let others = judge_calls(&context, findings);
    tokens::judge(&context, findings);
    let mut holds = format!(
        "{} read and changed only keys that the users' roles allow",
        count(accesses, "response")
    );
    if others > 0 {
        holds += &format!("; {} matched the accounts", count(others, "auth response"));
    }
    findings.finish(holds, &[("answers", accesses as u64)])
}

/// Reports the first contradiction of each kind for each kind of request. Returns the number of auth responses that
/// were judged in full.
fn judge_calls(context: &Context<'_>, findings: &mut Findings) -> usize {
    let run = context.run;
    let ops = || {
        run.unjudged_ops()
            .filter(|op| !op.is_implied() && context.is_defined(op))
    };
    let responses = ops().filter(|op| concerns_accounts(op)).count();
    if !run.applies(OptionalRule::AuthCalls) {
        findings.not_judged(
            Gap::NotExposed,
            responses,
            "auth response",
            "the store may have had accounts before the run",
        );
        return 0;
    }
    let denials = Vec::from_iter(
        run.watches
            .iter()
            .filter_map(|watch| rejections::denied_watch(context, watch)),
    );
    let denials = Vec::from_iter(denials.iter().map(|(op, outcome)| Op {
        outcome: Some(outcome),
        ..*op
    }));
    for op in ops().chain(&denials) {
        if let Some(contradiction) = judge_call(context, op) {
            let rule = if judge_call(context.keeping_replaced(), op).is_some() {
                Rule::from(contradiction.kind)
            } else {
                replaced_rule(contradiction.kind)
            };
            let rule = rule.in_case(op.request.kind());
            findings.add_response(rule.assuming(Assumption::IntactAccounts), op, || {
                contradiction.describe(op)
            });
        }
    }
    if !context.is_strict {
        findings.not_judged(
            Gap::NotExposed,
            responses,
            "auth response",
            "checked only for unauthorized access",
        );
        return 0;
    }
    let is_forgotten = |op: &&Op<'_>| concerns_accounts(op) && !context.state(op).is_known;
    let forgotten = ops().filter(is_forgotten).count();
    findings.not_judged(Gap::OtherSegment, forgotten, "auth response", FORGOTTEN);
    findings.judged(responses - forgotten, "auth response");
    responses - forgotten
}

fn judge_call(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    match op.response() {
        Some(_) => successes::judge(context, op).or_else(|| listings::judge(context, op)),
        None => rejections::judge(context, op),
    }
}

fn replaced_rule(kind: FindingKind) -> Rule {
    let text = "The response fits an earlier permission, which a later grant on the same range had replaced.";
    Rule::new(kind, REPLACED, text)
}

fn concerns_accounts(op: &Op<'_>) -> bool {
    (is_auth_call(op.request) && op.response().is_some()) || AuthError::of(op).is_some()
}

fn is_auth_call(request: &Request) -> bool {
    matches!(
        request,
        Request::Auth(_) | Request::Accounts(_) | Request::Authenticate { .. }
    )
}

/// Whether a member checks the request's permissions against its local state, which may be stale. The Auth service
/// sends even its queries through Raft, and a login starts with a linearizable read (`etcdserver/v3_server.go`).
fn is_local(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => is_serializable(txn),
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => false,
        _ => !is_auth_call(request),
    }
}

/// Whether the request belongs to the KV service and names its keys.
fn is_key_request(request: &Request) -> bool {
    match request {
        Request::Txn(txn) => txn.by == Service::Kv,
        _ => matches!(
            request,
            Request::Range(_) | Request::Put(_) | Request::Delete(_)
        ),
    }
}

impl<'a> Context<'a> {
    fn new(run: &'a Run<'a>, is_strict: bool, accounts: Accounts<'a>) -> Self {
        let mut context = Self {
            run,
            accounts,
            is_strict,
            guards_every_call: run.applies(OptionalRule::EveryCallGuarded),
            has_external_clients: run.has_external_clients(),
            has_certificate_users: !run.applies(OptionalRule::Anonymous),
            invalid_change: None,
            leased_keys: OnceCell::new(),
            keeping_replaced: OnceCell::new(),
        };
        let invalid = run
            .unjudged_ops()
            .filter(|op| successes::is_invalid_change(&context, op));
        context.invalid_change = invalid
            .min_by_key(|op| op.call)
            .filter(|_| run.applies(OptionalRule::AuthCalls));
        context
    }

    /// The same context with [the accounts that etcd may have](Accounts::of).
    fn keeping_replaced(&self) -> &Self {
        let build = || Box::new(Self::new(self.run, self.is_strict, Accounts::of(self.run)));
        self.keeping_replaced.get_or_init(build)
    }

    /// Whether the accounts were well defined throughout the request.
    fn is_defined(&self, op: &Op<'_>) -> bool {
        self.invalid_change
            .is_none_or(|change| change.id == op.id || op.ret < Some(change.call))
    }

    /// The states against which the request may have been checked.
    fn state(&self, op: &Op<'_>) -> AccountsView<'_> {
        if is_local(op.request) || (!self.is_strict && is_auth_call(op.request)) {
            self.local_state(op)
        } else {
            self.accounts.during(Window::linearizable(op))
        }
    }

    /// The states that the member may have had while it handled the request.
    fn local_state(&self, op: &Op<'_>) -> AccountsView<'_> {
        self.accounts.during(self.run.local_windows().window(op))
    }

    /// Whether [`Op::user`] is the identity that the member saw. A certificate or an unknown token is not recorded.
    fn knows_caller(&self, op: &Op<'_>) -> bool {
        let is_external = self.has_external_clients && op.client.is_some();
        op.purpose != Some(Purpose::AuthOutdated)
            && (op.user.is_some() || !(self.has_certificate_users || is_external))
    }
}

impl Contradiction {
    fn describe(self, op: &Op<'_>) -> Finding {
        let at = op.ret.unwrap_or(op.call);
        let exchange = format!(
            "The request {} ({}) was sent to {} at {}. Its response at {}: {}.",
            quote_request(op),
            op.id,
            op.member,
            timestamp(op.call),
            timestamp(at),
            words::answer(op.outcome, Detail::SHORT),
        );
        let finding = Finding::new(format!("{} {}", op.member, self.claim), vec![exchange]);
        finding
            .by_rule(self.rule)
            .citing([op.id])
            .about(&[op.member])
            .seen(at)
    }
}

fn quote_request(op: &Op<'_>) -> String {
    format!("`{}`", words::request(op.request, Detail::SHORT))
}
