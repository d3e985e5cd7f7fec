use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use api::pb::mvccpb::KeyValue;
use api::pb::storagepb;
use prost::Message as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::*;
use crate::bolt::{BRANCH, ELEMENT, HEADER, LEAF, u16_at, u64_at};
use crate::writer::PAGE;

mod wal;

type Pair = (Vec<u8>, Vec<u8>);

const CONSISTENT_INDEX: u64 = 20;
const STORED_LEASE: i64 = 77;

fn put(revision: i64) -> Pair {
    let length = if revision % 100 == 7 { 9000 } else { 50 };
    let kv = KeyValue {
        key: format!("key{}", revision % 37).into_bytes(),
        value: vec![7; length],
        create_revision: 2,
        mod_revision: revision,
        version: 1,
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
        for name in ["finishedCompactRev", "scheduledCompactRev"] {
            writer.add(name.as_bytes(), &put(compacted).0).unwrap();
        }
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
    let root = fixture.bytes.len() - PAGE;
    let meta_name = fixture.offset_of(b"meta");
    for (changes, expected, lost_max) in [
        (vec![(leaf, vec![0xff; PAGE])], "has the wrong ID", 50),
        (vec![(child(9), child_id(2))], "is referenced twice", 0),
        (
            vec![(branch, vec![0; PAGE])],
            "found outside the damaged tree",
            0,
        ),
        (
            vec![(root, vec![0; PAGE])],
            "the bucket \"key\" is missing",
            0,
        ),
        (
            vec![(child(2), child_id(9)), (child(9), child_id(2))],
            "does not start with the key that its parent lists",
            0,
        ),
        (vec![(leaf + 10, fewer)], "wrong element count", 0),
        (vec![(row + 2, vec![1])], "holds revision 500", 1),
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
    let (problems, _) = fixture.salvage(&snapshot[..snapshot.len() - 5]);
    assert!(problems.contains("truncated"), "{problems}");
    snapshot[fixture.offset_of(&[7; 40])] = 6;
    let (problems, _) = fixture.salvage(&snapshot);
    assert!(problems.contains("checksum is wrong"), "{problems}");
}

#[test]
fn a_database_without_meta_pages_is_recovered() {
    let fixture = Fixture::with_revisions(300);
    let mut bytes = fixture.bytes.clone();
    bytes[..2 * PAGE].fill(0);
    assert!(fixture.open(&bytes).is_err());
    let out = tempfile::tempfile().unwrap();
    let report = salvage_files(
        &fixture.path("member/snap/db"),
        None,
        &Evidence::default(),
        out,
    )
    .unwrap();
    assert_eq!((report.revisions, report.revision), (300, 301));
    assert!(!report.is_complete());
}

/// bbolt leaves old copies of leaves in the file. Their compacted rows must not come back.
#[test]
fn a_scan_does_not_revive_keys_from_stale_leaves() {
    let unique = |revision: i64| {
        let mut kv = KeyValue::decode(put(revision).1.as_slice()).unwrap();
        kv.key = format!("key{revision}").into();
        (put(revision).0, kv.encode_to_vec())
    };
    let before = Fixture::new((2..600).map(unique).collect(), 0);
    let kept = (2..600).filter(|revision| revision % 3 != 0 || *revision > 500);
    let after = Fixture::new(kept.map(unique).collect(), 500);
    let mut bytes = after.bytes.clone();
    bytes[after.page(BRANCH, 0)..][..PAGE].fill(0);
    bytes.extend(&before.bytes[before.page(LEAF, 4)..][..PAGE]);
    let (root, pages) = (after.bytes.len() / PAGE - 1, bytes.len() / PAGE);
    for id in 0..2 {
        let meta = crate::bolt::meta_page(id as u64, PAGE, root as u64, pages as u64);
        bytes[id * PAGE..][..PAGE].copy_from_slice(&meta);
    }
    let (problems, rows) = after.salvage(&bytes);
    assert!(
        problems.contains("may be older than the last compaction"),
        "{problems}"
    );
    assert!(rows == after.rows, "{} of {}", rows.len(), after.rows.len());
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
