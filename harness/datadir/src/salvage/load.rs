//! Reads all usable rows of a database, and reports the rest.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use api::pb::storagepb::Lease;
use prost::Message as _;

use super::Salvaged;
use super::contents::{Bucket, Contents, RowLocation};
use super::leaves::{LeafRow, TreePart, TreeWalker, has_consistent_count, leaf_rows};
use super::rows::{RevisionId, gap_between, is_valid, parse_key_row, parse_revision};
use super::scan::{LostRange, find_rows, for_each_leaf};
use crate::Database;
use crate::bolt::{HEADER, LEAF, u16_at, u64_at};
use crate::schema::BUCKETS;

/// The TTL in seconds of a lease that is recreated because its row is lost.
const RECREATED_LEASE_TTL: i64 = 3600;

/// A bucket's value in bbolt's root bucket, and the offset of that value in the file.
type BucketHeader = (Vec<u8>, u64);

/// Reads the usable rows of a database. If it must fall back to an older bbolt transaction and `has_wal` is set, the
/// newest rows are left for the WAL replay to restore.
pub(super) fn load(database: &Database, has_wal: bool) -> io::Result<(Contents<'_>, Salvaged)> {
    let mut loader = Loader::new(database);
    for error in database.file_defects() {
        loader.salvaged.report(error);
    }
    let mut buckets = match database.root() {
        // Both meta pages are lost.
        0 => BTreeMap::new(),
        root => loader.bucket_list(root),
    };
    let is_list_lost = !buckets.contains_key("key") && !buckets.contains_key("meta");
    if is_list_lost && let Some(root) = newest_bucket_list(database) {
        let why = format!("the bucket list is lost; the newest copy, page {root}, is used");
        loader.report(root, why);
        loader.walker.visited.clear();
        buckets = loader.bucket_list(root);
    }
    for name in ["key", "meta"] {
        if !buckets.contains_key(name) {
            loader.report(database.root(), format!("the bucket {name:?} is missing"));
        }
    }
    if buckets.is_empty() {
        let why = "all users, roles and alarms are lost, and auth is disabled";
        loader.report(database.root(), why.into());
    }

    let mut contents = Contents::new(Some(database))?;
    for (name, header) in buckets.iter().filter(|(name, _)| *name != "key") {
        *contents.bucket_mut(name) = loader.small_bucket(name, header);
    }
    let meta = contents.bucket("meta");
    let (finished, scheduled) = (
        compaction(meta, "finishedCompactRev"),
        compaction(meta, "scheduledCompactRev"),
    );
    // A new member has no index yet.
    let is_new = buckets.contains_key("meta") && loader.salvaged.damages == 0;
    let index = consistent_index(meta).or(is_new.then_some(0));
    contents.applied_index = index;
    contents.compacted = finished.max(scheduled);
    contents.revision = contents.compacted.max(1);

    let (mut rows, mut lost) = loader.key_rows(buckets.get("key"));
    let after = rows
        .last()
        .map_or(RevisionId::default(), |row| row.revision);
    if is_list_lost && !has_wal && lost.last().is_none_or(|range| range.revisions.end != END) {
        lost.push(LostRange {
            revisions: after..END,
            has_leaves: true,
        });
    }
    if !lost.is_empty() {
        let found = find_rows(database, &loader.walker.visited, &rows, &lost, finished);
        loader.report_lost(&lost, &found, contents.compacted, index.is_some());
        contents.needs_compaction = !found.is_empty();
        rows.extend(found);
        rows.sort_by_key(|row| row.revision);
        rows.dedup_by_key(|row| row.revision);
    }
    // Without the compacted revision, any gap may be a compaction's.
    if index.is_some() {
        loader.report_gaps(&rows, contents.compacted);
    }
    for row in rows {
        contents.add_stored(row)?;
    }
    if loader.salvaged.damages > 0 {
        loader.recreate_leases(&mut contents);
    }
    Ok((contents, loader.salvaged))
}

const END: RevisionId = RevisionId {
    main: i64::MAX,
    sub: i64::MAX,
};

fn consistent_index(meta: &Bucket) -> Option<u64> {
    let value = meta.get(&b"consistent_index"[..])?;
    Some(u64::from_be_bytes(value.as_slice().try_into().ok()?))
}

fn compaction(meta: &Bucket, name: &str) -> i64 {
    let revision = meta
        .get(name.as_bytes())
        .and_then(|value| parse_revision(value));
    revision.map_or(0, |(revision, _)| revision.main)
}

/// Searches the file for copies of bbolt's root bucket, and returns the page of the copy with the highest consistent
/// index.
fn newest_bucket_list(database: &Database) -> Option<u64> {
    let mut newest = None;
    for_each_leaf(database, &HashSet::new(), |id, page| {
        let mut rows = leaf_rows(page, 0).flatten();
        let Some(row) = rows.find(|row| row.is_bucket && row.key == b"meta") else {
            return;
        };
        if u64_at(page, 0) == id {
            let meta = Loader::new(database).small_bucket("meta", &(row.value.to_vec(), 0));
            let progress = (
                consistent_index(&meta),
                compaction(&meta, "finishedCompactRev"),
            );
            newest = newest.max(Some((progress, id)));
        }
    });
    newest.map(|(_, id)| id)
}

