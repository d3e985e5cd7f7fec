//! Runs the watches of one stream, and records each response with its arrival time.

mod drain;

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::errors::messages::{is_permission_denied, is_stale_token};
use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use checker::history::{
    ErrorOrigin, Meanwhile, Outcome, Request, Response, WatchRequest, WatchResponse,
};
use client::caller::{Caller, is_token_outdated};
use client::recorder::{Recorder, RecorderGone};
use client::rpc::{watch_create, watch_response};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;

use super::Shared;

/// The capacity of a watch stream's request queue beyond its create requests. The extra room is for progress requests.
const OUTGOING_MAX: usize = 4;

/// The watch ID of a response that applies to all watches on the stream.
const BROADCAST_WATCH_ID: i64 = -1;

/// The lowest watch ID that clients choose. It is far above the IDs that etcd assigns.
const FIRST_CHOSEN_WATCH_ID: i64 = 1 << 40;

/// How long a stream is read after its last watch was canceled, so that messages after the cancellation are recorded.
const LINGER: Duration = Duration::from_millis(50);

/// Half of the streams are dropped this long after their cancellations, without waiting for the confirmations, as etcd's
/// own client does after its last watch.
const BEFORE_DROP: Duration = Duration::from_millis(2);

pub(super) struct WatchClient<'a> {
    pub(super) client: u32,
    pub(super) caller: Caller,
    /// Notified when a watch is open.
    pub(super) opened: Option<&'a tokio::sync::watch::Sender<bool>>,
    /// Whether to wait for outstanding events when traffic ends. The client must send no other request then.
    pub(super) drains: bool,
}

#[derive(Clone, Copy)]
pub(super) struct WatchOptions {
    /// How long the watch stream stays open. `None` means until traffic ends.
    pub(super) lives: Option<Duration>,
    pub(super) progress: Option<Duration>,
    /// The time from the confirmation of one watch to the creation of the next.
    pub(super) stagger: Option<Duration>,
    /// For a slow reader: how long it stays slow after the stream opens, and its delay between two reads.
    pub(super) slow: Option<(Duration, Duration)>,
    /// Whether the store should close the stream if the member has no leader.
    pub(super) needs_leader: bool,
}

pub(super) struct WatchResult {
    pub(super) outcome: Outcome,
    /// The revision from which to resume: one past the last event or progress notification. 0 if that was compacted.
    pub(super) next: i64,
    /// When the last watch of the stream ended.
    pub(super) at: Instant,
    /// Whether the store may have rejected the stream's token.
    pub(super) needs_login: bool,
}

struct StreamWatch {
    /// The ID of the watch's invocation in the history.
    id: u64,
    request: WatchRequest,
    /// The store's revision when it confirmed the watch's creation.
    created_at: i64,
    /// The watch ID that the store assigned.
    watch_id: Option<i64>,
    messages: u64,
    next: i64,
    meanwhile: Meanwhile,
    outcome: Option<Outcome>,
}

impl StreamWatch {
    fn is_open(&self) -> bool {
        self.outcome.is_none()
    }

    fn is_canceling(&self) -> bool {
        self.meanwhile.taken_back > 0
    }

    /// Whether to cancel this watch explicitly when its lifetime ends. Every second watch is; the others end with the
    /// stream.
    fn should_cancel(&self) -> bool {
        self.id.is_multiple_of(2) && self.watch_id.is_some() && !self.is_canceling()
    }

    fn ended(&self) -> Outcome {
        let response = Response::WatchEnd {
            messages: self.messages,
            meanwhile: self.meanwhile,
        };
        Outcome::Ok { response }
    }

    /// Records a watch message. It updates the watch's state only if the watch is open and the ID matches.
    async fn record(
        &mut self,
        recorder: &Recorder,
        mut response: WatchResponse,
        is_addressee: bool,
    ) -> Result<(), RecorderGone> {
        self.messages += u64::from(self.is_open());
        if !self.is_open() || !is_addressee {
            return recorder.delivered(self.id, response).await;
        }
        self.next = match response.compact_revision {
            0 => self.next.max(complete_revision(&response) + 1),
            _ => 0,
        };
        if response.created {
            self.created_at = response.header.revision;
        }
        let canceled = response.canceled;
        response.meanwhile = std::mem::take(&mut self.meanwhile);
        if !canceled {
            self.meanwhile.taken_back = response.meanwhile.taken_back;
        }
        recorder.delivered(self.id, response).await?;
        if canceled {
            let outcome = self.ended();
            recorder.returned(self.id, outcome.clone()).await?;
            self.outcome = Some(outcome);
        }
        Ok(())
    }
}

