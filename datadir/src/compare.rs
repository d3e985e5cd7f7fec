//! Compares members' databases revision by revision.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

use crate::{Error, Member, Revision};

/// The result of the comparison.
#[derive(Debug)]
pub struct Compared {
    /// The newest revision of each member.
    pub revisions: Vec<i64>,
    /// The first revision in which they differ.
    pub first: Option<Difference>,
    /// The indexes of the members that differ from the majority.
    diverged: BTreeSet<usize>,
}

/// A revision that differs between members, or that some member lacks.
#[derive(Debug)]
pub struct Difference {
    pub revision: i64,
    /// The keys and values that each member has at this revision; empty if it lacks the revision.
    pub written: Vec<Vec<(Vec<u8>, Vec<u8>)>>,
}

impl Compared {
    pub fn differ(&self) -> bool {
        self.first.is_some()
    }

    /// The indexes of the members that agree, if they are a majority.
    pub fn majority(&self) -> Option<Vec<usize>> {
        let indexes = 0..self.revisions.len();
        let most: Vec<_> = indexes
            .filter(|index| !self.diverged.contains(index))
            .collect();
        (2 * most.len() > self.revisions.len()).then_some(most)
    }
}

/// The indexes whose value is not shared by a majority of `members`.
fn minority<T: Ord>(held: impl Iterator<Item = (usize, T)>, members: usize) -> Vec<usize> {
    let mut groups: BTreeMap<T, Vec<usize>> = BTreeMap::new();
    for (index, what) in held {
        groups.entry(what).or_default().push(index);
    }
    let is_majority = |indexes: &Vec<usize>| 2 * indexes.len() > members;
    let others = groups.into_values().filter(|indexes| !is_majority(indexes));
    others.flatten().collect()
}

fn written(rows: &[Revision]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let kvs = rows.iter().filter_map(Revision::key_value);
    kvs.map(|kv| (kv.key, kv.value)).collect()
}

fn content(rows: &[Revision]) -> impl Iterator<Item = (i64, bool, &[u8])> {
    rows.iter().map(|row| (row.sub, row.is_delete, row.bytes()))
}

