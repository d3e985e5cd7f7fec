//! What uses the space in a database.

use serde::Serialize;

use crate::grouped;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Usage {
    /// The member or backup that was measured.
    pub member: String,
    pub is_kubernetes: bool,
    /// The number of current keys, and the bytes that their current revisions use.
    pub keys: u64,
    pub bytes: u64,
    /// The estimated number of bytes that a compaction at the current revision would free. `None` for a running member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freed_by_compaction: Option<u64>,
    /// The size in bytes of the free pages, which a defragmentation returns to the file system.
    pub freed_by_defragmentation: u64,
    /// Space used per Kubernetes resource or, for other keys, per first path segment. Largest first.
    pub kinds: Vec<UsageRow>,
    pub namespaces: Vec<UsageRow>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct UsageRow {
    /// A resource's storage path such as `pods` or `example.com/widgets`, a key prefix, or a namespace.
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    pub keys: u64,
    pub bytes: u64,
    /// The bytes of old revisions and tombstones.
    pub history_bytes: u64,
}

/// A table's column headings and rows.
pub(super) struct Table {
    pub(super) heads: Vec<&'static str>,
    pub(super) rows: Vec<Vec<String>>,
}

/// Formats a size such as `1.5 MiB`.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize(count).to_string()
}

impl Usage {
    pub(super) fn sentence(&self) -> String {
        let (member, keys, size) = (&self.member, grouped(self.keys), bytes(self.bytes));
        let noun = if self.keys == 1 { "key" } else { "keys" };
        let free = bytes(self.freed_by_defragmentation);
        let gain = match self.freed_by_compaction {
            Some(0) => format!("Defragmentation would free {free}, and compaction nothing."),
            Some(history) => format!(
                "Defragmentation would free {free}, or about {} after a compaction.",
                bytes(history + self.freed_by_defragmentation)
            ),
            None => format!("Defragmentation would free {free}, and more after a compaction."),
        };
        format!("{member} has {keys} {noun} with {size} of current data. {gain}")
    }

    /// The tables of space used by Kubernetes kind and by namespace. Each has its `limit` largest rows and a sum of the
    /// rest.
    pub(super) fn tables(&self, limit: usize) -> Vec<Table> {
        let first = if self.is_kubernetes {
            ["Kind", "Objects"]
        } else {
            ["Key prefix", "Keys"]
        };
        let lists = [
            (first, &self.kinds),
            (["Namespace", "Objects"], &self.namespaces),
        ];
        let lists = lists.into_iter().filter(|(_, rows)| !rows.is_empty());
        lists
            .map(|(heads, rows)| self.table(heads, rows, limit))
            .collect()
    }

    fn table(&self, heads: [&'static str; 2], all: &[UsageRow], limit: usize) -> Table {
        let columns = if self.freed_by_compaction.is_some() {
            4
        } else {
            3
        };
        let cells = |name: String, rows: &[UsageRow]| {
            let sum = |of: fn(&UsageRow) -> u64| rows.iter().map(of).sum();
            let (size, history) = (sum(|row| row.bytes), sum(|row| row.history_bytes));
            [
                name,
                grouped(sum(|row| row.keys)),
                bytes(size),
                bytes(history),
            ][..columns]
                .to_vec()
        };
        let name = |row: &UsageRow| match (&row.kind, row.name.split_once('/')) {
            // Different API groups can use the same kind.
            (Some(kind), Some((group, _)))
                if all.iter().filter(|other| other.kind == row.kind).count() > 1 =>
            {
                format!("{kind}.{group}")
            }
            (Some(kind), _) => kind.clone(),
            (None, _) => row.name.clone(),
        };
        let shown = if all.len() - 1 > limit {
            limit
        } else {
            all.len()
        };
        let (shown, rest) = all.split_at(shown);
        let mut rows = Vec::from_iter(shown.chunks(1).map(|row| cells(name(&row[0]), row)));
        rows.extend((!rest.is_empty()).then(|| cells(format!("{} more", rest.len()), rest)));
        Table {
            heads: [heads[0], heads[1], "Current", "Old revisions"][..columns].to_vec(),
            rows,
        }
    }
}
