//! Turns the HTTP/2 streams of a connection into calls.

use std::collections::HashMap;

use client::calls::Call;
use failpoints::network::Side;

use super::calls::{CallEnd, CallMetadata, CallStream};
use super::connection::{ConnectionRecorder, Unparsed};
use super::hpack::Fields;
use super::http2::{FrameReader, MessageDecoder, StreamEvent};

pub(super) struct Grpc {
    client: FrameReader,
    member: FrameReader,
    streams: HashMap<u32, GrpcStream>,
}

struct GrpcStream {
    call: CallStream,
    has_deadline: bool,
    requests: MessageDecoder,
    responses: MessageDecoder,
}

impl Default for Grpc {
    fn default() -> Self {
        Self {
            client: FrameReader::of_client(),
            member: FrameReader::of_member(),
            streams: HashMap::new(),
        }
    }
}

impl Grpc {
    pub(super) async fn read(
        &mut self,
        recorder: &mut ConnectionRecorder,
        from: Side,
        bytes: &[u8],
    ) -> Result<(), Unparsed> {
        let events = match from {
            Side::Client => self.client.read(bytes),
            Side::Member => self.member.read(bytes),
        };
        for (id, event) in events.map_err(|_| Unparsed::Malformed)? {
            self.handle(recorder, from, id, event).await;
        }
        Ok(())
    }

    pub(super) fn into_calls(self) -> impl Iterator<Item = CallStream> {
        self.streams.into_values().map(|stream| stream.call)
    }

    async fn handle(
        &mut self,
        recorder: &mut ConnectionRecorder,
        from: Side,
        id: u32,
        event: StreamEvent,
    ) {
        if let (Side::Client, StreamEvent::Headers { fields, .. }) = (from, &event) {
            self.streams
                .extend(Some(id).zip(GrpcStream::open(recorder, fields)));
            return;
        }
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let end = match (from, event) {
            (Side::Client, StreamEvent::Data { bytes, .. }) => {
                for message in stream.requests.read(&bytes) {
                    stream.call.on_request(recorder, message).await;
                }
                return;
            }
            (Side::Member, StreamEvent::Data { bytes, .. }) => {
                if stream.call.needs_responses() {
                    for message in stream.responses.read(&bytes) {
                        stream.call.on_response(recorder, message).await;
                    }
                }
                return;
            }
            (Side::Member, StreamEvent::Headers { fields, ends }) => match status(&fields) {
                Some(status) if ends => status,
                _ => return,
            },
            // Some clients reset their streams when they see that the connection has closed.
            (Side::Client, _) if recorder.has_member_closed => CallEnd::Broken,
            (Side::Client, _) => CallEnd::Canceled,
            // The member resets a stream whose deadline has passed.
            (Side::Member, StreamEvent::Reset) if stream.has_deadline => CallEnd::Canceled,
            (Side::Member, StreamEvent::Reset) => CallEnd::Broken,
        };
        if let Some(stream) = self.streams.remove(&id) {
            stream.call.end(recorder, &end).await;
        }
    }
}

impl GrpcStream {
    /// Starts tracking the gRPC call on a new stream. Returns `None` if the call is not part of etcd's API.
    fn open(recorder: &ConnectionRecorder, fields: &Fields) -> Option<Self> {
        let call = Call::from_name(field(fields, ":path")?.rsplit_once('.')?.1)?;
        let metadata = CallMetadata {
            token: field(fields, "token").or_else(|| field(fields, "authorization")),
            has_leader: field(fields, "hasleader"),
        };
        let limit = recorder.tap.message_bytes_max();
        Some(Self {
            call: CallStream::new(&recorder.tap, call, &metadata),
            has_deadline: field(fields, "grpc-timeout").is_some(),
            requests: MessageDecoder::new(limit),
            responses: MessageDecoder::new(limit),
        })
    }
}

fn field<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    let (_, value) = fields.iter().find(|(field, _)| field == name)?;
    Some(value)
}

/// Extracts the gRPC status code and decodes the percent-encoded message.
fn status(fields: &Fields) -> Option<CallEnd> {
    let code = field(fields, "grpc-status")?.parse().ok()?;
    let message =
        percent_encoding::percent_decode_str(field(fields, "grpc-message").unwrap_or_default());
    Some(CallEnd::Status {
        code,
        message: message.decode_utf8_lossy().into_owned(),
    })
}
