// The body of the fuzzer, shared by the libFuzzer target next to this file and by the seeded run in `harness/datadir/src/fuzz.rs`.

use std::fs;
use std::path::Path;

use api::pb::etcdserverpb::PutRequest;
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::InternalRequest;
use datadir::{Database, Member, Membership, SnapFile, Wal, WalWriter, Writer, wal_files};
use prost::Message as _;

const ROWS: i64 = 60;
const MEMBER: &[u8] = br#"{"id":1,"peerURLs":["http://a:2380"],"name":"a"}"#;

/// Holds a valid database, and the files that are derived from each input.
pub(crate) struct Fuzzer {
    dir: tempfile::TempDir,
    database: Vec<u8>,
}

impl Fuzzer {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("valid.db");
        let mut writer = Writer::create(&path).unwrap();
        writer.bucket("key").unwrap();
        for revision in 2..ROWS {
            let PutRequest { key, value, .. } = put(revision);
            let kv = KeyValue {
                key,
                value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                lease: 0,
            };
            writer
                .add(
                    &[&revision.to_be_bytes()[..], b"_", &[0; 8]].concat(),
                    &kv.encode_to_vec(),
                )
                .unwrap();
        }
        writer.bucket("members").unwrap();
        writer.add(b"1", MEMBER).unwrap();
        writer.bucket("meta").unwrap();
        writer
            .add(b"consistent_index", &ROWS.to_be_bytes())
            .unwrap();
        writer
            .add(
                b"finishedCompactRev",
                &[&9_i64.to_be_bytes()[..], b"_", &[0; 8]].concat(),
            )
            .unwrap();
        writer.finish().unwrap();
        let mut database = fs::read(path).unwrap();
        // Without the snapshot checksum.
        database.truncate(database.len() - 32);
        Self { dir, database }
    }

    /// Reads the input as edits of a valid database, as edits and records of a valid WAL, and as a snapshot file.
    /// Random files would rarely get past the first checksum.
    ///
    /// # Panics
    ///
    /// If a reader panics, or if a database passes its check but cannot be read.
    pub(crate) fn run(&self, input: &[u8]) {
        let member = self.dir.path().join("member");
        let _ = fs::remove_dir_all(&member);
        fs::create_dir_all(member.join("snap")).unwrap();
        let mut database = self.database.clone();
        edit(&mut database, input);
        fs::write(member.join("snap/db"), database).unwrap();
        write_wal(&member.join("wal"), input);
        self.read_database(&member.join("snap/db"));
        read_wal(&member.join("wal"));

        // A `snappb.Snapshot` with a valid checksum.
        let mut snap = Vec::new();
        prost::encoding::uint32::encode(1, &crc32c::crc32c(input), &mut snap);
        prost::encoding::bytes::encode(2, &input.to_vec(), &mut snap);
        fs::write(member.join("snap/1.snap"), snap).unwrap();
        let _ = SnapFile::open(&member.join("snap/1.snap"));
    }

    fn read_database(&self, path: &Path) {
        let Ok(database) = Database::open(path) else {
            return;
        };
        let is_intact = database.check().is_ok();
        let salvaged = path.with_file_name("salvaged.db");
        let _ = datadir::salvage(&database, &salvaged);
        let valid = Database::open(&self.dir.path().join("valid.db")).unwrap();
        let valid = Member::from_database(valid).unwrap();
        let read = Member::from_database(database).and_then(|member| {
            Membership::read(&member.database)?;
            member.hash()?;
            member.leases()?;
            datadir::compare([&member, &valid].into_iter()).map(|compared| compared.conflict(0, 1))
        });
        assert!(
            read.is_ok() || !is_intact,
            "an intact database cannot be read: {read:?}"
        );
    }
}

fn put(revision: i64) -> PutRequest {
    let size = if revision % 25 == 0 { 5000 } else { 200 };
    PutRequest {
        key: revision.to_string().into(),
        value: vec![b'v'; size],
        ..Default::default()
    }
}

/// Each four bytes of input change one byte, mostly near the start of a page, where its structure is.
fn edit(bytes: &mut Vec<u8>, input: &[u8]) {
    for edit in input.as_chunks::<4>().0.iter().take(16) {
        let within = usize::from(edit[1]) * if edit[2] & 3 == 0 { 16 } else { 1 }
            + usize::from(edit[2] >> 4);
        let offset = (usize::from(edit[0]) * 4096 + within) % bytes.len().max(1);
        match bytes.get_mut(offset) {
            Some(_) if edit[2] == 0xff => bytes.truncate(offset),
            Some(byte) => *byte = edit[3],
            None => {}
        }
    }
}

fn write_wal(dir: &Path, input: &[u8]) {
    let mut writer = WalWriter::create(dir, 1, 1, 0).unwrap();
    for index in 1..ROWS {
        let request = InternalRequest {
            put: Some(put(index)),
            ..Default::default()
        };
        writer.request(1, index.cast_unsigned(), request).unwrap();
    }
    for part in input.split(|byte| *byte == 0xfe) {
        match *part {
            [0, term, index, ..] => {
                writer.request(term.into(), index.into(), InternalRequest::default())
            }
            [1, term, index, ..] => writer.commit(term.into(), index.into()),
            [2, term, index, ..] => writer.snapshot(term.into(), index.into()),
            [kind, ref data @ ..] => writer.record((kind % 6).into(), data.to_vec()),
            [] => Ok(()),
        }
        .unwrap();
    }
    writer.finish().unwrap();
    if input.len() % 2 == 1 {
        let path = wal_files(dir).unwrap().remove(0).path;
        let mut bytes = fs::read(&path).unwrap();
        edit(&mut bytes, input);
        fs::write(path, bytes).unwrap();
    }
}

fn read_wal(dir: &Path) {
    let wal = Wal::open(dir).unwrap();
    let _ = (wal.is_restored(), wal.last_term());
    let mut count = 0;
    for entry in wal.entries(0..=u64::MAX) {
        let entry = entry.expect("a verified entry can be read again");
        let _ = (
            entry.request(),
            entry.forced_removal(),
            entry.is_v2_client_request(),
        );
        Membership::default().apply(&entry);
        count += 1;
    }
    assert_eq!(
        count,
        wal.last().saturating_sub(wal.first() - 1),
        "the entries are consecutive"
    );
}
