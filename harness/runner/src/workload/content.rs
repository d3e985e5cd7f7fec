//! Reads all keys of a member.

use checker::history::{Bytes, Preload, Purpose, RangeRequest, Request, Response};
use client::stray_keys::StrayKeys;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use crate::workload::admin::Admin;
use crate::workload::preload::LEASED_PREFIX;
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
    let stray = admin.recorder().stray_keys();
    let mut reads = content_reads(plan);
    if let Some(stray) = stray.filter(|_| purpose == Purpose::Boundary) {
        reads.extend(reads_beyond_traffic(plan, stray));
    }
    for read in reads {
        let key = read.key.clone();
        let read = Request::Range(RangeRequest {
            serializable,
            revision,
            ..read
        });
        let outcome = admin.ask(purpose, 0, member, read).await?;
        let Some(Response::Range(range)) = outcome.response() else {
            return Ok(None);
        };
        if let Some(stray) = stray.filter(|_| range.kvs.is_empty()) {
            stray.note_missing(&key);
        }
        if revision == 0 {
            revision = range.header.revision;
        }
    }
    Ok(Some(revision))
}

/// If the store cannot list all keys, tracks those that [`content_reads`] miss. The next segment needs their state.
pub(crate) fn track_stray_keys(admin: &Admin, plan: &Plan) {
    if lacks(plan, Feature::AllKeys) {
        let mut prefixes = plan.traffic.profile.prefixes.clone();
        prefixes.extend([Preload::PREFIX, LEASED_PREFIX].map(String::from));
        admin.recorder().track_keys_outside(prefixes);
    }
}

/// Reads of the keys outside the traffic's prefixes that can affect a later response.
fn reads_beyond_traffic(plan: &Plan, stray: &StrayKeys) -> Vec<RangeRequest> {
    let prefixes = [
        (plan.traffic.preload_listers > 0).then_some(Preload::PREFIX),
        (plan.traffic.preload_leases > 0).then_some(LEASED_PREFIX),
    ];
    let prefixes = prefixes.into_iter().flatten().map(Bytes::from);
    let ranges = prefixes.map(|prefix| (prefix.clone(), prefix.prefix_end()));
    let keys = stray.list().into_iter().map(|key| (key, Bytes::EMPTY));
    Vec::from_iter(ranges.chain(keys).map(|(key, range_end)| RangeRequest {
        key,
        range_end,
        ..RangeRequest::default()
    }))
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
