//! The report of a run with many segments.

use checker::measure::{MemberUsage, SegmentSummary};
use checker::run::{About, Run};
use checker::segments::Carryover;
use checker::verdict::Verdict;
use reports::{MemberFiles, Report, SealedSegments, Story};

use crate::pages::figure;
use crate::synthetic::{self, Made};

const SEGMENT_NS: u64 = 30_000_000_000;

/// The summary and the page of a run whose last segment follows `count` sealed ones, and inherits all its records.
fn report_after(made: &Made, count: u32, member: fn(u32) -> String) -> (Story, String) {
    let summaries = (1..=count).map(|number| SegmentSummary {
        number,
        from: u64::from(number - 1) * SEGMENT_NS,
        until: u64::from(number) * SEGMENT_NS,
        verdict: if number % 100 == 50 {
            Verdict::Inconclusive
        } else {
            Verdict::Holds
        },
        faults: 2,
        members: [(
            member(number),
            MemberUsage {
                memory: Some(u64::from(number) << 20),
                db_size: None,
            },
        )]
        .into(),
        ..SegmentSummary::default()
    });
    let sealed = SealedSegments {
        summaries: summaries.collect(),
        kept: vec![count - 1, count],
    };
    let mut carryover = Carryover::default();
    (carryover.sealed, carryover.start.at) = (count, u64::from(count) * SEGMENT_NS);
    let mut run = Run::of(&made.recorded, About::default());
    run.continue_from(&carryover);
    let report = Report {
        plan: &made.plan,
        run: &run,
        judgement: &made.judgement,
        dir: &made.dir,
    };
    let mut story = Story::of(&report);
    story.add_segments(&report, &sealed);
    let page = reports::html(
        &report,
        &story,
        &MemberFiles::default(),
        &checker::measure::measure(&run, &checker::measure::Totals::default()),
        &sealed,
    );
    (story, page)
}

#[test]
fn a_pass_counts_all_segments_and_no_inherited_fault() {
    let (story, page) = report_after(&synthetic::holds(), 9, |_| synthetic::HOSTILE.into());
    let line = reports::terminal_text(&story, "", "").text(false);
    assert!(
        line.contains("18 faults, 10 segments, 4 min 30 s"),
        "{line}"
    );
    assert!(page.contains("<td>8–9</td>") && page.contains("segments/000008/report.html"));
    assert!(
        page.contains("Memory, MiB")
            && !page.contains("Database size, MiB")
            && !page.contains("<img")
    );
    assert_eq!(figure(&page)["start"], 270_000_000);
}

#[test]
fn an_interrupted_run_says_how_many_segments_hold() {
    for (count, text) in [
        (9, "All 9 sealed segments before it hold"),
        (60, "59 of the 60"),
    ] {
        let (story, _) = report_after(&synthetic::partial(), count, |_| "m1".into());
        assert!(story.about.contains(text), "{}", story.about);
    }
}

#[test]
fn the_page_does_not_grow_with_segments_or_members() {
    let [short, long] = [9, 20_000]
        .map(|count| report_after(&synthetic::holds(), count, |number| format!("m{number}")).1);
    assert!(long.len() < short.len() + 20_000);
    assert!(long.contains("segment 20001, from 166:40:00 h") && long.contains("largest member"));
}
