//! Harmless changes of etcd's internals make anchors stale, which neither accuses etcd nor goes unmentioned.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::regressions::{job, write_build_with, write_build_without, write_scenario};
use crate::support::{Gauntlet, dir_of, text};

const PUT: &str = "(*applierV3backend).Put\0";
const RENAMED_PUT: (&str, &str) = (PUT, "(*applierV3backend).Set\0");

/// Writes `./etcd`, a copy of a release in which each text is replaced by one of at most its length.
pub(crate) fn write_changed_build(gauntlet: &Gauntlet, release: &str, changes: &[(&str, &str)]) {
    assert!(
        gauntlet
            .call(&["etcd", "install", release])
            .status
            .success()
    );
    let path = gauntlet.call(&["etcd", "path", release]).stdout;
    change_build(gauntlet, String::from_utf8(path).unwrap().trim(), changes);
}

fn change_build(gauntlet: &Gauntlet, build: impl AsRef<Path>, changes: &[(&str, &str)]) {
    let mut image = std::fs::read(build).unwrap();
    for (old, new) in changes {
        let found: Vec<_> = memchr::memmem::find_iter(&image, old).collect();
        assert!(!found.is_empty() && new.len() <= old.len(), "{old}");
        for at in found {
            image[at..][..new.len()].copy_from_slice(new.as_bytes());
        }
    }
    let path = gauntlet.out.path().join("etcd");
    std::fs::write(&path, image).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// The exit code and the headline of one run.
fn run(gauntlet: &Gauntlet, scenario: &str, store: &str) -> (i32, String) {
    let (lines, code) = gauntlet.run(&[scenario, "--store", store, "--seed", "1"]);
    (code, lines[0]["sentence"].as_str().unwrap().to_owned())
}

#[test]
fn a_missed_location_is_named_before_the_steps_that_waited_for_it() {
    let gauntlet = Gauntlet::new();
    write_scenario(
        &gauntlet,
        "step = [
          { do = 'arm', target = 'm1', fault = 'f', stage = 'before-rename', act = 'kill' },
          { do = 'restart', when = { hit = 'f', within = '300 ms' }, target = 'm1' },
        ]
        cluster.members = 1
        traffic = { profile = 'writes', clients = 1, rate = 20, time = '300 ms' }",
    );
    let (code, sentence) = run(&gauntlet, "mine.toml", "embedded");
    assert_eq!(code, 2);
    let location =
        "Inconclusive: the stage before-rename at the failpoint defragBeforeRename was not reached";
    assert!(sentence.starts_with(location), "{sentence}");
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn a_job_passes_and_names_each_kind_of_absent_anchor() {
    let gauntlet = Gauntlet::new();
    let changes = [
        RENAMED_PUT,
        ("syncWatchersLoop\0", "syncWatchersTurn\0"),
        ("watch_stream_total", "watch_stream_count"),
        ("has_leader", "has_master"),
        ("corrupt cluster", "damaged cluster"),
        (
            "finished scheduled compaction",
            "finished deferred  compaction",
        ),
    ];
    write_changed_build(&gauntlet, "3.7.5", &changes);
    write_scenario(
        &gauntlet,
        "cluster = { members = 1, shrink = true }
        traffic = { profile = 'writes', clients = 1, rate = 20, time = '300 ms' }",
    );
    let scenarios = [
        "apply-crash",
        "clients-leave",
        "health-alarms",
        "corrupt-compacted",
        "mine.toml",
    ];
    let (code, printed) = job(&gauntlet, &scenarios);
    assert_eq!(code, 0, "{printed}");
    for anchor in [
        "(*applierV3backend).Put (is not in the binary",
        "slow watchers catch up to 20 ms (is not in the binary)",
        "the metric etcd_debugging_mvcc_watch_stream_total (is not exported)",
        "the metric etcd_server_has_leader (is not exported)",
        "the error text \"corrupt cluster\" (is not in the binary)",
        "the log message \"finished scheduled compaction\" (is not in the binary)",
        "with 6 stale anchors",
    ] {
        assert!(printed.contains(anchor), "{anchor}: {printed}");
    }

    let (code, printed) = job(&gauntlet, &["clients-leave", "--strict"]);
    assert_eq!(code, 2, "{printed}");
    assert!(
        printed.contains("--strict is set, and the build has 1 stale anchor"),
        "{printed}"
    );

    let accept = "[[accept]]\ndifference = 'unreached:*'\nreason = 'Only names differ'\n";
    std::fs::write(gauntlet.out.path().join("known.toml"), accept).unwrap();
    let (code, printed) = job(
        &gauntlet,
        &["apply-crash", "--against=etcd@3.7.5", "--known=known.toml"],
    );
    assert_eq!(code, 0, "{printed}");
    assert!(
        printed.contains("Stale (*applierV3backend).Put"),
        "{printed}"
    );

    let (code, sentence) = run(&gauntlet, "apply-crash", "./etcd");
    assert_eq!(code, 2);
    assert!(
        sentence.starts_with("Inconclusive: (*applierV3backend).Put is not in"),
        "{sentence}"
    );
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn a_function_that_is_no_longer_called_is_stale_only_in_a_built_in_scenario() {
    let gauntlet = Gauntlet::new();
    let unused = (
        "grpcproxy.(*watchProxyStream).recvLoop\0",
        "grpcproxy.(*applierV3backend).Put\0",
    );
    write_changed_build(&gauntlet, "3.7.5", &[RENAMED_PUT, unused]);
    let (code, printed) = job(&gauntlet, &["apply-crash"]);
    assert_eq!(code, 0, "{printed}");
    assert!(
        printed.contains("(*applierV3backend).Put (was not reached"),
        "{printed}"
    );

    write_scenario(
        &gauntlet,
        "step = [{ do = 'arm', target = 'm1', fault = 'f', symbol = '(*applierV3backend).Put', act = 'kill' }]
        cluster.members = 1
        traffic = { profile = 'writes', clients = 1, rate = 20, time = '300 ms' }",
    );
    let (code, printed) = job(&gauntlet, &["mine.toml"]);
    assert_eq!(code, 2, "{printed}");
    assert!(
        printed.contains("Inconclusive (*applierV3backend).Put was not reached"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs etcd 3.5.16 and ptrace"]
fn a_stale_anchor_hides_no_violation() {
    let gauntlet = Gauntlet::new();
    let renamed = ("(*RaftCluster).AddMember\0", "(*RaftCluster).PutMember\0");
    write_changed_build(&gauntlet, "3.5.16", &[renamed]);
    // With this seed, the last addition is the one with the stage leader-applies.
    let output = gauntlet.call(&[
        "ci",
        "auth-member-crash",
        "--store=./etcd",
        "--seed=1",
        "--bug=14571",
    ]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("the stage leader-applies"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn a_member_that_skips_its_initial_corruption_check_fails_the_job() {
    let gauntlet = Gauntlet::new();
    write_build_without(&gauntlet, "(*corruptionChecker).InitialCheck");
    let (code, printed) = job(&gauntlet, &["corrupt-periodic"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("expected an exit"), "{printed}");
}

#[test]
#[ignore = "needs etcd releases and ptrace"]
fn the_newest_releases_have_all_of_the_harnesss_own_anchors() {
    for release in ["3.5.37", "3.6.17", "3.7.5"] {
        let gauntlet = Gauntlet::new();
        write_changed_build(&gauntlet, release, &[]);
        let args = [
            "steady",
            "--store=./etcd",
            "--members=1",
            "--for=300ms",
            "--set=cluster.shrink=true",
        ];
        let story = text(&dir_of(&gauntlet.run_sound(&args)).join("story.json"));
        assert!(!story.contains("\"stale\""), "{release}: {story}");
    }
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn the_absence_of_a_reworded_message_is_not_a_pass() {
    let gauntlet = Gauntlet::new();
    let reworded = ("became candidate", "starts campaign ");
    write_changed_build(&gauntlet, "3.7.5", &[reworded]);
    for form in [
        "step = [{ do = 'expect', target = 'm1', no_log = TEXT, within = '100 ms' }]",
        "limit = [{ log = TEXT, max = 0 }]",
        "limit = [{ log = TEXT, min = 1 }]",
    ] {
        let run_with = |text: &str| {
            let rest = "cluster.members = 1
                traffic = { profile = 'writes', clients = 1, rate = 20, time = '300 ms' }";
            let scenario = format!("{}\n{rest}", form.replace("TEXT", text));
            write_scenario(&gauntlet, &scenario);
            run(&gauntlet, "mine.toml", "./etcd")
        };
        let (code, sentence) = run_with("'became candidate'");
        assert_eq!(code, 2, "{form}: {sentence}");
        let anchor = "Inconclusive: the log message \"became candidate\" is not in the binary";
        assert!(sentence.starts_with(anchor), "{form}: {sentence}");

        let (code, sentence) = run_with("'became leader at term 99'");
        assert_eq!(code, i32::from(form.contains("min")), "{form}: {sentence}");
    }
}

#[test]
#[ignore = "needs etcd 3.7.5 and ptrace"]
fn a_panic_at_the_start_with_a_new_gate_fails_the_job() {
    /// `xor eax, eax; mov [rax], eax`
    const DEREFERENCE_NIL: &[u8] = b"\x31\xc0\x89\x00";
    let gauntlet = Gauntlet::new();
    write_build_with(&gauntlet, "(*lessor).SetCheckpointer", DEREFERENCE_NIL);
    let build = gauntlet.out.path().join("etcd");
    change_build(&gauntlet, build, &[("LeaseCheckpoint", "LeaseCheckpoynt")]);
    let (code, printed) = job(&gauntlet, &["steady", "--runs=2"]);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("LeaseCheckpoynt=true"), "{printed}");
}
