//! A bug with a defect is recognised by it, and explains only what is gone without the damaged members.

use checker::history::{
    DefectSymptom, Effect, EffectKind, Expectation, FaultPhase, FaultRecord, FileChange, FileEvent,
    MaintenanceRequest, ObservationRecord, Outcome, ProcessEventKind, Purpose, Request, Response,
};
use checker::judge::{Options, damaged_members, judge};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::{About, Recorded, Run};
use checker::segments::ends_run;
use checker::verdict::{Exit, Finding, FindingKind, Guarantee, Judgement};
use testkit::cluster::{ALL, DENIED, End, Sim, delete, get, put, status};

use super::consequences::violation;
use super::excuses::bug_after;

const KILLED: ProcessEventKind = ProcessEventKind::Signalled { signal: 9 };

/// The bug of the run's scenario. Its signature matches any divergence after a kill.
fn bug_with(symptom: DefectSymptom) -> KnownBug {
    let breaks = [
        Guarantee::Linearizable,
        Guarantee::Durable,
        Guarantee::Converges,
    ];
    let mut bug = bug_after("killed", FindingKind::Revision, &breaks);
    bug.shows.push(Signature::of_defect(symptom, &[]));
    bug.here = Frequency::Always;
    bug
}

fn judged_with(sim: Sim, symptom: DefectSymptom, seen: Vec<(Guarantee, Finding)>) -> Judgement {
    let records = sim.finish();
    let mut run = Run::of(&records, About::default());
    run.conformance.release = "3.5.1".into();
    run.conformance.format_minor = Some(13);
    let options = Options {
        bugs: vec![bug_with(symptom)],
        seen,
        ..Options::default()
    };
    judge(&mut run, &options)
}

fn judged(sim: Sim) -> Judgement {
    judged_with(sim, DefectSymptom::LostEntry, Vec::new())
}

/// What the harness finds in a stopped member's files.
#[derive(Clone, Copy, Debug)]
enum Files {
    Sound,
    LostEntry,
    Unread,
}

fn record(sim: &mut Sim, member: &str, kind: EffectKind) {
    let effect = Effect::new(sim.now, member, kind);
    sim.observations.push(ObservationRecord::Effect(effect));
}

fn restart(sim: &mut Sim, member: &'static str, files: Files) {
    sim.process(member, KILLED, true);
    if matches!(files, Files::LostEntry) {
        let symptom = DefectSymptom::LostEntry;
        record(
            sim,
            member,
            EffectKind::Defect {
                symptom,
                entry: Some(sim.index),
            },
        );
    }
    if !matches!(files, Files::Unread) {
        let revision = sim.stores[member].revision;
        record(
            sim,
            member,
            EffectKind::ReadFiles {
                index: sim.index,
                revision,
            },
        );
    }
    sim.process(member, ProcessEventKind::Started, true);
}

fn drop_write_on(sim: &mut Sim, members: &[&str]) {
    let mut others = ALL.to_vec();
    others.retain(|member| !members.contains(member));
    let key = sim.tick().to_string();
    sim.client(others[0], None, put(&key, &key), &others, End::Ok);
}

fn put_through_all(sim: &mut Sim) {
    for member in ALL {
        let value = sim.tick().to_string();
        sim.put(member, "k", &value);
    }
}

/// m1 loses a write, restarts from these files, and serves again.
fn diverged(files: Files) -> Sim {
    let mut sim = Sim::new();
    put_through_all(&mut sim);
    drop_write_on(&mut sim, &["m1"]);
    restart(&mut sim, "m1", files);
    put_through_all(&mut sim);
    sim
}

fn read_stale_value(sim: &mut Sim, member: &'static str) {
    let earlier = sim.stores[member].keys.clone();
    put_through_all(sim);
    let store = sim.stores.get_mut(member).unwrap();
    let current = std::mem::replace(&mut store.keys, earlier);
    sim.client(member, None, get("k"), &[], End::Ok);
    sim.stores.get_mut(member).unwrap().keys = current;
}

