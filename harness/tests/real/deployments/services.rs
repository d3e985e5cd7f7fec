//! Members that share a service.

use super::{etcd, example, results, verdict_on};
use crate::support::{Gauntlet, dir_of, processes_naming, text};

#[test]
#[ignore = "needs etcd 3.7.4"]
fn the_member_behind_grpc_proxies_is_a_target_of_faults() {
    let gauntlet = Gauntlet::new();
    let store = example(&gauntlet, "grpc-proxy", &[]);
    let scenario = "examples/grpc-proxy/backend-faults.toml";
    let mut command = gauntlet.command(&["run", "--json", scenario, "--store", &store]);
    let runs = results(command.env("PATH", etcd(&gauntlet, "3.7.4").parent().unwrap()));
    assert_eq!(
        (&runs[0]["verdict"], &runs[0]["faults"]),
        (&"holds".into(), &6.into()),
        "{runs:#?}"
    );
    let dir = dir_of(&runs[0]);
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
