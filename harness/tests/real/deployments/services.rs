//! The examples of stores other than plain etcd, and members that share a service.

use std::path::Path;

use super::{etcd, example, results, verdict_on};
use crate::pairs::assert_sound;
use crate::support::{Gauntlet, dir_of, processes_naming, text};

/// Runs the `ci` job of an example with its known-bug file, and with `programs` first in `PATH`.
fn assert_green(gauntlet: &Gauntlet, name: &str, scenario: &str, programs: Option<&Path>) {
    let (store, known) = (
        example(gauntlet, name, &[]),
        format!("examples/{name}/known.toml"),
    );
    let path = std::env::var_os("PATH").unwrap();
    let path = programs
        .map(Path::to_owned)
        .into_iter()
        .chain(std::env::split_paths(&path));
    let path = std::env::join_paths(path).unwrap();
    let mut command = gauntlet.command(&["ci", scenario, "--seed", "1"]);
    command.args(["--store", &store, "--known", &known]);
    let output = command.env("PATH", &path).output().unwrap();
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{stdout}{stderr}");
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn the_job_of_grpc_proxy_is_green() {
    let gauntlet = Gauntlet::new();
    let etcd = etcd(&gauntlet, "3.7.5");
    assert_green(&gauntlet, "grpc-proxy", "kubernetes", etcd.parent());
}

#[test]
#[ignore = "needs etcd 3.7.5"]
fn the_member_behind_grpc_proxies_is_a_target_of_faults() {
    let gauntlet = Gauntlet::new();
    let store = example(&gauntlet, "grpc-proxy", &[]);
    let scenario = "examples/grpc-proxy/backend-faults.toml";
    let mut command = gauntlet.command(&["run", "--json", scenario, "--store", &store]);
    let runs = results(command.env("PATH", etcd(&gauntlet, "3.7.5").parent().unwrap()));
    assert_sound(&runs[0]);
    assert_eq!(runs[0]["faults"], 6, "{runs:#?}");
    let dir = dir_of(&runs[0]);
    assert!(text(&dir.join("plan.toml")).contains("wrapped_etcd = \"3.7.5\""));
    let log = text(&dir.join("services/etcd/log"));
    assert_eq!(log.matches("starting an etcd server").count(), 2);

    let rerun = gauntlet.call(&["reproduce", dir.to_str().unwrap()]);
    let message = String::from_utf8_lossy(&rerun.stderr);
    assert_eq!(rerun.status.code(), Some(64));
    assert!(
        message.contains(&format!("--allow-command {store}")),
        "{message}"
    );
}

mod kine {
    use super::*;
    use crate::doctor::{differences, examine};

    #[test]
    #[ignore = "needs kine 0.17.6 in PATH"]
    fn the_job_of_kine_on_sqlite_is_green() {
        assert_green(&Gauntlet::new(), "kine-sqlite", "kubernetes", None);
    }

    #[test]
    #[ignore = "needs kine 0.17.6 in PATH, and PostgreSQL"]
    fn the_job_of_kine_on_postgresql_is_green() {
        // kine can lose a create that races with a compaction, which must fail the job. See docs/kubernetes.md.
        let gauntlet = Gauntlet::new();
        let built_in = include_str!("../../../../scenarios/library/kubernetes.toml");
        let scenario = format!("{built_in}\n[traffic.weights]\nkube_compact = 0\n");
        std::fs::write(gauntlet.out.path().join("kubernetes.toml"), scenario).unwrap();
        assert_green(&gauntlet, "kine-postgres", "kubernetes.toml", None);
    }

    #[test]
    #[ignore = "needs kine 0.17.6 in PATH"]
    fn a_hunt_obeys_the_store_file_that_doctor_writes_for_the_binary() {
        let gauntlet = Gauntlet::new();
        let (table, _) = examine(&gauntlet, &["kine", "--write", "kine.toml"]);
        assert_eq!(table["store"], "kine 0.17.6");
        assert!(
            differences(&table).contains(&("delete-range", "rejected")),
            "{table:#}"
        );
        // Only the rules on headers show that kine's have no cluster ID.
        let headers = &table["areas"][0];
        assert!(
            headers["area"] == "headers" && headers["conforms"] == false,
            "{headers}"
        );
        // Without the file, kine's own key and the option that it rejects would spoil this sequence.
        let requests = r#"{"members":1,"clients":1}
            {"call":"KV/Put","request":{"key":"YQ==","value":"MQ=="}}
            {"call":"KV/Range","request":{"key":"AA==","rangeEnd":"AA==","serializable":true}}"#;
        std::fs::write(gauntlet.out.path().join("requests.jsonl"), requests).unwrap();
        let replay = gauntlet.call(&[
            "hunt",
            "--replay",
            "requests.jsonl",
            "--store",
            "cmd-file:kine.toml",
        ]);
        assert!(replay.status.success(), "{replay:?}");
    }

    /// The verdicts on durability of successive runs in which PostgreSQL is killed.
    fn durability(synchronous_commit: &str) -> impl Iterator<Item = String> {
        let gauntlet = Gauntlet::new();
        let setting = format!("synchronous_commit={synchronous_commit}");
        let store = example(
            &gauntlet,
            "kine-postgres",
            &[("synchronous_commit=on", &setting)],
        );
        std::iter::repeat_with(move || {
            let scenario = "examples/kine-postgres/database-crash.toml";
            let runs =
                results(&mut gauntlet.command(&["run", "--json", scenario, "--store", &store]));
            assert_eq!(runs[0]["faults"], 1, "{runs:#?}");
            assert_eq!(processes_naming(dir_of(&runs[0]).to_str().unwrap()), [0; 0]);
            verdict_on(&runs[0], "durable")
        })
    }

    #[test]
    #[ignore = "needs kine 0.17.6 in PATH, and PostgreSQL"]
    fn a_database_crash_loses_only_asynchronous_commits() {
        assert_eq!(durability("on").next().unwrap(), "holds");
        // The crash may come right after the WAL was written.
        assert!(
            durability("off")
                .take(5)
                .any(|verdict| verdict == "violated")
        );
    }
}
