//! The verdict of a run combines those of its segments.

use checker::history::ProcessEventKind::{Signalled, Started};
use checker::history::{FaultPhase, Purpose};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::Conformance;
use checker::verdict::Guarantee::{
    self, AuthConsistent, Converges, Durable, Headers, Live, ProcessStaysUp, Serializable, Watch,
};
use checker::verdict::{Exit, Finding, FindingKind, Judgement, Kind, Verdict};
use testkit::cluster::{ALL, End, everything, get, put};

use super::{LongRun, check};

fn long_run() -> LongRun {
    LongRun::new(Conformance::default())
}

#[track_caller]
fn expect(judgement: &Judgement, exit: Exit) {
    let mut checks = judgement.checks.clone();
    checks.retain(|check| !matches!(check.verdict, Verdict::Holds | Verdict::NotRun));
    assert_eq!(Exit::of(judgement.exit), exit, "{:#?}", checks.first());
}

fn bug(guarantee: Guarantee, after: &[&str]) -> KnownBug {
    KnownBug {
        name: "etcd #1".into(),
        title: "a bug".into(),
        state: "open".into(),
        breaks: vec![guarantee],
        shows: vec![Signature {
            what: vec![FindingKind::Content.name().into()],
            after: after.iter().map(ToString::to_string).collect(),
            ..Signature::default()
        }],
        here: Frequency::Unknown,
        marks: Vec::new(),
        own_build: None,
    }
}

/// Seals a segment in which m2 violated a guarantee.
fn violate(run: &mut LongRun, guarantee: Guarantee, kind: FindingKind, healed: bool) -> Judgement {
    let finding = Finding {
        kind: Some(Kind::new(kind)),
        odd: vec!["m2".into()],
        operations: vec![run.sim.client("m2", None, get("k"), &[], End::Ok)],
        ..Finding::new("m2 is wrong", vec![])
    };
    run.options.seen.push((guarantee, finding));
    let judgement = run.seal(healed);
    run.options.seen.clear();
    judgement
}

#[test]
fn counts_are_summed_and_any_segment_can_test_a_guarantee() {
    for reads in [0, 1] {
        let mut run = long_run();
        run.options.tests = vec![Serializable, Live];
        expect(&run.seal(false), Exit::Holds);
        for healed in [true, false] {
            for _ in 0..reads {
                run.sim.client("m2", None, everything(true), &[], End::Ok);
            }
            expect(&run.seal(healed), Exit::Holds);
        }
        run.options.tests.extend((reads == 0).then_some(Watch));
        let total = run.finish();
        if reads == 0 {
            expect(&total, Exit::Inconclusive);
            assert!(check(&total, Watch).summary.contains("must test"));
            continue;
        }
        assert_eq!(total.summary, "holds; 4 segments checked");
        assert_eq!(
            total.operations,
            [("put ok".into(), 1), ("range ok".into(), 2)]
        );
        let summary = "no violation in 5 local reads, summed over 4 segments";
        assert_eq!(check(&total, Serializable).summary, summary);
        assert!(check(&total, Live).figures.contains(&("voters".into(), 3)));
    }
}

#[test]
fn a_guarantee_that_only_an_earlier_segment_tested_holds() {
    let mut run = long_run();
    run.options.tests = vec![AuthConsistent];
    run.sim.probe_auth();
    run.seal(true);
    assert_eq!(check(&run.finish(), AuthConsistent).verdict, Verdict::Holds);
}

#[test]
fn an_inconclusive_segment_is_named() {
    let mut run = long_run();
    run.seal(true);
    run.sim
        .ask(Purpose::AuthAllowed, 0, "m1", None, get("k"), End::Timeout);
    run.seal(true);
    assert!(!run.has_ended);
    run.pass_time();
    let total = run.finish();
    expect(&total, Exit::Inconclusive);
    assert!(
        check(&total, AuthConsistent)
            .summary
            .starts_with("in segment 2: ")
    );
    assert!(total.summary.ends_with("6 segments checked"));
}

