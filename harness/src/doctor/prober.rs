//! Sends a probe's requests, and compares the responses with etcd's.
//!
//! Probes write messages as JSON in which keys and values are text and integers are numbers.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::{ErrorOrigin, Outcome};
use client::calls::Call;
use client::rpc::{Session, Until, error_outcome};
use runner::dialect::wording::etcd_codes;
use serde::ser::{Serialize, SerializeMap as _, Serializer};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::doctor::wording::Rewording;

/// How long each attempt at a probe waits for a response. Kubernetes waits 3 s for progress.
pub(crate) const RESPONSE_LIMITS: [Duration; 3] = [
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(20),
];

/// The interval at which Kubernetes repeats a progress request.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Values longer than this are omitted when a probe's requests are reported.
const REPORTED_VALUE_MAX: usize = 1_000;

/// The fields that hold bytes, which protobuf's JSON encodes as base64.
const BYTES_FIELDS: [&str; 4] = ["key", "keys", "value", "rangeEnd"];

/// A request of a probe. It is displayed with keys as text, and serialised as etcd's JSON gateway takes it.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) call: Call,
    pub(crate) body: Value,
}

impl Request {
    fn wire_form(&self) -> Value {
        map_strings(&self.body, "", &|field, text| {
            let is_name = field == "name" && self.call.is_lock_or_election();
            if is_name || BYTES_FIELDS.contains(&field) {
                STANDARD.encode(text).into()
            } else {
                text.into()
            }
        })
    }

    fn encode(&self) -> Vec<u8> {
        let message = self.call.encode(&self.wire_form());
        message.unwrap_or_else(|error| unreachable!("a probe's request is invalid: {error}"))
    }

    fn abridged(&self) -> Self {
        let body = map_strings(&self.body, "", &|_, text| match text.len() {
            ..=REPORTED_VALUE_MAX => text.into(),
            length => format!("({length} bytes)").into(),
        });
        Self { body, ..*self }
    }

    fn fail(&self, kind: FailureKind, detail: String) -> Failure {
        let request = self.abridged();
        Failure {
            kind,
            detail,
            request,
            status: None,
        }
    }

    fn fail_with(&self, status: &Status) -> Failure {
        let is_transient = !is_from_server(status)
            || matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
            );
        let kind = if is_transient {
            FailureKind::Transient
        } else {
            FailureKind::Rejected
        };
        Failure {
            status: Some(status.clone()),
            ..self.fail(kind, format!("{:?}: {}", status.code(), status.message()))
        }
    }

    fn time_out(&self, awaited: &str, limit: Duration) -> Failure {
        let detail = format!("no {awaited} within {} s", limit.as_secs());
        self.fail(FailureKind::TimedOut, detail)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.call, self.body)
    }
}

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("call", self.call.name())?;
        map.serialize_entry("request", &self.wire_form())?;
        map.end()
    }
}

fn is_from_server(status: &Status) -> bool {
    matches!(error_outcome(status), Outcome::Error { origin, .. } if origin == ErrorOrigin::Server)
}

/// Replaces each string in `value`. `convert` also gets the name of the string's field.
fn map_strings(value: &Value, field: &str, convert: &impl Fn(&str, &str) -> Value) -> Value {
    match value {
        Value::String(text) => convert(field, text),
        Value::Array(items) => items
            .iter()
            .map(|item| map_strings(item, field, convert))
            .collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), map_strings(value, name, convert)))
            .collect(),
        other => other.clone(),
    }
}

