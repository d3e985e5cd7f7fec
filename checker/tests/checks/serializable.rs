use checker::history::ProcessEventKind::{Signalled, Started};
use checker::verdict::Guarantee::Serializable;
use checker::verdict::Verdict::{Holds, NotRun, Violated};

use crate::checks::{expect, says};
use testkit::cluster::{ALL, End, Sim, everything};

fn read(sim: &mut Sim, member: &str) {
    sim.client(member, None, everything(true), &[], End::Ok);
}

#[test]
fn a_member_may_lag_but_not_go_back() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "1");
    expect(&sim.records(), Serializable, NotRun);

    let mut sim = Sim::new();
    read(&mut sim, "m2");
    sim.client(
        "m1",
        None,
        testkit::cluster::put("k", "1"),
        &["m1", "m3"],
        End::Ok,
    );
    read(&mut sim, "m1");
    read(&mut sim, "m2");
    expect(&sim.finish(), Serializable, Holds);
}

#[test]
fn revision_regression_is_reported_unless_the_member_restarted() {
    let went_back = |restarted| {
        let mut sim = Sim::new();
        sim.client("m1", None, testkit::cluster::put("k", "1"), ALL, End::Ok);
        read(&mut sim, "m2");
        if restarted {
            sim.process("m2", Signalled { signal: 9 }, true);
            sim.process("m2", Started, true);
        }
        sim.read_that_goes_back("m2");
        sim.finish()
    };
    let report = expect(&went_back(false), Serializable, Violated);
    says(&report, &["m2 went back from revision"]);
    expect(&went_back(true), Serializable, Holds);
}
