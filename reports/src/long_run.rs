//! What a report knows of a long run besides the segment that it shows.

use checker::history::Phase;
use checker::measure::SegmentSummary;
use checker::run::Run;
use checker::verdict::{Judgement, Verdict};
use scenarios::plan::Plan;

use crate::{Report, Story, clock, faults};

/// The sealed segments of a long run. Empty for a run in one piece.
#[derive(Clone, Debug, Default)]
pub struct SealedSegments {
    /// The lines of `segments.jsonl`.
    pub summaries: Vec<SegmentSummary>,
    /// The sorted numbers of the segments whose records are in `segments/`.
    pub kept: Vec<u32>,
}

impl SealedSegments {
    pub(crate) fn before(&self, number: u32) -> &[SegmentSummary] {
        &self.summaries[..self
            .summaries
            .partition_point(|summary| summary.number < number)]
    }
}

/// Summarises a segment, given its own verdict.
pub fn summarize_segment(plan: &Plan, run: &Run<'_>, own: &Judgement) -> SegmentSummary {
    let healed = run.phase_at(Phase::Heal).unwrap_or(u64::MAX);
    let spans = faults::spans(Some(plan), run.steps(), healed);
    SegmentSummary::of(
        run,
        own,
        faults::count_landed_since(&spans, checker::measure::segment_start(run)),
    )
}

impl Story {
    /// Extends the summary of a segment to the run up to that segment's end.
    pub fn add_segments(&mut self, report: &Report<'_>, sealed: &SealedSegments) {
        let Some(number) = checker::measure::segment_number(report.run) else {
            return;
        };
        let earlier = sealed.before(number);
        let requests = report.judgement.operations.iter().map(|(_, count)| *count);
        self.segments = Some(number);
        self.requests = requests.fold(0, u64::saturating_add);
        self.faults = earlier
            .iter()
            .map(|summary| summary.faults)
            .fold(self.faults, u64::saturating_add);
        // A violation keeps its three sentences. The report's timeline names its segment.
        if matches!(self.verdict, Verdict::Holds | Verdict::Violated) || number == 1 {
            return;
        }
        let start = clock::moment(checker::measure::segment_start(report.run));
        let held = earlier
            .iter()
            .filter(|summary| summary.verdict == Verdict::Holds)
            .count();
        let verdicts = match (held, number as usize - 1) {
            (0, _) => String::new(),
            (1, 1) => " The sealed segment before it holds.".to_owned(),
            (held, all) if held == all => format!(" All {all} sealed segments before it hold."),
            (held, all) => {
                format!(" The guarantees hold in {held} of the {all} sealed segments before it.")
            }
        };
        let about = format!(
            "{} The report shows segment {number}, which began at {start}.{verdicts}",
            self.about
        );
        self.about = about.trim_start().to_owned();
    }
}
