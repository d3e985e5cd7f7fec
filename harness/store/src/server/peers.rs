//! Requests between members, other than raft messages.

use std::pin::Pin;
use std::sync::{Arc, Weak};

use api::pb::etcdserverpb as pb;
use prost::Message;
use tonic::Status;

use super::Server;
use crate::replication::{Answer, MEMBERS_PAGE};

/// A joining member's request for the member list. It has no body, and returns [`pb::MemberListResponse`].
pub(super) const MEMBERS: &str = "members";
/// A forwarded [`pb::LeaseKeepAliveRequest`].
pub(super) const RENEW: &str = "lease/renew";
/// A forwarded [`pb::LeaseTimeToLiveRequest`].
pub(super) const TIME_TO_LIVE: &str = "lease/standing";
/// A forwarded [`pb::MemberPromoteRequest`]. The forwarding member has already checked permissions.
pub(super) const PROMOTE: &str = "member/promote";

/// Handles peer requests for as long as the server exists.
pub(super) struct PeerHandler(pub(super) Weak<Server>);

impl Answer for PeerHandler {
    fn answer(
        &self,
        kind: String,
        body: Vec<u8>,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, Status>> + Send + '_>> {
        Box::pin(async move {
            let server = self.0.upgrade().ok_or(crate::Error::Stopped)?;
            server.handle_peer_request(&kind, &body).await
        })
    }
}

impl Server {
    async fn handle_peer_request(
        self: Arc<Self>,
        kind: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, Status> {
        if self.node.get().is_none() {
            return Err(Status::unavailable("not yet started"));
        }
        Ok(match kind {
            MEMBERS => pb::MemberListResponse {
                header: Some(self.header_without_revision()),
                members: self.members(),
            }
            .encode_to_vec(),
            MEMBERS_PAGE => serde_json::to_vec(&self.members.all())
                .map_err(|error| Status::internal(error.to_string()))?,
            RENEW => {
                let id = read::<pb::LeaseKeepAliveRequest>(body)?.id;
                let ttl = self.renew_here(id).await?;
                let response = pb::LeaseKeepAliveResponse {
                    id,
                    ttl,
                    ..Default::default()
                };
                response.encode_to_vec()
            }
            TIME_TO_LIVE => {
                let id = read::<pb::LeaseTimeToLiveRequest>(body)?.id;
                let standing = self.time_to_live_here(id).await?;
                let response = pb::LeaseTimeToLiveResponse {
                    id,
                    ttl: standing.remaining_ttl,
                    granted_ttl: standing.granted_ttl,
                    keys: standing.keys,
                    ..Default::default()
                };
                response.encode_to_vec()
            }
            PROMOTE => {
                let id = read::<pb::MemberPromoteRequest>(body)?.id;
                self.promote_here(id).await?.encode_to_vec()
            }
            kind => {
                return Err(Status::unimplemented(format!(
                    "unknown peer request: {kind}"
                )));
            }
        })
    }
}

fn read<M: Message + Default>(body: &[u8]) -> Result<M, Status> {
    M::decode(body).map_err(|error| Status::invalid_argument(error.to_string()))
}
