//! The generated scenarios for crash states.

use crate::builds::{call, embedded_store, wrapper};
use crate::support::Gauntlet;

pub(crate) fn assert_finds_the_defragmentation_bug(
    gauntlet: &Gauntlet,
    arguments: &str,
    expected_code: i32,
) {
    let (code, printed) = call(gauntlet, &format!("run states-defrag {arguments}"));
    assert_eq!(code, expected_code, "{printed}");
    assert!(
        printed.contains("would leave") && printed.contains("#14685"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs ptrace on x86-64"]
fn the_defragmentation_workload_finds_the_planted_bug() {
    assert_finds_the_defragmentation_bug(&Gauntlet::new(), "--bug=14685", 1);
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

#[test]
#[ignore = "needs etcd releases"]
fn recovery_runs_to_its_end_on_an_old_release_and_names_its_bugs() {
    let arguments = "run recovery --store=etcd@3.5.5 --crash-states=40";
    let (code, printed) = call(&Gauntlet::new(), arguments);
    assert_eq!(code, 5, "{printed}");
    for bug in [
        "#14685",
        "#14571",
        "#13883",
        "#22340",
        "defrag-not-durable",
        "installed-snapshot-not-durable",
    ] {
        assert!(printed.contains(bug), "{bug}: {printed}");
    }
}

#[test]
#[ignore = "slow"]
fn recovery_catches_a_promotion_that_is_not_saved() {
    // The comparison of the members finds it, which needs neither a recording nor the other kinds of state.
    let arguments = "run recovery --bug=promotion-lost --set=cluster.crash_states=0 --set=cluster.brief_holds=false \
                     --without=auth,lease,watch,alarm,compact,defragment";
    let (code, printed) = call(&Gauntlet::new(), arguments);
    assert_eq!(code, 1, "{printed}");
    assert!(printed.contains("membership"), "{printed}");
}

#[test]
fn recovery_leaves_out_what_a_store_lacks_and_says_so() {
    let gauntlet = Gauntlet::new();
    wrapper(&gauntlet, "3.5.16", "--none", &embedded_store());
    let (code, printed) = call(
        &gauntlet,
        "run recovery --store=./etcd --without=auth,clusters,alarm --dry-run",
    );
    assert_eq!(code, 0, "{printed}");
    for part in [
        "a cluster of several members (",
        "roles and permissions (",
        "the NOSPACE alarm (",
        "WAL rollovers and purges (",
    ] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert!(printed.contains("Lease/LeaseGrant") && !printed.contains("Auth/"));
}
