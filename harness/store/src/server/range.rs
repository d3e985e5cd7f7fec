//! Reads, which bypass the raft log (server/etcdserver/v3_server.go).

use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use api::pb::etcdserverpb as pb;

use super::kv::Snapshot;
use super::{Caller, Server, kv, txn};
use crate::Error;
use crate::auth::AuthInfo;
use crate::bugs::Bug;
use crate::harm;
use crate::request::Body;

impl Server {
    /// Serves a linearizable or serializable range request.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`], a permission error, or the errors of
    /// [`Self::barrier`].
    pub async fn range(
        &self,
        caller: &Caller,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Error> {
        let arrived = SystemTime::now();
        let last_read = self.last_read.load(Ordering::Relaxed);
        if !request.serializable {
            self.barrier().await?;
        }
        let may = |who: &AuthInfo| self.auth.may_range(who, &request.key, &request.range_end);
        let stale = request.serializable && self.bugs().has(Bug::OldReads);
        let read = || {
            if stale {
                kv::range(&self.stale_view(), request)
            } else {
                kv::range(&*self.store, request)
            }
        };
        let mut response = self.read(caller, may, read).await?;
        self.fill(&mut response.header);
        let revision = response.header.map_or(0, |header| header.revision);
        if !request.serializable {
            harm::check_read(revision, arrived);
        } else if revision < last_read {
            harm::record(format_args!("a read went back from revision {last_read}"));
        }
        self.last_read.fetch_max(revision, Ordering::Relaxed);
        Ok(response)
    }

    /// Implements the planted bug `old-reads`: returns a view of the store that is only refreshed once it is 100 ms
    /// old. The correct code serves serializable reads from the applied state.
    fn stale_view(&self) -> Snapshot<'_> {
        /// The time and revision of the stale view. A static is enough, because each member runs in its own process.
        static COPY: Mutex<Option<(Instant, i64)>> = Mutex::new(None);
        let mut copy = COPY.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = copy.filter(|(at, _)| at.elapsed() < Duration::from_millis(100));
        let (_, rev) = *copy.insert(fresh.unwrap_or_else(|| (Instant::now(), self.store.rev())));
        Snapshot {
            store: &self.store,
            rev: rev.max(self.store.compact_rev()),
        }
    }

    /// Executes a transaction. A read-only transaction bypasses the raft log.
    /// Fails with the error of any of its operations, or the errors of [`Self::request`].
    pub async fn txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Error> {
        if !txn::is_read_only(&request) {
            return self.request(caller, Body::Txn(request)).await;
        }
        if !txn::is_serializable(&request) {
            self.barrier().await?;
        }
        let may = |who: &AuthInfo| self.asker(who).may_txn(&request);
        let read = || txn::read(&self.store, &request);
        let mut response = self.read(caller, may, read).await?;
        self.fill(&mut response.header);
        Ok(response)
    }

    /// Checks the caller's permissions, then runs a read. Fails if the auth revision changed during the read.
    async fn read<R>(
        &self,
        caller: &Caller,
        may: impl FnOnce(&AuthInfo) -> Result<(), Error>,
        read: impl FnOnce() -> Result<R, Error>,
    ) -> Result<R, Error> {
        let who = self.who(caller).await?.unwrap_or_default();
        may(&who)?;
        let result = read();
        if who.revision != 0 && who.revision != self.auth.revision() {
            return Err(Error::AuthOldRevision);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use clap::Parser as _;
    use failpoints::ports::{self, PortLease};

    use super::*;
    use crate::config::Flags;

    /// Starts a single member with auth enabled. Returns it with root's credentials.
    async fn with_auth(dir: &Path, port: &PortLease) -> (Arc<Server>, Caller) {
        let peer = port.url();
        let flags = [
            "store".to_owned(),
            format!("--data-dir={}", dir.display()),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            "--bcrypt-cost=4".to_owned(),
        ];
        let config = Flags::try_parse_from(flags).unwrap().settle().unwrap();
        let server = Server::start(config).await.unwrap();
        let auth = server.auth();
        let user = pb::AuthUserAddRequest {
            name: "root".into(),
            hashed_password: auth.hash_password("secret").unwrap(),
            ..Default::default()
        };
        let mut batch = server.backend().batch();
        auth.user_add(&mut batch, &user).unwrap();
        auth.role_add(&mut batch, "root").unwrap();
        auth.user_grant_role(&mut batch, "root", "root").unwrap();
        auth.enable(&mut batch).unwrap();
        drop(batch);
        let token = Some(auth.assign_token("root", "random", 0).unwrap());
        (server, Caller { token })
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn read_fails_if_permissions_change_while_it_runs() {
        let dir = tempfile::tempdir().unwrap();
        let port = ports::lease().unwrap();
        let (server, caller) = with_auth(dir.path(), &port).await;
        let may = |who: &AuthInfo| server.auth.may_range(who, b"k", &[]);
        let read = server.read(&caller, may, || Ok(7)).await;
        assert_eq!(read, Ok(7));
        let changing = || {
            let mut batch = server.backend.batch();
            server.auth.role_add(&mut batch, "another").unwrap();
            Ok(7)
        };
        let read = server.read(&caller, may, changing).await;
        assert_eq!(read, Err(Error::AuthOldRevision));
        server.stop().await;
    }
}
