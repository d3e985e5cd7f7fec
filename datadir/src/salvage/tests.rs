use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use api::pb::etcdserverpb::{self as pb, PutRequest};
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::{self, InternalRequest, RequestHeader};
use prost::Message as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::*;
use crate::bolt::{BRANCH, ELEMENT};
use crate::log::{self, ENTRY, STATE};
use crate::writer::PAGE;

type Pair = (Vec<u8>, Vec<u8>);

const CONSISTENT_INDEX: u64 = 20;
const STORED_LEASE: i64 = 77;

fn put(revision: i64) -> Pair {
    let length = if revision % 100 == 7 { 9000 } else { 50 };
    let kv = KeyValue {
        key: format!("key{}", revision % 37).into_bytes(),
        value: vec![7; length],
        mod_revision: revision,
        ..KeyValue::default()
    };
    let key = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
    (key, kv.encode_to_vec())
}

/// A data directory with a database and no WAL yet.
struct Fixture {
    dir: TempDir,
    rows: Vec<Pair>,
    /// The database without a checksum.
    bytes: Vec<u8>,
}

impl Fixture {
    fn new(rows: Vec<Pair>, compacted: i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot");
        let mut writer = Writer::create(&path).unwrap();
        writer.bucket("key").unwrap();
        for (key, value) in &rows {
            writer.add(key, value).unwrap();
        }
        writer.bucket("lease").unwrap();
        let lease = storagepb::Lease {
            id: STORED_LEASE,
            ttl: 60,
            remaining_ttl: 0,
        };
        writer
            .add(&lease.id.to_be_bytes(), &lease.encode_to_vec())
            .unwrap();
        writer.bucket("meta").unwrap();
        writer
            .add(b"consistent_index", &CONSISTENT_INDEX.to_be_bytes())
            .unwrap();
        writer
            .add(b"scheduledCompactRev", &put(compacted).0)
            .unwrap();
        writer.finish().unwrap();
        let mut bytes = fs::read(path).unwrap();
        bytes.truncate(bytes.len() - 32);
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
        Self { dir, rows, bytes }
    }

