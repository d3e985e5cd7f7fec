//! Combines the verdicts of a long run's segments.

use crate::run::Run;
use crate::verdict::Judgement;

/// The judgement of a run up to the end of this segment, given the segment's own.
pub fn conclude(_run: &Run<'_>, own: Judgement) -> Judgement {
    own
}

/// Whether a run must stop after a segment with this judgement.
pub fn ends_run(own: &Judgement) -> bool {
    own.broken().next().is_some()
}
