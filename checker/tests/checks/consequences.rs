//! Each excuse for a finding, in a run in which it applies and in one in which it must not.

use checker::history::{
    ClientEvent, ClientEventKind, Effect, EffectKind, Exhaustion, FaultPhase, FaultRecord,
    MachineProblem, ObservationRecord, Phase, UnmodelledEffect,
};
use checker::judge::{Options, judge};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::{About, Recorded, Run};
use checker::verdict::Assumption::{IntactAccounts, IntactData};
use checker::verdict::FindingKind as K;
use checker::verdict::Guarantee as G;
use checker::verdict::Verdict::{self, Inconclusive, NotRun, Violated};
use checker::verdict::{Assumption, Exit, Finding, Judgement, Kind};
use testkit::cluster::{ALL, End, Sim, get, put};

pub(super) fn sound_run() -> Recorded {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.finish()
}

pub(super) fn violation(kind: K, member: &str, at: u64, assumes: Option<Assumption>) -> Finding {
    let mut finding = Finding::new(kind.meaning(), Vec::new());
    (finding.kind, finding.at, finding.facts.assumes) = (Some(Kind::new(kind)), Some(at), assumes);
    (finding.members, finding.odd) = (vec![member.into()], vec![member.into()]);
    finding
}

pub(super) fn judged(
    records: &Recorded,
    about: About,
    seen: Vec<(G, Finding)>,
    bugs: Vec<KnownBug>,
) -> Judgement {
    judge(
        &mut Run::of(records, about),
        &Options {
            seen,
            bugs,
            ..Options::default()
        },
    )
}

fn verdict(judgement: &Judgement, guarantee: G) -> Verdict {
    let mut checks = judgement.checks.iter();
    checks
        .find(|check| check.guarantee == guarantee)
        .unwrap()
        .verdict
}

pub(super) fn bug(kind: K, breaks: &[G]) -> KnownBug {
    KnownBug {
        name: "ours".into(),
        title: String::new(),
        state: String::new(),
        breaks: breaks.to_vec(),
        shows: vec![Signature {
            what: vec![kind.to_string()],
            ..Signature::default()
        }],
        here: Frequency::Unknown,
        marks: Vec::new(),
        own_build: None,
    }
}

#[test]
fn only_a_violation_that_disproves_its_assumption_sets_a_finding_aside() {
    for (cause, kind, assumes, expected) in [
        (G::Converges, K::Revision, Some(IntactData), Inconclusive),
        (G::Converges, K::Revision, None, Violated),
        (
            G::Linearizable,
            K::Inversion,
            Some(IntactData),
            Inconclusive,
        ),
        (G::Linearizable, K::Content, Some(IntactData), Violated),
        (
            G::Linearizable,
            K::Inversion,
            Some(IntactAccounts),
            Violated,
        ),
        (
            G::AuthConsistent,
            K::Probe,
            Some(IntactAccounts),
            Inconclusive,
        ),
        (G::AuthConsistent, K::Probe, Some(IntactData), Violated),
        (G::Watch, K::Reliable, Some(IntactData), Violated),
    ] {
        let seen = vec![
            (cause, violation(kind, "m1", 5, None)),
            (G::Headers, violation(K::Term, "m1", 9, assumes)),
        ];
        let judgement = judged(&sound_run(), About::default(), seen, Vec::new());
        assert_eq!(
            verdict(&judgement, G::Headers),
            expected,
            "{kind} and {assumes:?}"
        );
        let mut summaries = judgement.checks.iter().map(|check| &check.summary);
        assert_eq!(
            summaries.any(|text| text.contains(&format!("as `{cause}` found"))),
            expected == Inconclusive
        );
    }
}

#[test]
fn a_known_bug_excuses_only_if_it_damages_state() {
    for (breaks, expected) in [
        (&[G::Linearizable][..], (Violated, Exit::Violated)),
        (&[G::Linearizable, G::Durable], (Inconclusive, Exit::Known)),
    ] {
        for kind in [K::Content, K::Inversion] {
            let header = violation(K::HeaderRevision, "m1", 9, Some(IntactData));
            let seen = vec![
                (G::Linearizable, violation(kind, "m1", 5, None)),
                (G::Headers, header),
            ];
            let judgement = judged(
                &sound_run(),
                About::default(),
                seen,
                vec![bug(kind, breaks)],
            );
            assert_eq!(
                (verdict(&judgement, G::Headers), Exit::of(judgement.exit)),
                expected
            );
            assert!(
                !judgement.summary.contains("All else holds"),
                "{}",
                judgement.summary
            );
        }
    }
}

