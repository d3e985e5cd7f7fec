//! Watches of one stream, recorded message by message with arrival times.

use std::time::Duration;

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::mvccpb::Event;
use checker::history::{
    ErrorOrigin, Meanwhile, Outcome, Request, Response, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;

use super::Shared;
use crate::recorder::{Recorder, RecorderGone};
use crate::rpc::{Session, watch_create, watch_response};

/// Requests that may wait for the stream to take them: the first, and some for progress.
const OUTGOING_MAX: usize = 4;

/// The number of a message that is for all watches of its stream.
const FOR_ALL: i64 = -1;

/// Who watches, through which session.
pub(super) struct Who<'a> {
    pub(super) client: u32,
    pub(super) member: &'a str,
    pub(super) user: Option<&'a str>,
    pub(super) session: Session,
    /// Notified when a watch is open.
    pub(super) opened: Option<&'a tokio::sync::watch::Sender<bool>>,
}

/// How a watch is read.
#[derive(Clone, Copy)]
pub(super) struct Manner {
    /// How long it lives; none means until traffic ends.
    pub(super) lives: Option<Duration>,
    /// How often it asks for progress.
    pub(super) progress: Option<Duration>,
    /// How long it is read slowly from its start on, and the time between two messages meanwhile.
    pub(super) slow: Option<(Duration, Duration)>,
    /// Whether the store is to end it where the member knows no leader.
    pub(super) needs_leader: bool,
}

pub(super) struct Ended {
    pub(super) outcome: Outcome,
    /// The revision for the next watch to go on from: after the last event, or the progress that was notified
    /// since. 0 where that is compacted.
    pub(super) next: i64,
}

/// One of a stream's watches.
struct One {
    /// The number of its invocation.
    id: u64,
    /// The store's number for it.
    number: Option<i64>,
    messages: u64,
    next: i64,
    meanwhile: Meanwhile,
    outcome: Option<Outcome>,
}

impl One {
    fn is_open(&self) -> bool {
        self.outcome.is_none()
    }

    /// Every other one is taken back at the end of its life; the rest just leave.
    fn takes_back(&self) -> bool {
        self.id.is_multiple_of(2) && self.number.is_some() && self.meanwhile.taken_back == 0
    }

    fn ended(&self) -> Outcome {
        let response = Response::WatchEnd {
            messages: self.messages,
            meanwhile: self.meanwhile,
        };
        Outcome::Ok { response }
    }
}

/// The watches of one stream, as etcd's client has them: the store numbers them, and answers a request for
/// progress once for all.
struct Watches {
    recorder: Recorder,
    shared: Shared,
    all: Vec<One>,
}

impl Watches {
    fn open(&mut self) -> impl Iterator<Item = &mut One> {
        self.all.iter_mut().filter(|one| one.is_open())
    }

    /// Takes in a message, for the watch that it names or for all.
    async fn take(&mut self, message: pb::WatchResponse) -> Result<(), RecorderGone> {
        let now = self.recorder.clock().now();
        self.shared
            .seen
            .saw(message.header.as_ref().map_or(0, |h| h.revision));
        self.shared.seen.compacted(message.compact_revision);
        let (number, created, canceled) = (message.watch_id, message.created, message.canceled);
        if created && let Some(one) = self.open().find(|one| one.number.is_none()) {
            one.number = Some(number);
        }
        let next = gone_past(&message) + 1;
        let response = watch_response(message);
        // Where it was refused, the number is none of its own.
        let made = created.then(|| self.all.iter().rposition(|one| one.number.is_some()));
        for (place, one) in self.all.iter_mut().enumerate() {
            let named = match made {
                Some(newest) => newest == Some(place),
                None => one.number.is_some() && (number == FOR_ALL || one.number == Some(number)),
            };
            // Events that are still under way may lack their previous key-values: with a watch that is taken
            // back, etcd forgets what was asked for.
            if one.is_open() && one.meanwhile.taken_back > 0 && !(named && canceled) {
                one.meanwhile.read_from = now;
                continue;
            }
            if !named || !one.is_open() {
                continue;
            }
            one.messages += 1;
            one.next = match response.compact_revision {
                0 => one.next.max(next),
                _ => 0,
            };
            let response = WatchResponse {
                meanwhile: std::mem::take(&mut one.meanwhile),
                ..response.clone()
            };
            self.recorder.delivered(one.id, response).await?;
            if canceled {
                let outcome = one.ended();
                self.recorder.returned(one.id, outcome.clone()).await?;
                one.outcome = Some(outcome);
            }
        }
        Ok(())
    }

    /// Ends those that are still open, by this error or in order.
    async fn end(&mut self, error: Option<&Outcome>) -> Result<(), RecorderGone> {
        for one in self.all.iter_mut().filter(|one| one.is_open()) {
            let outcome = error.cloned().unwrap_or_else(|| one.ended());
            self.recorder.returned(one.id, outcome.clone()).await?;
            one.outcome = Some(outcome);
        }
        let outcomes = self.all.iter().filter_map(|one| one.outcome.as_ref());
        outcomes.for_each(|outcome| self.shared.counters.count(outcome.response().is_some()));
        Ok(())
    }
}

