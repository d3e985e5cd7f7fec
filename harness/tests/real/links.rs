//! One-way cuts, delays and dropped connections, on peer and client links.

use crate::support::{Gauntlet, dir_of, text};

const STEPS: &str = r#"
[traffic]
time = "3 s"

[[step]]
do = "cut"
after = "300 ms"
target = "leader"
as = "mute"
how = "blackhole"
shape = "one_way"

[[step]]
do = "puts"
when = { follows = "mute" }
count = 5
prefix = "k/"

[[step]]
do = "cut"
target = "m2"
how = "blackhole"
shape = "one_way"
clients = "only"

[[step]]
do = "heal_network"
after = "300 ms"
target = "all"
"#;

fn scenario(gauntlet: &Gauntlet, cluster: &str, steps: &str) {
    let about = "name = \"links\"\ntitle = \"links\"\nabout = \"A mute leader.\"\n";
    let file = format!("{about}[cluster]\nclient_proxies = true\n{cluster}\n{steps}");
    std::fs::write(gauntlet.out.path().join("links.toml"), file).unwrap();
}

#[test]
#[ignore = "needs etcd releases"]
fn leader_that_cannot_send_steps_down_and_link_faults_are_recorded() {
    let gauntlet = Gauntlet::new();
    scenario(&gauntlet, "peer_proxies = true\ntls = true", STEPS);
    for store in ["etcd@3.5.16", "etcd@3.4.23"] {
        let line = gauntlet.run_sound(&["./links.toml", "--store", store, "--seed", "5"]);
        assert_eq!(line["faults"], 4, "every step was done: {line}");
        let faults = text(&dir_of(&line).join("faults.jsonl"));
        assert!(!faults.contains(r#""phase":"failed""#), "{faults}");
        assert!(faults.contains("5 of 5 puts answered"), "{faults}");
        assert!(faults.contains("bytes held"), "{faults}");
    }
}

#[test]
#[ignore = "needs root and etcd releases"]
fn link_faults_work_in_network_namespaces_with_tls() {
    let gauntlet = Gauntlet::new();
    // TCP acknowledgements are dropped too, so the muted leader may never hear of its successor.
    // Wait a fixed time instead: the others elect one within two election timeouts.
    let steps = STEPS.replace("when = { follows = \"mute\" }", "after = \"4 s\"");
    assert_ne!(steps, STEPS);
    let cluster =
        "network = \"namespaces\"\ntls = true\nheartbeat = \"50 ms\"\nelection = \"500 ms\"";
    scenario(&gauntlet, cluster, &steps);
    let line = gauntlet.run_sound(&["./links.toml", "--store", "etcd@3.5.16", "--seed", "6"]);
    assert_eq!(line["faults"], 4, "every step was done: {line}");
    let faults = text(&dir_of(&line).join("faults.jsonl"));
    assert!(!faults.contains(r#""phase":"failed""#), "{faults}");
    assert!(faults.contains("5 of 5 puts answered"), "{faults}");
}
