//! Decodes the calls and responses on one client connection.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use checker::history::{ErrorOrigin, Meanwhile, Outcome, Request, Response, WatchResponse};
use client::calls::{Call, GrpcService};
use client::rpc::{recorded, watch_response};
use failpoints::network::{Conversation, Side};
use prost::Message as _;
use prost::bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::http2::{Fields, FrameReader, MessageDecoder, ParseError, StreamEvent};
use super::{Operation, Tap};

const GATEWAY: &str = "a client uses the JSON gateway, whose requests cannot be recorded";
const SERVICES: &str =
    "a client uses the Lock or Election service, which writes keys that its requests do not name";
const UNKNOWN: &str = "a client sent a write that the history format cannot represent";
const DAMAGED: &str = "a client sent invalid HTTP/2";

/// Maximum number of canceled watches that a stream remembers.
const CANCELED_MAX: usize = 65_536;

pub(super) struct Connection {
    tap: Arc<Tap>,
    member: String,
    state: Mutex<ConnectionState>,
}

struct ConnectionState {
    client: FrameReader,
    member: FrameReader,
    /// The connection uses HTTP/1.1.
    is_http1: bool,
    streams: HashMap<u32, CallStream>,
}

/// A call in flight.
struct CallStream {
    call: Call,
    user: Option<String>,
    request_frames: MessageDecoder,
    response_frames: MessageDecoder,
    responses: Vec<Bytes>,
    /// The user who authenticates with this call, if any.
    login_user: Option<String>,
    /// Requests without a response, oldest first.
    pending: VecDeque<Operation>,
    watches: Watches,
}

/// The watches on a stream.
#[derive(Default)]
struct Watches {
    /// The stream's first watch. Later watches share its client and refer to its ID.
    first: Option<Operation>,
    /// Watches awaiting creation, in order. `None` for a watch that is not recorded.
    requests: VecDeque<Option<Operation>>,
    /// Open watches by server-assigned watch ID, with the number of responses delivered.
    open: BTreeMap<i64, (Operation, u64)>,
    /// The IDs of open watches that the client has asked to cancel.
    canceling: BTreeSet<i64>,
    /// The history's IDs of the most recently canceled watches, by the store's ID.
    canceled: BTreeMap<i64, u64>,
    /// Whether some watch is not recorded or no longer remembered. If so, an unfamiliar ID may be legitimate.
    has_unrecorded: bool,
}

impl Connection {
    pub(super) fn new(tap: Arc<Tap>, member: &str) -> Self {
        Self {
            tap,
            member: member.to_owned(),
            state: Mutex::new(ConnectionState {
                client: FrameReader::of_client(),
                member: FrameReader::of_member(),
                is_http1: false,
                streams: HashMap::new(),
            }),
        }
    }

    async fn take(&self, from: Side, bytes: &[u8]) {
        if self.tap.ended().is_some() {
            return;
        }
        let state = &mut *self.state.lock().await;
        if !state.is_http1 {
            let decoded = match from {
                Side::Client => state.client.read(bytes),
                Side::Member => state.member.read(bytes),
            };
            match decoded {
                Ok(decoded) => {
                    for (stream, event) in decoded {
                        self.handle(&mut state.streams, from, stream, event).await;
                    }
                    return;
                }
                Err(ParseError::Other) => state.is_http1 = true,
                Err(ParseError::Damaged) => return self.tap.end(DAMAGED),
            }
        }
        // Only POST matters: health, version and metrics requests use GET.
        if from == Side::Client && bytes.starts_with(b"POST ") {
            self.tap.end(GATEWAY);
        }
    }