/// Opens these watches on one stream, and records what arrives until their life is over, the store ends them, or
/// traffic ends. While they are slow, nothing is taken off the stream between two messages: HTTP/2 holds the store
/// back. Gives the end of the first.
pub(super) async fn watch(
    (recorder, shared): (Recorder, Shared),
    who: Who<'_>,
    requests: Vec<WatchRequest>,
    manner: Manner,
) -> Result<Ended, RecorderGone> {
    let (messages, outgoing) = mpsc::channel(OUTGOING_MAX + requests.len());
    let clock = recorder.clock();
    let mut watches = Watches {
        recorder,
        shared: shared.clone(),
        all: Vec::with_capacity(requests.len()),
    };
    for mut request in requests {
        request.stream = watches.all.first().map(|first| first.id);
        let (create, next) = (watch_create(&request), request.start_revision);
        let request = Request::Watch(request);
        let invoked = watches
            .recorder
            .invoke(who.client, who.member, who.user, request);
        let id = invoked.await?;
        // There is room for all of them.
        let _ = messages.try_send(create);
        watches.all.push(One {
            id,
            number: None,
            messages: 0,
            next,
            meanwhile: Meanwhile::default(),
            outcome: None,
        });
    }
    let session = who.session;
    let mut stub = session.watch_client();
    let began = Instant::now();
    let mut over = manner.lives.map(|lives| began + lives);
    let slow_until = manner.slow.map(|(slow, _)| began + slow);
    let mut asks = manner.progress.map(|every| {
        let mut asks = tokio::time::interval_at(began + every, every);
        asks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        asks
    });
    let mut read_from = began;
    let mut pausing = false;

    let mut asking = session.with_token(ReceiverStream::new(outgoing));
    if manner.needs_leader {
        let wanted = MetadataValue::from_static("true");
        asking.metadata_mut().insert("hasleader", wanted);
    }
    let unopened = || tonic::Status::deadline_exceeded("gauntlet: the watch did not open");
    let opened = tokio::select! {
        opened = stub.watch(asking) => opened,
        () = moment(over) => Err(unopened()),
        () = shared.wait_stopped() => Err(unopened()),
    };
    let error = match opened {
        Err(status) => Some(crate::rpc::error_outcome(&status)),
        Ok(stream) => {
            let mut stream = stream.into_inner();
            loop {
                let leaving = manner.lives.is_some() && over.is_none();
                let awaited = |one: &mut One| !leaving || one.meanwhile.taken_back > 0;
                if !watches.open().any(awaited) {
                    break None;
                }
                let readable = Instant::now() >= read_from;
                if readable && std::mem::take(&mut pausing) {
                    let now = clock.now();
                    watches.open().for_each(|one| one.meanwhile.read_from = now);
                }
                tokio::select! {
                    biased;
                    message = stream.message(), if readable => match message {
                        Ok(Some(message)) => {
                            if let Some(opened) = who.opened.filter(|_| message.created) {
                                opened.send_replace(true);
                            }
                            watches.take(message).await?;
                            if let Some((_, pause)) = manner.slow
                                && slow_until.is_some_and(|until| Instant::now() < until)
                            {
                                read_from = Instant::now() + pause;
                                pausing = true;
                            }
                        }
                        Ok(None) => break None,
                        Err(status) => break Some(crate::rpc::error_outcome(&status)),
                    },
                    () = tokio::time::sleep_until(read_from), if !readable => {}
                    () = next(&mut asks) => {
                        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                        // A stream that is held back takes it later, or never.
                        if let Err(TrySendError::Closed(_)) = messages.try_send(ask(progress)) {
                            break Some(Outcome::Error {
                                code: tonic::Code::Unavailable as i32,
                                message: "gauntlet: the watch stream takes no more requests".into(),
                                origin: ErrorOrigin::Client,
                            });
                        }
                        let now = clock.now();
                        for Meanwhile { asked_first, asked_last, .. } in watches.open().map(|one| &mut one.meanwhile) {
                            *asked_last = now;
                            if *asked_first == 0 {
                                *asked_first = now;
                            }
                        }
                    }
                    () = moment(over) => {
                        over = None;
                        let now = clock.now();
                        // Who does not read just leaves.
                        for one in watches.open().filter(|one| !pausing && one.takes_back()) {
                            let watch_id = one.number.unwrap_or_default();
                            let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
                            if messages.try_send(ask(cancel)).is_ok() {
                                one.meanwhile.taken_back = now;
                            }
                        }
                    }
                    () = shared.wait_stopped() => break None,
                }
            }
        }
    };
    watches.end(error.as_ref()).await?;
    let first = watches.all.swap_remove(0);
    let ended = first.ended();
    Ok(Ended {
        outcome: first.outcome.unwrap_or(ended),
        next: first.next,
    })
}

/// The revision up to which a watch has everything, by this message; 0 where it does not say.
fn gone_past(message: &pb::WatchResponse) -> i64 {
    let of_event = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    match (message.events.last(), &message.header) {
        (Some(last), _) => of_event(last),
        (None, Some(header)) if !message.created && !message.canceled => header.revision,
        _ => 0,
    }
}

fn ask(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(request),
    }
}

/// Waits for this moment, if it ever comes.
async fn moment(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// The next time to ask for progress, if ever.
async fn next(asks: &mut Option<tokio::time::Interval>) {
    match asks {
        Some(asks) => drop(asks.tick().await),
        None => std::future::pending().await,
    }
}
