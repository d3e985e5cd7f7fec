//! Users, roles, permissions, passwords, and whether auth is enabled.

mod build;
mod carry;
mod error;
mod truth;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use self::Truth::{Maybe, No, Yes};
pub(crate) use self::carry::CarriedAccounts;
pub(crate) use self::error::AuthError;
pub(crate) use self::truth::Truth;
use super::{Change, Register, Window};
use crate::history::words::{Detail, range};
use crate::history::{Access, Bytes};

/// The name of both the administrator and the role that allows everything.
pub(crate) const ROOT: &str = "root";

/// bcrypt ignores what follows a password's 72nd byte, and a label can be a little shorter than its password.
const DISTINCT_LABEL_BYTES: usize = 64;

type Fact = Register<Truth>;

pub(crate) struct Accounts<'a> {
    enabled: Fact,
    users: BTreeMap<&'a str, User<'a>>,
    roles: BTreeMap<&'a str, Role<'a>>,
    /// The earliest time of each change that may have incremented the auth revision, in order.
    possible_increments: Vec<u64>,
    /// The latest time of each change that did, in order.
    certain_increments: Vec<u64>,
    carried: CarriedAccounts,
    segment_start: u64,
}

struct User<'a> {
    exists: Fact,
    /// Whether the user was added with `no_password`, which a password change does not undo.
    is_passwordless: Fact,
    password: Register<Password<'a>>,
    roles: BTreeMap<&'a str, Fact>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Password<'a> {
    Unset,
    Unknown,
    Label(&'a str),
}

impl Password<'_> {
    fn matches(self, label: &str) -> Truth {
        // bcrypt repeats a password with NUL as the separator.
        // A bare hash may stand for any password; see `Secrets::password` in the client crate.
        let may_collide = |label: &str| {
            label.starts_with('#') || label.len() > DISTINCT_LABEL_BYTES || label.contains('\0')
        };
        match self {
            Self::Unset => No,
            Self::Label(set) if !may_collide(set) && !may_collide(label) => (set == label).into(),
            _ => Maybe,
        }
    }
}

struct Role<'a> {
    exists: Fact,
    permissions: Vec<Permission<'a>>,
}

pub(crate) struct Permission<'a> {
    pub(crate) access: Access,
    pub(crate) key: &'a Bytes,
    pub(crate) range_end: &'a Bytes,
    /// Whether the role has several ranges with this key. `RoleGrantPermission` looks only at the first, so it may add
    /// a second entry for a range instead of replacing the existing one.
    pub(crate) may_repeat: bool,
    /// The exclusive end of the range; `None` if it is unbounded.
    end: Option<Vec<u8>>,
    is_granted: Fact,
}

impl Accounts<'_> {
    pub(crate) fn during(&self, window: Window) -> AccountsView<'_> {
        AccountsView {
            accounts: self,
            window,
            is_known: window.from >= self.carried.known_from,
        }
    }
}

/// The states that one request may have seen.
#[derive(Clone, Copy)]
pub(crate) struct AccountsView<'a> {
    accounts: &'a Accounts<'a>,
    window: Window,
    /// False if the window reaches back to states that a long run has forgotten. Every fact is then `Maybe`.
    pub(crate) is_known: bool,
}

impl<'a> AccountsView<'a> {
    /// Extends the view to all earlier states.
    pub(crate) fn since_start(self) -> Self {
        Self {
            window: Window::between(0, self.window.until),
            ..self
        }
    }

    /// The truth of a fact that no change mentions.
    fn unmentioned(self) -> Truth {
        if self.is_known { No } else { Maybe }
    }

    fn truth(self, fact: &Fact) -> Truth {
        if !self.is_known {
            return Maybe;
        }
        Truth::unanimous(fact.visible(self.window).map(|change| change.value))
    }

    fn user(self, name: &str) -> Option<&'a User<'a>> {
        self.accounts.users.get(name)
    }

    pub(crate) fn is_enabled(self) -> Truth {
        self.truth(&self.accounts.enabled)
    }

    /// The possible auth revisions. A new store starts at 1.
    pub(crate) fn revisions(self) -> RangeInclusive<u64> {
        let Self {
            accounts, window, ..
        } = self;
        let least = accounts
            .certain_increments
            .partition_point(|at| *at < window.from);
        let most = accounts
            .possible_increments
            .partition_point(|at| *at <= window.until);
        let carried = accounts.carried;
        let seen = if window.from >= accounts.segment_start {
            carried.certain_increments
        } else {
            0
        };
        1 + seen + least as u64..=1 + carried.possible_increments + most as u64
    }

    pub(crate) fn user_exists(self, user: &str) -> Truth {
        self.user(user)
            .map_or(self.unmentioned(), |user| self.truth(&user.exists))
    }

    pub(crate) fn role_exists(self, role: &str) -> Truth {
        self.accounts
            .roles
            .get(role)
            .map_or(self.unmentioned(), |role| self.truth(&role.exists))
    }

    pub(crate) fn has_role(self, user: &str, role: &str) -> Truth {
        self.user(user)
            .and_then(|user| user.roles.get(role))
            .map_or(self.unmentioned(), |fact| self.truth(fact))
    }

    pub(crate) fn is_passwordless(self, user: &str) -> Truth {
        self.user(user)
            .map_or(self.unmentioned(), |user| self.truth(&user.is_passwordless))
    }

