//! A job fails on a regression, although it has the symptom of an unfixed bug.

use std::os::unix::fs::PermissionsExt as _;

use checker::verdict::{FindingKind, Guarantee};
use object::read::elf::ElfFile64;
use object::{Endianness, Object as _, ObjectSegment as _};
use serde_json::Value;

use crate::support::{Gauntlet, text, write_script};

/// Sets the registers of a Go function's first four results to zero, and returns.
const RETURN_ZERO: &[u8] = b"\x31\xc0\x31\xdb\x31\xc9\x31\xff\xc3";

/// Writes `./etcd`, a copy of etcd 3.7.5 in which one function does nothing.
pub(crate) fn write_build_without(gauntlet: &Gauntlet, function: &str) {
    write_build_with(gauntlet, function, RETURN_ZERO);
}

/// Writes `./etcd`, a copy of etcd 3.7.5 in which one function begins with this machine code.
pub(crate) fn write_build_with(gauntlet: &Gauntlet, function: &str, code: &[u8]) {
    let output = gauntlet.call(&["symbols", "etcd@3.7.5", function, "--json"]);
    let listing: Value = serde_json::from_slice(&output.stdout).unwrap();
    let entry = listing["matches"][0]["entry"].as_str().unwrap();
    let entry = u64::from_str_radix(entry.trim_start_matches("0x"), 16).unwrap();
    let mut image = std::fs::read(listing["binary"].as_str().unwrap()).unwrap();
    let elf = ElfFile64::<Endianness>::parse(image.as_slice()).unwrap();
    let offset = elf.segments().find_map(|segment| {
        let within = entry.checked_sub(segment.address())?;
        (within < segment.size()).then_some(segment.file_range().0 + within)
    });
    let offset = usize::try_from(offset.unwrap()).unwrap();
    image[offset..][..code.len()].copy_from_slice(code);
    let path = gauntlet.out.path().join("etcd");
    std::fs::write(&path, image).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// Runs a job on `./etcd`. Returns its exit code, and its output on one line.
pub(crate) fn job(gauntlet: &Gauntlet, arguments: &[&str]) -> (i32, String) {
    let output = gauntlet.call(&[&["ci", "--store", "./etcd", "--seed", "11"], arguments].concat());
    let printed = String::from_utf8_lossy(&output.stdout);
    let words: Vec<_> = printed.split_whitespace().collect();
    (output.status.code().unwrap(), words.join(" "))
}

pub(crate) fn write_scenario(gauntlet: &Gauntlet, fields: &str) {
    let scenario = format!("name = 'mine'\ntitle = 'Mine'\n{fields}");
    std::fs::write(gauntlet.out.path().join("mine.toml"), scenario).unwrap();
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn an_auth_store_that_is_never_recovered_fails_the_job() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "auth.(*authStore).Recover");
    write_scenario(
        &gauntlet,
        "step = [
          { do = 'cut', after = '300 ms', target = 'follower', as = 'behind' },
          { do = 'heal_network', when = { needs_snapshot = 'behind', within = '60 s' }, target = 'behind' },
          { do = 'sleep', when = { log = 'closed old backend file', of = 'behind', within = '30 s' } },
          { do = 'sleep', when = { writes = 8 } },
        ]
        auth.users.alice = ['k/']
        cluster = { peer_proxies = true, snapshot_count = 25, flags = ['--snapshot-catchup-entries=5'] }
        traffic = { profile = 'writes', prefixes = ['k/'], users = ['alice'], clients = 3, rate = 30, time = '500 ms', request_timeout = '300 ms' }",
    );
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    // A read of the closed database crashes the member, or blocks it.
    assert!(matches!(code, 1 | 3), "{printed}");
    assert!(!printed.contains("Known bugs"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_leader_that_is_never_demoted_fails_the_job() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "lease.(*lessor).Demote");
    write_scenario(
        &gauntlet,
        "step = [
          { do = 'move_leader', after = '1500 ms', target = 'follower' },
          { do = 'sleep', after = '5 s' },
        ]
        [traffic]
        profile = 'writes'
        clients = 2
        rate = 20
        lease_ttl = '2 s'
        weights = { lease_grant = 5, lease_keep_alive = 60, put = 4, put_lease = 20 }",
    );
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 1, "{printed}");
    assert!(!printed.contains("Known bugs"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_wal_without_entries_fails_the_job_after_a_snapshot() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "wal.(*WAL).saveEntry");
    write_scenario(
        &gauntlet,
        "step = [
          { do = 'cut', after = '300 ms', target = 'follower', as = 'behind' },
          { do = 'heal_network', when = { needs_snapshot = 'behind', within = '60 s' }, target = 'behind' },
          { do = 'sleep', when = { log = 'applied snapshot', of = 'behind', within = '30 s' } },
          { do = 'kill', when = { writes = 8 }, target = 'behind' },
          { do = 'restart', target = 'behind', wait_ready = false },
          { do = 'sleep', after = '1 s' },
        ]
        cluster = { peer_proxies = true, snapshot_count = 100, flags = ['--snapshot-catchup-entries=10'] }
        traffic = { profile = 'writes', clients = 3, rate = 30, request_timeout = '300 ms' }",
    );
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("is out of range"), "{printed}");
    assert!(!printed.contains("older-snapshot-last"), "{printed}");
}

