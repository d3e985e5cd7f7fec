//! A divergence is a known bug only if the bug's cause can have reached the diverged member at that time.

use checker::history::{
    Effect, EffectKind, FaultPhase, FaultRecord, FileChange, FileEvent, ObservationRecord,
    ProcessEventKind, Purpose,
};
use checker::judge::{Options, judge};
use checker::run::{About, Recorded, Run};
use checker::segments::Carryover;
use checker::verdict::Guarantee::{Converges, Durable, Linearizable, Serializable};
use checker::verdict::{FindingKind, Judgement};
use testkit::cluster::{ALL, End, Sim, put, status};

use super::consequences::bug;

/// Judges each segment, and returns whether any has a new violation.
fn has_new_violation(whole: &Recorded, precondition: &str, flags: &[&str]) -> bool {
    let breaks = [Linearizable, Durable, Converges, Serializable];
    let mut bug = bug(FindingKind::DuplicateRevision, &breaks);
    bug.shows[0].what.push("revision".into());
    bug.shows[0].after.push(precondition.into());
    let options = Options {
        bugs: vec![bug],
        ..Options::default()
    };
    let mut earlier: Option<Carryover> = None;
    let mut judgements: Vec<Judgement> = Vec::new();
    for mut segment in testkit::segments::split(whole) {
        segment.faults = whole.faults.clone();
        if let Some(earlier) = &earlier {
            earlier.prepend_to(&mut segment);
        }
        let mut run = Run::of(&segment, About::default());
        run.conformance.release = "3.5.1".into();
        run.conformance.format_minor = Some(12);
        run.conformance.flags = flags.iter().map(ToString::to_string).collect();
        if let Some(earlier) = &earlier {
            run.continue_from(earlier);
        }
        let judgement = judge(&mut run, &options);
        let next = Carryover::after(&run, &judgement);
        drop(run);
        earlier = next;
        judgements.push(judgement);
    }
    assert!(judgements.iter().any(|part| part.broken().count() > 0));
    judgements.iter().any(|part| part.new > 0)
}

/// Each member acknowledges a put directly after each other member.
fn put_through_all(sim: &mut Sim) {
    for member in ["m1", "m2", "m3", "m1", "m3", "m2", "m1"] {
        let key = sim.tick().to_string();
        sim.put(member, &key, &key);
    }
}

fn drop_write_on(sim: &mut Sim, member: &str) {
    let others: Vec<_> = ALL.iter().copied().filter(|name| *name != member).collect();
    let key = sim.tick().to_string();
    sim.client(others[0], None, put(&key, &key), &others, End::Ok);
}

fn kill_and_restart(sim: &mut Sim, member: &str) {
    sim.process(member, ProcessEventKind::Signalled { signal: 9 }, true);
    sim.process(member, ProcessEventKind::Started, true);
}

#[test]
fn kills_explain_a_divergence_even_if_the_final_revisions_agree_again() {
    let mut sim = Sim::new();
    for member in ALL {
        put_through_all(&mut sim);
        kill_and_restart(&mut sim, member);
        drop_write_on(&mut sim, member);
    }
    assert!(!has_new_violation(&sim.finish(), "killed", &[]));
}

#[test]
fn a_damaged_leader_explains_a_follower_only_if_it_may_have_sent_a_snapshot() {
    for (has_snapshot, flags, is_new) in [
        (false, &[][..], true),
        (true, &[], false),
        (false, &["--log-level=warn"], false),
    ] {
        let mut sim = Sim::new();
        let damage = FileEvent::new(sim.tick(), "m1", FileChange::DamagedDatabase);
        sim.observations.push(ObservationRecord::Files(damage));
        sim.ask(Purpose::Watchdog, 0, "m1", None, status(), End::Ok);
        let kill = FaultRecord::Fault {
            step: 0,
            at: sim.tick(),
            action: "kill".into(),
            targets: vec!["m2".into()],
            phase: FaultPhase::Begin,
            detail: String::new(),
        };
        kill_and_restart(&mut sim, "m2");
        if has_snapshot {
            let effect = Effect::new(sim.tick(), "m2", EffectKind::ReceivedSnapshot);
            sim.observations.push(ObservationRecord::Effect(effect));
        }
        drop_write_on(&mut sim, "m2");
        put_through_all(&mut sim);
        let mut records = sim.finish();
        records.faults.list.push(kill);
        let found = has_new_violation(&records, "damaged-database", flags);
        assert_eq!(found, is_new, "{has_snapshot} {flags:?}");
    }
}
