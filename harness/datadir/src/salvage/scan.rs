//! Finds leaves that no intact branch page refers to, by reading the whole file.
//!
//! bbolt never changes a page in place, so the file also holds stale copies of leaves. A row never changes, and only a
//! compaction removes it, so any copy of a row after the compacted revision is valid. An older row may belong to a key
//! that was deleted, and is used only if nothing shows that it was removed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use api::pb::mvccpb::KeyValue;
use prost::Message as _;

use super::contents::RowLocation;
use super::leaves::{has_consistent_count, leaf_rows};
use super::rows::{RevisionId, parse_key_row};
use crate::Database;
use crate::bolt::{LEAF, u16_at, u32_at};

/// The maximum plausible size of a leaf page, in bytes. The scan ignores pages that claim to be longer.
const LEAF_BYTES_MAX: u64 = 256 << 20;

/// A range of revisions that is unreachable in the bucket `key`, because B+tree pages are damaged.
pub(super) struct LostRange {
    /// The lost revisions, bounded by the last reachable row before the gap and the first reachable row after it.
    pub(super) revisions: Range<RevisionId>,
    /// Whether only branch pages are lost, so that the current leaves should all be in the file.
    pub(super) has_leaves: bool,
}

/// Calls `visit` with the ID and content of each page that looks like a leaf and is not in `skipped`.
pub(super) fn for_each_leaf(
    database: &Database,
    skipped: &HashSet<u64>,
    mut visit: impl FnMut(u64, &[u8]),
) {
    let size = database.page_size();
    let end = database.page_count().min(database.size() / size);
    let mut page = Vec::new();
    for id in (2..end).filter(|id| !skipped.contains(id)) {
        page.resize(size as usize, 0);
        // An unreadable sector costs only its page.
        let is_read = database.file().read_exact_at(&mut page, id * size).is_ok();
        if !is_read || u16_at(&page, 8) != LEAF || !has_consistent_count(&page) {
            continue;
        }
        let length = (u64::from(u32_at(&page, 12)) + 1).min(end - id) * size;
        if length > size && length <= LEAF_BYTES_MAX {
            page.resize(length as usize, 0);
            let _ = database.file().read_exact_at(&mut page, id * size);
        }
        visit(id, &page);
    }
}

/// The location of a row that the scan of the file found, and a hash of its key.
type HashedRow = (RowLocation, u64);

/// Scans the file for the rows in the `lost` revision ranges, and returns them in order. `tree` has the rows that are
/// not lost, and `compacted` is the revision of the last finished compaction.
pub(super) fn find_rows(
    database: &Database,
    visited: &HashSet<u64>,
    tree: &[RowLocation],
    lost: &[LostRange],
    compacted: i64,
) -> Vec<RowLocation> {
    let hasher = RandomState::new();
    // The leaves, each with whether all its rows are readable.
    let mut leaves: Vec<(Vec<HashedRow>, bool)> = Vec::new();
    for_each_leaf(database, visited, |id, page| {
        let rows = leaf_rows(page, id * database.page_size());
        let rows = Vec::from_iter(rows.map(|row| parse_key_row(&row?).ok()));
        let is_whole = rows.iter().all(Option::is_some);
        let hashed = rows.into_iter().flatten();
        let hashed = Vec::from_iter(hashed.map(|(row, key)| (row, hasher.hash_one(key))));
        let is_sorted = hashed.is_sorted_by_key(|(row, _)| row.revision);
        leaves.push((hashed, is_whole && is_sorted));
    });

    // A compaction keeps only the newest row of each key.
    let is_old = |row: &RowLocation| row.revision.main <= compacted;
    let in_tree = tree.iter().filter(|row| is_old(row)).filter_map(|row| {
        let mut value = vec![0; row.length];
        database.file().read_exact_at(&mut value, row.offset).ok()?;
        let key = KeyValue::decode(value.as_slice()).ok()?.key;
        Some((*row, hasher.hash_one(key)))
    });
    let scanned = || leaves.iter().flat_map(|(rows, _)| rows).copied();
    let mut newest = HashMap::new();
    for (row, key) in in_tree.chain(scanned().filter(|(row, _)| is_old(row))) {
        let revision = newest.entry(key).or_insert(row.revision);
        *revision = row.revision.max(*revision);
    }
    let survives = |(row, key): &HashedRow| {
        row.revision.main >= compacted || (!row.is_tombstone && newest[key] == row.revision)
    };
    let survivors = scanned().filter(survives);
    let mut current = BTreeMap::from_iter(survivors.map(|(row, _)| (row.revision, row)));

    // Rows are only appended, so a row was removed if a leaf spans its revision without having it.
    for (rows, _) in leaves.iter().filter(|(_, is_reliable)| *is_reliable) {
        for pair in rows.windows(2) {
            let between = current.range(pair[0].0.revision..pair[1].0.revision);
            let removed = between.filter(|(revision, row)| {
                **revision > pair[0].0.revision && (compacted == 0 || is_old(row))
            });
            for revision in Vec::from_iter(removed.map(|(revision, _)| *revision)) {
                current.remove(&revision);
            }
        }
    }

    let mut found = BTreeMap::new();
    for (rows, _) in &leaves {
        let is_current = |(row, _): &&HashedRow| current.contains_key(&row.revision);
        let is_stale = !rows.iter().all(|row| is_current(&row));
        for (row, _) in rows.iter().filter(is_current) {
            let position = lost.partition_point(|range| range.revisions.end <= row.revision);
            let range = lost.get(position);
            let range = range.filter(|range| range.revisions.start < row.revision);
            if range.is_some_and(|range| !(is_stale && range.has_leaves && is_old(row))) {
                found.entry(row.revision).or_insert(*row);
            }
        }
    }
    found.into_values().collect()
}
