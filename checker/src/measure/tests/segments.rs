//! Measurements and limits across the segments of a long run. Each segment lasts 10,000 ms.

use crate::history::{Boundary, LogMatches};
use crate::segments::Carryover;
use crate::verdict::Verdict;
use crate::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use super::limits::{at_most, during, settings};
use super::*;
use crate::measure::limits::{Limit, check};
use crate::measure::{Measurements, Totals, measure};

/// Checks three segments, which `fill` writes given their start. Returns their verdicts and the run's measurements.
fn check_segments(limit: Limit, fill: impl Fn(&mut Script, u64)) -> ([Verdict; 3], Measurements) {
    let (limits, mut totals, mut measured) = ([limit], Totals::default(), Measurements::default());
    let verdicts = [0, 10_000, 20_000].map(|start| {
        let (mut script, at) = (Script(Recorded::default()), (start + 10_000) * MS);
        script.observe(ObservationRecord::Phase {
            at: start * MS,
            phase: Phase::Traffic,
        });
        fill(&mut script, start);
        script.observe(match start {
            20_000 => ObservationRecord::Phase {
                at,
                phase: Phase::Heal,
            },
            _ => ObservationRecord::Boundary(Boundary {
                since: at,
                at,
                ..Boundary::default()
            }),
        });
        totals.prepend_to(&mut script.0);
        let mut carryover = Carryover::default();
        carryover.start.at = start * MS;
        let mut run = script.run();
        if start > 0 {
            run.continue_from(&carryover);
        }
        let verdict = check(&run, &settings(&limits), &totals).verdict;
        measured = measure(&run, &totals);
        totals = totals.after(&run, &settings(&limits));
        verdict
    });
    (verdicts, measured)
}

#[test]
fn traffic_is_measured_over_all_segments() {
    let (verdicts, measured) = check_segments(at_most("error_ratio", "20 %"), |script, start| {
        // Later segments inherit this request.
        script.request("m1", [5_000, 6_000], put(), timeout());
        script.request(
            "m1",
            [start, start + start / 1_000],
            put(),
            acknowledged(2 + start / 10_000),
        );
        for at in [1_000, 2_000] {
            script.write("m1", [start + at, start + at + 300 - start / 100]);
        }
    });
    assert_eq!(verdicts, [NotRun, NotRun, Holds]);
    for (label, expected) in [
        ("error_ratio", 0.1),
        ("throughput", 0.3),
        ("elections", 2.0),
        ("write_pause", 1.0),
        ("write_latency_p50", 0.1),
        ("write_latency_p99", 0.3),
    ] {
        let found = measured
            .list
            .iter()
            .find(|found| found.label() == label)
            .unwrap();
        assert!((found.value / expected - 1.0).abs() < 0.01, "{found:?}");
    }
}

#[test]
fn growth_counts_from_the_first_sample_of_the_run() {
    let fill = |script: &mut Script, start| match start {
        0 => script.goroutines("m1", false, Some(100.0)),
        20_000 => script.goroutines("m1", true, Some(130.0)),
        _ => {}
    };
    for (max, last) in [("30", Holds), ("29", Violated)] {
        assert_eq!(
            check_segments(at_most("goroutines_growth", max), fill).0,
            [NotRun, NotRun, last]
        );
    }
}

#[test]
fn log_lines_add_up() {
    let verdicts = |min: &str, max: &str| {
        let limit = Limit {
            log: Some("slow".into()),
            min: min.parse().ok(),
            max: max.parse().ok(),
            ..Limit::default()
        };
        let fill = |script: &mut Script, start| {
            script.observe(ObservationRecord::LogMatches(LogMatches {
                at: start * MS,
                member: "m1".into(),
                text: "slow".into(),
                count: 2,
                first: "slow disk".into(),
            }))
        };
        check_segments(limit, fill).0
    };
    assert_eq!(verdicts("6", "6"), [NotRun, NotRun, Holds]);
    assert_eq!(verdicts("0", "3"), [NotRun, Violated, Violated]);
}

#[test]
fn a_stall_still_excuses_a_pause_in_later_segments() {
    let (verdicts, _) = check_segments(at_most("write_pause", "1 s"), |script, start| {
        script.write("m1", [start, start + 10]);
        if start == 0 {
            script.machine([3_200, 4_000], 800, 800);
            script.write("m1", [4_000, 8_000]);
        }
    });
    assert_eq!(verdicts, [NotRun, NotRun, Inconclusive]);
}

#[test]
fn steps_are_checked_in_their_segment() {
    let fill = |script: &mut Script, start| {
        if start == 0 {
            script.step("kill", "m1", [1_000, 1_100]);
            script.write("m2", [1_000, 1_500]);
            script.step("restart", "m1", [9_000, 9_100]);
            script.write("m2", [9_000, 9_500]);
        }
    };
    let verdicts =
        |action, max| check_segments(during(action, None, at_most("write_pause", max)), fill).0;
    assert_eq!(verdicts("kill", "2 s"), [Holds, NotRun, Holds]);
    assert_eq!(verdicts("pause", "2 s"), [NotRun, NotRun, Inconclusive]);
    // The boundary cuts this step's window short.
    assert_eq!(verdicts("restart", "2 s"), [NotRun; 3]);
    assert_eq!(verdicts("restart", "0.1 s")[0], Violated);
}
