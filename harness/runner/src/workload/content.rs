//! Reads all keys of a member.

use checker::history::{Bytes, Preload, Purpose, RangeRequest, Request, Response};
use scenarios::plan::Plan;

use crate::workload::admin::Admin;
use crate::workload::setup::content_reads;

/// Reads and records a member's keys at one revision: the given one, or its current one if that is 0. Returns that
/// revision, or `None` if a read failed.
pub(crate) async fn read_at(
    admin: &Admin,
    plan: &Plan,
    purpose: Purpose,
    member: &str,
    serializable: bool,
    mut revision: i64,
) -> anyhow::Result<Option<i64>> {
    for read in content_reads(plan) {
        let read = Request::Range(RangeRequest {
            serializable,
            revision,
            ..read
        });
        let outcome = admin.ask(purpose, 0, member, read).await?;
        let Some(header) = outcome.response().and_then(Response::header) else {
            return Ok(None);
        };
        if revision == 0 {
            revision = header.revision;
        }
    }
    Ok(Some(revision))
}

/// Like [`content_reads`], but a read of all keys skips a large preload.
pub(crate) fn reads_around_preload(plan: &Plan) -> Vec<RangeRequest> {
    let mut reads = content_reads(plan);
    if let [all] = reads.as_mut_slice()
        && all.key.as_slice() == [0]
        && plan.traffic.has_large_preload()
    {
        let prefix = Bytes::from(Preload::PREFIX);
        let after = RangeRequest {
            key: prefix.prefix_end(),
            ..all.clone()
        };
        all.range_end = prefix;
        reads.push(after);
    }
    reads
}