    async fn handle(
        &self,
        streams: &mut HashMap<u32, CallStream>,
        from: Side,
        id: u32,
        event: StreamEvent,
    ) {
        if let (Side::Client, StreamEvent::Headers { fields, .. }) = (from, &event) {
            streams.extend(Some(id).zip(self.open_call(fields)));
            return;
        }
        let Some(stream) = streams.get_mut(&id) else {
            return;
        };
        let end = match (from, event) {
            (Side::Client, StreamEvent::Data { bytes, .. }) => {
                match stream.request_frames.read(&bytes) {
                    Ok(messages) => {
                        for message in messages {
                            self.on_request(stream, &message).await;
                        }
                    }
                    Err(_) => self.tap.end(DAMAGED),
                }
                return;
            }
            (Side::Member, StreamEvent::Data { bytes, .. }) => {
                match stream.response_frames.read(&bytes) {
                    Ok(messages) => {
                        for message in messages {
                            self.on_response(stream, message).await;
                        }
                    }
                    Err(_) => self.tap.end(DAMAGED),
                }
                return;
            }
            (Side::Member, StreamEvent::Headers { fields, ends }) => match status(&fields) {
                Some(status) if ends => CallEnd::Status(status),
                _ => return,
            },
            (Side::Client, StreamEvent::Reset) => CallEnd::Canceled,
            (_, StreamEvent::Reset | StreamEvent::Headers { .. }) => CallEnd::Broken,
        };
        if let Some(stream) = streams.remove(&id) {
            ended(&self.tap, stream, &end).await;
        }
    }

    /// Starts tracking a call that a client opened. Returns `None` if the call is not part of etcd's API.
    fn open_call(&self, fields: &Fields) -> Option<CallStream> {
        let of = |name: &str| {
            let mut fields = fields.iter();
            let (_, value) = fields.find(|(field, _)| field == name)?;
            Some(value.as_str())
        };
        let call = Call::from_name(of(":path")?.rsplit_once('.')?.1)?;
        let token = of("token").or_else(|| of("authorization"));
        Some(CallStream {
            user: token.and_then(|token| self.tap.user_of(token)),
            call,
            request_frames: MessageDecoder::default(),
            response_frames: MessageDecoder::default(),
            responses: Vec::new(),
            login_user: None,
            pending: VecDeque::new(),
            watches: Watches::default(),
        })
    }

    async fn on_request(&self, stream: &mut CallStream, message: &[u8]) {
        let mut request = recorded::request(stream.call, message);
        if stream.call == Call::Authenticate
            && let Ok(login) = pb::AuthenticateRequest::decode(message)
        {
            stream.login_user = Some(login.name.clone());
            request = Some(Request::Authenticate {
                user: login.name,
                password: login.password,
            });
        }
        let user = stream.user.as_deref();
        if stream.call == Call::Watch {
            let decoded = pb::WatchRequest::decode(message).unwrap_or_default();
            let watches = &mut stream.watches;
            match decoded.request_union {
                Some(RequestUnion::CreateRequest(_)) => {}
                Some(RequestUnion::CancelRequest(cancel))
                    if watches.open.contains_key(&cancel.watch_id) =>
                {
                    watches.canceling.insert(cancel.watch_id);
                    return;
                }
                _ => return,
            }
            if let (Some(Request::Watch(watch)), Some(first)) = (&mut request, watches.first) {
                watch.stream = Some(first.id);
            }
            let client = watches.first.map(|first| first.client);
            let operation = match request {
                Some(request) => {
                    self.tap
                        .on_request(client, &self.member, user, request)
                        .await
                }
                None => None,
            };
            watches.first = watches.first.or(operation);
            watches.requests.push_back(operation);
            return;
        }
        match request {
            Some(request) => {
                let operation = self.tap.on_request(None, &self.member, user, request).await;
                stream.pending.extend(operation);
            }
            None if stream.call.is_lock_or_election() => self.tap.end(SERVICES),
            None if is_write(stream.call) => self.tap.end(UNKNOWN),
            None => {}
        }
    }

    async fn on_response(&self, stream: &mut CallStream, message: Bytes) {
        match stream.call {
            Call::Watch => {
                if let Ok(message) = pb::WatchResponse::decode(message) {
                    self.on_watch_response(&mut stream.watches, watch_response(message))
                        .await;
                }
            }
            Call::LeaseKeepAlive => {
                if let Some(operation) = stream.pending.pop_front()
                    && let Some(response) = recorded::response(stream.call, &[message])
                {
                    self.tap
                        .on_outcome(operation, Outcome::Ok { response })
                        .await;
                }
            }
            _ => stream.responses.push(message),
        }
    }

