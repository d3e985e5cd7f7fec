//! What proves a salvage complete. All WALs are purged, so no member can verify its own values.

use datadir::{SalvageReport, Verification};

use super::*;

const LAGGING: Files = Files {
    writes: 20,
    applied: 20,
    logged: 22,
    ..HEALTHY
};

fn salvage_paths(paths: &[PathBuf], out: fs::File) -> SalvageReport {
    let files = crate::Files::find(paths).unwrap();
    crate::salvage_member(&files, &Options::default(), out).unwrap()
}

fn salvage(members: &[Files]) -> SalvageReport {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), members);
    salvage_paths(&paths, tempfile::tempfile().unwrap())
}

#[track_caller]
fn assert_mentions(texts: &[String], expected: &str) {
    let text = texts.join("\n");
    assert!(text.contains(expected), "{expected}: {text}");
}

#[test]
fn one_member_of_three_is_written_but_not_proven() {
    let report = salvage(&[HEALTHY]);
    assert_eq!((report.keys, report.problems.len()), (30, 0));
    assert_mentions(&report.unverified, "may have changed on disk");
    assert_mentions(&report.unverified, "data directories of m2 and m3");
}

#[test]
fn a_second_member_proves_the_data_even_if_it_lags() {
    for other in [HEALTHY, LAGGING] {
        let report = salvage(&[HEALTHY, other]);
        assert!(report.is_complete(), "{report:?}");
        assert_eq!(report.verification, Verification::Reference("m2".into()));
    }
}

#[test]
fn a_copy_of_the_same_member_proves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["original", "copy"].map(|name| dir.path().join(name));
    for path in &paths {
        HEALTHY.write(path, 0xa1).unwrap();
    }
    let report = salvage_paths(&paths, tempfile::tempfile().unwrap());
    assert_eq!(report.unverified.len(), 2, "{report:?}");
}

#[test]
fn a_changed_value_that_is_older_than_the_wal_is_never_proven() {
    let changed = Files {
        changed_value: 3,
        ..HEALTHY
    };
    assert!(!salvage(&[changed]).is_complete());
    let report = salvage(&[changed, HEALTHY]);
    assert_mentions(&report.problems, "differs from m2 in revision 4");
    let report = salvage(&[HEALTHY, changed, HEALTHY]);
    assert_mentions(&report.unverified, "differs from that of m2");
}

#[test]
fn a_lagging_member_is_continued_or_told_which_member_has_later_writes() {
    let report = salvage(&[LAGGING, LAGGING, HEALTHY]);
    assert!(report.is_complete() && report.keys == 30, "{report:?}");
    let before_purge = Files {
        writes: 5,
        applied: 5,
        ..LAGGING
    };
    let report = salvage(&[before_purge, LAGGING, HEALTHY]);
    assert_mentions(&report.problems, "m3 has later entries, up to 30");
}

#[test]
fn other_members_prove_that_the_last_entries_were_committed() {
    let killed = Files {
        writes: 25,
        applied: 25,
        uncommitted: 2,
        ..HEALTHY
    };
    for others in [&[][..], &[LAGGING]] {
        let report = salvage(&[&[killed], others].concat());
        assert_mentions(&report.problems, "entries 29 to 30 are included");
    }
    for other in [HEALTHY, killed] {
        let report = salvage(&[killed, other]);
        assert!(report.is_complete() && report.keys == 30, "{report:?}");
    }
}

#[test]
fn a_backup_verifies_the_data_if_the_wal_continues_from_it() {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("source");
    HEALTHY.write(&source, 0xa1).unwrap();
    for (applied, is_verified) in [(12, true), (5, false)] {
        let (earlier, backup) = (tempfile::tempdir().unwrap(), dir.path().join("backup.db"));
        let files = Files {
            writes: applied,
            applied,
            ..HEALTHY
        };
        files.write(earlier.path(), 0xa1).unwrap();
        let _ = fs::remove_file(&backup);
        datadir::salvage(&datadir::Database::find(earlier.path()).unwrap(), &backup).unwrap();
        let report = salvage_paths(&[source.clone(), backup], tempfile::tempfile().unwrap());
        let is_too_old = report.unverified.concat().contains("backup.db is too old");
        assert_eq!(
            (report.verification != Verification::None, is_too_old),
            (is_verified, !is_verified),
            "{report:?}"
        );
        assert_mentions(&report.unverified, "Other members may have later writes");
    }
}

#[test]
fn a_checksum_before_extra_bytes_proves_a_backup_complete() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup.db");
    let members = write_members(dir.path(), &[HEALTHY]);
    salvage_paths(&members, fs::File::create_new(&path).unwrap());
    fs::write(&path, [fs::read(&path).unwrap(), "\n".into()].concat()).unwrap();
    let report = salvage_paths(&[path], tempfile::tempfile().unwrap());
    assert!(report.is_complete(), "{report:?}");
    assert_eq!(report.verification, Verification::SnapshotChecksum);
}
