//! Sends requests of any service as bytes, and gives their answers as bytes.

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
use super::session::ANSWER_BYTES_MAX;

/// When the answers to a call are complete.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// The store ends them.
    End,
    /// One has come, on a stream that stays open until then.
    First,
    /// None has come for so long.
    Quiet(Duration),
}

/// Messages on a stream that stays open until the second part is dropped. A store whose stream never ends waits for it
/// when it is terminated.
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
    pub(super) async fn client(&self) -> Result<Grpc<Channel>, Status> {
        let mut client =
            Grpc::new(self.channel().clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let unready = |error| Status::unavailable(format!("gauntlet: {error}"));
        client.ready().await.map_err(unready)?;
        Ok(client)
    }

    /// Opens a call by its path, as `/etcdserverpb.KV/Put`, with these messages.
    pub(crate) async fn stream(
        &self,
        path: &PathAndQuery,
        messages: impl Stream<Item = Vec<u8>> + Send + 'static,
    ) -> Result<Streaming<Vec<u8>>, Status> {
        let mut client = self.client().await?;
        let messages: Pin<Box<dyn Stream<Item = Vec<u8>> + Send>> = Box::pin(messages);
        let opened = client.streaming(self.with_token(messages), path.clone(), Bytes);
        Ok(opened.await?.into_inner())
    }

    /// Sends a message and collects the answers.
    pub(crate) async fn exchange(
        &self,
        path: &PathAndQuery,
        message: Vec<u8>,
        until: Until,
    ) -> Result<Vec<Vec<u8>>, Status> {
        let (messages, open) = held_open(vec![message]);
        // A call that takes one message begins only when the client's side of the stream is closed.
        let _open = Some(open).filter(|_| matches!(until, Until::First));
        let mut stream = self.stream(path, messages).await?;
        let mut answers = Vec::new();
        loop {
            let next = stream.message();
            let next = match until {
                Until::End | Until::First => next.await,
                Until::Quiet(quiet) => match tokio::time::timeout(quiet, next).await {
                    Ok(next) => next,
                    Err(_) => return Ok(answers),
                },
            };
            match next? {
                Some(answer) => answers.push(answer),
                None => return Ok(answers),
            }
            if matches!(until, Until::First) {
                return Ok(answers);
            }
        }
    }
}
