//! Relates faults to the client requests that met them.

use checker::run::Run;

use super::{FaultSpan, LandedFault, landed};

/// Requests this long after a member's recovery still count as affected by the fault. A client that could not connect
/// during the outage sent nothing then, and notices it only when it reconnects.
const AFTERMATH_NS: u64 = 1_000_000_000;

/// Counts how many client requests were in flight during a run's faults.
pub(crate) struct FaultExposure<'s, 'a> {
    /// The faults that took effect, each with the number of requests that were in flight during it.
    pub(crate) faults: Vec<(&'s FaultSpan<'a>, usize)>,
    /// The number of requests that were in flight during any fault. An open watch counts as in flight.
    pub(crate) requests: usize,
}

pub(crate) fn exposure<'s, 'a>(run: &Run<'_>, spans: &'s [FaultSpan<'a>]) -> FaultExposure<'s, 'a> {
    // A request without a recorded end proves no more than that it was sent.
    let requests = run
        .traffic()
        .iter()
        .map(|op| (op.call, op.ret.unwrap_or(op.call)));
    exposure_between(spans, &Vec::from_iter(requests), AFTERMATH_NS)
}

pub(super) fn exposure_between<'s, 'a>(
    spans: &'s [FaultSpan<'a>],
    requests: &[Interval],
    aftermath: u64,
) -> FaultExposure<'s, 'a> {
    let disturbing = landed(spans);
    let interval = |fault: &LandedFault<'_, '_>| {
        let next = spans.get(spans.partition_point(|span| span.from < fault.until));
        let undo = next.filter(|span| span.from == fault.until);
        let end = undo.and_then(|span| span.ended).unwrap_or(fault.until);
        (fault.from, end.saturating_add(aftermath))
    };
    let intervals: Vec<_> = disturbing.iter().map(interval).collect();
    let steps = disturbing.iter().map(|fault| fault.step);
    let faults = steps.zip(count_overlaps(&intervals, requests));
    let overlaps = count_overlaps(requests, &intervals);
    FaultExposure {
        faults: faults.collect(),
        requests: overlaps.iter().filter(|faults| **faults > 0).count(),
    }
}

/// A start and an end, in nanoseconds since the start of the run.
pub(super) type Interval = (u64, u64);

/// For each of `intervals`, the number of `others` that overlap it.
fn count_overlaps(intervals: &[Interval], others: &[Interval]) -> Vec<usize> {
    let (mut starts, mut ends): (Vec<_>, Vec<_>) = others.iter().copied().unzip();
    starts.sort_unstable();
    ends.sort_unstable();
    let count = |(start, end): &Interval| {
        let started = starts.partition_point(|other| other <= end);
        started.saturating_sub(ends.partition_point(|other| other < start))
    };
    intervals.iter().map(count).collect()
}
