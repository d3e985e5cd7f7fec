//! The Watch service, as in etcd's server/etcdserver/api/v3rpc/watch.go. Forwards requests to the [`Hub`],
//! and the hub's deliveries to the client, in order.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use api::pb::etcdserverpb::watch_create_request::FilterType;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::etcdserverpb::watch_server::Watch;
use api::pb::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use api::pb::mvccpb::{Event, KeyValue, event::EventType};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::Error;
use crate::bugs::Bug;
use crate::harm;
use crate::mvcc::{RangeOptions, Store};
use crate::watch::{Closed, Delivery, Hub, Stream, WatchSpec};

const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// A response is fragmented once it exceeds the maximum request size by this much.
const OVERHEAD: usize = 512 << 10;
/// The watch ID in responses about a rejected watch, or about all watches of a stream.
const NO_ID: i64 = -1;

/// The operations that the Watch service needs from the member that runs it.
pub trait Host: Send + Sync + 'static {
    fn header(&self, rev: i64) -> ResponseHeader;
    /// Checks that the client that sent this metadata may read a range, given as in [`WatchSpec`].
    /// Fails with the errors of etcd's `IsRangePermitted`.
    fn may_watch(
        &self,
        metadata: &MetadataMap,
        key: &[u8],
        end: &[u8],
    ) -> impl Future<Output = Result<(), Error>> + Send;
    /// Checks that this member serves streams.
    /// Fails with [`Error::NotSupportedForLearner`].
    fn serves_streams(&self) -> Result<(), Error>;
    fn has_leader(&self) -> bool;
    /// Waits until the member has had no leader for three election timeouts.
    fn leader_lost(&self) -> impl Future<Output = ()> + Send;
    fn max_request_bytes(&self) -> usize;
}

pub struct WatchService<H> {
    hub: Arc<Hub>,
    host: Arc<H>,
}

impl<H: Host> WatchService<H> {
    pub fn new(hub: Arc<Hub>, host: Arc<H>) -> Self {
        Self { hub, host }
    }
}

