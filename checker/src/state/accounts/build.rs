//! Derives the registers of [`Accounts`] from the recorded changes. Source: the methods of `authStore` in etcd's
//! `auth/store.go`.

use std::collections::BTreeMap;

use super::Truth::{self, Maybe, No, Yes};
use super::{Accounts, AuthError, CarriedAccounts, Fact, Password, Permission, Role, User};
use crate::history::{Access, AuthRequest, Bytes, Request};
use crate::run::{Class, Op, Run};
use crate::state::{Change, Register, Window};

type Changes<T = Truth> = Vec<Change<T>>;

#[derive(Default)]
struct UserChanges<'a> {
    exists: Changes,
    is_passwordless: Changes,
    password: Changes<Password<'a>>,
    roles: BTreeMap<&'a str, Changes>,
}

#[derive(Default)]
struct RoleChanges<'a> {
    exists: Changes,
    /// Grants and revocations (`None`), by key and then by range end.
    permissions: BTreeMap<&'a Bytes, BTreeMap<&'a Bytes, Changes<Option<Access>>>>,
}

#[derive(Default)]
struct Builder<'a> {
    /// See [`Accounts::of`].
    keeps_replaced: bool,
    enabled: Changes,
    users: BTreeMap<&'a str, UserChanges<'a>>,
    roles: BTreeMap<&'a str, RoleChanges<'a>>,
}

impl<'a> Accounts<'a> {
    /// The accounts that etcd may have. If a role has several ranges with one key, a grant may leave the permission that it
    /// should replace in force.
    pub(crate) fn of(run: &Run<'a>) -> Self {
        Self::derive(run, true)
    }

    /// The accounts that the changes ask for: a grant always replaces the permission on its range.
    pub(crate) fn as_requested(run: &Run<'a>) -> Self {
        Self::derive(run, false)
    }

    fn derive(run: &Run<'a>, keeps_replaced: bool) -> Self {
        let mut changes = Vec::from_iter(run.all_ops().filter_map(|op| match op.request {
            Request::Auth(change) if may_take_effect(op) => Some((op, change)),
            _ => None,
        }));
        changes.sort_by_key(|(op, _)| op.call);
        let mut builder = Builder {
            keeps_replaced,
            ..Builder::default()
        };
        for (op, change) in &changes {
            builder.add(op, change);
        }
        let mut accounts = builder.build(run);
        changes.retain(|(op, _)| !run.was_judged(op));
        for (op, change) in changes {
            let state = accounts.during(Window::linearizable(op));
            let increments = match change {
                AuthRequest::Enable => No,
                AuthRequest::Disable => state.is_enabled(),
                AuthRequest::UserGrantRole { user, role } => !state.has_role(user, role),
                _ => Yes,
            };
            // A request with an unknown outcome may be applied to any later state.
            if increments.is_possible() || op.class != Class::Ok {
                accounts.possible_increments.push(op.call);
            }
            if increments.is_certain() && op.class == Class::Ok {
                accounts.certain_increments.push(op.latest());
            }
        }
        accounts.certain_increments.sort_unstable();
        accounts
    }
}

pub(super) fn may_take_effect(op: &Op<'_>) -> bool {
    op.class != Class::Definite && AuthError::of(op).is_none()
}

