//! Plots a long run from the summaries of its segments, and lists their verdicts.

use std::collections::BTreeSet;

use checker::history::words::count;
use checker::measure::{Bucket, Latency, MemberUsage, SegmentSummary, Timeline, Unit};
use checker::verdict::Verdict;
use maud::{Markup, html};

use super::chart::{Axis, Band, Line, plot};
use super::plots::{BUCKETS_MAX, traffic_plots};
use crate::recorded::Recorded;
use crate::{SealedSegments, clip, clock, document, quoted, summarize_segment};

/// The classes of the members' lines. With more members, the plots show the highest and the lowest value.
const MEMBER_LINES: [&str; 7] = [
    "member-0",
    "member-1",
    "member-2",
    "member-3",
    "member-4",
    "member-5",
    "member-0 dashed",
];
const ROWS_MAX: usize = 40;
const LINKS_MAX: usize = 500;

/// The section in the report of a segment. It covers the run up to that segment's end.
pub(super) fn section(recorded: &Recorded<'_>, sealed: &SealedSegments) -> Markup {
    let Some(number) = recorded
        .segment
        .filter(|number| !sealed.before(*number).is_empty())
    else {
        return html! {};
    };
    let (report, earlier) = (&recorded.report, sealed.before(number));
    let shown = sealed
        .summaries
        .get(earlier.len())
        .cloned()
        .unwrap_or_else(|| {
            let mut open = summarize_segment(report.plan, report.run, report.judgement);
            open.requests = open
                .requests
                .saturating_sub(total(earlier, |summary| summary.requests));
            SegmentSummary {
                until: recorded.end,
                ..open
            }
        });
    let segments = [earlier, &[shown]].concat();
    html! {
        section.plots aria-labelledby="whole-head" {
            h2 #whole-head { @if sealed.summaries.len() > segments.len() { "The run so far" } @else { "The whole run" } }
            (plots(&segments))
            (verdicts(&segments, &sealed.kept, Some(number)))
            @if let Some(newest) = sealed.kept.last() {
                p.small {
                    "For the report of a kept segment, run "
                    code { "gauntlet report " (clip(&quoted(&format!("{}/{}", report.dir, segment_dir(*newest))))) } "."
                }
                p.small data-served hidden { (links(&sealed.kept, ".")) }
            }
        }
    }
}

/// The section on the status page of the run in `dir`.
pub(crate) fn served_section(sealed: &SealedSegments, dir: &str) -> Markup {
    html! {
        @if !sealed.summaries.is_empty() {
            section.plots {
                h2 { (count(sealed.summaries.len(), "sealed segment")) }
                (plots(&sealed.summaries))
                (verdicts(&sealed.summaries, &sealed.kept, None))
                @if !sealed.kept.is_empty() { p.small { (links(&sealed.kept, dir)) } }
            }
        }
    }
}

fn segment_dir(number: u32) -> String {
    format!("segments/{number:06}")
}

fn links(kept: &[u32], dir: &str) -> Markup {
    html! {
        "Open a segment:"
        @for number in &kept[kept.len().saturating_sub(LINKS_MAX)..] {
            " " a href=(document::report(&format!("{dir}/{}", segment_dir(*number)))) { (number) }
        }
    }
}

fn total(segments: &[SegmentSummary], amount: impl Fn(&SegmentSummary) -> u64) -> u64 {
    segments.iter().map(amount).fold(0, u64::saturating_add)
}

fn length(segment: &SegmentSummary) -> u64 {
    segment.until.saturating_sub(segment.from).max(1)
}

/// A table with one row for consecutive segments that have the same verdict, and are all kept or all deleted.
fn verdicts(segments: &[SegmentSummary], kept: &[u32], shown: Option<u32>) -> Markup {
    let records = |segment: &SegmentSummary| match kept.binary_search(&segment.number) {
        _ if shown == Some(segment.number) => "on this page",
        Ok(_) => "kept",
        Err(_) => "–",
    };
    let rows = Vec::from_iter(
        segments.chunk_by(|a, b| (a.verdict, records(a)) == (b.verdict, records(b))),
    );
    let omitted = rows.len().saturating_sub(ROWS_MAX);
    html! {
        div.scroll tabindex="0" role="group" aria-label="Segments" {
            table.small.segments {
                thead { tr { @for head in ["Segments", "Until", "Verdict", "Requests", "Faults", "Records"] { th { (head) } } } }
                tbody {
                    @for row in &rows[omitted..] {
                        @let (first, last) = (&row[0], &row[row.len() - 1]);
                        tr {
                            td { (first.number) @if row.len() > 1 { "–" (last.number) } }
                            td { (clock::moment(last.until)) }
                            td.odd[first.verdict == Verdict::Violated] { (first.verdict.name()) }
                            td { (clock::grouped(total(row, |segment| segment.requests))) }
                            td { (clock::grouped(total(row, |segment| segment.faults))) }
                            td { (records(first)) }
                        }
                    }
                }
            }
        }
        @if omitted > 0 { p.small { "For earlier segments, see " code { "segments.jsonl" } "." } }
    }
}