    /// Records a message for the watches that it is addressed to. A message for an unknown ID is recorded for the
    /// stream's first watch.
    async fn on_watch_response(&self, watches: &mut Watches, message: WatchResponse) {
        let (watch_id, canceled) = (message.watch_id, message.canceled);
        if message.created
            && let Some(requested) = watches.requests.pop_front()
        {
            let Some(operation) = requested else {
                watches.has_unrecorded = true;
                return;
            };
            self.tap.on_watch_response(operation.id, message).await;
            if canceled {
                // The response to a rejected creation may carry the ID of another watch.
                self.tap.on_outcome(operation, watch_end(1)).await;
            } else {
                watches.open.insert(watch_id, (operation, 1));
            }
        } else if watch_id == -1 && !watches.open.contains_key(&watch_id) {
            // The store may already have removed a watch that is being canceled, so its progress does not cover that watch.
            let open = watches.open.iter_mut();
            for (_, (operation, count)) in open.filter(|(id, _)| !watches.canceling.contains(id)) {
                *count += 1;
                self.tap
                    .on_watch_response(operation.id, message.clone())
                    .await;
            }
        } else if let Some((operation, count)) = watches.open.get_mut(&watch_id) {
            *count += 1;
            self.tap.on_watch_response(operation.id, message).await;
            if canceled && let Some((operation, count)) = watches.open.remove(&watch_id) {
                watches.canceling.remove(&watch_id);
                watches.canceled.insert(watch_id, operation.id);
                if watches.canceled.len() > CANCELED_MAX {
                    watches.canceled.pop_first();
                    watches.has_unrecorded = true;
                }
                self.tap.on_outcome(operation, watch_end(count)).await;
            }
        } else if let Some(id) = watches.canceled.get(&watch_id) {
            self.tap.on_watch_response(*id, message).await;
        } else if let Some(first) = watches.first.filter(|_| !watches.has_unrecorded) {
            let mut open = watches.open.values_mut();
            if let Some((_, count)) = open.find(|(operation, _)| operation.id == first.id) {
                *count += 1;
            }
            self.tap.on_watch_response(first.id, message).await;
        }
    }
}

impl Conversation for Connection {
    fn observe<'a>(
        &'a self,
        from: Side,
        bytes: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(self.take(from, bytes))
    }
}

impl Drop for Connection {
    /// Records the requests still in flight as failed with an unknown outcome.
    fn drop(&mut self) {
        let streams = std::mem::take(&mut self.state.get_mut().streams);
        let tap = self.tap.clone();
        if let Ok(runtime) = Handle::try_current()
            && !streams.is_empty()
        {
            runtime.spawn(async move {
                for stream in streams.into_values() {
                    ended(&tap, stream, &CallEnd::Broken).await;
                }
            });
        }
    }
}

/// How a call ended.
enum CallEnd {
    /// With a gRPC status code and message.
    Status((i32, String)),
    /// The client canceled the call.
    Canceled,
    /// The connection closed, or the member reset the stream.
    Broken,
}

impl CallEnd {
    fn error(&self) -> Outcome {
        let (code, message, origin) = match self {
            Self::Status((code, message)) => (*code, message.as_str(), ErrorOrigin::Server),
            Self::Canceled => (1, "the client gave it up", ErrorOrigin::Client),
            Self::Broken => (14, "the connection broke", ErrorOrigin::Client),
        };
        Outcome::Error {
            code,
            message: message.to_owned(),
            origin,
        }
    }
}

fn watch_end(messages: u64) -> Outcome {
    Outcome::Ok {
        response: Response::WatchEnd {
            messages,
            meanwhile: Meanwhile::default(),
        },
    }
}

async fn ended(tap: &Tap, stream: CallStream, end: &CallEnd) {
    let is_done = matches!(end, CallEnd::Status((0, _)));
    let response = is_done.then(|| decode_response(tap, &stream)).flatten();
    let outcome = response.map_or_else(|| end.error(), |response| Outcome::Ok { response });
    for operation in stream.pending {
        tap.on_outcome(operation, outcome.clone()).await;
    }
    let Watches { requests, open, .. } = stream.watches;
    let in_order = is_done || matches!(end, CallEnd::Canceled);
    let requests = requests
        .into_iter()
        .flatten()
        .map(|operation| (operation, 0));
    for (operation, messages) in requests.chain(open.into_values()) {
        let outcome = if in_order {
            watch_end(messages)
        } else {
            end.error()
        };
        tap.on_outcome(operation, outcome).await;
    }
}

