//! Records the revisions in stopped members' databases, from which the checker learns where writes without a response
//! took effect.

use std::path::Path;

use checker::history::{Effect, EffectKind, ObservationRecord, StoredRevisions};
use client::recorder::Recorder;
use datadir::{Database, Member};

use crate::judging::member_dirs;

/// A larger database is not read, so that the time and the size of the record do not grow with the data.
const DATABASE_BYTES_MAX: u64 = 32 << 20;

/// Records each distinct list once. `dir` is the run directory.
pub(super) async fn record(dir: &Path, recorder: &Recorder) -> anyhow::Result<()> {
    let dir = dir.to_owned();
    for (name, list) in tokio::task::spawn_blocking(move || read_all(&dir)).await? {
        let kind = EffectKind::StoredRevisions(list);
        let effect = Effect::new(recorder.clock().now(), &name, kind);
        recorder.observe(ObservationRecord::Effect(effect)).await?;
    }
    Ok(())
}

/// Each distinct list, with the first member that has it.
fn read_all(dir: &Path) -> Vec<(String, StoredRevisions)> {
    let mut lists = Vec::new();
    for (name, member_dir) in member_dirs(dir) {
        if let Some(list) = read(&member_dir.join("data"))
            && lists.iter().all(|(_, other)| *other != list)
        {
            lists.push((name, list));
        }
    }
    lists
}

/// The revisions since the last compaction, up to the first that is missing or damaged. `None` if there are none, or if
/// the database is not etcd's or is too large.
fn read(data: &Path) -> Option<StoredRevisions> {
    let database = Database::find(data).ok()?;
    if database.size() > DATABASE_BYTES_MAX {
        return None;
    }
    let member = Member::from_database(database).ok()?;
    let rows = member.revisions().ok()?.map_while(Result::ok);
    let mut list = StoredRevisions::default();
    for row in rows.filter(|row| row.main > member.meta.compacted() && row.sub == 0) {
        if list.digests.is_empty() {
            list.first = row.main;
        }
        let is_next = row.main.checked_sub(list.first) == Some(list.digests.len() as i64);
        let Some(kv) = row.key_value().filter(|_| is_next) else {
            break;
        };
        let value = if row.is_delete {
            None
        } else {
            Some(&kv.value[..])
        };
        list.digests.push(StoredRevisions::digest(&kv.key, value));
    }
    (!list.digests.is_empty()).then_some(list)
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

        let lists = read_all(run.path());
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