#[test]
fn a_divergence_is_known_only_with_its_defect_or_if_the_files_were_not_read() {
    for (files, exit) in [
        (Files::LostEntry, Exit::Known),
        (Files::Unread, Exit::Known),
        (Files::Sound, Exit::Violated),
    ] {
        let judgement = judged(diverged(files));
        assert_eq!(
            Exit::of(judgement.exit),
            exit,
            "{files:?}: {}",
            judgement.summary
        );
        assert!(
            judgement
                .broken()
                .any(|broken| broken == Guarantee::Linearizable)
        );
    }
    let checks = judged(diverged(Files::Sound)).checks;
    let mut findings = checks.iter().flat_map(|check| &check.findings);
    assert!(findings.any(|finding| finding.facts.resembles == ["ours"]));
}

#[test]
fn the_result_gives_the_defect_and_says_whose_violations_it_explains() {
    let summary = judged(diverged(Files::LostEntry)).summary;
    let expected = "The defect of ours: when m1 stopped at 0.19 s, its database lacked the entry at its consistent index \
                    (entry 14). m1's later violations are attributed to ours.";
    assert!(summary.contains(expected), "{summary}");
}

#[test]
fn a_wrong_read_is_new_unless_its_member_is_damaged() {
    for files in [Files::LostEntry, Files::Unread] {
        for (member, exit) in [("m1", Exit::Known), ("m2", Exit::Violated)] {
            let mut sim = diverged(files);
            read_stale_value(&mut sim, member);
            let judgement = judged(sim);
            assert_eq!(Exit::of(judgement.exit), exit, "{files:?}, {member}");
            assert_eq!(judgement.known.len(), 1);
        }
    }
}

