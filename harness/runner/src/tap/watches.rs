//! Matches the messages of a watch stream to the watches that were created on it.

use std::collections::{BTreeMap, VecDeque};

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use checker::history::{Meanwhile, Outcome, Request, Response, UnmodelledEffect, WatchResponse};
use client::calls::Call;
use client::rpc::{recorded, watch_response};
use prost::Message as _;

use super::calls::{CallEnd, Payload};
use super::connection::{ConnectionRecorder, Operation};

const CANCELED_MAX: usize = 65_536;

/// The watch ID of a message for all watches of a stream.
const BROADCAST: i64 = -1;

#[derive(Default)]
pub(super) struct Watches {
    requires_leader: bool,
    /// The stream's first watch. Later watches share its client and refer to its ID.
    first: Option<Operation>,
    /// Watches awaiting creation, in order. `None` for a watch that is not recorded.
    requests: VecDeque<Option<Operation>>,
    /// Open watches by the store's watch ID, with the number of responses delivered.
    open: BTreeMap<i64, (Operation, u64)>,
    /// The IDs of open watches that the client has asked to cancel, with the time of the request.
    canceling: BTreeMap<i64, u64>,
    /// The time of the first cancel request that may be for a watch whose ID was not known yet.
    early_cancel: Option<u64>,
    /// The history's IDs of the most recently canceled watches, by the store's ID.
    canceled: BTreeMap<i64, u64>,
    /// Whether some watch is not recorded or no longer remembered. If so, a response with an unknown watch ID may be
    /// legitimate.
    has_unrecorded: bool,
    /// Whether a message could not be read. Later messages cannot be matched to watches, and are not recorded.
    is_lost: bool,
}

impl Watches {
    pub(super) fn new(requires_leader: bool) -> Self {
        Self {
            requires_leader,
            ..Self::default()
        }
    }

    pub(super) async fn on_request(
        &mut self,
        recorder: &mut ConnectionRecorder,
        user: Option<&str>,
        payload: Payload,
    ) {
        if self.is_lost {
            return;
        }
        let Some(message) = payload.and_then(|bytes| pb::WatchRequest::decode(bytes).ok()) else {
            return self.stop_recording(recorder).await;
        };
        match message.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(recorder, user, create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                let now = recorder.tap.now();
                if self.open.contains_key(&cancel.watch_id) {
                    self.canceling.entry(cancel.watch_id).or_insert(now);
                }
                if !self.requests.is_empty() {
                    self.early_cancel.get_or_insert(now);
                }
            }
            _ => {}
        }
    }

    async fn create(
        &mut self,
        recorder: &mut ConnectionRecorder,
        user: Option<&str>,
        create: pb::WatchCreateRequest,
    ) {
        // The response repeats an ID that the client has chosen, so the request need not record it.
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            watch_id: 0,
            ..create
        });
        let message = pb::WatchRequest {
            request_union: Some(create),
        };
        let mut operation = None;
        if let Some(Request::Watch(mut watch)) =
            recorded::request(Call::Watch, &message.encode_to_vec())
        {
            watch.require_leader = self.requires_leader;
            watch.stream = self.first.map(|first| first.id);
            let client = self.first.map(|first| first.client);
            operation = recorder.invoke(client, user, Request::Watch(watch)).await;
        }
        self.first = self.first.or(operation);
        self.requests.push_back(operation);
    }

    pub(super) async fn on_response(
        &mut self,
        recorder: &mut ConnectionRecorder,
        payload: Payload,
    ) {
        match payload.and_then(|bytes| pb::WatchResponse::decode(bytes).ok()) {
            _ if self.is_lost => {}
            Some(message) => self.deliver(recorder, watch_response(message)).await,
            None => self.stop_recording(recorder).await,
        }
    }

    /// Ends the recorded watches as if the client had canceled them. What they delivered so far is still checked.
    async fn stop_recording(&mut self, recorder: &mut ConnectionRecorder) {
        let what = "a watch with a message that is too large or malformed";
        recorder
            .tap
            .record_unmodelled(recorder.tap.now(), what, UnmodelledEffect::Nothing)
            .await;
        std::mem::take(self).end(recorder, &CallEnd::Canceled).await;
        self.is_lost = true;
    }

    /// Records a message for the watches that it addresses or, if its ID is unknown, for the stream's first watch.
    async fn deliver(&mut self, recorder: &mut ConnectionRecorder, mut message: WatchResponse) {
        let (watch_id, canceled) = (message.watch_id, message.canceled);
        if message.created
            && let Some(requested) = self.requests.pop_front()
        {
            let Some(operation) = requested else {
                self.has_unrecorded = true;
                return;
            };
            recorder.deliver(operation.id, message).await;
            if canceled {
                // The response to a rejected creation may carry the ID of another watch.
                recorder.complete(operation, watch_end(1)).await;
            } else {
                self.open.insert(watch_id, (operation, 1));
            }
        } else if watch_id == BROADCAST && !self.open.contains_key(&watch_id) {
            // The store may already have removed a watch that is being canceled, so its progress does not cover that watch.
            for (id, (operation, count)) in &mut self.open {
                if !self.canceling.contains_key(id) {
                    *count += 1;
                    recorder.deliver(operation.id, message.clone()).await;
                }
            }
        } else if let Some((operation, count)) = self.open.get_mut(&watch_id) {
            let early = self.early_cancel.filter(|_| canceled);
            message.meanwhile.taken_back = self
                .canceling
                .get(&watch_id)
                .copied()
                .or(early)
                .unwrap_or(0);
            *count += 1;
            recorder.deliver(operation.id, message).await;
            if canceled && let Some((operation, count)) = self.open.remove(&watch_id) {
                self.canceling.remove(&watch_id);
                self.canceled.insert(watch_id, operation.id);
                if self.canceled.len() > CANCELED_MAX {
                    self.canceled.pop_first();
                    self.has_unrecorded = true;
                }
                recorder.complete(operation, watch_end(count)).await;
            }
        } else if let Some(id) = self.canceled.get(&watch_id) {
            recorder.deliver(*id, message).await;
        } else if let Some(first) = self.first.filter(|_| !self.has_unrecorded) {
            let mut open = self.open.values_mut();
            if let Some((_, count)) = open.find(|(operation, _)| operation.id == first.id) {
                *count += 1;
            }
            recorder.deliver(first.id, message).await;
        }
    }

    /// Records the end of every watch that is open or awaits creation.
    pub(super) async fn end(self, recorder: &mut ConnectionRecorder, end: &CallEnd) {
        let requested = self
            .requests
            .into_iter()
            .flatten()
            .map(|operation| (operation, 0));
        let watches = Vec::from_iter(requested.chain(self.open.into_values()));
        for (operation, messages) in watches {
            let outcome = if end.is_ok() {
                watch_end(messages)
            } else {
                end.error()
            };
            recorder.complete(operation, outcome).await;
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
