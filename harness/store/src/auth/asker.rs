//! Checks the permissions that a key-value request needs when it is applied (server/etcdserver/apply_auth.go).

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::request_op::Request;

use super::{AuthInfo, AuthStore};
use crate::Error;
use crate::bugs::{Bug, Bugs};
use crate::harm;

/// Checks one user's permissions for key-value requests. Everything is allowed while auth is disabled. Otherwise a
/// check can fail with [`Error::UserEmpty`], [`Error::AuthOldRevision`] or [`Error::PermissionDenied`].
pub struct Asker<'a, K> {
    pub auth: &'a AuthStore,
    pub who: &'a AuthInfo,
    /// Looks up the keys attached to a lease. Returns no keys for an unknown lease, which is rejected later.
    pub keys_of: K,
    pub bugs: Bugs,
}

impl<K: Fn(i64) -> Vec<Vec<u8>>> Asker<'_, K> {
    pub fn may_put(&self, put: &pb::PutRequest) -> Result<(), Error> {
        self.auth.may_put(self.who, &put.key)?;
        self.may_write_lease(put.lease)?;
        if put.prev_kv {
            self.auth.may_range(self.who, &put.key, &[])?;
        }
        Ok(())
    }

    pub fn may_delete(&self, delete: &pb::DeleteRangeRequest) -> Result<(), Error> {
        let (key, end) = (&delete.key, &delete.range_end);
        self.auth.may_delete(self.who, key, end)?;
        if delete.prev_kv {
            self.auth.may_range(self.who, key, end)?;
        }
        Ok(())
    }

    /// Checks the permissions for both branches of a transaction, whichever is taken.
    pub fn may_txn(&self, txn: &pb::TxnRequest) -> Result<(), Error> {
        let (auth, who) = (self.auth, self.who);
        for compare in &txn.compare {
            auth.may_range(who, &compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) => {
                    auth.may_range(who, &range.key, &range.range_end)?;
                }
                // Planted CVE-2026-44283: the correct code runs the same checks as for a standalone put.
                Some(Request::RequestPut(put)) if self.bugs.has(Bug::PutInTxn) => {
                    auth.may_put(who, &put.key)?;
                    harm::record_skipped_check(self.may_put(put));
                }
                Some(Request::RequestPut(put)) => self.may_put(put)?,
                Some(Request::RequestDeleteRange(delete)) => self.may_delete(delete)?,
                // Planted CVE-2026-33343: the correct code also checks nested transactions.
                Some(Request::RequestTxn(nested)) if self.bugs.has(Bug::NestedTxn) => {
                    let correct = Asker {
                        keys_of: &self.keys_of as &dyn Fn(i64) -> Vec<Vec<u8>>,
                        bugs: Bugs::default(),
                        auth,
                        who,
                    };
                    harm::record_skipped_check(correct.may_txn(nested));
                }
                Some(Request::RequestTxn(nested)) => self.may_txn(nested)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Checks that the user may write all keys of a lease, which is required to revoke the lease or attach a key to it.
    pub fn may_write_lease(&self, lease: i64) -> Result<(), Error> {
        if lease == 0 || self.auth.is_admin(self.who).is_ok() {
            return Ok(());
        }
        let keys = (self.keys_of)(lease);
        keys.iter()
            .try_for_each(|key| self.auth.may_put(self.who, key))
    }
}
