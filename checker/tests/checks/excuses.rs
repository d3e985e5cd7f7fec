//! No excuse covers an earlier time, an unaffected member or another part of the state.

use checker::history::{
    FaultPhase, FaultRecord, FileChange, FileEvent, How, ObservationRecord, ProcessEventKind,
};
use checker::judge::{Options, judge_with_discarded};
use checker::known::{KnownBug, Signature};
use checker::run::{About, Recorded, Run};
use checker::verdict::Assumption::{IntactAccounts, IntactData};
use checker::verdict::{Assumption, Exit, Finding, FindingKind as K, Guarantee as G, Judgement};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use testkit::cluster::{ALL, Sim};
use testkit::{Extent, sweep};

use super::consequences::{bug, judged, sound_run, violation};

#[derive(Clone, Copy, Debug)]
enum Cause {
    DataBug,
    AccountsBug,
    NewDivergence,
    DamagedDatabase,
    CorruptValue,
}

const CAUSES: &[Cause] = &[
    Cause::DataBug,
    Cause::AccountsBug,
    Cause::NewDivergence,
    Cause::DamagedDatabase,
    Cause::CorruptValue,
];

/// Violations in different parts of the state.
const PROBES: &[(G, K, Option<Assumption>)] = &[
    (G::Durable, K::Lost, None),
    (G::Headers, K::HeaderRevision, Some(IntactData)),
    (G::Headers, K::Term, None),
    (G::Watch, K::Reliable, None),
    (G::Watch, K::NotCreated, None),
    (G::Permitted, K::WrongLogin, Some(IntactAccounts)),
    (G::Membership, K::Missing, None),
];

fn step(records: &mut Recorded, action: &str, member: &str, at: u64) {
    let record = |phase| FaultRecord::Fault {
        step: 0,
        at,
        action: action.into(),
        targets: vec![member.into()],
        phase,
        detail: String::new(),
    };
    records
        .faults
        .list
        .extend([FaultPhase::Begin, FaultPhase::End].map(record));
}

fn change_files(records: &mut Recorded, member: &str, at: u64, change: FileChange) {
    let event = FileEvent::new(at, member, change);
    records
        .observations
        .list
        .push(ObservationRecord::Files(event));
}

pub(super) fn bug_after(precondition: &str, kind: K, breaks: &[G]) -> KnownBug {
    let signature = Signature {
        what: vec![kind.to_string()],
        after: vec![precondition.into()],
        ..Signature::default()
    };
    KnownBug {
        shows: vec![signature],
        ..bug(kind, breaks)
    }
}

impl Cause {
    fn can_cause(self, kind: K) -> bool {
        match self {
            Self::DataBug | Self::DamagedDatabase => {
                matches!(kind, K::Lost | K::HeaderRevision | K::Reliable)
            }
            Self::AccountsBug => kind == K::WrongLogin,
            Self::NewDivergence => kind == K::HeaderRevision,
            Self::CorruptValue => true,
        }
    }

    /// Judges a run in which this strikes `member` at `since`, and which also has the violations `seen`.
    fn judge(self, member: &str, since: u64, mut seen: Vec<(G, Finding)>) -> Judgement {
        let mut records = sound_run();
        let mut about = About::default();
        let mut bugs = Vec::new();
        let data_bug = |after| bug_after(after, K::Revision, &[G::Durable, G::Converges]);
        let divergence = |at| (G::Converges, violation(K::Revision, member, at, None));
        match self {
            Self::DataBug => {
                step(&mut records, "kill", member, since);
                seen.push(divergence(since + 100));
                bugs.push(data_bug("kill"));
            }
            Self::AccountsBug => {
                step(&mut records, "kill", member, since);
                seen.push((
                    G::AuthConsistent,
                    violation(K::Probe, member, since + 100, None),
                ));
                bugs.push(bug_after("kill", K::Probe, &[G::AuthConsistent]));
            }
            Self::NewDivergence => seen.push(divergence(since)),
            Self::DamagedDatabase => {
                change_files(&mut records, member, since, FileChange::DamagedDatabase);
                seen.push(divergence(since + 100));
                bugs.push(data_bug("damaged-database"));
            }
            Self::CorruptValue => {
                step(&mut records, "corrupt_value", member, since);
                about.flips = vec![0];
            }
        }
        judged(&records, about, seen, bugs)
    }
}

