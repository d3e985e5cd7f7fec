//! Compares members' databases revision by revision, by merging one cursor for each.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use crate::{Error, Member, Revision};

/// The result of the comparison.
#[derive(Debug)]
pub struct Compared {
    /// The newest revision of each member.
    pub revisions: Vec<i64>,
    /// The first revision at which the members' databases differ.
    pub first: Option<Difference>,
    /// The first differing revision of each pair of members that differ, keyed by their indexes, lower index first.
    conflicts: BTreeMap<(usize, usize), i64>,
}

/// A revision that differs between members, or that some member lacks.
#[derive(Debug)]
pub struct Difference {
    pub revision: i64,
    /// The keys and values that each member has at this revision; empty if it lacks the revision.
    pub written: Vec<Vec<(Vec<u8>, Vec<u8>)>>,
}

impl Compared {
    /// The first revision at which the members with these indexes differ.
    pub fn conflict(&self, left: usize, right: usize) -> Option<i64> {
        let pair = (left.min(right), left.max(right));
        self.conflicts.get(&pair).copied()
    }
}

/// Compares all members in one pass, in revision order. A lagging member is not a difference. Neither is a revision
/// that only some members have compacted, unless a key is missing as a result.
pub fn compare<'m>(members: impl Iterator<Item = &'m Member>) -> Result<Compared, Error> {
    let members: Vec<&Member> = members.collect();
    let revisions = members.iter().map(|member| member.revision());
    let mut pairs = PairTracker {
        revisions: revisions.collect::<Result<_, _>>()?,
        compacted: members
            .iter()
            .map(|member| member.meta.compacted())
            .collect(),
        conflicts: BTreeMap::new(),
        unmatched: BTreeMap::new(),
        hasher: RandomState::new(),
    };
    let cursors = members.iter().map(|member| member.revisions());
    let mut cursors: Vec<_> = cursors.collect::<Result<_, _>>()?;
    let heads = cursors.iter_mut().map(|cursor| cursor.next().transpose());
    let mut heads: Vec<Option<Revision>> = heads.collect::<Result<_, _>>()?;
    let position = |row: &Revision| (row.main, row.sub);
    while let Some(next) = heads.iter().flatten().map(position).min() {
        let mut rows = Vec::with_capacity(heads.len());
        for (head, cursor) in heads.iter_mut().zip(&mut cursors) {
            let row = head.take_if(|row| position(row) == next);
            if row.is_some() {
                *head = cursor.next().transpose()?;
            }
            rows.push(row);
        }
        pairs.add(&rows);
    }
    pairs.finish();
    let first = pairs.conflicts.values().min();
    Ok(Compared {
        first: first
            .map(|revision| read_difference(&members, *revision))
            .transpose()?,
        revisions: pairs.revisions,
        conflicts: pairs.conflicts,
    })
}

struct PairTracker {
    revisions: Vec<i64>,
    compacted: Vec<i64>,
    conflicts: BTreeMap<(usize, usize), i64>,
    /// For each pair of members, the revisions that only the first member has, by key hash. The second member may have
    /// compacted such a revision, which is confirmed once a later revision of the same key appears.
    unmatched: BTreeMap<(usize, usize), HashMap<u64, i64>>,
    hasher: RandomState,
}

impl PairTracker {
    /// Compares the rows that the members have at one main and sub revision. `rows` has one element per member.
    fn add(&mut self, rows: &[Option<Revision>]) {
        for (holder, row) in rows.iter().enumerate() {
            let Some(row) = row else { continue };
            for (other, other_row) in rows
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != holder)
            {
                let is_compacted = row.main <= self.compacted[other];
                let differs = match other_row {
                    Some(other_row) => {
                        (row.is_delete, row.bytes()) != (other_row.is_delete, other_row.bytes())
                    }
                    None => !is_compacted && row.main <= self.revisions[other],
                };
                if differs {
                    self.add_conflict(holder, other, row.main);
                }
                // A holder that lags behind the compaction may not have the later revision yet.
                if is_compacted && self.revisions[holder] >= self.compacted[other] {
                    self.track_compacted((holder, other), row, other_row.is_some());
                }
            }
        }
    }

    fn track_compacted(&mut self, pair: (usize, usize), row: &Revision, is_shared: bool) {
        let unmatched = self.unmatched.entry(pair).or_default();
        let is_matched = is_shared || row.is_delete || row.bytes().is_empty();
        if is_matched && unmatched.is_empty() {
            return;
        }
        let key = self.hasher.hash_one(row.key_value().map(|kv| kv.key));
        if is_matched {
            unmatched.remove(&key);
        } else {
            unmatched.insert(key, row.main);
        }
    }

    fn add_conflict(&mut self, left: usize, right: usize, revision: i64) {
        let pair = (left.min(right), left.max(right));
        let first = self.conflicts.entry(pair).or_insert(revision);
        *first = revision.min(*first);
    }

    fn finish(&mut self) {
        for ((holder, other), unmatched) in std::mem::take(&mut self.unmatched) {
            if let Some(revision) = unmatched.into_values().min() {
                self.add_conflict(holder, other, revision);
            }
        }
    }
}

fn read_difference(members: &[&Member], revision: i64) -> Result<Difference, Error> {
    let mut written = vec![Vec::new(); members.len()];
    for (member, written) in members.iter().zip(&mut written) {
        for row in member.revisions()? {
            let row = row?;
            if row.main > revision {
                break;
            }
            if row.main == revision {
                written.extend(row.key_value().map(|kv| (kv.key, kv.value)));
            }
        }
    }
    Ok(Difference { revision, written })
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
        Member::from_database(crate::Database::open(&path).unwrap()).unwrap()
    }

    /// The indexes of the members that agree, if they are a majority.
    fn majority(rows: &Compared) -> Option<Vec<usize>> {
        let count = rows.revisions.len();
        let opponents =
            |index| (0..count).filter(move |other| rows.conflict(index, *other).is_some());
        let agreeing: Vec<_> = (0..count)
            .filter(|index| 2 * opponents(*index).count() < count)
            .collect();
        let are_equal = agreeing
            .iter()
            .all(|index| opponents(*index).all(|other| !agreeing.contains(&other)));
        (are_equal && 2 * agreeing.len() > count).then_some(agreeing)
    }

    fn compared(members: &[Member]) -> (Option<i64>, Option<Vec<usize>>) {
        let rows = compare(members.iter()).unwrap();
        (
            rows.first.as_ref().map(|first| first.revision),
            majority(&rows),
        )
    }

    #[test]
    fn lag_and_compaction_are_not_differences() {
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
    fn a_different_or_missing_revision_excludes_the_minority() {
        let dir = tempfile::tempdir().unwrap();
        let all = [
            (2, "a", Some("1")),
            (3, "b", Some("1")),
            (4, "a", Some("2")),
        ];
        let other = [all[0], (3, "b", Some("x")), all[2]];
        let lacks = [all[0], all[2]];
        for diverged in [other.as_slice(), &lacks] {
            let diverged = member(dir.path(), 0, diverged);
            let [holder, two] = [1, 2].map(|_| member(dir.path(), 0, &all));
            assert_eq!(
                compared(&[holder, diverged, two]),
                (Some(3), Some(vec![0, 2]))
            );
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
