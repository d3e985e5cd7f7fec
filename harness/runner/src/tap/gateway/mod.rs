//! Turns the HTTP/1.1 exchanges of etcd's JSON gateway into calls.

mod http1;

use std::collections::VecDeque;

use client::calls::Call;
use failpoints::network::Side;
use serde_json::Value;
use tonic::Code;

use self::http1::{HttpEvent, HttpReader, RequestHead};
use super::calls::{CallEnd, CallMetadata, CallStream, possible_effect};
use super::connection::{ConnectionRecorder, Unparsed};
use crate::gateway::json::{JsonSplitter, is_decoding_error, to_protobuf};
use crate::gateway::{grpc_error, route};

/// The maximum number of pipelined requests without a response.
const EXCHANGES_MAX: usize = 10_000;

const SWITCHING_PROTOCOLS: u16 = 101;

#[derive(Default)]
pub(super) struct Gateway {
    requests: HttpReader,
    responses: HttpReader,
    /// Requests whose response has not ended, oldest first.
    exchanges: VecDeque<Exchange>,
    has_seen_request: bool,
}

struct Exchange {
    /// The gRPC call that this exchange maps to. `None` if its path is not one of the gateway's, or if the call has
    /// ended.
    call: Option<CallStream>,
    is_head: bool,
    is_upgrade: bool,
    has_request_message: bool,
    status: u16,
    request_body: JsonSplitter,
    response_body: JsonSplitter,
}

impl Gateway {
    pub(super) async fn read(
        &mut self,
        recorder: &mut ConnectionRecorder,
        from: Side,
        bytes: &[u8],
    ) -> Result<(), Unparsed> {
        let result = match from {
            Side::Client => self.read_requests(recorder, bytes).await,
            Side::Member => self.read_responses(recorder, bytes).await,
        };
        // A connection that does not start with an HTTP request, such as one with TLS, is rejected by etcd too.
        result.map_err(|why| {
            if self.has_seen_request {
                why
            } else {
                Unparsed::Harmless
            }
        })
    }

    pub(super) fn into_calls(self) -> impl Iterator<Item = CallStream> {
        self.exchanges
            .into_iter()
            .filter_map(|exchange| exchange.call)
    }

    async fn read_requests(
        &mut self,
        recorder: &mut ConnectionRecorder,
        bytes: &[u8],
    ) -> Result<(), Unparsed> {
        // A client may send WebSocket frames before the member has accepted the upgrade.
        if self
            .exchanges
            .back()
            .is_some_and(|exchange| exchange.is_upgrade)
        {
            return Err(Unparsed::Harmless);
        }
        self.requests.push(bytes);
        while let Some(event) = self.requests.next_of_request()? {
            match (event, self.exchanges.back_mut()) {
                (HttpEvent::Head(head), _) => {
                    self.has_seen_request = true;
                    if self.exchanges.len() >= EXCHANGES_MAX {
                        return Err(Unparsed::Malformed);
                    }
                    self.exchanges
                        .push_back(Exchange::open(recorder, &head).await);
                }
                (HttpEvent::End, Some(exchange)) if exchange.is_upgrade => break,
                (HttpEvent::Body(bytes), Some(exchange)) => {
                    exchange.on_request_body(recorder, &bytes).await
                }
                (HttpEvent::End, Some(exchange)) => exchange.on_request_end(recorder).await,
                // The response has ended before the request.
                (_, None) => {}
            }
        }
        Ok(())
    }

    async fn read_responses(
        &mut self,
        recorder: &mut ConnectionRecorder,
        bytes: &[u8],
    ) -> Result<(), Unparsed> {
        if self.exchanges.is_empty() {
            // An unsolicited response is an error, after which the member closes the connection.
            return if bytes.is_empty() {
                Ok(())
            } else {
                Err(Unparsed::Harmless)
            };
        }
        self.responses.push(bytes);
        while let Some(exchange) = self.exchanges.front_mut()
            && let Some(event) = self.responses.next_of_response(exchange.is_head)?
        {
            match event {
                HttpEvent::Head(SWITCHING_PROTOCOLS) => return Err(Unparsed::Harmless),
                HttpEvent::Head(status) => exchange.status = status,
                HttpEvent::Body(bytes) => exchange.on_response_body(recorder, &bytes).await,
                // An interim response, such as `100 Continue`, precedes the real one.
                HttpEvent::End if exchange.status < 200 => {}
                HttpEvent::End => {
                    exchange.on_response_end(recorder).await;
                    self.exchanges.pop_front();
                }
            }
        }
        Ok(())
    }
}

