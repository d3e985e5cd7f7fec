//! Predictions that depend on the patch release.

use std::os::unix::fs::FileExt as _;

use super::startup::{open_for_writing, wal_file};
use super::*;

/// A member of 3.5, whose WAL is not purged, so that it needs no snapshot file.
const OF_3_5: Files = Files {
    version: "3.5.0",
    before_gap: 10,
    ..HEALTHY
};

pub(super) fn inspect_on(paths: &[PathBuf], release: Option<&str>) -> Inspection {
    let release = release.map(|release| release.parse().unwrap());
    inspect(
        paths,
        &Options {
            release,
            ..Options::default()
        },
    )
    .unwrap()
}

/// Ends the WAL with a header that states `length`, and `written` bytes of that record.
fn append_partial_record(member: &Path, length: u64, written: u64) {
    let file = open_for_writing(&wal_file(member));
    let end = file.metadata().unwrap().len() - 4096;
    file.write_all_at(&length.to_le_bytes(), end).unwrap();
    file.set_len(end + 8 + written).unwrap();
}

#[test]
fn a_partial_record_stops_only_the_releases_that_reject_its_length() {
    for (length, written, release, starts) in [
        (800, 88, Some("3.5.4"), Answer::Yes),
        (800, 88, Some("3.5.5"), Answer::No),
        (800, 88, Some("3.5.6"), Answer::No),
        (800, 88, Some("3.5.7"), Answer::Yes),
        (800, 88, None, Answer::Unknown),
        // etcd's check overlooks as many missing bytes as the header has.
        (800, 792, Some("3.5.5"), Answer::Yes),
        (800, 791, Some("3.5.5"), Answer::No),
        // 3.5.5 has the fix for the length, but would reject the record as partial.
        (10 << 20, 88, Some("3.5.4"), Answer::No),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let paths = write_members(dir.path(), &[OF_3_5]);
        append_partial_record(&paths[0], length, written);
        let found = inspect_on(&paths, release);
        assert_eq!(found.members[0].answers.starts, starts, "{found:?}");
        let advice = found.advice.first().map(|advice| &advice.steps[0].text);
        let names_fix = advice.is_some_and(|text| text.contains("etcd 3.5.7 or later"));
        assert_eq!(names_fix, starts == Answer::No, "{found:?}");
    }
}

#[test]
fn another_release_is_not_advised_for_a_wal_that_has_lost_applied_entries() {
    let dir = tempfile::tempdir().unwrap();
    let short = Files {
        logged: 25,
        ..OF_3_5
    };
    let paths = write_members(dir.path(), &[short, OF_3_5, OF_3_5]);
    append_partial_record(&paths[0], 800, 88);
    let found = inspect_on(&paths, Some("3.5.5"));
    assert_eq!(found.members[0].answers.starts, Answer::No);
    let kinds: Vec<_> = found.advice.iter().map(|advice| advice.kind).collect();
    assert_eq!(kinds, [AdviceKind::ReplaceMember]);
}

#[test]
fn a_wrong_page_id_is_fatal_only_with_a_bbolt_that_checks_it() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), &[OF_3_5]);
    let path = paths[0].join("member/snap/db");
    let bytes = fs::read(&path).unwrap();
    let row = bytes.windows(3).position(|part| part == b"k30").unwrap();
    let page = (row / 4096 * 4096) as u64;
    open_for_writing(&path).write_all_at(&[99], page).unwrap();
    for (release, starts) in [("3.5.7", Answer::Unknown), ("3.5.8", Answer::No)] {
        let found = inspect_on(&paths, Some(release));
        let etcd_error = &found.members[0].findings[0].etcd_error;
        assert_eq!(etcd_error.is_some(), starts == Answer::No, "{found:?}");
        assert_eq!(found.members[0].answers.starts, starts, "{found:?}");
    }
}
