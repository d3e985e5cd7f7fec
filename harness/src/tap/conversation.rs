//! Decodes the calls and responses on one client connection.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use checker::history::{ErrorOrigin, Meanwhile, Outcome, Request, Response, WatchResponse};
use failpoints::network::{Conversation, Side};
use prost::Message as _;
use prost::bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::http2::{Fields, Messages, Reader, StreamEvent, Unreadable};
use super::{Operation, Tap};
use crate::hunt::calls;
use crate::rpc::{recorded, watch_response};

const GATEWAY: &str = "a client uses the JSON gateway, which shows nothing of what it does";
const SERVICES: &str =
    "a client uses the Lock or Election service, which write keys that no request names";
const UNKNOWN: &str = "a client sent a change that records have no form for";
const DAMAGED: &str = "a client sent what is no HTTP/2";

/// Canceled watches that a stream remembers.
const CANCELED_MAX: usize = 65_536;

pub(super) struct Connection {
    tap: Arc<Tap>,
    member: String,
    state: Mutex<State>,
}

struct State {
    client: Reader,
    member: Reader,
    /// It speaks HTTP/1.1.
    is_other: bool,
    streams: HashMap<u32, Stream>,
}

/// A call under way.
struct Stream {
    /// As `KV/Put`.
    call: String,
    user: Option<String>,
    asked: Messages,
    answered: Messages,
    answers: Vec<Bytes>,
    /// Who logs in by it.
    logs_in: Option<String>,
    /// Requests without an answer, the oldest first.
    pending: VecDeque<Operation>,
    watches: Watches,
}

/// The watches on a stream.
#[derive(Default)]
struct Watches {
    /// All have the same client, and follow the first.
    first: Option<Operation>,
    /// Those that are to be created, in this order; none where one is not recorded.
    asked: VecDeque<Option<Operation>>,
    /// By the id that the store gave them, with the number of their messages.
    open: BTreeMap<i64, (Operation, u64)>,
    /// The IDs of open watches that the client has asked to cancel.
    canceling: BTreeSet<i64>,
    /// The history's IDs of the most recently canceled watches, by the store's ID.
    canceled: BTreeMap<i64, u64>,
    /// Some watch is not recorded, or no longer remembered. No ID can be called unknown then.
    has_unrecorded: bool,
}

impl Connection {
    pub(super) fn new(tap: Arc<Tap>, member: &str) -> Self {
        Self {
            tap,
            member: member.to_owned(),
            state: Mutex::new(State {
                client: Reader::of_client(),
                member: Reader::of_member(),
                is_other: false,
                streams: HashMap::new(),
            }),
        }
    }

