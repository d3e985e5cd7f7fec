//! Steps for what operators and disks do, on stock etcd.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use datadir::{Database, Peer, SnapFile, Wal};

use crate::support::{Gauntlet, dir_of, text};

/// Writes `s.toml`, whose steps are inline tables without braces, one per line.
fn write_scenario(gauntlet: &Gauntlet, tables: &str, steps: &str) {
    let steps = String::from_iter(steps.trim().lines().map(|step| format!("{{ {step} }},\n")));
    let file = format!(
        "name = 's'\ntitle = 'S'\nstep = [{steps}]\ncluster.heartbeat = '50 ms'\ncluster.election = '500 ms'\n\
         traffic.time = '1 s'\ntraffic.clients = 1\ntraffic.rate = 40\n{tables}"
    );
    std::fs::write(gauntlet.out.path().join("s.toml"), file).unwrap();
}

/// Runs a scenario as [`write_scenario`] takes it. Returns the exit code and the run directory.
pub(crate) fn run(
    gauntlet: &Gauntlet,
    release: &str,
    tables: &str,
    steps: &str,
) -> (i32, Option<PathBuf>) {
    write_scenario(gauntlet, tables, steps);
    let (lines, code) = gauntlet.run(&["./s.toml", &format!("--store=etcd@{release}"), "--seed=1"]);
    let line = lines.first().filter(|line| line["dir"].is_string());
    (code, line.map(dir_of))
}

/// Like [`run`], for a scenario in which nothing is wrong with etcd. Returns the run directory.
#[track_caller]
pub(crate) fn run_sound(gauntlet: &Gauntlet, release: &str, tables: &str, steps: &str) -> PathBuf {
    write_scenario(gauntlet, tables, steps);
    dir_of(&gauntlet.run_sound(&["./s.toml", &format!("--store=etcd@{release}"), "--seed=1"]))
}

fn expect_sound(words: &[&str], release: &str, tables: &str, steps: &str) {
    let gauntlet = Gauntlet::new();
    let story = text(&run_sound(&gauntlet, release, tables, steps).join("story.json"));
    assert!(words.iter().all(|words| story.contains(words)), "{story}");
}