    pub(crate) fn has_password(self, user: &str, label: &str) -> Truth {
        let Some(user) = self.user(user).filter(|_| self.is_known) else {
            return self.unmentioned();
        };
        let changes = user.password.visible(self.window);
        Truth::unanimous(changes.map(|change| change.value.matches(label)))
    }

    /// Whether the user certainly has a newer password than any that a login with `label` can have matched in the `earlier`
    /// states. False if it matched none.
    pub(crate) fn has_replaced_password(self, earlier: Self, user: &str, label: &str) -> bool {
        let Some(user) = self
            .user(user)
            .filter(|_| self.is_known && earlier.is_known)
        else {
            return false;
        };
        let mut matched = user
            .password
            .visible(earlier.window)
            .filter(|change| change.value.matches(label).is_possible())
            .peekable();
        let is_current = |old: &Change<Password<'_>>| {
            let mut current = user.password.visible(self.window);
            current.any(|change| change.by == old.by)
        };
        matched.peek().is_some() && !matched.any(is_current)
    }

    pub(crate) fn users(self) -> impl Iterator<Item = (&'a str, Truth)> {
        self.accounts
            .users
            .iter()
            .map(move |(name, user)| (*name, self.truth(&user.exists)))
    }

    pub(crate) fn roles(self) -> impl Iterator<Item = (&'a str, Truth)> {
        self.accounts
            .roles
            .iter()
            .map(move |(name, role)| (*name, self.truth(&role.exists)))
    }

    pub(crate) fn roles_of(self, user: &str) -> impl Iterator<Item = (&'a str, Truth)> {
        let roles = self.user(user).into_iter().flat_map(|user| &user.roles);
        roles.map(move |(name, fact)| (*name, self.truth(fact)))
    }

    pub(crate) fn permissions_of(self, role: &str) -> impl Iterator<Item = &'a Permission<'a>> {
        self.accounts
            .roles
            .get(role)
            .into_iter()
            .flat_map(|role| &role.permissions)
    }

    pub(crate) fn is_granted(self, permission: &Permission<'_>) -> Truth {
        self.truth(&permission.is_granted)
    }

    /// Whether the user may have had this access to every key of the range.
    pub(crate) fn may_allow(self, user: &str, access: Access, range: (&Bytes, &Bytes)) -> bool {
        self.covers(Maybe, user, access, range)
    }

    /// Whether the user certainly had this access to every key of the range.
    pub(crate) fn must_allow(self, user: &str, access: Access, range: (&Bytes, &Bytes)) -> bool {
        is_valid_range(range.0, range.1) && self.covers(Yes, user, access, range)
    }

    /// Whether the grants with at least this certainty cover the range. Source: `isOpPermitted`, and
    /// `checkKeyInterval` in `auth/range_perm_cache.go`.
    fn covers(
        self,
        certainty: Truth,
        user: &str,
        access: Access,
        (key, range_end): (&Bytes, &Bytes),
    ) -> bool {
        if self.has_role(user, ROOT) >= certainty {
            return true;
        }
        let find = |at: &[u8]| {
            let roles = self.roles_of(user).filter(|(_, held)| *held >= certainty);
            roles
                .flat_map(|(role, _)| self.permissions_of(role))
                .find(|permission| {
                    // An empty key is invalid, and has no defined meaning in the releases that accept it.
                    let is_valid = Maybe | !permission.key.is_empty();
                    permission.includes(access, at)
                        && (self.is_granted(permission) & is_valid) >= certainty
                })
        };
        // Adjacent permissions are merged.
        let mut at = key.as_slice();
        while let Some(permission) = find(at) {
            match (permission.end.as_deref(), range_end.as_slice()) {
                (Some(end), wanted) if wanted == [0] || wanted > end => at = end,
                _ => return true,
            }
        }
        false
    }

    /// Lists the permissions that the user may have had.
    pub(crate) fn describe_permissions(self, user: &str) -> String {
        let roles = self.roles_of(user).filter(|(_, held)| held.is_possible());
        let permissions = roles.flat_map(|(role, _)| self.permissions_of(role));
        let granted = permissions.filter(|permission| self.is_granted(permission).is_possible());
        let texts = BTreeSet::from_iter(granted.map(Permission::describe));
        if texts.is_empty() {
            "none".to_owned()
        } else {
            Vec::from_iter(texts).join(", ")
        }
    }
}

impl Permission<'_> {
    fn includes(&self, access: Access, key: &[u8]) -> bool {
        (self.access == Access::ReadWrite || self.access == access)
            && self.key.as_slice() <= key
            && self.end.as_deref().is_none_or(|end| end > key)
    }

    fn describe(&self) -> String {
        let verb = match self.access {
            Access::ReadWrite => "read and write",
            Access::Read => "read",
            Access::Write => "write",
        };
        format!("{verb} {}", range(self.key, self.range_end, Detail::SHORT))
    }
}

/// Source: `isValidPermissionRange` in `auth/range_perm_cache.go`.
pub(crate) fn is_valid_range(key: &Bytes, range_end: &Bytes) -> bool {
    !key.is_empty()
        && (matches!(range_end.as_slice(), [] | [0]) || key.as_slice() < range_end.as_slice())
}
