//! Collects what records other than responses say about the write behind a gap. A faulty member's records may be wrong.
//!
//! The hints are watch events, the time at which a client gave up, and the revisions in members' databases. The last
//! cover the revisions since the last compaction, in local etcd databases of up to 32 MiB. None of them helps with a
//! store that skips revisions.

use hashbrown::HashMap;

use super::condition::Key;
use super::keys::Keys;
use crate::history::{Bytes, EventKind, Request, StoredRevisions};
use crate::linearizable::operation::Role;
use crate::linearizable::search::SearchInput;
use crate::linearizable::tolerance::required_versions;

/// A change that a record attributes to a revision.
#[derive(Clone, Copy)]
pub(super) enum Hint<'a> {
    /// A put, with its value if that is known.
    Put(Key, Option<&'a Bytes>),
    Delete(Key),
}

/// The hints for each gap, most reliable first: from a member's database, from watch events, and from the mod revisions
/// that transactions compare.
pub(super) fn by_revision<'a>(
    input: SearchInput<'a, '_>,
    keys: &Keys<'a>,
) -> HashMap<i64, Vec<Hint<'a>>> {
    let operations = input.operations;
    let stored = soundest_list(input).map(|list| (list, by_digest(input, keys)));
    let mut hints: HashMap<i64, Vec<Hint>> = HashMap::new();
    for revision in input.revisions.gaps() {
        let own = hints.entry(revision).or_default();
        if let Some((list, changes)) = &stored {
            own.extend(list.at(revision).and_then(|digest| changes.get(&digest)));
        }
        own.extend(operations.events_at(revision).iter().filter_map(|event| {
            let key = keys.find(&event.kv.key)?;
            Some(match event.kind {
                EventKind::Put => Hint::Put(key, Some(&event.kv.value)),
                EventKind::Delete => Hint::Delete(key),
            })
        }));
    }
    for op in &operations.all {
        let Request::Txn(txn) = op.request else {
            continue;
        };
        for (name, modified) in required_versions(txn) {
            if let (Some(key), Some(hints)) = (keys.find(name), hints.get_mut(&modified)) {
                hints.push(Hint::Put(key, None));
            }
        }
    }
    hints
}

/// The list that has the most acknowledged puts at the revisions in their responses.
fn soundest_list<'a>(input: SearchInput<'a, '_>) -> Option<&'a StoredRevisions> {
    let agreements = |list: &&StoredRevisions| {
        let mut count = 0;
        for op in &input.operations.all {
            if let (Role::Write(revision), Request::Put(put)) = (op.role, op.request) {
                count += usize::from(list.at(revision) == Some(digest(&put.key, Some(&put.value))));
            }
        }
        count
    };
    input
        .operations
        .stored
        .iter()
        .copied()
        .max_by_key(agreements)
}

/// The changes that can be behind a gap, by their digests.
fn by_digest<'a>(input: SearchInput<'a, '_>, keys: &Keys<'a>) -> HashMap<u32, Hint<'a>> {
    let names = keys.names().iter().enumerate();
    let mut changes: HashMap<_, _> = names
        .map(|(key, name)| (digest(name, None), Hint::Delete(key)))
        .collect();
    let operations = input.operations.all.iter();
    for op in operations.filter(|op| op.role == Role::MaybeWrite) {
        op.each_put(|put| {
            if let Some(key) = keys.find(&put.key) {
                let value = Some(&put.value);
                changes.insert(digest(&put.key, value), Hint::Put(key, value));
            }
        });
    }
    changes
}

fn digest(key: &Bytes, value: Option<&Bytes>) -> u32 {
    StoredRevisions::digest(key.as_slice(), value.map(Bytes::as_slice))
}
