//! Finds the readable leaf pages of a bucket, and reports everything that is wrong with its tree.

use std::collections::HashSet;

use crate::bolt::{BRANCH, DEPTH_MAX, ELEMENT, HEADER, LEAF, Page, u16_at, u32_at, u64_at};
use crate::{Database, Error, Row, Rows};

/// Walks the trees of one database. A page belongs to one tree, and appears in it once.
pub(super) struct TreeWalker<'d> {
    database: &'d Database,
    visited: HashSet<u64>,
}

/// A leaf page, with the key that it is sorted by.
struct Leaf {
    id: u64,
    /// The middle key, so that one damaged key does not misplace the whole page.
    middle_key: Vec<u8>,
}

impl<'d> TreeWalker<'d> {
    pub(super) fn new(database: &'d Database) -> Self {
        let visited = HashSet::new();
        Self { database, visited }
    }

    /// The readable leaves below the page `root`, each once, in the order of their keys.
    pub(super) fn leaves(&mut self, root: u64, report: &mut dyn FnMut(Error)) -> Vec<u64> {
        let mut leaves = Vec::new();
        if let Err(error) = self.visit(root, None, 0, &mut leaves, report) {
            report(error);
        }
        if !leaves.is_sorted_by_key(|leaf| &leaf.middle_key) {
            let why = format!("the leaves below page {root} are out of order");
            report(self.database.damaged_page(root, why));
            leaves.sort_by(|left, right| left.middle_key.cmp(&right.middle_key));
        }
        leaves.into_iter().map(|leaf| leaf.id).collect()
    }

    /// `parent_key` is the key under which the parent branch lists this page.
    fn visit(
        &mut self,
        id: u64,
        parent_key: Option<&[u8]>,
        depth: usize,
        leaves: &mut Vec<Leaf>,
        report: &mut dyn FnMut(Error),
    ) -> Result<(), Error> {
        let database = self.database;
        let page = database.page(id)?;
        if depth > DEPTH_MAX {
            return Err(database.damaged_page(id, format!("page {id} is too deep in its tree")));
        }
        if !self.visited.insert(id) {
            return Err(database.reached_twice(id));
        }
        let kind = u16_at(&page, 8);
        if kind != LEAF && kind != BRANCH {
            let why = format!("page {id} has the type {kind:#x}, which is not a branch or a leaf");
            return Err(database.damaged_page(id, why));
        }
        if !has_consistent_count(&page) {
            let why = format!("page {id} has a wrong element count");
            report(database.damaged_page(id, why));
        }
        let first_key = if kind == LEAF {
            // Unreadable rows are reported when they are copied.
            let rows = readable_rows(database, page, &mut drop);
            if let Some(middle) = rows.get(rows.len() / 2) {
                let middle_key = middle.key().to_vec();
                leaves.push(Leaf { id, middle_key });
            } else {
                readable_rows(database, database.page(id)?, report);
            }
            rows.first().map(|row| row.key().to_vec())
        } else {
            let children = children(&page);
            for (key, child) in &children {
                if let Err(error) = self.visit(*child, Some(key), depth + 1, leaves, report) {
                    report(error);
                }
            }
            children.first().map(|(key, _)| key.to_vec())
        };
        if parent_key.is_some() && parent_key != first_key.as_deref() {
            let why = format!("page {id} does not start with the key that its parent lists");
            report(database.damaged_page(id, why));
        }
        Ok(())
    }
}

pub(super) fn readable_rows(
    database: &Database,
    leaf: Page,
    report: &mut dyn FnMut(Error),
) -> Vec<Row> {
    let mut rows = Rows::from(database, leaf);
    std::iter::from_fn(|| rows.next_readable(report)).collect()
}

/// The first keys and page IDs that a branch page lists. A key outside the page is returned as empty.
fn children(branch: &[u8]) -> Vec<(&[u8], u64)> {
    let elements = (0..usize::from(u16_at(branch, 10))).map(|number| HEADER + number * ELEMENT);
    let child = |at: usize| {
        let start = at + u32_at(branch, at) as usize;
        let key = branch.get(start..start + u32_at(branch, at + 4) as usize);
        (key.unwrap_or_default(), u64_at(branch, at + 8))
    };
    let elements = elements.take_while(|at| at + ELEMENT <= branch.len());
    elements.map(child).collect()
}

/// bbolt writes the first key right after the last element, so its position confirms the count in the page header.
pub(super) fn has_consistent_count(page: &[u8]) -> bool {
    let position = if u16_at(page, 8) == LEAF { 4 } else { 0 };
    u32_at(page, HEADER + position) as usize == usize::from(u16_at(page, 10)) * ELEMENT
}