fn plots(segments: &[SegmentSummary]) -> Markup {
    let until = segments.last().map_or(0, |last| last.until);
    let slots = slots(segments, until);
    let bands = bands(&slots);
    let timeline = Timeline {
        from: 0,
        until,
        buckets: slots.iter().copied().map(traffic).collect(),
    };
    let per_minute = |slot: &&[SegmentSummary]| {
        mean(slot, |segment| {
            Some(segment.faults as f64 * 60e9 / length(segment) as f64)
        })
    };
    let faults = Line {
        class: "first-line",
        name: "took effect".into(),
        values: slots.iter().map(per_minute).collect(),
    };
    let others = [
        ("Memory, MiB", member_lines(&slots, |usage| usage.memory)),
        (
            "Database size, MiB",
            member_lines(&slots, |usage| usage.db_size),
        ),
        ("Faults per minute", vec![faults]),
    ];
    let has_values = |lines: &[Line]| {
        lines
            .iter()
            .flat_map(|line| &line.values)
            .any(|value| *value > Some(0.0))
    };
    html! {
        div {
            (traffic_plots(&timeline, &bands))
            @for (title, lines) in others.iter().filter(|(_, lines)| has_values(lines)) {
                (plot(title, (0, until), &Axis::linear(lines, Unit::Count), lines, &bands))
            }
        }
        p.small {
            "One value per segment. Memory and database size are read at its end. "
            @if !bands.is_empty() { "Shaded segments are violated or inconclusive." }
        }
    }
}

/// Divides the run into periods of equal length, and returns the segments that overlap each.
fn slots(segments: &[SegmentSummary], until: u64) -> Vec<&[SegmentSummary]> {
    let width = until / BUCKETS_MAX;
    let mut rest = segments;
    let slot = |index| {
        let later = &rest[rest.partition_point(|segment| segment.until <= index * width)..];
        let count = later.partition_point(|segment| segment.from < (index + 1) * width);
        // Only the last can reach into the next period, unless the file is damaged.
        rest = &later[count.saturating_sub(1)..];
        &later[..count]
    };
    (0..BUCKETS_MAX).map(slot).collect()
}

fn bands(slots: &[&[SegmentSummary]]) -> Vec<Band> {
    let worst = |slot: &[SegmentSummary]| {
        [Verdict::Violated, Verdict::Inconclusive]
            .into_iter()
            .find(|verdict| slot.iter().any(|segment| segment.verdict == *verdict))
    };
    let mut until = 0.0;
    let bands = slots
        .chunk_by(|a, b| worst(a) == worst(b))
        .filter_map(|alike| {
            let from = until;
            until += 100.0 * alike.len() as f64 / slots.len() as f64;
            Some(Band {
                from,
                until,
                label: worst(alike[0])?.name().to_owned(),
            })
        });
    bands.collect()
}

/// The mean of a value, weighted by the segments' lengths.
fn mean(
    segments: &[SegmentSummary],
    value: impl Fn(&SegmentSummary) -> Option<f64>,
) -> Option<f64> {
    let weighted = segments.iter().filter_map(|segment| {
        let weight = length(segment) as f64;
        Some((value(segment)? * weight, weight))
    });
    weighted
        .reduce(|a, b| (a.0 + b.0, a.1 + b.1))
        .map(|(sum, weight)| sum / weight)
}

fn traffic(slot: &[SegmentSummary]) -> Bucket {
    let rate = |of: fn(&Bucket) -> f64| {
        mean(slot, |segment| segment.traffic.as_ref().map(of)).unwrap_or(0.0)
    };
    let latency = |of: fn(&Bucket) -> Option<Latency>| {
        let own = |segment: &SegmentSummary| segment.traffic.as_ref().and_then(of);
        Some(Latency {
            median: mean(slot, |segment| Some(own(segment)?.median))?,
            max: slot
                .iter()
                .filter_map(own)
                .map(|latency| latency.max)
                .reduce(f64::max)?,
        })
    };
    Bucket {
        succeeded: rate(|bucket| bucket.succeeded),
        unserved: rate(|bucket| bucket.unserved),
        writes: latency(|bucket| bucket.writes),
        reads: latency(|bucket| bucket.reads),
    }
}

/// The lines of one resource, in MiB.
fn member_lines(slots: &[&[SegmentSummary]], bytes: fn(&MemberUsage) -> Option<u64>) -> Vec<Line> {
    let line = |class, name: &str, only: Option<&String>, choose: fn(u64, u64) -> u64| {
        let values = slots.iter().map(|slot| {
            let members = slot.iter().flat_map(|segment| &segment.members);
            let selected = members.filter(|(member, _)| only.is_none_or(|only| only == *member));
            Some(
                selected
                    .filter_map(|(_, usage)| bytes(usage))
                    .reduce(choose)? as f64
                    / 1_048_576.0,
            )
        });
        Line {
            class,
            name: clip(name),
            values: values.collect(),
        }
    };
    let names = BTreeSet::from_iter(
        slots
            .iter()
            .copied()
            .flatten()
            .flat_map(|segment| segment.members.keys()),
    );
    if names.len() > MEMBER_LINES.len() {
        return vec![
            line(MEMBER_LINES[0], "largest member", None, u64::max),
            line(MEMBER_LINES[1], "smallest member", None, u64::min),
        ];
    }
    let lines = MEMBER_LINES.into_iter().zip(names);
    lines
        .map(|(class, name)| line(class, name, Some(name), u64::max))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_segments_are_not_repeated_in_every_slot() {
        let segment = SegmentSummary {
            until: 1_000_000,
            ..SegmentSummary::default()
        };
        let segments = vec![segment; 1000];
        let slots = slots(&segments, 1_000_000);
        assert_eq!(slots[0].len(), 1000);
        assert!(slots[1..].iter().all(|slot| slot.len() == 1));
    }
}