struct Loader<'d> {
    database: &'d Database,
    walker: TreeWalker<'d>,
    salvaged: Salvaged,
}

impl<'d> Loader<'d> {
    fn new(database: &'d Database) -> Self {
        Self {
            database,
            walker: TreeWalker::new(database),
            salvaged: Salvaged::default(),
        }
    }

    fn report(&mut self, page: u64, why: String) {
        self.salvaged.report(self.database.damaged_page(page, why));
    }

    fn report_at(&mut self, offset: u64, why: String) {
        self.report(offset / self.database.page_size(), why);
    }

    fn walk(&mut self, root: u64) -> Vec<TreePart> {
        let parts = self.walker.walk(root);
        for error in std::mem::take(&mut self.walker.errors) {
            self.salvaged.report(error);
        }
        parts
    }

    /// Passes each row of a leaf page to `take`, which accepts the row or returns a reason to reject it.
    fn read_leaf(
        &mut self,
        page: &[u8],
        offset: u64,
        take: &mut dyn FnMut(LeafRow) -> Result<(), String>,
    ) {
        for row in leaf_rows(page, offset) {
            let row = row.ok_or_else(|| "a key or value extends past its page".to_owned());
            if let Err(why) = row.and_then(&mut *take) {
                self.report_at(offset, format!("{why}; it is left out"));
            }
        }
    }

    fn read_part(&mut self, part: TreePart, take: &mut dyn FnMut(LeafRow) -> Result<(), String>) {
        if let TreePart::Leaf { id, .. } = part {
            match self.database.page(id) {
                Ok(page) => self.read_leaf(&page, id * self.database.page_size(), take),
                Err(error) => self.salvaged.report(error),
            }
        }
    }

    /// Reads a small bucket that is stored inside its header. Returns false if that leaf is damaged.
    fn read_inline(
        &mut self,
        name: &str,
        (header, offset): &BucketHeader,
        take: &mut dyn FnMut(LeafRow) -> Result<(), String>,
    ) -> bool {
        let leaf = header.get(HEADER..).unwrap_or_default();
        let is_intact = u16_at(leaf, 8) == LEAF && has_consistent_count(leaf);
        if !is_intact {
            self.report_at(*offset, format!("the bucket {name:?} is damaged"));
        }
        self.read_leaf(leaf, offset + HEADER as u64, take);
        is_intact
    }

    fn bucket_list(&mut self, root: u64) -> BTreeMap<String, BucketHeader> {
        let mut buckets = BTreeMap::new();
        for part in self.walk(root) {
            self.read_part(part, &mut |row| {
                let name = String::from_utf8_lossy(row.key).into_owned();
                if !row.is_bucket || name.is_empty() || buckets.contains_key(&name) {
                    return Err("an entry of the bucket list is damaged".into());
                }
                buckets.insert(name, (row.value.to_vec(), row.value_offset));
                Ok(())
            });
        }
        for name in buckets
            .keys()
            .filter(|name| !BUCKETS.contains(&name.as_str()))
        {
            let name: String = name.chars().take(20).collect();
            self.report(
                root,
                format!("etcd has no bucket {name:?}; it is copied as it is"),
            );
        }
        buckets
    }

    /// Reads a bucket other than `key`. Lost pages are not searched for, since a stale copy could bring back a deleted
    /// user or an old password.
    fn small_bucket(&mut self, name: &str, header: &BucketHeader) -> Bucket {
        let mut bucket = Bucket::new();
        let mut take = |row: LeafRow| {
            if !is_valid(name, &row) {
                return Err(format!("a row of the bucket {name:?} cannot be decoded"));
            }
            match bucket.last_key_value() {
                Some((last, _)) if **last >= *row.key => {
                    Err(format!("a key of the bucket {name:?} is out of order"))
                }
                _ => {
                    bucket.insert(row.key.to_vec(), row.value.to_vec());
                    Ok(())
                }
            }
        };
        let root = u64_at(&header.0, 0);
        if root == 0 {
            self.read_inline(name, header, &mut take);
            return bucket;
        }
        let parts = self.walk(root);
        if parts
            .iter()
            .any(|part| matches!(part, TreePart::Lost { .. }))
        {
            self.report(root, format!("rows of the bucket {name:?} may be lost"));
        }
        for part in parts {
            self.read_part(part, &mut take);
        }
        bucket
    }

