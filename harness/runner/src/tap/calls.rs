//! Records the requests and responses of one call, whichever protocol carries it.

use std::collections::VecDeque;

use checker::history::{
    ClientEventKind, ErrorOrigin, Outcome, Request, Response, UnmodelledEffect,
};
use client::calls::{Call, GrpcService};
use client::rpc::recorded;
use prost::bytes::Bytes;
use tonic::Code;

use super::cluster_changes::ClusterChange;
use super::connection::{ConnectionRecorder, Operation};
use super::watches::Watches;
use super::{Tap, value_order};

/// A protobuf message, or `None` if the message is too large, is compressed in an unknown way, or is invalid JSON.
pub(super) type Payload = Option<Bytes>;

/// The metadata of a call that affects how it is recorded.
pub(super) struct CallMetadata<'a> {
    pub token: Option<&'a str>,
    pub has_leader: Option<&'a str>,
}

pub(super) struct CallStream {
    call: Call,
    user: Option<String>,
    /// Requests without a response, oldest first.
    pending: VecDeque<PendingRequest>,
    /// The response messages so far. `None` once one of them could not be read.
    responses: Option<Vec<Bytes>>,
    watches: Watches,
    /// The user who authenticates with this call.
    login_user: Option<String>,
    change: Option<ClusterChange>,
    /// For a request that the history cannot represent: its time, and what it may change unless etcd rejects it.
    unrecorded: Option<(u64, UnmodelledEffect)>,
}

struct PendingRequest {
    /// The history operations recorded for this request: usually one, or one for each of its [`value_order::variants`].
    operations: Vec<Operation>,
    /// The request as it was sent, if it was recorded in another form.
    original: Option<Request>,
}

pub(super) enum CallEnd {
    Status {
        code: i32,
        message: String,
    },
    /// The client canceled the call or closed the connection.
    Canceled,
    /// The connection broke, or the member reset the stream.
    Broken,
    /// The gateway could not decode the request. Its error message is not kept, since it may quote a value.
    Undecodable,
}

impl CallEnd {
    pub(super) const OK: Self = Self::Status {
        code: 0,
        message: String::new(),
    };

    pub(super) fn is_ok(&self) -> bool {
        matches!(self, Self::Status { code: 0, .. })
    }

    /// Whether etcd rejected the request without executing it.
    pub(super) fn is_rejection(&self) -> bool {
        use Code::{
            FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated,
            Unimplemented,
        };
        matches!(self, Self::Undecodable)
            || matches!(self, Self::Status { code, .. } if matches!(
                Code::from(*code),
                InvalidArgument | NotFound | PermissionDenied | FailedPrecondition | Unimplemented | Unauthenticated
            ))
    }

    pub(super) fn error(&self) -> Outcome {
        match self {
            Self::Status { code, message } => Outcome::Error {
                code: *code,
                message: message.clone(),
                origin: ErrorOrigin::Server,
            },
            Self::Canceled => error(
                Code::Cancelled,
                "the client canceled the request",
                ErrorOrigin::Client,
            ),
            Self::Undecodable => error(
                Code::InvalidArgument,
                "the gateway could not decode the JSON",
                ErrorOrigin::NotSent,
            ),
            Self::Broken => error(
                Code::Unavailable,
                "the connection broke",
                ErrorOrigin::Client,
            ),
        }
    }
}

fn error(code: Code, message: &str, origin: ErrorOrigin) -> Outcome {
    Outcome::Error {
        code: code.into(),
        message: message.to_owned(),
        origin,
    }
}

impl CallStream {
    pub(super) fn new(tap: &Tap, call: Call, metadata: &CallMetadata<'_>) -> Self {
        Self {
            call,
            user: metadata.token.and_then(|token| tap.user_of(token)),
            pending: VecDeque::new(),
            responses: Some(Vec::new()),
            watches: Watches::new(metadata.has_leader == Some("true")),
            login_user: None,
            change: None,
            unrecorded: None,
        }
    }

    pub(super) fn call(&self) -> Call {
        self.call
    }

    /// Whether response messages must be decoded. Those of a snapshot, for example, need not.
    pub(super) fn needs_responses(&self) -> bool {
        self.call.is_client_streaming() || !self.pending.is_empty()
    }

    pub(super) async fn on_request(&mut self, recorder: &mut ConnectionRecorder, payload: Payload) {
        if self.call == Call::Watch {
            return self
                .watches
                .on_request(recorder, self.user.as_deref(), payload)
                .await;
        }
        let tap = &*recorder.tap;
        if let Some(message) = &payload {
            self.change = ClusterChange::of(self.call, message);
            if let Some(change) = &self.change {
                // This future is large. Unless it is boxed, its space is allocated and copied for every request.
                Box::pin(tap.prepare_for(change)).await;
            }
        }
        if self.call == Call::Snapshot {
            // Recording it would hold the whole database in memory.
            return;
        }
        let request = payload.and_then(|message| self.decode_request(&message));
        if request.is_none() && self.call.is_lock_or_election() {
            let what = format!("the {:?} service without a lease", self.call.service());
            return tap
                .record_unmodelled(tap.now(), &what, possible_effect(self.call))
                .await;
        }
        let Some(pending) = self.invoke(recorder, request).await else {
            if self.change.is_none() {
                let now = recorder.tap.now();
                self.unrecorded
                    .get_or_insert((now, possible_effect(self.call)));
            }
            return;
        };
        self.pending.push_back(pending);
    }

