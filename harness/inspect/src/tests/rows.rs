//! Rows that etcd cannot decode, and bytes after a backup's checksum.

use super::membership::add;
use super::*;

fn inspect_rows(rows: &[RawRow], release: &str) -> Inspection {
    let files = RawFiles {
        version: "3.4.0",
        rows: rows.to_vec(),
        entries: vec![add(1, 1, false)],
        applied: 1,
        uncommitted: 0,
    };
    files.inspect(&[1], Some(release))
}

#[test]
fn a_row_stops_the_releases_that_fail_to_decode_it() {
    use Answer::{No, Unknown};
    let key = |value: &[u8]| -> RawRow { ("key", revision_key(2), value.into()) };
    let zeroed = |bucket, key: &[u8]| -> RawRow { (bucket, key.into(), vec![0; 8]) };
    let user = |role: &[u8]| -> RawRow {
        (
            "authUsers",
            "u".into(),
            [b"\x0a\x01u\x1a\x01", role].concat(),
        )
    };
    for (rows, release, starts) in [
        (vec![key(&[0; 8])], "3.7.4", No),
        (vec![key(b"\x0a\x09short")], "3.5.16", No),
        // A key that is a number.
        (vec![key(&[0x08, 1])], "3.6.17", No),
        (vec![key(&[0x08, 1])], "3.7.4", Unknown),
        // A key without revisions is implausible, but can be decoded.
        (vec![key(b"\x0a\x01k")], "3.5.16", Unknown),
        (
            vec![key(b"\x0a\x01k"), ("key", revision_key(3), vec![0])],
            "3.5.16",
            No,
        ),
        (vec![zeroed("lease", &7_i64.to_be_bytes())], "3.4.23", No),
        (vec![("alarm", vec![0; 4], Vec::new())], "3.5.1", No),
        (vec![zeroed("authUsers", b"u")], "3.5.4", Unknown),
        (vec![zeroed("authUsers", b"u")], "3.5.5", No),
        (vec![user(&[0xff])], "3.5.16", Unknown),
        (vec![user(b"r"), zeroed("authRoles", b"r")], "3.5.16", No),
        (
            vec![user(b"r"), zeroed("authRoles", b"unused")],
            "3.5.16",
            Unknown,
        ),
        (vec![zeroed("members", b"1")], "3.5.16", Unknown),
        (vec![zeroed("members", b"1")], "3.6.17", No),
        (vec![zeroed("cluster", b"downgrade")], "3.5.16", No),
    ] {
        let found = inspect_rows(&rows, release);
        assert_eq!(
            kinds(&found),
            [Some(FindingKind::DatabaseDamaged)],
            "{rows:?}"
        );
        assert_eq!(
            found.members[0].answers.starts, starts,
            "{rows:?} on {release}"
        );
    }
}

#[test]
fn an_undecodable_row_has_the_error_of_the_release() {
    for (release, error) in [
        ("3.4.23", "cannot unmarshal event"),
        ("3.5.16", "failed to unmarshal mvccpb.KeyValue"),
    ] {
        let found = inspect_rows(&[("key", revision_key(2), vec![0; 8])], release);
        assert_eq!(
            found.members[0].findings[0].etcd_error.as_deref(),
            Some(error)
        );
    }
}

#[test]
fn a_backup_is_called_truncated_only_if_pages_are_missing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup.db");
    let mut writer = Writer::create(&path).unwrap();
    writer.bucket("key").unwrap();
    writer.finish().unwrap();
    let intact = fs::read(&path).unwrap();
    let inspect_bytes = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        inspect(std::slice::from_ref(&path), &Options::default()).unwrap()
    };

    for extra in [1, 32, 512, 4064, 4096, 10_000] {
        let found = inspect_bytes(&[&intact[..], &vec![b'\n'; extra]].concat());
        let backup = &found.members[0];
        let text = &backup.findings[0].text;
        assert!(text.contains(&format!("has {extra} extra byte")), "{text}");
        assert_eq!(
            (backup.answers.starts, backup.answers.right_data),
            (Answer::No, Answer::Yes)
        );
        assert!(found.advice[0].title.ends_with("without its extra bytes"));
    }

    let mut changed = [&intact[..], b"\n"].concat();
    changed[100] ^= 1;
    for (bytes, is_truncated) in [
        (&changed[..], false),
        (&intact[..intact.len() - 1], false),
        (&intact[..intact.len() - 33], true),
    ] {
        let found = inspect_bytes(bytes);
        let text = &found.members[0].findings[0].text;
        assert_eq!(text.contains("is truncated"), is_truncated, "{text}");
        assert_ne!(found.members[0].answers.right_data, Answer::Yes);
    }
}
