//! Jepsen's files, as Jepsen writes them.

use super::robustness::job;
use super::*;

#[test]
fn independent_keys_are_part_of_their_run_only() {
    for (other, exit) in [
        ("test/1/independent/0/history.edn", 1),
        ("test/2/independent/0/history.edn", 64),
        ("independent/2/history.edn", 64),
    ] {
        let dir = job(&[(other, FRESH_EDN), ("test/1/jepsen.log", STALE_LOG)]);
        let output = gauntlet(&["check", "results.zip"], dir.path());
        assert_eq!(code(&output), exit, "{other}: {}", stderr(&output));
    }
}

#[test]
fn a_store_gives_one_verdict_per_run() {
    let dir = files(&[
        ("store/a/1/history.edn", FRESH_EDN),
        ("store/a/1/independent/0/history.edn", FRESH_EDN),
        ("store/b/1/history.edn", FRESH_EDN),
        ("store/b/2/test.jepsen", "JEPSEN"),
        ("store/c/1/jepsen.log", STALE_LOG),
    ]);
    for (link, target) in [("latest", "c/1"), ("current", "gone"), ("a/latest", "1")] {
        std::os::unix::fs::symlink(target, dir.path().join("store").join(link)).unwrap();
    }
    for (path, exits) in [
        ("store", &[1, 2, 0, 0][..]),
        ("store/a", &[0]),
        ("store/b", &[2, 0]),
    ] {
        let output = gauntlet(&["check", path, "--json"], dir.path());
        let each: Vec<_> = stdout(&output)
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["exit"].clone())
            .collect();
        assert_eq!(each, exits, "{path}: {}", stderr(&output));
        assert_eq!(code(&output), exits[0], "{path}");
    }
}

#[test]
fn the_initial_value_is_suggested_only_with_evidence() {
    let read = |value| format!("0 :invoke :read nil\n0 :ok :read {value}\n");
    let write = |value| format!("1 :invoke :write {value}\n1 :ok :write {value}\n");
    let pending = || "2 :invoke :write 0\n".to_owned();
    for (events, has_hint) in [
        (vec![read(0), write(3), write(0)], true),
        (vec![pending(), read(0), write(3), read(0)], true),
        (vec![pending(), read(0), write(3), read(4)], false),
        (vec![write(3), read(0)], false),
    ] {
        let dir = files(&[("history.txt", &events.concat())]);
        let output = gauntlet(&["check", "history.txt"], dir.path());
        assert_eq!(code(&output), 1, "{events:?}");
        assert_eq!(
            stdout(&output).contains("--initial '0'"),
            has_hint,
            "{events:?}"
        );
    }
}

#[test]
fn an_unsupported_workload_is_named() {
    for log in [
        "0 :invoke :write 1\n1 :invoke :watch nil\n",
        "0 :invoke :txn [[:w 1 2]]\n",
    ] {
        let dir = files(&[("history.txt", log)]);
        let output = gauntlet(&["check", "history.txt"], dir.path());
        assert_eq!(code(&output), 64);
        assert!(
            stderr(&output).contains("unsupported workload"),
            "{}",
            stderr(&output)
        );
    }
}