/// The watches of one stream. As with etcd's client, the store assigns their IDs, and one response to a progress
/// request is for all of them.
struct Watches {
    recorder: Recorder,
    shared: Shared,
    outgoing: mpsc::Sender<pb::WatchRequest>,
    all: Vec<StreamWatch>,
    needs_login: bool,
}

impl Watches {
    fn open(&mut self) -> impl Iterator<Item = &mut StreamWatch> {
        self.all.iter_mut().filter(|watch| watch.is_open())
    }

    fn are_created(&self) -> bool {
        self.all.iter().all(|watch| watch.watch_id.is_some())
    }

    /// Records a watch's invocation, and queues its create request.
    async fn create(
        &mut self,
        who: &WatchClient<'_>,
        mut request: WatchRequest,
    ) -> Result<(), RecorderGone> {
        request.stream = self.all.first().map(|first| first.id);
        // Other stores may not support chosen IDs.
        let number = i64::from(who.client) + self.all.len() as i64;
        let chooses_id = self.shared.confirms_in_order && number % 4 == 3;
        request.watch_id = if chooses_id {
            FIRST_CHOSEN_WATCH_ID + number
        } else {
            0
        };
        let invocation = Request::Watch(request.clone());
        let id = who.caller.invoke(who.client, invocation).await?;
        // The channel has capacity for all create requests.
        let _ = self.outgoing.try_send(watch_create(&request));
        self.all.push(StreamWatch {
            id,
            next: request.start_revision,
            request,
            created_at: 0,
            watch_id: None,
            messages: 0,
            meanwhile: Meanwhile::default(),
            outcome: None,
        });
        Ok(())
    }

    /// Queues a progress request, and records its time. Under backpressure it is sent later, or dropped. Returns an
    /// error if the stream is closed.
    fn request_progress(&mut self) -> Option<Outcome> {
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        if let Err(TrySendError::Closed(_)) = self.outgoing.try_send(wrap_request(progress)) {
            return Some(Outcome::Error {
                code: tonic::Code::Unavailable as i32,
                message: "gauntlet: the watch stream takes no more requests".into(),
                origin: ErrorOrigin::Client,
            });
        }
        let now = self.recorder.clock().now();
        for meanwhile in self.open().map(|watch| &mut watch.meanwhile) {
            meanwhile.asked_last = now;
            if meanwhile.asked_first == 0 {
                meanwhile.asked_first = now;
            }
        }
        None
    }

    /// Records a message for the watches that it addresses or, if its ID is unknown, for the first watch.
    async fn take(&mut self, message: pb::WatchResponse) -> Result<(), RecorderGone> {
        let response = watch_response(message);
        // Old releases report an expired token as "permission denied" (etcd #12385).
        self.needs_login |= is_stale_token(&response.cancel_reason)
            || is_permission_denied(&response.cancel_reason);
        self.shared.seen.saw(response.header.revision);
        self.shared.seen.compacted(response.compact_revision);
        self.shared.writes.add_delivered(&response.events);
        if response.events.is_empty() && !response.created && !response.canceled {
            self.shared.has_progress.store(true, Ordering::Relaxed);
        }
        if response.watch_id == BROADCAST_WATCH_ID && !response.created {
            // The store may already have removed a watch that is being canceled, so its progress does not cover that
            // watch.
            let is_addressee = |watch: &&mut StreamWatch| {
                watch.is_open() && watch.watch_id.is_some() && !watch.is_canceling()
            };
            for watch in self.all.iter_mut().filter(is_addressee) {
                watch.record(&self.recorder, response.clone(), true).await?;
            }
        } else if let Some(index) = self.addressee(&response) {
            let watch = &mut self.all[index];
            watch.watch_id = Some(response.watch_id);
            watch.record(&self.recorder, response, true).await?;
        } else if let Some(first) = self.all.first_mut() {
            first.record(&self.recorder, response, false).await?;
        }
        // The confirmation of a cancellation waits behind the stream's other messages.
        let now = self.recorder.clock().now();
        for watch in self.open().filter(|watch| watch.is_canceling()) {
            watch.meanwhile.read_from = now;
        }
        Ok(())
    }

