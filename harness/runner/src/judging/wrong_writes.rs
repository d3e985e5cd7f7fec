//! Finds the first write that a diverged member lacks or repeated, in its database.
//!
//! Clients rarely read such a write before it is overwritten, but the database keeps every revision until a compaction.

use std::collections::HashMap;
use std::path::Path;

use api::pb::mvccpb::KeyValue;
use prost::Message as _;
use reports::inspection::{Inspection, Verdict, Wrong};
use reports::{DatabaseEvidence, WrongWrite};
use store::backend::{Bucket, read_values};

/// The faulty members and their first wrong write, according to a replay of the WAL.
pub(super) fn of_etcd(run: &Path, found: &Inspection) -> DatabaseEvidence {
    if found.verdict != Verdict::Differ || found.replayed == 0 {
        return DatabaseEvidence::default();
    }
    let faulty: Vec<_> = found
        .members
        .iter()
        .filter_map(|member| Some((&member.name, member.wrong.as_ref()?)))
        .collect();
    let write = faulty.iter().find_map(|&(name, wrong)| {
        let write = match (wrong, &found.since) {
            (Wrong::Again { revision, .. }, _) => {
                let data = run.join("members").join(name).join("data");
                let database = datadir::Database::find(&data).ok()?;
                let member = datadir::Member::from_database(database).ok()?;
                let rows = member.revisions().ok()?;
                first_repetition(rows.map_while(|row| row.ok()?.key_value()), *revision)?
            }
            (Wrong::Lost { entry }, Some(since)) if since.entry == Some(*entry) => {
                WrongWrite::Missing {
                    revision: since.revision,
                }
            }
            _ => return None,
        };
        Some((name.clone(), write))
    });
    DatabaseEvidence {
        faulty: faulty.into_iter().map(|(name, _)| name.clone()).collect(),
        write,
    }
}

/// The first write that one of the `faulty` members of the embedded store repeated. Its WAL is not replayed.
pub(super) fn of_embedded(run: &Path, faulty: &[String], bytes_max: u64) -> DatabaseEvidence {
    let write = super::member_files::member_dirs(run)
        .into_iter()
        .filter(|(name, _)| faulty.contains(name))
        .find_map(|(name, dir)| {
            let path = dir.join("data/member/snap/db");
            let metadata = path.metadata().ok()?;
            if !metadata.is_file() || metadata.len() > bytes_max {
                return None;
            }
            let values = read_values(&std::fs::read(path).ok()?, Bucket::Key).ok()?;
            let rows = values
                .iter()
                .map_while(|value| KeyValue::decode(&value[..]).ok());
            Some((name, first_repetition(rows, 0)?))
        });
    DatabaseEvidence {
        faulty: Vec::new(),
        write,
    }
}

/// The first put from revision `start` on that brings back an earlier value of its key. The report uses it only if a
/// single request wrote that value.
fn first_repetition(rows: impl Iterator<Item = KeyValue>, start: i64) -> Option<WrongWrite> {
    let mut first_revisions = HashMap::new();
    let mut current_values = HashMap::new();
    for kv in rows {
        let previous = current_values.insert(kv.key.clone(), kv.value.clone());
        // A tombstone has no value, and a put with `ignore_value` rightly stores the current value again.
        if kv.value.is_empty() || previous.as_ref() == Some(&kv.value) {
            continue;
        }
        let revision = *first_revisions
            .entry((kv.key.clone(), kv.value))
            .or_insert(kv.mod_revision);
        if revision < kv.mod_revision && start <= kv.mod_revision {
            return Some(WrongWrite::Repeated {
                key: kv.key[..].into(),
                revision,
                again: kv.mod_revision,
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use store::backend::{Backend, Options};

    use super::*;

    #[test]
    fn a_value_is_repeated_only_if_it_returns_after_another() {
        let run = tempfile::tempdir().unwrap();
        let path = run.path().join("members/m1/data/member/snap/db");
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let options = Options {
            batch_interval: std::time::Duration::from_secs(1),
            batch_limit: 100,
            bugs: Default::default(),
        };
        let backend = Backend::open(&path, options).unwrap();
        for (mod_revision, value) in (2_i64..).zip(["a", "a", "", "b", "", "a"]) {
            let kv = KeyValue {
                key: "k".into(),
                value: value.into(),
                mod_revision,
                ..KeyValue::default()
            };
            backend.batch().put(
                Bucket::Key,
                &mod_revision.to_be_bytes(),
                &kv.encode_to_vec(),
            );
        }
        backend.force_commit();
        let find = || of_embedded(run.path(), &["m1".into()], u64::MAX).write;
        assert!(matches!(
            find(),
            Some((
                _,
                WrongWrite::Repeated {
                    revision: 2,
                    again: 7,
                    ..
                }
            ))
        ));

        backend.close();
        drop(backend);
        let file = std::fs::read(&path).unwrap();
        for length in [0, 100, 4096, file.len() / 2] {
            std::fs::write(&path, &file[..length]).unwrap();
            assert!(find().is_none(), "{length}");
        }
    }
}
