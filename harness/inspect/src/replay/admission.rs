//! Decides whether etcd executed a committed request, or rejected it because of permissions or an alarm.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use api::pb::authpb::{self, permission};
use api::pb::storagepb::InternalRequest;
use checker::model::Store;
use datadir::{Error, Member, Wal};
use prost::Message as _;

use super::requests::{Operations, changes_alarms, changes_auth};
use crate::cluster::{Alarms, stored_alarms, update_alarms};
use crate::rights::{Applied, Rights};

/// Tracks users, roles and alarms through a WAL that starts at the first entry.
pub(super) struct TrackedAdmission {
    rights: Option<Rights>,
    alarms: Alarms,
    checks_reads: bool,
    is_untracked: bool,
}

impl TrackedAdmission {
    pub(super) fn new(checks_reads: bool) -> Self {
        Self {
            rights: None,
            alarms: Alarms::new(),
            checks_reads,
            is_untracked: false,
        }
    }

    pub(super) fn admit(&mut self, request: &InternalRequest, store: &Store) -> Applied {
        if let Some(alarm) = &request.alarm {
            update_alarms(&mut self.alarms, alarm);
        }
        if changes_auth(request) {
            if self.rights.is_none() && !self.is_untracked {
                self.rights = Rights::new(self.checks_reads);
                self.is_untracked = self.rights.is_none();
            }
            self.rights.iter().for_each(|rights| rights.change(request));
        }
        if self.is_untracked || !self.alarms.is_empty() {
            return Applied::Unsure;
        }
        let rights = self.rights.as_ref();
        rights.map_or(Applied::Yes, |rights| rights.applied(request, store))
    }
}

/// Infers permissions and alarms from a database, for the entries since they last changed.
pub(super) struct StoredAdmission {
    /// Permissions and alarms are known only for WAL entries after this index.
    known_after: u64,
    /// The indexes of the entries after the last alarm and before auth was enabled. No alarm or permission check
    /// rejected them.
    before_auth: Range<u64>,
    /// Each user's permissions, by user name. `None` if auth is disabled.
    users: Option<BTreeMap<Vec<u8>, UserRights>>,
    auth_revision: u64,
    /// Leases that may not have existed when a put referred to them, so that etcd may have rejected the put.
    pub(super) doubtful_leases: HashSet<i64>,
}

struct UserRights {
    is_root: bool,
    read_write: Vec<authpb::Permission>,
}

impl StoredAdmission {
    pub(super) fn read(member: &Member, wal: &Wal, from: u64) -> Result<Self, Error> {
        let (mut known_after, mut changed, mut named) = (0, HashSet::new(), HashSet::new());
        let (mut before_auth, mut may_have_auth) = (0..0, false);
        // The database of 3.4 may have leases and alarms from entries after its consistent index.
        for entry in wal.entries(from..=wal.last()) {
            let entry = entry?;
            let Some(request) = entry.request() else {
                continue;
            };
            if changes_auth(&request) || changes_alarms(&request) {
                known_after = entry.index;
            }
            if changes_alarms(&request) {
                before_auth.start = entry.index;
            }
            may_have_auth |= request
                .header
                .iter()
                .any(|header| !header.username.is_empty());
            if request.auth_enable.is_some() && !std::mem::replace(&mut may_have_auth, true) {
                before_auth.end = entry.index;
            }
            changed.extend(request.lease_grant.as_ref().map(|grant| grant.id));
            changed.extend(request.lease_revoke.as_ref().map(|revoke| revoke.id));
            named.extend(Operations::of(&request).puts.iter().map(|put| put.lease));
        }
        if !stored_alarms(member)?.is_empty() {
            (known_after, before_auth) = (u64::MAX, 0..0);
        }
        named.remove(&0);
        // A stored lease existed throughout, unless an entry granted or revoked it. That entry may be missing from a
        // WAL that ends before the database's index.
        if wal.last() >= member.meta.consistent_index {
            let stored = member.leases()?;
            for lease in stored.iter().filter(|lease| !changed.contains(*lease)) {
                named.remove(lease);
            }
        }
        let mut auth_revision = 0;
        for row in member.database.rows("auth")? {
            let row = row?;
            if row.key() == b"authRevision" {
                auth_revision = row.value().try_into().map_or(0, u64::from_be_bytes);
            }
        }
        Ok(Self {
            known_after,
            before_auth,
            users: member.meta.auth.then(|| read_users(member)).transpose()?,
            auth_revision,
            doubtful_leases: named,
        })
    }

    pub(super) fn admit(&self, index: u64, request: &InternalRequest) -> Applied {
        if self.before_auth.contains(&index) || index > self.known_after && self.permits(request) {
            Applied::Yes
        } else {
            Applied::Unsure
        }
    }

    /// Whether the permissions at this entry are known, and do not show that its user may send the request.
    pub(super) fn lacks_permission(&self, index: u64, request: &InternalRequest) -> bool {
        index > self.known_after && !self.permits(request)
    }

    fn permits(&self, request: &InternalRequest) -> bool {
        let Some(users) = &self.users else {
            return true;
        };
        let header = request.header.clone().unwrap_or_default();
        let user = users.get(header.username.as_bytes());
        let Some(user) = user.filter(|_| header.auth_revision >= self.auth_revision) else {
            return false;
        };
        let operations = Operations::of(request);
        // A lease needs permissions for all of its keys.
        let uses_lease =
            request.lease_revoke.is_some() || operations.puts.iter().any(|put| put.lease != 0);
        let puts = operations.puts.iter().map(|put| (&put.key, &[][..]));
        let mut ranges = puts
            .chain(
                operations
                    .deletes
                    .iter()
                    .map(|op| (&op.key, &op.range_end[..])),
            )
            .chain(
                operations
                    .ranges
                    .iter()
                    .map(|op| (&op.key, &op.range_end[..])),
            )
            .chain(
                operations
                    .compares
                    .iter()
                    .map(|op| (&op.key, &op.range_end[..])),
            );
        user.is_root
            || !uses_lease
                && ranges.all(|(key, end)| {
                    user.read_write
                        .iter()
                        .any(|granted| covers(granted, key, end))
                })
    }
}

fn covers(granted: &authpb::Permission, key: &[u8], end: &[u8]) -> bool {
    match (granted.range_end.as_slice(), end) {
        ([], _) => granted.key == key && end.is_empty(),
        _ if key < granted.key.as_slice() => false,
        ([0], _) => true,
        (granted_end, []) => key < granted_end,
        (granted_end, end) => end != [0] && end <= granted_end,
    }
}

fn read_users(member: &Member) -> Result<BTreeMap<Vec<u8>, UserRights>, Error> {
    let mut roles = BTreeMap::new();
    for row in member.database.rows("authRoles")? {
        let role = authpb::Role::decode(row?.value()).unwrap_or_default();
        roles.insert(role.name, role.key_permission);
    }
    let mut users = BTreeMap::new();
    for row in member.database.rows("authUsers")? {
        let user = authpb::User::decode(row?.value()).unwrap_or_default();
        let granted = user
            .roles
            .iter()
            .filter_map(|role| roles.get(role.as_bytes()))
            .flatten();
        let read_write =
            granted.filter(|granted| granted.perm_type() == permission::Type::Readwrite);
        let rights = UserRights {
            is_root: user.roles.iter().any(|role| role == "root"),
            read_write: read_write.cloned().collect(),
        };
        users.insert(user.name, rights);
    }
    Ok(users)
}
