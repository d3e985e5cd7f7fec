//! Known bugs of etcd releases are recognised by their defects, and hide nothing else. The requests are scripted.

use checker::history::{DefectSymptom, EffectKind, ObservationRecord};
use checker::run::Recorded;
use checker::verdict::{Exit, Judgement};

use crate::support::Gauntlet;

const SETTINGS: &str = r#"
name = "scripted"
title = "Scripted requests"
traffic = { profile = "writes", clients = 1, rate = 20, time = "200 ms" }
[cluster]
heartbeat = "50 ms"
election = "500 ms"
snapshot_count = 100000
env = ["GOMAXPROCS=8", "GOGC=off"]
"#;

/// Runs these steps on three members. Returns the verdict, and the member and symptom of each recorded defect.
fn run(
    release: &str,
    flag: &str,
    steps: &str,
) -> (Gauntlet, Judgement, Vec<(String, DefectSymptom)>) {
    let gauntlet = Gauntlet::new();
    let scenario = format!("step = [{steps}]{SETTINGS}flags = ['{flag}']\n");
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
    gauntlet.run(&[
        "./s.toml",
        "--store",
        &format!("etcd@{release}"),
        "--seed=1",
    ]);
    let dir = gauntlet.out.path().join("runs/latest");
    let observations = Recorded::read(&dir).unwrap().observations.list;
    let defects = observations.into_iter().filter_map(|record| match record {
        ObservationRecord::Effect(effect) => match effect.effect {
            EffectKind::Defect { symptom, .. } => Some((effect.member, symptom)),
            _ => None,
        },
        _ => None,
    });
    let defects = defects.collect();
    (
        gauntlet,
        runner::judging::read_verdict(&dir).unwrap(),
        defects,
    )
}

fn known(judgement: &Judgement) -> Vec<&str> {
    judgement
        .known
        .iter()
        .map(|known| known.issue.as_str())
        .collect()
}

const DEFRAGMENT_AND_KILL: &str = r#"
    { do = "puts", count = 5, prefix = "p/" },
    { do = "wait_caught_up", target = "all" },
    { do = "defragment", target = "m1" },
    { do = "kill", target = "m1" },
    { do = "restart", target = "m1" },
"#;

/// Makes a member skip one put, as no known bug does.
fn skip_put_on(member: &str) -> String {
    format!(
        r#"{{ do = "clients_pause" }},
        {{ do = "wait_caught_up", target = "all" }},
        {{ do = "arm", target = "{member}", fault = "skipped", symbol = "mvcc.(*storeTxnWrite).put", act = "skip", returns = "nothing", times = 1 }},
        {{ do = "request", target = "m3", call = "KV/Put", request = {{ key.text = "k/skipped", value.text = "v" }} }},
        {{ do = "request", target = "m3", call = "KV/Put", request = {{ key.text = "k/next", value.text = "v" }} }},
        {{ do = "wait_caught_up", target = "all" }},"#
    )
}

#[test]
#[ignore = "needs etcd releases and ptrace"]
fn a_known_bug_explains_its_member_and_no_other() {
    let flag = "--backend-batch-interval=60s";
    for (more, exit) in [
        (String::new(), Exit::Known),
        (skip_put_on("m2"), Exit::Violated),
    ] {
        let (_files, judgement, defects) =
            run("3.5.5", flag, &format!("{DEFRAGMENT_AND_KILL}{more}"));
        assert_eq!(defects, [("m1".to_owned(), DefectSymptom::AppliedTwice)]);
        assert_eq!(
            (Exit::of(judgement.exit), known(&judgement)),
            (exit, vec!["etcd #14685"])
        );
    }
}

#[test]
#[ignore = "needs etcd releases and ptrace"]
fn a_lost_entry_is_a_defect_only_at_the_consistent_index() {
    let flag = "--backend-batch-interval=100ms";
    let restart =
        r#"{ do = "kill", after = "1 s", target = "m1" }, { do = "restart", target = "m1" },"#;
    let (_files, judgement, defects) =
        run("3.5.1", flag, &format!("{}{restart}", skip_put_on("m1")));
    assert_eq!(
        (Exit::of(judgement.exit), defects),
        (Exit::Violated, vec![])
    );
    assert_eq!(known(&judgement), [""; 0]);
}