    async fn take(&self, from: Side, bytes: &[u8]) {
        if self.tap.ended().is_some() {
            return;
        }
        let state = &mut *self.state.lock().await;
        if !state.is_other {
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
                Err(Unreadable::Other) => state.is_other = true,
                Err(Unreadable::Damaged) => return self.tap.end(DAMAGED),
            }
        }
        // Health, version and metrics are asked by GET.
        if from == Side::Client && bytes.starts_with(b"POST ") {
            self.tap.end(GATEWAY);
        }
    }

    async fn handle(
        &self,
        streams: &mut HashMap<u32, Stream>,
        from: Side,
        id: u32,
        event: StreamEvent,
    ) {
        if let (Side::Client, StreamEvent::Headers { fields, .. }) = (from, &event) {
            streams.extend(Some(id).zip(self.opened(fields)));
            return;
        }
        let Some(stream) = streams.get_mut(&id) else {
            return;
        };
        let end = match (from, event) {
            (Side::Client, StreamEvent::Data { bytes, .. }) => {
                match stream.asked.read(&bytes) {
                    Ok(messages) => {
                        for message in messages {
                            self.asks(stream, &message).await;
                        }
                    }
                    Err(_) => self.tap.end(DAMAGED),
                }
                return;
            }
            (Side::Member, StreamEvent::Data { bytes, .. }) => {
                match stream.answered.read(&bytes) {
                    Ok(messages) => {
                        for message in messages {
                            self.answers(stream, message).await;
                        }
                    }
                    Err(_) => self.tap.end(DAMAGED),
                }
                return;
            }
            (Side::Member, StreamEvent::Headers { fields, ends }) => match status(&fields) {
                Some(status) if ends => End::Status(status),
                _ => return,
            },
            (Side::Client, StreamEvent::Reset) => End::GivenUp,
            (_, StreamEvent::Reset | StreamEvent::Headers { .. }) => End::Broken,
        };
        if let Some(stream) = streams.remove(&id) {
            ended(&self.tap, stream, &end).await;
        }
    }

    /// The call that a client opens; none of those that have nothing to do with the store.
    fn opened(&self, fields: &Fields) -> Option<Stream> {
        let of = |name: &str| {
            let mut fields = fields.iter();
            let (_, value) = fields.find(|(field, _)| field == name)?;
            Some(value.as_str())
        };
        let call = of(":path")?.rsplit_once('.')?.1.to_owned();
        calls::find(&call)?;
        let token = of("token").or_else(|| of("authorization"));
        Some(Stream {
            user: token.and_then(|token| self.tap.user_of(token)),
            call,
            asked: Messages::default(),
            answered: Messages::default(),
            answers: Vec::new(),
            logs_in: None,
            pending: VecDeque::new(),
            watches: Watches::default(),
        })
    }

    async fn asks(&self, stream: &mut Stream, message: &[u8]) {
        let mut request = recorded::request(&stream.call, message);
        if stream.call == "Auth/Authenticate"
            && let Ok(asked) = pb::AuthenticateRequest::decode(message)
        {
            stream.logs_in = Some(asked.name.clone());
            request = Some(Request::Authenticate {
                user: asked.name,
                password: asked.password,
            });
        }
        let user = stream.user.as_deref();
        if stream.call == "Watch/Watch" {
            let asked = pb::WatchRequest::decode(message).unwrap_or_default();
            let watches = &mut stream.watches;
            match asked.request_union {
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
                Some(request) => self.tap.asks(client, &self.member, user, request).await,
                None => None,
            };
            watches.first = watches.first.or(operation);
            watches.asked.push_back(operation);
            return;
        }
        match request {
            Some(request) => {
                let asked = self.tap.asks(None, &self.member, user, request).await;
                stream.pending.extend(asked);
            }
            None if stream.call.starts_with("Lock/") || stream.call.starts_with("Election/") => {
                self.tap.end(SERVICES);
            }
            None if changes(&stream.call) => self.tap.end(UNKNOWN),
            None => {}
        }
    }

    async fn answers(&self, stream: &mut Stream, message: Bytes) {
        match stream.call.as_str() {
            "Watch/Watch" => {
                if let Ok(message) = pb::WatchResponse::decode(message) {
                    self.delivers(&mut stream.watches, watch_response(message))
                        .await;
                }
            }
            "Lease/LeaseKeepAlive" => {
                if let Some(operation) = stream.pending.pop_front()
                    && let Some(response) = recorded::response(&stream.call, &[message])
                {
                    self.tap.gets(operation, Outcome::Ok { response }).await;
                }
            }
            _ => stream.answers.push(message),
        }
    }

    /// Records a message for the watches that it is addressed to. A message for an unknown ID is recorded for the
    /// stream's first watch.
    async fn delivers(&self, watches: &mut Watches, message: WatchResponse) {
        let (watch_id, canceled) = (message.watch_id, message.canceled);
        if message.created
            && let Some(asked) = watches.asked.pop_front()
        {
            let Some(operation) = asked else {
                watches.has_unrecorded = true;
                return;
            };
            self.tap.delivers(operation.id, message).await;
            if canceled {
                // The response to a rejected creation may carry the ID of another watch.
                self.tap.gets(operation, watch_end(1)).await;
            } else {
                watches.open.insert(watch_id, (operation, 1));
            }
        } else if watch_id == -1 && !watches.open.contains_key(&watch_id) {
            // The store may already have removed a watch that is being canceled, and then does not speak for it.
            let open = watches.open.iter_mut();
            for (_, (operation, count)) in open.filter(|(id, _)| !watches.canceling.contains(id)) {
                *count += 1;
                self.tap.delivers(operation.id, message.clone()).await;
            }
        } else if let Some((operation, count)) = watches.open.get_mut(&watch_id) {
            *count += 1;
            self.tap.delivers(operation.id, message).await;
            if canceled && let Some((operation, count)) = watches.open.remove(&watch_id) {
                watches.canceling.remove(&watch_id);
                watches.canceled.insert(watch_id, operation.id);
                if watches.canceled.len() > CANCELED_MAX {
                    watches.canceled.pop_first();
                    watches.has_unrecorded = true;
                }
                self.tap.gets(operation, watch_end(count)).await;
            }
        } else if let Some(id) = watches.canceled.get(&watch_id) {
            self.tap.delivers(*id, message).await;
        } else if let Some(first) = watches.first.filter(|_| !watches.has_unrecorded) {
            let mut open = watches.open.values_mut();
            if let Some((_, count)) = open.find(|(operation, _)| operation.id == first.id) {
                *count += 1;
            }
            self.tap.delivers(first.id, message).await;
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
    /// What was under way has no answer.
    fn drop(&mut self) {
        let streams = std::mem::take(&mut self.state.get_mut().streams);
        let tap = self.tap.clone();
        if let Ok(runtime) = Handle::try_current()
            && !streams.is_empty()
        {
            runtime.spawn(async move {
                for stream in streams.into_values() {
                    ended(&tap, stream, &End::Broken).await;
                }
            });
        }
    }
}

/// How a call ended.
enum End {
    /// With gRPC's code and message.
    Status((i32, String)),
    /// Its client has taken it back.
    GivenUp,
    /// The connection is gone, or the member has given it up.
    Broken,
}

impl End {
    fn error(&self) -> Outcome {
        let (code, message, origin) = match self {
            Self::Status((code, message)) => (*code, message.as_str(), ErrorOrigin::Server),
            Self::GivenUp => (1, "the client gave it up", ErrorOrigin::Client),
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

async fn ended(tap: &Tap, stream: Stream, end: &End) {
    let is_done = matches!(end, End::Status((0, _)));
    let answer = is_done.then(|| answer(tap, &stream)).flatten();
    let outcome = answer.map_or_else(|| end.error(), |response| Outcome::Ok { response });
    for operation in stream.pending {
        tap.gets(operation, outcome.clone()).await;
    }
    let Watches { asked, open, .. } = stream.watches;
    let in_order = is_done || matches!(end, End::GivenUp);
    let asked = asked.into_iter().flatten().map(|operation| (operation, 0));
    for (operation, messages) in asked.chain(open.into_values()) {
        let outcome = match in_order {
            true => watch_end(messages),
            false => end.error(),
        };
        tap.gets(operation, outcome).await;
    }
}

fn answer(tap: &Tap, stream: &Stream) -> Option<Response> {
    let Some(user) = &stream.logs_in else {
        return recorded::response(&stream.call, &stream.answers);
    };
    let (header, token) = recorded::log_in(stream.answers.first()?)?;
    Some(Response::Authenticate {
        header,
        token: tap.token(token, user.clone()),
    })
}

/// Whether keys, users or members can change by it.
fn changes(call: &str) -> bool {
    let reads = ["Get", "List", "Status"];
    let is_read = reads.iter().any(|name| call.ends_with(name));
    let of_users = call.starts_with("Auth/") && !is_read;
    let of_members = call.starts_with("Cluster/") && !is_read;
    of_users || of_members || calls::find(call).is_some_and(calls::Call::writes)
}

/// gRPC's code and message, which is percent-encoded.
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

    use super::*;
    use crate::clock::RunClock;
    use crate::recorder::Recorder;

    #[tokio::test]
    async fn messages_for_canceled_and_unknown_watches_are_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let connection = Connection::new(Tap::new(recorder, true), "m1");
        let mut watches = Watches::default();
        for _ in 0..2 {
            let request = Request::Watch(WatchRequest::default());
            let operation = connection.tap.asks(None, "m1", None, request).await;
            watches.first = watches.first.or(operation);
            watches.asked.push_back(operation);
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
            connection.delivers(&mut watches, message).await;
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
    fn a_read_that_records_have_no_form_for_does_not_end_them() {
        let reads = calls::all().filter(|call| !changes(&call.name));
        let reads: Vec<_> = reads.map(|call| call.name.as_str()).collect();
        let expected = "Auth/AuthStatus Auth/RoleGet Auth/RoleList Auth/UserGet Auth/UserList \
            Cluster/MemberList Election/Leader Election/Observe KV/Range KV/RangeStream Lease/LeaseKeepAlive \
            Lease/LeaseLeases Lease/LeaseTimeToLive Maintenance/Alarm Maintenance/Defragment Maintenance/Downgrade \
            Maintenance/Hash Maintenance/HashKV Maintenance/MoveLeader Maintenance/Snapshot Maintenance/Status \
            Watch/Watch";
        assert_eq!(reads.join(" "), expected);
    }
}
