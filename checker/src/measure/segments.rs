//! Summarises the segments of a long run.

use std::collections::BTreeMap;

use crate::history::{ObservationRecord, Response};
use crate::run::Run;
use crate::verdict::{Judgement, Verdict};
use serde::{Deserialize, Serialize};

use crate::measure::{Bucket, Timeline};

/// The number of a long run's segment, from 1. `None` for a run in one piece.
pub fn segment_number(run: &Run<'_>) -> Option<u32> {
    let later = run
        .carryover()
        .map(|earlier| earlier.sealed.saturating_add(1));
    later.or_else(|| run.boundary().map(|_| 1))
}

/// When a segment began. Older records are inherited from earlier segments.
pub fn segment_start(run: &Run<'_>) -> u64 {
    run.carryover().map_or(0, |earlier| earlier.start.at)
}

/// What remains of a sealed segment after its records are deleted: one line of `segments.jsonl`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SegmentSummary {
    /// Counts from 1.
    pub number: u32,
    /// The segment's start and end, in nanoseconds since the run's start.
    pub from: u64,
    pub until: u64,
    /// The verdict of this segment alone.
    pub verdict: Verdict,
    pub exit: u8,
    pub requests: u64,
    /// The faults that took effect.
    pub faults: u64,
    /// `None` if no client request completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Bucket>,
    #[serde(default)]
    pub members: BTreeMap<String, MemberUsage>,
}

/// A member's last known resource usage in a segment, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberUsage {
    pub memory: Option<u64>,
    pub db_size: Option<u64>,
}

impl SegmentSummary {
    /// Summarises a segment. If it is not sealed, its end is left equal to its start.
    pub fn of(run: &Run<'_>, own: &Judgement, faults: u64) -> Self {
        let from = segment_start(run);
        Self {
            number: segment_number(run).unwrap_or(1),
            from,
            until: run.boundary().map_or(from, |boundary| boundary.at),
            verdict: own.verdict,
            exit: own.exit,
            requests: own.operations.iter().map(|(_, count)| count).sum(),
            faults,
            traffic: Timeline::of(run, 1).and_then(|mut timeline| timeline.buckets.pop()),
            members: usage_since(run, from),
        }
    }
}

fn usage_since(run: &Run<'_>, from: u64) -> BTreeMap<String, MemberUsage> {
    let mut members: BTreeMap<String, MemberUsage> = BTreeMap::new();
    for record in &run.recorded.observations.list {
        let (member, memory, db_size) = match record {
            ObservationRecord::Resources(sample) if sample.at >= from => {
                (&sample.member, sample.memory, sample.db_size)
            }
            ObservationRecord::Asked(asked) if asked.until >= from => {
                match asked.outcome.response() {
                    Some(Response::Status(status)) => {
                        (&asked.member, None, u64::try_from(status.db_size).ok())
                    }
                    _ => continue,
                }
            }
            _ => continue,
        };
        let usage = members.entry(member.clone()).or_default();
        usage.memory = memory.or(usage.memory);
        usage.db_size = db_size.filter(|size| *size > 0).or(usage.db_size);
    }
    members
}
