//! Stores rows as columns, which compress far better than records.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use serde::Serialize;

use super::VALUE_CHARS;
use super::disputes::Dispute;
use super::row::{Extra, Kind, Row, RowId, Tag, Version, truncate};
use crate::figure::us;

/// The fields of [`Row`], sorted by kind and number. Times are in microseconds.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Table<'a> {
    /// Each kind with its number of rows.
    kinds: Vec<(Kind, usize)>,
    number: Deltas,
    at: Deltas,
    took: Vec<Option<u64>>,
    members: Vec<Cow<'a, str>>,
    client: Vec<Option<u32>>,
    severity: Vec<u8>,
    text: Vec<String>,
    result: Vec<String>,
    revision: Deltas,
    watch: Vec<Option<u64>>,
    tags: Vec<Vec<Tag>>,
    /// For each key-value, its role plus four times its distance from the next unused index of `versions`.
    shown: Vec<Vec<usize>>,
    extra: Vec<Option<Box<Extra>>>,
    versions: Versions,
    cited: Vec<RowId>,
    disputes: Vec<Dispute>,
}

/// The distinct [`Version`]s, in the order of their first use.
#[derive(Debug, Default, Serialize)]
struct Versions {
    key: Vec<String>,
    value: Vec<Option<String>>,
    modified: Deltas,
    created: Vec<i64>,
    version: Vec<i64>,
    lease: Vec<Option<String>>,
}

/// A column that stores each number as its difference from the previous one.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
struct Deltas {
    values: Vec<Delta>,
    #[serde(skip)]
    last: i64,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Delta {
    Difference(i64),
    /// A number that JavaScript would round, which would spoil all later sums.
    Absolute([i64; 1]),
}

impl Deltas {
    fn push(&mut self, value: i64) {
        if value.unsigned_abs() >= 1 << 52 {
            self.values.push(Delta::Absolute([value]));
        } else {
            self.values.push(Delta::Difference(value - self.last));
            self.last = value;
        }
    }
}

impl<'a> Table<'a> {
    pub(super) fn new(
        mut rows: Vec<Row<'a>>,
        cited: &HashSet<RowId>,
        disputes: Vec<Dispute>,
        value_chars: usize,
    ) -> Self {
        // Rows are large, and this sort moves each only once.
        rows.sort_by_cached_key(|row| row.id);
        let mut table = Self {
            disputes,
            ..Self::default()
        };
        table.cited.extend(cited);
        table.cited.sort_unstable();
        let mut indexes = HashMap::with_capacity(rows.len());
        for row in rows {
            let mut shown = Vec::with_capacity(row.versions.len());
            for (role, version) in &row.versions {
                let next = indexes.len();
                let index = *indexes.entry(*version).or_insert(next);
                if index == next {
                    table.versions.push(version, value_chars);
                }
                shown.push((next - index) * 4 + *role as usize);
            }
            table.shown.push(shown);
            table.push(row);
        }
        table
    }

    fn push(&mut self, row: Row<'a>) {
        let RowId(kind, number) = row.id;
        match self.kinds.last_mut() {
            Some((last, count)) if *last == kind => *count += 1,
            _ => self.kinds.push((kind, 1)),
        }
        self.number.push(number.cast_signed());
        self.at.push(us(row.at).cast_signed());
        self.took
            .push(row.until.map(|until| us(until).saturating_sub(us(row.at))));
        self.members.push(row.members);
        self.client.push(row.client);
        self.severity.push(row.severity as u8);
        self.text.push(row.text);
        self.result.push(row.result);
        self.revision.push(row.revision.unwrap_or(0));
        self.watch.push(row.watch);
        self.tags.push(row.tags);
        self.extra.push(row.extra);
    }
}

impl Versions {
    fn push(&mut self, version: &Version<'_>, value_chars: usize) {
        self.key
            .push(truncate(version.key.to_string(), VALUE_CHARS));
        self.value.push(
            version
                .value
                .map(|value| truncate(value.to_string(), value_chars)),
        );
        self.modified.push(version.modified);
        self.created.push(version.created);
        self.version.push(version.version);
        self.lease
            .push((version.lease != 0).then(|| format!("{:x}", version.lease)));
    }
}
