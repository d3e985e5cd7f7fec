//! Combines the verdicts of a long run's segments.

use std::collections::BTreeSet;

use crate::history::words::{and, count};
use crate::judge::{damaged_members, parts, shows_damage, summary};
use crate::run::Run;
use crate::verdict::{CheckReport, Exit, Finding, Guarantee, Judgement, Verdict};

/// How many reasons for an inconclusive verdict are kept for each check.
const REASONS_MAX: usize = 5;

/// The judgement of a run up to the end of this segment, given the segment's own.
pub fn conclude(run: &Run<'_>, own: Judgement) -> Judgement {
    if !run.is_segment() {
        return own;
    }
    let mut total = add_earlier(run, own);
    // Checks that a known bug left inconclusive are not worth a mention unless they decide the exit code.
    let is_excused = total.exit == Exit::Known.code();
    let tainted = BTreeSet::from_iter(Guarantee::ALL.into_iter().filter(|_| is_excused));
    let sentence = summary::sentence(&total, &tainted);
    let sealed = segment_number(run) - 1;
    let mut extent = format!("{} checked", count(sealed + 1, "segment"));
    let held = run
        .earlier
        .totals
        .is_some_and(|earlier| earlier.verdict == Verdict::Holds);
    if held && total.verdict != Verdict::Holds {
        extent += &match sealed {
            1 => ", of which the first holds".to_owned(),
            _ => format!(", of which the first {sealed} hold"),
        };
    }
    total.summary = format!("{}; {extent}", sentence.trim_end_matches('.'));
    total
}

/// Whether a run must stop after a segment with this judgement. It goes on after violations only if known bugs explain
/// all of them, and have left the members' data and processes intact.
pub fn ends_run(own: &Judgement) -> bool {
    Exit::of(own.exit) == Exit::Violated
        || !own.known.is_empty() && damaged_members(own).is_some()
        || own.checks.iter().any(shows_damage)
}

/// The totals for the next segment. Their findings name their segment, and cite no operations.
pub(super) fn after(run: &Run<'_>, own: &Judgement) -> Judgement {
    let own = parts::labelled(own.clone(), &format!("in segment {}", segment_number(run)));
    let mut total = add_earlier(run, own);
    total.checks.iter_mut().for_each(condense);
    total
}

fn segment_number(run: &Run<'_>) -> usize {
    run.carryover().map_or(0, |earlier| earlier.sealed as usize) + 1
}

fn add_earlier(run: &Run<'_>, own: Judgement) -> Judgement {
    let Some(earlier) = run.earlier.totals else {
        return own;
    };
    let segments = segment_number(run);
    let mut total = parts::merge(run, own, earlier);
    let is_sum = |check: &&mut CheckReport| {
        check.verdict == Verdict::Holds
            && earlier
                .checks
                .iter()
                .any(|before| before.guarantee == check.guarantee)
    };
    for check in total.checks.iter_mut().filter(is_sum) {
        let judged = check.coverage.judged.iter();
        let judged = Vec::from_iter(judged.map(|cases| {
            // Every segment counts the same members again.
            let what = if cases.what == "member" {
                "member state"
            } else {
                &cases.what
            };
            count(cases.count as usize, what)
        }));
        let holds = format!(
            "no violation in {}, summed over {segments} segments",
            and(&judged)
        );
        (_, check.summary) = check.coverage.verdict(holds);
    }
    total
}

/// Keeps one violation for each kind, known bug and set of members, and a few other findings.
fn condense(check: &mut CheckReport) {
    let (mut violations, mut reasons): (Vec<Finding>, _) = (Vec::new(), Vec::new());
    for finding in std::mem::take(&mut check.findings) {
        let is_same = |other: &&mut Finding| {
            (&other.kind, &other.issue, &other.members)
                == (&finding.kind, &finding.issue, &finding.members)
        };
        match violations.iter_mut().find(is_same) {
            Some(first) => first.more += 1 + finding.more,
            None if finding.kind.is_some() => violations.push(finding),
            None if reasons.len() < REASONS_MAX => reasons.push(finding),
            None => check.findings_omitted += 1,
        }
    }
    check.findings = [violations, reasons].concat();
}