/// Writes a scenario in which a member with several WAL files reopens them for a downgrade. `arms` precede the downgrade.
fn write_downgrade(gauntlet: &Gauntlet, arms: &str) {
    // A new member can have storage version 3.5 for some seconds. From there, it would migrate without reading its WAL.
    let migrated = r#""new-storage-version":"3.7.0""#;
    let fields = format!(
        "step = [
          {{ do = 'wait_cluster_version' }},
          {{ do = 'puts', count = 500, prefix = 'fill/' }},
          {{ do = 'sleep', when = {{ log = '{migrated}', of = 'm1' }} }},
          {arms}
          {{ do = 'downgrade_cancel' }},
        ]
        cluster = {{ members = 1, shrink = true, snapshot_count = 100000, flags = ['--max-wals=1'] }}
        traffic = {{ profile = 'writes', clients = 1, rate = 20, time = '200 ms' }}"
    );
    write_scenario(gauntlet, &fields);
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn a_purge_while_the_wal_is_reopened_is_a_known_bug() {
    for (function, error) in [
        ("wal.Open", "wal: file not found"),
        ("wal.openWALFiles", "TryLockFile failed"),
        ("wal.Open", "file already closed"),
    ] {
        let gauntlet = Gauntlet::new();
        // A downgrade also saves a snapshot, after which the member would not need the older files.
        // While the panic unwinds, the raft loop can fail to write to the closed WAL. A hold decides which exits first.
        let later = match error {
            "file already closed" => "runtime.preprintpanics",
            _ => "zap.(*Logger).Fatal",
        };
        let arms = format!(
            "{{ do = 'arm', target = 'm1', fault = 'saving', symbol = 'storage.(*storage).SaveSnap', act = 'hold', for = '30 s' }},
            {{ do = 'arm', target = 'm1', fault = 'exiting', symbol = '{later}', act = 'hold', for = '30 s', optional = true }},
            {{ do = 'arm', target = 'm1', fault = 'reopening', symbol = '{function}', called_from = '(*WAL).Reopen', act = 'hold', for = '2 s' }},"
        );
        write_downgrade(&gauntlet, &arms);
        let output = gauntlet.call(&["run", "mine.toml", "--store", "etcd@3.7.5"]);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(5), "{printed}");
        assert!(printed.contains("wal-purged-in-downgrade"), "{printed}");
        let log = text(&gauntlet.out.path().join("runs/latest/members/m1/log"));
        assert!(log.contains(error), "{printed}");
    }
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn a_wal_that_keeps_its_locks_fails_the_job_in_a_downgrade() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "wal.(*WAL).Close");
    write_downgrade(&gauntlet, "");
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("MinimalEtcdVersion"), "{printed}");
}

const LISTED_LINE: &str = "lost a race";
/// The member that would log this line interrupts the job first.
const INTERRUPTION: &str = "interrupts";

