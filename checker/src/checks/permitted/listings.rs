//! Lists of users, roles and permissions, and AuthStatus, must match the recorded changes. Source: `UserList`,
//! `UserGet`, `RoleList`, `RoleGet` and `commitRevision` in etcd's `auth/store.go`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::{Context, Contradiction};
use crate::history::words::{Detail, request};
use crate::history::{Access, AccountsRequest, Bytes, Request, Response};
use crate::run::{Op, OptionalRule};
use crate::state::accounts::{AccountsView, ROOT, Truth};
use crate::verdict::FindingKind;

/// A possible element of a list.
struct Entry<'a> {
    text: Cow<'a, str>,
    is_present: Truth,
    may_repeat: bool,
}

pub(super) fn judge(context: &Context<'_>, op: &Op<'_>) -> Option<Contradiction> {
    let (
        Request::Accounts(query),
        Response::Accounts {
            listed,
            auth_revision,
            ..
        },
    ) = (op.request, op.response()?)
    else {
        return None;
    };
    let state = context.state(op);
    if !context.is_strict || !state.is_known {
        return None;
    }
    let in_list = |difference| format!("{difference} the {}", request(op.request, Detail::SHORT));
    let claim = match query {
        AccountsRequest::Status => wrong_status(state, listed, *auth_revision)?,
        AccountsRequest::Users => in_list(difference(listed, state.users().map(unique))?),
        AccountsRequest::Roles => in_list(difference(listed, state.roles().map(unique))?),
        AccountsRequest::User { user } => {
            in_list(difference(listed, state.roles_of(user).map(unique))?)
        }
        AccountsRequest::Role { role } => {
            in_list(permission_difference(context, state, role, listed)?)
        }
    };
    Some(Contradiction {
        kind: FindingKind::AuthListing,
        claim,
        rule: "The response must reflect every acknowledged change, and only changes that were requested.".to_owned(),
    })
}

fn unique((name, is_present): (&str, Truth)) -> Entry<'_> {
    Entry {
        text: name.into(),
        is_present,
        may_repeat: false,
    }
}

fn wrong_status(
    state: AccountsView<'_>,
    listed: &[String],
    revision: Option<u64>,
) -> Option<String> {
    let is_true =
        (state.is_enabled() & (listed == ["on"])) | (!state.is_enabled() & (listed == ["off"]));
    if !is_true.is_possible() {
        return Some(format!(
            "wrongly reported that auth is {:?}",
            listed.join(", ")
        ));
    }
    let revision = revision.filter(|revision| !state.revisions().contains(revision))?;
    let (least, most) = state.revisions().into_inner();
    let bound = if revision < least {
        format!("at least {least}")
    } else {
        format!("at most {most}")
    };
    Some(format!(
        "reported auth revision {revision}, which had to be {bound}"
    ))
}

fn permission_difference(
    context: &Context<'_>,
    state: AccountsView<'_>,
    role: &str,
    listed: &[String],
) -> Option<String> {
    if role == ROOT {
        let everything = Access::ReadWrite.list_entry(&Bytes::EMPTY, &Bytes::from([0]));
        let difference = difference(listed, [unique((&everything, Truth::Yes))])?;
        if context.run.applies(OptionalRule::RootAccessListed) {
            return Some(difference);
        }
    }
    let entries = state.permissions_of(role).map(|permission| Entry {
        text: permission
            .access
            .list_entry(permission.key, permission.range_end)
            .into(),
        is_present: state.is_granted(permission),
        may_repeat: permission.may_repeat,
    });
    difference(listed, entries)
}

/// Describes the first element that is unexpected, missing or repeated, as a phrase that ends in a preposition.
fn difference<'a>(
    listed: &[String],
    entries: impl IntoIterator<Item = Entry<'a>>,
) -> Option<String> {
    let mut unexplained: BTreeMap<&str, usize> = BTreeMap::new();
    for text in listed {
        *unexplained.entry(text).or_default() += 1;
    }
    let (mut possible, mut missing) = (BTreeSet::new(), None);
    for entry in entries
        .into_iter()
        .filter(|entry| entry.is_present.is_possible())
    {
        if let Some(count) = unexplained.get_mut(&*entry.text) {
            *count = if entry.may_repeat {
                0
            } else {
                count.saturating_sub(1)
            };
            possible.insert(entry.text);
        } else if entry.is_present.is_certain() {
            missing.get_or_insert(entry.text);
        }
    }
    match unexplained.into_iter().find(|(_, count)| *count > 0) {
        Some((text, _)) if possible.contains(text) => Some(format!("repeated {text:?} in")),
        Some((text, _)) => Some(format!("wrongly listed {text:?} among")),
        None => missing.map(|text| format!("omitted {text:?} from")),
    }
}
