//! A token must not outlive the password with which its user logged in.
//!
//! The history does not have tokens, but a client always sends that of its last login. The token is outdated if every password
//! that the login can have matched had been replaced on the member, even by an equal one. Source: `invalidateUser` in etcd's
//! `auth/simple_token.go`, and the auth revision in a JWT.

use hashbrown::HashMap;

use super::{Context, Contradiction, is_key_request, quote_request};
use crate::checks::findings::{Findings, Rule};
use crate::history::Request;
use crate::history::words::timestamp;
use crate::run::{Class, Op};
use crate::state::Window;
use crate::verdict::{Assumption, FindingKind};

/// The field of these findings.
const OUTDATED: &str = "outdated_token";

pub(super) fn judge(context: &Context<'_>, findings: &mut Findings) {
    // The user's own clients can share tokens.
    if !context.is_strict || context.has_external_clients {
        return;
    }
    let run = context.run;
    let served = || run.unjudged_ops().filter(|op| op.class == Class::Ok);
    let mut logins: HashMap<_, Vec<_>> = HashMap::new();
    for op in served() {
        if let Request::Authenticate { user, .. } = op.request {
            let sender = (op.client, op.member, user.as_str());
            logins.entry(sender).or_default().push(op);
        }
    }
    for own in logins.values_mut() {
        own.sort_by_key(|login| login.latest());
    }
    for op in served().filter(|op| op.client.is_some() && is_key_request(op.request)) {
        let Some(user) = op.user.filter(|_| context.is_defined(op)) else {
            continue;
        };
        let last_login = |client| {
            let own = logins.get(&(client, op.member, user))?;
            let done = own.partition_point(|login| login.latest() <= op.call);
            own[..done].last().copied()
        };
        let Some(login) = last_login(op.client) else {
            continue;
        };
        // The harness sends some requests under a client's ID, with a token of its own.
        let may_be_harness = last_login(None)
            .is_some_and(|other| other.call > login.call && !is_outdated(context, other, op));
        if is_outdated(context, login, op) && !may_be_harness {
            let rule = Rule::new(FindingKind::AuthAccepted, OUTDATED, "");
            findings.add_response(rule.assuming(Assumption::IntactAccounts), op, || {
                contradiction(user, login, op)
                    .describe(op)
                    .citing([login.id])
            });
        }
    }
}

fn is_outdated(context: &Context<'_>, login: &Op<'_>, op: &Op<'_>) -> bool {
    let Request::Authenticate { user, password } = login.request else {
        return false;
    };
    let at_login = context.accounts.during(Window::linearizable(login));
    let state = context.local_state(op);
    state.is_enabled().is_certain() && state.has_replaced_password(at_login, user, password)
}

fn contradiction(user: &str, login: &Op<'_>, op: &Op<'_>) -> Contradiction {
    Contradiction {
        kind: FindingKind::AuthAccepted,
        claim: format!(
            "accepted {} with a token from before the password of user {user} was changed",
            quote_request(op)
        ),
        rule: format!(
            "The token is from the login ({}) at {}. A change of a user's password invalidates that user's tokens.",
            login.id,
            timestamp(login.call)
        ),
    }
}