#[tonic::async_trait]
impl<H: Host> Watch for WatchService<H> {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.host.serves_streams()?;
        let (metadata, _, requests) = request.into_parts();
        let needs_leader = metadata.get("hasleader").is_some_and(|item| item == "true");
        if needs_leader && !self.host.has_leader() {
            return Err(Error::NoLeader.into());
        }
        let (out, responses) = mpsc::channel(1);
        let (stream, deliveries) = self.hub.stream();
        let session = Session {
            hub: self.hub.clone(),
            host: self.host.clone(),
            stream: Arc::new(stream),
            out: out.clone(),
            early_progress: 0.into(),
        };
        tokio::spawn(async move {
            let end = tokio::select! {
                error = session.receive(requests, &metadata) => error,
                error = session.send(deliveries) => error,
                () = session.host.leader_lost(), if needs_leader => Some(Error::NoLeader.into()),
            };
            drop(session);
            if let Some(status) = end {
                // The client may have disconnected.
                let _ = out.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

struct Session<H> {
    hub: Arc<Hub>,
    host: Arc<H>,
    stream: Arc<Stream>,
    out: mpsc::Sender<Result<WatchResponse, Status>>,
    /// The revision of the last notification that the planted bug #15220 has sent.
    early_progress: AtomicI64,
}

struct WatchOptions {
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
    /// Whether the watch has received nothing since the last progress notification timer fired.
    quiet: bool,
    /// [`Session::early_progress`] when the watch was created. That notification is not about this watch.
    progress_before: i64,
}

impl<H: Host> Session<H> {
    /// Handles the client's requests. Returns when the stream must end, with the error if there is one.
    /// The stream stays open if the client only closes its sending side.
    async fn receive(
        &self,
        mut requests: Streaming<WatchRequest>,
        metadata: &MetadataMap,
    ) -> Option<Status> {
        loop {
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                Ok(None) => std::future::pending().await,
                Err(status) if status.code() == Code::Cancelled => {
                    return Some(Error::WatchCanceled.into());
                }
                Err(status) => return Some(status),
            };
            let done = match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.create(create, metadata).await,
                Some(RequestUnion::CancelRequest(cancel)) => {
                    self.stream.cancel(cancel.watch_id).await
                }
                Some(RequestUnion::ProgressRequest(_)) => self.progress().await,
                None => Ok(()),
            };
            if done == Err(Closed) {
                return None;
            }
        }
    }

    async fn create(
        &self,
        create: WatchCreateRequest,
        metadata: &MetadataMap,
    ) -> Result<(), Closed> {
        let filtered = |filter| create.filters().any(|item| item == filter);
        let mut spec = WatchSpec {
            start_rev: create.start_revision,
            prev_kv: create.prev_kv,
            progress_notify: create.progress_notify,
            fragment: create.fragment,
            no_put: filtered(FilterType::Noput),
            no_delete: filtered(FilterType::Nodelete),
            key: create.key,
            end: create.range_end,
        };
        if spec.key.is_empty() {
            spec.key = vec![0];
        }
        let allowed = self.host.may_watch(metadata, &spec.key, &spec.end);
        match allowed.await {
            Ok(()) => self.stream.watch(create.watch_id, spec).await,
            Err(error) => self.stream.refuse(cancel_reason(error)).await,
        }
    }

    async fn progress(&self) -> Result<(), Closed> {
        // Planted #15220: responds with the current revision at once, overtaking queued events. The
        // correct code queues the response behind the events, once all watches of the stream are synced.
        if self.hub.bugs().has(Bug::ProgressAhead) {
            let rev = self.hub.store().rev();
            let response = self.response(NO_ID, rev);
            self.out.send(Ok(response)).await.map_err(|_| Closed)?;
            self.early_progress.store(rev, Ordering::Relaxed);
            return Ok(());
        }
        let stream = self.stream.clone();
        blocking(move || stream.progress_all()).await
    }

    async fn send(&self, mut deliveries: mpsc::Receiver<Delivery>) -> Option<Status> {
        let mut watches = HashMap::new();
        let period = self.hub.progress_interval().max(MIN_PROGRESS_INTERVAL);
        // Add up to 10% of jitter, so that streams opened together do not report together.
        let jitter = RandomState::new().hash_one(0) % 1000;
        let period = period + period.mul_f64(jitter as f64 / 10_000.0);
        let mut ticks = interval_at(Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let sent = tokio::select! {
                delivery = deliveries.recv() => self.forward(delivery?, &mut watches).await,
                _ = ticks.tick() => self.report(&mut watches).await,
                () = self.out.closed() => Err(Closed),
            };
            sent.ok()?;
        }
    }

    /// Requests a progress notification for each watch that received nothing since the last tick.
    async fn report(&self, watches: &mut HashMap<i64, WatchOptions>) -> Result<(), Closed> {
        let wanting = watches.iter_mut().filter(|(_, item)| item.progress_notify);
        let quiet: Vec<i64> = wanting
            .filter_map(|(id, item)| std::mem::replace(&mut item.quiet, true).then_some(*id))
            .collect();
        let stream = self.stream.clone();
        blocking(move || quiet.into_iter().for_each(|id| stream.progress(id))).await
    }

    async fn forward(
        &self,
        delivery: Delivery,
        watches: &mut HashMap<i64, WatchOptions>,
    ) -> Result<(), Closed> {
        let responses = match delivery {
            Delivery::Created {
                watch_id,
                rev,
                prev_kv,
                progress_notify,
                fragment,
            } => {
                let options = WatchOptions {
                    prev_kv,
                    fragment,
                    progress_notify,
                    quiet: true,
                    progress_before: self.early_progress.load(Ordering::Relaxed),
                };
                watches.insert(watch_id, options);
                let mut response = self.response(watch_id, rev);
                response.created = true;
                vec![response]
            }
            Delivery::Refused { rev, reason } => {
                let mut response = self.response(NO_ID, rev);
                (response.created, response.canceled) = (true, true);
                response.cancel_reason = reason;
                vec![response]
            }
            Delivery::Canceled { watch_id, rev } => {
                watches.remove(&watch_id);
                let mut response = self.response(watch_id, rev);
                response.canceled = true;
                vec![response]
            }
            Delivery::Progress { watch_id, rev } => {
                self.prepare(self.response(watch_id, rev), None).await?
            }
            Delivery::Compacted {
                watch_id,
                compact_rev,
            } => {
                // etcd leaves the revision out here.
                let mut response = self.response(watch_id, 0);
                // As in etcd, if the compaction revision is 0, the watch ends without `canceled` being set.
                response.canceled = compact_rev != 0;
                response.compact_revision = compact_rev;
                self.prepare(response, None).await?
            }
            Delivery::Events {
                watch_id,
                rev,
                events,
            } => {
                let mut response = self.response(watch_id, rev);
                response.events = events;
                let options = watches.get_mut(&watch_id);
                let progress = self.early_progress.load(Ordering::Relaxed);
                let first = response.events.first().and_then(|event| event.kv.as_ref());
                if first.is_some_and(|kv| kv.mod_revision <= progress)
                    && options
                        .as_ref()
                        .is_some_and(|options| options.progress_before < progress)
                {
                    harm::record("an event follows a progress notification that included it");
                }
                self.prepare(response, options).await?
            }
        };
        for response in responses {
            self.out.send(Ok(response)).await.map_err(|_| Closed)?;
        }
        Ok(())
    }

    /// Prepares events for the client: adds `prev_kv` and fragments the response, if the watch asked for that. Runs on
    /// a blocking thread.
    async fn prepare(
        &self,
        mut response: WatchResponse,
        options: Option<&mut WatchOptions>,
    ) -> Result<Vec<WatchResponse>, Closed> {
        let (prev_kv, fragment) = options.map_or((false, false), |options| {
            options.quiet = false;
            (options.prev_kv, options.fragment)
        });
        let (hub, max) = (self.hub.clone(), self.host.max_request_bytes() + OVERHEAD);
        blocking(move || {
            if prev_kv {
                for event in &mut response.events {
                    event.prev_kv = previous(hub.store(), event);
                }
            }
            fail::fail_point!("beforeSendWatchResponse");
            if fragment {
                fragments(response, max)
            } else {
                vec![response]
            }
        })
        .await
    }

    fn response(&self, watch_id: i64, rev: i64) -> WatchResponse {
        WatchResponse {
            header: Some(self.host.header(rev)),
            watch_id,
            ..WatchResponse::default()
        }
    }
}

/// Runs `work` on tokio's blocking thread pool, because it may wait for a store lock or sleep in a failpoint.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Closed> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => Err(Closed),
    }
}

