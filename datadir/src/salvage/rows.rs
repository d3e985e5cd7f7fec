//! Decides which readable rows go into a salvaged snapshot. etcd does not start on rows that are out of order or that
//! it cannot decode.

use api::pb::mvccpb::KeyValue;
use api::pb::{authpb, storagepb};
use prost::Message as _;

use crate::Row;

/// The main and sub revision in a key of the bucket `key`.
pub(super) fn revision(key: &[u8]) -> Option<(i64, i64)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, marker) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    matches!(marker, [] | [b't']).then(|| (i64::from_be_bytes(*main), i64::from_be_bytes(*sub)))
}

/// Why a row cannot be one that etcd wrote to `bucket`.
pub(super) fn defect(bucket: &str, row: &Row) -> Option<String> {
    let (key, value) = (row.key(), row.value());
    let is_decodable = match bucket {
        _ if row.is_bucket || key.is_empty() => false,
        "key" => return revision_defect(key, value),
        "lease" => storagepb::Lease::decode(value).is_ok_and(|lease| lease.id.to_be_bytes() == key),
        "authUsers" => authpb::User::decode(value).is_ok(),
        "authRoles" => authpb::Role::decode(value).is_ok(),
        _ => true,
    };
    (!is_decodable).then(|| format!("a row of the bucket {bucket:?} cannot be decoded"))
}

fn revision_defect(key: &[u8], value: &[u8]) -> Option<String> {
    let Some((main, _)) = revision(key) else {
        return Some("a key of the bucket \"key\" is not a revision".into());
    };
    // `etcdutl snapshot restore --bump-revision` writes an empty value.
    if value.is_empty() {
        return None;
    }
    let Some(kv) = KeyValue::decode(value).ok().filter(|kv| !kv.key.is_empty()) else {
        return Some(format!("the row of revision {main} cannot be decoded"));
    };
    // A tombstone has a marker after its revision, and only a key in its value.
    let expected = if key.len() > 17 { 0 } else { main };
    (kv.mod_revision != expected).then(|| {
        let (name, stored) = (kv.key.escape_ascii(), kv.mod_revision);
        format!("the row of revision {main} holds revision {stored} of the key \"{name}\"")
    })
}

/// Finds gaps in the bucket `key`. After the last compaction, etcd's revisions are consecutive.
pub(super) struct RevisionGaps {
    /// The last revision that a compaction may have removed.
    compacted: i64,
    last: (i64, i64),
}

impl RevisionGaps {
    pub(super) fn new(compacted: i64) -> Self {
        // An empty store is at revision 1.
        let compacted = compacted.max(1);
        let last = (compacted, 0);
        Self { compacted, last }
    }

    /// Describes the gap before the next row, if there is one.
    pub(super) fn before(&mut self, key: &[u8]) -> Option<String> {
        let (main, sub) = revision(key).filter(|(main, _)| *main > self.compacted)?;
        let (last_main, last_sub) = std::mem::replace(&mut self.last, (main, sub));
        let expected_sub = if main == last_main {
            last_sub.saturating_add(1)
        } else {
            0
        };
        match main.saturating_sub(last_main) {
            ..=1 if sub == expected_sub => None,
            ..=1 => Some(format!("a part of revision {main} is missing")),
            2 => Some(format!("revision {} is missing", main - 1)),
            _ => Some(format!(
                "revisions {} to {} are missing",
                last_main + 1,
                main - 1
            )),
        }
    }
}
