//! The requests that are recorded compactly if the data is large.

use std::sync::LazyLock;

use checker::history::{Outcome, Purpose, Request, Response};
use client::caller::RecordAs;
use client::rpc::Session;

use super::{Admin, FULL_SCAN_LIMIT};
use crate::workload::pages::Scan;
use crate::workload::preload::Preloaded;

/// From this size of the database on, a member's content is read in pages.
const PAGED_BYTES_MIN: u64 = 16 << 20;

impl Admin {
    pub(crate) fn set_preloaded(&self, preloaded: Preloaded) {
        self.preloaded.get_or_init(|| preloaded);
    }

    pub(crate) fn has_large_preload(&self) -> bool {
        self.preloaded.get().is_some()
    }

    /// The large preload. It has no keys if the run has none.
    pub(crate) fn preloaded(&self) -> &Preloaded {
        static NONE: LazyLock<Preloaded> = LazyLock::new(Preloaded::default);
        self.preloaded.get().unwrap_or(&NONE)
    }

    /// Sends a batch of a large preload, and records `first_put` in its place.
    pub(crate) async fn write_batch(
        &self,
        member: &str,
        batch: &Request,
        first_put: Request,
    ) -> anyhow::Result<Outcome> {
        let caller = self.caller(member, "").await?;
        let mut own = caller.lock().await.clone();
        let send = async |session: &mut Session, _: &Request| {
            let mut outcome = session.call(batch, FULL_SCAN_LIMIT).await;
            if let Outcome::Ok {
                response: Response::Txn(txn),
            } = &mut outcome
            {
                txn.responses.truncate(1);
            }
            outcome
        };
        let record_as = RecordAs::Observation {
            id: self.recorder.reserve_id(),
            purpose: Purpose::Setup,
            round: 0,
        };
        Ok(own.call_with(record_as, first_put, send).await?)
    }

    /// The scan that replaces a request, if it reads a member's content and that is large.
    pub(super) fn scan_for(
        &self,
        id: u64,
        purpose: Purpose,
        request: &Request,
    ) -> Option<Scan<'_>> {
        use Purpose::{Boundary, ConvergenceContent, List, Setup, WindDown};
        let (Setup | List | Boundary | WindDown | ConvergenceContent, Request::Range(range)) =
            (purpose, request)
        else {
            return None;
        };
        let is_large = self.preloaded.get().is_some()
            || self.cluster.storage().data_bytes() >= PAGED_BYTES_MIN;
        let is_whole = !range.range_end.is_empty()
            && range.limit == 0
            && !range.keys_only
            && !range.count_only;
        (is_large && is_whole).then(|| Scan::new(id, range, self.preloaded()))
    }
}