#[test]
fn flipped_bits_excuse_only_later_findings_and_the_crashes_of_their_readers() {
    let mut records = sound_run();
    records
        .faults
        .list
        .extend(
            [FaultPhase::Begin, FaultPhase::End].map(|phase| FaultRecord::Fault {
                step: 0,
                at: 100,
                action: "flip_bit".into(),
                targets: vec!["m1".into()],
                phase,
                detail: String::new(),
            }),
        );
    for (guarantee, member, at, expected) in [
        (G::Durable, "m2", 200, Inconclusive),
        (G::Durable, "m2", 50, Violated),
        (G::ProcessStaysUp, "m1", 200, Inconclusive),
        (G::ProcessStaysUp, "m2", 200, Violated),
    ] {
        let about = About {
            steps: 1,
            flips: vec![0],
            ..About::default()
        };
        let judgement = judged(
            &records,
            about,
            vec![(guarantee, violation(K::Lost, member, at, None))],
            Vec::new(),
        );
        assert_eq!(
            verdict(&judgement, guarantee),
            expected,
            "{guarantee} on {member} at {at}"
        );
    }
    // A finding that the scenario's bug cannot cause does not hide those that it does.
    for (marks, expected) in [("lost", Violated), ("hash", Inconclusive)] {
        let about = About {
            steps: 1,
            flips: vec![0],
            ..About::default()
        };
        let seen = [G::Durable, G::Headers].map(|of| (of, violation(K::Lost, "m2", 200, None)));
        let ours = KnownBug {
            shows: Vec::new(),
            here: Frequency::Always,
            marks: vec![marks.into()],
            ..bug(K::Lost, &[G::Durable])
        };
        let judgement = judged(&records, about, seen.into(), vec![ours]);
        assert_eq!(verdict(&judgement, G::Durable), expected, "{marks}");
        assert_eq!(
            (verdict(&judgement, G::Headers), judgement.new),
            (Inconclusive, 0)
        );
    }
}

#[test]
fn an_exhausted_machine_excuses_only_liveness() {
    let mut records = sound_run();
    records
        .observations
        .list
        .push(ObservationRecord::Exhausted(Exhaustion {
            at: 1,
            member: "m1".into(),
            pid: 1,
            problem: MachineProblem::Killed,
            evidence: String::new(),
        }));
    for (guarantee, expected) in [(G::Live, Inconclusive), (G::Durable, Violated)] {
        let seen = vec![(guarantee, violation(K::Unserved, "m1", 9, None))];
        assert_eq!(
            verdict(
                &judged(&records, About::default(), seen, Vec::new()),
                guarantee
            ),
            expected
        );
    }
}

#[test]
fn a_suspension_excuses_only_the_time_limits_that_it_can_affect() {
    let sound = sound_run();
    let phase_at = |phase| Run::of(&sound, About::default()).phase_at(phase).unwrap();
    let [traffic, liveness, stop] = [Phase::Traffic, Phase::Liveness, Phase::Stop].map(phase_at);
    for (since, length_ms, guarantee, kind, expected) in [
        (liveness, 0, G::Live, K::Unserved, Inconclusive),
        (traffic, 0, G::Live, K::Unserved, Violated),
        (stop, 0, G::Live, K::Unserved, Violated),
        (traffic, 0, G::Live, K::ShutdownHang, Inconclusive),
        (traffic, 0, G::Watch, K::Prompt, Inconclusive),
        (traffic, 0, G::Lease, K::Outlived, Inconclusive),
        (traffic, 0, G::Lease, K::EndedEarly, Violated),
        // The run's clock stood still.
        (traffic, 60_000, G::Lease, K::EndedEarly, Inconclusive),
        (traffic, 60_000, G::Durable, K::Lost, Violated),
    ] {
        let mut records = sound_run();
        let suspension = Effect::new(since, "", EffectKind::Suspended { since, length_ms });
        let observations = &mut records.observations.list;
        observations.push(ObservationRecord::Effect(suspension));
        let seen = vec![(guarantee, violation(kind, "m1", stop, None))];
        let judgement = judged(&records, About::default(), seen, Vec::new());
        assert_eq!(verdict(&judgement, guarantee), expected, "{kind} {since}");
        let is_named = judgement.summary.contains("gauntlet was suspended");
        assert_eq!(is_named, expected == Inconclusive, "{}", judgement.summary);
    }
}

#[test]
fn an_unmodelled_request_excuses_only_later_findings_that_it_can_cause() {
    use UnmodelledEffect::{Anything, Availability, Keys, Nothing, Renewals};
    for (affects, is_earlier, linearizable) in [
        (Keys, true, NotRun),
        (Anything, true, NotRun),
        (Anything, false, Violated),
        (Nothing, true, Violated),
        (Renewals, true, Violated),
        (Availability, true, Violated),
    ] {
        let mut sim = Sim::new();
        sim.put("m1", "k", "v");
        let before = sim.tick();
        sim.apply(&put("k", "unrecorded"), ALL);
        sim.client("m1", None, get("k"), &[], End::Ok);
        let (at, what) = (
            if is_earlier { before } else { sim.tick() },
            "a call".into(),
        );
        let event = ClientEventKind::Unmodelled { what, affects };
        sim.observations
            .push(ObservationRecord::Client(ClientEvent { at, event }));
        sim.stores.get_mut("m2").unwrap().keys.clear();
        let judgement = judged(&sim.finish(), About::default(), Vec::new(), Vec::new());
        assert_eq!(
            [G::Linearizable, G::Converges].map(|guarantee| verdict(&judgement, guarantee)),
            [linearizable, Violated],
            "{affects:?}"
        );
    }
}