fn decode(call: Call, message: &[u8]) -> Value {
    map_strings(&call.decode(message), "", &|field, text| {
        if BYTES_FIELDS.contains(&field) {
            String::from_utf8_lossy(&STANDARD.decode(text).unwrap_or_default()).into()
        } else {
            text.parse().map_or_else(|_| text.into(), Value::Number)
        }
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    Rejected,
    Different,
    /// The response lacks something, but nothing in it is wrong.
    Incomplete,
    TimedOut,
    /// An error that says nothing about the capability, such as a lost connection or a change of leader.
    Transient,
}

/// How the store's response to a probe differed from etcd's, and the request that showed the difference.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) detail: String,
    pub(crate) request: Request,
    /// The error, if the request should have succeeded.
    pub(crate) status: Option<Status>,
}

impl Failure {
    /// Marks a difference as one that only omits something, such as a field.
    pub(crate) fn into_incomplete(mut self) -> Self {
        if self.kind == FailureKind::Different {
            self.kind = FailureKind::Incomplete;
        }
        self
    }
}

pub(crate) type ProbeResult<T = ()> = Result<T, Failure>;

/// A response, with the request that caused it.
pub(crate) struct Response {
    request: Request,
    pub(crate) body: Value,
}

impl Response {
    pub(crate) fn revision(&self) -> i64 {
        self.body["header"]["revision"].as_i64().unwrap_or(0)
    }

    /// Fails unless the response has every field of `pattern`. `null` stands for an absent field.
    pub(crate) fn expect(self, pattern: Value) -> ProbeResult<Self> {
        match find_mismatch("", &self.body, &pattern) {
            // The store's reason says more than the field that differs.
            Some(_) if self.body["canceled"] == true => {
                let reason = self.body["cancelReason"].as_str().unwrap_or_default();
                let detail = format!("the watch was canceled: {reason}");
                Err(self.request.fail(FailureKind::Rejected, detail))
            }
            Some(detail) => Err(self.request.fail(FailureKind::Different, detail)),
            None => Ok(self),
        }
    }

    /// Like [`Self::expect`], for a pattern that only requires fields to be present.
    pub(crate) fn expect_present(self, pattern: Value) -> ProbeResult<Self> {
        self.expect(pattern).map_err(Failure::into_incomplete)
    }

    /// Fails with `detail` unless `holds`.
    pub(crate) fn ensure(&self, holds: bool, detail: impl Into<String>) -> ProbeResult {
        if holds {
            return Ok(());
        }
        Err(self.request.fail(FailureKind::Different, detail.into()))
    }

    pub(crate) fn expect_revision_from(&self, lowest: i64) -> ProbeResult {
        let revision = self.revision();
        let detail = format!("header.revision is {revision}; etcd: at least {lowest}");
        self.ensure(revision >= lowest, detail)
    }
}

fn find_mismatch(path: &str, actual: &Value, expected: &Value) -> Option<String> {
    match expected {
        Value::Object(fields) if actual.is_null() && fields.is_empty() => {
            Some(format!("{path} is absent"))
        }
        Value::Object(fields) => fields.iter().find_map(|(name, expected)| {
            let path = format!("{path}.{name}");
            find_mismatch(path.trim_start_matches('.'), &actual[name], expected)
        }),
        Value::Array(items) => {
            let length = actual.as_array().map_or(0, Vec::len);
            if length != items.len() {
                return Some(format!(
                    "the length of {path} is {length}; etcd: {}",
                    items.len()
                ));
            }
            items.iter().enumerate().find_map(|(index, expected)| {
                find_mismatch(&format!("{path}[{index}]"), &actual[index], expected)
            })
        }
        // Protobuf omits fields that have their default value.
        _ if actual.is_null() && (*expected == 0 || *expected == false) => None,
        _ => (actual != expected).then(|| {
            format!(
                "{path} is {}; etcd: {}",
                describe(actual),
                describe(expected)
            )
        }),
    }
}

fn describe(value: &Value) -> String {
    if value.is_null() {
        "absent".to_owned()
    } else {
        format!("{:.80}", value.to_string())
    }
}

/// The client for one attempt at a probe. Each attempt uses its own key prefix.
pub(crate) struct Prober {
    /// A session with each member. Requests go to the first, unless a probe chooses another.
    pub(crate) sessions: Vec<Session>,
    /// The number of earlier attempts at this probe.
    pub(crate) attempt: usize,
    /// How long to wait for a response.
    pub(crate) limit: Duration,
    pub(crate) prefix: String,
    requests: RefCell<Vec<Request>>,
    rewordings: RefCell<Vec<(Request, Rewording)>>,
}

impl Prober {
    pub(crate) fn new(sessions: Vec<Session>, probe: &str, attempt: usize) -> Self {
        Self {
            sessions,
            attempt,
            limit: RESPONSE_LIMITS[attempt],
            prefix: format!("/registry/{probe}/default/"),
            requests: RefCell::default(),
            rewordings: RefCell::default(),
        }
    }

    pub(crate) fn into_requests(self) -> Vec<Request> {
        self.requests.into_inner()
    }

    /// The requests that were rightly rejected, but not with etcd's error.
    pub(crate) fn take_rewordings(&self) -> Vec<(Request, Rewording)> {
        self.rewordings.take()
    }

    fn record(&self, call: Call, body: Value) -> Request {
        let request = Request { call, body };
        self.requests.borrow_mut().push(request.abridged());
        request
    }

    pub(crate) async fn call(&self, call: Call, body: Value) -> ProbeResult<Response> {
        self.call_on(&self.sessions[0], call, body).await
    }

    /// Sends a request. The messages of a streamed range are merged; of other streams, only the first is read.
    pub(crate) async fn call_on(
        &self,
        session: &Session,
        call: Call,
        body: Value,
    ) -> ProbeResult<Response> {
        let request = self.record(call, body);
        let until = if call.is_open_ended() {
            Until::First
        } else {
            Until::End
        };
        let path = call.path();
        let result = timeout(self.limit, session.exchange(&path, request.encode(), until)).await;
        let messages = result
            .map_err(|_| request.time_out("response", self.limit))?
            .map_err(|status| request.fail_with(&status))?;
        // Concatenated protobuf messages decode as their merge.
        let message = match (call, messages.first()) {
            (_, None) => return Err(request.fail(FailureKind::Different, "no response".into())),
            (Call::RangeStream, _) => messages.concat(),
            (_, Some(first)) => first.clone(),
        };
        let body = decode(call, &message);
        Ok(Response { request, body })
    }

    /// Sends a request that the store need not support.
    pub(crate) async fn try_call(&self, call: Call, body: Value) -> ProbeResult<Option<Response>> {
        match self.call(call, body).await {
            Err(failure) if failure.kind == FailureKind::Rejected => Ok(None),
            result => result.map(Some),
        }
    }

    /// Fails unless the request is rejected. If the error is none of etcd's `messages`, notes it as a rewording of the
    /// first.
    pub(crate) async fn expect_error(
        &self,
        call: Call,
        body: Value,
        messages: &[&'static str],
    ) -> ProbeResult {
        self.expect_rejection(self.call(call, body).await, messages, |_| true)
    }

    /// Like [`Self::expect_error`], if the error is the only evidence that the store implements the call.
    pub(crate) async fn expect_specific_error(
        &self,
        call: Call,
        body: Value,
        messages: &[&'static str],
    ) -> ProbeResult {
        self.expect_rejection(
            self.call(call, body).await,
            messages,
            Rewording::blames_request,
        )
    }

    /// Like [`Self::expect_error`], for a result at hand. Fails for a rewording unless it `is_allowed`.
    pub(crate) fn expect_rejection(
        &self,
        result: ProbeResult<Response>,
        messages: &[&'static str],
        is_allowed: fn(&Rewording) -> bool,
    ) -> ProbeResult {
        let etcd_message = messages[0];
        let mut failure = match result {
            Ok(response) => {
                return response.ensure(false, format!("accepted; etcd: {etcd_message}"));
            }
            Err(failure) => failure,
        };
        let (Some(status), FailureKind::Rejected) = (failure.status.take(), failure.kind) else {
            return Err(failure);
        };
        let (code, message) = (status.code(), status.message().to_owned());
        let is_usual = message == etcd_message && etcd_codes(etcd_message).contains(&(code as i32));
        if is_usual || messages[1..].iter().any(|text| message.ends_with(text)) {
            return Ok(());
        }
        let rewording = Rewording {
            code,
            message,
            etcd_message,
        };
        if rewording.is_unsupported() || !is_allowed(&rewording) {
            failure.detail = format!("{}; etcd: {etcd_message}", failure.detail);
            return Err(failure);
        }
        self.rewordings
            .borrow_mut()
            .push((failure.request, rewording));
        Ok(())
    }

    /// Opens a watch stream, and waits for the response to its create request.
    pub(crate) async fn watch(&self, create: Value) -> ProbeResult<(WatchStream, Response)> {
        let request = self.record(Call::Watch, json!({"createRequest": create}));
        let (sender, receiver) = mpsc::channel(1);
        let _ = sender.try_send(request.encode());
        let path = Call::Watch.path();
        let opening = self.sessions[0].stream(&path, ReceiverStream::new(receiver));
        let responses = timeout(self.limit, opening)
            .await
            .map_err(|_| request.time_out("response", self.limit))?
            .map_err(|status| request.fail_with(&status))?;
        let mut stream = WatchStream {
            request,
            limit: self.limit,
            sender,
            responses,
        };
        let first = stream.next().await?;
        Ok((stream, first))
    }

    /// Sends another request on a watch stream. Reports attribute later responses on the stream to this request.
    pub(crate) async fn send_on(&self, stream: &mut WatchStream, body: Value) {
        stream.request = self.record(Call::Watch, body);
        let message = stream.request.encode();
        // A stream that has closed reports its error with the next response.
        let _ = timeout(self.limit, stream.sender.send(message)).await;
    }
}

pub(crate) struct WatchStream {
    request: Request,
    limit: Duration,
    sender: mpsc::Sender<Vec<u8>>,
    responses: Streaming<Vec<u8>>,
}

impl WatchStream {
    /// The next response, or `None` at the deadline.
    async fn next_until(&mut self, deadline: Instant) -> ProbeResult<Option<Response>> {
        let request = self.request.clone();
        match timeout_at(deadline, self.responses.message()).await {
            Err(_) => Ok(None),
            Ok(Err(status)) => Err(request.fail_with(&status)),
            Ok(Ok(None)) => {
                Err(request.fail(FailureKind::Different, "the stream was closed".into()))
            }
            Ok(Ok(Some(message))) => {
                let body = decode(Call::Watch, &message);
                Ok(Some(Response { request, body }))
            }
        }
    }

    pub(crate) async fn next(&mut self) -> ProbeResult<Response> {
        let response = self.next_until(Instant::now() + self.limit).await?;
        response.ok_or_else(|| self.request.time_out("response", self.limit))
    }

    /// Collects at least `count` events into one response.
    pub(crate) async fn events(&mut self, count: usize) -> ProbeResult<Response> {
        self.events_within(count, self.limit).await
    }

    /// Like [`Self::events`], with a time limit. Returns a cancellation as soon as it arrives.
    pub(crate) async fn events_within(
        &mut self,
        count: usize,
        limit: Duration,
    ) -> ProbeResult<Response> {
        let deadline = Instant::now() + limit;
        let mut events = Vec::new();
        loop {
            let Some(mut response) = self.next_until(deadline).await? else {
                let awaited = format!("event {} of {count}", events.len() + 1);
                return Err(self.request.time_out(&awaited, limit));
            };
            events.extend(
                response.body["events"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .cloned(),
            );
            if events.len() >= count || response.body["canceled"] == true {
                response.body["events"] = events.into();
                return Ok(response);
            }
        }
    }

    /// Repeats the stream's last request, a progress request, until a response without events reaches `revision`.
    pub(crate) async fn await_progress(&mut self, revision: i64) -> ProbeResult<Response> {
        let deadline = Instant::now() + self.limit;
        while Instant::now() < deadline {
            match self.next_until(Instant::now() + PROGRESS_INTERVAL).await? {
                Some(response)
                    if response.body["events"].is_null() && response.revision() >= revision =>
                {
                    return Ok(response);
                }
                Some(_) => {}
                None => drop(self.sender.try_send(self.request.encode())),
            }
        }
        let awaited = format!("progress response for revision {revision}");
        Err(self.request.time_out(&awaited, self.limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatch_names_the_field_and_both_values() {
        let actual = json!({"kvs": [{"key": "a"}, {"key": "b", "lease": 7}], "count": 2});
        for (pattern, expected) in [
            (
                json!({"count": 2, "more": false, "kvs": [{"lease": 0}, {}]}),
                None,
            ),
            (
                json!({"kvs": [{"version": 1}, {}]}),
                Some("kvs[0].version is absent; etcd: 1"),
            ),
            (
                json!({"kvs": [{}, {"lease": null}]}),
                Some("kvs[1].lease is 7; etcd: absent"),
            ),
            (json!({"kvs": []}), Some("the length of kvs is 2; etcd: 0")),
            (json!({"prevKv": {}}), Some("prevKv is absent")),
        ] {
            assert_eq!(find_mismatch("", &actual, &pattern).as_deref(), expected);
        }
    }

    #[test]
    fn a_request_is_displayed_as_text_and_serialised_for_the_gateway() {
        let request = Request {
            call: Call::Range,
            body: json!({"key": "a\0", "limit": 2}),
        };
        assert_eq!(
            request.to_string(),
            r#"KV/Range {"key":"a\u0000","limit":2}"#
        );
        assert_eq!(
            json!(request),
            json!({"call": "KV/Range", "request": {"key": "YQA=", "limit": 2}})
        );
    }
}
