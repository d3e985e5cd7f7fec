//! Summarises the segments of a long run.

use checker::history::{FaultPhase, FaultRecord};
use checker::run::Run;
use checker::verdict::{Judgement, Verdict};
use serde::{Deserialize, Serialize};

use crate::is_wait;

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
    pub faults: u64,
}

impl SegmentSummary {
    pub fn of(run: &Run<'_>, own: &Judgement) -> Self {
        let earlier = run.carryover();
        let from = earlier.map_or(0, |earlier| earlier.start.at);
        let faults = run.recorded.faults.list.iter().filter(|record| {
            matches!(record, FaultRecord::Fault { at, action, phase: FaultPhase::End, .. } if *at > from && !is_wait(action))
        });
        Self {
            number: earlier.map_or(0, |earlier| earlier.sealed) + 1,
            from,
            until: run.boundary().map_or(from, |boundary| boundary.at),
            verdict: own.verdict,
            exit: own.exit,
            requests: own.operations.iter().map(|(_, count)| count).sum(),
            faults: faults.count() as u64,
        }
    }
}