/// Compares all members in one pass, in revision order. A lagging member is not a difference. Neither is a revision
/// that only some members have compacted, unless a key is missing as a result.
pub fn compare<'m>(members: impl Iterator<Item = &'m Member>) -> Result<Compared, Error> {
    let members: Vec<&Member> = members.collect();
    let metas = members.iter().map(|member| &member.meta);
    let compacted_each: Vec<i64> = metas
        .map(|meta| meta.scheduled_compaction.max(meta.finished_compaction))
        .collect();
    let compacted = compacted_each.iter().copied().max().unwrap_or(0);
    let rows = members
        .iter()
        .map(|member| Ok(member.revisions()?.peekable()));
    let mut rows: Vec<Peekable<_>> = rows.collect::<Result<_, Error>>()?;
    let mut revisions = vec![1; members.len()];
    let mut first: Option<Difference> = None;
    let mut diverged = BTreeSet::new();
    // Keys that some members lack at a compacted revision. A later revision of the key clears the entry.
    let mut lacking: BTreeMap<Vec<u8>, Difference> = BTreeMap::new();
    let mut held: Vec<Vec<Revision>> = vec![Vec::new(); members.len()];
    loop {
        let heads = rows.iter_mut().filter_map(|row| match row.peek() {
            Some(Ok(row)) => Some(row.main),
            _ => None,
        });
        let next = heads.min();
        for ((row, held), newest) in rows.iter_mut().zip(&mut held).zip(&mut revisions) {
            held.clear();
            while let Some(row) =
                row.next_if(|row| row.as_ref().map_or(true, |row| Some(row.main) == next))
            {
                held.push(row?);
                *newest = next.unwrap_or(*newest);
            }
        }
        let Some(revision) = next else { break };
        let at = |held: &[Vec<Revision>]| Difference {
            revision,
            written: held.iter().map(|rows| written(rows)).collect(),
        };
        // A member with no further revisions is lagging, not diverged.
        let mut here = Vec::with_capacity(members.len());
        for (index, row) in rows.iter_mut().enumerate() {
            let has_ended = held[index].is_empty() && row.peek().is_none();
            if !has_ended && !diverged.contains(&index) {
                here.push(index);
            }
        }
        let same = here
            .iter()
            .all(|index| content(&held[*index]).eq(content(&held[here[0]])));
        if revision > compacted {
            if !same {
                let contents = here
                    .iter()
                    .map(|index| (*index, content(&held[*index]).collect::<Vec<_>>()));
                diverged.extend(minority(contents, members.len()));
                first.get_or_insert_with(|| at(&held));
            }
            continue;
        }
        if same && lacking.is_empty() {
            continue;
        }
        let here = at(&held);
        for (key, _) in here.written.iter().flatten() {
            lacking.remove(key);
            if !same {
                let written = here.written.clone();
                lacking.insert(key.clone(), Difference { revision, written });
            }
        }
    }
    // Compaction removes tombstones, and a lagging member may not have the deletion yet.
    let kept = lacking.into_values().filter(|first| {
        let has = |index: &usize| {
            let mut written = first.written[*index].iter();
            written.any(|(_, value)| !value.is_empty())
        };
        let indexes = 0..first.written.len();
        indexes.clone().filter(has).any(|holder| {
            let mut others = indexes.clone().filter(|index| !has(index));
            others.any(|other| {
                revisions[other] >= first.revision && revisions[holder] >= compacted_each[other]
            })
        })
    });
    let missing = kept.min_by_key(|first| first.revision);
    if let Some(missing) = &missing {
        let held = missing.written.iter().enumerate();
        diverged.extend(minority(held, members.len()));
    }
    Ok(Compared {
        revisions,
        first: missing.or(first),
        diverged,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::pb::mvccpb::KeyValue;
    use prost::Message as _;

    use super::*;
    use crate::Writer;

    /// Builds a member from `(revision, key, value)` rows. A missing value is a tombstone.
    fn member(dir: &Path, compacted: i64, rows: &[(i64, &str, Option<&str>)]) -> Member {
        let path = tempfile::tempdir_in(dir).unwrap().keep().join("db");
        let mut writer = Writer::create(&path).unwrap();
        writer.bucket("key").unwrap();
        for (main, key, value) in rows {
            let mark: &[u8] = if value.is_none() { b"t" } else { b"" };
            let name = [&main.to_be_bytes()[..], b"_", &[0; 8], mark].concat();
            let kv = KeyValue {
                key: key.as_bytes().to_vec(),
                value: value.unwrap_or_default().into(),
                mod_revision: *main,
                ..Default::default()
            };
            writer.add(&name, &kv.encode_to_vec()).unwrap();
        }
        writer.bucket("meta").unwrap();
        let revision = [&compacted.to_be_bytes()[..], b"_", &[0; 8]].concat();
        writer.add(b"finishedCompactRev", &revision).unwrap();
        writer.finish().unwrap();
        Member::open(&path).unwrap()
    }

    fn compared(members: &[Member]) -> (Option<i64>, Option<Vec<usize>>) {
        let rows = compare(members.iter()).unwrap();
        (
            rows.first.as_ref().map(|first| first.revision),
            rows.majority(),
        )
    }

    #[test]
    fn who_is_behind_or_has_compacted_is_not_odd() {
        let dir = tempfile::tempdir().unwrap();
        let all = [
            (2, "a", Some("1")),
            (3, "b", Some("1")),
            (4, "b", None),
            (5, "a", Some("2")),
            (6, "c", Some("1")),
        ];
        let whole = member(dir.path(), 0, &all);
        let behind = member(dir.path(), 0, &all[..2]);
        // Compacting at 5 removes the tombstone and the key's earlier revisions.
        let compacted = member(dir.path(), 5, &all[3..]);
        assert_eq!(compared(&[whole, behind, compacted]).0, None);
    }

    #[test]
    fn a_revision_that_differs_or_is_missing_parts_the_fewer() {
        let dir = tempfile::tempdir().unwrap();
        let all = [
            (2, "a", Some("1")),
            (3, "b", Some("1")),
            (4, "a", Some("2")),
        ];
        let other = [all[0], (3, "b", Some("x")), all[2]];
        let lacks = [all[0], all[2]];
        for odd in [other.as_slice(), &lacks] {
            let odd = member(dir.path(), 0, odd);
            let [holder, two] = [1, 2].map(|_| member(dir.path(), 0, &all));
            assert_eq!(compared(&[holder, odd, two]), (Some(3), Some(vec![0, 2])));
        }
        let each = ["x", "y", "z"]
            .map(|value| [all[0], (3, "b", Some(value))])
            .map(|rows| member(dir.path(), 0, &rows));
        assert_eq!(compared(&each), (Some(3), None));
        // A key that is missing at a compacted revision, although it was never deleted.
        let whole = [(2, "a", Some("1")), (5, "b", Some("1"))];
        let members = [&whole[..], &whole[1..], &whole[..]];
        let members = members.map(|rows| member(dir.path(), 4, rows));
        assert_eq!(compared(&members), (Some(2), Some(vec![0, 2])));
    }
}
