//! Checks logins against the user's current password, if that is known.
//!
//! The password is known on the member that acknowledged the change, until that member exits, provided that no other
//! change of the user can have taken effect later. Users with no password or a pre-hashed one are skipped.

use std::collections::{BTreeMap, HashMap};

use api::errors::is_auth_failed;

use super::roles::Roles;
use crate::checks::findings::Findings;
use crate::history::words::timestamp;
use crate::history::{AuthRequest, ErrorOrigin, Outcome, Request};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

/// A request that sets a user's password, or deletes the user.
struct Change<'a> {
    op: &'a Op<'a>,
    password: Option<&'a str>,
    /// The latest time at which an earlier password change or deletion of the same user can have taken effect.
    others_until: u64,
}

#[derive(Default)]
struct User<'a> {
    /// The password changes, in the order in which they were sent.
    changes: Vec<Change<'a>>,
    /// The time of the first request that set each password.
    passwords: HashMap<&'a str, u64>,
    was_added: bool,
}

impl<'a> User<'a> {
    /// The password change that was certainly in effect throughout this login.
    fn certain(&self, log_in: &Op<'_>) -> Option<&Change<'a>> {
        let ret = log_in.ret?;
        let sent = self.changes.partition_point(|change| change.op.call <= ret);
        self.changes[..sent].last().filter(|last| {
            self.was_added
                && !self.passwords.contains_key("")
                && last.others_until < last.op.call
                && last.op.latest() < log_in.call
                && last.op.member == log_in.member
        })
    }
}

fn users<'a>(run: &'a Run<'a>) -> HashMap<&'a str, User<'a>> {
    let changes = run.ops.iter().filter_map(|op| {
        let (user, password) = match op.request {
            Request::Auth(
                AuthRequest::UserAdd { user, password }
                | AuthRequest::UserChangePassword { user, password },
            ) => (user, Some(password.as_str())),
            Request::Auth(AuthRequest::UserDelete { user }) => (user, None),
            _ => return None,
        };
        matches!(op.class, Class::Ok | Class::Unknown).then_some((op, user, password))
    });
    let mut changes = Vec::from_iter(changes);
    changes.sort_by_key(|(op, ..)| op.call);
    let mut users: HashMap<_, User<'_>> = HashMap::new();
    for (op, user, password) in changes {
        let user = users.entry(user.as_str()).or_default();
        let before = user.changes.last();
        let others_until = before.map_or(0, |last| last.others_until.max(last.op.latest()));
        user.changes.push(Change {
            op,
            password,
            others_until,
        });
        if let Some(password) = password {
            user.passwords.entry(password).or_insert(op.call);
        }
        user.was_added |= matches!(op.request, Request::Auth(AuthRequest::UserAdd { .. }));
    }
    users
}

/// Returns the first login that succeeded with an outdated password, and the first login that was rejected although it
/// had the current password.
pub(super) fn wrong_log_ins(
    run: &Run<'_>,
    roles: &Roles<'_>,
    findings: &mut Findings,
) -> BTreeMap<FindingKind, Finding> {
    let users = users(run);
    let mut wrong: BTreeMap<_, Finding> = BTreeMap::new();
    for op in &run.ops {
        let Request::Authenticate {
            user: name,
            password,
        } = op.request
        else {
            continue;
        };
        let (member, at) = (op.member, op.ret.unwrap_or(op.call));
        let Some((user, change)) = users
            .get(name.as_str())
            .and_then(|user| Some((user, user.certain(op)?)))
            .filter(|(_, change)| !roles.was_restarted(op.member, change.op.call, at))
        else {
            let why = "the member is not known to have had the current password";
            findings.not_judged(usize::from(op.class == Class::Ok), "login", why);
            continue;
        };
        let is_current = change.password == Some(password);
        let since = user.passwords.get(password.as_str());
        let is_earlier = change.password.is_some()
            && !is_current
            && since.is_some_and(|since| *since < change.op.call);
        let (kind, did) = match op.outcome {
            Some(Outcome::Ok { .. }) if is_earlier => {
                (FindingKind::EarlierPassword, "accepted an earlier")
            }
            Some(Outcome::Error {
                code,
                message,
                origin: ErrorOrigin::Server,
            }) if is_current && is_auth_failed(*code, message) => {
                (FindingKind::PasswordRefused, "rejected the current")
            }
            _ => continue,
        };
        let first = || {
            let title = format!("{member} {did} password of user {name}");
            let sent = format!(
                "The {} was sent to {member} at {}.",
                op.name(),
                timestamp(op.call)
            );
            let rule = format!(
                "{member} had acknowledged the current password at {} ({}), and it has not changed since.",
                timestamp(change.op.latest()),
                change.op.id
            );
            let found = Finding::new(title, vec![sent]).by_rule(rule);
            found
                .citing([op.id, change.op.id])
                .about(&[member])
                .seen(at)
        };
        let found = wrong.entry(kind).and_modify(|found| found.more += 1);
        found.or_insert_with(first);
    }
    wrong
}
