//! Checks a whole database: what bbolt checks when it rebuilds its freelist, and the rows that etcd decodes at startup.
//!
//! Sources: bbolt's `tx_check.go` and `db.go`.

use std::rc::Rc;

use crate::bolt::{BRANCH, DEPTH_MAX, ELEMENT, HEADER, LEAF, Page, u16_at, u32_at, u64_at};
use crate::schema::{BUCKETS, RowChecker};
use crate::{Database, Error, Row, Rows};

const FREELIST: u16 = 0x10;
/// The sentinel count in the page header of a long freelist, which stores its real length in its first element.
const LONG_FREELIST: u16 = 0xFFFF;

/// The first defect found in a database.
#[derive(Debug)]
pub struct Defect {
    pub kind: DefectKind,
    pub error: Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefectKind {
    /// A page is missing, has the wrong type or ID, is referenced twice, or has keys out of order. bbolt panics.
    Tree,
    /// A row, a bucket or the freelist is malformed. Whether etcd starts depends on the bytes.
    Content,
}

impl Database {
    /// Walks every bucket and the freelist. Returns the number of bytes in use.
    pub fn check(&self) -> Result<u64, Defect> {
        let pages = self.page_count().min(self.size() / self.page_size());
        let mut checker = TreeChecker {
            database: self,
            reachable: vec![false; pages as usize],
        };
        let mut buckets = Vec::new();
        checker.walk(self.root(), KeyRange::default(), 0, &mut |row| {
            buckets.push(row.clone());
        })?;
        // A defect of the tree explains more than a malformed row, so the walk continues after the latter.
        let mut content = checker.check_bucket_names(&buckets).err();
        for bucket in buckets.iter().filter(|row| row.is_bucket) {
            let mut rows = RowChecker::new(self, bucket.key());
            let is_inline = u64_at(bucket.value(), 0) == 0;
            checker.walk_bucket(bucket, &mut |row| {
                if let Err(why) = rows.check(row) {
                    let page = if is_inline { bucket } else { row }.page_id();
                    content.get_or_insert_with(|| defect(self, DefectKind::Content, page, why));
                }
            })?;
        }
        checker.check_freelist()?;
        let used = checker.reachable.iter().filter(|is_used| **is_used).count() as u64;
        content.map_or(Ok((used + 2) * self.page_size()), Err)
    }

    /// The row with the highest key in a bucket.
    pub(crate) fn last_row(&self, bucket: &str) -> Result<Option<Row>, Error> {
        let mut id = 0;
        for row in Rows::from(self, self.page(self.root())?) {
            let row = row?;
            if row.is_bucket && row.key() == bucket.as_bytes() {
                id = u64_at(row.value(), 0);
            }
        }
        if id == 0 {
            return self.rows(bucket)?.last().transpose();
        }
        let mut page = self.page(id)?;
        for _ in 0..DEPTH_MAX {
            let (BRANCH, count @ 1..) = (u16_at(&page, 8), usize::from(u16_at(&page, 10))) else {
                break;
            };
            page = self.page(u64_at(&page, HEADER + (count - 1) * ELEMENT + 8))?;
        }
        Rows::from(self, page).last().transpose()
    }
}

fn defect(database: &Database, kind: DefectKind, page: u64, why: String) -> Defect {
    let error = database.damaged_page(page, why);
    Defect { kind, error }
}

/// The keys that a page may hold, according to its ancestors.
#[derive(Clone, Copy, Default)]
struct KeyRange<'k> {
    from: &'k [u8],
    before: Option<&'k [u8]>,
}

type RowVisitor<'v> = dyn FnMut(&Row) + 'v;

struct TreeChecker<'d> {
    database: &'d Database,
    reachable: Vec<bool>,
}

