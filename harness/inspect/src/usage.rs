//! Adds up the space that keys use, by Kubernetes kind and namespace.
//!
//! It is shown if the cluster holds Kubernetes objects or has a `NOSPACE` alarm. Encrypted objects of less common kinds
//! are listed by the resource name in their key, such as `example.com/widgets`.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use api::pb::mvccpb::KeyValue;
use datadir::{Database, Error};
use prost::Message as _;
use reports::inspection::{Member, Usage, UsageRow};

use crate::kubernetes::ObjectKey;

/// The maximum number of kinds or namespaces. Further ones are counted together.
const GROUPS_MAX: usize = 20_000;
const OTHER: &str = "(other)";
/// The bytes that bbolt needs for a row besides its value: the element header and the revision.
const ROW_OVERHEAD: u64 = 16 + 17;

#[derive(Default)]
struct Groups {
    positions: HashMap<String, usize>,
    rows: Vec<UsageRow>,
}

impl Groups {
    fn position(&mut self, name: &str) -> usize {
        if let Some(position) = self.positions.get(name) {
            return *position;
        }
        if self.rows.len() >= GROUPS_MAX && name != OTHER {
            return self.position(OTHER);
        }
        self.positions.insert(name.to_owned(), self.rows.len());
        self.rows.push(UsageRow {
            name: name.to_owned(),
            ..UsageRow::default()
        });
        self.rows.len() - 1
    }

    fn largest_first(mut self) -> Vec<UsageRow> {
        let size = |row: &UsageRow| row.bytes + row.history_bytes;
        self.rows.sort_by(|left, right| {
            size(right)
                .cmp(&size(left))
                .then(left.name.cmp(&right.name))
        });
        self.rows
    }
}

/// The kind and namespace under which a key is counted, and the size of its current value.
#[derive(Clone, Copy)]
struct CurrentKey {
    kind: u32,
    namespace: Option<u32>,
    bytes: u32,
}

#[derive(Default)]
pub(crate) struct UsageCounter {
    kinds: Groups,
    namespaces: Groups,
    /// The existing keys, by hash.
    keys: HashMap<u64, CurrentKey>,
    hasher: RandomState,
    is_kubernetes: bool,
}

impl UsageCounter {
    /// Counts one revision of a key. The revisions of a key must be added in order. A tombstone has revision 0.
    pub(crate) fn add(&mut self, kv: &KeyValue) {
        let bytes = kv.encoded_len() as u64 + ROW_OVERHEAD;
        let hash = self.hasher.hash_one(&kv.key);
        let previous = self.keys.remove(&hash);
        let key = previous.unwrap_or_else(|| self.classify(kv));
        let is_tombstone = kv.mod_revision == 0;
        let namespace = key
            .namespace
            .map(|position| &mut self.namespaces.rows[position as usize]);
        for row in [&mut self.kinds.rows[key.kind as usize]]
            .into_iter()
            .chain(namespace)
        {
            if let Some(previous) = previous {
                row.keys -= 1;
                row.bytes -= u64::from(previous.bytes);
                row.history_bytes += u64::from(previous.bytes);
            }
            if is_tombstone {
                row.history_bytes += bytes;
            } else {
                row.keys += 1;
                row.bytes += bytes;
            }
        }
        if !is_tombstone {
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            self.keys.insert(hash, CurrentKey { bytes, ..key });
        }
    }

    fn classify(&mut self, kv: &KeyValue) -> CurrentKey {
        let (kind, namespace) = match ObjectKey::parse(&kv.key, &kv.value) {
            Some(object) => {
                let position = self.kinds.position(object.resource);
                let row = &mut self.kinds.rows[position];
                if row.kind.is_none() && row.name != OTHER {
                    row.kind = object.kind(&kv.value);
                }
                self.is_kubernetes = true;
                (
                    position,
                    object.namespace.map(|name| self.namespaces.position(name)),
                )
            }
            None => (self.kinds.position(&prefix(&kv.key)), None),
        };
        CurrentKey {
            kind: kind as u32,
            namespace: namespace.map(|position| position as u32),
            bytes: 0,
        }
    }

    /// Builds the breakdown of a member's database space. `has_history` is false if only current values were added, as
    /// from a running member.
    pub(crate) fn finish(self, member: &Member, has_history: bool) -> Usage {
        let kinds = self.kinds.largest_first();
        let current: u64 = kinds.iter().map(|row| row.bytes).sum();
        let history: u64 = kinds.iter().map(|row| row.history_bytes).sum();
        // Pages are not full, so scale by what the rows occupy now.
        let share = history as f64 / (current + history).max(1) as f64;
        Usage {
            member: member.name.clone(),
            is_kubernetes: self.is_kubernetes,
            keys: self.keys.len() as u64,
            bytes: current,
            freed_by_compaction: has_history.then_some((member.size_in_use as f64 * share) as u64),
            freed_by_defragmentation: member.size.saturating_sub(member.size_in_use),
            kinds,
            namespaces: self.namespaces.largest_first(),
        }
    }
}

/// The first path segment of a key that is not Kubernetes's, such as `/apisix/`.
fn prefix(key: &[u8]) -> String {
    let end = key.iter().take(40).skip(1).position(|byte| *byte == b'/');
    end.map_or(OTHER.into(), |end| {
        String::from_utf8_lossy(&key[..end + 2]).into_owned()
    })
}

pub(crate) fn of_database(database: &Database, member: &Member) -> Result<Usage, Error> {
    let mut counter = UsageCounter::default();
    for row in database.rows("key")? {
        match KeyValue::decode(row?.value()) {
            Ok(kv) if !kv.key.is_empty() => counter.add(&kv),
            _ => {}
        }
    }
    Ok(counter.finish(member, true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::tests::protobuf;

    #[test]
    fn current_objects_and_history_are_counted_by_kind_and_namespace() {
        let mut counter = UsageCounter::default();
        let job = protobuf("Job", &"x".repeat(1_000));
        for (key, value) in [
            ("/registry/jobs/ci/a", Some(job.clone())),
            ("/registry/jobs/ci/b", Some(job.clone())),
            ("/registry/jobs/ci/a", Some(job.clone())),
            ("/registry/jobs/ci/b", None),
            ("/registry/jobs/mail/c", Some(job)),
            ("/registry/namespaces/ci", Some(protobuf("Namespace", ""))),
            ("/apisix/routes/1", Some(Vec::new())),
        ] {
            counter.add(&KeyValue {
                key: key.into(),
                mod_revision: value.is_some().into(),
                value: value.unwrap_or_default(),
                ..KeyValue::default()
            });
        }
        let member = Member {
            size: 10_000,
            size_in_use: 8_000,
            ..Member::default()
        };
        let usage = counter.finish(&member, true);
        let summary = |rows: &[UsageRow]| {
            let name = |row: &UsageRow| row.kind.clone().unwrap_or(row.name.clone());
            let each = rows.iter().map(|row| {
                format!(
                    "{} {} {} {}",
                    name(row),
                    row.keys,
                    row.bytes / 1000,
                    row.history_bytes / 1000
                )
            });
            Vec::from_iter(each)
        };
        assert_eq!(
            summary(&usage.kinds),
            ["Job 2 2 2", "Namespace 1 0 0", "/apisix/ 1 0 0"]
        );
        assert_eq!(summary(&usage.namespaces), ["ci 1 1 2", "mail 1 1 0"]);
        assert_eq!((usage.keys, usage.freed_by_defragmentation), (4, 2_000));
        assert!((3_800..4_200).contains(&usage.freed_by_compaction.unwrap()));
    }
}