fn an_excuse_covers_exactly_its_members_time_and_part(extent: Extent) {
    let config = ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(extent.count(1_500, 10) as u32)
    };
    proptest!(config, |(
        cause in select(CAUSES),
        faulty in select(ALL),
        since in 1_u64..6,
        (guarantee, kind, assumes) in select(PROBES),
        member in select(ALL),
        at in 0_u64..10,
    )| {
        let alone = cause.judge(faulty, since, Vec::new());
        let probe = (guarantee, violation(kind, member, at, assumes));
        let both = cause.judge(faulty, since, vec![probe]);
        let is_covered = member == faulty && at >= since && cause.can_cause(kind);
        prop_assert_eq!(both.new == alone.new, is_covered, "{}", both.summary);
        prop_assert!(is_covered || Exit::of(both.exit) == Exit::Violated);
        prop_assert_ne!(Exit::of(both.exit), Exit::Holds);
    });
}
sweep!(an_excuse_covers_exactly_its_members_time_and_part);

#[test]
fn a_damaged_database_explains_no_loss_on_other_members() {
    for (losers, expected) in [
        (&["m3"][..], Exit::Known),
        (&["m1"], Exit::Violated),
        (&["m1", "m2"], Exit::Violated),
        (ALL, Exit::Violated),
    ] {
        let mut sim = Sim::new();
        sim.put("m3", "k", "v");
        for member in losers {
            sim.stores.get_mut(member).unwrap().keys.clear();
        }
        let mut records = sim.finish();
        change_files(&mut records, "m3", 0, FileChange::DamagedDatabase);
        let mut damage = bug_after(
            "damaged-database",
            K::Lost,
            &[G::Linearizable, G::Durable, G::Converges],
        );
        damage.shows[0].what.clear();
        let judgement = judged(&records, About::default(), Vec::new(), vec![damage]);
        assert_eq!(
            Exit::of(judgement.exit),
            expected,
            "{losers:?}: {}",
            judgement.summary
        );
    }
}

#[test]
fn a_wrong_response_after_a_rollback_is_not_evidence_of_a_bug() {
    for (at, exit) in [(5, Exit::Known), (15, Exit::Inconclusive)] {
        let mut records = sound_run();
        change_files(&mut records, "m1", 10, FileChange::Unprotected);
        let seen = vec![(G::Watch, violation(K::Bookmarkable, "m2", at, None))];
        let bugs = vec![bug(K::Bookmarkable, &[G::Watch])];
        let judgement = judged(&records, About::default(), seen, bugs);
        assert_eq!(Exit::of(judgement.exit), exit, "{}", judgement.summary);
    }
}

#[test]
fn files_that_are_put_back_end_the_excuses_since_their_copy() {
    for change in [FileChange::Unprotected, FileChange::DamagedDatabase] {
        for (copied_at, at, new) in [(5, 15, 0), (5, 25, 1), (12, 25, 0)] {
            let mut records = sound_run();
            change_files(&mut records, "m1", 10, change);
            change_files(&mut records, "m1", 20, FileChange::PutBack { copied_at });
            let seen = vec![(G::Durable, violation(K::Lost, "m1", at, None))];
            let bugs = vec![bug_after("damaged-database", K::Lost, &[G::Durable])];
            let judgement = judged(&records, About::default(), seen, bugs);
            assert_eq!(
                judgement.new, new,
                "{change:?}, copied at {copied_at}, lost at {at}"
            );
        }
    }
}

