//! The state with which the watch check continues in the next segment of a long run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::delivered::{Deliveries, Position};
use super::headers::RequestTimes;
use super::known_events::EventWindow;
use super::progress::{ProgressCounts, request_spans};
use super::prompt::{CarriedActivity, stream_of};
use super::unseen_deletes::UnseenDelete;
use crate::history::{Bytes, EventKind, Record, Request, WatchDelivery, is_default};
use crate::run::KeptOp;
use crate::run::{OperationId, Run, Watch};

/// How long after the end of a stream's last watch its messages may still be recorded.
const LINGER_NS: u64 = 10_000_000_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedWatches {
    /// By operation ID.
    pub(super) states: BTreeMap<u64, WatchState>,
    /// The closed watches that may still get a message.
    pub(super) closed: Vec<KeptOp>,
    pub(super) events: EventWindow,
    pub(super) unseen_deletes: Vec<UnseenDelete>,
    /// Pairs of a time and the revision that each member had reached.
    pub(super) reached: BTreeMap<String, Vec<(u64, i64)>>,
    pub(super) activity: CarriedActivity,
    pub(super) progress: ProgressCounts,
    pub(super) may_have_auth: bool,
}

/// What a watch's messages in earlier segments imply for its later ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct WatchState {
    pub position: Position,
    /// The number of recorded messages.
    pub messages: u64,
    /// The watch ID in the creation response.
    pub watch_id: Option<i64>,
    /// The last message, without its events.
    pub last: Option<WatchDelivery>,
    /// The delivered events of a revision whose last fragment has not arrived.
    #[serde(skip_serializing_if = "is_default")]
    pub fragment: Vec<(i64, Bytes, EventKind)>,
    #[serde(skip_serializing_if = "is_default")]
    pub requests: RequestTimes,
    #[serde(skip_serializing_if = "is_default")]
    pub has_requested_progress: bool,
    /// Whether the client has ever stopped reading the stream.
    #[serde(skip_serializing_if = "is_default")]
    pub has_paused: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_closed: bool,
}

impl WatchState {
    /// The state after the messages of `watch`, which has no stray ones. `recorded` has all.
    pub(super) fn after(
        watch: &Watch<'_>,
        recorded: &Watch<'_>,
        delivered: &Deliveries<'_>,
        earlier: &Self,
    ) -> Self {
        let mut responses = watch.messages.iter().map(|message| &message.response);
        let created = responses.find(|response| response.created);
        let cancellation = recorded
            .messages
            .iter()
            .rfind(|message| message.response.canceled);
        let mut last = cancellation
            .or(watch.messages.last())
            .copied()
            .or(earlier.last.as_ref())
            .cloned();
        if let Some(last) = &mut last {
            last.response.events = Vec::new();
        }
        Self {
            position: delivered.position.clone(),
            messages: earlier.messages + recorded.messages.len() as u64,
            watch_id: earlier.watch_id.or(created.map(|created| created.watch_id)),
            last,
            fragment: delivered.unfinished_events(),
            requests: earlier.requests.after(watch),
            has_requested_progress: earlier.has_requested_progress
                || request_spans(watch).next().is_some(),
            has_paused: earlier.has_paused_after(watch),
            is_closed: watch.op.ret.is_some(),
        }
    }

    pub(super) fn has_paused_after(&self, watch: &Watch<'_>) -> bool {
        let mut messages = watch.messages.iter();
        self.has_paused || messages.any(|message| message.response.meanwhile.read_from > 0)
    }

    pub(super) fn cancellation(&self) -> Option<&WatchDelivery> {
        self.last.as_ref().filter(|last| last.response.canceled)
    }

    /// Whether this segment is the watch's last, in which it is counted.
    pub(super) fn ends_in(&self, run: &Run<'_>, watch: &Watch<'_>) -> bool {
        !self.is_closed && (watch.op.ret.is_some() || run.boundary().is_none())
    }
}

impl CarriedWatches {
    pub(super) fn state(&self, watch: &Watch<'_>) -> &WatchState {
        static NEW: LazyLock<WatchState> = LazyLock::new(WatchState::default);
        self.states.get(&watch.op.id.number()).unwrap_or(&NEW)
    }

    /// Keeps only the states of the watches that are open at the `end` of a segment, or may still get a message.
    pub(super) fn keep_live_watches(&mut self, run: &Run<'_>, earlier: &Self, end: u64) {
        let mut states = std::mem::take(&mut self.states);
        let open = run.watches.iter().filter(|watch| watch.op.ret.is_none());
        let streams = BTreeSet::from_iter(open.map(stream_of));
        let own = run.watches.iter().map(|watch| watch.op);
        for op in run.restore(&earlier.closed).into_iter().chain(own) {
            let (id, Request::Watch(request)) = (op.id.number(), op.request) else {
                continue;
            };
            let is_stream_open = streams.contains(&request.stream.unwrap_or(id));
            match op.ret {
                None => {}
                Some(ret) if is_stream_open || end.saturating_sub(ret) < LINGER_NS => {
                    self.closed.push(KeptOp::of(&op));
                }
                Some(_) => continue,
            }
            let state = states
                .remove(&id)
                .or_else(|| earlier.states.get(&id).cloned());
            self.states.insert(id, state.unwrap_or_default());
        }
    }

    /// Whether the watch delivered a previous key-value in an earlier segment.
    pub(crate) fn had_previous(run: &Run<'_>, watch: &Watch<'_>) -> bool {
        run.carried::<Self>()
            .is_some_and(|earlier| earlier.state(watch).position.has_previous)
    }

    pub(crate) fn closed_ids(&self) -> impl Iterator<Item = OperationId> {
        self.closed
            .iter()
            .map(|watch| OperationId::History(watch.id))
    }

    /// Prepends the closed watches for which `history` has a message.
    pub(crate) fn prepend_closed(&self, history: &mut Vec<Record>) {
        let receivers: hashbrown::HashSet<_> = history
            .iter()
            .filter_map(|record| match record {
                Record::Watch(message) => Some(message.id),
                _ => None,
            })
            .collect();
        let closed = self
            .closed
            .iter()
            .filter(|watch| receivers.contains(&watch.id));
        history.splice(0..0, closed.cloned().flat_map(KeptOp::into_records));
    }
}
