//! Lease renewal and expiry. The leader handles renewals, and revokes expired leases through the raft
//! log (server/etcdserver/{v3_server,server}.go).

use std::sync::Arc;
use std::time::Duration;

use api::pb::etcdserverpb as pb;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Server;
use super::leader::RETRY;
use super::peers;
use crate::Error;
use crate::auth::AuthInfo;
use crate::bugs::Bug;
use crate::harm;
use crate::lease::LeaseStanding;
use crate::request::Body;

const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_REVOKES_PER_SECOND: usize = 1000;
const MAX_PENDING_REVOKES: usize = 16;

impl Server {
    /// Renews a lease, forwarding to the leader if necessary. Returns the TTL in seconds.
    /// Fails with [`Error::LeaseNotFound`], [`Error::NoLeader`], [`Error::Timeout`].
    pub(crate) async fn lease_renew(&self, id: i64) -> Result<i64, Error> {
        let request = pb::LeaseKeepAliveRequest { id };
        let response: pb::LeaseKeepAliveResponse = self
            .on_leader(peers::RENEW, &request, || async move {
                let ttl = self.renew_here(id).await?;
                Ok(pb::LeaseKeepAliveResponse {
                    id,
                    ttl,
                    ..Default::default()
                })
            })
            .await?;
        Ok(response.ttl)
    }

    /// Returns a lease's TTLs and keys, according to the leader.
    /// Fails as [`Self::lease_renew`], and [`Error::LeaderChanged`].
    pub(crate) async fn lease_standing(&self, id: i64) -> Result<LeaseStanding, Error> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let response: pb::LeaseTimeToLiveResponse = self
            .on_leader(peers::TIME_TO_LIVE, &request, || async move {
                let standing = self.time_to_live_here(id).await?;
                Ok(pb::LeaseTimeToLiveResponse {
                    id,
                    ttl: standing.remaining_ttl,
                    granted_ttl: standing.granted_ttl,
                    keys: standing.keys,
                    ..Default::default()
                })
            })
            .await?;
        Ok(LeaseStanding {
            granted_ttl: response.granted_ttl,
            remaining_ttl: response.ttl,
            keys: response.keys,
        })
    }

    /// Renews a lease locally, after confirming this member's leadership with a quorum.
    pub(super) async fn renew_here(&self, id: i64) -> Result<i64, Error> {
        self.confirm_leadership().await?;
        self.lessor.renew(id).await
    }

    pub(super) async fn time_to_live_here(&self, id: i64) -> Result<LeaseStanding, Error> {
        self.confirm_leadership().await?;
        let standing = self.lessor.standing(id)?;
        // If this member was deposed in the meantime, the result may be stale.
        if self.leads() {
            Ok(standing)
        } else {
            Err(Error::LeaderChanged)
        }
    }

    /// Confirms leadership with a quorum, and waits until all committed entries are applied. A leader that was
    /// paused or partitioned may have been deposed without knowing it (#15247).
    async fn confirm_leadership(&self) -> Result<(), Error> {
        if !self.leads() {
            return Err(Error::NotLeader);
        }
        self.barrier().await?;
        if self.leads() {
            Ok(())
        } else {
            Err(Error::NotLeader)
        }
    }

    /// Runs `here` if this member is the leader, and otherwise forwards the request to the leader.
    pub(super) async fn on_leader<Q, A, F>(
        &self,
        kind: &str,
        request: &Q,
        here: impl Fn() -> F,
    ) -> Result<A, Error>
    where
        Q: prost::Message,
        A: prost::Message + Default,
        F: Future<Output = Result<A, Error>>,
    {
        let deadline = Instant::now() + self.request_limit();
        while Instant::now() < deadline {
            let leader = self.wait_leader(deadline).await?;
            let response = if leader == self.id {
                tokio::time::timeout_at(deadline, here())
                    .await
                    .map_err(|_| Error::Timeout)?
            } else {
                let asked = self.node().ask(leader, kind, request.encode_to_vec());
                match tokio::time::timeout_at(deadline, asked).await {
                    Err(_) => Err(Error::Timeout),
                    Ok(Err(status)) => Err(Error::of(&status).unwrap_or(Error::NotLeader)),
                    Ok(Ok(bytes)) => A::decode(bytes.as_slice()).map_err(|_| Error::NotLeader),
                }
            };
            match response {
                // The leader changed or is unreachable: retry.
                Err(
                    Error::NotLeader
                    | Error::LeaderChanged
                    | Error::NoLeader
                    | Error::Timeout
                    | Error::Stopped,
                ) => {
                    tokio::time::sleep(RETRY).await;
                }
                response => return response,
            }
        }
        Err(Error::Timeout)
    }

    /// Revokes expired leases whenever this member is the leader.
    pub(super) async fn revoke_expired(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(MAX_PENDING_REVOKES));
        let limit = MAX_REVOKES_PER_SECOND * EXPIRY_INTERVAL.as_millis() as usize / 1000;
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            if !self.leads() {
                continue;
            }
            let expired = self.lessor.expired(limit);
            if expired.is_empty() {
                continue;
            }
            // Planted lease-stays: the correct code revokes expired leases.
            if self.bugs().has(Bug::LeaseStays) {
                harm::record("an expired lease is never revoked");
                continue;
            }
            if self.confirm_leadership().await.is_err() {
                crate::warning!("Ignore the lease revoking request because current member isn't a leader",
                    "local-member-id": format!("{:x}", self.id));
                continue;
            }
            for id in expired {
                let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                    return;
                };
                let server = Arc::clone(&self);
                tokio::spawn(async move {
                    let request = Body::LeaseRevoke(pb::LeaseRevokeRequest { id });
                    let revoked = server
                        .request_as::<pb::LeaseRevokeResponse>(server.root(), request)
                        .await;
                    if let Err(error) = revoked {
                        crate::warning!("failed to revoke lease",
                            "lease-id": format!("{id:016x}"), "error": error.to_string());
                    }
                    drop(permit);
                });
            }
        }
    }

    /// The root identity, which the member uses for its own requests.
    pub(super) fn root(&self) -> Option<AuthInfo> {
        self.auth.is_enabled().then(|| AuthInfo {
            user: "root".into(),
            revision: self.auth.revision(),
        })
    }
}
