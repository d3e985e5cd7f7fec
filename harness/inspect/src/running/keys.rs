//! Compares running members key by key.
//!
//! HashKV would need only one request, but it blocks a member's writes while it runs. Instead, members are read in
//! pages of about a megabyte, with pauses, so that they are loaded at most half of the time.

use std::collections::BTreeMap;

use api::errors::is_compacted;
use api::pb::etcdserverpb::RangeResponse;
use api::pb::mvccpb::KeyValue;
use checker::history::{self, Bytes};
use client::connect::explain;
use reports::inspection::Inspection;

use super::differences::Differences;
use super::member::RunningMember;
use crate::usage::UsageCounter;
use crate::values::{KEYS_MAX, describe_key};

/// The target size of a page in bytes, and the limits on its number of keys.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_KEYS: std::ops::RangeInclusive<usize> = 16..=10_000;
/// The maximum number of attempts to read a page of keys, if its revision keeps being compacted.
const TRIES: u32 = 5;

/// Compares all keys of the running members page by page, and measures the space that the first member's keys use.
/// Fails with a message if a page cannot be read.
///
/// Each page is read at a revision that every member has. If `have_diverged`, a revision means another moment on each
/// member, so each is read at the revision that it has now.
pub(super) async fn compare(
    found: &mut Inspection,
    members: &mut [RunningMember],
    have_diverged: bool,
    differences: &mut Differences,
) -> Result<(), String> {
    let mut own_revisions = have_diverged.then(|| revisions_of(members));
    let (mut from, mut limit) = (vec![0], *PAGE_KEYS.start() * 16);
    let mut usage = UsageCounter::default();
    loop {
        let pages = read_pages(members, &from, limit as i64, &mut own_revisions).await?;
        // If a member has extra keys, its page ends at an earlier key.
        let unfinished = pages.iter().filter(|page| page.more);
        let end = unfinished
            .filter_map(|page| Some(&page.kvs.last()?.key))
            .min();
        let mut rows: BTreeMap<&[u8], Vec<Option<&KeyValue>>> = BTreeMap::new();
        let (mut bytes, mut keys) = (0, 0);
        for (number, page) in pages.iter().enumerate() {
            for kv in page
                .kvs
                .iter()
                .filter(|kv| end.is_none_or(|end| kv.key <= *end))
            {
                (bytes, keys) = (bytes + kv.key.len() + kv.value.len(), keys + 1);
                rows.entry(&kv.key)
                    .or_insert_with(|| vec![None; pages.len()])[number] = Some(kv);
            }
        }
        for (key, held) in rows {
            found.keys_all += 1;
            if let Some(kv) = held[0] {
                usage.add(kv);
            }
            if held.iter().any(|kv| *kv != held[0]) {
                record_difference(found, members, key, &held);
                differences.add(key, &held);
            }
        }
        let Some(end) = end else { break };
        limit = (PAGE_BYTES * keys / bytes.max(1)).clamp(*PAGE_KEYS.start(), *PAGE_KEYS.end());
        from = [end.as_slice(), &[0]].concat();
    }
    found.usage = Some(usage.finish(&found.members[members[0].position], false));
    Ok(())
}

fn revisions_of(members: &[RunningMember]) -> Vec<i64> {
    members.iter().map(|member| member.revision).collect()
}

/// Reads a page from each member at its entry in `own_revisions`, or else at the newest revision that all of them have.
async fn read_pages(
    members: &mut [RunningMember],
    from: &[u8],
    limit: i64,
    own_revisions: &mut Option<Vec<i64>>,
) -> Result<Vec<RangeResponse>, String> {
    let failed = |member: &RunningMember, status| {
        format!(
            "The keys of {} could not be read: {}.",
            member.connection.address,
            explain(&status)
        )
    };
    let mut compacted = (String::new(), 0);
    for _ in 0..TRIES {
        let lowest = revisions_of(members).into_iter().min().unwrap_or(0);
        let revisions = own_revisions
            .clone()
            .unwrap_or_else(|| vec![lowest; members.len()]);
        let mut pages = Vec::new();
        for (member, revision) in members.iter_mut().zip(revisions) {
            match member.page(from, limit, revision).await {
                Ok(page) => pages.push(page),
                Err(status) if is_compacted(status.code() as i32, status.message()) => {
                    compacted = (member.connection.address.clone(), revision);
                    break;
                }
                Err(status) => return Err(failed(member, status)),
            }
        }
        if pages.len() == members.len() {
            return Ok(pages);
        }
        for member in members.iter_mut() {
            member
                .status()
                .await
                .map_err(|status| failed(member, status))?;
        }
        if let Some(revisions) = own_revisions {
            *revisions = revisions_of(members);
        }
    }
    let (address, revision) = compacted;
    Err(format!(
        "Keys could not be compared: {address} has compacted revision {revision}, and another member has not advanced past it."
    ))
}

fn record_difference(
    found: &mut Inspection,
    members: &[RunningMember],
    key: &[u8],
    held: &[Option<&KeyValue>],
) {
    found.keys_differ += 1;
    if found.keys.len() == KEYS_MAX {
        return;
    }
    let key = Bytes::from(key.to_vec());
    let mut by_position = vec![None; found.members.len()];
    for (member, kv) in members.iter().zip(held) {
        by_position[member.position] = kv.map(|kv| history::KeyValue {
            key: key.clone(),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            value: kv.value.clone().into(),
            lease: kv.lease,
        });
    }
    found.keys.push(describe_key(&key, &by_position));
}
