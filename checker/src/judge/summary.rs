//! Summarizes a run with violations: a one-sentence verdict, and the guarantee that the summary names.

use std::collections::BTreeSet;

use crate::history::words::{and, count};
use crate::verdict::{CheckReport, Exit, Finding, Guarantee, Judgement, Known, Verdict};

/// Whether a check has a violation that is not attributed to a known bug.
fn has_new_violation(check: &CheckReport) -> bool {
    let mut findings = check.findings.iter();
    check.verdict == Verdict::Violated && findings.any(|f| f.kind.is_some() && f.issue.is_none())
}

/// Whether a check is inconclusive once the violations of known bugs are set aside.
fn is_inconclusive(check: &CheckReport, tainted: &BTreeSet<Guarantee>) -> bool {
    let rest = check.rest.filter(|_| !tainted.contains(&check.guarantee));
    !has_new_violation(check) && rest.unwrap_or(check.verdict) == Verdict::Inconclusive
}

/// Whether a check is inconclusive for a reason other than the run's known bugs.
pub(super) fn has_open_check(checks: &[CheckReport], tainted: &BTreeSet<Guarantee>) -> bool {
    // Members that a known bug crashed or stalled cannot be queried, so inconclusive checks are expected.
    let down = checks.iter().any(|check| {
        matches!(check.guarantee, Guarantee::Live | Guarantee::ProcessStaysUp)
            && check.verdict == Verdict::Violated
    });
    let is_open = |check: &CheckReport| {
        is_inconclusive(check, tainted) && !tainted.contains(&check.guarantee)
    };
    !down && checks.iter().any(is_open)
}

/// The first reason for which a guarantee's check is inconclusive, if it is.
fn why_inconclusive(judgement: &Judgement, guarantee: Guarantee) -> Option<&str> {
    let mut checks = judgement.checks.iter();
    let check = checks
        .find(|check| check.guarantee == guarantee && check.verdict == Verdict::Inconclusive)?;
    let reason = check.findings.first();
    Some(reason.map_or(&check.summary, |reason| &reason.title))
}

/// The verdict in a sentence or two.
pub(crate) fn sentence(judgement: &Judgement, tainted: &BTreeSet<Guarantee>) -> String {
    let verdict = judgement.verdict.name();
    let mut possible = match judgement.possible.as_slice() {
        [] => String::new(),
        names => format!("; {} can cause this", and(names)),
    };
    let named = judgement
        .checks
        .iter()
        .filter(|check| Some(check.guarantee) == judgement.guarantee);
    let mut first = named.filter_map(|check| check.findings.first());
    if let Some(resemblance) = first.find_map(Finding::resemblance) {
        possible += &format!("; {resemblance}, without evidence of the cause");
    }
    if judgement.verdict != Verdict::Violated || judgement.known.is_empty() {
        return match judgement.guarantee {
            Some(Guarantee::Live) if judgement.exit == Exit::Liveness.code() => {
                format!("{verdict} (no safety violation, but live is violated){possible}")
            }
            _ if !judgement.complete && judgement.broken().next().is_none() => {
                format!("{verdict} (the run was cut short)")
            }
            Some(guarantee) => {
                let detail = why_inconclusive(judgement, guarantee).unwrap_or(guarantee.promise());
                format!("{verdict} ({guarantee}: {detail}){possible}")
            }
            None if judgement.changes().next().is_some() => {
                format!("{verdict}, with changed behaviour")
            }
            None => verdict.to_owned(),
        };
    }
    let (likely, sure): (Vec<&Known>, Vec<&Known>) = judgement
        .known
        .iter()
        .partition(|known| known.likely || known.only_resembles);
    let mut parts = Vec::new();
    if !sure.is_empty() {
        let sentences = sure
            .iter()
            .map(|bug| format!("{} ({}, {})", bug.title, bug.issue, bug.state));
        let (bugs, sentences) = (count(sure.len(), "known bug"), Vec::from_iter(sentences));
        parts.push(format!(" by {bugs}: {}", sentences.join("; ")));
    }
    if !likely.is_empty() {
        let names: Vec<_> = likely.iter().map(|known| known.issue.as_str()).collect();
        let sentences = likely
            .iter()
            .map(|bug| format!("{} ({})", bug.title, bug.state));
        let sentences = Vec::from_iter(sentences);
        let who = match names.as_slice() {
            names if likely.iter().any(|known| known.only_resembles) => {
                format!("and resembles {}", and(names))
            }
            [only] => format!("as {only} does"),
            names => format!("as {} do", and(names)),
        };
        parts.push(format!(", {who}: {}", sentences.join("; ")));
    }
    let named = |wanted: &dyn Fn(&CheckReport) -> bool| {
        let checks = judgement.checks.iter().filter(|check| wanted(check));
        let names: Vec<_> = checks.map(|check| check.guarantee.name()).collect();
        names.join(", ")
    };
    if judgement.new > 0 {
        let new = named(&has_new_violation);
        parts.push(format!("; new violations of: {new}{possible}"));
    }
    let inconclusive = named(&|check| is_inconclusive(check, tainted));
    let rest = match (inconclusive.is_empty(), judgement.new > 0) {
        (false, _) => format!(" Inconclusive: {inconclusive}."),
        (true, true) => String::new(),
        (true, false) if super::early_end(judgement).is_some() => " The run ended early.".into(),
        (true, false) => " All else holds.".into(),
    };
    let sentences = super::first_defect(judgement)
        .into_iter()
        .chain(super::damaged_members(judgement));
    let damaged: String = sentences.map(|text| format!(" {text}")).collect();
    format!("{verdict}{}.{damaged}{rest}", parts.concat())
}

/// The violated guarantee to name in the summary, preferably one with a harmful violation that is not a known bug.
pub(crate) fn first_broken(checks: &[CheckReport]) -> Option<Guarantee> {
    let broken = checks.iter().filter(|c| c.verdict == Verdict::Violated);
    let first = broken.min_by_key(|check| {
        let live_last = check.guarantee == Guarantee::Live;
        let is_harmless = check.findings.first().is_some_and(Finding::is_harmless);
        (
            live_last,
            !has_new_violation(check),
            is_harmless,
            check.guarantee,
        )
    });
    first.map(|check| check.guarantee)
}