    fn decode_request(&mut self, message: &[u8]) -> Option<Request> {
        let request = recorded::request(self.call, message)?;
        if let Request::Authenticate { user, .. } = &request {
            self.login_user = Some(user.clone());
        }
        Some(request)
    }

    /// Records a request's invocation in the history. Returns `None` if the history cannot represent the request.
    async fn invoke(
        &self,
        recorder: &mut ConnectionRecorder,
        request: Option<Request>,
    ) -> Option<PendingRequest> {
        let (request, user) = (request?, self.user.as_deref());
        if recorder.tap.records_values || !value_order::affects(&request) {
            let operations = vec![recorder.invoke(None, user, request).await?];
            return Some(PendingRequest {
                operations,
                original: None,
            });
        }
        if value_order::weakens(&request) {
            recorder
                .tap
                .record_once(recorder.tap.now(), ClientEventKind::ValueOrderHidden)
                .await;
        }
        let mut operations = Vec::new();
        for variant in value_order::variants(&request)? {
            operations.push(recorder.invoke(None, user, variant).await?);
        }
        Some(PendingRequest {
            operations,
            original: Some(request),
        })
    }

    pub(super) async fn on_response(
        &mut self,
        recorder: &mut ConnectionRecorder,
        payload: Payload,
    ) {
        match (self.call, payload) {
            (Call::Watch, payload) => self.watches.on_response(recorder, payload).await,
            (Call::LeaseKeepAlive, payload) => {
                if let Some(pending) = self.pending.pop_front() {
                    let response =
                        payload.and_then(|message| recorded::response(self.call, &[message]));
                    pending.complete(recorder, outcome_of(response)).await;
                }
            }
            (_, Some(message)) => {
                let limit = recorder.tap.message_bytes_max();
                let fits = |messages: &Vec<Bytes>| {
                    messages.iter().map(Bytes::len).sum::<usize>() + message.len() <= limit
                };
                self.responses = self.responses.take().filter(fits);
                if let Some(messages) = &mut self.responses {
                    messages.push(message);
                }
            }
            (_, None) => self.responses = None,
        }
    }

    /// Records the outcome of every request of the call that is still pending.
    pub(super) async fn end(mut self, recorder: &mut ConnectionRecorder, end: &CallEnd) {
        let tap = &*recorder.tap;
        if let Some((at, affects)) = self.unrecorded
            && affects != UnmodelledEffect::Nothing
            && !end.is_rejection()
        {
            let what = format!("an unusual form of {}", self.call);
            tap.record_unmodelled(at, &what, affects).await;
        }
        if let Some(change) = self.change.take() {
            Box::pin(tap.follow(change, end)).await;
        }
        if self.responses.is_none() {
            let what = format!(
                "a response larger than {} MiB",
                tap.message_bytes_max() >> 20
            );
            tap.record_unmodelled(tap.now(), &what, UnmodelledEffect::Nothing)
                .await;
        }
        // An Observe stream has no regular end.
        let has_leaders = self.call == Call::Observe
            && self
                .responses
                .as_ref()
                .is_some_and(|messages| !messages.is_empty());
        while let Some(pending) = self.pending.pop_front() {
            let outcome = if end.is_ok() || has_leaders {
                outcome_of(self.decode_response(&recorder.tap))
            } else {
                end.error()
            };
            pending.complete(recorder, outcome).await;
        }
        self.watches.end(recorder, end).await;
    }

    fn decode_response(&self, tap: &Tap) -> Option<Response> {
        let messages = self.responses.as_ref()?;
        let Some(user) = &self.login_user else {
            return recorded::response(self.call, messages);
        };
        let (header, token) = recorded::log_in(messages.first()?)?;
        let token = tap.remember_token(token, user.clone());
        Some(Response::Authenticate { header, token })
    }
}

fn outcome_of(response: Option<Response>) -> Outcome {
    match response {
        Some(response) => Outcome::Ok { response },
        None => error(
            Code::Unknown,
            "the response could not be recorded",
            ErrorOrigin::Client,
        ),
    }
}

impl PendingRequest {
    async fn complete(mut self, recorder: &mut ConnectionRecorder, mut outcome: Outcome) {
        let mut for_others = None;
        if let (Some(original), Outcome::Ok { response }) = (&self.original, &mut outcome) {
            self.operations
                .swap(0, value_order::variant_of(original, response));
            value_order::adapt_response(original, response);
            for_others = Some(error(
                Code::Cancelled,
                "the comparison of values had the other result",
                ErrorOrigin::NotSent,
            ));
        }
        for other in self.operations.drain(1..) {
            recorder
                .complete(other, for_others.as_ref().unwrap_or(&outcome).clone())
                .await;
        }
        recorder.complete(self.operations[0], outcome).await;
    }
}

/// What a request to this call's method may have changed, if the request's content could not be decoded.
pub(super) fn possible_effect(call: Call) -> UnmodelledEffect {
    use Call::{
        Alarm, AuthStatus, Downgrade, LeaseKeepAlive, MemberList, RoleGet, RoleList, UserGet,
        UserList,
    };
    match (call, call.service()) {
        (AuthStatus | RoleGet | RoleList | UserGet | UserList | MemberList, _) => {
            UnmodelledEffect::Nothing
        }
        (Alarm, _) | (_, GrpcService::Auth | GrpcService::Cluster) => UnmodelledEffect::Anything,
        (Downgrade, _) => UnmodelledEffect::Availability,
        (LeaseKeepAlive, _) => UnmodelledEffect::Renewals,
        _ if call.writes() => UnmodelledEffect::Keys,
        _ => UnmodelledEffect::Nothing,
    }
}
