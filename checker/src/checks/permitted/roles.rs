//! Tracks users' permissions over time, from the recorded auth changes.

use std::collections::HashMap;

use super::needs::NO_RANGE_END;
use crate::history::words::{Detail, range};
use crate::history::{Access, AuthRequest, Bytes, Request, TxnOp};
use crate::run::{Class, Op, Run};

const ROOT: &str = "root";

/// The roles of each user and the permissions of each role. If in doubt, a permission counts as granted.
#[derive(Default)]
pub(crate) struct Roles<'a> {
    roles_of: HashMap<&'a str, Vec<&'a str>>,
    permissions: HashMap<&'a str, Vec<Permission<'a>>>,
    /// Each member's successful logins, as (response time, request time). A login proves that the member had auth
    /// enabled.
    log_ins: HashMap<&'a str, Vec<(u64, u64)>>,
    /// The times of each member's process starts and exits.
    changes: HashMap<&'a str, Vec<u64>>,
    /// The time spans in which auth may have been disabled.
    off: Vec<(u64, u64)>,
    /// Whether a user may have lost a permission in a way that `permissions` does not track.
    has_untracked_losses: bool,
}

struct Permission<'a> {
    access: Access,
    key: &'a Bytes,
    range_end: &'a Bytes,
    /// The exclusive end of the range; `None` if it is unbounded.
    end: Option<Vec<u8>>,
    /// When the request to grant the permission was sent, and the latest time at which that grant can have taken
    /// effect.
    granted: (u64, u64),
    /// The time by which the permission was certainly revoked.
    until: u64,
}

/// The time span of a request's permission check, and whether the member may have used stale local state.
#[derive(Clone, Copy)]
pub(super) struct CheckWindow {
    pub(super) from: u64,
    pub(super) until: u64,
    pub(super) locally: bool,
}

impl<'a> Roles<'a> {
    pub(crate) fn of(run: &Run<'a>) -> Self {
        let mut roles = Self::default();
        for event in run.processes() {
            let changes = roles.changes.entry(&event.member).or_default();
            changes.push(event.at);
        }
        let mut revoked = Vec::new();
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
                    let of_role = roles.permissions.entry(role).or_default();
                    // A grant replaces an earlier one for the same keys.
                    roles.has_untracked_losses |= of_role
                        .iter()
                        .any(|earlier| earlier.key == key && earlier.access != *access);
                    of_role.push(permission);
                }
                Request::Auth(AuthRequest::RoleRevokePermission {
                    role,
                    key,
                    range_end,
                }) if op.class == Class::Ok => revoked.push((op, role, key, range_end)),
                Request::Auth(
                    AuthRequest::RoleRevokePermission { .. }
                    | AuthRequest::UserRevokeRole { .. }
                    | AuthRequest::RoleDelete { .. }
                    | AuthRequest::UserDelete { .. },
                ) => roles.has_untracked_losses = true,
                _ => {}
            }
        }
        for (op, role, key, range_end) in revoked {
            let of_role = roles.permissions.get_mut(role.as_str());
            for permission in of_role.into_iter().flatten() {
                let same = (permission.key, permission.range_end) == (key, range_end);
                if same && permission.granted.1 < op.call {
                    permission.until = permission.until.min(op.latest());
                }
            }
        }
        let log_ins = roles.log_ins.values_mut();
        log_ins.for_each(|log_ins| log_ins.sort_unstable());
        roles
    }

    /// Whether the member certainly had auth enabled throughout this time span.
    pub(super) fn are_in_force(&self, member: &str, when: CheckWindow) -> bool {
        let log_ins = self.log_ins.get(member).map_or(&[][..], Vec::as_slice);
        let before = log_ins.partition_point(|(answered, _)| *answered < when.from);
        let Some((_, since)) = before.checked_sub(1).map(|last| log_ins[last]) else {
            return false;
        };
        let mut off = self.off.iter();
        !self.was_restarted(member, since, when.until)
            && !off.any(|(from, until)| *from <= when.until && *until >= since)
    }

    /// Whether the member started or exited in this time span. A restarted member may have stale state for a while.
    pub(super) fn was_restarted(&self, member: &str, from: u64, until: u64) -> bool {
        let mut changes = self.changes.get(member).into_iter().flatten();
        changes.any(|at| (from..=until).contains(at))
    }

    /// Whether the user may have had this access to every key of the range, at some moment of the time span.
    pub(super) fn may_allow(
        &self,
        user: &str,
        access: Access,
        (key, range_end): (&Bytes, &Bytes),
        when: CheckWindow,
    ) -> bool {
        let roles = self.roles_of.get(user).map_or(&[][..], Vec::as_slice);
        if roles.contains(&ROOT) {
            return true;
        }
        let held = |at: &[u8]| {
            let all = roles.iter().filter_map(|role| self.permissions.get(role));
            all.flatten()
                .filter(|permission| {
                    permission.access == Access::ReadWrite || permission.access == access
                })
                .filter(|permission| permission.granted.0 <= when.until)
                .filter(|permission| when.locally || when.from <= permission.until)
                .filter(|permission| permission.key.as_slice() <= at)
                .filter(|permission| permission.end.as_deref().is_none_or(|end| end > at))
                .map(|permission| permission.end.as_deref())
                // An unbounded range reaches farthest.
                .max_by_key(|end| (end.is_none(), *end))
        };
        // Adjacent permissions are merged.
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

    /// Whether the user may have been allowed a transaction's writes, but not all of its reads.
    pub(crate) fn may_forbid_only_reads(&self, op: &Op<'_>) -> bool {
        let (Some(user), Request::Txn(txn)) = (op.user, op.request) else {
            return false;
        };
        [op.call, op.ret.unwrap_or(op.call)].into_iter().any(|at| {
            let when = CheckWindow {
                from: at,
                until: at,
                locally: false,
            };
            let allows = |access: Access, key: &Bytes, end: &Bytes| {
                self.may_allow(user, access, (key, end), when)
            };
            let (mut can_read, mut can_write) = (!self.has_untracked_losses, true);
            let mut is_nested = false;
            for step in txn.ops() {
                match step {
                    TxnOp::Range(read) => {
                        can_read &= allows(Access::Read, &read.key, &read.range_end)
                    }
                    TxnOp::Put(put) => can_write &= allows(Access::Write, &put.key, NO_RANGE_END),
                    TxnOp::Delete(delete) => {
                        can_write &= allows(Access::Write, &delete.key, &delete.range_end)
                    }
                    // Some releases do not check the permissions of nested transactions.
                    TxnOp::Txn(_) => is_nested = true,
                }
            }
            !can_read && (can_write || is_nested)
        })
    }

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

/// The exclusive end of a request's key range; `None` if it is unbounded.
fn end_of(key: &Bytes, range_end: &Bytes) -> Option<Vec<u8>> {
    match range_end.as_slice() {
        [] => Some([key.as_slice(), &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}
