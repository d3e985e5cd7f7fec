//! Checks permissions when a request is applied (server/etcdserver/apply_auth.go).

use super::{Caller, Server};
use crate::Error;
use crate::auth::{Asker, AuthInfo};
use crate::bugs::Bug;
use crate::request::Body;

impl Server {
    /// Refuses a user who may not write all keys of a lease that is to be renewed, as this member knows them;
    /// nobody while auth is off.
    /// Fails with [`Error::InvalidAuthToken`], [`Error::UserEmpty`], [`Error::PermissionDenied`],
    /// [`Error::AuthOldRevision`].
    pub async fn may_renew(&self, caller: &Caller, lease: i64) -> Result<(), Error> {
        match self.looked_at(caller).await? {
            Some(who) => self.asker(&who).may_write_lease(lease),
            None => Ok(()),
        }
    }

    /// Refuses a user who may not read all keys of all these leases; nobody while auth is off.
    pub async fn may_list(&self, caller: &Caller, leases: &[i64]) -> Result<(), Error> {
        let Some(who) = self.looked_at(caller).await? else {
            return Ok(());
        };
        if self.auth.is_admin(&who).is_ok() {
            return Ok(());
        }
        let keys = leases.iter().filter_map(|id| self.lessor.keys(*id).ok());
        let mut keys = keys.flatten();
        keys.try_for_each(|key| self.auth.may_range(&who, &key, &[]))
    }

    /// Who asks for something that is not in the log; nobody while auth is off.
    async fn looked_at(&self, caller: &Caller) -> Result<Option<AuthInfo>, Error> {
        self.logged_in(caller).await?;
        // Planted CVE-2026-33413: the right code asks who it is.
        match self.bugs().has(Bug::NoLogIn) {
            true => Ok(None),
            false => self.who(caller).await,
        }
    }

    /// Refuses what this user may not do. The same on every member: it depends on the log alone.
    pub(super) fn authorize(&self, who: &AuthInfo, body: &Body) -> Result<(), Error> {
        let auth = &*self.auth;
        match body {
            Body::Put(put) => self.asker(who).may_put(put),
            Body::DeleteRange(delete) => self.asker(who).may_delete(delete),
            Body::Txn(txn) => self.asker(who).may_txn(txn),
            Body::LeaseRevoke(revoke) => self.asker(who).may_write_lease(revoke.id),
            Body::UserGet(get) if get.name == who.user => Ok(()),
            Body::RoleGet(get) if auth.has_role(&who.user, &get.role) => Ok(()),
            Body::AuthEnable(_)
            | Body::AuthDisable(_)
            | Body::AuthList(_)
            | Body::UserAdd(_)
            | Body::UserGet(_)
            | Body::UserDelete(_)
            | Body::UserChangePassword(_)
            | Body::UserGrantRole(_)
            | Body::UserRevokeRole(_)
            | Body::RoleAdd(_)
            | Body::RoleGet(_)
            | Body::RoleDelete(_)
            | Body::RoleGrantPermission(_)
            | Body::RoleRevokePermission(_) => auth.is_admin(who),
            Body::Compaction(_)
            | Body::LeaseGrant(_)
            | Body::Alarm(_)
            | Body::Authenticate(_)
            | Body::Publish(_) => Ok(()),
        }
    }

    pub(super) fn asker<'a>(
        &'a self,
        who: &'a AuthInfo,
    ) -> Asker<'a, impl Fn(i64) -> Vec<Vec<u8>> + 'a> {
        Asker {
            auth: &self.auth,
            who,
            keys_of: |lease| self.lessor.keys(lease).unwrap_or_default(),
            bugs: self.bugs(),
        }
    }
}
