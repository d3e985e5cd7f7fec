//! Changes to users and roles, and the permission checks that etcd makes when it applies an entry.

use std::io;

use api::pb::authpb::permission::Type;
use api::pb::authpb::{Permission, Role, User};
use api::pb::etcdserverpb::TxnRequest;
use api::pb::etcdserverpb::request_op::Request;
use api::pb::storagepb::{InternalRequest, RequestHeader};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use super::keys::operations;
use super::{Applier, Effect};

const ROOT: &str = "root";
/// etcd's default `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

fn is_root(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// The hash to store for a password. etcd 3.4 writes the password itself to the WAL, and later releases its hash.
fn password_hash(password: &str, hashed: &str) -> io::Result<Option<Vec<u8>>> {
    if hashed.is_empty() && !password.is_empty() {
        let hash = bcrypt::hash(password, BCRYPT_COST).map_err(io::Error::other)?;
        return Ok(Some(hash.into_bytes()));
    }
    Ok(STANDARD.decode(hashed).ok())
}

/// The exclusive end of a range in etcd's notation. `None` if it has no end.
fn exclusive_end(key: &[u8], range_end: &[u8]) -> Option<Vec<u8>> {
    match range_end {
        [] => Some([key, &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}

impl Applier<'_, '_> {
    fn row<M: Message + Default>(&self, bucket: &str, name: &str) -> Option<M> {
        M::decode(
            self.contents
                .bucket(bucket)
                .get(name.as_bytes())?
                .as_slice(),
        )
        .ok()
    }

    fn user(&self, name: &str) -> Option<User> {
        self.row("authUsers", name)
    }

    fn role(&self, name: &str) -> Option<Role> {
        self.row("authRoles", name)
    }

    fn save_user(&mut self, user: &User) {
        let users = self.contents.bucket_mut("authUsers");
        users.insert(user.name.clone(), user.encode_to_vec());
    }

    fn save_role(&mut self, role: &Role) {
        let roles = self.contents.bucket_mut("authRoles");
        roles.insert(role.name.clone(), role.encode_to_vec());
    }

    fn is_auth_enabled(&self) -> bool {
        let flag = self.contents.bucket("auth").get(&b"authEnabled"[..]);
        flag.is_some_and(|flag| flag == &[1])
    }

    fn set_auth_enabled(&mut self, is_enabled: bool) {
        let auth = self.contents.bucket_mut("auth");
        auth.insert(b"authEnabled".into(), vec![is_enabled.into()]);
    }

    fn auth_revision(&self) -> u64 {
        let value = self.contents.bucket("auth").get(&b"authRevision"[..]);
        let bytes = value.and_then(|value| value.as_slice().try_into().ok());
        bytes.map_or(0, u64::from_be_bytes)
    }

    fn is_admin(&self, sender: &RequestHeader) -> bool {
        !self.is_auth_enabled()
            || self
                .user(&sender.username)
                .is_some_and(|user| is_root(&user))
    }

    /// Whether the sender's roles together cover a range for reading or writing.
    fn may_access(
        &self,
        sender: &RequestHeader,
        access: Type,
        key: &[u8],
        range_end: &[u8],
    ) -> bool {
        if !self.is_auth_enabled() {
            return true;
        }
        let is_current = sender.auth_revision >= self.auth_revision().max(1);
        let Some(user) = self.user(&sender.username).filter(|_| is_current) else {
            return false;
        };
        if is_root(&user) {
            return true;
        }
        let roles = user.roles.iter().filter_map(|name| self.role(name));
        let mut granted = Vec::from_iter(roles.flat_map(|role| role.key_permission));
        granted.retain(|permission| [access, Type::Readwrite].contains(&permission.perm_type()));
        granted.sort_by(|left, right| left.key.cmp(&right.key));
        let (mut covered, end) = (key.to_vec(), exclusive_end(key, range_end));
        for permission in granted {
            if permission.key > covered {
                break;
            }
            match exclusive_end(&permission.key, &permission.range_end) {
                Some(granted_end) => covered = covered.max(granted_end),
                None => return true,
            }
        }
        *covered > *key && end.is_some_and(|end| covered >= end)
    }

    pub(super) fn may_use_lease(&self, sender: &RequestHeader, id: i64) -> bool {
        let mut keys = self.lease_keys.get(&id).into_iter().flatten();
        self.is_admin(sender) || keys.all(|key| self.may_access(sender, Type::Write, key, &[]))
    }

    /// Whether the sender has the permissions for every operation in both branches of a transaction.
    pub(super) fn may_run(&self, sender: &RequestHeader, txn: &TxnRequest) -> bool {
        let may_read = |key: &[u8], end: &[u8]| self.may_access(sender, Type::Read, key, end);
        self.may_run_on_old_releases(sender, txn)
            && operations(txn).all(|operation| match operation {
                Request::RequestRange(range) => may_read(&range.key, &range.range_end),
                Request::RequestPut(put) => {
                    self.may_use_lease(sender, put.lease)
                        && (!put.prev_kv || may_read(&put.key, &[]))
                }
                Request::RequestDeleteRange(_) => true,
                Request::RequestTxn(nested) => self.may_run(sender, nested),
            })
    }

    /// Checks a transaction's permissions as old etcd releases do when they apply it, ignoring its Range operations and
    /// nested transactions.
    pub(super) fn may_run_on_old_releases(&self, sender: &RequestHeader, txn: &TxnRequest) -> bool {
        let may = |access, key: &[u8], end: &[u8]| self.may_access(sender, access, key, end);
        let mut compares = txn.compare.iter();
        compares.all(|compare| may(Type::Read, &compare.key, &compare.range_end))
            && operations(txn).all(|operation| match operation {
                Request::RequestPut(put) => may(Type::Write, &put.key, &[]),
                Request::RequestDeleteRange(delete) => {
                    let (key, end) = (&delete.key, &delete.range_end);
                    may(Type::Write, key, end) && (!delete.prev_kv || may(Type::Read, key, end))
                }
                Request::RequestRange(_) | Request::RequestTxn(_) => true,
            })
    }

    /// Applies the request if it is a valid change to users, roles or the auth flag.
    pub(super) fn change_auth(
        &mut self,
        sender: &RequestHeader,
        request: InternalRequest,
    ) -> io::Result<Effect> {
        if !self.is_admin(sender) {
            return Ok(Effect::Unchanged);
        }
        let is_enabled = self.is_auth_enabled();
        if request.auth_enable.is_some() {
            let is_applied = !is_enabled && self.user(ROOT).is_some_and(|user| is_root(&user));
            if is_applied {
                self.set_auth_enabled(true);
            }
            // This is the only change that keeps the auth revision.
            return Ok(Effect::changed_if(is_applied));
        }
        let grant = request.auth_role_grant_permission.as_ref();
        if let Some(Permission { key, range_end, .. }) = grant.and_then(|grant| grant.perm.as_ref())
            && (key.is_empty() || exclusive_end(key, range_end).is_some_and(|end| end <= *key))
        {
            return Ok(Effect::Ambiguous(
                "grants an invalid range, which only old releases accept; it is left out",
            ));
        }
        let is_changed = if request.auth_disable.is_some() {
            if is_enabled {
                self.set_auth_enabled(false);
            }
            is_enabled
        } else if let Some(user) = self.changed_user(&request)? {
            self.save_user(&user);
            true
        } else if let Some(role) = self.changed_role(&request) {
            self.save_role(&role);
            true
        } else if let Some(delete) = &request.auth_user_delete {
            let users = self.contents.bucket_mut("authUsers");
            (!is_enabled || delete.name != ROOT) && users.remove(delete.name.as_bytes()).is_some()
        } else if let Some(delete) = &request.auth_role_delete {
            (!is_enabled || delete.role != ROOT) && self.delete_role(&delete.role)
        } else {
            false
        };
        if is_changed {
            let revision = self.auth_revision().saturating_add(1).to_be_bytes();
            self.contents
                .bucket_mut("auth")
                .insert(b"authRevision".into(), revision.into());
        }
        Ok(Effect::changed_if(is_changed))
    }

    /// The user record as it is after the request, if the request validly adds or changes a user.
    fn changed_user(&self, request: &InternalRequest) -> io::Result<Option<User>> {
        let with_password = |user: Option<User>, password: &str, hashed: &str| {
            let Some(user) = user else { return Ok(None) };
            if user.options.is_some_and(|options| options.no_password) {
                return Ok(Some(user));
            }
            Ok(password_hash(password, hashed)?.map(|password| User { password, ..user }))
        };
        if let Some(add) = &request.auth_user_add {
            let is_new = !add.name.is_empty() && self.user(&add.name).is_none();
            let user = is_new.then(|| User {
                name: add.name.clone().into(),
                options: Some(add.options.unwrap_or_default()),
                ..User::default()
            });
            return with_password(user, &add.password, &add.hashed_password);
        }
        if let Some(change) = &request.auth_user_change_password {
            return with_password(
                self.user(&change.name),
                &change.password,
                &change.hashed_password,
            );
        }
        Ok(self.user_with_changed_roles(request))
    }

    fn user_with_changed_roles(&self, request: &InternalRequest) -> Option<User> {
        if let Some(grant) = &request.auth_user_grant_role {
            let mut user = self.user(&grant.user)?;
            let position = user.roles.binary_search(&grant.role).err()?;
            user.roles.insert(position, grant.role.clone());
            return (grant.role == ROOT || self.role(&grant.role).is_some()).then_some(user);
        }
        let revoke = request.auth_user_revoke_role.as_ref()?;
        let mut user = self.user(&revoke.name)?;
        let position = user.roles.iter().position(|role| *role == revoke.role)?;
        user.roles.remove(position);
        let is_protected = self.is_auth_enabled() && revoke.name == ROOT && revoke.role == ROOT;
        (!is_protected).then_some(user)
    }

    /// The role record as it is after the request, if the request validly adds or changes a role.
    fn changed_role(&self, request: &InternalRequest) -> Option<Role> {
        if let Some(add) = &request.auth_role_add {
            return (!add.name.is_empty() && self.role(&add.name).is_none()).then(|| Role {
                name: add.name.clone().into(),
                key_permission: Vec::new(),
            });
        }
        if let Some(grant) = &request.auth_role_grant_permission {
            let (mut role, new) = (self.role(&grant.name)?, grant.perm.clone()?);
            let granted = &mut role.key_permission;
            // Like etcd, this looks only at the first permission with the same key.
            match granted.iter_mut().find(|old| old.key == new.key) {
                Some(old) if old.range_end == new.range_end => *old = new,
                _ => granted.push(new),
            }
            granted.sort_by(|left, right| left.key.cmp(&right.key));
            return Some(role);
        }
        let revoke = request.auth_role_revoke_permission.as_ref()?;
        let mut role = self.role(&revoke.role)?;
        let count = role.key_permission.len();
        role.key_permission
            .retain(|old| old.key != revoke.key || old.range_end != revoke.range_end);
        (role.key_permission.len() < count).then_some(role)
    }

    /// Deletes a role and revokes it from all users. Returns whether the role existed.
    fn delete_role(&mut self, name: &str) -> bool {
        if self
            .contents
            .bucket_mut("authRoles")
            .remove(name.as_bytes())
            .is_none()
        {
            return false;
        }
        let rows = self.contents.bucket("authUsers").values();
        for mut user in Vec::from_iter(rows.flat_map(|row| User::decode(row.as_slice()))) {
            user.roles.retain(|role| role != name);
            self.save_user(&user);
        }
        true
    }
}
