//! The rules for steps that overlap, or that follow a failed step.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::pairs::ScenarioFile;
use crate::support::{Gauntlet, dir_of, text};

/// Runs these steps on one member of the embedded store, and returns the run's directory.
#[track_caller]
fn run(gauntlet: &Gauntlet, steps: &str, exit: i32) -> PathBuf {
    let scenario = ScenarioFile::default().append(steps).set(
        "name = 's'
        title = 'S'
        cluster = { members = 1, heartbeat = '50 ms', election = '500 ms' }
        traffic = { profile = 'writes', time = '100 ms', clients = 1, rate = 20 }",
    );
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario.text()).unwrap();
    let (lines, code) = gauntlet.run(&["./s.toml", "--seed=1"]);
    assert_eq!(code, exit);
    dir_of(&lines[0])
}

/// The detail of the last record of a step, counted from 1.
fn outcome(dir: &Path, number: u64) -> String {
    let faults = text(&dir.join("faults.jsonl"));
    let mut records = faults
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let last = records.rfind(|record| record["step"] == number - 1);
    last.unwrap()["detail"].as_str().unwrap_or("").to_owned()
}

#[test]
fn a_kill_waits_for_the_process_that_a_background_step_starts() {
    let gauntlet = Gauntlet::new();
    let steps = "do = 'member_add', learner = true, as = 'new', background = true
        do = 'kill', when = { in_flight = 'member_add', at = 'new' }, target = 'new'
        do = 'restart', target = 'new', background = true
        do = 'kill', target = 'new'
        do = 'restart', target = 'new'";
    let dir = run(&gauntlet, steps, 0);
    assert!(outcome(&dir, 2).starts_with("m2 had pid"));
    assert!(outcome(&dir, 4).starts_with("m2 had pid"));
    assert_ne!(outcome(&dir, 2), outcome(&dir, 4));
}

#[test]
fn a_background_step_binds_its_name_before_the_next_step() {
    let gauntlet = Gauntlet::new();
    let steps = "do = 'defragment', target = 'leader', as = 'x', background = true
        do = 'kill', target = 'x'
        do = 'restart', target = 'x'";
    assert!(outcome(&run(&gauntlet, steps, 0), 2).starts_with("m1 had pid"));
}

#[test]
fn an_interrupted_addition_is_completed_although_no_step_heals_the_fault() {
    let gauntlet = Gauntlet::new();
    let steps = "do = 'pause', target = 'm1', when = { writes = 2, within = '1 min' }
        do = 'member_add', learner = true, via = 'm1', background = true
        do = 'kill', when = { in_flight = 'member_add', at = 'm1' }, target = 'm1'";
    let dir = run(&gauntlet, steps, 0);
    assert_eq!(outcome(&dir, 2), "m2 joined as a learner");
}

#[test]
fn an_interrupted_addition_is_completed_although_the_quorum_needs_the_new_member() {
    let gauntlet = Gauntlet::new();
    let steps = "do = 'arm', target = 'm1', fault = 'crash', act = 'kill', point = 'beforeApplyOneConfChange'
        do = 'member_add', background = true
        do = 'restart', when = { hit = 'crash', within = '1 min' }, target = 'm1'";
    let dir = run(&gauntlet, steps, 0);
    assert_eq!(outcome(&dir, 2), "m2 joined as a voter");
}

#[test]
fn no_step_relies_on_a_failed_one() {
    let gauntlet = Gauntlet::new();
    let steps =
        "do = 'kill', when = { log = 'never logged', of = 'm1', within = '1 ms' }, target = 'm1'
        do = 'restart', target = 'm1'
        do = 'puts', count = 1, prefix = 'p/'";
    let dir = run(&gauntlet, steps, 2);
    assert_eq!(outcome(&dir, 2), "not run, since step 1 (kill) failed");
    assert_eq!(outcome(&dir, 3), "1 of 1 puts answered");
}