impl TreeChecker<'_> {
    fn tree_defect(&self, page: u64, why: String) -> Defect {
        defect(self.database, DefectKind::Tree, page, why)
    }

    fn content_defect(&self, page: u64, why: String) -> Defect {
        defect(self.database, DefectKind::Content, page, why)
    }

    /// Reads a page and marks it and its overflow pages as reachable.
    fn claim(&mut self, id: u64) -> Result<Page, Defect> {
        let page = self.database.page(id).map_err(|error| Defect {
            kind: DefectKind::Tree,
            error,
        })?;
        for part in id..=id + u64::from(u32_at(&page, 12)) {
            match self.reachable.get_mut(part as usize) {
                Some(is_reachable @ false) => *is_reachable = true,
                Some(_) => {
                    let why = format!("page {part} is referenced twice, so another page is lost");
                    return Err(self.tree_defect(part, why));
                }
                None => {
                    let why = format!("page {id} extends past the last allocated page");
                    return Err(self.content_defect(id, why));
                }
            }
        }
        Ok(page)
    }

    fn walk_bucket(&mut self, bucket: &Row, visit: &mut RowVisitor<'_>) -> Result<(), Defect> {
        let root = u64_at(bucket.value(), 0);
        if root != 0 {
            return self.walk(root, KeyRange::default(), 0, visit);
        }
        // A small bucket is a leaf inside its value. bbolt does not check it.
        let leaf = bucket.value().get(HEADER..).unwrap_or_default();
        let name = bucket.key().escape_ascii();
        let malformed = || {
            let why = format!("the bucket \"{name}\" is malformed");
            self.content_defect(bucket.page_id(), why)
        };
        if u16_at(leaf, 8) != LEAF {
            return Err(malformed());
        }
        self.walk_leaf(0, Rc::new(leaf.to_vec()), KeyRange::default(), visit)
            .map_err(|_| malformed())
    }

    fn walk(
        &mut self,
        id: u64,
        range: KeyRange<'_>,
        depth: usize,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), Defect> {
        let page = self.claim(id)?;
        match u16_at(&page, 8) {
            LEAF => return self.walk_leaf(id, page, range, visit),
            BRANCH if depth < DEPTH_MAX => {}
            kind => {
                let why = format!("page {id} has the type {kind:#x}, not a branch or a leaf");
                return Err(self.tree_defect(id, why));
            }
        }
        let count = usize::from(u16_at(&page, 10));
        let child = |number: usize| {
            let at = HEADER + number * ELEMENT;
            let start = at + u32_at(&page, at) as usize;
            let key = page.get(start..start + u32_at(&page, at + 4) as usize)?;
            Some((key, u64_at(&page, at + 8)))
        };
        let children: Option<Vec<_>> = (0..count).map(child).collect();
        let has_right_count = count > 0 && u32_at(&page, HEADER) as usize == count * ELEMENT;
        let Some(children) = children.filter(|_| has_right_count) else {
            return Err(self.content_defect(id, format!("the branch page {id} is malformed")));
        };
        self.check_order(id, children.iter().map(|(key, _)| *key), range)?;
        for (number, (from, child)) in children.iter().enumerate() {
            let before = children.get(number + 1).map(|(key, _)| *key);
            let before = before.or(range.before);
            self.walk(*child, KeyRange { from, before }, depth + 1, visit)?;
        }
        Ok(())
    }

    fn walk_leaf(
        &self,
        id: u64,
        page: Page,
        range: KeyRange<'_>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), Defect> {
        let count = usize::from(u16_at(&page, 10));
        // bbolt writes each key right after the value before it, and the first after the last element.
        let mut next = HEADER + count * ELEMENT;
        let is_packed = (0..count).all(|number| {
            let at = HEADER + number * ELEMENT;
            let field = |field: usize| u32_at(&page, at + 4 * field) as usize;
            let start = at + field(1);
            std::mem::replace(&mut next, start + field(2) + field(3)) == start
        });
        // Only the root of a bucket may be empty.
        let is_packed = is_packed && (count > 0 || range.from.is_empty());
        let rows: Result<Vec<Row>, _> = Rows::from(self.database, page).collect();
        let Some(rows) = rows.ok().filter(|_| is_packed) else {
            return Err(self.content_defect(id, format!("the leaf page {id} is malformed")));
        };
        self.check_order(id, rows.iter().map(Row::key), range)?;
        rows.iter().for_each(visit);
        Ok(())
    }

    fn check_order<'k>(
        &self,
        id: u64,
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        range: KeyRange<'_>,
    ) -> Result<(), Defect> {
        let is_in_range = |key| range.from <= key && range.before.is_none_or(|end| key < end);
        if keys.clone().is_sorted_by(|left, right| left < right) && keys.clone().all(is_in_range) {
            return Ok(());
        }
        Err(self.tree_defect(id, format!("the keys of page {id} are out of order")))
    }

    fn check_bucket_names(&self, buckets: &[Row]) -> Result<(), Defect> {
        let is_known = |row: &Row| BUCKETS.iter().any(|name| name.as_bytes() == row.key());
        let has = |name: &str| {
            buckets
                .iter()
                .any(|row| row.is_bucket && row.key() == name.as_bytes())
        };
        // Other programs may add a bucket, but an unknown name in place of a known one is damage.
        let is_suspect = buckets.iter().any(|row| !row.is_bucket || !is_known(row));
        let mut required = BUCKETS.iter().filter(|name| is_suspect || **name == "key");
        match required.find(|name| !has(name)) {
            Some(name) if !buckets.is_empty() => {
                let why = format!("the bucket {name:?} is missing");
                Err(self.content_defect(self.database.root(), why))
            }
            _ => Ok(()),
        }
    }

    fn check_freelist(&mut self) -> Result<(), Defect> {
        let Some(id) = self.database.freelist() else {
            return Ok(());
        };
        let page = self.claim(id).map_err(|defect| Defect {
            kind: DefectKind::Content,
            ..defect
        })?;
        let (skipped, count) = match u16_at(&page, 10) {
            LONG_FREELIST => (1, u64_at(&page, HEADER)),
            count => (0, count.into()),
        };
        let elements = page[HEADER..].as_chunks::<8>().0.iter().skip(skipped);
        if u16_at(&page, 8) != FREELIST || count > elements.len() as u64 {
            return Err(self.content_defect(id, format!("the freelist page {id} is malformed")));
        }
        let mut is_taken = self.reachable.clone();
        for free in elements.take(count as usize).map(|bytes| u64_at(bytes, 0)) {
            match is_taken.get_mut(free as usize) {
                Some(is_taken @ false) if free >= 2 => *is_taken = true,
                None if free < self.database.page_count() => {}
                _ => {
                    let why = format!("the freelist lists page {free}, which is not free");
                    return Err(self.content_defect(id, why));
                }
            }
        }
        Ok(())
    }
}
