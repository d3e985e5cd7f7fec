use std::fs;
use std::ops::RangeInclusive;

use api::pb::etcdserverpb::PutRequest;
use api::pb::storagepb::InternalRequest;
use tempfile::TempDir;

use super::*;

fn append(writer: &mut WalWriter, term: u64, indexes: RangeInclusive<u64>, bytes: usize) {
    for index in indexes {
        let put = Some(PutRequest {
            key: b"k".into(),
            value: vec![7; bytes],
            ..Default::default()
        });
        writer
            .request(
                term,
                index,
                InternalRequest {
                    put,
                    ..Default::default()
                },
            )
            .unwrap();
    }
}

/// Returns the directory and the offset of the end of the records.
fn write(fill: impl FnOnce(&mut WalWriter)) -> (TempDir, usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = WalWriter::create(dir.path(), 1, 2, 0).unwrap();
    fill(&mut writer);
    (dir, writer.finish().unwrap() as usize)
}

fn terms(wal: &Wal, range: RangeInclusive<u64>) -> Vec<(u64, u64)> {
    wal.entries(range)
        .map(|entry| entry.map(|entry| (entry.index, entry.term)).unwrap())
        .collect()
}

#[test]
fn a_later_term_overwrites_entries_across_runs() {
    let (dir, _) = write(|writer| {
        append(writer, 1, 1..=30, 100_000);
        append(writer, 2, 15..=16, 10);
    });
    let wal = Wal::open(dir.path()).unwrap();
    assert_eq!((wal.first(), wal.last(), wal.end), (1, 16, WalEnd::Clean));
    assert_eq!(terms(&wal, 14..=99), [(14, 1), (15, 2), (16, 2)]);
    assert_eq!(terms(&wal, 0..=99).len(), 16);
}

#[test]
fn a_snapshot_from_the_leader_supersedes_earlier_entries_once_it_is_committed() {
    for (commit, later, expected) in [(40, 42, (41, 42)), (40, 0, (41, 40)), (5, 0, (1, 9))] {
        let (dir, _) = write(|writer| {
            append(writer, 1, 1..=9, 10);
            writer.snapshot(3, 40).unwrap();
            writer.commit(3, commit).unwrap();
            append(writer, 3, 41..=later, 10);
        });
        let wal = Wal::open(dir.path()).unwrap();
        assert_eq!((wal.first(), wal.last()), expected);
        assert!(!wal.is_restored());
    }
}

#[test]
fn only_committed_entries_are_read_from_before_each_gap() {
    let (dir, _) = write(|writer| {
        append(writer, 1, 1..=4, 10);
        writer.commit(1, 2).unwrap();
        // This snapshot replaces entry 3, which has another term.
        writer.snapshot(2, 3).unwrap();
        writer.commit(2, 3).unwrap();
        append(writer, 2, 4..=6, 10);
        writer.commit(2, 5).unwrap();
        // Old releases save the commit index first.
        writer.commit(3, 40).unwrap();
        writer.snapshot(3, 40).unwrap();
        append(writer, 3, 41..=42, 10);
        writer.commit(3, 41).unwrap();
    });
    let wal = Wal::open(dir.path()).unwrap();
    let entries = wal.committed_entries().map(Result::unwrap);
    let found: Vec<_> = entries.map(|entry| (entry.index, entry.term)).collect();
    assert_eq!(found, [(1, 1), (2, 1), (4, 2), (5, 2), (41, 3)]);
}

#[test]
fn each_kind_of_end_is_recognised() {
    let (dir, end) = write(|writer| {
        for index in 1..=10 {
            append(writer, 1, index..=index, 2000);
            writer.commit(1, index).unwrap();
        }
    });
    let path = wal_files(dir.path()).unwrap().remove(0).path;
    let whole = fs::read(&path).unwrap();
    let open = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = whole.clone();
        change(&mut bytes);
        fs::write(&path, bytes).unwrap();
        let wal = Wal::open(dir.path()).unwrap();
        (wal.end, wal.last(), wal.commit_after_end)
    };
    assert_eq!(open(&|_| {}), (WalEnd::Clean, 10, 0));
    assert_eq!(
        open(&|bytes| bytes[end - 1500..].fill(0)),
        (WalEnd::Torn, 9, 0)
    );
    assert_eq!(
        open(&|bytes| bytes[2560..3072].fill(0)),
        (WalEnd::Torn, 1, 10)
    );
    assert_eq!(
        open(&|bytes| bytes[..512].fill(0)),
        (WalEnd::Hole { data_offset: 512 }, 0, 10)
    );
    assert_eq!(
        open(&|bytes| bytes.truncate(end)),
        (WalEnd::Truncated, 10, 0)
    );
    assert_eq!(
        open(&|bytes| bytes.truncate(3000)),
        (WalEnd::Truncated, 1, 0)
    );
    assert_eq!(open(&|bytes| bytes.clear()), (WalEnd::EmptyFile, 0, 0));
    assert_eq!(open(&|bytes| bytes[3000] ^= 1), (WalEnd::Corrupt, 1, 10));
    assert_eq!(
        open(&|bytes| bytes[19] ^= 1),
        (WalEnd::FlippedLength, 0, 10)
    );
}