fn expect(code: i32, words: &[&str], release: &str, tables: &str, steps: &str) {
    let gauntlet = Gauntlet::new();
    let (found, dir) = run(&gauntlet, release, tables, steps);
    let story = text(&dir.expect("a run").join("story.json"));
    assert!(
        found == code && words.iter().all(|words| story.contains(words)),
        "{found}: {story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_wiped_follower_may_refuse_to_start_and_the_wipe_is_named() {
    let steps = "do = 'kill', after = '300 ms', target = 'follower', as = 'v'
        do = 'damage_files', target = 'v', paths = '*', how = 'remove'
        do = 'restart', target = 'v'";
    // An election would let the member catch up instead.
    let gauntlet = Gauntlet::new();
    let dir = run_sound(&gauntlet, "3.7.4", "", steps);
    let story = text(&dir.join("story.json"));
    let has_exited = text(&dir.join("faults.jsonl")).contains("exited");
    for words in ["tocommit(", "damage_files", "was removed from the cluster"] {
        assert_eq!(story.contains(words), has_exited, "{words}: {story}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn writes_that_the_only_member_loses_with_its_files_are_not_blamed_on_it() {
    let steps = "do = 'copy_files', target = 'm1'
        do = 'puts', count = 20, prefix = 'lost/'
        do = 'kill', target = 'm1'
        do = 'roll_back', target = 'm1'
        do = 'restart', target = 'm1'";
    expect(
        2,
        &["too few members"],
        "3.5.37",
        "cluster.members = 1",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn wrong_data_from_a_damaged_database_does_not_pass() {
    // After the defragmentation, the values fill nearly all of the file.
    let steps = "do = 'defragment', target = 'follower', as = 'v'
        do = 'terminate', target = 'v'
        do = 'damage_files', target = 'v', paths = 'db', how = 'flip', at = 30
        do = 'damage_files', target = 'v', paths = 'db', how = 'flip', at = 60
        do = 'restart', target = 'v'";
    expect(
        5,
        &["#14102", "had its files damaged"],
        "3.7.4",
        "traffic.preload = 20\ntraffic.preload_bytes = 100000\ntraffic.weights.compact = 0",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_cluster_with_auth_returns_to_an_older_backup() {
    let steps = "do = 'backup', after = '300 ms', target = 'leader'
        do = 'grant_permission', user = 'alice', prefix = 'b/'
        do = 'accounts', count = 1
        do = 'puts', count = 20, prefix = 'lost/'
        do = 'kill', target = 'all'
        do = 'restore_backup', target = 'all'
        do = 'restart', target = 'all'
        do = 'member_add'
        do = 'sleep', after = '1 s'";
    expect_sound(
        &["checked separately"],
        "3.7.4",
        "cluster.flags = ['--strict-reconfig-check=false']\ntraffic.profile = 'auth'\nauth.users.alice = ['k/']",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_cluster_of_two_that_is_stuck_says_which_quorum_it_lacks() {
    // Without a response to fill in, the member crashes at its next read.
    let steps = "do = 'arm', target = 'm2', fault = 'f', symbol = '(*EtcdServer).Range', act = 'skip', returns = 'zero'
        do = 'sleep', when = { hit = 'f' }, after = '500 ms'";
    expect(
        1,
        &[
            "m1 needs 2 votes of m1 and m2, but m2 is not running",
            "commit_index",
        ],
        "3.7.4",
        "tests = ['live']\ncluster.members = 2",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_lease_that_elections_keep_alive_breaks_a_limit() {
    let tables = "traffic.lease_ttl = '2 s'
        traffic.weights = { lease_grant = 50, lease_revoke = 0, lease_keep_alive = 0 }
        limit = [{ measure = 'lease_lifetime', max = '2 s' }]";
    let steps =
        "repeat = 8, steps = [{ do = 'move_leader', after = '500 ms', target = 'follower' }]";
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.5.37", tables, steps);
    let story = text(&dir.unwrap().join("story.json"));
    let expected = if story.contains("too busy") { 2 } else { 1 };
    assert!(
        code == expected && story.contains("above the maximum of 2 s"),
        "{story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn damage_from_which_a_member_has_recovered_explains_no_later_crash() {
    let steps = "do = 'terminate', after = '300 ms', target = 'm2'
        do = 'damage_files', target = 'm2', paths = 'db', how = 'remove'
        do = 'restart', target = 'm2'
        do = 'arm', target = 'm2', fault = 'f', symbol = '(*EtcdServer).Range', act = 'skip', returns = 'zero'
        do = 'sleep', when = { hit = 'f' }, after = '500 ms'";
    expect(
        1,
        &["m2 crashed"],
        "3.5.37",
        "cluster.snapshot_count = 100000",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn what_a_backup_brings_back_is_healed() {
    let raise = "do = 'alarm_raise', target = 'm1'";
    let clear = "do = 'alarm_clear', target = 'm1'";
    let sleep = "do = 'sleep', after = '300 ms'";
    let clear_and_write = format!("{clear}\ndo = 'puts', count = 1, prefix = 'k/'");
    let auth = "auth.users.alice = ['k/']";
    for (tables, before_backup, after_backup, after_restore) in [
        (auth, raise, clear, sleep),
        ("", raise, clear, &clear_and_write),
        (auth, "do = 'auth_disable'", "do = 'auth_enable'", sleep),
        (auth, sleep, "do = 'auth_disable'", sleep),
    ] {
        let steps = format!(
            "{before_backup}
            do = 'backup', after = '300 ms', target = 'm1'
            {after_backup}
            do = 'kill', after = '300 ms', target = 'all'
            do = 'restore_backup', target = 'all'
            do = 'restart', target = 'all'
            {after_restore}"
        );
        expect_sound(&[], "3.5.16", tables, &steps);
    }
}

const BACKUP_WITH_IDS: &str = "do = 'restore_options', keep_ids = true
    do = 'puts', count = 5, prefix = 'saved/'
    do = 'backup', after = '300 ms', target = 'm1'
    do = 'puts', count = 20, prefix = 'lost/'";

#[test]
#[ignore = "needs etcd"]
fn a_stopped_cluster_is_restored_with_its_ids() {
    for (release, restored) in [("3.4.23", "all"), ("3.7.4", "all but m3")] {
        let steps = format!(
            "{BACKUP_WITH_IDS}
            do = 'kill', target = 'all'
            do = 'restore_backup', target = '{restored}'
            do = 'restart', target = '{restored}'
            do = 'sleep', after = '500 ms'"
        );
        expect_sound(&["checked separately"], release, "", &steps);
    }
}

/// etcd #9096.
#[test]
#[ignore = "needs etcd"]
fn a_member_that_is_restored_alone_with_its_ids_panics_or_diverges() {
    // A snapshot from the leader would repair the member.
    let tables = "cluster.snapshot_count = 100000\ntraffic.profile = 'writes'";
    let restore_after_killing = |killed: &str| {
        format!(
            "{BACKUP_WITH_IDS}
            do = 'wait_caught_up', target = 'follower', as = 'v'
            do = 'kill', target = '{killed}'
            do = 'restore_backup', target = 'v'
            do = 'restart', target = '{killed}'"
        )
    };
    let cause = "was restored with its old IDs";
    let diverged = "revisions ahead";
    // A new leader sends the member the whole log, which it applies on top of the backup.
    expect(
        2,
        &[cause, diverged],
        "3.7.4",
        tables,
        &restore_after_killing("all"),
    );

    // The old leader assumes that the member has its entries, unless a busy machine causes an election.
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.5.16", tables, &restore_after_killing("v"));
    let dir = dir.unwrap();
    let has_exited = text(&dir.join("faults.jsonl")).contains("exited");
    let effect = if has_exited { "tocommit(" } else { diverged };
    let story = text(&dir.join("story.json"));
    assert!(
        code == 2 && story.contains(cause) && story.contains(effect),
        "{code}: {story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_missing_or_failing_restore_tool_is_not_blamed_on_the_store() {
    let steps = |tool: &str| {
        format!(
            "do = 'restore_options', tool = '{tool}'\ndo = 'restore', after = '300 ms', target = 'm1'"
        )
    };
    assert_eq!(
        run(&Gauntlet::new(), "3.7.4", "", &steps("./missing")),
        (64, None)
    );
    expect(
        2,
        &["cannot restore m1", "false failed"],
        "3.7.4",
        "",
        &steps("false"),
    );
}

#[test]
#[ignore = "needs etcd, and etcdutl in PATH"]
fn a_restore_tool_that_loses_a_lease_or_a_role_is_caught() {
    for (request, bucket) in [("lease_grant", "lease"), ("role_add", "authRoles")] {
        let gauntlet = Gauntlet::new();
        let script = "#!/bin/sh -e\n[ -e first ] || cp \"$3\" first\nshift 3\nexec etcdutl snapshot restore first \"$@\"\n";
        write_tool(gauntlet.out.path(), script);
        let steps = format!(
            "do = 'restore_options', tool = './tool'
            do = 'clients_pause', after = '300 ms'
            do = 'restore', target = 'm1'
            do = 'request', target = 'm1', send = ['{request}']
            do = 'restore', target = 'm1'"
        );
        let (code, dir) = run(
            &gauntlet,
            "3.7.4",
            "cluster.members = 1\ntraffic.profile = 'writes'",
            &steps,
        );
        let verdict = text(&dir.unwrap().join("verdict.json"));
        assert!(
            code == 1 && verdict.contains(&format!("bucket \\\"{bucket}")),
            "{code}: {verdict}"
        );
    }
}

#[test]
#[ignore = "needs etcd, and etcdutl in PATH"]
fn a_restore_may_bump_the_revision() {
    let in_place = "do = 'restore', after = '300 ms', target = 'm1'";
    let from_backup = "do = 'backup', after = '300 ms', target = 'm1'
        do = 'kill', after = '300 ms', target = 'all'
        do = 'restore_backup', target = 'all'
        do = 'restart', target = 'all'";
    let gauntlet = Gauntlet::new();
    let script = "#!/bin/sh\nexec etcdutl \"$@\" --bump-revision 1000000000 --mark-compacted\n";
    write_tool(gauntlet.out.path(), script);
    let steps = format!(
        "do = 'restore_options', tool = './tool'
        {in_place}
        {from_backup}
        do = 'sleep', after = '500 ms'"
    );
    let tables = "traffic.watchers = [{ of = 'all', start = 'now' }]";
    let dir = run_sound(&gauntlet, "3.7.4", tables, &steps);
    let observations = text(&dir.join("observations.jsonl"));
    assert_eq!(observations.matches("bumped_revision").count(), 2);
}

fn write_tool(dir: &Path, script: &str) {
    std::fs::write(dir.join("tool"), script).unwrap();
    std::fs::set_permissions(dir.join("tool"), std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// The contents that etcd reads from a restored directory, one line for each row, entry or file.
fn restored_contents(member: &Path) -> Vec<String> {
    let database = Database::open(&member.join("snap/db")).unwrap();
    let mut lines = vec![format!("checksum {:?}", database.checksum)];
    for bucket in
        "alarm auth authRoles authUsers cluster key lease members members_removed meta".split(' ')
    {
        lines.push(format!("{bucket} {}", database.has_bucket(bucket).unwrap()));
        for row in database.rows(bucket).unwrap().map(Result::unwrap) {
            let value = if bucket == "members" {
                format!("{:?}", serde_json::from_slice::<Peer>(row.value()).unwrap())
            } else {
                row.value().escape_ascii().to_string()
            };
            lines.push(format!("{bucket} {} {value}", row.key().escape_ascii()));
        }
    }
    let wal = Wal::open(&member.join("wal")).unwrap();
    lines.push(format!(
        "WAL {:?}",
        (wal.term, wal.vote, wal.commit, wal.last(), &wal.snapshots)
    ));
    for change in &wal.changes {
        lines.push(format!("change {} {}", change.term, change.index));
    }
    for path in datadir::snap_files(&member.join("snap")) {
        let snap = SnapFile::open(&path).unwrap();
        lines.push(format!(
            "{:?}",
            (
                path.file_name(),
                snap.record,
                snap.membership,
                snap.cluster_version
            )
        ));
    }
    lines
}

#[test]
#[ignore = "needs etcd, and the etcdutl of 3.7.4 in PATH"]
fn a_restored_directory_equals_that_of_etcds_own_tool() {
    let etcdctl = |release: &str| {
        let gauntlet = env!("CARGO_BIN_EXE_gauntlet");
        format!("$(dirname \"$('{gauntlet}' etcd path {release})\")/etcdctl")
    };
    for (release, tool) in [
        ("3.4.23", etcdctl("3.4.23")),
        ("3.5.16", etcdctl("3.5.16")),
        ("3.7.4", "etcdutl".to_owned()),
    ] {
        let gauntlet = Gauntlet::new();
        let dir = gauntlet.out.path();
        // Keeps the snapshot, and a second restore of it. The last `--data-dir` counts.
        let script = format!(
            "#!/bin/sh -e\ncp \"$3\" snapshot\nrm -rf theirs\n\"{tool}\" \"$@\" --data-dir theirs\nexec \"{tool}\" \"$@\"\n"
        );
        write_tool(dir, &script);
        let tables = "cluster.flags = ['--strict-reconfig-check=false']\nauth.users.alice = ['k/']\ntraffic.weights.lease_grant = 50";
        let steps = "do = 'restore_options', keep_ids = true, tool = './tool'
            do = 'member_remove', after = '500 ms', target = 'm3'
            do = 'alarm_raise', target = 'm1'
            do = 'restore', target = 'm1'
            do = 'alarm_clear', target = 'm1'";
        run_sound(&gauntlet, release, tables, steps);

        let theirs = dir.join("theirs/member");
        let wal = Wal::open(&theirs.join("wal")).unwrap();
        let snap = SnapFile::open(&datadir::snap_files(&theirs.join("snap"))[0]).unwrap();
        let mut voters: Vec<_> = snap.membership.peers.into_values().collect();
        for voter in &mut voters {
            // m2 was restored last.
            voter.name = if voter.id == wal.member_id {
                "m2"
            } else {
                "m1"
            }
            .into();
        }
        let ours = dir.join("ours");
        datadir::restore(
            &dir.join("snapshot"),
            &ours,
            (wal.member_id, wal.cluster_id),
            &voters,
        )
        .unwrap();
        assert_eq!(
            restored_contents(&ours),
            restored_contents(&theirs),
            "{release}"
        );
    }
}
