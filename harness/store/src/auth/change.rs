//! Changes to users, roles and permissions. Each is written in the transaction of its raft entry.

use api::pb::authpb::{Permission, Role, User, UserAddOptions};
use api::pb::etcdserverpb as pb;
use prost::Message as _;

use super::{AuthStore, ENABLED_KEY, ROOT, State, has_role, password, permissions};
use crate::Error;
use crate::backend::{Batch, Bucket};

impl State {
    fn put_user(&mut self, batch: &mut Batch<'_>, name: &str, user: User) {
        batch.put(Bucket::AuthUsers, name.as_bytes(), &user.encode_to_vec());
        self.users.insert(name.to_owned(), user);
    }

    fn put_role(&mut self, batch: &mut Batch<'_>, name: &str, role: Role) {
        batch.put(Bucket::AuthRoles, name.as_bytes(), &role.encode_to_vec());
        self.roles.insert(name.to_owned(), role);
    }

    fn user(&self, name: &str) -> Result<User, Error> {
        self.users.get(name).cloned().ok_or(Error::UserNotFound)
    }

    fn role(&self, name: &str) -> Result<Role, Error> {
        self.roles.get(name).cloned().ok_or(Error::RoleNotFound)
    }
}

impl AuthStore {
    /// Bumps the auth revision and rebuilds the permission cache.
    fn record_change(&self, state: &mut State, batch: &mut Batch<'_>) {
        state.bump(batch, self.bugs);
        state.rebuild_permissions();
    }

    /// Enables auth without changing the auth revision.
    /// Fails with [`Error::RootUserNotExist`], [`Error::RootRoleNotExist`].
    pub fn enable(&self, batch: &mut Batch<'_>) -> Result<(), Error> {
        let mut state = self.write();
        if state.enabled {
            return Ok(());
        }
        let root = state.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
        if !has_role(root, ROOT) {
            return Err(Error::RootRoleNotExist);
        }
        batch.put(Bucket::Auth, ENABLED_KEY, &[1]);
        state.enabled = true;
        state.rebuild_permissions();
        self.tokens().enable();
        crate::info!("enabled authentication");
        Ok(())
    }

    pub fn disable(&self, batch: &mut Batch<'_>) {
        let mut state = self.write();
        if !state.enabled {
            return;
        }
        batch.put(Bucket::Auth, ENABLED_KEY, &[0]);
        state.bump(batch, self.bugs);
        state.enabled = false;
        self.tokens().disable();
        crate::info!("disabled authentication");
    }

    /// Adds a user with the hash in `hashed_password`; `password` is ignored.
    /// Fails with [`Error::UserEmpty`], [`Error::UserAlreadyExist`], or [`Error::NoPasswordUser`] if the hash is not
    /// valid base64.
    pub fn user_add(&self, batch: &mut Batch<'_>, r: &pb::AuthUserAddRequest) -> Result<(), Error> {
        if r.name.is_empty() {
            return Err(Error::UserEmpty);
        }
        let mut state = self.write();
        if state.users.contains_key(&r.name) {
            return Err(Error::UserAlreadyExist);
        }
        let options = r.options.unwrap_or(UserAddOptions { no_password: false });
        let password = if options.no_password {
            Vec::new()
        } else {
            password::decode(&r.hashed_password).ok_or(Error::NoPasswordUser)?
        };
        let user = User {
            name: r.name.clone().into_bytes(),
            password,
            roles: Vec::new(),
            options: Some(options),
        };
        state.put_user(batch, &r.name, user);
        self.record_change(&mut state, batch);
        Ok(())
    }

    /// Deletes a user and invalidates the user's tokens.
    /// Fails with [`Error::InvalidAuthManagement`] for root while auth is on, [`Error::UserNotFound`].
    pub fn user_delete(&self, batch: &mut Batch<'_>, name: &str) -> Result<(), Error> {
        let mut state = self.write();
        if state.enabled && name == ROOT {
            return Err(Error::InvalidAuthManagement);
        }
        state.users.remove(name).ok_or(Error::UserNotFound)?;
        batch.delete(Bucket::AuthUsers, name.as_bytes());
        self.record_change(&mut state, batch);
        self.tokens().invalidate(name);
        Ok(())
    }

    /// Sets a user's password hash to `hashed_password` and invalidates the user's tokens.
    /// Fails with [`Error::UserNotFound`], or [`Error::NoPasswordUser`] if the hash is not valid base64.
    pub fn user_change_password(
        &self,
        batch: &mut Batch<'_>,
        r: &pb::AuthUserChangePasswordRequest,
    ) -> Result<(), Error> {
        let mut state = self.write();
        let mut user = state.user(&r.name)?;
        user.password = if password::is_passwordless(&user) {
            Vec::new()
        } else {
            password::decode(&r.hashed_password).ok_or(Error::NoPasswordUser)?
        };
        state.put_user(batch, &r.name, user);
        self.record_change(&mut state, batch);
        self.tokens().invalidate(&r.name);
        Ok(())
    }