#[test]
fn a_run_that_cannot_go_on_is_inconclusive() {
    for is_interrupted in [true, false] {
        let mut run = long_run();
        run.pass_time();
        let since = run.sim.tick();
        run.sim.liveness();
        let total = if is_interrupted {
            run.judge(|recorded| crate::checks::cut(&mut recorded.history, 0))
        } else {
            run.end_at(since, None, true)
        };
        expect(&total, Exit::Inconclusive);
        assert!(total.summary.ends_with("of which the first 3 hold"));
        assert!(
            total
                .checks
                .iter()
                .all(|check| check.verdict != Verdict::Holds)
        );
        assert!(run.start.is_none());
    }
}

#[test]
fn a_harmless_known_bug_stays_listed_and_hides_nothing() {
    for has_new in [false, true] {
        let mut run = long_run();
        run.options.bugs = vec![bug(Watch, &["defragment"])];
        run.step("defragment", "m2", FaultPhase::End);
        for _ in 0..2 {
            expect(
                &violate(&mut run, Watch, FindingKind::Content, true),
                Exit::Known,
            );
            assert!(!run.has_ended);
        }
        let total = if has_new {
            violate(&mut run, Watch, FindingKind::Lost, true)
        } else {
            run.finish()
        };
        expect(&total, if has_new { Exit::Violated } else { Exit::Known });
        assert_eq!((run.has_ended, total.known[0].answers), (has_new, 2));
        assert_eq!(check(&total, Watch).findings[0].issue.is_none(), has_new);
    }
}

#[test]
fn an_untracked_write_excuses_only_if_it_took_effect_and_only_findings_about_keys() {
    for (takes_effect, guarantee, expected) in [
        (true, Watch, Verdict::Inconclusive),
        (false, Watch, Verdict::Violated),
        (true, Headers, Verdict::Violated),
    ] {
        let mut run = long_run();
        for value in 0..600 {
            run.sim
                .client("m1", None, put("k", &value.to_string()), &[], End::Timeout);
        }
        run.pass_time();
        if takes_effect {
            run.sim.apply(&put("k", "0"), ALL);
        }
        let total = violate(&mut run, guarantee, FindingKind::Content, false);
        assert_eq!(check(&total, guarantee).verdict, expected, "{guarantee}");
    }
}

#[test]
fn damage_ends_a_run_even_if_its_cause_is_known() {
    for guarantee in [Durable, Converges, ProcessStaysUp, Live] {
        let mut run = long_run();
        run.options.bugs = vec![bug(guarantee, &[])];
        run.seal(true);
        let total = violate(&mut run, guarantee, FindingKind::Content, true);
        expect(&total, Exit::Inconclusive);
        assert_eq!((total.known.len(), total.new), (1, 0));
        assert!(run.has_ended);
    }
}

#[test]
fn preconditions_of_earlier_segments_keep_their_order_and_member() {
    for (after, target, exit) in [
        (["defragment", "killed"], "m2", Exit::Inconclusive),
        (["defragment", "killed"], "m3", Exit::Violated),
        (["killed", "defragment"], "m2", Exit::Violated),
    ] {
        let mut run = long_run();
        run.options.bugs = vec![bug(Durable, &after)];
        run.step("defragment", target, FaultPhase::End);
        run.seal(true);
        run.sim.process("m2", Signalled { signal: 9 }, true);
        run.sim.process("m2", Started, true);
        run.pass_time();
        expect(
            &violate(&mut run, Durable, FindingKind::Content, false),
            exit,
        );
    }
}

#[test]
fn effects_of_earlier_segments_are_evidence_and_without_them_a_finding_only_resembles() {
    use checker::history::{Effect, EffectKind, MaintenanceRequest, ObservationRecord, Request};
    for (member, exit) in [("m2", Exit::Inconclusive), ("m3", Exit::Violated)] {
        let mut run = long_run();
        run.options.bugs = vec![bug(Durable, &["received-snapshot", "defragmented"])];
        let effect = Effect::new(0, "m2", EffectKind::ReceivedSnapshot);
        run.sim.observations.push(ObservationRecord::Effect(effect));
        let defragment = Request::Maintenance(MaintenanceRequest::Defragment);
        run.sim.client(member, None, defragment, &[], End::Timeout);
        run.seal(true);
        run.pass_time();
        let total = violate(&mut run, Durable, FindingKind::Content, false);
        expect(&total, exit);
        let resembles = total.summary.contains("resembles #1");
        assert_eq!(resembles, exit == Exit::Violated, "{}", total.summary);
    }
}
