//! Records the revisions in stopped members' databases, from which the checker learns where writes without a response
//! took effect, and whether removed members had diverged.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use checker::history::{Effect, EffectKind, ObservationRecord, StoredRevisions};
use client::recorder::Recorder;
use datadir::{Database, Member};

use crate::cluster::Cluster;
use crate::judging::member_dirs;

/// A larger database is not read, so that the time and the size of the record do not grow with the data.
const DATABASE_BYTES_MAX: u64 = 32 << 20;

/// Records every member's list if a member was removed, since they are then compared. Otherwise the lists are only hints,
/// and each distinct one is recorded once.
pub(super) async fn record(cluster: &Cluster, recorder: &Recorder) -> anyhow::Result<()> {
    let dir = cluster.options().dir.clone();
    let mut has_removed_member = false;
    for (name, _) in member_dirs(&dir) {
        has_removed_member |= cluster.roster().was_removed(&name).await;
    }
    let lists = tokio::task::spawn_blocking(move || read_all(&dir)).await?;
    let lists = if has_removed_member {
        lists
    } else {
        distinct(lists)
    };
    for (name, list) in lists {
        let kind = EffectKind::StoredRevisions(list);
        let effect = Effect::new(recorder.clock().now(), &name, kind);
        recorder.observe(ObservationRecord::Effect(effect)).await?;
    }
    Ok(())
}

/// The list of each member whose database can be read. `dir` is the run directory.
fn read_all(dir: &Path) -> Vec<(String, StoredRevisions)> {
    let dirs = member_dirs(dir).into_iter();
    dirs.filter_map(|(name, member_dir)| Some((name, read(&member_dir.join("data"))?)))
        .collect()
}

/// Each distinct list that is not empty, without checksums, and with the first member that has it.
fn distinct(all: Vec<(String, StoredRevisions)>) -> Vec<(String, StoredRevisions)> {
    let mut lists = Vec::new();
    for (name, mut list) in all {
        list.checksums.clear();
        if !list.digests.is_empty() && lists.iter().all(|(_, other)| *other != list) {
            lists.push((name, list));
        }
    }
    lists
}

/// The revisions since the last compaction, up to the first that is missing or damaged. `None` if
/// the database is not etcd's or is too large.
fn read(data: &Path) -> Option<StoredRevisions> {
    let database = Database::find(data).ok()?;
    if database.size() > DATABASE_BYTES_MAX {
        return None;
    }
    let member = Member::from_database(database).ok()?;
    let rows = member.revisions().ok()?.map_while(Result::ok);
    let mut list = StoredRevisions::default();
    if member.meta.compacted() > 0 {
        list.first = member.meta.compacted().saturating_add(1);
    }
    let mut changes = DefaultHasher::new();
    for row in rows.filter(|row| row.main > member.meta.compacted()) {
        if list.digests.is_empty() {
            list.first = row.main;
        }
        let is_first_change = row.sub == 0;
        let revisions = list.digests.len() as i64 + i64::from(is_first_change);
        let Some(kv) = row.key_value() else {
            break;
        };
        if revisions == 0 || row.main.checked_sub(list.first) != Some(revisions - 1) {
            break;
        }
        let value = if row.is_delete {
            None
        } else {
            Some(&kv.value[..])
        };
        let digest = StoredRevisions::digest(&kv.key, value);
        if is_first_change {
            list.digests.push(digest);
            changes = DefaultHasher::new();
        } else {
            list.checksums.pop();
        }
        (digest, kv.lease, kv.version, kv.create_revision).hash(&mut changes);
        list.checksums.push(changes.finish() as u32);
    }
    Some(list)
}

#[cfg(test)]
mod tests {
    use api::pb::mvccpb::KeyValue;
    use prost::Message as _;

    use super::*;

    fn revision_key(main: i64, sub: i64) -> Vec<u8> {
        [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
    }

    /// Writes a database that was compacted at revision 3. A row without a value is a tombstone.
    fn write_member(run: &Path, name: &str, rows: &[(i64, i64, Option<&str>)]) {
        let snap = run.join("members").join(name).join("data/member/snap");
        std::fs::create_dir_all(&snap).unwrap();
        let mut writer = datadir::Writer::create(&snap.join("db")).unwrap();
        writer.bucket("key").unwrap();
        for (main, sub, value) in rows {
            let mut key = revision_key(*main, *sub);
            key.extend(value.is_none().then_some(b't'));
            let kv = KeyValue {
                key: "k".into(),
                value: value.unwrap_or_default().to_owned().into(),
                ..KeyValue::default()
            };
            writer.add(&key, &kv.encode_to_vec()).unwrap();
        }
        writer.bucket("meta").unwrap();
        writer
            .add(b"finishedCompactRev", &revision_key(3, 0))
            .unwrap();
        writer.finish().unwrap();
    }

    #[test]
    fn only_the_checksum_covers_a_revisions_later_changes() {
        let run = tempfile::tempdir().unwrap();
        let whole = [(4, 0, Some("a")), (4, 1, Some("b")), (5, 0, Some("c"))];
        write_member(run.path(), "m1", &whole);
        write_member(run.path(), "m2", &[whole[0], whole[2]]);
        let [(_, sound), (_, partial)] = read_all(run.path()).try_into().unwrap();
        assert_eq!(sound.digests, partial.digests);
        assert_ne!(sound.checksums[0], partial.checksums[0]);
        assert_eq!(sound.checksums[1..], partial.checksums[1..]);
    }

    #[test]
    fn each_distinct_list_has_the_consecutive_revisions_since_the_compaction() {
        let run = tempfile::tempdir().unwrap();
        let sound = [
            (2, 0, Some("a")),
            (4, 0, Some("b")),
            (4, 1, Some("c")),
            (5, 0, None),
        ];
        write_member(run.path(), "m1", &sound);
        write_member(run.path(), "m2", &[(4, 0, None), (6, 0, Some("d"))]);
        write_member(run.path(), "m3", &sound);
        std::fs::create_dir(run.path().join("members/m4")).unwrap();

        let all = read_all(run.path());
        assert_eq!(all.len(), 3);
        let lists = distinct(all);
        let lists = lists
            .iter()
            .map(|(name, list)| (name.as_str(), list.first, list.digests.clone()));
        let put = StoredRevisions::digest(b"k", Some(b"b"));
        let delete = StoredRevisions::digest(b"k", None);
        assert_eq!(
            lists.collect::<Vec<_>>(),
            [("m1", 4, vec![put, delete]), ("m2", 4, vec![delete])]
        );
    }
}
