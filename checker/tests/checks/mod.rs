//! Tests of each guarantee's check on synthetic runs, both correct and faulty.

mod accounts;
mod attribution;
mod auth_consistent;
mod boundaries;
mod changes;
mod consequences;
mod converges;
mod crash_reports;
mod damaged;
mod data_races;
mod defects;
mod divergence;
mod durable;
mod errors;
mod excuses;
mod forced;
mod headers;
mod judge;
mod lease;
mod live;
mod load;
mod locks;
mod machine;
mod membership;
mod no_fsync;
mod permitted;
mod process_stays_up;
mod quota;
mod recovers;
mod refused_has_no_effect;
mod removed;
mod request_kinds;
mod revocations;
mod same_index;
mod segmented;
mod serializable;
mod swaps;
mod tokens;
mod watch;

use checker::checks;
use checker::history::ReadError;
use checker::history::{FaultPhase, FaultRecord, HeldThread, ObservationRecord};
use checker::judge::Options;
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::{CheckReport, Guarantee, Judgement, Verdict};
use testkit::cluster as sim;

/// Runs all checks with the default options.
fn judge(records: &Recorded) -> Judgement {
    let mut run = Run::of(records, About::default());
    checker::judge::judge(&mut run, &Options::default())
}

/// Truncates a stream to `keep` records, as a crash would.
fn cut<T>(records: &mut Records<T>, keep: usize) {
    records.list.truncate(keep);
    records.trouble = Some(ReadError::Early { why: "cut" });
}

/// Runs the check of one guarantee.
fn report(records: &Recorded, guarantee: Guarantee) -> CheckReport {
    checks::one(&Run::of(records, About::default()), guarantee).unwrap()
}

/// Asserts the verdict. Any verdict other than `Holds` must come with a descriptive finding.
#[track_caller]
fn expect(records: &Recorded, guarantee: Guarantee, verdict: Verdict) -> CheckReport {
    let report = report(records, guarantee);
    assert_eq!(report.verdict, verdict, "{report:#?}");
    if verdict != Verdict::Holds {
        let first = report
            .findings
            .first()
            .expect("a verdict but holding has a finding");
        assert!(first.title.len() > 20, "{first:?}");
    }
    report
}

/// The kind and field of each violation, for a store that conforms to etcd in every area.
fn strict_violations(records: &Recorded, guarantee: Guarantee) -> Vec<String> {
    let mut run = Run::of(records, About::default());
    run.conformance = checker::run::Conformance::full();
    run.conformance.records_watch_protocol = true;
    let findings = checks::one(&run, guarantee).unwrap().findings;
    let kinds = findings.into_iter().filter_map(|finding| finding.kind);
    kinds
        .map(|kind| format!("{} {}", kind.what, kind.field).trim().to_owned())
        .collect()
}

/// The verdict on a store that conforms to etcd, after excuses.
fn strict_verdict(records: &Recorded, guarantee: Guarantee) -> Verdict {
    let mut run = Run::of(records, About::default());
    run.conformance = checker::run::Conformance::full();
    let judgement = checker::judge::judge(&mut run, &Default::default());
    let mut checks = judgement.checks.iter();
    checks
        .find(|check| check.guarantee == guarantee)
        .unwrap()
        .verdict
}

fn step_records(action: &str, began: u64, ended: u64) -> [FaultRecord; 2] {
    [(FaultPhase::Begin, began), (FaultPhase::End, ended)].map(|(phase, at)| FaultRecord::Fault {
        step: 0,
        at,
        action: action.into(),
        targets: Vec::new(),
        phase,
        detail: String::new(),
    })
}

/// One hold of a `delay_threads` step in each of these seconds.
fn holds(member: &str, seconds: std::ops::Range<u64>, held_ms: u64) -> Vec<ObservationRecord> {
    let hold = |second| {
        let mut held = HeldThread::default();
        held.at = second * 1_000_000_000;
        held.until = held.at + held_ms * 1_000_000;
        held.member = member.into();
        held.function = "mvcc.(*store).Read".into();
        ObservationRecord::Held(held)
    };
    seconds.map(hold).collect()
}

/// Asserts that the title of the first finding contains all of `words`.
#[track_caller]
fn says(report: &CheckReport, words: &[&str]) {
    let title = &report.findings[0].title;
    for word in words {
        assert!(
            title.contains(word),
            "no {word:?} in {title:?}\n{report:#?}"
        );
    }
}

#[test]
fn correct_run_holds_in_every_applicable_check() {
    let mut sim = sim::Sim::new();
    for round in 0..5 {
        for member in sim::ALL {
            sim.put(
                member,
                &format!("k/{round}"),
                &format!("v-{member}-{round}"),
            );
        }
    }
    sim.client("m2", None, sim::delete("k/3"), sim::ALL, sim::End::Ok);
    let records = sim.finish();
    for guarantee in [
        Guarantee::Converges,
        Guarantee::Durable,
        Guarantee::ProcessStaysUp,
        Guarantee::Live,
    ] {
        let report = expect(&records, guarantee, Verdict::Holds);
        assert!(report.findings.is_empty(), "{report:#?}");
    }
    expect(&records, Guarantee::AuthConsistent, Verdict::NotRun);
    expect(&records, Guarantee::RefusedHasNoEffect, Verdict::NotRun);
    expect(&records, Guarantee::Watch, Verdict::NotRun);
}

/// Some engines match requests to responses independently, which exposes a bug in the matching that
/// the other checks share.
#[test]
fn independent_request_response_pairings_agree() {
    let records = judge::everything_broken();
    let run = Run::of(&records, About::default());
    let paired = checker::zones::project(&records.history.list, &records.observations.list);
    assert!(paired.operations.len() > 10);
    for (one, id) in paired.operations.iter().zip(paired.origins) {
        let op = run.op(id).unwrap();
        assert_eq!(one.call, op.call, "{id}");
        assert!(one.ret.is_none() || one.ret == op.ret, "{id}");
    }
}
