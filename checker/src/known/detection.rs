//! Recognises etcd's own detection of diverged data, which is a consequence of the divergence and not a failure of its own.
//!
//! With the initial corruption check, a member exits at startup if a peer has another hash. With a periodic check, the
//! leader raises the CORRUPT alarm, and all members reject requests. Either can hit a sound member.

use api::errors::is_corrupt;

use crate::history::ProcessEventKind;
use crate::run::Run;
use crate::verdict::{Finding, FindingKind, Guarantee};

/// Part of the fatal error of `CheckInitialHashKV` and `InitialCheck` (`etcdserver/corrupt.go`).
const INITIAL_CHECK: &str = "found data inconsistency with peers";

pub(super) fn is_detection(run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> bool {
    match guarantee {
        Guarantee::ProcessStaysUp => finding.says.contains(INITIAL_CHECK),
        Guarantee::Live if finding.finding_kind() == Some(FindingKind::Unserved) => {
            run.ops.iter().any(|op| op.failed_with(is_corrupt))
                || finding
                    .members
                    .iter()
                    .any(|member| has_refused_to_start(run, member))
        }
        _ => false,
    }
}

/// Whether a member's last process exited at its initial check.
fn has_refused_to_start(run: &Run<'_>, member: &str) -> bool {
    let last = run
        .processes()
        .filter(|event| event.member == member)
        .last();
    last.is_some_and(|exit| {
        exit.event != ProcessEventKind::Started
            && exit
                .last_lines
                .iter()
                .any(|line| line.contains(INITIAL_CHECK))
    })
}
