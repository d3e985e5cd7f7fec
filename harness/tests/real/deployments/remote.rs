//! Members on three hosts, each a network namespace with its own sshd.

use std::process::Command;

use serde_json::Value;

use super::{GAUNTLET, etcd, example, results};
use crate::pairs::assert_sound;
use crate::support::{Gauntlet, dir_of, text};

/// A command that runs beside the hosts.
fn beside_hosts(gauntlet: &Gauntlet, version: &str) -> Command {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/real/deployments/hosts.sh"
    );
    let mut command = Command::new(script);
    command.current_dir(gauntlet.out.path());
    command
        .arg(gauntlet.out.path())
        .arg(etcd(gauntlet, version));
    command
}

fn run(gauntlet: &Gauntlet, version: &str, store: &str, args: &[&str]) -> Vec<Value> {
    let mut command = beside_hosts(gauntlet, version);
    results(
        command
            .args([GAUNTLET, "run", "--json", "--store", store])
            .args(args),
    )
}

/// Writes a scenario with these steps to `own.toml`.
fn write_scenario(gauntlet: &Gauntlet, steps: &[&str]) {
    let head = "name = 'own'\ntitle = 'Own'\n[cluster]\npeer_proxies = true\n[traffic]\ntime = '1 s'\nclients = 1\n";
    let steps = steps
        .iter()
        .map(|step| format!("[[step]]\n{}\n", step.replace(", ", "\n")));
    std::fs::write(
        gauntlet.out.path().join("own.toml"),
        head.to_owned() + &String::from_iter(steps),
    )
    .unwrap();
}

#[test]
#[ignore = "needs root, sshd, nftables and etcd 3.7.5"]
fn the_ssh_example_survives_kills_and_partitions() {
    let gauntlet = Gauntlet::new();
    let store = example(&gauntlet, "ssh", &[]);
    let runs = run(
        &gauntlet,
        "3.7.5",
        &store,
        &["random-kills", "partitions", "power-loss", "--seed", "1"],
    );
    runs[..2].iter().for_each(assert_sound);
    assert_eq!(runs[2]["verdict"], "skipped", "{runs:#?}");
    let log = text(&dir_of(&runs[1]).join("members/m2/log"));
    assert_eq!(log.matches("starting an etcd server").count(), 1);
}

#[test]
#[ignore = "needs root, sshd, nftables and etcd 3.5.1"]
fn the_ssh_example_reproduces_a_known_bug() {
    let gauntlet = Gauntlet::new();
    let store = example(&gauntlet, "ssh", &[("3.7.5", "3.5.1")]);
    // One run can miss the window.
    let is_found = (1..=4).any(|seed: u32| {
        let runs = run(
            &gauntlet,
            "3.5.1",
            &store,
            &["defrag-crash", "--seed", &seed.to_string()],
        );
        runs[0]["known"].to_string().contains("#14685")
    });
    assert!(is_found);
}

#[test]
#[ignore = "needs root, sshd, nftables and etcd 3.7.5"]
fn commands_that_do_nothing_make_the_run_inconclusive() {
    let gauntlet = Gauntlet::new();
    let idle = [
        ("./on-host.sh {host} {name} signal KILL", "true"),
        ("./on-host.sh {host} {name} partition", "true"),
    ];
    let store = example(&gauntlet, "ssh", &idle);
    write_scenario(
        &gauntlet,
        &[
            "do = 'kill', target = 'm1', background = true",
            "do = 'cut', target = 'm2'",
        ],
    );
    let runs = run(&gauntlet, "3.7.5", &store, &["own.toml"]);
    assert_eq!(runs[0]["verdict"], "inconclusive", "{runs:#?}");
    let faults = text(&dir_of(&runs[0]).join("faults.jsonl"));
    assert!(
        faults.contains("the `kill` command had no effect"),
        "{faults}"
    );
    assert!(faults.contains("can still connect"), "{faults}");
}

#[test]
#[ignore = "needs root, sshd, nftables and etcd 3.7.5"]
fn the_statefulset_example_is_healed_after_a_signal() {
    let gauntlet = Gauntlet::new();
    let store = example(
        &gauntlet,
        "statefulset",
        &[("./in-pod.sh {host} {name} teardown", "true")],
    );
    let steps = [
        "do = 'cut', target = 'm1'",
        "do = 'pause', target = 'm2'",
        "do = 'sleep', after = '600 s'",
    ];
    write_scenario(&gauntlet, &steps);
    let script = r#"
        "$0" run own.toml --store "$1" & gauntlet=$!
        until grep -qs '"pause".*"end"' runs/latest/faults.jsonl; do kill -0 $gauntlet || exit; sleep 0.1; done
        show() { for pod in 0 1 2; do ip netns exec etcd-$pod sh -c 'nft list tables; ss -Hltn sport = 2379'; done; }
        show > before; kill -TERM $gauntlet; wait $gauntlet; echo "exit $?" > after; show >> after"#;
    let mut command = beside_hosts(&gauntlet, "3.7.5");
    assert!(
        command
            .args(["sh", "-c", script, GAUNTLET, &store])
            .status()
            .unwrap()
            .success()
    );
    let before = text(&gauntlet.out.path().join("before"));
    assert_eq!(before.matches("table inet gauntlet").count(), 3, "{before}");
    assert_eq!(before.matches(":2379").count(), 3, "{before}");
    assert_eq!(text(&gauntlet.out.path().join("after")), "exit 2\n");
}

#[test]
fn the_statefulset_example_tells_a_failure_of_kubectl_from_a_cut_link() {
    let port = failpoints::ports::lease().unwrap();
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../examples/statefulset/in-pod.sh"
    );
    for (kubectl, code) in [("return 1", 255), (r#""${@:7}""#, 1)] {
        let probe = format!(
            r#"kubectl() {{ {kubectl}; }}; . "$0" etcd-0 m1 probe 127.0.0.1 {}"#,
            port.port()
        );
        let status = Command::new("bash").args(["-c", &probe, script]).status();
        assert_eq!(status.unwrap().code(), Some(code));
    }
}
