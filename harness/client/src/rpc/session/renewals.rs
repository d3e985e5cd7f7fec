//! Sends lease renewals, one at a time, on a stream that stays open between them.

use std::time::Duration;

use api::pb::etcdserverpb as pb;
use checker::history::{Outcome, Response};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::services::decode_response;
use super::{Session, outcome_within};
use crate::calls::Call;

/// A keep-alive stream that opens on first use. Drop it soon, because it delays a member's graceful shutdown.
#[derive(Default)]
pub struct RenewalStream(Option<OpenStream>);

type OpenStream = (mpsc::Sender<Vec<u8>>, Streaming<Vec<u8>>);

impl RenewalStream {
    /// Renews a lease. An error or a timeout closes the stream, so that no response is taken for a later request's.
    pub async fn renew(&mut self, session: &Session, id: i64, limit: Duration) -> Outcome {
        outcome_within(limit, Box::pin(self.send(session, id))).await
    }

    pub(super) async fn send(&mut self, session: &Session, id: i64) -> Result<Response, Status> {
        let message = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
        // If sending fails, the stream is closed, and reading returns the reason.
        let (requests, mut responses) = if let Some((requests, responses)) = self.0.take() {
            let _ = requests.try_send(message);
            (requests, responses)
        } else {
            let (requests, mut queue) = mpsc::channel(1);
            let _ = requests.try_send(message);
            let messages = futures_util::stream::poll_fn(move |context| queue.poll_recv(context));
            (
                requests,
                session
                    .stream(&Call::LeaseKeepAlive.path(), messages)
                    .await?,
            )
        };
        let closed = || Status::unknown("the keep-alive stream closed without a response");
        let response = responses.message().await?.ok_or_else(closed)?;
        self.0 = Some((requests, responses));
        decode_response(Call::LeaseKeepAlive, &[response])
    }
}
