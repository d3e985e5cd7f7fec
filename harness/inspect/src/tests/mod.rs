//! Diagnoses of synthetic members of etcd 3.7, which needs no snapshot files. `oracle` tests real ones.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use api::pb::authpb::User;
use api::pb::etcdserverpb::PutRequest;
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::InternalRequest;
use datadir::{WalWriter, Writer};
use prost::Message as _;
use reports::inspection::{AdviceKind, Answer, FindingKind, Inspection, Verdict, Wrong};

use crate::{Options, inspect};

mod defects;
mod forced;
mod known;
mod lag;
mod membership;
mod pending;
mod releases;
mod repair;
mod restore;
mod rows;
mod salvage;
mod startup;

/// Entry N puts a key of its own, at revision N + 1. The WAL is purged up to entry 10, and has a snapshot at 15.
#[derive(Clone, Copy)]
struct Files {
    /// The number of entries that the database has the writes of, and its consistent index.
    writes: u64,
    applied: u64,
    logged: u64,
    /// The number of entries at the end of the WAL that are after its commit index.
    uncommitted: u64,
    compacted: i64,
    changed_value: u64,
    /// An entry that etcd rejected because its put names lease 7. The database has that lease from a later grant.
    rejected: Option<u64>,
    /// The number of entries from the start of the log that the WAL has before a gap.
    before_gap: u64,
    user: &'static str,
    cluster_id: u64,
    version: &'static str,
    /// An entry whose write the database lacks.
    lost: Option<u64>,
    /// Changes the requests in the WAL. Their writes must stay the same.
    rewrite: fn(u64, &mut InternalRequest),
}

const HEALTHY: Files = Files {
    writes: 30,
    applied: 30,
    logged: 30,
    uncommitted: 0,
    compacted: 0,
    changed_value: 0,
    rejected: None,
    before_gap: 0,
    user: "alice",
    cluster_id: 0xc1,
    version: "3.7.0",
    lost: None,
    rewrite: |_, _| {},
};

fn put(index: u64) -> PutRequest {
    PutRequest {
        key: format!("k{index}").into(),
        value: format!("v{index}").into(),
        ..Default::default()
    }
}

