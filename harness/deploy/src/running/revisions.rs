//! Records which revisions changed the run's keys. The checker cannot otherwise distinguish another writer's revision
//! from that of a lease expiry, or of a write whose response was lost.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use api::errors::{is_permission_denied, is_user_empty};
use checker::history::{Bytes, ObservationRecord, OwnRevisions, WatchRequest};
use client::connect::{explain, within};
use client::recorder::Recorder;
use client::rpc::watch_create;
use futures_util::{StreamExt as _, stream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::forward::REQUIRE_LEADER;
use super::{RETRY_DELAY, RETRY_LIMIT, Upstream};

/// If the watch is silent for this long, it moves to the next member, since its current member may be partitioned.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);

const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// A watch of the run's prefix that resumes after failures.
pub(super) struct RevisionWatch {
    /// The revision at which the watch ends.
    last_revision: watch::Sender<Option<i64>>,
    pub(super) segment: SegmentRevisions,
    task: JoinHandle<()>,
}

/// The revisions that changed the run's keys since the last segment boundary.
#[derive(Clone, Default)]
pub(super) struct SegmentRevisions(watch::Sender<OwnRevisions>);

impl SegmentRevisions {
    /// Waits until the watch has delivered every change so far, and takes the list. On failure, it is incomplete.
    pub(super) async fn take(&self, upstream: &Upstream) -> OwnRevisions {
        let mut complete = false;
        if let Ok(last) = upstream.put_marker().await {
            let mut seen = self.0.subscribe();
            let reached = seen.wait_for(|seen| seen.until >= last);
            complete = tokio::time::timeout(RETRY_LIMIT, reached).await.is_ok();
        }
        OwnRevisions {
            prefix: String::from_utf8_lossy(upstream.namespace.prefix()).into_owned(),
            complete,
            ..self.0.send_replace(OwnRevisions::default())
        }
    }
}

impl RevisionWatch {
    pub(super) async fn start(upstream: Arc<Upstream>, recorder: Recorder) -> anyhow::Result<Self> {
        upstream.namespace.open();
        let first = upstream.put_marker().await.map_err(|status| {
            let (code, message) = (status.code() as i32, status.message());
            let root = upstream.namespace.root();
            if is_permission_denied(code, message) || is_user_empty(code, message) {
                upstream.namespace.close();
                anyhow!("cannot write under {root}: {message}; pass --user, and a --key-prefix that this user may read and write")
            } else {
                anyhow!("cannot write under {root}: {}", explain(&status))
            }
        })?;
        let mut log = RevisionLog {
            upstream,
            recorder,
            unrecorded: Vec::new(),
            segment: SegmentRevisions::default(),
            until: first,
            recorded_at: Instant::now(),
        };
        log.record(false).await;
        let (last_revision, last) = watch::channel(None);
        Ok(Self {
            last_revision,
            segment: log.segment.clone(),
            task: tokio::spawn(log.follow(last)),
        })
    }

    /// Waits until the watch has delivered every change so far. On failure, the recorded list of revisions stays
    /// incomplete.
    pub(super) async fn finish(mut self, upstream: &Upstream) {
        if upstream.cluster.guard.alarm.get().is_none()
            && let Ok(last) = upstream.put_marker().await
        {
            self.last_revision.send_replace(Some(last));
            if tokio::time::timeout(RETRY_LIMIT, &mut self.task)
                .await
                .is_ok()
            {
                return;
            }
        }
        self.task.abort();
        let _ = self.task.await;
    }
}

struct RevisionLog {
    upstream: Arc<Upstream>,
    recorder: Recorder,
    unrecorded: Vec<i64>,
    segment: SegmentRevisions,
    /// The revision of the last event.
    until: i64,
    recorded_at: Instant,
}

/// Why one watch stream ended, other than by an error.
enum StreamEnd {
    Complete,
    Compacted,
}

impl RevisionLog {
    async fn follow(mut self, mut last: watch::Receiver<Option<i64>>) {
        for member in (0..self.upstream.logins.len()).cycle() {
            match self.read_stream(member, &mut last).await {
                Ok(StreamEnd::Complete) => return self.record(true).await,
                Ok(StreamEnd::Compacted) => return self.record(false).await,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn read_stream(
        &mut self,
        member: usize,
        last: &mut watch::Receiver<Option<i64>>,
    ) -> Result<StreamEnd, Status> {
        let key = Bytes::from(self.upstream.namespace.root());
        let create = watch_create(&WatchRequest {
            range_end: key.prefix_end(),
            key,
            start_revision: self.until + 1,
            ..WatchRequest::default()
        });
        let session = self.upstream.session(member).await;
        let mut request = session.with_token(stream::iter([create]).chain(stream::pending()));
        request
            .metadata_mut()
            .insert(REQUIRE_LEADER, MetadataValue::from_static("true"));
        let mut client = session.watch_client();
        let mut messages = within(SILENCE_LIMIT, client.watch(request))
            .await?
            .into_inner();
        loop {
            if last
                .borrow_and_update()
                .is_some_and(|last| last <= self.until)
            {
                return Ok(StreamEnd::Complete);
            }
            let message = tokio::select! {
                message = within(SILENCE_LIMIT, messages.message()) => message?,
                Ok(()) = last.changed() => continue,
            };
            let message = message.ok_or_else(|| Status::unavailable("the stream was closed"))?;
            if message.compact_revision > 0 {
                return Ok(StreamEnd::Compacted);
            }
            if message.canceled {
                // The usual reason is an expired token.
                self.upstream.log_in(member).await?;
                return Err(Status::cancelled(message.cancel_reason));
            }
            let known = self.unrecorded.len();
            for kv in message.events.iter().filter_map(|event| event.kv.as_ref()) {
                self.until = self.until.max(kv.mod_revision);
                if kv.key.starts_with(self.upstream.namespace.prefix()) {
                    self.unrecorded.push(kv.mod_revision);
                }
            }
            self.segment.0.send_modify(|segment| {
                segment.revisions.extend(&self.unrecorded[known..]);
                segment.until = self.until;
            });
            if self.recorded_at.elapsed() > RECORD_INTERVAL {
                self.record(false).await;
            }
        }
    }

    async fn record(&mut self, complete: bool) {
        self.unrecorded.dedup();
        self.recorded_at = Instant::now();
        let record = ObservationRecord::OwnRevisions(OwnRevisions {
            at: self.recorder.clock().now(),
            prefix: String::from_utf8_lossy(self.upstream.namespace.prefix()).into_owned(),
            revisions: std::mem::take(&mut self.unrecorded),
            until: self.until,
            complete,
        });
        // The run fails elsewhere if the recorder is gone.
        let _ = self.recorder.observe(record).await;
    }
}