/// Formats the cancel reason of a rejected watch. etcd sends the gRPC error as Go prints it.
fn cancel_reason(error: Error) -> String {
    let error = match error {
        Error::InvalidAuthToken | Error::AuthOldRevision | Error::UserEmpty => error,
        _ => Error::PermissionDenied,
    };
    format!("rpc error: code = {:?} desc = {error}", error.code())
}

/// The pair that an event replaced; `None` if the event created the key or the old pair is compacted.
fn previous(store: &Store, event: &Event) -> Option<KeyValue> {
    let kv = event.kv.as_ref()?;
    if event.r#type() == EventType::Put && kv.create_revision == kv.mod_revision {
        return None;
    }
    let options = RangeOptions {
        rev: kv.mod_revision - 1,
        ..RangeOptions::default()
    };
    let before = store.range(&kv.key, &[], options);
    before.ok()?.kvs.pop()
}

/// Splits a response of `max` bytes or more at event boundaries. All parts but the last have `fragment` set.
fn fragments(mut response: WatchResponse, max: usize) -> Vec<WatchResponse> {
    if response.encoded_len() < max || response.events.len() < 2 {
        return vec![response];
    }
    let events = std::mem::take(&mut response.events);
    response.fragment = true;
    let empty = response.encoded_len();
    let (mut parts, mut part, mut size) = (Vec::new(), response.clone(), empty);
    for event in events {
        let length = event.encoded_len();
        let length = 1 + prost::length_delimiter_len(length) + length;
        if !part.events.is_empty() && size + length >= max {
            parts.push(std::mem::replace(&mut part, response.clone()));
            size = empty;
        }
        size += length;
        part.events.push(event);
    }
    part.fragment = false;
    parts.push(part);
    parts
}
