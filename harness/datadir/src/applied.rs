//! The part of a database that follows from the applied entries alone.
//!
//! Two databases with the same consistent index must have the same rows, apart from what a member writes in its own time:
//!
//! * A compaction counts as finished once it is scheduled, so the revisions that it removes are left out.
//! * Each member updates `storageVersion` by itself.
//! * After a snapshot, etcd can write an older `confState` over the received one (`storage/hooks.go`). No release reads its
//!   value.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hasher as _};

use api::pb::authpb::{Role, User};
use api::pb::etcdserverpb::AlarmMember;
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::Lease;
use prost::Message as _;

use crate::membership::Peer;
use crate::schema::parse_revision;
use crate::{BUCKETS, Database, Error, Meta, Row};

/// The rows of the bucket `meta` that are not compared.
const LOCAL_ROWS: [&[u8]; 3] = [b"finishedCompactRev", b"storageVersion", b"confState"];

/// The number of bytes of a name or value that a description shows.
const SHOWN_BYTES: usize = 24;

/// A hash of each of the [`BUCKETS`].
pub type BucketDigests = [u64; BUCKETS.len()];

/// The rows of each of the [`BUCKETS`], in key order.
#[derive(Debug)]
pub struct AppliedState(Vec<Vec<Row>>);

/// A row that differs between two databases.
#[derive(Debug, PartialEq, Eq)]
pub struct RowDifference {
    pub bucket: &'static str,
    /// What the row stores, such as `lease 1f`.
    pub name: String,
    /// Its content in each database. `None` if that database lacks the row.
    pub values: [Option<String>; 2],
    /// The number of further rows that differ in this bucket.
    pub more: usize,
}

impl AppliedState {
    pub fn read(database: &Database) -> Result<Self, Error> {
        let compacted = Meta::read(database)?.scheduled_compaction;
        let mut buckets = Vec::new();
        for bucket in BUCKETS {
            let mut rows = database.rows(bucket)?.collect::<Result<Vec<_>, _>>()?;
            match bucket {
                "key" => finish_compaction(&mut rows, compacted),
                "meta" => rows.retain(|row| !LOCAL_ROWS.contains(&row.key())),
                _ => {}
            }
            buckets.push(rows);
        }
        Ok(Self(buckets))
    }

    pub fn digests(&self) -> BucketDigests {
        std::array::from_fn(|bucket| {
            let mut hasher = DefaultHasher::new();
            for row in &self.0[bucket] {
                hasher.write_usize(row.key().len());
                hasher.write(row.key());
                hasher.write_u32(crc32c::crc32c(row.value()));
            }
            hasher.finish()
        })
    }

    /// The first row that differs in each bucket.
    pub fn differences(&self, other: &Self) -> Vec<RowDifference> {
        let buckets = BUCKETS.iter().zip(self.0.iter().zip(&other.0));
        buckets
            .filter_map(|(bucket, (own, other))| first_difference(bucket, [own, other]))
            .collect()
    }
}

/// Keeps only the last revision of each key up to `compacted`, unless that is a tombstone.
fn finish_compaction(rows: &mut Vec<Row>, compacted: i64) {
    let is_old = |row: &Row| parse_revision(row.key()).is_some_and(|(main, ..)| main <= compacted);
    let old = rows.iter().take_while(|row| is_old(row)).count();
    let mut latest = HashMap::new();
    for row in rows.drain(..old) {
        let key = KeyValue::decode(row.value()).unwrap_or_default().key;
        latest.insert(key, row);
    }
    let mut kept: Vec<_> = latest.into_values().collect();
    kept.retain(|row| matches!(parse_revision(row.key()), Some((_, _, false))));
    kept.sort_by(|left, right| left.key().cmp(right.key()));
    rows.splice(..0, kept);
}

fn first_difference(bucket: &'static str, sides: [&[Row]; 2]) -> Option<RowDifference> {
    let mut values: BTreeMap<&[u8], [Option<&[u8]>; 2]> = BTreeMap::new();
    for (side, rows) in sides.into_iter().enumerate() {
        for row in rows {
            values.entry(row.key()).or_default()[side] = Some(row.value());
        }
    }
    values.retain(|_, [own, other]| own != other);
    let (key, first) = values.first_key_value()?;
    let described = first.map(|value| Some(describe_value(bucket, key, value?)));
    let values_differ = described[0] != described[1];
    Some(RowDifference {
        bucket,
        name: describe_key(bucket, key),
        values: if values_differ {
            described
        } else {
            first.map(|value| value.map(describe_checksum))
        },
        more: values.len() - 1,
    })
}

fn quote(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(SHOWN_BYTES)];
    format!("\"{}\"", shown.escape_ascii())
}

fn describe_checksum(bytes: &[u8]) -> String {
    format!("checksum {:08x}", crc32c::crc32c(bytes))
}

