//! Compares the members' final states.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use checker::history::words::{Detail, printable};
use checker::history::{Asked, Bytes, KeyValue, Outcome, Purpose, Request, Response};

use crate::recorded::Recorded;

pub(crate) const COLUMNS: [&str; 8] = [
    "id",
    "version",
    "revision",
    "applied index",
    "hash",
    "compacted at",
    "keys",
    "content",
];

const AGREED: [bool; 8] = [false, false, true, true, true, true, true, true];

#[derive(Clone, Debug)]
pub(crate) struct MemberRow<'a> {
    pub(crate) name: &'a str,
    /// A remark that the member is a learner, or why reading its state failed.
    pub(crate) note: String,
    pub(crate) cells: Vec<StateValue>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateValue {
    /// The displayed value; `None` if the member was not queried or did not respond.
    pub(crate) text: Option<String>,
    /// Whether the value differs from the majority's.
    pub(crate) odd: bool,
}

impl MemberRow<'_> {
    pub(crate) fn is_odd(&self) -> bool {
        self.cells.iter().any(|cell| cell.odd)
    }
}

#[derive(Default)]
pub(crate) struct FinalResponses<'a> {
    status: Option<&'a Asked>,
    hash: Option<&'a Asked>,
    pub(crate) content: Option<&'a Asked>,
    /// The final key-values, by the start of the range that was read.
    ranges: BTreeMap<&'a Bytes, &'a [KeyValue]>,
}

pub(crate) fn last<'a>(recorded: &Recorded<'a>, name: &str) -> FinalResponses<'a> {
    let mut last = FinalResponses::default();
    for asked in recorded.run.asked().filter(|asked| asked.member == name) {
        match asked.purpose {
            Purpose::ConvergenceStatus => last.status = Some(asked),
            Purpose::ConvergenceHash => last.hash = Some(asked),
            Purpose::ConvergenceContent => {
                last.content = Some(asked);
                if let (Request::Range(range), Some(Response::Range(response))) =
                    (&asked.request, asked.outcome.response())
                {
                    last.ranges.insert(&range.key, &response.kvs);
                }
            }
            _ => {}
        }
    }
    last
}

/// One table row per member, with its final state. Empty if the run stopped before the harness read the members' final
/// state.
pub(crate) fn rows<'a>(recorded: &Recorded<'a>) -> Vec<MemberRow<'a>> {
    let mut rows: Vec<_> = recorded
        .members
        .iter()
        .filter(|name| !recorded.is_service(name))
        .map(|name| row(recorded, name))
        .collect();
    if rows
        .iter()
        .all(|row| row.cells[2..].iter().all(|cell| cell.text.is_none()))
    {
        return Vec::new();
    }
    for column in (0..COLUMNS.len()).filter(|column| AGREED[*column]) {
        mark_odd(&mut rows, column);
    }
    // A compaction may be under way at the end of a segment, and a hash depends on it.
    if recorded.run.boundary().is_some() && rows.iter().any(|row| row.cells[5].odd) {
        for cell in rows.iter_mut().flat_map(|row| &mut row.cells[4..=5]) {
            cell.odd = false;
        }
    }
    rows
}

fn row<'a>(recorded: &Recorded<'a>, name: &'a str) -> MemberRow<'a> {
    let last = last(recorded, name);
    let info = recorded.known.get(name).copied();
    let mut cells = vec![None; COLUMNS.len()];
    let mut notes = Vec::new();
    cells[0] = info.map(|info| format!("{:x}", info.id));
    cells[1] = info
        .map(|info| info.version.clone())
        .filter(|version| !version.is_empty());
    if info.is_some_and(|info| info.learner) {
        notes.push("learner".to_owned());
    }
    for (what, asked) in [
        ("status", last.status),
        ("hash", last.hash),
        ("content", last.content),
    ] {
        match asked.map(|asked| &asked.outcome) {
            Some(Outcome::Ok { response }) => fill(&mut cells, response),
            Some(Outcome::Error { message, .. }) => {
                notes.push(format!("{what}: {}", printable(message)));
            }
            None => {}
        }
    }
    if last
        .content
        .is_some_and(|asked| asked.outcome.response().is_some())
    {
        let kvs = || last.ranges.values().copied().flatten();
        cells[6] = Some(kvs().count().to_string());
        cells[7] = Some(fingerprint(kvs()));
    }
    let cells = cells
        .into_iter()
        .map(|text| StateValue { text, odd: false })
        .collect();
    MemberRow {
        name,
        note: notes.join("; "),
        cells,
    }
}

fn fill(cells: &mut [Option<String>], response: &Response) {
    match response {
        Response::Status(status) => {
            cells[1] = Some(status.version.clone());
            cells[2] = Some(status.header.revision.to_string());
            cells[3] = Some(status.raft_applied_index.to_string());
        }
        Response::HashKv(hash) => {
            cells[4] = Some(format!("{:08x}", hash.hash));
            cells[5] = Some(match hash.compact_revision {
                ..0 => "never".into(),
                revision => revision.to_string(),
            });
        }
        _ => {}
    }
}

