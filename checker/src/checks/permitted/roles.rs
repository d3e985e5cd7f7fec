//! Follows users' permissions through time, from the auth changes in the records.

use std::collections::HashMap;

use crate::history::words::{Detail, range};
use crate::history::{Access, AuthRequest, Bytes, Request};
use crate::run::{Class, Run};

/// The role that may do everything.
const ROOT: &str = "root";

/// Users with their roles, and roles with their permissions. What is not known for certain counts as
/// granted.
#[derive(Default)]
pub(super) struct Roles<'a> {
    roles_of: HashMap<&'a str, Vec<&'a str>>,
    permissions: HashMap<&'a str, Vec<Permission<'a>>>,
    /// By member: when it logged somebody in, as the times of answer and request. With auth off it
    /// would refuse that.
    log_ins: HashMap<&'a str, Vec<(u64, u64)>>,
    /// By member: when a process of it started or ended.
    changes: HashMap<&'a str, Vec<u64>>,
    /// From when to when auth may have been switched off.
    off: Vec<(u64, u64)>,
}

struct Permission<'a> {
    access: Access,
    key: &'a Bytes,
    range_end: &'a Bytes,
    /// The first key behind it; none where it has no end.
    end: Option<Vec<u8>>,
    /// When it was asked for, and the latest time at which it came into force.
    granted: (u64, u64),
    /// When it was gone for certain.
    until: u64,
}

/// When a request was judged, and whether the member may have done that by what it knew itself.
#[derive(Clone, Copy)]
pub(super) struct When {
    pub(super) from: u64,
    pub(super) until: u64,
    pub(super) locally: bool,
}

impl<'a> Roles<'a> {
    pub(super) fn of(run: &Run<'a>) -> Self {
        let mut roles = Self::default();
        for event in run.processes() {
            let changes = roles.changes.entry(&event.member).or_default();
            changes.push(event.at);
        }
        let mut taken_back = Vec::new();
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            match op.request {
                Request::Authenticate { .. } if op.class == Class::Ok => {
                    let log_ins = roles.log_ins.entry(op.member).or_default();
                    log_ins.push((op.latest(), op.call));
                }
                Request::Auth(AuthRequest::Disable) => roles.off.push((op.call, op.latest())),
                Request::Auth(AuthRequest::UserGrantRole { user, role }) => {
                    roles.roles_of.entry(user).or_default().push(role);
                }
                Request::Auth(AuthRequest::RoleGrantPermission {
                    role,
                    access,
                    key,
                    range_end,
                }) => {
                    let permission = Permission {
                        access: *access,
                        key,
                        range_end,
                        end: end_of(key, range_end),
                        granted: (op.call, op.latest()),
                        until: u64::MAX,
                    };
                    roles.permissions.entry(role).or_default().push(permission);
                }
                Request::Auth(AuthRequest::RoleRevokePermission {
                    role,
                    key,
                    range_end,
                }) if op.class == Class::Ok => taken_back.push((op, role, key, range_end)),
                _ => {}
            }
        }
        for (op, role, key, range_end) in taken_back {
            let of_role = roles.permissions.get_mut(role.as_str());
            for one in of_role.into_iter().flatten() {
                let same = (one.key, one.range_end) == (key, range_end);
                if same && one.granted.1 < op.call {
                    one.until = one.until.min(op.latest());
                }
            }
        }
        let log_ins = roles.log_ins.values_mut();
        log_ins.for_each(|log_ins| log_ins.sort_unstable());
        roles
    }

    /// Whether this member had auth on for certain, all this time.
    pub(super) fn are_in_force(&self, member: &str, when: When) -> bool {
        let log_ins = self.log_ins.get(member).map_or(&[][..], Vec::as_slice);
        let before = log_ins.partition_point(|(answered, _)| *answered < when.from);
        let Some((_, since)) = before.checked_sub(1).map(|last| log_ins[last]) else {
            return false;
        };
        let mut off = self.off.iter();
        !self.was_restarted(member, since, when.until)
            && !off.any(|(from, until)| *from <= when.until && *until >= since)
    }

    /// Whether a process of this member started or ended in this time. One that starts anew may know less for a while.
    pub(super) fn was_restarted(&self, member: &str, from: u64, until: u64) -> bool {
        let mut changes = self.changes.get(member).into_iter().flatten();
        changes.any(|at| (from..=until).contains(at))
    }

    /// Whether the user may have been allowed to use all keys of a range so, at some moment of these.
    pub(super) fn may_allow(
        &self,
        user: &str,
        access: Access,
        (key, range_end): (&Bytes, &Bytes),
        when: When,
    ) -> bool {
        let roles = self.roles_of.get(user).map_or(&[][..], Vec::as_slice);
        if roles.contains(&ROOT) {
            return true;
        }
        let held = |at: &[u8]| {
            let all = roles.iter().filter_map(|role| self.permissions.get(role));
            all.flatten()
                .filter(|one| one.access == Access::ReadWrite || one.access == access)
                .filter(|one| one.granted.0 <= when.until)
                .filter(|one| when.locally || when.from <= one.until)
                .filter(|one| one.key.as_slice() <= at)
                .filter(|one| one.end.as_deref().is_none_or(|end| end > at))
                .map(|one| one.end.as_deref())
                // No end is the farthest.
                .max_by_key(|end| (end.is_none(), *end))
        };
        // Permissions that touch count as one.
        let mut at = key.as_slice();
        loop {
            match held(at) {
                None => return false,
                Some(None) => return true,
                Some(Some(end)) => match range_end.as_slice() {
                    [] => return true,
                    to if to != [0] && to <= end => return true,
                    _ => at = end,
                },
            }
        }
    }

    /// What the user's roles say, for sentences.
    pub(super) fn describe(&self, user: &str) -> String {
        let roles = self.roles_of.get(user).into_iter().flatten();
        let permissions = roles.filter_map(|role| self.permissions.get(role));
        let mut allowed: Vec<_> = permissions.flatten().map(Permission::describe).collect();
        allowed.sort();
        allowed.dedup();
        match allowed.as_slice() {
            [] => "nothing".to_owned(),
            some => some.join(", "),
        }
    }
}

impl Permission<'_> {
    fn describe(&self) -> String {
        let verb = match self.access {
            Access::ReadWrite => "read and write",
            Access::Read => "read",
            Access::Write => "write",
        };
        format!("{verb} {}", range(self.key, self.range_end, Detail::SHORT))
    }
}

/// The first key behind a range, bounds as in requests.
fn end_of(key: &Bytes, range_end: &Bytes) -> Option<Vec<u8>> {
    match range_end.as_slice() {
        [] => Some([key.as_slice(), &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}
