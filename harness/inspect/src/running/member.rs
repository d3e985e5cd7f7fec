//! The read requests that are sent to a running member.

use std::time::{Duration, Instant};

use api::errors::{is_auth_old_revision, is_invalid_auth_token};
use api::pb::etcdserverpb as pb;
use client::connect::{MemberConnection, RESPONSE_TIMEOUT, within};
use tonic::Status;

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1 << 30;

pub(super) struct RunningMember {
    /// The member's index in the inspection's list of members.
    pub(super) position: usize,
    pub(super) connection: MemberConnection,
    /// The newest revision seen in its responses.
    pub(super) revision: i64,
    pub(super) is_learner: bool,
}

impl RunningMember {
    pub(super) async fn status(&mut self) -> Result<pb::StatusResponse, Status> {
        let status = self.connection.status().await?;
        self.update_revision(status.header.as_ref());
        self.is_learner = status.is_learner;
        Ok(status)
    }

    /// The member's Status response, after waiting until it has a leader or an election should have finished.
    pub(super) async fn status_after_election(&mut self) -> Result<pb::StatusResponse, Status> {
        let deadline = Instant::now() + ELECTION_WAIT;
        loop {
            let status = self.status().await?;
            if status.leader != 0 || Instant::now() > deadline {
                return Ok(status);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// The members of the cluster, according to this member.
    pub(super) async fn member_list(&self) -> Result<Vec<pb::Member>, Status> {
        let session = &self.connection.session;
        let mut client = pb::cluster_client::ClusterClient::new(session.channel().clone());
        let request = session.with_token(pb::MemberListRequest {
            linearizable: false,
        });
        let response = within(RESPONSE_TIMEOUT, client.member_list(request)).await?;
        Ok(response.into_inner().members)
    }

    /// Reads up to `limit` keys, starting at the key `from`. Then pauses for as long as the read took, to limit the
    /// load on the member.
    pub(super) async fn page(
        &mut self,
        from: &[u8],
        limit: i64,
        revision: i64,
    ) -> Result<pb::RangeResponse, Status> {
        let start = Instant::now();
        let request = pb::RangeRequest {
            key: from.to_vec(),
            range_end: vec![0],
            limit,
            revision,
            serializable: true,
            ..Default::default()
        };
        let needs_login = |status: &Status| {
            let (code, message) = (status.code() as i32, status.message());
            is_invalid_auth_token(code, message) || is_auth_old_revision(code, message)
        };
        let page = match self.range(request.clone()).await {
            // Reading a large store can outlast a token.
            Err(status) if needs_login(&status) => {
                self.connection.log_in().await?;
                self.range(request).await?
            }
            page => page?,
        };
        self.update_revision(page.header.as_ref());
        tokio::time::sleep(start.elapsed()).await;
        Ok(page)
    }

    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        let session = &self.connection.session;
        let mut client = pb::kv_client::KvClient::new(session.channel().clone())
            .max_decoding_message_size(MAX_RESPONSE_BYTES);
        let response = within(PAGE_TIMEOUT, client.range(session.with_token(request))).await?;
        Ok(response.into_inner())
    }

    fn update_revision(&mut self, header: Option<&pb::ResponseHeader>) {
        let revision = header.map_or(0, |header| header.revision);
        self.revision = self.revision.max(revision);
    }
}