/// Runs a job on a build that logs one of these fatal lines at each of its first starts. `accept` ends the entry of the bug
/// with [`LISTED_LINE`].
fn job_with_fatal_lines(accept: &str, lines: &[&str]) -> (Gauntlet, i32, String) {
    let lines = lines.join("' '");
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    let script = format!(
        r#"#!/bin/sh
        for line in '{lines}'; do
          number=$((number + 1))
          case "$*" in */runs/mine/*) ;; *) break ;; esac
          if mkdir '{}/start-'$number 2> /dev/null; then
            if [ "$line" = {INTERRUPTION} ]; then kill -TERM $PPID; exec sleep 600; fi
            echo '{{"level":"fatal","msg":"'"$line"'"}}'
            break
          fi
        done
        exec '{}' store "$@""#,
        dir.display(),
        env!("CARGO_BIN_EXE_gauntlet")
    );
    write_script(&dir.join("etcd"), &script);
    write_scenario(
        &gauntlet,
        "cluster.members = 1
        traffic = { profile = 'writes', time = '100 ms', clients = 1, request_timeout = '30 s' }
        step = [{ do = 'sleep', when = { writes = 2, within = '2 min' } }]",
    );
    let known = format!(
        "[[bug]]
        id = 'race'
        title = 'a race'
        costs = 'time'
        severity = 'availability'
        breaks = ['process-stays-up']
        releases = ['3.5.0..']
        source = 'run'
        shows = {{ what = 'fatal-line', says = '{LISTED_LINE}' }}
        {accept}"
    );
    std::fs::write(dir.join("known.toml"), known).unwrap();
    let (code, printed) = job(&gauntlet, &["mine.toml", "--known", "known.toml"]);
    (gauntlet, code, printed)
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn a_resemblance_that_the_reference_lacks_fails_the_job() {
    let (gauntlet, code, printed) = job_with_fatal_lines("accept = false", &[LISTED_LINE; 99]);
    assert_eq!(code, 1, "{printed}");
    let rates = "it recurred in 6 of 6 repeats, and etcd 3.5.16 had it in 0 of 6 runs";
    assert!(
        printed.contains(&format!("it resembles race, but {rates}")),
        "{printed}"
    );
    assert!(!printed.contains("Known bugs"), "{printed}");
    let mut words = printed.split(' ');
    let report = words.find(|word| word.ends_with("report.html")).unwrap();
    assert!(text(&gauntlet.out.path().join(report)).contains(rates));
}

#[test]
fn a_resemblance_passes_if_it_does_not_recur() {
    let (gauntlet, code, printed) = job_with_fatal_lines("accept = false", &[LISTED_LINE]);
    assert_eq!(code, 0, "{printed}");
    assert!(printed.contains("Known bugs race"), "{printed}");
    let page = text(&gauntlet.out.path().join("runs/index.html"));
    assert!(page.contains("it did not recur in 4 repeats"), "{printed}");
}

#[test]
fn a_resemblance_is_not_a_known_bug_if_the_job_ends_before_its_repeats() {
    for (line, exit, cause) in [
        ("disk melted", 1, "disk melted"),
        (INTERRUPTION, 2, "repeats have not ruled out a regression"),
    ] {
        let (_, code, printed) = job_with_fatal_lines("accept = false", &[LISTED_LINE, line]);
        assert_eq!(code, exit, "{printed}");
        assert!(printed.contains(cause), "{printed}");
        assert!(!printed.contains("Known bugs"), "{printed}");
    }
}

#[test]
fn a_bug_that_the_users_file_accepts_is_not_repeated() {
    for accept in [
        "",
        "accept = false\n[[accept]]\ndifference = 'bug:race'\nreason = 'r'",
    ] {
        let (gauntlet, code, printed) = job_with_fatal_lines(accept, &[LISTED_LINE; 9]);
        assert_eq!(code, 0, "{printed}");
        assert!(!gauntlet.out.path().join("start-2").exists());
    }
}

/// A known-bug file whose one entry names every violation after a defragmentation. Without a precondition, a signature would
/// have to name each request.
fn write_list_of_everything(gauntlet: &Gauntlet) {
    let breaks = Guarantee::ALL.map(Guarantee::name);
    let kinds: Vec<_> = FindingKind::ALL.iter().map(|kind| kind.name()).collect();
    let list = format!(
        "[[bug]]
        id = 'everything'
        title = 'anything goes wrong'
        costs = 'all'
        severity = 'data'
        releases = ['3.4.0..']
        source = 'run'
        accept = false
        breaks = {breaks:?}
        scenarios = ['mine']
        shows = [{{ what = {kinds:?}, after = 'defragmented' }}, {{ what = {kinds:?} }}, {{ what = {kinds:?}, site = '.' }}]"
    );
    std::fs::write(gauntlet.out.path().join("everything.toml"), list).unwrap();
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_list_that_matches_everything_passes_no_repeatable_regression() {
    for function in [
        "etcdserver.(*EtcdServer).LeaseTimeToLive",
        "lease.(*lessor).Attach",
        "mvcc.(*watchableStore).notify",
    ] {
        let gauntlet = Gauntlet::new();
        write_build_without(&gauntlet, function);
        write_scenario(
            &gauntlet,
            &format!(
                "{LEASE_LOOKUPS}
            [[traffic.watchers]]
            each = 1
            start = 'now'
            [[step]]
            do = 'defragment'
            target = 'm1'"
            ),
        );
        write_list_of_everything(&gauntlet);
        let (code, printed) = job(&gauntlet, &["mine.toml", "--known", "everything.toml"]);
        assert_eq!(code, 1, "{function}: {printed}");
        assert!(
            printed.contains("it resembles everything, but it recurred"),
            "{printed}"
        );
    }
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_bug_of_the_release_passes_only_if_the_release_can_be_had() {
    let gauntlet = Gauntlet::new();
    write_build_with(&gauntlet, "mvcc.(*watchableStore).notify", &[]);
    let (code, printed) = job(&gauntlet, &["keys-only"]);
    assert_eq!(code, 0, "{printed}");
    assert!(
        printed.contains("etcd 3.7.5 had it in 2 of 2 runs"),
        "{printed}"
    );

    // Nothing can be installed below a file.
    let cache = gauntlet.out.path().join("etcd/cache");
    let mut command = gauntlet.command(&["ci", "keys-only", "--store", "./etcd"]);
    let output = command.env("XDG_CACHE_HOME", cache).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(
        printed.contains("--against") && printed.contains("bug:22209"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_build_that_has_fixed_a_listed_bug_passes() {
    let gauntlet = Gauntlet::new();
    write_build_with(&gauntlet, "mvcc.(*watchableStore).notify", &[]);
    write_scenario(&gauntlet, LEASE_LOOKUPS);
    write_list_of_everything(&gauntlet);
    let (code, printed) = job(&gauntlet, &["mine.toml", "--known", "everything.toml"]);
    assert_eq!(code, 0, "{printed}");
    let release = "ci mine.toml --known everything.toml --store etcd@3.7.5";
    let output = gauntlet.call(&release.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

#[test]
fn a_skipped_cell_does_not_hide_a_bug_that_cannot_be_planted() {
    let job = "ci --suite explore --nemesis crash-defrag,upgrade --workload kv --bug 14658";
    let output = Gauntlet::new().call(&job.split(' ').collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(64), "{output:?}");
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_token_that_outlives_its_password_fails_the_job() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "auth.(*tokenSimple).invalidateUser");
    // A request that overlaps the change is rejected for its auth revision, and the client would then log in again.
    write_scenario(
        &gauntlet,
        "step = [
          { do = 'clients_pause', when = { writes = 2 } },
          { do = 'request', target = 'm1', call = 'Auth/UserChangePassword', request = { name = 'bob', password = 'correct horse of bob' } },
          { do = 'clients_resume' },
          { do = 'sleep', when = { writes = 4 } },
        ]
        cluster.members = 1
        auth.users.bob = ['k/']
        traffic = { profile = 'writes', prefixes = ['k/'], users = ['bob'], clients = 1, rate = 20, time = '1 s' }",
    );
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("with a token from before"), "{printed}");
}

const LEASE_LOOKUPS: &str = "cluster.members = 1
    [traffic]
    profile = 'writes'
    time = '1 s'
    clients = 2
    rate = 50
    keys = 3
    weights = { put_lease = 50, lease_time_to_live = 50 }";

#[test]
#[ignore = "needs etcd 3.7.5"]
fn every_summary_of_a_panic_has_its_frames() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "etcdserver.(*EtcdServer).LeaseTimeToLive");
    write_scenario(&gauntlet, LEASE_LOOKUPS);
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 1, "{printed}");
    let function = "v3rpc.(*LeaseServer).LeaseTimeToLive";
    assert!(
        printed.contains(&format!("m1 crashed in {function}.")),
        "{printed}"
    );

    let shrink = "shrink runs --store ./etcd --for 20s --out small --json";
    let output = gauntlet.call(&shrink.split(' ').collect::<Vec<_>>());
    let shrunk: Value = serde_json::from_slice(&output.stdout).unwrap();
    let page = shrunk["page"].as_str().unwrap();
    let frame = format!("{function} (lease.go:");
    assert!(printed.contains(&frame), "{printed}");
    for file in ["runs/index.html", "runs/junit_gauntlet.xml", page] {
        assert!(
            text(&gauntlet.out.path().join(file)).contains(&frame),
            "{file}"
        );
    }
    let page = text(&gauntlet.out.path().join(page));
    assert!(
        page.starts_with(&format!("# m1 crashed in `{function}`\n")),
        "{page}"
    );
    let first_command = page.split("```sh\n").nth(1).unwrap();
    assert!(first_command.starts_with("gauntlet reproduce"), "{page}");
}
