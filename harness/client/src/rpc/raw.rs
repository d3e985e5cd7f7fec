//! Sends requests to any service as raw bytes, and returns the responses as raw bytes.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use api::codec::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{Stream, iter, pending};
use tokio::sync::oneshot;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::Session;
use super::session::MAX_RESPONSE_BYTES;
use crate::calls::Call;

/// When to stop reading the responses of a call.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// Read until the server closes the stream.
    End,
    /// Read only the first response. The request stream stays open until it arrives.
    First,
    /// Read until no response has arrived for this long.
    Quiet(Duration),
}

/// Returns a stream of `messages` that stays open until the returned sender is dropped. It must close eventually,
/// because a store waits for open streams during a graceful shutdown.
fn held_open<T: Send + 'static>(
    messages: Vec<T>,
) -> (
    impl Stream<Item = T> + Send + 'static,
    oneshot::Sender<Infallible>,
) {
    let (open, closed) = oneshot::channel();
    (iter(messages).chain(pending().take_until(closed)), open)
}

impl Session {
    pub async fn client(&self) -> Result<Grpc<Channel>, Status> {
        let mut client =
            Grpc::new(self.channel().clone()).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let unready = |error| Status::unavailable(format!("gauntlet: {error}"));
        client.ready().await.map_err(unready)?;
        Ok(client)
    }

    /// Starts a call to `path`, such as `/etcdserverpb.KV/Put`, and sends `messages`.
    pub async fn stream(
        &self,
        path: &PathAndQuery,
        messages: impl Stream<Item = Vec<u8>> + Send + 'static,
    ) -> Result<Streaming<Vec<u8>>, Status> {
        let mut client = self.client().await?;
        let messages: Pin<Box<dyn Stream<Item = Vec<u8>> + Send>> = Box::pin(messages);
        let opened = client.streaming(self.with_token(messages), path.clone(), Bytes);
        Ok(opened.await?.into_inner())
    }

    /// Starts a call and never reads its responses. Dropping the future cancels the call.
    pub async fn abandon(self, call: Call, messages: Vec<Vec<u8>>) {
        let (messages, open) = held_open(messages);
        let _open = call.is_client_streaming().then_some(open);
        let _responses = self.stream(&call.path(), messages).await;
        std::future::pending().await
    }

    /// Sends a message and collects the responses.
    pub async fn exchange(
        &self,
        path: &PathAndQuery,
        message: Vec<u8>,
        until: Until,
    ) -> Result<Vec<Vec<u8>>, Status> {
        let (messages, open) = held_open(vec![message]);
        // A unary call starts only after the client has closed its side of the stream.
        let _open = matches!(until, Until::First).then_some(open);
        let mut stream = self.stream(path, messages).await?;
        let mut responses = Vec::new();
        loop {
            let next = stream.message();
            let next = match until {
                Until::End | Until::First => next.await,
                Until::Quiet(quiet) => match tokio::time::timeout(quiet, next).await {
                    Ok(next) => next,
                    Err(_) => return Ok(responses),
                },
            };
            match next? {
                Some(response) => responses.push(response),
                None => return Ok(responses),
            }
            if matches!(until, Until::First) {
                return Ok(responses);
            }
        }
    }
}
