//! Continues salvaged data with the WALs of other members.
//!
//! A restore keeps the member and cluster IDs, but resets the Raft index. So an index alone does not show that a WAL
//! belongs to a database: a shared entry or a shared put must.

use std::collections::HashSet;
use std::io;
use std::ops::RangeInclusive;

use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{PutRequest, TxnRequest};

use super::contents::Contents;
use super::inventory::digest;
use super::wal::{AppliedEntries, replay};
use crate::{Entry, Wal};

/// A member's WAL, which may continue a database.
#[derive(Clone, Copy)]
pub struct MemberWal<'w> {
    pub wal: &'w Wal,
    /// The entries up to this index are known to be committed.
    pub commit: u64,
    /// Whether the member has no usable database, so that the backup from which it was restored may stand in for it.
    pub needs_base: bool,
}

#[derive(Default)]
pub(super) struct Continuation {
    /// The position of the last WAL that was applied.
    pub(super) last_wal: Option<usize>,
    pub(super) assumes_restore: bool,
}

/// The index of the last entry of `wal` that no later leader in `wals` has overwritten.
pub(super) fn last_valid_index(wal: &Wal, commit: u64, wals: &[MemberWal<'_>]) -> u64 {
    let commit = commit.max(wal.commit).min(wal.last());
    // `--force-new-cluster` also overwrites entries that were acknowledged.
    let is_forced = |change: &Entry| change.index > commit && change.forced_removal().is_some();
    let later = wals.iter().map(|other| other.wal).filter(|other| {
        other.last_term() > wal.last_term()
            && !other.changes.iter().any(is_forced)
            && other.shares_log_with(wal)
    });
    let last_shared = |other: &Wal| {
        let mut uncommitted = commit.saturating_add(1)..=wal.last();
        let shared = uncommitted.rfind(|index| other.term_at(*index) == wal.term_at(*index));
        shared.unwrap_or(commit)
    };
    later.map(last_shared).min().unwrap_or(wal.last())
}

/// Applies the entries of `wals` that follow `contents`. `own` is the WAL that belongs to its database.
pub(super) fn continue_with<'w>(
    contents: &mut Contents,
    own: Option<&'w Wal>,
    wals: &[MemberWal<'w>],
    applied: &mut AppliedEntries,
) -> io::Result<Continuation> {
    let mut continuation = Continuation::default();
    let mut current = own.filter(|wal| wal.member_id != 0);
    let mut unused = Vec::from_iter(wals.iter().enumerate());
    unused.sort_by_key(|(_, next)| (next.wal.last_term(), next.wal.last(), next.wal.member_id));
    let mut skipped = Vec::new();
    while let Some(index) = contents.applied_index
        && let Some((position, next)) = unused.pop()
    {
        let last = last_valid_index(next.wal, next.commit, wals);
        let has_next_entry = index < last && next.wal.covers(index, last);
        let follows = has_next_entry
            && match current {
                Some(current) => is_same_log_at(index, current, next.wal)?,
                None => has_led_to(next.wal, contents, index)?,
            };
        if !follows {
            if current.is_some() || !next.needs_base || !may_start_from(next.wal, contents)? {
                skipped.push((position, next));
                continue;
            }
            contents.applied_index = Some(0);
            continuation.assumes_restore = true;
        }
        applied.extend(replay(contents, next.wal, last, next.commit)?);
        (current, continuation.last_wal) = (Some(next.wal), Some(position));
        // The new entries may have closed the gap before a WAL that starts later.
        unused.extend(skipped.drain(..).rev());
    }
    Ok(continuation)
}

fn is_same_log_at(index: u64, left: &Wal, right: &Wal) -> io::Result<bool> {
    let entry = |wal: &Wal| wal.entry(index).map_err(io::Error::other);
    let entries = entry(left)?.zip(entry(right)?);
    Ok(entries.is_none_or(|(left, right)| left == right) && left.shares_log_with(right))
}

/// Whether the entries of `wal` up to `index` fit `contents`: they have its term and, unless they have no puts, its
/// newest put.
fn has_led_to(wal: &Wal, contents: &Contents, index: u64) -> io::Result<bool> {
    let term = contents.bucket("meta").get(&b"term"[..]);
    let terms = term.zip(wal.term_at(index));
    if terms.is_some_and(|(stored, logged)| *stored != logged.to_be_bytes()) {
        return Ok(false);
    }
    let logged = logged_puts(wal, 0..=index)?;
    // A put with `ignore_value` is logged without its value, which may be older than a purged WAL.
    let newest = contents
        .key_values()
        .rfind(|row| !matches!(row, Ok((location, _)) if location.is_tombstone));
    if let Some((_, kv)) = newest.transpose()?
        && wal.first() > 1
        && kv.version > 1
        && logged.contains(&digest((kv.key, Vec::<u8>::new())))
    {
        return Ok(true);
    }
    // A put that clients keep repeating may be on both sides of a restore.
    let repeated = if wal.is_restored() {
        logged_puts(wal, index + 1..=wal.last())?
    } else {
        HashSet::new()
    };
    let is_evidence = |put: &io::Result<u64>| !matches!(put, Ok(put) if repeated.contains(put));
    Ok(
        match stored_puts(contents).rfind(is_evidence).transpose()? {
            Some(newest) => logged.contains(&newest) || logged.is_empty() && wal.first() > 1,
            None => logged.is_empty(),
        },
    )
}

/// Whether `wal` starts at a restore, and `contents` lacks most of its puts. Clients may repeat a few.
fn may_start_from(wal: &Wal, contents: &Contents) -> io::Result<bool> {
    if !wal.is_restored() || wal.first() > 1 {
        return Ok(false);
    }
    let mut new_puts = logged_puts(wal, 0..=wal.last())?;
    let logged = new_puts.len();
    for put in stored_puts(contents) {
        new_puts.remove(&put?);
    }
    Ok(2 * new_puts.len() > logged)
}

/// The digests of a store's puts, oldest first.
fn stored_puts<'c>(
    contents: &'c Contents,
) -> impl DoubleEndedIterator<Item = io::Result<u64>> + 'c {
    let rows = contents.key_values();
    rows.filter(|row| !matches!(row, Ok((location, _)) if location.is_tombstone))
        .map(|row| row.map(|(_, kv)| digest((kv.key, kv.value))))
}

/// The digests of the puts in these entries, whether or not they were executed.
fn logged_puts(wal: &Wal, indexes: RangeInclusive<u64>) -> io::Result<HashSet<u64>> {
    let put_digest = |put: PutRequest| digest((put.key, put.value));
    let mut puts = HashSet::new();
    for entry in wal.entries(indexes) {
        let request = entry
            .map_err(io::Error::other)?
            .request()
            .unwrap_or_default();
        puts.extend(request.put.map(put_digest));
        let mut txns = Vec::from_iter(request.txn);
        while let Some(TxnRequest {
            success, failure, ..
        }) = txns.pop()
        {
            for operation in success.into_iter().chain(failure) {
                match operation.request {
                    Some(Request::RequestPut(put)) => _ = puts.insert(put_digest(put)),
                    Some(Request::RequestTxn(nested)) => txns.push(nested),
                    _ => {}
                }
            }
        }
    }
    Ok(puts)
}
