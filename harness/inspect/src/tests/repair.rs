//! Which source a repair starts from, and what it says that it loses.

use super::*;
use crate::advice::LOSS;

const LAGGING: Files = Files {
    writes: 20,
    applied: 20,
    logged: 20,
    ..HEALTHY
};
const STALE: Files = Files {
    writes: 12,
    applied: 12,
    ..HEALTHY
};

fn losses(found: &Inspection) -> String {
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    let before_commands = steps.take_while(|step| step.command.is_none());
    before_commands
        .filter_map(|step| step.text.strip_prefix(LOSS))
        .collect()
}

pub(super) fn repair_from(paths: &[PathBuf], name: &str) -> Result<Inspection, datadir::Error> {
    crate::inspect_files(&crate::Files::find(paths)?, &Options::default(), Some(name))
}

#[test]
fn a_new_cluster_is_forced_only_if_that_drops_no_write() {
    let killed = Files {
        uncommitted: 1,
        ..HEALTHY
    };
    for (survivor, kind) in [
        (HEALTHY, AdviceKind::ForceNewCluster),
        (LAGGING, AdviceKind::Salvage),
        (killed, AdviceKind::Salvage),
    ] {
        let found = diagnose(&[STALE, STALE, survivor]);
        assert_eq!((found.advice[0].kind, losses(&found).as_str()), (kind, ""));
    }
}

#[test]
fn a_quorum_that_lacks_committed_writes_is_not_trusted() {
    let found = diagnose(&[LAGGING, LAGGING, STALE]);
    assert_eq!(found.advice[0].kind, AdviceKind::KeepAll);
    let never_committed = Files {
        uncommitted: 10,
        ..STALE
    };
    let found = diagnose(&[LAGGING, LAGGING, never_committed]);
    assert_eq!(found.advice[0].kind, AdviceKind::ReplaceMember);
}

#[test]
fn the_user_chooses_between_sources_that_do_not_contain_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let changed = Files {
        changed_value: 3,
        ..HEALTHY
    };
    let paths = write_members(dir.path(), &[changed, changed, HEALTHY]);
    let found = inspect(&paths, &Options::default()).unwrap();
    assert_eq!(
        (found.advice[0].kind, commands(&found).len()),
        (AdviceKind::KeepAll, 0)
    );
    assert!(
        found
            .members
            .iter()
            .all(|member| member.answers.right_data == Answer::Unknown)
    );

    let found = repair_from(&paths, "m3").unwrap();
    assert!(found.advice[0].title.ends_with("new cluster from m3"));
    assert_eq!(
        losses(&found),
        "writes to 1 key (k3), which m1 and m2 have."
    );
    let found = repair_from(&paths, "m1").unwrap();
    assert_eq!(
        commands(&found)[1],
        "etcdctl --endpoints http://h1:2379,http://h2:2379 member remove a3"
    );
    let error = repair_from(&paths, "m4").unwrap_err().to_string();
    assert!(
        error.contains("--repair-from m4") && error.contains("m1, m2 and m3"),
        "{error}"
    );
}

#[test]
fn a_backup_is_continued_only_with_a_wal_that_follows_it() {
    let other_history = Files {
        changed_value: 12,
        ..STALE
    };
    let too_old = Files {
        writes: 5,
        applied: 5,
        ..HEALTHY
    };
    for (saved, is_continued) in [(STALE, true), (other_history, false), (too_old, false)] {
        let dir = tempfile::tempdir().unwrap();
        let mut paths = write_members(dir.path(), &[HEALTHY, HEALTHY, saved]);
        let backup = dir.path().join("backup.db");
        datadir::salvage(&datadir::Database::find(&paths[2]).unwrap(), &backup).unwrap();
        for path in &paths {
            fs::remove_file(path.join("member/snap/db")).unwrap();
        }
        paths.push(backup);
        let found = inspect(&paths, &Options::default()).unwrap();
        assert_eq!(found.advice[0].kind, AdviceKind::RestoreBackup);
        assert_eq!(losses(&found).is_empty(), is_continued, "{found:?}");
        let files = crate::Files::find(&paths).unwrap();
        let salvaged =
            crate::salvage_member(&files, &Options::default(), tempfile::tempfile().unwrap());
        assert_eq!(
            salvaged.ok().map(|report| report.keys),
            is_continued.then_some(30)
        );
    }
}

#[test]
fn a_restore_uses_the_tools_of_its_release_and_keeps_earlier_copies() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), &[STALE; 3]);
    fs::create_dir(paths[0].join("member.broken")).unwrap();
    for (release, tool, lacks_bump) in [
        ("3.4.23", "etcdctl", true),
        ("3.5.9", "etcdutl", true),
        ("3.7.4", "etcdutl", false),
    ] {
        let found = inspect(&paths, &Options::for_release(release.parse().unwrap())).unwrap();
        let commands = commands(&found).join("\n");
        for part in [
            &format!("{tool} snapshot restore"),
            "salvaged.db --bump-revision 1000000000 --mark-compacted",
            "m1/member-2.broken\n",
            "chown -R --reference=",
        ] {
            assert!(commands.contains(part), "{part} in {commands}");
        }
        let restore = found
            .advice
            .iter()
            .find(|advice| advice.kind == AdviceKind::Salvage)
            .unwrap();
        assert_eq!(
            restore
                .steps
                .iter()
                .any(|step| step.text.contains("or later")),
            lacks_bump
        );
        let rke2 = r#"rke2 server --cluster-reset --etcd-s3=false --cluster-reset-restore-path="$PWD"/raised.db"#;
        assert!(restore.k3s.as_ref().unwrap().contains(rke2));
    }
}