#[test]
fn a_repair_ends_the_excuses_of_damage_on_its_own_member() {
    let probes = [(G::Durable, K::Lost), (G::ProcessStaysUp, K::Exit)];
    for (guarantee, kind) in probes {
        for (repaired, at, new) in [("m1", 15, 0), ("m1", 25, 1), ("m2", 25, 0)] {
            let mut records = sound_run();
            step(&mut records, "corrupt_value", "m1", 10);
            change_files(&mut records, repaired, 20, FileChange::Repaired);
            let about = About {
                flips: vec![0],
                ..About::default()
            };
            let seen = vec![(guarantee, violation(kind, "m1", at, None))];
            let judgement = judged(&records, about, seen, Vec::new());
            assert_eq!(judgement.new, new, "{kind} at {at}, {repaired} repaired");
        }
    }
    for (at, new) in [(15, 0), (25, 1)] {
        let mut records = sound_run();
        change_files(&mut records, "m1", 10, FileChange::DamagedDatabase);
        change_files(&mut records, "m1", 20, FileChange::Repaired);
        let seen = vec![(G::Durable, violation(K::Lost, "m1", at, None))];
        let bugs = vec![bug_after("damaged-database", K::Lost, &[G::Durable])];
        assert_eq!(judged(&records, About::default(), seen, bugs).new, new);
    }
}

#[test]
fn damage_that_one_process_read_does_not_excuse_the_next() {
    let mut sim = Sim::new();
    let corrupted_at = sim.tick();
    sim.process("m1", ProcessEventKind::Signalled { signal: 9 }, true);
    let repaired_at = sim.tick();
    sim.process("m1", ProcessEventKind::Started, true);
    let seen = vec![(
        G::ProcessStaysUp,
        violation(K::Exit, "m1", sim.tick(), None),
    )];
    let mut records = sim.finish();
    let kill = records
        .observations
        .list
        .iter_mut()
        .find_map(|record| match record {
            ObservationRecord::Process(event) if event.at > corrupted_at => Some(event),
            _ => None,
        });
    kill.unwrap().causes = [(How::Damaged, "corrupt_value"), (How::Killed, "kill")]
        .map(|(how, by)| checker::history::Cause {
            at: corrupted_at,
            how,
            by: by.into(),
        })
        .into();
    step(&mut records, "corrupt_value", "m1", corrupted_at);
    change_files(&mut records, "m1", repaired_at, FileChange::Repaired);
    let about = About {
        flips: vec![0],
        ..About::default()
    };
    assert_eq!(judged(&records, about, seen, Vec::new()).new, 1);
}

#[test]
fn a_mixed_restore_never_passes_and_excuses_only_later_violations() {
    let mut records = sound_run();
    change_files(&mut records, "m1", 10, FileChange::MixedRestore);
    let lost_at = |at| vec![(G::Durable, violation(K::Lost, "m2", at, None))];
    for (seen, expected) in [
        (Vec::new(), Exit::Inconclusive),
        (lost_at(15), Exit::Inconclusive),
        (lost_at(5), Exit::Violated),
    ] {
        let judgement = judged(&records, About::default(), seen, Vec::new());
        assert_eq!(Exit::of(judgement.exit), expected);
    }
}

#[test]
fn damage_is_read_from_the_sentences_of_released_runs() {
    for (sentence, expected) in [
        (
            "m1: flipped a bit of member/snap/db at byte 5 of 9",
            Exit::Known,
        ),
        ("m1: removed member/snap/db", Exit::Violated),
        (
            "m1: removed member/snap/db; too few members are known to have all committed entries",
            Exit::Inconclusive,
        ),
    ] {
        let mut records = sound_run();
        step(&mut records, "damage_files", "m1", 10);
        if let Some(FaultRecord::Fault { detail, .. }) = records.faults.list.last_mut() {
            *detail = sentence.into();
        }
        let seen = vec![(G::Durable, violation(K::Lost, "m1", 20, None))];
        let bugs = vec![bug_after("damaged-database", K::Lost, &[G::Durable])];
        assert_eq!(
            Exit::of(judged(&records, About::default(), seen, bugs).exit),
            expected
        );
    }
}