impl Exchange {
    async fn open(recorder: &ConnectionRecorder, head: &RequestHead) -> Self {
        let tap = &*recorder.tap;
        let call = route(&head.target);
        if let Some(call) = call.filter(|_| head.is_websocket) {
            let what = format!("a WebSocket for {call}");
            tap.record_unmodelled(tap.now(), &what, possible_effect(call))
                .await;
        }
        let metadata = CallMetadata {
            token: head.token.as_deref(),
            has_leader: head.has_leader.as_deref(),
        };
        let call = call.filter(|_| head.method == "POST" && !head.is_websocket);
        Self {
            call: call.map(|call| CallStream::new(tap, call, &metadata)),
            is_head: head.method == "HEAD",
            is_upgrade: head.is_websocket,
            has_request_message: false,
            status: 0,
            request_body: JsonSplitter::new(tap.message_bytes_max()),
            response_body: JsonSplitter::new(tap.message_bytes_max()),
        }
    }

    async fn on_request_body(&mut self, recorder: &mut ConnectionRecorder, bytes: &[u8]) {
        let Some(stream) = &mut self.call else {
            return;
        };
        let call = stream.call();
        for message in self.request_body.read(bytes) {
            // The gateway ignores whatever follows the message of a unary call.
            if !std::mem::replace(&mut self.has_request_message, true) || call.is_client_streaming()
            {
                let payload = message.and_then(|message| to_protobuf(&message, &call.input()));
                stream.on_request(recorder, payload).await;
            }
        }
    }

    /// Handles the end of a request's body. An empty body counts as an empty protobuf message.
    async fn on_request_end(&mut self, recorder: &mut ConnectionRecorder) {
        if let Some(stream) = &mut self.call
            && !self.has_request_message
            && !stream.call().is_client_streaming()
        {
            stream.on_request(recorder, Some(Default::default())).await;
        }
    }

    async fn on_response_body(&mut self, recorder: &mut ConnectionRecorder, bytes: &[u8]) {
        let is_success = self.status == 200;
        if self
            .call
            .as_ref()
            .is_none_or(|stream| is_success && !stream.needs_responses())
        {
            return;
        }
        for message in self.response_body.read(bytes) {
            let Some(stream) = &mut self.call else {
                return;
            };
            let call = stream.call();
            let end = match &message {
                Some(message)
                    if !is_success || call.is_open_ended() && message.get("result").is_none() =>
                {
                    Some(error_status(message))
                }
                None if !is_success => return,
                _ => {
                    let is_stream = call.is_open_ended();
                    let body = message.as_ref().map(|message| {
                        if is_stream {
                            &message["result"]
                        } else {
                            message
                        }
                    });
                    stream
                        .on_response(
                            recorder,
                            body.and_then(|body| to_protobuf(body, &call.output())),
                        )
                        .await;
                    (!is_stream).then_some(CallEnd::OK)
                }
            };
            if let Some(end) = end {
                self.end(recorder, &end).await;
            }
        }
    }

    async fn on_response_end(&mut self, recorder: &mut ConnectionRecorder) {
        let is_watch = self
            .call
            .as_ref()
            .is_some_and(|stream| stream.call() == Call::Watch);
        let end = match self.status {
            // A client ends a watch by closing the connection, so it did not ask for this.
            200 if is_watch => CallEnd::Broken,
            200 => CallEnd::OK,
            status => {
                let code = if status < 500 {
                    Code::InvalidArgument
                } else {
                    Code::Unknown
                };
                CallEnd::Status {
                    code: code.into(),
                    message: format!("HTTP status {status}"),
                }
            }
        };
        self.end(recorder, &end).await;
    }

    async fn end(&mut self, recorder: &mut ConnectionRecorder, end: &CallEnd) {
        if let Some(stream) = self.call.take() {
            stream.end(recorder, end).await;
        }
    }
}

fn error_status(message: &Value) -> CallEnd {
    let (code, message) = grpc_error(message);
    if code == Some(Code::InvalidArgument.into()) && is_decoding_error(message) {
        return CallEnd::Undecodable;
    }
    CallEnd::Status {
        code: code.unwrap_or(Code::Unknown.into()),
        message: message.to_owned(),
    }
}
