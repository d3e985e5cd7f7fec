//! Runs compactions, and lets callers wait until the deletion is complete.

use std::collections::BTreeMap;
use std::sync::Mutex;

use api::pb::etcdserverpb as pb;
use tokio::sync::oneshot;

use super::{Caller, Server};
use crate::Error;
use crate::request::Body;

/// The maximum number of compactions whose completion can be awaited. Waiting for an older compaction returns
/// immediately.
const MAX_AWAITED: usize = 16;

/// The channels that signal when each scheduled compaction is complete, by revision. Each is kept until a `physical`
/// compaction request takes it.
#[derive(Debug, Default)]
pub(crate) struct Compactions(Mutex<BTreeMap<i64, oneshot::Receiver<()>>>);

impl Compactions {
    pub(crate) fn keep(&self, rev: i64, done: oneshot::Receiver<()>) {
        let mut scheduled = self.0.lock().expect("lock poisoned");
        scheduled.insert(rev, done);
        while scheduled.len() > MAX_AWAITED {
            scheduled.pop_first();
        }
    }

    fn take(&self, rev: i64) -> Option<oneshot::Receiver<()>> {
        let mut scheduled = self.0.lock().expect("lock poisoned");
        scheduled.remove(&rev)
    }
}

impl Server {
    /// Compacts the store. With `physical`, waits until the compacted revisions are durably deleted.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`], and those of [`Self::request`].
    pub async fn compact(
        &self,
        caller: &Caller,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, Error> {
        let (rev, physical) = (request.revision, request.physical);
        let result = self.request(caller, Body::Compaction(request)).await;
        // A repeated request also waits for the deletion before it is rejected.
        if physical && matches!(result, Err(Error::Compacted)) {
            let _ = self.store.compacted().await;
        }
        let mut response: pb::CompactionResponse = result?;
        if physical && let Some(done) = self.compactions.take(rev) {
            // An error means that a snapshot or shutdown interrupted the compaction.
            let _ = done.await;
            let backend = self.backend.clone();
            let committed = tokio::task::spawn_blocking(move || backend.force_commit());
            committed.await.map_err(|_| Error::Stopped)?;
        }
        response.header = Some(self.header());
        Ok(response)
    }
}