fn divergence_meets(mut sim: Sim, precondition: &str) -> bool {
    let seen = vec![(G::Converges, violation(K::Revision, "m1", sim.tick(), None))];
    let bugs = vec![bug_after(precondition, K::Revision, &[G::Converges])];
    !judged(&sim.finish(), About::default(), seen, bugs)
        .known
        .is_empty()
}

#[test]
fn any_exit_but_a_clean_shutdown_is_a_kill() {
    for (exit, is_cause) in [
        (ProcessEventKind::Signalled { signal: 9 }, true),
        (ProcessEventKind::Exited { code: 2 }, true),
        (ProcessEventKind::Exited { code: 0 }, false),
        (ProcessEventKind::Signalled { signal: 15 }, false),
    ] {
        let mut sim = Sim::new();
        sim.process("m1", exit, true);
        sim.process("m1", ProcessEventKind::Started, true);
        assert_eq!(divergence_meets(sim, "killed"), is_cause, "{exit:?}");
    }
}

#[test]
fn a_discarded_history_counts_with_its_own_preconditions() {
    let mut sim = Sim::new();
    sim.watch_that_goes_back("m1");
    let wrong = sim.finish();
    let mut killed = wrong.clone();
    step(&mut killed, "kill", "m1", 0);
    let mut damaged = wrong.clone();
    change_files(&mut damaged, "m1", 0, FileChange::Unprotected);
    let mut ours = bug_after("kill", K::Ordered, &[G::Watch]);
    ours.shows[0].what.clear();
    let options = Options {
        bugs: vec![ours],
        ..Options::default()
    };
    for (discarded, expected) in [
        (sound_run(), Exit::Holds),
        (wrong, Exit::Violated),
        (killed, Exit::Known),
        (damaged, Exit::Inconclusive),
    ] {
        let judgement = judge_with_discarded(
            &mut Run::of(&sound_run(), About::default()),
            &mut [Run::of(&discarded, About::default())],
            &options,
        );
        assert_eq!(Exit::of(judgement.exit), expected, "{}", judgement.summary);
    }
}

#[test]
fn a_message_before_a_loss_is_excused_only_if_a_later_response_contradicts_it() {
    let mut sim = Sim::new();
    let before = sim.put("m1", "k", "1");
    let killed_at = sim.tick();
    let after = sim.put("m1", "k", "2");
    let mut records = sim.finish();
    step(&mut records, "kill", "m1", killed_at);
    for (cited, expected) in [(before, Exit::Violated), (after, Exit::Known)] {
        let mut event = violation(K::WatchHeader, "m1", killed_at - 1, None);
        event.operations.push(cited);
        let seen = vec![
            (G::Durable, violation(K::Lost, "m1", killed_at + 1, None)),
            (G::Watch, event),
        ];
        let bugs = vec![bug_after("kill", K::Lost, &[G::Durable])];
        assert_eq!(
            Exit::of(judged(&records, About::default(), seen, bugs).exit),
            expected
        );
    }
}

#[test]
fn a_bug_that_has_occurred_explains_a_hash_only_on_members_that_met_its_precondition() {
    for (killed, expected_new) in [("m2", 0), ("m1", 1)] {
        let mut sim = Sim::new();
        for member in ["m1", killed] {
            sim.process(member, ProcessEventKind::Signalled { signal: 9 }, true);
            sim.process(member, ProcessEventKind::Started, true);
        }
        let seen = vec![
            (G::Converges, violation(K::Revision, "m1", sim.tick(), None)),
            (G::Converges, violation(K::Hash, "m2", sim.tick(), None)),
        ];
        let bugs = vec![bug_after("killed", K::Revision, &[G::Converges])];
        let judgement = judged(&sim.finish(), About::default(), seen, bugs);
        assert_eq!(judgement.new, expected_new, "{killed}");
    }
}
