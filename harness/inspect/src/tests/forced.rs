//! A member from whose WAL `--force-new-cluster` has cut applied entries.

use api::pb::etcdserverpb::request_op::Request::RequestPut;
use api::pb::etcdserverpb::{Compare, RequestOp, TxnRequest, compare};
use checker::history::{DefectSymptom, EffectKind};

use super::*;

const OLD: Files = Files {
    version: "3.5.0",
    ..HEALTHY
};

/// Writes a member whose entries 10 and 20 were overwritten by forced starts.
fn write_forced(dir: &Path, files: Files) -> Vec<PathBuf> {
    const ENTRY_RECORD: i64 = 2;
    let paths = write_members(dir, &[files]);
    let wal_dir = paths[0].join("member/wal");
    fs::remove_dir_all(&wal_dir).unwrap();
    let mut wal = WalWriter::create(&wal_dir, 0xa1, files.cluster_id, 0).unwrap();
    wal.snapshot(0, 0).unwrap();
    for index in 1..=30 {
        let mut request = InternalRequest {
            put: Some(put(index)),
            ..Default::default()
        };
        (files.rewrite)(index, &mut request);
        wal.request(2, index, request).unwrap();
        if [10, 20].contains(&index) {
            // The protobuf encoding of a removal of member 9, without a request ID.
            let data = vec![0x10, 1, 0x18, 9];
            let removal = api::pb::storagepb::Entry {
                r#type: 1,
                term: 2,
                index,
                data,
            };
            wal.record(ENTRY_RECORD, removal.encode_to_vec()).unwrap();
        }
    }
    wal.commit(2, 30).unwrap();
    wal.finish().unwrap();
    paths
}

#[test]
fn the_bug_is_named_only_if_dropped_entries_explain_the_database() {
    for (lost, compacted, is_named) in [
        (None, 0, true),
        (None, 25, true),
        (Some(20), 25, true),
        (Some(5), 0, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let paths = write_forced(
            dir.path(),
            Files {
                lost,
                compacted,
                ..OLD
            },
        );
        let found = releases::inspect_on(&paths, Some("3.5.16"));
        let name = found.bug.as_ref().map(|bug| bug.name.as_str());
        assert_eq!(name == Some("etcd PR 20071"), is_named, "{found:?}");
    }
}

#[test]
fn a_later_defect_is_still_found() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_forced(dir.path(), Files { applied: 25, ..OLD });
    let expected = [
        EffectKind::Defect {
            symptom: DefectSymptom::AppliedTwice,
            entry: Some(26),
        },
        EffectKind::ReadFiles {
            index: 30,
            revision: 31,
        },
    ];
    assert_eq!(crate::find_defects(&paths[0], false).unwrap(), expected);
}

#[test]
fn a_salvage_keeps_the_dropped_writes_even_if_the_wal_reaches_the_same_revision() {
    // Entries 25 and 26 write only on a member that lacks entry 10.
    let rewrite = |index, request: &mut InternalRequest| {
        if [25, 26].contains(&index) {
            let is_absent = Compare {
                key: put(10).key,
                target_union: Some(compare::TargetUnion::Version(0)),
                ..Default::default()
            };
            request.txn = Some(TxnRequest {
                compare: vec![is_absent],
                success: vec![RequestOp {
                    request: request.put.take().map(RequestPut),
                }],
                failure: Vec::new(),
            });
        }
    };
    let dir = tempfile::tempdir().unwrap();
    let paths = write_forced(
        dir.path(),
        Files {
            lost: Some(25),
            rejected: Some(26),
            rewrite,
            ..OLD
        },
    );
    let found = releases::inspect_on(&paths, Some("3.5.16"));
    assert!(found.bug.is_some(), "{found:?}");
    let saved = dir.path().join("saved.db");
    let files = crate::Files::find(&paths).unwrap();
    crate::salvage_member(
        &files,
        &Options::default(),
        fs::File::create_new(&saved).unwrap(),
    )
    .unwrap();
    assert!(
        fs::read(saved)
            .unwrap()
            .windows(3)
            .any(|bytes| bytes == b"v10")
    );
}

#[test]
fn a_member_that_matches_the_cut_wal_lacks_the_dropped_writes() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let built_from_wal = Files {
        lost: Some(10),
        rejected: Some(20),
        ..OLD
    };
    let mut paths = write_forced(dirs[0].path(), built_from_wal);
    paths.extend(write_forced(dirs[1].path(), OLD));
    let found = format!("{:?}", releases::inspect_on(&paths, Some("3.5.16")));
    assert!(found.contains("lacks the writes of the dropped"), "{found}");
}