fn decode_response(tap: &Tap, stream: &CallStream) -> Option<Response> {
    let Some(user) = &stream.login_user else {
        return recorded::response(stream.call, &stream.responses);
    };
    let (header, token) = recorded::log_in(stream.responses.first()?)?;
    Some(Response::Authenticate {
        header,
        token: tap.token(token, user.clone()),
    })
}

/// Whether the call can modify keys, users or members.
fn is_write(call: Call) -> bool {
    use Call::*;
    let is_read = matches!(
        call,
        AuthStatus | RoleGet | RoleList | UserGet | UserList | MemberList
    );
    call.writes() || matches!(call.service(), GrpcService::Auth | GrpcService::Cluster) && !is_read
}

/// Extracts the gRPC status code and decodes the percent-encoded message.
fn status(fields: &Fields) -> Option<(i32, String)> {
    let of = |name: &str| {
        let mut fields = fields.iter();
        fields
            .find(|(field, _)| field == name)
            .map(|(_, value)| value.as_str())
    };
    let code = of("grpc-status")?.parse().ok()?;
    let message = percent_encoding::percent_decode_str(of("grpc-message").unwrap_or_default());
    Some((code, message.decode_utf8_lossy().into_owned()))
}

#[cfg(test)]
mod tests {
    use checker::history::WatchRequest;
    use checker::run::{About, Recorded, Run};
    use client::clock::RunClock;
    use client::recorder::Recorder;

    use super::*;

    #[tokio::test]
    async fn messages_for_canceled_and_unknown_watches_are_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let connection = Connection::new(Tap::new(recorder, true), "m1");
        let mut watches = Watches::default();
        for _ in 0..2 {
            let request = Request::Watch(WatchRequest::default());
            let operation = connection.tap.on_request(None, "m1", None, request).await;
            watches.first = watches.first.or(operation);
            watches.requests.push_back(operation);
        }
        let (created, canceled, progress) = ((true, false), (false, true), (false, false));
        let messages = [
            (3, created),
            (4, created),
            (4, canceled),
            (4, canceled),
            (-1, progress),
            (9, progress),
        ];
        for (watch_id, (created, canceled)) in messages {
            let message = WatchResponse {
                watch_id,
                created,
                canceled,
                ..WatchResponse::default()
            };
            connection.on_watch_response(&mut watches, message).await;
        }
        drop(connection);
        writer.finish().unwrap();

        let recorded = Recorded::read(dir.path()).unwrap();
        let run = Run::of(&recorded, About::default());
        let ids = |index: usize| {
            let messages = run.watches[index].messages.iter();
            Vec::from_iter(messages.map(|message| message.response.watch_id))
        };
        assert_eq!((ids(0), ids(1)), (vec![3, -1, 9], vec![4, 4, 4]));
        assert_eq!(run.watches[1].counted(), Some(2));
    }

    #[test]
    fn an_unrepresentable_read_does_not_stop_the_recording() {
        let reads: Vec<_> = Call::ALL
            .iter()
            .filter(|call| !is_write(**call))
            .map(|call| call.name())
            .collect();
        let expected = "Auth/AuthStatus Auth/RoleGet Auth/RoleList Auth/UserGet Auth/UserList \
            Cluster/MemberList Election/Leader Election/Observe KV/Range KV/RangeStream Lease/LeaseKeepAlive \
            Lease/LeaseLeases Lease/LeaseTimeToLive Maintenance/Alarm Maintenance/Defragment Maintenance/Downgrade \
            Maintenance/Hash Maintenance/HashKV Maintenance/MoveLeader Maintenance/Snapshot Maintenance/Status \
            Watch/Watch";
        assert_eq!(reads.join(" "), expected);
    }
}