/// A short hash of the key-values, for display only. The checker compares the full content.
fn fingerprint<'a>(kvs: impl Iterator<Item = &'a KeyValue>) -> String {
    let mut print = DefaultHasher::new();
    for kv in kvs {
        (kv.key.as_slice(), kv.value.as_slice()).hash(&mut print);
        [kv.create_revision, kv.mod_revision, kv.version, kv.lease].hash(&mut print);
    }
    format!("{:08x}", print.finish() >> 32)
}

/// Marks the cells that differ from the majority's value, or all cells if there is no majority.
fn mark_odd(rows: &mut [MemberRow<'_>], column: usize) {
    let texts: Vec<_> = rows
        .iter()
        .filter_map(|row| row.cells[column].text.clone())
        .collect();
    let count = |text: &&String| texts.iter().filter(|other| other == text).count();
    let most = texts
        .iter()
        .find(|text| count(text) * 2 > texts.len())
        .cloned();
    for cell in rows.iter_mut().map(|row| &mut row.cells[column]) {
        cell.odd = cell.text.is_some() && cell.text != most;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Contents<'a> {
    pub(crate) names: Vec<&'a str>,
    /// The number of distinct keys across all members.
    pub(crate) keys: usize,
    /// The first keys whose values differ or are missing on some member.
    pub(crate) values: Vec<Difference<'a>>,
    pub(crate) values_count: usize,
    /// The number of keys with equal values but different revisions or leases.
    pub(crate) revisions_count: usize,
}

#[derive(Debug)]
pub(crate) struct Difference<'a> {
    pub(crate) key: String,
    /// The key-value on each member that was read, or `None` if the key is absent there.
    pub(crate) held: Vec<Option<&'a KeyValue>>,
}

impl<'a> Contents<'a> {
    /// Compares the members' key-values, and keeps at most `max` of the keys that differ.
    pub(crate) fn of(recorded: &Recorded<'a>, max: usize) -> Self {
        let mut all = Self::default();
        let mut contents: Vec<BTreeMap<&[u8], &'a KeyValue>> = Vec::new();
        for name in recorded
            .members
            .iter()
            .filter(|name| !recorded.is_service(name))
        {
            let outcome = last(recorded, name).content.map(|asked| &asked.outcome);
            if let Some(Response::Range(content)) = outcome.and_then(Outcome::response) {
                let kvs = content.kvs.iter().map(|kv| (kv.key.as_slice(), kv));
                all.names.push(*name);
                contents.push(kvs.collect());
            }
        }
        let keys: BTreeSet<&[u8]> = contents
            .iter()
            .flat_map(|content| content.keys().copied())
            .collect();
        all.keys = keys.len();
        for key in keys {
            let held: Vec<_> = contents
                .iter()
                .map(|content| content.get(key).copied())
                .collect();
            if held.iter().all(|kv| *kv == held[0]) {
                continue;
            }
            let values = held.iter().map(|held| held.map(|kv| &kv.value));
            if values
                .clone()
                .all(|value| value == held[0].map(|kv| &kv.value))
            {
                all.revisions_count += 1;
                continue;
            }
            all.values_count += 1;
            if all.values.len() < max {
                let key = held
                    .iter()
                    .flatten()
                    .next()
                    .map(|kv| Detail::SHORT.key(&kv.key))
                    .unwrap_or_default();
                all.values.push(Difference { key, held });
            }
        }
        all
    }
}

impl Difference<'_> {
    /// The value, or its absence, that more than half of the members have.
    pub(crate) fn most(&self) -> Option<Option<&Bytes>> {
        let values = || self.held.iter().map(|held| held.map(|kv| &kv.value));
        values().find(|value| values().filter(|other| other == value).count() * 2 > self.held.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows_of(values: &[Option<&str>]) -> Vec<bool> {
        let mut rows: Vec<_> = values
            .iter()
            .map(|text| MemberRow {
                name: "m",
                note: String::new(),
                cells: vec![StateValue {
                    text: text.map(Into::into),
                    odd: false,
                }],
            })
            .collect();
        mark_odd(&mut rows, 0);
        rows.iter().map(MemberRow::is_odd).collect()
    }

    #[test]
    fn member_that_differs_from_the_majority_is_marked() {
        assert_eq!(
            rows_of(&[Some("7"), Some("10"), Some("7")]),
            [false, true, false]
        );
        assert_eq!(
            rows_of(&[Some("7"), None, Some("7")]),
            [false, false, false]
        );
    }

    #[test]
    fn all_differing_members_are_marked_without_a_majority() {
        assert_eq!(rows_of(&[Some("7"), Some("10")]), [true, true]);
        assert_eq!(rows_of(&[Some("7"), None, None]), [false, false, false]);
    }

    #[test]
    fn fingerprint_covers_every_field() {
        let kv = KeyValue {
            key: "a".into(),
            value: "1".into(),
            ..KeyValue::default()
        };
        let of = |kv: KeyValue| fingerprint([&kv].into_iter());
        assert_ne!(
            of(kv.clone()),
            of(KeyValue {
                mod_revision: 2,
                ..kv.clone()
            })
        );
        assert_ne!(
            of(kv.clone()),
            of(KeyValue {
                lease: 2,
                ..kv.clone()
            })
        );
        assert_ne!(
            of(kv.clone()),
            of(KeyValue {
                key: "a1".into(),
                value: "".into(),
                ..kv
            })
        );
    }
}