    /// The index of the watch that a message is for. Creations are confirmed in the order of the requests.
    fn addressee(&self, response: &WatchResponse) -> Option<usize> {
        let watch_id = (!response.created).then_some(response.watch_id);
        let has_id = |watch: &StreamWatch| watch.watch_id == watch_id;
        // The response to a rejected creation may carry the ID of another watch.
        let is_open = |watch: &StreamWatch| has_id(watch) && watch.is_open();
        let open = self.all.iter().position(is_open);
        open.or_else(|| self.all.iter().position(has_id))
    }

    /// Ends the watches that are still open, with this error or normally.
    async fn end(&mut self, error: Option<&Outcome>) -> Result<(), RecorderGone> {
        for watch in self.all.iter_mut().filter(|watch| watch.is_open()) {
            let outcome = error.cloned().unwrap_or_else(|| watch.ended());
            self.recorder.returned(watch.id, outcome.clone()).await?;
            watch.outcome = Some(outcome);
        }
        let outcomes = self.all.iter().filter_map(|watch| watch.outcome.as_ref());
        outcomes.for_each(|outcome| self.shared.counters.count(outcome.response().is_some()));
        Ok(())
    }
}

/// Opens these watches on one stream and records the responses, until their lifetime ends, the store closes them or
/// traffic stops. A slow reader leaves responses unread, so HTTP/2 flow control applies backpressure to the store.
/// Returns the result of the first watch.
pub(super) async fn watch(
    shared: Shared,
    who: WatchClient<'_>,
    requests: Vec<WatchRequest>,
    options: WatchOptions,
) -> Result<WatchResult, RecorderGone> {
    let (messages, outgoing) = mpsc::channel(OUTGOING_MAX + requests.len());
    let recorder = who.caller.recorder().clone();
    let clock = recorder.clock();
    let mut watches = Watches {
        recorder,
        shared: shared.clone(),
        outgoing: messages.clone(),
        all: Vec::with_capacity(requests.len()),
        needs_login: false,
    };
    let mut waiting = requests.into_iter().map(|request| WatchRequest {
        require_leader: options.needs_leader,
        ..request
    });
    // A creation response does not name its request, and a proxy may reorder them. Like etcd's client, request one
    // watch at a time unless the order is known.
    let at_once = if shared.confirms_in_order && options.stagger.is_none() {
        usize::MAX
    } else {
        1
    };
    for request in waiting.by_ref().take(at_once) {
        watches.create(&who, request).await?;
    }
    let session = &who.caller.session;
    let mut stub = session.watch_client();
    let began = Instant::now();
    let mut deadline = options.lives.map(|lives| began + lives);
    let slow_until = options.slow.map(|(slow, _)| began + slow);
    let mut progress_ticks = options.progress.map(|every| {
        let mut progress_ticks = tokio::time::interval_at(began + every, every);
        progress_ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        progress_ticks
    });
    let mut read_from = began;
    let mut pausing = false;
    let mut next_creation = None;

    let mut call = session.with_token(ReceiverStream::new(outgoing));
    if options.needs_leader {
        let wanted = MetadataValue::from_static("true");
        call.metadata_mut().insert("hasleader", wanted);
    }
    let unopened = || tonic::Status::deadline_exceeded("gauntlet: the watch did not open");
    let opened = tokio::select! {
        biased;
        () = shared.wait_stopped() => Err(unopened()),
        opened = stub.watch(call) => opened,
        () = sleep_until_some(deadline) => Err(unopened()),
    };
    let mut ended_at = None;
    let error = match opened {
        Err(status) => Some(client::rpc::error_outcome(&status)),
        Ok(stream) => {
            let mut stream = stream.into_inner();
            loop {
                let leaving = options.lives.is_some() && deadline.is_none();
                if watches.open().next().is_none() && next_creation.is_none() {
                    let now = Instant::now();
                    ended_at = Some(now);
                    let until = now + options.lives.map_or(LINGER, |lives| LINGER.min(lives / 4));
                    while Instant::now() < until
                        && let Ok(Ok(Some(message))) = timeout_at(until, stream.message()).await
                    {
                        watches.take(message).await?;
                    }
                    break None;
                }
                let awaited = |watch: &mut StreamWatch| !leaving || watch.is_canceling();
                if !watches.open().any(awaited) && next_creation.is_none() {
                    break None;
                }
                let readable = Instant::now() >= read_from;
                if readable && std::mem::take(&mut pausing) {
                    let now = clock.now();
                    watches
                        .open()
                        .for_each(|watch| watch.meanwhile.read_from = now);
                }
                tokio::select! {
                    biased;
                    () = sleep_until_some(next_creation) => {
                        next_creation = None;
                        if let Some(request) = waiting.next() {
                            watches.create(&who, request).await?;
                        }
                    }
                    message = stream.message(), if readable => match message {
                        Ok(Some(message)) => {
                            if let Some(opened) = who.opened.filter(|_| message.created) {
                                opened.send_replace(true);
                            }
                            let is_created = message.created;
                            watches.take(message).await?;
                            if is_created && !leaving && waiting.len() > 0 {
                                if let Some(stagger) = options.stagger {
                                    next_creation = Some(Instant::now() + stagger);
                                } else if let Some(request) = waiting.next() {
                                    watches.create(&who, request).await?;
                                }
                            }
                            if let Some((_, pause)) = options.slow
                                && (shared.confirms_in_order || watches.are_created())
                                && slow_until.is_some_and(|until| Instant::now() < until)
                            {
                                read_from = Instant::now() + pause;
                                pausing = true;
                            }
                        }
                        Ok(None) => break None,
                        Err(status) => break Some(client::rpc::error_outcome(&status)),
                    },
                    () = tokio::time::sleep_until(read_from), if !readable => {}
                    () = next(&mut progress_ticks), if waiting.len() == 0 => {
                        if let Some(error) = watches.request_progress() {
                            break Some(error);
                        }
                    }
                    () = sleep_until_some(deadline) => {
                        deadline = None;
                        next_creation = None;
                        let now = clock.now();
                        // A slow reader closes the stream instead.
                        for watch in watches.open().filter(|watch| !pausing && watch.should_cancel()) {
                            let watch_id = watch.watch_id.unwrap_or_default();
                            let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
                            if messages.try_send(wrap_request(cancel)).is_ok() {
                                watch.meanwhile.taken_back = now;
                            }
                        }
                        if watches.all[0].id % 4 < 2 && watches.open().any(|watch| watch.is_canceling()) {
                            tokio::time::sleep(BEFORE_DROP).await;
                            break None;
                        }
                    }
                    () = shared.wait_stopped() => {
                        let is_slow = pausing || slow_until.is_some_and(|until| Instant::now() < until);
                        if !who.drains || is_slow || leaving {
                            break None;
                        }
                        break drain::drain(&mut watches, &mut stream, &who, options.progress.is_some()).await?;
                    }
                }
            }
        }
    };
    watches.end(error.as_ref()).await?;
    let first = watches.all.swap_remove(0);
    let ended = first.ended();
    Ok(WatchResult {
        outcome: first.outcome.unwrap_or(ended),
        next: first.next,
        needs_login: watches.needs_login || error.is_some_and(|error| is_about_token(&error)),
        at: ended_at.unwrap_or_else(Instant::now),
    })
}

/// Whether a stream ended because of its token. A proxy may have wrapped the error, or changed its code.
fn is_about_token(error: &Outcome) -> bool {
    matches!(error, Outcome::Error { code, message, .. }
        if is_token_outdated(*code, message) || is_stale_token(message))
}

/// The revision up to which a watch has every event after this message; 0 if the message does not say.
fn complete_revision(message: &WatchResponse) -> i64 {
    match message.events.last() {
        Some(last) => last.kv.mod_revision,
        None if !message.created && !message.canceled => message.header.revision,
        None => 0,
    }
}

fn wrap_request(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(request),
    }
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Waits for the next progress tick, or forever if there is no interval.
async fn next(progress_ticks: &mut Option<tokio::time::Interval>) {
    match progress_ticks {
        Some(progress_ticks) => drop(progress_ticks.tick().await),
        None => std::future::pending().await,
    }
}
