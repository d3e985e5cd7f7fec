//! Walks a bucket's tree, and parses leaf pages that may be damaged.

use std::collections::HashSet;

use crate::bolt::{BRANCH, BUCKET, DEPTH_MAX, ELEMENT, HEADER, LEAF, u16_at, u32_at, u64_at};
use crate::{Database, Error};

pub(super) struct LeafRow<'p> {
    pub(super) key: &'p [u8],
    pub(super) value: &'p [u8],
    /// The position of the value in the file.
    pub(super) value_offset: u64,
    pub(super) is_bucket: bool,
}

/// The rows of a leaf that starts at `offset` in the file. `None` stands for a row that extends past the page.
pub(super) fn leaf_rows(page: &[u8], offset: u64) -> impl Iterator<Item = Option<LeafRow<'_>>> {
    // If the count in the header is too low, the position of the first key reveals the true count.
    let stated = usize::from(u16_at(page, 10));
    let implied = u32_at(page, HEADER + 4) as usize / ELEMENT;
    let count = if stated == 0 { 0 } else { stated.max(implied) };
    let count = count.min(page.len().saturating_sub(HEADER) / ELEMENT);
    (0..count).map(move |number| {
        let element = HEADER + number * ELEMENT;
        let field = |n: usize| u32_at(page, element + 4 * n) as usize;
        let key_start = element + field(1);
        let value_start = key_start + field(2);
        Some(LeafRow {
            key: page.get(key_start..value_start)?,
            value: page.get(value_start..value_start + field(3))?,
            value_offset: offset + value_start as u64,
            is_bucket: u32_at(page, element) & BUCKET != 0,
        })
    })
}

/// Whether the element count in a page's header is consistent with the position of the first key, which bbolt writes
/// right after the last element.
pub(super) fn has_consistent_count(page: &[u8]) -> bool {
    let position = if u16_at(page, 8) == LEAF { 4 } else { 0 };
    u32_at(page, HEADER + position) as usize == usize::from(u16_at(page, 10)) * ELEMENT
}

/// An element of a B+tree walk, in key order.
#[derive(Clone, Copy)]
pub(super) enum TreePart {
    Leaf {
        id: u64,
        depth: usize,
    },
    /// A lost subtree: its root page is unreadable, or is not the page that its parent lists.
    Lost {
        depth: usize,
    },
}

/// Walks the trees of one database. A page belongs to one tree, and appears in it once.
pub(super) struct TreeWalker<'d> {
    database: &'d Database,
    /// The pages that were reached, with their overflow pages.
    pub(super) visited: HashSet<u64>,
    pub(super) errors: Vec<Error>,
}

impl<'d> TreeWalker<'d> {
    pub(super) fn new(database: &'d Database) -> Self {
        Self {
            database,
            visited: HashSet::new(),
            errors: Vec::new(),
        }
    }

    pub(super) fn walk(&mut self, root: u64) -> Vec<TreePart> {
        let mut parts = Vec::new();
        self.visit(root, None, 0, &mut parts);
        parts
    }

    /// Walks a page and its subtree. `parent_key` is the key under which the parent branch lists this page.
    fn visit(
        &mut self,
        id: u64,
        parent_key: Option<&[u8]>,
        depth: usize,
        parts: &mut Vec<TreePart>,
    ) {
        let page = match self.database.page(id) {
            Ok(page) => page,
            Err(error) => {
                self.errors.push(error);
                return parts.push(TreePart::Lost { depth });
            }
        };
        let kind = u16_at(&page, 8);
        let children = if kind == BRANCH {
            children(&page)
        } else {
            Vec::new()
        };
        let first_key = match kind {
            LEAF => leaf_rows(&page, 0).next().flatten().map(|row| row.key),
            _ => children.first().map(|(key, _)| *key),
        };
        let defect = if kind != LEAF && kind != BRANCH {
            Some(format!(
                "has the type {kind:#x}, which is not a branch or a leaf"
            ))
        } else if depth > DEPTH_MAX {
            Some("is too deep in its tree".into())
        } else if self.visited.contains(&id) {
            Some("is referenced twice".into())
        } else if parent_key.is_some() && parent_key != first_key {
            Some("does not start with the key that its parent lists".into())
        } else {
            None
        };
        if let Some(defect) = defect {
            self.report(id, &defect);
            return parts.push(TreePart::Lost { depth });
        }
        let length = page.len() as u64 / self.database.page_size();
        self.visited.extend(id..id + length);
        if kind == LEAF {
            parts.push(TreePart::Leaf { id, depth });
        }
        for (key, child) in children {
            self.visit(child, Some(key), depth + 1, parts);
        }
        if !has_consistent_count(&page) {
            self.report(id, "has a wrong element count");
            parts.push(TreePart::Lost { depth });
        }
    }

    fn report(&mut self, id: u64, defect: &str) {
        let error = self
            .database
            .damaged_page(id, format!("page {id} {defect}"));
        self.errors.push(error);
    }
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
