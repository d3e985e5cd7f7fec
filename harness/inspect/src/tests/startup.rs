//! Files that look healthy, but on which etcd does not start or lacks writes.

use std::time::{Duration, SystemTime};

use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};

use super::*;

/// Inspects one member after `change` has modified its data directory.
fn diagnose_changed(files: Files, change: impl FnOnce(&Path)) -> Inspection {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), &[files]);
    change(&paths[0]);
    inspect(&paths, &Options::default()).unwrap()
}

pub(super) fn wal_file(member: &Path) -> PathBuf {
    let mut files = datadir::wal_files(&member.join("member/wal")).unwrap();
    files.remove(0).path
}

pub(super) fn open_for_writing(path: &Path) -> fs::File {
    fs::File::options().write(true).open(path).unwrap()
}

/// Replaces the WAL with one that has a transaction as entry 31.
fn append_txn(member: &Path, operations: [Request; 2]) {
    fs::remove_dir_all(member.join("member/wal")).unwrap();
    let mut wal = WalWriter::create(&member.join("member/wal"), 0xa1, 0xc1, 11).unwrap();
    let success = operations.map(|request| RequestOp {
        request: Some(request),
    });
    let txn = TxnRequest {
        success: success.into(),
        ..Default::default()
    };
    for index in 11..=31 {
        let request = InternalRequest {
            put: (index < 31).then(|| put(index)),
            txn: (index == 31).then(|| txn.clone()),
            ..Default::default()
        };
        wal.request(2, index, request).unwrap();
    }
    wal.snapshot(2, 15).unwrap();
    wal.commit(2, 31).unwrap();
    wal.finish().unwrap();
}

#[test]
fn an_unapplied_entry_that_is_not_modelled_is_not_a_pass() {
    for (second, verdict) in [(31, Verdict::Unknown), (32, Verdict::Same)] {
        let operations = [31, second].map(|index| Request::RequestPut(put(index)));
        let found = diagnose_changed(HEALTHY, |member| append_txn(member, operations));
        assert_eq!(found.verdict, verdict, "{found:?}");
    }
}

#[test]
fn a_transaction_that_reads_at_a_negative_revision_may_be_rejected() {
    let read = Request::RequestRange(RangeRequest {
        key: "k1".into(),
        revision: -7,
        ..Default::default()
    });
    let files = Files {
        applied: 31,
        ..HEALTHY
    };
    let operations = [Request::RequestPut(put(31)), read];
    let found = diagnose_changed(files, |member| append_txn(member, operations));
    assert_eq!(found.verdict, Verdict::Same, "{found:?}");
}

#[test]
fn a_truncated_wal_passes_only_if_etcd_repaired_it() {
    let behind = Files {
        writes: 20,
        applied: 20,
        ..HEALTHY
    };
    for (extra, has_original, verdict) in [
        (0, true, Verdict::Same),
        (0, false, Verdict::Unknown),
        (11, true, Verdict::Unknown),
    ] {
        let found = diagnose_changed(behind, |member| {
            let path = wal_file(member);
            let mut file = fs::File::open(&path).unwrap();
            let mut header = [0; 8];
            let mut end = 0;
            while std::io::Read::read_exact(&mut file, &mut header).is_ok() && header != [0; 8] {
                let length = u64::from_le_bytes(header) << 8 >> 8;
                end += 8 + length.next_multiple_of(8);
                std::io::Seek::seek(&mut file, std::io::SeekFrom::Start(end)).unwrap();
            }
            let file = open_for_writing(&path);
            std::os::unix::fs::FileExt::write_all_at(&file, &[64], end).unwrap();
            file.set_len(end + extra).unwrap();
            if has_original {
                fs::write(path.with_extension("wal.broken"), "").unwrap();
            }
        });
        assert_eq!(found.verdict, verdict, "{extra}, {has_original}: {found:?}");
    }
}

#[test]
fn an_implausible_gap_is_not_taken_for_a_live_copy() {
    for (applied, seconds, verdict) in [
        (33, 5, Verdict::Same),
        (33, 86_400, Verdict::Damaged),
        (1 << 32, 5, Verdict::Damaged),
    ] {
        let found = diagnose_changed(Files { applied, ..HEALTHY }, |member| {
            let now = SystemTime::now();
            let set = |path: PathBuf, time| open_for_writing(&path).set_modified(time).unwrap();
            set(member.join("member/snap/db"), now);
            set(wal_file(member), now - Duration::from_secs(seconds));
        });
        assert_eq!(found.verdict, verdict, "{applied}, {seconds}: {found:?}");
    }
}

#[test]
fn a_proxy_directory_is_moved_aside() {
    let found = diagnose_changed(HEALTHY, |member| {
        fs::create_dir(member.join("proxy")).unwrap();
    });
    assert_eq!(found.members[0].answers.starts, Answer::No);
    assert!(commands(&found)[0].ends_with("/proxy.unused"));
}

#[test]
fn a_database_that_is_a_fifo_is_not_opened() {
    let found = diagnose_changed(HEALTHY, |member| {
        let path = member.join("member/snap/db");
        fs::remove_file(&path).unwrap();
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    });
    assert!(found.missing[0].contains("not a regular file"), "{found:?}");
}

#[test]
fn copies_of_one_member_have_one_vote_and_one_replacement() {
    let dir = tempfile::tempdir().unwrap();
    let inspect_copies = |name: &str, changed_value| {
        let paths = ["m1", "m2", "copy"].map(|part| dir.path().join(name).join(part));
        let changed = Files {
            changed_value,
            ..HEALTHY
        };
        HEALTHY.write(&paths[0], 0xa1).unwrap();
        changed.write(&paths[1], 0xa2).unwrap();
        changed.write(&paths[2], 0xa2).unwrap();
        inspect(&paths, &Options::default()).unwrap()
    };
    assert_eq!(kinds(&inspect_copies("old value", 3)), [None; 3]);
    let found = inspect_copies("value in the WAL", 25);
    let removals = commands(&found).join("\n").matches("member remove").count();
    assert_eq!(removals, 1, "{found:?}");
}

#[test]
fn commands_do_not_use_an_archive_as_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let lost_write = Files {
        writes: 29,
        ..HEALTHY
    };
    let paths = write_members(dir.path(), &[lost_write]);
    let archive = dir.path().join("node.tar");
    let mut builder = tar::Builder::new(fs::File::create(&archive).unwrap());
    builder.append_dir_all("etcd", &paths[0]).unwrap();
    builder.finish().unwrap();
    let commands = commands(&inspect(&[archive], &Options::default()).unwrap()).join("\n");
    assert!(
        commands.contains("mv DATA_DIR/member") && !commands.contains("node.tar"),
        "{commands}"
    );
}