#[test]
fn files_that_a_restore_replaces_have_no_defect() {
    for (action, exit) in [("kill", Exit::Known), ("restore", Exit::Violated)] {
        let mut sim = Sim::new();
        put_through_all(&mut sim);
        step(&mut sim, action, "m1", FaultPhase::Begin);
        restart(&mut sim, "m1", Files::Unread);
        step(&mut sim, action, "m1", FaultPhase::End);
        drop_write_on(&mut sim, &["m1"]);
        put_through_all(&mut sim);
        let judgement = judged(sim);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn a_loss_that_a_rollback_explains_does_not_stand_in_for_a_defect() {
    let mut sim = diverged(Files::Unread);
    let rollback = FileEvent::new(0, "m1", FileChange::Unprotected);
    sim.observations.push(ObservationRecord::Files(rollback));
    let mut bug = bug_with(DefectSymptom::LostEntry);
    bug.here = Frequency::Unknown;
    let judgement = judge_wrapped(&sim.finish(), vec![bug]);
    assert_eq!(
        (Exit::of(judgement.exit), judgement.known.len()),
        (Exit::Inconclusive, 0)
    );
}

#[test]
fn a_wrong_read_before_the_defect_is_new() {
    let mut sim = Sim::new();
    put_through_all(&mut sim);
    read_stale_value(&mut sim, "m1");
    drop_write_on(&mut sim, &["m1"]);
    restart(&mut sim, "m1", Files::LostEntry);
    assert_eq!(Exit::of(judged(sim).exit), Exit::Violated);
}

/// Judges a run of a wrapper script around etcd 3.5.1, whose only known bug has this symptom.
fn judge_behind_wrapper(sim: Sim, symptom: DefectSymptom) -> Judgement {
    judge_wrapped(&sim.finish(), vec![bug_with(symptom)])
}

fn judge_wrapped(records: &Recorded, bugs: Vec<KnownBug>) -> Judgement {
    let mut run = Run::of(records, About::default());
    run.conformance.release = "3.5.1".into();
    run.conformance.format_minor = Some(13);
    run.conformance.has_own_command = true;
    let options = Options {
        bugs,
        ..Options::default()
    };
    judge(&mut run, &options)
}

#[test]
fn behind_a_wrapper_a_signature_stands_in_for_a_logged_defect_unless_the_log_would_show_it() {
    for (has_info_lines, exit) in [(false, Exit::Known), (true, Exit::Violated)] {
        let mut sim = diverged(Files::Sound);
        if has_info_lines {
            for member in ALL {
                record(&mut sim, member, EffectKind::LogsSnapshots);
            }
        }
        let judgement = judge_behind_wrapper(sim, DefectSymptom::MissingPermissions);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn a_member_behind_a_wrapper_may_have_copied_the_damage_unless_its_log_would_say_so() {
    for (has_info_lines, exit) in [(false, Exit::Known), (true, Exit::Violated)] {
        let mut sim = diverged(Files::LostEntry);
        sim.ask(Purpose::Watchdog, 0, "m1", None, status(), End::Ok);
        step(&mut sim, "kill", "m2", FaultPhase::Begin);
        step(&mut sim, "kill", "m2", FaultPhase::End);
        restart(&mut sim, "m2", Files::Sound);
        if has_info_lines {
            record(&mut sim, "m2", EffectKind::LogsSnapshots);
        }
        sim.tick();
        drop_write_on(&mut sim, &["m2"]);
        let judgement = judge_behind_wrapper(sim, DefectSymptom::LostEntry);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn another_member_that_diverges_is_new_unless_it_copied_the_damage() {
    for (leader, has_snapshot, exit) in [
        ("m1", true, Exit::Known),
        ("m1", false, Exit::Violated),
        ("m3", true, Exit::Violated),
    ] {
        let mut sim = diverged(Files::LostEntry);
        // The simulation's leader is m1, which reports that only if it is asked.
        sim.ask(Purpose::Watchdog, 0, leader, None, status(), End::Ok);
        if has_snapshot {
            record(&mut sim, "m2", EffectKind::ReceivedSnapshot);
        }
        sim.tick();
        drop_write_on(&mut sim, &["m2"]);
        if leader != "m1" {
            sim.stores.remove("m1");
            sim.membership();
        }
        let judgement = judged(sim);
        assert_eq!(
            Exit::of(judgement.exit),
            exit,
            "{leader}, {has_snapshot}: {}",
            judgement.summary
        );
    }
}

#[test]
fn a_majority_with_defects_does_not_make_the_sound_member_faulty() {
    let mut sim = Sim::new();
    restart(&mut sim, "m3", Files::Sound);
    drop_write_on(&mut sim, &["m1", "m2"]);
    restart(&mut sim, "m1", Files::LostEntry);
    restart(&mut sim, "m2", Files::LostEntry);
    put_through_all(&mut sim);
    let judgement = judged(sim);
    assert_eq!(
        Exit::of(judgement.exit),
        Exit::Known,
        "{}",
        judgement.summary
    );
    let mut findings = judgement.checks.iter().flat_map(|check| &check.findings);
    assert!(findings.all(|finding| finding.odd != ["m3"]));
}

#[test]
fn a_crash_of_a_damaged_member_is_new() {
    let sim = diverged(Files::LostEntry);
    let crash = violation(FindingKind::Exit, "m1", sim.now, None);
    let seen = vec![(Guarantee::ProcessStaysUp, crash)];
    let judgement = judged_with(sim, DefectSymptom::LostEntry, seen);
    assert_eq!(
        (Exit::of(judgement.exit), judgement.new),
        (Exit::Violated, 1)
    );
}

#[test]
fn a_sound_member_must_serve_unless_a_damaged_majority_is_down() {
    for (down, new) in [(0, 1), (1, 1), (2, 0)] {
        let mut sim = diverged(Files::LostEntry);
        restart(&mut sim, "m2", Files::LostEntry);
        for member in &ALL[..down] {
            sim.process(member, KILLED, true);
        }
        let hang = violation(FindingKind::Unserved, "m3", sim.tick(), None);
        for member in &ALL[..down] {
            sim.process(member, ProcessEventKind::Started, true);
        }
        let judgement = judged_with(sim, DefectSymptom::LostEntry, vec![(Guarantee::Live, hang)]);
        assert_eq!(judgement.new, new, "{down} down: {}", judgement.summary);
    }
}

#[test]
fn sound_members_are_compared_at_their_own_final_revision() {
    for (is_compacted, m3_hash, exit) in [
        (false, 1, Exit::Known),
        (true, 1, Exit::Known),
        (false, 2, Exit::Violated),
    ] {
        let mut sim = diverged(Files::LostEntry);
        sim.liveness();
        sim.statuses();
        let low = sim.stores["m1"].revision;
        for (member, revision, hash) in [
            ("m1", low, 7),
            ("m2", low, 8),
            ("m3", low, 8),
            ("m2", low + 1, 1),
            ("m3", low + 1, m3_hash),
        ] {
            let request = Request::Maintenance(MaintenanceRequest::HashKv { revision });
            let mut response = sim.respond(member, &request);
            if let Response::HashKv(response) = &mut response {
                response.hash = hash;
            }
            if !is_compacted || revision == sim.stores[member].revision {
                sim.record(
                    Purpose::ConvergenceHash,
                    0,
                    member,
                    None,
                    request,
                    Outcome::Ok { response },
                );
            }
        }
        sim.contents();
        sim.stop();
        let judgement = judge_wrapped(&sim.records(), vec![bug_with(DefectSymptom::LostEntry)]);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn without_a_log_a_denied_probe_shows_missing_permissions_in_any_scenario() {
    for here in [Frequency::Always, Frequency::Unknown] {
        for (probe, is_known) in [(End::Error(DENIED), true), (End::Ok, false)] {
            let mut sim = Sim::new();
            drop_write_on(&mut sim, &["m3"]);
            sim.liveness();
            sim.allowed("m1", End::Ok);
            sim.allowed("m2", End::Ok);
            sim.allowed("m3", probe);
            sim.judge_state();
            let mut bug = bug_with(DefectSymptom::MissingPermissions);
            bug.shows.remove(0);
            bug.here = here;
            let judgement = judge_wrapped(&sim.records(), vec![bug]);
            let converges = judgement
                .checks
                .iter()
                .find(|check| check.guarantee == Guarantee::Converges);
            assert_eq!(converges.unwrap().findings[0].issue.is_some(), is_known);
            assert_eq!(
                judgement.known.len(),
                usize::from(is_known),
                "{}",
                judgement.summary
            );
        }
    }
}

#[test]
fn unread_files_of_one_member_do_not_let_the_scenario_explain_another() {
    let mut sim = diverged(Files::Sound);
    sim.process("m2", ProcessEventKind::Exited { code: 0 }, true);
    sim.process("m2", ProcessEventKind::Started, true);
    assert_eq!(Exit::of(judged(sim).exit), Exit::Violated);
}

#[test]
fn with_two_bugs_a_finding_gets_that_of_the_member_that_it_cites() {
    let mut sim = Sim::new();
    let symptom = DefectSymptom::MissingPermissions;
    record(
        &mut sim,
        "m3",
        EffectKind::Defect {
            symptom,
            entry: None,
        },
    );
    // m3 decides a write of the same key, and so is a suspect too.
    sim.put("m2", "k", "0");
    sim.client("m3", None, delete("k"), ALL, End::Ok);
    restart(&mut sim, "m1", Files::LostEntry);
    sim.client("m2", None, put("k", "1"), &["m2", "m3"], End::Ok);
    sim.put("m1", "k", "2");
    let other = KnownBug {
        name: "other".into(),
        ..bug_with(symptom)
    };
    let judgement = judge_wrapped(
        &sim.records(),
        vec![other, bug_with(DefectSymptom::LostEntry)],
    );
    let named: Vec<_> = judgement.known.iter().map(|known| &known.issue).collect();
    assert_eq!(named, ["ours"]);
}

#[test]
fn a_defect_without_a_violation_changes_nothing() {
    let mut sim = Sim::new();
    restart(&mut sim, "m1", Files::LostEntry);
    put_through_all(&mut sim);
    let judgement = judged(sim);
    assert_eq!(Exit::of(judgement.exit), Exit::Holds);
    assert_eq!(damaged_members(&judgement), None);
}

#[test]
fn a_single_member_that_lost_its_last_write_is_judged_again_after_its_restart() {
    for (has_wrong_read, exit) in [(false, Exit::Known), (true, Exit::Violated)] {
        let mut sim = Sim::new();
        sim.stores.retain(|member, _| *member == "m1");
        sim.membership();
        sim.put("m1", "k", "1");
        let (index, kept) = (sim.index, sim.stores["m1"].clone());
        sim.put("m1", "k", "lost");
        sim.process("m1", KILLED, true);
        let revision = kept.revision;
        record(&mut sim, "m1", EffectKind::ReadFiles { index, revision });
        sim.stores.insert("m1", kept.clone());
        sim.process("m1", ProcessEventKind::Started, true);
        sim.put("m1", "k", "2");
        if has_wrong_read {
            let store = sim.stores.get_mut("m1").unwrap();
            let current = std::mem::replace(&mut store.keys, kept.keys);
            sim.client("m1", None, get("k"), &[], End::Ok);
            sim.stores.get_mut("m1").unwrap().keys = current;
        }
        let judgement = judged_with(sim, DefectSymptom::LostWrites, Vec::new());
        // The next segment would take the lost write for certain.
        assert!(ends_run(&judgement));
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn a_dropped_entry_damages_only_the_members_that_are_built_from_the_wal() {
    let symptom = DefectSymptom::DroppedEntry;
    for (lacking, gets_snapshot, exit) in [
        ("m3", false, Exit::Known),
        ("m3", true, Exit::Violated),
        ("m1", false, Exit::Violated),
    ] {
        let mut sim = Sim::new();
        drop_write_on(&mut sim, &[lacking]);
        sim.process("m1", KILLED, true);
        let index = sim.index;
        let revision = sim.stores["m1"].revision;
        record(
            &mut sim,
            "m1",
            EffectKind::Defect {
                symptom,
                entry: Some(index),
            },
        );
        record(&mut sim, "m1", EffectKind::ReadFiles { index, revision });
        sim.process("m1", ProcessEventKind::Started, true);
        sim.process("m3", ProcessEventKind::Started, true);
        if gets_snapshot {
            record(&mut sim, "m3", EffectKind::ReceivedSnapshot);
        }
        put_through_all(&mut sim);
        let judgement = judged_with(sim, symptom, Vec::new());
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

fn step(sim: &mut Sim, action: &str, member: &str, phase: FaultPhase) {
    let at = sim.tick();
    sim.faults.push(FaultRecord::Fault {
        step: 0,
        at,
        action: action.into(),
        targets: vec![member.into()],
        phase,
        detail: String::new(),
    });
}

#[test]
fn an_expectation_that_is_skipped_on_a_sound_member_is_not_explained() {
    for (member, met, exit) in [
        ("m1", false, Exit::Known),
        ("m2", false, Exit::Inconclusive),
        ("m2", true, Exit::Known),
    ] {
        let mut sim = diverged(Files::LostEntry);
        let at = sim.tick();
        let earlier = Expectation {
            at,
            step: 0,
            member: "m1".into(),
            subject: String::new(),
            expected: String::new(),
            observed: String::new(),
            outcome: None,
            met,
        };
        let why = String::new();
        sim.observations.extend([
            ObservationRecord::Expectation(earlier),
            ObservationRecord::NotChecked { at, step: 0, why },
        ]);
        step(&mut sim, "expect", member, FaultPhase::End);
        let judgement = judged(sim);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn a_restore_from_a_sound_member_ends_the_damage() {
    for (source, exit) in [("m1", Exit::Known), ("m2", Exit::Violated)] {
        let mut sim = diverged(Files::LostEntry);
        step(&mut sim, "restore", source, FaultPhase::Begin);
        sim.stores.insert("m1", sim.stores["m2"].clone());
        step(&mut sim, "restore", source, FaultPhase::End);
        put_through_all(&mut sim);
        read_stale_value(&mut sim, "m1");
        let judgement = judged(sim);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn a_snapshot_with_a_negative_lease_is_a_defect_of_its_receiver() {
    for (id, receiver, is_known) in [(-7, "m1", true), (7, "m1", false), (-7, "m2", false)] {
        let mut sim = Sim::new();
        sim.client(
            "m3",
            None,
            Request::LeaseGrant { id, ttl: 600 },
            ALL,
            End::Ok,
        );
        record(&mut sim, receiver, EffectKind::ReceivedSnapshot);
        drop_write_on(&mut sim, &["m1"]);
        put_through_all(&mut sim);
        let judgement = judged_with(sim, DefectSymptom::NegativeLease, Vec::new());
        assert_eq!(judgement.new == 0, is_known, "{}", judgement.summary);
    }
}
