//! Checks permissions when a request is applied (server/etcdserver/apply_auth.go).

use super::{Caller, Server};
use crate::Error;
use crate::auth::{Asker, AuthInfo};
use crate::bugs::Bug;
use crate::request::Body;

impl Server {
    /// Checks that the caller may write all keys that this member knows to be attached to the lease.
    /// Always passes while auth is disabled.
    /// Fails with [`Error::InvalidAuthToken`], [`Error::UserEmpty`], [`Error::PermissionDenied`],
    /// [`Error::AuthOldRevision`].
    pub(crate) async fn may_renew(&self, caller: &Caller, lease: i64) -> Result<(), Error> {
        match self.authenticate_local(caller).await? {
            Some(who) => self.asker(&who).may_write_lease(lease),
            None => Ok(()),
        }
    }

    /// Checks that the caller may read all keys of these leases. Always passes while auth is disabled.
    pub(crate) async fn may_list(&self, caller: &Caller, leases: &[i64]) -> Result<(), Error> {
        let Some(who) = self.authenticate_local(caller).await? else {
            return Ok(());
        };
        if self.auth.is_admin(&who).is_ok() {
            return Ok(());
        }
        leases
            .iter()
            .filter_map(|id| self.lessor.keys(*id).ok())
            .flatten()
            .try_for_each(|key| self.auth.may_range(&who, &key, &[]))
    }

    /// Authenticates a request that bypasses the raft log. Returns `None` while auth is disabled.
    async fn authenticate_local(&self, caller: &Caller) -> Result<Option<AuthInfo>, Error> {
        self.logged_in(caller).await?;
        // Planted CVE-2026-33413: the correct code authenticates the caller.
        if self.bugs().has(Bug::NoLogIn) {
            return Ok(None);
        }
        self.who(caller).await
    }

    /// Checks a request's permissions. The result depends only on the raft log, so all members agree.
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