fn describe_key(bucket: &str, key: &[u8]) -> String {
    let decoded = match bucket {
        "key" => parse_revision(key).map(|(main, ..)| format!("revision {main}")),
        "lease" => <[u8; 8]>::try_from(key)
            .ok()
            .map(|id| format!("lease {:x}", u64::from_be_bytes(id))),
        "alarm" => AlarmMember::decode(key).ok().map(|alarm| {
            let kind = alarm.alarm().as_str_name();
            format!("the {kind} alarm of member {:x}", alarm.member_id)
        }),
        "authUsers" => Some(format!("user {}", quote(key))),
        "authRoles" => Some(format!("role {}", quote(key))),
        "members" => Some(format!("member {}", key.escape_ascii())),
        "members_removed" => Some(format!("the removal of member {}", key.escape_ascii())),
        _ => None,
    };
    decoded.unwrap_or_else(|| format!("the row {}", quote(key)))
}

/// Empty if the row's key says everything. Password hashes are never shown.
fn describe_value(bucket: &str, key: &[u8], value: &[u8]) -> String {
    let decoded = match (bucket, value) {
        ("alarm" | "members_removed", _) => Some(String::new()),
        ("key", _) => KeyValue::decode(value).ok().map(|kv| match kv.version {
            0 => format!("a delete of {}", quote(&kv.key)),
            version => format!("a put of {} at version {version}", quote(&kv.key)),
        }),
        ("lease", _) => Lease::decode(value)
            .ok()
            .map(|lease| match lease.remaining_ttl {
                0 => format!("a TTL of {} s", lease.ttl),
                left => format!("a TTL of {} s with {left} s left", lease.ttl),
            }),
        ("authUsers", _) => User::decode(value)
            .ok()
            .map(|user| format!("the roles {:?}", user.roles)),
        ("authRoles", _) => Role::decode(value)
            .ok()
            .map(|role| format!("permissions: {}", role.key_permission.len())),
        ("members", _) => Peer::parse(value).map(|peer| {
            let role = if peer.is_learner { "learner" } else { "voter" };
            format!("a {role} at {:?}", peer.peer_urls)
        }),
        ("cluster", _) => Some(quote(value)),
        (_, [flag]) => Some(flag.to_string()),
        _ if key == b"scheduledCompactRev" => {
            parse_revision(value).map(|(main, ..)| main.to_string())
        }
        _ => <[u8; 8]>::try_from(value)
            .ok()
            .map(|number| u64::from_be_bytes(number).to_string()),
    };
    decoded.unwrap_or_else(|| describe_checksum(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Writer;

    fn revision(main: i64) -> Vec<u8> {
        [&main.to_be_bytes()[..], b"_", &[0; 8]].concat()
    }

    /// `writes` has a revision, a key and its version, which is 0 for a delete.
    fn state(writes: &[(i64, &str, i64)], compactions: [i64; 2], leases: &[i64]) -> AppliedState {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let mut writer = Writer::create(&path).unwrap();
        writer.bucket("key").unwrap();
        for &(main, key, version) in writes {
            let mut row = revision(main);
            row.extend((version == 0).then_some(b't'));
            let kv = KeyValue {
                key: key.into(),
                version,
                ..KeyValue::default()
            };
            writer.add(&row, &kv.encode_to_vec()).unwrap();
        }
        writer.bucket("lease").unwrap();
        for &id in leases {
            let lease = Lease {
                id,
                ttl: 60,
                ..Lease::default()
            };
            writer
                .add(&id.to_be_bytes(), &lease.encode_to_vec())
                .unwrap();
        }
        writer.bucket("meta").unwrap();
        let names = [&b"finishedCompactRev"[..], b"scheduledCompactRev"];
        for (name, main) in names.into_iter().zip(compactions) {
            writer.add(name, &revision(main)).unwrap();
        }
        writer.finish().unwrap();
        AppliedState::read(&Database::open(&path).unwrap()).unwrap()
    }

    const WRITES: [(i64, &str, i64); 5] = [
        (2, "a", 1),
        (3, "b", 1),
        (4, "a", 2),
        (5, "b", 0),
        (6, "a", 3),
    ];

    #[test]
    fn a_compaction_has_the_same_state_at_every_stage() {
        let scheduled = state(&WRITES, [0, 5], &[]);
        let halfway = state(&WRITES[2..], [0, 5], &[]);
        let finished = state(&[WRITES[2], WRITES[4]], [5, 5], &[]);
        assert_eq!(scheduled.digests(), halfway.digests());
        assert_eq!(scheduled.digests(), finished.digests());
        assert_eq!(scheduled.differences(&finished), []);
    }

    #[test]
    fn a_compaction_that_drops_a_current_key_or_only_its_tombstone_differs() {
        let scheduled = state(&WRITES, [0, 5], &[]);
        for (writes, name) in [
            (&[WRITES[4]][..], "revision 4"),
            (&[WRITES[1], WRITES[2], WRITES[4]], "revision 3"),
        ] {
            let wrong = state(writes, [5, 5], &[]);
            assert_ne!(wrong.digests(), scheduled.digests());
            assert_eq!(wrong.differences(&scheduled)[0].name, name);
        }
    }

    #[test]
    fn a_difference_names_the_first_row_and_counts_the_others() {
        let with_leases = state(&WRITES, [0, 0], &[26, 27]);
        let expected = RowDifference {
            bucket: "lease",
            name: "lease 1a".into(),
            values: [Some("a TTL of 60 s".into()), None],
            more: 1,
        };
        assert_eq!(
            with_leases.differences(&state(&WRITES, [0, 0], &[])),
            [expected]
        );
    }
}
