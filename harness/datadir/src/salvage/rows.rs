//! Decides which readable rows go into a salvaged snapshot. etcd does not start on rows that it cannot decode.

use api::pb::etcdserverpb::AlarmMember;
use api::pb::mvccpb::KeyValue;
use api::pb::{authpb, storagepb};
use prost::Message as _;

use super::contents::RowLocation;
use super::leaves::LeafRow;

/// A main revision, and the position within its transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RevisionId {
    pub(super) main: i64,
    pub(super) sub: i64,
}

/// Parses a key of the bucket `key`. Also returns whether it marks a tombstone.
pub(super) fn parse_revision(key: &[u8]) -> Option<(RevisionId, bool)> {
    let (main, sub, is_tombstone) = crate::schema::parse_revision(key)?;
    Some((RevisionId { main, sub }, is_tombstone))
}

pub(super) fn revision_key(revision: RevisionId, is_tombstone: bool) -> Vec<u8> {
    let (main, sub) = (revision.main.to_be_bytes(), revision.sub.to_be_bytes());
    let marker: &[u8] = if is_tombstone { b"t" } else { b"" };
    [&main[..], b"_", &sub, marker].concat()
}

/// Whether a row is one that etcd could have written to this bucket. Not for the bucket `key`.
pub(super) fn is_valid(bucket: &str, row: &LeafRow) -> bool {
    let (key, value) = (row.key, row.value);
    match bucket {
        _ if row.is_bucket || key.is_empty() || parse_revision(key).is_some() => false,
        "alarm" => AlarmMember::decode(key).is_ok(),
        "auth" => key != b"authRevision" || value.len() == 8,
        "authUsers" => authpb::User::decode(value).is_ok_and(|user| user.name == key),
        "authRoles" => authpb::Role::decode(value).is_ok_and(|role| role.name == key),
        "lease" => storagepb::Lease::decode(value).is_ok_and(|lease| lease.id.to_be_bytes() == key),
        "meta" => match key {
            b"consistent_index" | b"term" => value.len() == 8,
            b"finishedCompactRev" | b"scheduledCompactRev" => parse_revision(value).is_some(),
            _ => true,
        },
        _ => true,
    }
}

/// Validates a row of the bucket `key`. Returns its location and the user's key, or what is wrong with it.
pub(super) fn parse_key_row(row: &LeafRow) -> Result<(RowLocation, Vec<u8>), String> {
    let Some((revision, is_tombstone)) = parse_revision(row.key).filter(|_| !row.is_bucket) else {
        return Err("a key of the bucket \"key\" is not a revision".into());
    };
    let location = RowLocation {
        revision,
        is_tombstone,
        offset: row.value_offset,
        length: row.value.len(),
    };
    // `etcdutl snapshot restore --bump-revision` writes an empty value.
    if row.value.is_empty() {
        return Ok((location, Vec::new()));
    }
    let main = revision.main;
    let kv = KeyValue::decode(row.value).ok();
    let Some(kv) = kv.filter(|kv| !kv.key.is_empty()) else {
        return Err(format!("the row of revision {main} cannot be decoded"));
    };
    // A tombstone has only a key in its value.
    if kv.mod_revision != if is_tombstone { 0 } else { main } {
        // The key is not shown: in a damaged row it can extend into the value.
        let stored = kv.mod_revision;
        return Err(format!(
            "the row of revision {main} holds revision {stored}"
        ));
    }
    Ok((location, kv.key))
}

/// Describes the revisions that are missing between two neighbouring rows. After the last compaction, etcd's revisions
/// are consecutive.
pub(super) fn gap_between(last: RevisionId, next: RevisionId) -> Option<String> {
    let expected_sub = if next.main == last.main {
        last.sub.saturating_add(1)
    } else {
        0
    };
    match next.main - last.main {
        ..=1 if next.sub == expected_sub => None,
        ..=1 => Some(format!("a part of revision {} is missing", next.main)),
        2 => Some(format!("revision {} is missing", next.main - 1)),
        _ => Some(format!(
            "revisions {} to {} are missing",
            last.main + 1,
            next.main - 1
        )),
    }
}
