//! Tracks permissions at each log entry, by applying auth changes to the embedded store's users and roles.

use std::time::Duration;

use api::pb::authpb::UserAddOptions;
use api::pb::etcdserverpb as pb;
use api::pb::storagepb::InternalRequest;
use checker::history::Bytes;
use checker::model::Store;
use failpoints::process::Temporary;
use store::auth::{Asker, AuthInfo, AuthStore};
use store::backend::{Backend, Options};
use store::bugs::{Bug, Bugs};
use store::server::strip_reads;
use tempfile::TempDir;

/// A placeholder password hash. Passwords do not matter here.
const PLACEHOLDER_HASH: &str = "AA==";

pub(crate) struct Rights {
    auth: AuthStore,
    backend: Backend,
    /// Whether all members check permissions for a transaction's reads. Before 3.7, only the serving member does.
    checks_reads: bool,
    _dir: Temporary<TempDir>,
}

/// Whether members applied a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    Yes,
    No,
    /// Whether members applied the request is unknown, for example because it depends on the etcd release.
    Unsure,
}

impl Rights {
    pub(crate) fn new(checks_reads: bool) -> Option<Self> {
        let dir = Temporary::create(tempfile::tempdir).ok()?;
        let options = Options {
            batch_interval: Duration::from_secs(3600),
            batch_limit: usize::MAX,
            bugs: Bugs::default(),
        };
        let backend = Backend::open(&dir.path().join("db"), options).ok()?;
        Some(Self {
            auth: AuthStore::open(&backend, 4, Bugs::default()),
            backend,
            checks_reads,
            _dir: dir,
        })
    }

    /// Applies the request if it is an auth change. A rejected request changes nothing.
    pub(crate) fn change(&self, request: &InternalRequest) {
        let (auth, auth_info) = (&self.auth, auth_info(request));
        let mut batch = self.backend.batch();
        let batch = &mut batch;
        if auth.is_enabled() && auth.is_admin(&auth_info).is_err() {
            return;
        }
        let r = request;
        let _ = if r.auth_enable.is_some() {
            auth.enable(batch)
        } else if r.auth_disable.is_some() {
            auth.disable(batch);
            Ok(())
        } else if let Some(user) = &r.auth_user_add {
            let options = Some(UserAddOptions { no_password: true });
            auth.user_add(
                batch,
                &pb::AuthUserAddRequest {
                    options,
                    ..user.clone()
                },
            )
        } else if let Some(user) = &r.auth_user_delete {
            auth.user_delete(batch, &user.name)
        } else if let Some(user) = &r.auth_user_change_password {
            let hashed_password = PLACEHOLDER_HASH.into();
            let user = pb::AuthUserChangePasswordRequest {
                hashed_password,
                ..user.clone()
            };
            auth.user_change_password(batch, &user)
        } else if let Some(grant) = &r.auth_user_grant_role {
            auth.user_grant_role(batch, &grant.user, &grant.role)
        } else if let Some(revoke) = &r.auth_user_revoke_role {
            auth.user_revoke_role(batch, &revoke.name, &revoke.role)
        } else if let Some(role) = &r.auth_role_add {
            auth.role_add(batch, &role.name)
        } else if let Some(role) = &r.auth_role_delete {
            auth.role_delete(batch, &role.role)
        } else if let Some(pb::AuthRoleGrantPermissionRequest {
            name,
            perm: Some(perm),
        }) = &r.auth_role_grant_permission
        {
            auth.role_grant_permission(batch, name, perm)
        } else if let Some(revoke) = &r.auth_role_revoke_permission {
            auth.role_revoke_permission(batch, &revoke.role, &revoke.key, &revoke.range_end)
        } else {
            Ok(())
        };
    }

    /// Whether members apply a request to the keys and leases of `store`.
    pub(crate) fn applied(&self, request: &InternalRequest, store: &Store) -> Applied {
        if !self.auth.is_enabled() {
            return Applied::Yes;
        }
        let auth_info = auth_info(request);
        let mut txn = request.txn.clone();
        if let Some(txn) = txn.as_mut().filter(|_| !self.checks_reads) {
            strip_reads(txn);
        }
        let may = |bugs| {
            let asker = Asker {
                auth: &self.auth,
                who: &auth_info,
                keys_of: |lease| {
                    let keys = store.lease_keys(lease).into_iter().flatten();
                    keys.map(Bytes::to_vec).collect()
                },
                bugs,
            };
            let asked = if let Some(put) = &request.put {
                asker.may_put(put)
            } else if let Some(delete) = &request.delete_range {
                asker.may_delete(delete)
            } else if let Some(txn) = &txn {
                asker.may_txn(txn)
            } else if let Some(revoke) = &request.lease_revoke {
                asker.may_write_lease(revoke.id)
            } else {
                Ok(())
            };
            asked.is_ok()
        };
        // Old releases check fewer permissions in transactions.
        let old = Bugs::default().with(Bug::PutInTxn).with(Bug::NestedTxn);
        match (may(Bugs::default()), may(old)) {
            (true, _) => Applied::Yes,
            (false, false) => Applied::No,
            (false, true) => Applied::Unsure,
        }
    }
}

fn auth_info(request: &InternalRequest) -> AuthInfo {
    let header = request.header.clone().unwrap_or_default();
    AuthInfo {
        user: header.username,
        revision: header.auth_revision,
    }
}
