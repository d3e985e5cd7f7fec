//! Copies the readable part of a database to a new snapshot that `etcdutl snapshot restore` accepts.
//!
//! The new file gets a valid checksum whatever it holds, so everything that is lost or doubtful must be reported.

mod effects;
mod leaves;
mod rows;
#[cfg(test)]
mod tests;
mod wal;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::rc::Rc;

use self::leaves::{TreeWalker, has_consistent_count, readable_rows};
use self::rows::{RevisionGaps, defect};
pub use self::wal::left_in_wal;
use crate::bolt::{HEADER, LEAF, Page, u16_at, u64_at};
use crate::writer::Writer;
use crate::{Database, Error, Meta, Row};

const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
];
const LISTED_MAX: usize = 10;

/// The result of a salvage.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// The number of key revisions copied.
    pub revisions: u64,
    /// The first errors about lost or doubtful data, and their total count.
    pub damaged: Vec<Error>,
    pub damages: u64,
}

impl Salvaged {
    fn report(&mut self, error: Error) {
        self.damages += 1;
        if self.damaged.len() < LISTED_MAX {
            self.damaged.push(error);
        }
    }
}

/// Copies every usable row to a new file. The WAL is not applied: see [`left_in_wal`].
/// Fails if the file exists or cannot be written.
pub fn salvage(database: &Database, to: &Path) -> Result<Salvaged, Error> {
    let writer = Writer::create(to).map_err(Error::io(to))?;
    copy_database(database, writer).map_err(|error| {
        let _ = std::fs::remove_file(to);
        Error::io(to)(error)
    })
}

/// [`salvage`] into an empty file that is open for reading and writing.
pub fn salvage_into(database: &Database, file: File) -> io::Result<Salvaged> {
    copy_database(database, Writer::new(file)?)
}

fn copy_database(database: &Database, writer: Writer) -> io::Result<Salvaged> {
    let mut copier = Copier {
        database,
        walker: TreeWalker::new(database),
        writer,
        salvaged: Salvaged::default(),
    };
    for error in database.file_defects() {
        copier.salvaged.report(error);
    }
    for (name, bucket) in copier.buckets() {
        copier.copy_bucket(&name, &bucket)?;
    }
    copier.writer.finish()?;
    Ok(copier.salvaged)
}

struct Copier<'d> {
    database: &'d Database,
    walker: TreeWalker<'d>,
    writer: Writer,
    salvaged: Salvaged,
}

impl Copier<'_> {
    fn report(&mut self, page: u64, why: String) {
        self.salvaged.report(self.database.damaged_page(page, why));
    }

    fn rows(&mut self, leaf: Result<Page, Error>) -> Vec<Row> {
        let mut report = |error| self.salvaged.report(error);
        let leaf = leaf.map_err(&mut report);
        leaf.map_or(Vec::new(), |leaf| {
            readable_rows(self.database, leaf, &mut report)
        })
    }

    fn leaves(&mut self, root: u64) -> Vec<u64> {
        self.walker
            .leaves(root, &mut |error| self.salvaged.report(error))
    }

    /// The buckets by name, each with its row in the root bucket.
    fn buckets(&mut self) -> BTreeMap<String, Row> {
        let root = self.database.root();
        let mut buckets = BTreeMap::new();
        for leaf in self.leaves(root) {
            for row in self.rows(self.database.page(leaf)) {
                let name = String::from_utf8_lossy(row.key()).into_owned();
                if !row.is_bucket || name.is_empty() || buckets.contains_key(&name) {
                    self.report(
                        leaf,
                        format!("the entry {name:?} of the bucket list is damaged"),
                    );
                    continue;
                }
                if !BUCKETS.contains(&name.as_str()) {
                    self.report(
                        leaf,
                        format!("etcd has no bucket {name:?}; it is copied as it is"),
                    );
                }
                buckets.insert(name, row);
            }
        }
        for name in ["key", "meta"] {
            if !buckets.contains_key(name) {
                self.report(root, format!("the bucket {name:?} is missing"));
            }
        }
        buckets
    }

    fn copy_bucket(&mut self, name: &str, bucket: &Row) -> io::Result<()> {
        self.writer.bucket(name)?;
        // Without the compacted revision, any gap may be a compaction's. The error is reported with its bucket.
        let meta = Meta::read(self.database).ok().filter(|_| name == "key");
        let compacted = meta.map(|meta| meta.scheduled_compaction.max(meta.finished_compaction));
        let mut state = BucketState {
            name,
            gaps: compacted.map(RevisionGaps::new),
            last_key: Vec::new(),
        };
        let root = u64_at(bucket.value(), 0);
        if root == 0 {
            // A small bucket is a leaf inside its value.
            let leaf = bucket.value().get(HEADER..).unwrap_or_default();
            let is_leaf = u16_at(leaf, 8) == LEAF;
            if !is_leaf || !has_consistent_count(leaf) {
                self.report(bucket.page_id(), format!("the bucket {name:?} is damaged"));
            }
            if is_leaf {
                let rows = self.rows(Ok(Rc::new(leaf.to_vec())));
                self.copy_leaf(&mut state, bucket.page_id(), rows)?;
            }
            return Ok(());
        }
        for leaf in self.leaves(root) {
            let rows = self.rows(self.database.page(leaf));
            self.copy_leaf(&mut state, leaf, rows)?;
        }
        Ok(())
    }

    fn copy_leaf(
        &mut self,
        state: &mut BucketState,
        page: u64,
        mut rows: Vec<Row>,
    ) -> io::Result<()> {
        let name = state.name;
        rows.retain(|row| {
            let defect = defect(name, row);
            defect
                .map(|why| self.report(page, format!("{why}; it is left out")))
                .is_none()
        });
        for (number, row) in rows.iter().enumerate() {
            // A key that became too large must not displace the sound keys after it.
            let next = rows.get(number + 1).map(Row::key);
            let is_too_large = next.is_some_and(|next| *state.last_key < *next && next < row.key());
            if is_too_large || *row.key() <= *state.last_key {
                let why = format!("a key of the bucket {name:?} is out of order; it is left out");
                self.report(page, why);
                continue;
            }
            if let Some(gap) = state.gaps.as_mut().and_then(|gaps| gaps.before(row.key())) {
                self.report(page, gap);
            }
            row.key().clone_into(&mut state.last_key);
            self.salvaged.revisions += u64::from(name == "key");
            self.writer.add(row.key(), row.value())?;
        }
        Ok(())
    }
}

/// How far a bucket has been copied.
struct BucketState<'n> {
    name: &'n str,
    /// Only for the bucket `key`.
    gaps: Option<RevisionGaps>,
    last_key: Vec<u8>,
}
