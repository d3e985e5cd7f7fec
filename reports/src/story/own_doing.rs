//! Tells the violations that the user's own settings and expectations caused from those that may be bugs of the store.

use checker::history::words::{and, printable};
use checker::judge::NoFsync;
use checker::verdict::{Guarantee, Judgement, Verdict};

use super::sentence::leading;
use crate::Report;

/// The guarantees with a violation that may be a new bug of the store.
pub(crate) fn unexplained(report: &Report<'_>) -> Vec<Guarantee> {
    let no_fsync = NoFsync::of(report.run);
    let mut guarantees = Vec::new();
    for check in &report.judgement.checks {
        // A scenario sets its own limits.
        if check.verdict != Verdict::Violated || check.guarantee == Guarantee::Limits {
            continue;
        }
        let mut violations = check.findings.iter().collect::<Vec<_>>();
        // Findings without a kind are only remarks, unless the verdict has no kinds at all.
        if violations.iter().any(|finding| finding.kind.is_some()) {
            violations.retain(|finding| finding.kind.is_some());
        }
        if violations
            .iter()
            .any(|finding| finding.issue.is_none() && !no_fsync.explains(check.guarantee, finding))
        {
            guarantees.push(check.guarantee);
        }
    }
    guarantees
}

/// Blames `--unsafe-no-fsync`, if that explains the headline's violation.
pub(super) fn blame_no_fsync(report: &Report<'_>, judgement: &Judgement) -> Option<String> {
    let (check, finding) = leading(judgement)?;
    let members = NoFsync::of(report.run).blamed_members(check.guarantee, finding);
    if members.is_empty() || finding.issue.is_some() {
        return None;
    }
    let mut text = format!(
        "Expected with --unsafe-no-fsync: {} lost power, and that flag keeps writes from being durable.",
        printable(&and(&members))
    );
    let others = unexplained(report);
    if !others.is_empty() {
        let others = and(others.iter().map(|guarantee| guarantee.name()));
        text += &format!(" It does not explain all violations of {others}.");
    }
    Some(text)
}
