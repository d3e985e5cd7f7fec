//! Opens a client's watch streams, and records their responses.

use std::sync::{Arc, OnceLock};

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use checker::history::{Meanwhile, Outcome, Response};
use client::calls::Call;
use client::rpc::{Session, error_outcome, watch_response};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

use super::{Client, HistoryState, QUIET, SessionState, lock};
use crate::sequence::Line;

/// The capacity of a watch stream's queue of outgoing messages.
const FURTHER_MAX: usize = 16;

impl Client {
    /// Opens a watch stream with this first message. `id` is the watch's operation in the history, if it is recorded.
    pub(super) async fn open_watch(
        &mut self,
        session: Session,
        member: u32,
        message: Vec<u8>,
        id: Option<u64>,
    ) {
        let (further, messages) = mpsc::channel(FURTHER_MAX);
        self.watches.push((member, further));
        let messages = tokio_stream::iter([message]).chain(ReceiverStream::new(messages));
        let (begun, begins) = oneshot::channel();
        let watch = follow(session, messages, id, begun, self.shared.clone());
        lock(&self.shared.watches).spawn(watch);
        // Wait for the watch to be created before the next request is sent.
        let _ = tokio::time::timeout(QUIET, begins).await;
    }

    /// Sends a watch message other than a create request on the member's newest watch stream. Returns whether it was sent.
    pub(super) fn send_on_watch_stream(&mut self, line: &Line, message: &[u8]) -> bool {
        let creates = line.request.get("createRequest").is_some();
        if !line.is_call(Call::Watch) || creates {
            return false;
        }
        let mut newest = self.watches.iter().rev();
        let stream = newest.find(|(member, _)| *member == line.member);
        stream.is_some_and(|(_, stream)| stream.try_send(message.to_vec()).is_ok())
    }

    /// Requests progress on each watch stream. The response proves that all earlier events were delivered.
    pub(crate) fn ask_for_progress(&mut self) -> anyhow::Result<()> {
        let message = Call::Watch
            .encode(&serde_json::json!({"progressRequest": {}}))
            .map_err(anyhow::Error::msg)?;
        for (_, stream) in self.watches.drain(..) {
            let _ = stream.try_send(message.clone());
        }
        Ok(())
    }
}

/// Opens a watch and records what arrives until the sequence is over, even after a cancellation.
async fn follow(
    session: Session,
    messages: impl Stream<Item = Vec<u8>> + Send + 'static,
    id: Option<u64>,
    begun: oneshot::Sender<()>,
    shared: Arc<SessionState>,
) {
    let recorder = &shared.recorder;
    let mut stop = shared.stop.subscribe();
    let mut complete = shared.complete.subscribe();
    let mut count = 0;
    let mut begun = Some(begun);
    let mut is_canceled = false;
    let first_cancel = Arc::new(OnceLock::new());
    let messages = messages.map({
        let (shared, first_cancel) = (shared.clone(), first_cancel.clone());
        move |message| {
            if is_cancel_request(&message) {
                first_cancel.get_or_init(|| shared.recorder.clock().now());
            }
            message
        }
    });
    let reading = async {
        let mut stream = session.stream(&Call::Watch.path(), messages).await?;
        while let Some(message) = stream.message().await? {
            let Ok(message) = pb::WatchResponse::decode(message.as_slice()) else {
                break;
            };
            // A progress notification for the whole stream can overtake the creation response.
            if count == 0 && message.watch_id == -1 && !message.created && !message.canceled {
                continue;
            }
            let mut message = watch_response(message);
            let canceled = message.canceled;
            if canceled {
                message.meanwhile.taken_back = first_cancel.get().copied().unwrap_or(0);
                // The first request may have named another watch, so the confirmation has no time limit.
                message.meanwhile.read_from = recorder.clock().now();
            }
            count += 1;
            if let Some(begun) = begun.take() {
                let _ = begun.send(());
            }
            let known = complete.wait_for(|records| *records != HistoryState::Unsure);
            let is_whole = known
                .await
                .is_ok_and(|records| *records == HistoryState::Complete);
            if let Some(id) = id.filter(|_| is_whole) {
                let _ = recorder.delivered(id, message).await;
            }
            if canceled
                && !std::mem::replace(&mut is_canceled, true)
                && let Some(id) = id
            {
                let _ = recorder.returned(id, watch_end(count)).await;
            }
        }
        Ok::<_, Status>(())
    };
    let end = tokio::select! {
        end = reading => end,
        _ = stop.wait_for(|stop| *stop) => Ok(()),
    };
    let Some(id) = id.filter(|_| !is_canceled) else {
        return;
    };
    let outcome = match end {
        Ok(()) => watch_end(count),
        Err(status) => error_outcome(&status),
    };
    let _ = recorder.returned(id, outcome).await;
}

fn is_cancel_request(message: &[u8]) -> bool {
    pb::WatchRequest::decode(message)
        .is_ok_and(|request| matches!(request.request_union, Some(RequestUnion::CancelRequest(_))))
}

fn watch_end(messages: u64) -> Outcome {
    let response = Response::WatchEnd {
        messages,
        meanwhile: Meanwhile::default(),
    };
    Outcome::Ok { response }
}
