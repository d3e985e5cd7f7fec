//! Members at different indexes, and the causes that are named for a difference.

use std::collections::BTreeMap;

use api::pb::storagepb::Entry;

use super::restore::ENTRY;
use super::*;

/// A member whose WAL starts with three membership changes.
#[derive(Clone, Default)]
struct History {
    /// The writes in the backup from which the member was restored.
    backup: Vec<PutRequest>,
    /// The requests of entries 4 and later.
    logged: Vec<PutRequest>,
    /// The writes that the member executed, if they differ from `logged`.
    executed: Option<Vec<PutRequest>>,
    /// The consistent index, if it is not that of the last entry.
    applied: Option<u64>,
    compacted: i64,
}

fn puts(numbers: impl IntoIterator<Item = u64>) -> Vec<PutRequest> {
    numbers.into_iter().map(put).collect()
}

impl History {
    fn new(backup: Vec<PutRequest>, logged: Vec<PutRequest>) -> Self {
        Self {
            backup,
            logged,
            ..Self::default()
        }
    }

    fn write(&self, dir: &Path, id: u64) -> std::io::Result<()> {
        let mut wal = WalWriter::create(&dir.join("member/wal"), id, HEALTHY.cluster_id, 0)?;
        for index in 1..=3 {
            let change = Entry {
                r#type: 1,
                term: 1,
                index,
                data: Vec::new(),
            };
            wal.record(ENTRY, change.encode_to_vec())?;
        }
        if !self.backup.is_empty() {
            wal.snapshot(1, 3)?;
        }
        for (index, put) in (4..).zip(&self.logged) {
            wal.request(
                2,
                index,
                InternalRequest {
                    put: Some(put.clone()),
                    ..Default::default()
                },
            )?;
        }
        let last = 3 + self.logged.len() as u64;
        wal.commit(2, last)?;
        wal.finish()?;

        let mut current = BTreeMap::new();
        let writes = self
            .backup
            .iter()
            .chain(self.executed.as_ref().unwrap_or(&self.logged));
        let rows = writes.zip(2..).map(|(put, revision)| {
            let kv = current.entry(&put.key).or_insert(KeyValue {
                key: put.key.clone(),
                create_revision: revision,
                ..Default::default()
            });
            kv.mod_revision = revision;
            kv.version += 1;
            if !put.ignore_value {
                kv.value.clone_from(&put.value);
            }
            kv.clone()
        });
        let files = Files {
            applied: self.applied.unwrap_or(last),
            compacted: self.compacted,
            ..HEALTHY
        };
        files.write_database(dir, rows, false)
    }
}

fn inspect_histories(histories: &[&History]) -> Inspection {
    let dir = tempfile::tempdir().unwrap();
    let mut paths = Vec::new();
    for (number, history) in (1..).zip(histories) {
        let path = dir.path().join(format!("m{number}"));
        history.write(&path, 0xa0 + number).unwrap();
        paths.push(path);
    }
    inspect(&paths, &Options::default()).unwrap()
}

fn says_that_first_lags(found: &Inspection) -> bool {
    found.members[0]
        .notes
        .iter()
        .any(|note| note.contains("behind"))
}

#[test]
fn a_member_that_was_restored_alone_does_not_lag_and_is_replaced() {
    for saved in [5, 8] {
        let restored = History::new(puts(1..=saved), Vec::new());
        let original = History::new(Vec::new(), puts(1..=8));
        let found = inspect_histories(&[&restored, &original, &original]);
        assert_eq!(kinds(&found), [Some(FindingKind::DataDiffers), None, None]);
        assert_eq!(found.advice[0].kind, AdviceKind::ReplaceMember);
        assert!(!says_that_first_lags(&found));

        let found = inspect_histories(&[&restored, &restored, &original]);
        assert_eq!(
            (found.verdict, kinds(&found)[2]),
            (Verdict::Differ, None),
            "{found:?}"
        );
    }
}

#[test]
fn an_unstarted_member_lags_only_if_it_has_the_backup_of_the_others() {
    for compacted in [0, 12, 16] {
        let started = History {
            compacted,
            ..History::new(puts(1..=5), puts(6..=15))
        };
        for (saved, verdict) in [
            (4, Verdict::Differ),
            (5, Verdict::Same),
            (6, Verdict::Differ),
        ] {
            let unstarted = History::new(puts(1..=saved), Vec::new());
            let found = inspect_histories(&[&unstarted, &started, &started]);
            assert_eq!(found.verdict, verdict, "{saved}, {compacted}: {found:?}");
            assert_eq!(says_that_first_lags(&found), verdict == Verdict::Same);
        }
    }
}

#[test]
fn a_restored_member_does_not_pass_beside_a_purged_wal() {
    for (saved, verdict) in [(5, Verdict::Unknown), (20, Verdict::Differ)] {
        let dir = tempfile::tempdir().unwrap();
        let mut paths = write_members(dir.path(), &[HEALTHY, HEALTHY]);
        paths.insert(0, dir.path().join("m3"));
        History::new(puts(1..=saved), Vec::new())
            .write(&paths[0], 0xa3)
            .unwrap();
        let found = inspect(&paths, &Options::default()).unwrap();
        assert_eq!(found.verdict, verdict, "{found:?}");
        assert!(!says_that_first_lags(&found));
    }
}

#[test]
fn a_put_with_ignore_value_does_not_change_the_cause() {
    for position in 1..14 {
        let mut logged = puts(1..=14);
        logged[position] = PutRequest {
            value: Vec::new(),
            ignore_value: true,
            ..put(1)
        };
        let cause = |parts: [&[PutRequest]; 2]| {
            let history = History {
                executed: Some(parts.concat()),
                ..History::new(Vec::new(), logged.clone())
            };
            inspect_histories(&[&history]).members.remove(0).wrong
        };
        let skipped = cause([&logged[..7], &logged[9..]]);
        assert_eq!(skipped, Some(Wrong::Lost { entry: 11 }), "{position}");
        let repeated = cause([&logged[..7], &logged[5..]]);
        assert_eq!(
            repeated,
            Some(Wrong::Again {
                from: 9,
                revision: 9,
                instead: 15
            }),
            "{position}"
        );
    }
}

#[test]
fn a_repetition_after_the_consistent_index_is_found() {
    let history = History {
        executed: Some(puts((1..=7).chain(1..=7))),
        applied: Some(0),
        ..History::new(Vec::new(), puts(1..=20))
    };
    let found = inspect_histories(&[&history]);
    assert_eq!(
        found.members[0].wrong,
        Some(Wrong::Again {
            from: 4,
            revision: 9,
            instead: 21
        })
    );
}