    /// Reads the bucket `key`. Returns the rows that are reachable in its B+tree, in order, and the ranges of revisions
    /// that are lost.
    fn key_rows(&mut self, header: Option<&BucketHeader>) -> (Vec<RowLocation>, Vec<LostRange>) {
        fn collect(rows: &mut Vec<RowLocation>) -> impl FnMut(LeafRow) -> Result<(), String> {
            |row| parse_key_row(&row).map(|(location, _)| rows.push(location))
        }
        let mut rows = Vec::new();
        let parts = match header.map(|header| (header, u64_at(&header.0, 0))) {
            Some((_, root @ 1..)) => self.walk(root),
            Some((header, _)) if self.read_inline("key", header, &mut collect(&mut rows)) => {
                Vec::new()
            }
            _ => vec![TreePart::Lost { depth: 0 }],
        };
        let leaf_depth = parts.iter().find_map(|part| match part {
            TreePart::Leaf { depth, .. } => Some(*depth),
            TreePart::Lost { .. } => None,
        });
        // For each loss, the number of rows before it, and whether its leaves should still exist.
        let mut losses = BTreeMap::new();
        for part in parts {
            if let TreePart::Lost { depth } = part {
                *losses.entry(rows.len()).or_insert(true) &= Some(depth) != leaf_depth;
            }
            self.read_part(part, &mut collect(&mut rows));
        }
        let lost = losses.into_iter().map(|(position, has_leaves)| {
            let before = rows[..position].last().map(|row| row.revision);
            let after = rows.get(position).map_or(END, |row| row.revision);
            LostRange {
                revisions: before.unwrap_or_default()..after,
                has_leaves,
            }
        });
        let lost = lost.collect();
        (self.in_order(&rows), lost)
    }

    fn in_order(&mut self, rows: &[RowLocation]) -> Vec<RowLocation> {
        let mut ordered: Vec<RowLocation> = Vec::with_capacity(rows.len());
        for (number, row) in rows.iter().enumerate() {
            let last = ordered.last().map(|row| row.revision);
            // A revision that became too large must not displace the sound rows after it.
            let next = rows.get(number + 1).map(|row| row.revision);
            let is_too_large = next.is_some_and(|next| last < Some(next) && next < row.revision);
            if is_too_large || Some(row.revision) <= last {
                let why = "a key of the bucket \"key\" is out of order; it is left out";
                self.report_at(row.offset, why.into());
            } else {
                ordered.push(*row);
            }
        }
        ordered
    }

    fn report_lost(
        &mut self,
        lost: &[LostRange],
        found: &[RowLocation],
        compacted: i64,
        has_meta: bool,
    ) {
        let root = self.database.root();
        if let Some(first) = found.first() {
            let old = found
                .iter()
                .filter(|row| !has_meta || row.revision.main <= compacted);
            let doubt = match old.count() {
                0 => String::new(),
                old => format!(
                    "; {old} of them may be older than the last compaction, so deleted keys can reappear"
                ),
            };
            let why = format!(
                "{} revisions were found outside the damaged tree{doubt}",
                found.len()
            );
            self.report_at(first.offset, why);
        }
        // Later losses show as gaps, except at the end.
        if let Some(range) = lost
            .iter()
            .find(|range| range.revisions.start.main < compacted)
        {
            let (from, to) = (range.revisions.start.main.max(1), compacted);
            self.report(
                root,
                format!("keys last written in revisions {from} to {to} may be lost"),
            );
        }
        if let Some(range) = lost.last().filter(|range| range.revisions.end == END) {
            let newest = found.last().map(|row| row.revision);
            let newest = newest.unwrap_or_default().max(range.revisions.start).main;
            self.report(root, format!("revisions after {newest} may be lost"));
        }
    }

    fn report_gaps(&mut self, rows: &[RowLocation], compacted: i64) {
        // An empty store is at revision 1.
        let main = compacted.max(1);
        let mut last = RevisionId { main, sub: 0 };
        for row in rows.iter().filter(|row| row.revision.main > main) {
            if let Some(gap) = gap_between(last, row.revision) {
                self.report_at(row.offset, gap);
            }
            last = row.revision;
        }
    }

    /// Recreates lost leases that keys still refer to, since those keys would otherwise never expire.
    fn recreate_leases(&mut self, contents: &mut Contents) {
        let mut ids = BTreeSet::from_iter(contents.live_keys().map(|(_, state)| state.lease));
        ids.retain(|id| *id != 0 && !contents.bucket("lease").contains_key(&id.to_be_bytes()[..]));
        if ids.is_empty() {
            return;
        }
        let leases = contents.bucket_mut("lease");
        for id in &ids {
            let lease = Lease {
                id: *id,
                ttl: RECREATED_LEASE_TTL,
                remaining_ttl: 0,
            };
            leases.insert(id.to_be_bytes().into(), lease.encode_to_vec());
        }
        let why = format!(
            "{} lost leases that have keys are recreated with a TTL of {RECREATED_LEASE_TTL} s",
            ids.len()
        );
        self.report(self.database.root(), why);
    }
}