fn revision_key(revision: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

impl Files {
    fn write(self, dir: &Path, id: u64) -> std::io::Result<()> {
        let first = if self.before_gap > 0 { 0 } else { 11 };
        let mut wal = WalWriter::create(&dir.join("member/wal"), id, self.cluster_id, first)?;
        for index in (1..=self.before_gap).chain(11..=self.logged) {
            let mut request = InternalRequest {
                put: Some(PutRequest {
                    lease: if self.rejected == Some(index) { 7 } else { 0 },
                    ..put(index)
                }),
                ..Default::default()
            };
            (self.rewrite)(index, &mut request);
            wal.request(2, index, request)?;
            if index == self.before_gap {
                wal.commit(2, index)?;
            }
        }
        wal.snapshot(2, 15)?;
        wal.commit(2, self.logged - self.uncommitted)?;
        wal.finish()?;

        let applied =
            (1..=self.writes).filter(|index| ![self.rejected, self.lost].contains(&Some(*index)));
        let rows = applied.zip(2..).map(|(index, revision)| {
            let PutRequest { key, mut value, .. } = put(index);
            value.extend((index == self.changed_value).then_some(b'!'));
            KeyValue {
                key,
                value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                lease: 0,
            }
        });
        self.write_database(dir, rows, self.rejected.is_some())
    }

    fn write_database(
        self,
        dir: &Path,
        rows: impl Iterator<Item = KeyValue>,
        has_lease: bool,
    ) -> std::io::Result<()> {
        fs::create_dir_all(dir.join("member/snap"))?;
        let mut writer = Writer::create(&dir.join("member/snap/db"))?;
        writer.bucket("authUsers")?;
        writer.add(
            self.user.as_bytes(),
            &User {
                name: self.user.into(),
                ..Default::default()
            }
            .encode_to_vec(),
        )?;
        writer.bucket("cluster")?;
        writer.add(b"clusterVersion", self.version.as_bytes())?;
        writer.bucket("key")?;
        for kv in rows {
            writer.add(&revision_key(kv.mod_revision), &kv.encode_to_vec())?;
        }
        if has_lease {
            writer.bucket("lease")?;
            // The protobuf encoding of ID 7 and a TTL of 60 s.
            writer.add(&7_i64.to_be_bytes(), &[0x08, 7, 0x10, 60])?;
        }
        writer.bucket("members")?;
        for id in 0xa1..=0xa3 {
            let number = id - 0xa0;
            let urls = format!(
                r#""peerURLs":["http://h{number}:2380"],"clientURLs":["http://h{number}:2379"]"#
            );
            writer.add(
                format!("{id:x}").as_bytes(),
                format!(r#"{{"id":{id},"name":"m{number}",{urls}}}"#).as_bytes(),
            )?;
        }
        writer.bucket("meta")?;
        writer.add(b"consistent_index", &self.applied.to_be_bytes())?;
        writer.add(b"finishedCompactRev", &revision_key(self.compacted))?;
        writer.add(b"term", &2_u64.to_be_bytes())?;
        writer.finish()?;
        // A member's database has no checksum at its end.
        let database = fs::File::options()
            .write(true)
            .open(dir.join("member/snap/db"))?;
        database.set_len(database.metadata()?.len() - 32)
    }
}

fn write_members(dir: &Path, members: &[Files]) -> Vec<PathBuf> {
    let write = |(number, files): (u64, &Files)| {
        let path = dir.join(format!("m{number}"));
        files.write(&path, 0xa0 + number).unwrap();
        path
    };
    (1..).zip(members).map(write).collect()
}

/// A bucket, a key and a value.
type RawRow = (&'static str, Vec<u8>, Vec<u8>);

/// A member whose rows and entries are given as bytes. Its WAL starts at entry 1.
#[derive(Clone, Default)]
struct RawFiles {
    version: &'static str,
    rows: Vec<RawRow>,
    /// Whether each entry is a membership change, and its data.
    entries: Vec<(bool, Vec<u8>)>,
    applied: u64,
    uncommitted: u64,
}

impl RawFiles {
    fn write(&self, dir: &Path, id: u64) -> PathBuf {
        const ENTRY_RECORD: i64 = 2;
        let dir = dir.join(format!("m{id}"));
        let mut wal = WalWriter::create(&dir.join("member/wal"), id, 0xc1, 0).unwrap();
        for (index, (is_change, data)) in (1..).zip(&self.entries) {
            let entry = api::pb::storagepb::Entry {
                r#type: i32::from(*is_change),
                term: 2,
                index,
                data: data.clone(),
            };
            wal.record(ENTRY_RECORD, entry.encode_to_vec()).unwrap();
        }
        wal.commit(2, self.entries.len() as u64 - self.uncommitted)
            .unwrap();
        wal.finish().unwrap();

        let path = dir.join("member/snap/db");
        fs::create_dir(dir.join("member/snap")).unwrap();
        let defaults: [RawRow; 3] = [
            ("cluster", "clusterVersion".into(), self.version.into()),
            (
                "meta",
                "consistent_index".into(),
                self.applied.to_be_bytes().into(),
            ),
            ("meta", "term".into(), 2_u64.to_be_bytes().into()),
        ];
        let mut writer = Writer::create(&path).unwrap();
        for bucket in datadir::BUCKETS {
            let rows = defaults.iter().chain(&self.rows);
            let rows = rows.filter(|(name, ..)| *name == bucket);
            let rows: BTreeMap<_, _> = rows.map(|(_, key, value)| (key, value)).collect();
            writer.bucket(bucket).unwrap();
            for (key, value) in rows {
                writer.add(key, value).unwrap();
            }
        }
        writer.finish().unwrap();
        let database = startup::open_for_writing(&path);
        database
            .set_len(database.metadata().unwrap().len() - 32)
            .unwrap();
        dir
    }

    /// Inspects these members, which all have the same files.
    fn inspect(&self, ids: &[u64], release: Option<&str>) -> Inspection {
        let dir = tempfile::tempdir().unwrap();
        let paths: Vec<_> = ids.iter().map(|id| self.write(dir.path(), *id)).collect();
        releases::inspect_on(&paths, release)
    }
}

/// Inspects the members, and checks that the order of the arguments does not change who is accused.
fn diagnose(members: &[Files]) -> Inspection {
    let dir = tempfile::tempdir().unwrap();
    let mut paths = write_members(dir.path(), members);
    let found = inspect(&paths, &Options::default()).unwrap();
    paths.reverse();
    let reversed = inspect(&paths, &Options::default()).unwrap();
    assert!(kinds(&found).iter().eq(kinds(&reversed).iter().rev()));
    assert_eq!(
        (found.verdict, &found.advice),
        (reversed.verdict, &reversed.advice)
    );
    found
}

fn kinds(found: &Inspection) -> Vec<Option<FindingKind>> {
    found
        .members
        .iter()
        .map(|member| member.findings.first().map(|finding| finding.kind))
        .collect()
}

fn commands(found: &Inspection) -> Vec<&str> {
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    steps.filter_map(|step| step.command.as_deref()).collect()
}

#[test]
fn lag_and_a_live_copy_pass_and_absent_voters_are_named() {
    let lagging = Files {
        writes: 20,
        applied: 20,
        logged: 22,
        ..HEALTHY
    };
    let live_copy = Files {
        logged: 27,
        compacted: 25,
        ..HEALTHY
    };
    let found = diagnose(&[HEALTHY, lagging, live_copy]);
    assert_eq!(
        (found.verdict, found.replayed),
        (Verdict::Same, 3),
        "{found:?}"
    );
    assert!(found.members[1].notes[0].contains("lags 8 entries"));

    assert!(diagnose(&[live_copy]).left.is_none());

    let found = diagnose(&[HEALTHY]);
    assert!(found.left.is_some());
    assert_eq!(
        (
            found.verdict,
            found.coverage.voters_read,
            found.coverage.voters
        ),
        (Verdict::Same, 1, 3)
    );
    assert_eq!(found.coverage.absent, ["m2 (a2)", "m3 (a3)"]);
    assert_eq!(found.members[0].answers.takes_writes, Answer::Unknown);
}

#[test]
fn a_lease_granted_after_the_end_of_a_live_copys_wal_does_not_make_a_rejected_put_look_lost() {
    let found = diagnose(&[Files {
        logged: 27,
        rejected: Some(20),
        ..HEALTHY
    }]);
    assert_eq!(
        (found.verdict, found.replayed),
        (Verdict::Same, 1),
        "{found:?}"
    );
}

#[test]
fn entries_before_a_gap_in_the_wal_prove_a_changed_value() {
    for compacted in [0, 20] {
        for (changed_value, right_data) in [(0, Answer::Yes), (3, Answer::No)] {
            let found = diagnose(&[Files {
                before_gap: 5,
                changed_value,
                compacted,
                ..HEALTHY
            }]);
            assert_eq!(found.members[0].answers.right_data, right_data, "{found:?}");
        }
    }
}

#[test]
fn a_purged_wal_proves_a_lost_or_changed_write_without_other_members() {
    for compacted in [0, 20, 30] {
        let found = diagnose(&[Files {
            writes: 29,
            compacted,
            ..HEALTHY
        }]);
        assert_eq!(
            found.members[0].wrong,
            Some(Wrong::Lost { entry: 30 }),
            "compacted at {compacted}"
        );
        for changed_value in [11, 17, 30] {
            let found = diagnose(&[Files {
                changed_value,
                compacted,
                ..HEALTHY
            }]);
            assert_eq!(
                found.members[0].answers.right_data,
                Answer::No,
                "{changed_value}, {compacted}"
            );
        }
    }
    let found = diagnose(&[Files {
        applied: 27,
        ..HEALTHY
    }]);
    assert_eq!(
        found.members[0].wrong,
        Some(Wrong::Twice {
            from: 28,
            to: 30,
            becomes: 34,
            instead: 31
        })
    );
}

#[test]
fn an_entry_is_named_as_the_first_difference_only_if_a_compaction_cannot_hide_an_earlier_one() {
    let since = |faulty: Files, compacted| {
        let sound = Files {
            compacted,
            before_gap: 10,
            ..HEALTHY
        };
        let faulty = Files {
            before_gap: 10,
            ..faulty
        };
        let found = diagnose(&[sound, sound, faulty]);
        found.since.unwrap().entry
    };
    let lost = |compacted| Files {
        lost: Some(20),
        compacted,
        ..HEALTHY
    };
    assert_eq!(since(lost(0), 0), Some(20));
    assert_eq!(since(lost(0), 25), Some(20));
    assert_eq!(since(lost(25), 25), None);
    let changed = Files {
        changed_value: 20,
        compacted: 25,
        ..HEALTHY
    };
    assert_eq!(since(changed, 25), Some(20));
}

#[test]
fn revisions_that_fell_behind_before_a_compaction_identify_no_bug() {
    let dir = tempfile::tempdir().unwrap();
    let behind = Files {
        lost: Some(20),
        compacted: 23,
        before_gap: 10,
        version: "3.5.0",
        ..HEALTHY
    };
    let paths = write_members(dir.path(), &[behind]);
    let found = inspect(&paths, &Options::for_release("3.5.5".parse().unwrap())).unwrap();
    assert!(found.bug.is_none(), "{found:?}");
    assert!(found.missing.concat().contains("#17780"), "{found:?}");
}

#[test]
fn empty_databases_do_not_excuse_a_member_that_differs_from_the_wal() {
    let empty = Files {
        writes: 0,
        applied: 0,
        before_gap: 10,
        ..HEALTHY
    };
    let ahead = Files {
        writes: 35,
        ..empty
    };
    let found = diagnose(&[ahead, empty, empty]);
    assert_eq!(found.members[0].answers.right_data, Answer::No);
}

#[test]
fn a_lag_of_one_entry_does_not_explain_many_missing_revisions() {
    // None of its rows is in the WAL, so there is no replay.
    let stuck = Files {
        writes: 8,
        applied: 29,
        compacted: 9,
        ..HEALTHY
    };
    let found = diagnose(&[HEALTHY, HEALTHY, stuck]);
    assert_eq!(kinds(&found), [None, None, Some(FindingKind::DataDiffers)]);
    assert_eq!(found.since.unwrap().revision, 10);
}

#[test]
fn a_majority_names_a_suspect_but_decides_nothing() {
    let changed = Files {
        changed_value: 3,
        ..HEALTHY
    };
    let found = diagnose(&[
        HEALTHY,
        changed,
        Files {
            writes: 20,
            applied: 20,
            ..HEALTHY
        },
    ]);
    assert_eq!(kinds(&found), [None, Some(FindingKind::DataDiffers), None]);
    assert_eq!((found.keys_differ, found.keys[0].key.as_str()), (1, "k3"));
    assert_eq!(found.advice[0].kind, AdviceKind::KeepAll);

    let found = diagnose(&[HEALTHY, changed]);
    assert_eq!(
        (found.verdict, kinds(&found)),
        (Verdict::Differ, vec![None, None])
    );
    assert_eq!(found.advice[0].kind, AdviceKind::KeepAll);

    let found = diagnose(&[
        Files {
            user: "mallory",
            ..HEALTHY
        },
        HEALTHY,
        HEALTHY,
    ]);
    assert_eq!(
        kinds(&found),
        [Some(FindingKind::BucketDiffers), None, None]
    );
}

#[test]
fn without_a_quorum_the_advice_starts_from_the_sound_member() {
    let stale = Files {
        writes: 12,
        applied: 12,
        ..HEALTHY
    };
    let found = diagnose(&[
        stale,
        HEALTHY,
        Files {
            cluster_id: 0xc2,
            ..HEALTHY
        },
    ]);
    assert_eq!(
        kinds(&found),
        [
            Some(FindingKind::DatabaseStale),
            None,
            Some(FindingKind::OtherCluster)
        ]
    );
    assert_eq!(found.members[1].answers.takes_writes, Answer::No);
    let commands = commands(&found);
    assert!(commands[0].starts_with("cp -a "));
    assert!(
        commands[1].starts_with("etcd --name m2 ") && commands[1].ends_with("--force-new-cluster")
    );
    assert!(
        commands
            .iter()
            .all(|command| !command.contains("member remove"))
    );
}

#[test]
fn a_separate_wal_directory_is_asked_for_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(
        dir.path(),
        &[Files {
            writes: 29,
            ..HEALTHY
        }],
    );
    let wal_dir = dir.path().join("fast disk");
    fs::rename(paths[0].join("member/wal"), &wal_dir).unwrap();
    let found = inspect(&paths, &Options::default()).unwrap();
    assert!(found.verdict == Verdict::Unknown && found.missing[0].contains("--wal-dir"));

    let options = Options {
        wal_dirs: vec![wal_dir],
        ..Options::default()
    };
    assert_eq!(inspect(&paths, &options).unwrap().verdict, Verdict::Differ);
    let options = Options {
        wal_dirs: vec![dir.path().to_owned()],
        ..Options::default()
    };
    assert!(
        inspect(&paths, &options)
            .unwrap_err()
            .to_string()
            .contains("no WAL file")
    );
}

#[test]
fn an_older_release_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), &[HEALTHY]);
    let found = inspect(&paths, &Options::for_release("3.6.17".parse().unwrap())).unwrap();
    assert!(
        found.members[0]
            .findings
            .iter()
            .any(|finding| finding.kind == FindingKind::WrongRelease)
    );
    assert_eq!(
        (found.members[0].answers.starts, found.advice[0].kind),
        (Answer::No, AdviceKind::ChangeRelease)
    );
}

#[test]
fn members_are_named_by_the_parts_of_their_paths_that_differ() {
    let names = |paths: &[&str]| crate::names(&Vec::from_iter(paths.iter().map(PathBuf::from)));
    assert_eq!(names(&["m1/data", "m2/data"]), ["m1", "m2"]);
    assert_eq!(names(&["/a/x", "/a/y/z", "/a/w"]), ["x", "y/z", "w"]);
    assert_eq!(names(&["/var/lib/etcd"]), ["/var/lib/etcd"]);
    assert_eq!(names(&["a", "a"]), ["a", "a"]);
}