impl<'a> Builder<'a> {
    fn add(&mut self, op: &Op<'a>, change: &'a AuthRequest) {
        use AuthRequest as A;
        let set = |value| Change::by(op, value);
        // A client's empty label stands for a hash, an empty password or none. The harness's matches no login.
        let is_known = |label: &str| !label.is_empty() || op.client.is_none();
        let set_password = |label: &'a str| {
            Change::by(
                op,
                if is_known(label) {
                    Password::Label(label)
                } else {
                    Password::Unknown
                },
            )
        };
        match change {
            A::Enable => self.enabled.push(set(Yes)),
            A::Disable => self.enabled.push(set(No)),
            A::UserAdd { user, password } => {
                let user = self.user(user);
                user.exists.push(set(Yes));
                user.password.push(set_password(password));
                user.is_passwordless
                    .push(set((Maybe | is_known(password)) & password.is_empty()));
            }
            A::UserDelete { user } => self.user(user).exists.push(set(No)),
            A::UserChangePassword { user, password } => {
                self.user(user).password.push(set_password(password))
            }
            A::UserGrantRole { user, role } => self
                .user(user)
                .roles
                .entry(role)
                .or_default()
                .push(set(Yes)),
            A::UserRevokeRole { user, role } => {
                self.user(user).roles.entry(role).or_default().push(set(No))
            }
            A::RoleAdd { role } => self.role(role).exists.push(set(Yes)),
            A::RoleDelete { role } => self.role(role).exists.push(set(No)),
            A::RoleGrantPermission {
                role,
                access,
                key,
                range_end,
            } => {
                self.role(role)
                    .add(key, range_end, Change::by(op, Some(*access)));
            }
            A::RoleRevokePermission {
                role,
                key,
                range_end,
            } => {
                self.role(role).add(key, range_end, Change::by(op, None));
            }
        }
    }

    fn user(&mut self, name: &'a str) -> &mut UserChanges<'a> {
        self.users.entry(name).or_default()
    }

    fn role(&mut self, name: &'a str) -> &mut RoleChanges<'a> {
        self.roles.entry(name).or_default()
    }

    fn build(&self, run: &Run<'_>) -> Accounts<'a> {
        Accounts {
            carried: CarriedAccounts::of(run),
            segment_start: run.segment_start(),
            enabled: register(No, &self.enabled),
            users: self
                .users
                .iter()
                .map(|(name, user)| (*name, self.build_user(user)))
                .collect(),
            roles: self
                .roles
                .iter()
                .map(|(name, role)| (*name, build_role(role, self.keeps_replaced)))
                .collect(),
            possible_increments: Vec::new(),
            certain_increments: Vec::new(),
        }
    }

    fn build_user(&self, user: &UserChanges<'a>) -> User<'a> {
        let roles = user.roles.iter().map(|(name, grants)| {
            let role_exists = self.roles.get(name).map_or(&[][..], |role| &role.exists);
            (*name, grant(grants.clone(), &[&user.exists, role_exists]))
        });
        User {
            exists: register(No, &user.exists),
            is_passwordless: register(No, &user.is_passwordless),
            password: register(Password::Unset, &user.password),
            roles: roles.collect(),
        }
    }
}

fn build_role<'a>(role: &RoleChanges<'a>, keeps_replaced: bool) -> Role<'a> {
    let mut permissions = Vec::new();
    for (key, ranges) in &role.permissions {
        let may_repeat = ranges.len() > 1;
        for (range_end, changes) in ranges {
            let was_granted =
                |access: &Access| changes.iter().any(|change| change.value == Some(*access));
            for access in [Access::Read, Access::Write, Access::ReadWrite]
                .into_iter()
                .filter(was_granted)
            {
                let changes = changes
                    .iter()
                    .map(|change| effect_on(access, change, may_repeat && keeps_replaced));
                permissions.push(Permission {
                    access,
                    key,
                    range_end,
                    end: exclusive_end(key, range_end),
                    may_repeat,
                    is_granted: grant(changes.collect(), &[&role.exists]),
                });
            }
        }
    }
    Role {
        exists: register(No, &role.exists),
        permissions,
    }
}

/// The register of a grant that is also removed when one of its `owners`, a user or a role, is deleted.
fn grant(mut changes: Changes, owners: &[&[Change<Truth>]]) -> Fact {
    let first = changes.first().map_or(0, |change| change.earliest);
    let last = changes
        .iter()
        .map(|change| change.latest)
        .max()
        .unwrap_or(0);
    for exists in owners {
        for deletion in exists
            .iter()
            .filter(|change| change.value == No && change.latest >= first)
        {
            changes.push(deletion.clone());
            if deletion.is_certain && deletion.earliest > last {
                break;
            }
        }
    }
    register(No, &changes)
}

fn register<T: Copy>(initial: T, changes: &[Change<T>]) -> Register<T> {
    let changes = changes.iter().cloned();
    [Change::initial(initial)]
        .into_iter()
        .chain(changes)
        .collect()
}

impl<'a> RoleChanges<'a> {
    fn add(&mut self, key: &'a Bytes, range_end: &'a Bytes, change: Change<Option<Access>>) {
        self.permissions
            .entry(key)
            .or_default()
            .entry(range_end)
            .or_default()
            .push(change);
    }
}

/// The effect of a grant or revocation on the permission that has the same range and this `access`.
fn effect_on(access: Access, change: &Change<Option<Access>>, may_keep: bool) -> Change<Truth> {
    let may_survive = may_keep && change.value.is_some_and(|granted| granted != access);
    Change {
        is_certain: change.is_certain && !may_survive,
        ..change.with((change.value == Some(access)).into())
    }
}

fn exclusive_end(key: &Bytes, range_end: &Bytes) -> Option<Vec<u8>> {
    match range_end.as_slice() {
        [] => Some([key.as_slice(), &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}
