//! Sends a survey's gRPC requests as one user.

use std::error::Error as _;

use checker::history::{ErrorOrigin, Outcome};
use client::caller::{Caller, is_token_outdated};
use client::calls::Call;
use client::rpc::{Session, Until, error_outcome, recorded};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::RESPONSE_LIMIT;
use super::requests::RequestRow;

/// The survey's client number in the history. A plan's clients start at 1.
const CLIENT: u32 = 0;

/// Parts of the errors that a slow machine can cause.
const LOAD_ERRORS: [&str; 5] = [
    "timed out",
    "deadline exceeded",
    "leader changed",
    "too many requests",
    "took too long",
];

/// The response messages of a call, or its error.
pub(super) type Reply = Result<Vec<Value>, Status>;

/// A request has an unknown outcome, so that the responses to later requests are not comparable.
#[derive(Debug, thiserror::Error)]
#[error("{0} got no response in time")]
pub(super) struct UnknownOutcome(pub(super) String);

pub(super) fn is_load_error(message: &str) -> bool {
    LOAD_ERRORS.iter().any(|part| message.contains(part))
}

/// Whether the member did not respond, or responded with a timeout.
pub(super) fn is_inconclusive(reply: &Reply) -> bool {
    reply
        .as_ref()
        .is_err_and(|status| status.source().is_some() || is_load_error(status.message()))
}

fn timed_out() -> Status {
    Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::TimedOut)))
}

/// Logs in, unless the caller is anonymous. After a rejection, requests are sent without a token.
pub(super) async fn log_in(caller: &mut Caller) -> anyhow::Result<()> {
    match caller.log_in(CLIENT, RESPONSE_LIMIT).await? {
        Some(Outcome::Error {
            origin, message, ..
        }) if origin != ErrorOrigin::Server || is_load_error(&message) => {
            Err(UnknownOutcome(Call::Authenticate.to_string()).into())
        }
        _ => Ok(()),
    }
}

/// Sends a request, and repeats it once after a new login if the token is outdated.
pub(super) async fn send(
    caller: &mut Caller,
    row: RequestRow,
    variables: &[(&str, String)],
) -> anyhow::Result<Reply> {
    let messages = row.encode(variables)?;
    let reply = send_once(caller, row, &messages).await?;
    if !matches!(&reply, Err(status) if is_token_outdated(status.code() as i32, status.message())) {
        return Ok(reply);
    }
    log_in(caller).await?;
    send_once(caller, row, &messages).await
}

async fn send_once(
    caller: &Caller,
    row: RequestRow,
    messages: &[Option<Vec<u8>>],
) -> anyhow::Result<Reply> {
    let call = row.call;
    let first = messages[0].as_deref().unwrap_or_default();
    let mut id = None;
    if row.is_recorded
        && let Some(request) = recorded::request(call, first)
    {
        id = Some(caller.invoke(CLIENT, request).await?);
    }
    let responses = exchange(&caller.session, call, first, &messages[1..]);
    let responses = tokio::time::timeout(RESPONSE_LIMIT, responses).await;
    let responses = responses.unwrap_or_else(|_| Err(timed_out()));
    if let Some(id) = id {
        let outcome = match responses
            .as_ref()
            .map(|responses| recorded::response(call, responses))
        {
            Ok(Some(response)) => Outcome::Ok { response },
            Ok(None) => error_outcome(&Status::from_error("the response cannot be decoded".into())),
            Err(status) => error_outcome(status),
        };
        caller.recorder().returned(id, outcome).await?;
    }
    // The number of a snapshot's messages depends on the size of the database.
    let count = if call == Call::Snapshot {
        1
    } else {
        usize::MAX
    };
    Ok(responses.map(|responses| {
        responses
            .iter()
            .take(count)
            .map(|bytes| call.decode(bytes))
            .collect()
    }))
}

async fn exchange(
    session: &Session,
    call: Call,
    first: &[u8],
    later: &[Option<Vec<u8>>],
) -> Result<Vec<Vec<u8>>, Status> {
    if !call.is_open_ended() {
        return session
            .exchange(&call.path(), first.to_vec(), Until::End)
            .await;
    }
    let mut stream = OpenStream::open(session, call, first.to_vec()).await?;
    let mut responses = Vec::from_iter(stream.exchange(None).await?);
    for message in later {
        if responses
            .last()
            .is_none_or(|last| call.decode(last)["canceled"] == true)
        {
            break;
        }
        responses.extend(stream.exchange(message.clone()).await?);
    }
    Ok(responses)
}

/// A stream that stays open until it is dropped.
pub(super) struct OpenStream {
    requests: Option<mpsc::Sender<Vec<u8>>>,
    responses: Streaming<Vec<u8>>,
}

impl OpenStream {
    pub(super) async fn open(
        session: &Session,
        call: Call,
        first: Vec<u8>,
    ) -> Result<Self, Status> {
        let (sender, receiver) = mpsc::channel(1);
        let _ = sender.send(first).await;
        let requests = call.is_client_streaming().then_some(sender);
        let responses = session
            .stream(&call.path(), ReceiverStream::new(receiver))
            .await?;
        Ok(Self {
            requests,
            responses,
        })
    }

    /// Sends `message` if there is one, and reads the next response.
    pub(super) async fn exchange(
        &mut self,
        message: Option<Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, Status> {
        if let (Some(requests), Some(message)) = (&self.requests, message) {
            // If the stream is closed, the read returns the reason.
            let _ = requests.send(message).await;
        }
        self.responses.message().await
    }
}
