//! `--unsafe-no-fsync` explains what a power loss can cause, and nothing else.

use checker::history::{Effect, EffectKind, ObservationRecord};
use checker::judge::NoFsync;
use checker::run::{About, Recorded, Run};
use checker::verdict::{Exit, FindingKind as K, Guarantee as G};

use super::consequences::{bug, judged, sound_run, violation};

/// A run in which m1 loses power at 1,000 ns, and the processes of these members have the flag.
fn power_loss(unsynced: &[&str]) -> Recorded {
    let lost = EffectKind::LostPower {
        names: None,
        data: None,
    };
    let effects = unsynced
        .iter()
        .map(|member| Effect::new(1, member, EffectKind::SkipsFsync))
        .chain([Effect::new(1_000, "m1", lost)]);
    let mut records = sound_run();
    let observations = &mut records.observations.list;
    observations.extend(effects.map(ObservationRecord::Effect));
    records
}

#[test]
fn the_flag_explains_only_what_a_power_loss_can_cause() {
    let records = power_loss(&["m1", "m2"]);
    let run = Run::of(&records, About::default());
    for (guarantee, kind, member, at, expected) in [
        (G::Durable, K::Lost, "m2", 2_000, true),
        (G::Durable, K::Lost, "m1", 500, false),
        (G::Durable, K::FromNowhere, "m1", 2_000, false),
        (G::ProcessStaysUp, K::Exit, "m1", 2_000, true),
        (G::ProcessStaysUp, K::Exit, "m2", 2_000, false),
        (G::Limits, K::Limit, "m1", 2_000, false),
    ] {
        let finding = violation(kind, member, at, None);
        let is_explained = NoFsync::of(&run).explains(guarantee, &finding);
        assert_eq!(is_explained, expected, "{kind} on {member} at {at}");
    }
}

#[test]
fn the_flag_counts_if_the_plan_passes_it_to_the_member_that_lost_power() {
    let records = power_loss(&[]);
    for (member, expected) in [("m1", true), ("m2", false)] {
        let mut run = Run::of(&records, About::default());
        run.conformance.release = "3.7.5".into();
        let flags = vec!["--unsafe-no-fsync=true".into()];
        run.conformance.member_flags.insert(member.into(), flags);
        let lost = violation(K::Lost, "m1", 2_000, None);
        assert_eq!(NoFsync::of(&run).explains(G::Durable, &lost), expected);
    }
}

#[test]
fn a_loss_that_the_flag_explains_gets_no_bugs_name() {
    for (unsynced, expected) in [("m1", Exit::Violated), ("m2", Exit::Known)] {
        let seen = vec![(G::Durable, violation(K::Lost, "m1", 2_000, None))];
        let bugs = vec![bug(K::Lost, &[G::Durable])];
        let judgement = judged(&power_loss(&[unsynced]), About::default(), seen, bugs);
        assert_eq!(Exit::of(judgement.exit), expected, "{}", judgement.summary);
        assert!(!judgement.summary.contains("resembles"));
    }
}
