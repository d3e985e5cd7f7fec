//! The rows that etcd stores in each bucket. Source: etcd's `server/storage/schema`.

use api::pb::etcdserverpb::AlarmMember;
use api::pb::mvccpb::KeyValue;
use api::pb::{authpb, storagepb};
use prost::Message as _;

use crate::decoding::is_json;
use crate::membership::{Peer, parse_id};
use crate::{Database, Meta, Row};

pub const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
];

/// The main revision, the sub revision and the tombstone marker in a key of the bucket `key`.
pub(crate) fn parse_revision(key: &[u8]) -> Option<(i64, i64, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, marker) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let (main, sub) = (i64::from_be_bytes(*main), i64::from_be_bytes(*sub));
    (matches!(marker, [] | [b't']) && main >= 0 && sub >= 0).then_some((
        main,
        sub,
        !marker.is_empty(),
    ))
}

/// Checks the rows of one bucket, in key order.
pub(crate) struct RowChecker<'b> {
    bucket: &'b [u8],
    compacted: i64,
    previous: (i64, i64),
}

impl<'b> RowChecker<'b> {
    pub(crate) fn new(database: &Database, bucket: &'b [u8]) -> Self {
        // An empty store is at revision 1. Without the compacted revision, any gap may be a compaction's.
        let compacted = Meta::read(database).map_or(i64::MAX, |meta| meta.compacted().max(1));
        Self {
            bucket,
            compacted,
            previous: (compacted, 0),
        }
    }

    pub(crate) fn check(&mut self, row: &Row) -> Result<(), String> {
        let (key, value) = (row.key(), row.value());
        let is_valid = match (self.bucket, key) {
            _ if row.is_bucket => false,
            (b"key", _) => return self.check_revision(key, value),
            (b"lease", _) => {
                storagepb::Lease::decode(value).is_ok_and(|lease| lease.id.to_be_bytes() == key)
            }
            (b"alarm", _) => AlarmMember::decode(key).is_ok(),
            (b"authUsers", _) => authpb::User::decode(value).is_ok_and(|user| user.name == key),
            (b"authRoles", _) => authpb::Role::decode(value).is_ok_and(|role| role.name == key),
            (b"auth", b"authEnabled") => matches!(value, [0 | 1]),
            (b"auth", b"authRevision") | (b"meta", b"consistent_index" | b"term") => {
                value.len() == 8
            }
            (b"auth", _) => false,
            (b"members", _) => {
                Peer::parse(value).is_some_and(|peer| Some(peer.id) == parse_id(key))
            }
            (b"members_removed", _) => parse_id(key).is_some(),
            (b"cluster", b"clusterVersion") | (b"meta", b"storageVersion") => is_version(value),
            (b"cluster", b"downgrade") | (b"meta", b"confState") => is_json(value),
            (b"meta", b"scheduledCompactRev" | b"finishedCompactRev") => {
                parse_revision(value).is_some()
            }
            _ => true,
        };
        if is_valid {
            return Ok(());
        }
        let bucket = self.bucket.escape_ascii();
        Err(format!("a row of the bucket \"{bucket}\" is malformed"))
    }

    fn check_revision(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let (main, sub, is_tombstone) =
            parse_revision(key).ok_or("a key of the bucket \"key\" is not a revision")?;
        // `etcdutl snapshot restore --bump-revision` writes an empty value.
        if !value.is_empty() {
            let is_valid = KeyValue::decode(value).is_ok_and(|kv| {
                let is_put = kv.mod_revision == main
                    && kv.version > 0
                    && (1..=main).contains(&kv.create_revision);
                !kv.key.is_empty()
                    && if is_tombstone {
                        kv.version == 0
                    } else {
                        is_put
                    }
            });
            if !is_valid {
                return Err(format!("the row of revision {main} is malformed"));
            }
        }
        if main <= self.compacted {
            return Ok(());
        }
        // After the last compaction, revisions are consecutive.
        let (last_main, last_sub) = std::mem::replace(&mut self.previous, (main, sub));
        match main - last_main {
            0 if sub - 1 == last_sub => Ok(()),
            1 if sub == 0 => Ok(()),
            ..=1 => Err(format!("a part of revision {main} is missing")),
            2 => Err(format!("revision {} is missing", main - 1)),
            _ => Err(format!(
                "revisions {} to {} are missing",
                last_main + 1,
                main - 1
            )),
        }
    }
}

pub(crate) fn is_version(value: &[u8]) -> bool {
    let is_number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let parts = || value.split(|byte| *byte == b'.');
    parts().count() == 3 && parts().all(is_number)
}