    /// Grants a role to a user. If the user already has it, nothing changes, not even the auth revision.
    /// Fails with [`Error::UserNotFound`], or [`Error::RoleNotFound`] for any role other than root.
    pub fn user_grant_role(
        &self,
        batch: &mut Batch<'_>,
        user: &str,
        role: &str,
    ) -> Result<(), Error> {
        let mut state = self.write();
        let mut changed = state.user(user)?;
        if role != ROOT {
            state.role(role)?;
        }
        if has_role(&changed, role) {
            return Ok(());
        }
        changed.roles.push(role.to_owned());
        changed.roles.sort();
        state.put_user(batch, user, changed);
        self.record_change(&mut state, batch);
        Ok(())
    }

    /// Revokes a role from a user.
    /// Fails with [`Error::InvalidAuthManagement`] for root's root role while auth is on, [`Error::UserNotFound`],
    /// [`Error::RoleNotGranted`].
    pub fn user_revoke_role(
        &self,
        batch: &mut Batch<'_>,
        user: &str,
        role: &str,
    ) -> Result<(), Error> {
        let mut state = self.write();
        if state.enabled && user == ROOT && role == ROOT {
            return Err(Error::InvalidAuthManagement);
        }
        let mut changed = state.user(user)?;
        if !has_role(&changed, role) {
            return Err(Error::RoleNotGranted);
        }
        changed.roles.retain(|held| held != role);
        state.put_user(batch, user, changed);
        self.record_change(&mut state, batch);
        Ok(())
    }

    pub fn role_add(&self, batch: &mut Batch<'_>, name: &str) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        let mut state = self.write();
        if state.roles.contains_key(name) {
            return Err(Error::RoleAlreadyExist);
        }
        let role = Role {
            name: name.as_bytes().to_vec(),
            key_permission: Vec::new(),
        };
        state.put_role(batch, name, role);
        state.bump(batch, self.bugs);
        Ok(())
    }

    /// Deletes a role and revokes it from all users.
    /// Fails with [`Error::InvalidAuthManagement`] for root while auth is on, [`Error::RoleNotFound`].
    pub fn role_delete(&self, batch: &mut Batch<'_>, name: &str) -> Result<(), Error> {
        let mut state = self.write();
        if state.enabled && name == ROOT {
            return Err(Error::InvalidAuthManagement);
        }
        state.roles.remove(name).ok_or(Error::RoleNotFound)?;
        batch.delete(Bucket::AuthRoles, name.as_bytes());
        let holders: Vec<_> = state
            .users
            .iter()
            .filter(|(_, user)| has_role(user, name))
            .map(|(name, user)| (name.clone(), user.clone()))
            .collect();
        for (user, mut changed) in holders {
            changed.roles.retain(|role| role != name);
            state.put_user(batch, &user, changed);
        }
        self.record_change(&mut state, batch);
        Ok(())
    }

    /// Grants a permission to a role, or changes the type of an existing permission on the same range.
    /// Fails with [`Error::InvalidAuthManagement`] for an invalid range, [`Error::RoleNotFound`].
    pub fn role_grant_permission(
        &self,
        batch: &mut Batch<'_>,
        role: &str,
        permission: &Permission,
    ) -> Result<(), Error> {
        if !permissions::valid(&permission.key, &permission.range_end) {
            return Err(Error::InvalidAuthManagement);
        }
        let mut state = self.write();
        let mut changed = state.role(role)?;
        let all = &mut changed.key_permission;
        // As in etcd, only the first of several permissions with the same start key is compared.
        let at = all.partition_point(|held| held.key < permission.key);
        match all.get_mut(at) {
            Some(held) if held.key == permission.key && held.range_end == permission.range_end => {
                held.perm_type = permission.perm_type;
            }
            _ => {
                all.push(permission.clone());
                all.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        state.put_role(batch, role, changed);
        self.record_change(&mut state, batch);
        Ok(())
    }

    /// Revokes the permission with exactly this range from a role.
    /// Fails with [`Error::RoleNotFound`], [`Error::PermissionNotGranted`].
    pub fn role_revoke_permission(
        &self,
        batch: &mut Batch<'_>,
        role: &str,
        key: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        let mut state = self.write();
        let mut changed = state.role(role)?;
        let all = &mut changed.key_permission;
        let count = all.len();
        all.retain(|held| held.key != key || held.range_end != end);
        if all.len() == count {
            return Err(Error::PermissionNotGranted);
        }
        state.put_role(batch, role, changed);
        self.record_change(&mut state, batch);
        Ok(())
    }
}
