//! The generated workloads for crash states.

use crate::builds::call;
use crate::support::Gauntlet;

fn assert_finds_the_defragmentation_bug(arguments: &str, expected_code: i32) {
    let (code, printed) = call(&Gauntlet::new(), &format!("run states-defrag {arguments}"));
    assert_eq!(code, expected_code, "{printed}");
    assert!(
        printed.contains("would leave") && printed.contains("#14685"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn the_defragmentation_workload_finds_the_planted_bug() {
    assert_finds_the_defragmentation_bug("--bug=14685", 1);
}

#[test]
#[ignore = "needs etcd releases"]
fn the_defragmentation_workload_finds_the_bug_of_a_release() {
    assert_finds_the_defragmentation_bug("--store=etcd@3.5.5", 5);
}

#[test]
fn a_run_with_too_few_writes_is_inconclusive() {
    // The first step's writes must not count.
    let scenario = r#"
        name = "few"
        title = "Too few writes"
        cluster.members = 1
        traffic = { time = "200 ms", clients = 1, rate = 2, profile = "writes" }
        step = [
          { do = "puts", count = 30, prefix = "k/" },
          { do = "defragment", target = "m1", when = { writes = 20, within = "500 ms" } },
        ]"#;
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("few.toml"), scenario).unwrap();
    let (code, printed) = call(&gauntlet, "run few.toml");
    assert_eq!(code, 2, "{printed}");
}
