//! Runs in which restored and unrestored members ran side by side with one cluster ID (etcd #9096).
//!
//! A restore starts a new Raft log on a database that already has data. If the IDs are kept, Raft takes the old log and
//! the new one for the same. Any member may then panic, or apply entries to the wrong data. etcd guarantees nothing
//! for such a cluster, so the run neither passes nor accuses the store. It reports what happened.

use super::decision::RunGap;
use crate::history::{FileChange, FileEvent};
use crate::run::Run;
use crate::verdict::{CheckReport, Finding, Guarantee, Verdict};

/// The event with which restored and unrestored members first ran together.
pub(super) fn find(run: &Run<'_>) -> Option<FileEvent> {
    let mut events = run.file_events().into_iter();
    events.find(|event| event.change == FileChange::MixedRestore)
}

pub(super) fn describe(member: &str) -> String {
    format!("{member} was restored with its old IDs and ran beside unrestored members")
}

pub(super) fn gap(run: &Run<'_>, reports: &[CheckReport]) -> Option<RunGap> {
    let mixed = find(run)?;
    let cause = describe(&mixed.member);
    let crash = run
        .processes()
        .find(|event| event.at >= mixed.at && event.is_crash());
    let violation = reports
        .iter()
        .filter(|report| report.verdict == Verdict::Violated)
        .min_by_key(|report| report.guarantee != Guarantee::Converges)
        .and_then(|report| report.findings.first());
    let title = match (violation, crash) {
        (Some(violation), _) => format!("{cause}: {}", violation.title),
        (None, Some(crash)) => format!("{cause}, and {} crashed", crash.member),
        (None, None) => format!("{cause}, which etcd does not support"),
    };
    let advice =
        "Stop every member before starting a restored one, or restore with a new cluster token.";
    Some(RunGap {
        summary: "holds, but the restore was unsafe",
        reasons: vec![Finding::new(title, vec![advice.to_owned()])],
    })
}
