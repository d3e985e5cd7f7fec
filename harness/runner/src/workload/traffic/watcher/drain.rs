//! Keeps a watch stream open after traffic ends, until its watches have received the events of all acknowledged writes.
//! If no watch in the run has had a progress notification yet, the stream also waits for a response to its progress
//! requests.
//!
//! The checker reports a missing event only if the member served requests for several seconds without sending it. To
//! provide that evidence, the client keeps reading a key over the same connection while it waits. The wait ends at the
//! first read that fails.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::pb::etcdserverpb as pb;
use checker::history::{Bytes, Outcome, RangeRequest, Request, Response};
use client::caller::{Caller, Retry};
use client::recorder::RecorderGone;
use tokio::time::{Instant, sleep, timeout};

use super::{StreamWatch, WatchClient, Watches};
use crate::workload::traffic::Shared;

/// How long to wait on a silent watch stream: the 5 s after which the checker reports a missing event, plus a partial
/// second at each end.
const SILENCE_MAX: Duration = Duration::from_secs(7);

/// The longest wait for a watch stream that keeps delivering a backlog.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// The longest wait for the clients' last responses. It is well below the silence that the checker reports.
const LAST_WRITES_LIMIT: Duration = Duration::from_secs(2);

/// The delay before each read that proves that the member is serving. A correct watch usually catches up sooner.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

const PROBE_LIMIT: Duration = Duration::from_secs(2);
const PROBE_KEY: &str = "gauntlet/watch-probe";

impl StreamWatch {
    /// Whether to keep waiting for a progress notification: this watch has delivered events, and no watch in the run
    /// has had such a notification.
    fn awaits_progress(&self, shared: &Shared) -> bool {
        self.messages > 1 && !shared.has_progress.load(Ordering::Relaxed)
    }

    /// Whether an event after revision `after` and up to revision `reached` is outstanding.
    fn is_behind(&self, shared: &Shared, after: i64, reached: i64) -> bool {
        let start = match self.request.start_revision {
            ..=0 => self.created_at + 1,
            start => start,
        };
        let outstanding = start.max(self.next).max(after + 1)..=reached;
        self.watch_id.is_some() && shared.writes.has_event_for(&self.request, outstanding)
    }
}

/// Reads the stream until no watch is behind, or a limit is reached. Returns the stream's error, if it fails.
pub(super) async fn drain(
    watches: &mut Watches,
    stream: &mut tonic::Streaming<pb::WatchResponse>,
    who: &WatchClient<'_>,
    requests_progress: bool,
) -> Result<Option<Outcome>, RecorderGone> {
    let shared = watches.shared.clone();
    let _ = timeout(LAST_WRITES_LIMIT, shared.running_clients.closed()).await;
    // A watch that lacks compacted events is due to be canceled. If it stays silent, it may also lack later events.
    let is_behind = |watches: &mut Watches, reached| {
        watches
            .open()
            .any(|watch| watch.is_behind(&shared, 0, reached))
    };
    let awaits_progress = |watches: &mut Watches| {
        requests_progress && watches.open().any(|watch| watch.awaits_progress(&shared))
    };
    let mut caller = who.caller.clone();
    // A user may be permitted to read only the watched keys.
    let key = match watches.open().next() {
        Some(watch) if caller.identity().is_some() => watch.request.key.clone(),
        _ => PROBE_KEY.into(),
    };
    let began = Instant::now();
    let mut last_message = began;
    // Lost writes may have revisions that the member has not reached.
    let mut reached = i64::MAX;
    while last_message.elapsed() < SILENCE_MAX && began.elapsed() < WAIT_MAX {
        if awaits_progress(watches)
            && let Some(error) = watches.request_progress()
        {
            return Ok(Some(error));
        }
        let mut pause = std::pin::pin!(sleep(PROBE_INTERVAL));
        let mut probe = std::pin::pin!(probe(&mut caller, who.client, &key));
        let mut is_probing = false;
        // A read that has begun is always completed, so that its outcome is recorded.
        let probed = loop {
            if !is_probing && !is_behind(watches, reached) && !awaits_progress(watches) {
                return Ok(None);
            }
            tokio::select! {
                () = &mut pause, if !is_probing => is_probing = true,
                probed = &mut probe, if is_probing => break probed?,
                message = stream.message() => match message {
                    Ok(Some(message)) => {
                        watches.take(message).await?;
                        last_message = Instant::now();
                    }
                    end => {
                        if is_probing {
                            probe.await?;
                        }
                        return Ok(end.err().as_ref().map(client::rpc::error_outcome));
                    }
                },
            }
        };
        match probed {
            Some(revision) => reached = revision,
            None => break,
        }
    }
    let now = watches.recorder.clock().now();
    let (_, compacted) = shared.seen.revisions();
    for watch in watches
        .open()
        .filter(|watch| watch.is_behind(&shared, compacted, reached))
    {
        watch.meanwhile.gave_up = now;
    }
    Ok(None)
}

/// Records a linearizable read, and returns the member's revision if it succeeded.
async fn probe(caller: &mut Caller, client: u32, key: &Bytes) -> Result<Option<i64>, RecorderGone> {
    let read = Request::Range(RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    });
    // A watch outlives its token.
    let outcome = caller
        .call(client, &read, PROBE_LIMIT, Retry::AfterLogin)
        .await?;
    Ok(outcome
        .response()
        .and_then(Response::header)
        .map(|header| header.revision))
}