    fn with_revisions(count: i64) -> Self {
        Self::new((2..count + 2).map(put).collect(), 0)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn open(&self, bytes: &[u8]) -> Result<Database, Error> {
        fs::write(self.path("member/snap/db"), bytes).unwrap();
        Database::find(self.dir.path())
    }

    /// The reported problems and the salvaged rows, which must be sorted.
    fn salvage(&self, bytes: &[u8]) -> (String, Vec<Pair>) {
        let to = self.path("new");
        let _ = fs::remove_file(&to);
        let salvaged = salvage(&self.open(bytes).unwrap(), &to).unwrap();
        let new = Database::open(&to).unwrap();
        assert_eq!(new.checksum, Some(true));
        let rows = new.rows("key").unwrap().map(Result::unwrap);
        let rows = Vec::from_iter(rows.map(|row| (row.key().to_vec(), row.value().to_vec())));
        assert_eq!(rows.len() as u64, salvaged.revisions);
        assert!(rows.is_sorted_by(|left, right| left.0 < right.0));
        let problems = salvaged.damaged.iter().map(|error| format!("{error}\n"));
        (problems.collect(), rows)
    }

    /// The offset of the `nth` page of a type.
    fn page(&self, kind: u16, nth: usize) -> usize {
        let mut pages = (0..self.bytes.len()).step_by(PAGE).filter(|at| {
            u64_at(&self.bytes, *at) == (at / PAGE) as u64 && u16_at(&self.bytes, at + 8) == kind
        });
        pages.nth(nth).unwrap()
    }

    fn offset_of(&self, part: &[u8]) -> usize {
        let mut windows = self.bytes.windows(part.len());
        windows.position(|window| window == part).unwrap()
    }

    fn left_in_wal(&self, wal: &[u8]) -> String {
        fs::create_dir_all(self.path("member/wal")).unwrap();
        fs::write(self.path("member/wal/0.wal"), wal).unwrap();
        left_in_wal(&self.open(&self.bytes).unwrap()).join("\n")
    }
}

#[test]
fn an_intact_database_is_copied_to_a_new_private_file() {
    let fixture = Fixture::with_revisions(5_000);
    assert_eq!(
        fixture.salvage(&fixture.bytes),
        (String::new(), fixture.rows.clone())
    );
    let mode = fs::metadata(fixture.path("new"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let database = fixture.open(&fixture.bytes).unwrap();
    assert!(salvage(&database, &fixture.path("new")).is_err());
    assert!(fixture.path("new").exists());
}

#[test]
fn compacted_and_bumped_revisions_are_not_damage() {
    let bumped = (put(900).0, Vec::new());
    let fixture = Fixture::new(vec![put(5), put(40), bumped, put(901), put(902)], 900);
    assert_eq!(
        fixture.salvage(&fixture.bytes),
        (String::new(), fixture.rows.clone())
    );
    let fixture = Fixture::new(vec![put(5), put(41), put(45)], 40);
    let (problems, _) = fixture.salvage(&fixture.bytes);
    assert!(
        problems.contains("revisions 42 to 44 are missing"),
        "{problems}"
    );
}

#[test]
fn damage_is_named_and_costs_only_the_rows_that_it_touches() {
    let fixture = Fixture::with_revisions(1_000);
    let (leaf, branch) = (fixture.page(LEAF, 4), fixture.page(BRANCH, 0));
    let child = |number: usize| branch + HEADER + number * ELEMENT + 8;
    let child_id = |number| fixture.bytes[child(number)..][..8].to_vec();
    let (key, value) = put(500);
    let row = fixture.offset_of(&[key, value].concat());
    let fewer = vec![fixture.bytes[leaf + 10] - 1];
    let meta_name = fixture.offset_of(b"meta");
    for (changes, expected, lost_max) in [
        (vec![(leaf, vec![0xff; PAGE])], "has the wrong ID", 50),
        (vec![(child(2), child_id(9))], "is referenced twice", 50),
        (
            vec![(child(2), child_id(9)), (child(9), child_id(2))],
            "out of order",
            0,
        ),
        (vec![(leaf + 10, fewer)], "wrong element count", 1),
        (vec![(row + 2, vec![1])], "holds revision 500 of the key", 1),
        (
            vec![(row + 17, vec![0xff])],
            "revision 500 cannot be decoded",
            1,
        ),
        (vec![(PAGE + 20, vec![0xff])], "a meta page is damaged", 0),
        (
            vec![(meta_name, b"n".to_vec())],
            "the bucket \"meta\" is missing",
            0,
        ),
    ] {
        let mut bytes = fixture.bytes.clone();
        for (at, new) in changes {
            bytes[at..at + new.len()].copy_from_slice(&new);
        }
        let (problems, rows) = fixture.salvage(&bytes);
        assert!(problems.contains(expected), "{expected}: {problems}");
        assert!(
            rows.len() + lost_max >= fixture.rows.len(),
            "{expected}: {}",
            rows.len()
        );
        assert!(
            rows.iter().all(|row| fixture.rows.contains(row)),
            "{expected}"
        );
    }
}

#[test]
fn one_key_out_of_order_is_left_out_alone() {
    let mut rows: Vec<_> = (2..30).map(put).collect();
    rows[10] = put(1_000);
    let fixture = Fixture::new(rows, 2_000);
    let (problems, rows) = fixture.salvage(&fixture.bytes);
    assert!(problems.contains("out of order"), "{problems}");
    assert_eq!(rows.len(), 27);
}

#[test]
fn a_wrong_or_truncated_checksum_is_reported() {
    let fixture = Fixture::with_revisions(100);
    let mut snapshot = fs::read(fixture.path("snapshot")).unwrap();
    assert_eq!(fixture.salvage(&snapshot).0, "");
    assert!(left_in_wal(&fixture.open(&snapshot).unwrap()).is_empty());
    let (problems, _) = fixture.salvage(&snapshot[..snapshot.len() - 5]);
    assert!(problems.contains("truncated"), "{problems}");
    snapshot[fixture.offset_of(&[7; 40])] = 6;
    let (problems, _) = fixture.salvage(&snapshot);
    assert!(problems.contains("checksum is wrong"), "{problems}");
}

/// A WAL with entries 1 to `last`, of which those up to `writes` are puts, without preallocated space.
fn wal(writes: u64, last: u64, commit: u64) -> Vec<u8> {
    let entry = |index| {
        let request = InternalRequest {
            header: Some(RequestHeader::default()),
            put: (index <= writes).then(PutRequest::default),
            ..InternalRequest::default()
        };
        let entry = storagepb::Entry {
            index,
            data: request.encode_to_vec(),
            ..Default::default()
        };
        (ENTRY, entry.encode_to_vec())
    };
    let state = storagepb::HardState {
        term: 1,
        commit,
        ..Default::default()
    };
    let records = (1..=last)
        .map(entry)
        .chain([(STATE, state.encode_to_vec())]);
    log::tests::file(&Vec::from_iter(records))
}

#[test]
fn writes_after_the_consistent_index_are_named() {
    let fixture = Fixture::with_revisions(10);
    let absent = left_in_wal(&fixture.open(&fixture.bytes).unwrap());
    assert!(absent[0].contains("There is no WAL"), "{absent:?}");
    let padded = |wal: Vec<u8>| [wal, vec![0; 4096]].concat();
    assert_eq!(fixture.left_in_wal(&padded(wal(20, 23, 23))), "");

    let mut zeroed = padded(wal(30, 30, 30));
    let record_21 = wal(20, 20, 20).len() - log::tests::file(&[(STATE, vec![0; 4])]).len();
    zeroed[record_21..][..16].fill(0);
    let mut flipped = padded(wal(20, 20, 20));
    flipped[100] ^= 1;
    for (wal, expected) in [
        (
            padded(wal(25, 25, 24)),
            "4 writes in WAL entries 21 to 24 are left out (committed)",
        ),
        (
            padded(wal(25, 25, 24)),
            "1 write in WAL entry 25 is left out (may have been",
        ),
        (
            padded(wal(12, 12, 12)),
            "ends at entry 12, before the database's consistent index 20",
        ),
        (
            padded(wal(20, 20, 26)),
            "6 of the entries 21 to 26 are in neither",
        ),
        (wal(20, 20, 20), "the next file is missing"),
        (zeroed, "more data follows"),
        (flipped, "cannot be read after entry"),
    ] {
        let reasons = fixture.left_in_wal(&wal);
        assert!(reasons.contains(expected), "{expected}: {reasons}");
    }
    fs::remove_file(fixture.path("member/wal/0.wal")).unwrap();
    let empty = left_in_wal(&fixture.open(&fixture.bytes).unwrap());
    assert!(empty[0].contains("The WAL cannot be read"), "{empty:?}");
}

/// The fixture has no term in its meta bucket, like a database of etcd 3.4.
#[test]
fn entries_that_do_not_advance_the_index_are_missing_only_if_their_effect_is() {
    use pb::compare::{CompareTarget, TargetUnion};
    let request = |fill: &dyn Fn(&mut InternalRequest)| {
        let mut request = InternalRequest {
            header: Some(RequestHeader::default()),
            ..InternalRequest::default()
        };
        fill(&mut request);
        request
    };
    let grant = |id| request(&|r| r.lease_grant = Some(pb::LeaseGrantRequest { id, ttl: 60 }));
    let revoke = |id| request(&|r| r.lease_revoke = Some(pb::LeaseRevokeRequest { id }));
    let compact = |revision| {
        request(&|r| {
            r.compaction = Some(pb::CompactionRequest {
                revision,
                physical: false,
            })
        })
    };
    let alarm = |action| {
        request(&|r| {
            r.alarm = Some(pb::AlarmRequest {
                action,
                member_id: 1,
                alarm: 1,
            })
        })
    };
    let delete = |key: &'static str, end: &'static str| {
        let delete = pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: false,
        };
        request(&|r| r.delete_range = Some(delete.clone()))
    };
    let put_if_modified_at = |revision| {
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: "key9".into(),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(revision)),
                ..Default::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(PutRequest::default())),
            }],
            failure: Vec::new(),
        };
        request(&|r| r.txn = Some(txn.clone()))
    };
    let fixture = Fixture::new((2..12).map(put).collect(), 5);
    for (tail, is_missing) in [
        (vec![grant(STORED_LEASE), compact(5), alarm(0)], false),
        (vec![grant(3), revoke(3), revoke(4)], false),
        (vec![alarm(1), alarm(2)], false),
        (
            vec![delete("key", ""), delete("a", "key"), put_if_modified_at(8)],
            false,
        ),
        (vec![grant(3)], true),
        (vec![revoke(STORED_LEASE)], true),
        (vec![revoke(STORED_LEASE), grant(STORED_LEASE)], true),
        (vec![compact(6)], true),
        (vec![alarm(1)], true),
        (vec![delete("key9", "")], true),
        (vec![delete("a", "z")], true),
        (vec![grant(STORED_LEASE), put_if_modified_at(9)], true),
    ] {
        let entries = (CONSISTENT_INDEX + 1..).zip(&tail).map(|(index, request)| {
            let data = request.encode_to_vec();
            let entry = storagepb::Entry {
                index,
                data,
                ..Default::default()
            };
            (ENTRY, entry.encode_to_vec())
        });
        let wal = [log::tests::file(&Vec::from_iter(entries)), vec![0; 4096]].concat();
        let reasons = fixture.left_in_wal(&wal);
        assert_eq!(!reasons.is_empty(), is_missing, "{tail:?}: {reasons}");
    }
}

/// Whatever happens to page headers and elements, no key is lost without a report.
#[test]
fn random_damage_never_loses_a_key_silently() {
    let fixture = Fixture::with_revisions(300);
    let keys = |rows: &[Pair]| Vec::from_iter(rows.iter().map(|(key, _)| key.clone()));
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    let mut sample = |below: usize| rng.random_range(0..below);
    let mut reported = 0;
    for _ in 0..400 {
        let mut bytes = fixture.bytes.clone();
        for _ in 0..=sample(3) {
            let at = sample(bytes.len() / PAGE) * PAGE + sample(64);
            bytes[at] = sample(256) as u8;
        }
        bytes.truncate(bytes.len() - usize::from(sample(8) == 0) * sample(bytes.len()));
        let Ok(database) = fixture.open(&bytes) else {
            continue;
        };
        assert!(database.rows("key").map_or(0, Iterator::count) < 1_000_000);
        let (problems, rows) = fixture.salvage(&bytes);
        assert!(!problems.is_empty() || keys(&rows) == keys(&fixture.rows));
        reported += usize::from(!problems.is_empty());
    }
    assert!(reported > 100, "{reported}");
}
