//! A cluster that is forced from a member that was behind must keep exactly what that member had.

use checker::history::{FileChange, FileEvent, ObservationRecord};
use checker::judge::{Options, judge_with_discarded};
use checker::run::{About, Run};
use checker::verdict::Exit;
use testkit::cluster::{End, Sim, get, put};

use crate::checks::step_records;

/// m1 misses the last writes of the old cluster.
fn with_lagging_member() -> Sim {
    let mut sim = Sim::new();
    sim.put("m2", "a", "1");
    sim.put("m1", "b", "2");
    for value in ["3", "4", "5"] {
        sim.client("m2", None, put("a", value), &["m2", "m3"], End::Ok);
    }
    sim
}

/// Forces a cluster from m1, writes to it, and judges the run.
fn force(mut sim: Sim, is_recorded_as_behind: bool) -> Exit {
    let began = sim.tick();
    sim.stores.retain(|member, _| *member == "m1");
    sim.membership();
    if is_recorded_as_behind {
        let event = FileEvent::new(sim.tick(), "m1", FileChange::ForcedBehind);
        sim.observations.push(ObservationRecord::Files(event));
    }
    let ended = sim.tick();
    sim.faults
        .extend(step_records("force_new_cluster", began, ended));
    sim.client("m1", None, put("c", "6"), &["m1"], End::Ok);
    let mut records = sim.finish();
    let discarded = records.split_discarded();
    let mut discarded: Vec<_> = discarded
        .iter()
        .map(|history| Run::of(history, About::default()))
        .collect();
    let mut run = Run::of(&records, About::default());
    Exit::of(judge_with_discarded(&mut run, &mut discarded, &Options::default()).exit)
}

#[test]
fn only_a_member_that_was_behind_may_lack_writes() {
    assert_eq!(force(with_lagging_member(), true), Exit::Holds);
    assert_eq!(force(with_lagging_member(), false), Exit::Violated);
}

#[test]
fn the_member_may_have_writes_that_it_never_reported() {
    let mut sim = with_lagging_member();
    sim.apply(&put("a", "3"), &["m1"]);
    assert_eq!(force(sim, true), Exit::Holds);
}

#[test]
fn the_loss_of_a_write_that_the_member_had_is_a_violation() {
    let mut sim = with_lagging_member();
    let mut older = Sim::new();
    older.put("m2", "a", "1");
    sim.stores.insert("m1", older.stores["m1"].clone());
    assert_eq!(force(sim, true), Exit::Violated);
}

#[test]
fn the_discarded_requests_are_judged_too() {
    let mut sim = with_lagging_member();
    sim.client("m2", None, get("a"), &[], End::Ok);
    sim.read_that_goes_back("m2");
    assert_eq!(force(sim, true), Exit::Violated);
}