#[test]
fn the_separate_wal_of_an_emptied_member_is_used_and_moved_aside() {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), &[HEALTHY, HEALTHY, LAGGING]);
    let wal_dirs = ["w1", "w2"].map(|name| dir.path().join(name));
    for (path, wal_dir) in paths.iter().zip(&wal_dirs) {
        fs::rename(path.join("member/wal"), wal_dir).unwrap();
        fs::remove_dir_all(path.join("member")).unwrap();
    }
    let options = Options {
        wal_dirs: wal_dirs.into(),
        ..Options::default()
    };
    let found = inspect(&paths, &options).unwrap();
    assert!(
        found.advice[0].steps[0].text.contains("30 keys"),
        "{found:?}"
    );
    let commands = commands(&found).join("\n");
    assert!(
        commands.contains("w1.broken") && !commands.contains("m1/member"),
        "{commands}"
    );
}

#[test]
fn a_quorum_that_started_over_is_not_taken_for_laggards() {
    let dir = tempfile::tempdir().unwrap();
    let empty = Files {
        writes: 0,
        applied: 0,
        ..HEALTHY
    };
    let caught_up_by_snapshot = Files {
        before_gap: 5,
        ..HEALTHY
    };
    let paths = write_members(dir.path(), &[caught_up_by_snapshot, empty, empty]);
    for (id, path) in (0xa2..).zip(&paths[1..]) {
        fs::remove_dir_all(path.join("member/wal")).unwrap();
        let mut wal = WalWriter::create(&path.join("member/wal"), id, 0xc1, 0).unwrap();
        let list_alarms = InternalRequest {
            alarm: Some(Default::default()),
            ..Default::default()
        };
        wal.request(2, 1, list_alarms).unwrap();
        wal.commit(2, 1).unwrap();
        wal.finish().unwrap();
    }
    assert_eq!(
        inspect(&paths[..2], &Options::default()).unwrap().verdict,
        Verdict::Same
    );
    let found = inspect(&paths, &Options::default()).unwrap();
    assert!(
        found.advice[0].title.ends_with("new cluster from m1"),
        "{found:?}"
    );
}

#[test]
fn a_majority_that_lacks_a_committed_entry_gets_a_warning() {
    let uncommitted = Files {
        logged: 30,
        uncommitted: 10,
        ..LAGGING
    };
    for (members, warns) in [
        ([HEALTHY, LAGGING, LAGGING], true),
        ([HEALTHY, HEALTHY, LAGGING], false),
        ([HEALTHY, uncommitted, LAGGING], false),
        ([uncommitted, LAGGING, LAGGING], false),
    ] {
        let found = diagnose(&members);
        let warning = "a majority (m2 and m3) lacks the committed entry 30, which m1 has";
        assert_eq!(found.missing.concat().contains(warning), warns, "{found:?}");
        assert_eq!(found.verdict, Verdict::Same);
    }
}

#[test]
fn a_repair_that_would_trigger_a_bug_starts_with_the_upgrade() {
    let auth: RawRow = ("auth", "authEnabled".into(), vec![1]);
    // The protobuf encoding of ID -1 and a TTL of 60 s.
    let lease = [&[0x08][..], &[0xff; 9], &[1, 0x10, 60]].concat();
    let lease: RawRow = ("lease", vec![0xff; 8], lease);
    for (row, release, upgrade) in [
        (Some(&auth), Some("3.5.5"), Some("3.5.6")),
        // 3.5.5 fixes #13205, but has #14571.
        (Some(&auth), Some("3.5.4"), Some("3.5.6")),
        (Some(&auth), None, Some("3.4.22")),
        (Some(&auth), Some("3.5.6"), None),
        (Some(&lease), Some("3.4.19"), Some("3.4.20")),
        (None, Some("3.5.1"), Some("3.5.3")),
        (None, Some("3.5.5"), None),
        (None, None, None),
    ] {
        let member = |id: u64| -> RawRow {
            let record =
                format!(r#"{{"id":{id},"name":"m{id}","peerURLs":["http://h{id}:2380"]}}"#);
            ("members", id.to_string().into(), record.into())
        };
        let files = RawFiles {
            version: "3.4.0",
            rows: (1..=3).map(member).chain(row.cloned()).collect(),
            ..RawFiles::default()
        };
        let dir = tempfile::tempdir().unwrap();
        let paths = [1, 2, 3].map(|id| files.write(dir.path(), id));
        fs::remove_dir_all(paths[2].join("member")).unwrap();
        let found = releases::inspect_on(&paths, release);
        let first = &found.advice[0].steps[0].text;
        let rest = first.strip_prefix("Upgrade all members to etcd ");
        assert_eq!(
            rest.and_then(|rest| rest.split(' ').next()),
            upgrade,
            "{found:?}"
        );
    }
}
