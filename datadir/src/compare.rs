//! Compares members revision by revision, each as it stands in its database.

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
    /// The places of those that differ from what most have.
    diverged: BTreeSet<usize>,
}

/// A revision that members have otherwise, or that one lacks.
#[derive(Debug)]
pub struct Difference {
    pub revision: i64,
    /// What each wrote there: key and value; nothing where it lacks it.
    pub written: Vec<Vec<(Vec<u8>, Vec<u8>)>>,
}

impl Compared {
    pub fn differ(&self) -> bool {
        self.first.is_some()
    }

    /// The places of the members that agree, if they are most.
    pub fn majority(&self) -> Option<Vec<usize>> {
        let places = 0..self.revisions.len();
        let most: Vec<_> = places
            .filter(|place| !self.diverged.contains(place))
            .collect();
        (2 * most.len() > self.revisions.len()).then_some(most)
    }
}

/// The places that have something else than most of these; all, where none is had by most of `members`.
fn minority<T: Ord>(held: impl Iterator<Item = (usize, T)>, members: usize) -> Vec<usize> {
    let mut groups: BTreeMap<T, Vec<usize>> = BTreeMap::new();
    for (place, what) in held {
        groups.entry(what).or_default().push(place);
    }
    let is_most = |places: &Vec<usize>| 2 * places.len() > members;
    let others = groups.into_values().filter(|places| !is_most(places));
    others.flatten().collect()
}

/// The keys and values of rows.
fn written(rows: &[Revision]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let kvs = rows.iter().filter_map(Revision::key_value);
    kvs.map(|kv| (kv.key, kv.value)).collect()
}

fn content(rows: &[Revision]) -> impl Iterator<Item = (i64, bool, &[u8])> {
    rows.iter().map(|row| (row.sub, row.is_delete, row.bytes()))
}

/// Goes through all members at once, in the order of revisions. What one has compacted and another has not is no
/// difference, unless a key would be missing. Nor is it one that a member is behind.
pub fn compare<'m>(members: impl Iterator<Item = &'m Member>) -> Result<Compared, Error> {
    let members: Vec<&Member> = members.collect();
    let metas = members.iter().map(|member| &member.meta);
    let compacted_each = metas.map(|meta| meta.scheduled_compaction.max(meta.finished_compaction));
    let compacted_each: Vec<i64> = compacted_each.collect();
    let compacted = compacted_each.iter().copied().max().unwrap_or(0);
    let rows = members
        .iter()
        .map(|member| Ok(member.revisions()?.peekable()));
    let mut rows: Vec<Peekable<_>> = rows.collect::<Result<_, Error>>()?;
    let mut revisions = vec![1; members.len()];
    let mut first: Option<Difference> = None;
    let mut diverged = BTreeSet::new();
    // Keys that some lack at a compacted revision, until a later one is seen.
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
        // Those that end before are behind.
        let mut here = Vec::with_capacity(members.len());
        for (place, row) in rows.iter_mut().enumerate() {
            let has_ended = held[place].is_empty() && row.peek().is_none();
            if !has_ended && !diverged.contains(&place) {
                here.push(place);
            }
        }
        let same = here
            .iter()
            .all(|place| content(&held[*place]).eq(content(&held[here[0]])));
        if revision > compacted {
            if !same {
                let contents = here
                    .iter()
                    .map(|place| (*place, content(&held[*place]).collect::<Vec<_>>()));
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
    // A deletion needs no trace once it is compacted, and a lagging member does not know it yet.
    let kept = lacking.into_values().filter(|first| {
        let has = |place: &usize| {
            let mut written = first.written[*place].iter();
            written.any(|(_, value)| !value.is_empty())
        };
        let places = 0..first.written.len();
        places.clone().filter(has).any(|one| {
            let mut others = places.clone().filter(|place| !has(place));
            others.any(|other| {
                revisions[other] >= first.revision && revisions[one] >= compacted_each[other]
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

    /// A member that holds these revisions: key and value, or no value where it was deleted.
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
        // At 5 the deletion goes, and what came before it.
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
            let [one, two] = [1, 2].map(|_| member(dir.path(), 0, &all));
            assert_eq!(compared(&[one, odd, two]), (Some(3), Some(vec![0, 2])));
        }
        let each = ["x", "y", "z"].map(|value| [all[0], (3, "b", Some(value))]);
        let each = each.map(|rows| member(dir.path(), 0, &rows));
        assert_eq!(compared(&each), (Some(3), None));
        // A key that is gone at a compacted revision, though nobody has deleted it.
        let whole = [(2, "a", Some("1")), (5, "b", Some("1"))];
        let members = [&whole[..], &whole[1..], &whole[..]];
        let members = members.map(|rows| member(dir.path(), 4, rows));
        assert_eq!(compared(&members), (Some(2), Some(vec![0, 2])));
    }
}
