//! The storms, and the delays in all of etcd's code on which they rely.

use std::collections::BTreeSet;

use crate::builds::call;
use crate::support::{Gauntlet, dir_of, text};

#[test]
#[ignore = "needs etcd releases"]
fn delays_without_functions_reach_many_packages_of_a_stripped_release() {
    let scenario = r#"
        name = "everywhere"
        title = "Delays"
        cluster.members = 1
        step = [
          { do = "delay_threads", target = "m1", up_to = "2 ms", threads = 12, budget = 900 },
          { do = "sleep", after = "3 s", when = { writes = 100, within = "60 s" } },
        ]
        traffic = { profile = "writes", time = "1 s", rate = 30, weights = { follow_up = 50, txn_read = 10 } }"#;
    for store in ["--store=etcd@3.5.16", "--store=etcd@3.7.4"] {
        let gauntlet = Gauntlet::new();
        std::fs::write(gauntlet.out.path().join("all.toml"), scenario).unwrap();
        let run = gauntlet.run_sound(&["all.toml", store]);
        let observations = text(&dir_of(&run).join("observations.jsonl"));
        let packages: BTreeSet<_> = observations
            .split(r#""function":""#)
            .skip(1)
            .filter_map(|function| function.split('.').next())
            .collect();
        for package in ["etcdserver", "mvcc", "backend", "v3rpc", "wal"] {
            assert!(packages.contains(package), "{store}: {packages:?}");
        }
    }
}

#[test]
fn a_storm_on_another_store_keeps_its_traffic_and_says_what_it_lacks() {
    let (code, printed) = call(&Gauntlet::new(), "run storm-reads --seed=1");
    assert_eq!(code, 0, "{printed}");
    for part in ["delayed threads", "short queues and retry timers"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}
