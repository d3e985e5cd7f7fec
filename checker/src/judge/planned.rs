//! Detects runs that did not complete their plan. A guarantee that was not tested cannot be said to hold.
//!
//! Also discounts violations that follow planned bit flips. A store without value checksums, such as etcd, cannot
//! detect them, so its later responses prove nothing against it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::history::words::and;
use crate::history::{FaultPhase, FaultRecord, How, ProcessEventKind, Request};
use crate::run::{About, Class, Run};
use crate::verdict::{CheckReport, Finding, Guarantee, Verdict};

/// Findings for everything that the plan requires and that did not happen.
pub(super) fn missing(run: &Run<'_>) -> Vec<Finding> {
    let mut missing = Vec::new();
    let mut noted = BTreeSet::new();
    let mut failed: BTreeMap<usize, String> = BTreeMap::new();
    let faults = &run.recorded.faults;
    for record in &faults.list {
        let FaultRecord::Fault {
            step,
            action,
            phase,
            detail,
            ..
        } = record
        else {
            continue;
        };
        match phase {
            FaultPhase::Begin => continue,
            FaultPhase::End => {}
            FaultPhase::Skipped => missing.push(Finding::new(detail, vec![])),
            FaultPhase::Failed => {
                let why = format!("step {} ({action}): {detail}", step.saturating_add(1));
                failed.entry(*step).or_insert(why);
            }
        }
        noted.insert(*step);
    }
    let rounds = started_rounds(&run.about, &noted);
    let steps = rounds.last().map_or(0, |round| round.end);
    let mut silent = BTreeSet::new();
    if faults.is_whole() {
        silent.extend((0..steps).filter(|step| !noted.contains(step)));
    }
    let whole = |round: &&Range<usize>| {
        failed.range((*round).clone()).next().is_none()
            && silent.range((*round).clone()).next().is_none()
    };
    if rounds.len() > 1 && 2 * rounds.iter().filter(whole).count() > rounds.len() {
        failed.retain(|step, _| *step >= steps);
        silent.clear();
    }
    if let Some(first) = failed
        .values()
        .next()
        .and_then(|first| first.lines().next())
    {
        let title = match failed.len() {
            1 => format!("a step of the plan failed: {first}"),
            more => format!("{more} steps of the plan failed, first {first}"),
        };
        let lines = failed.values().flat_map(|why| why.lines()).skip(1);
        missing.push(Finding::new(title, lines.map(str::to_owned).collect()));
    }
    if let Some(first) = silent.first() {
        let title = format!(
            "faults.jsonl has no result for {} of the plan's {steps} steps, starting with step {}",
            silent.len(),
            first + 1,
        );
        missing.push(Finding::new(title, vec![]));
    }
    let mut idle = run.swaps().into_iter().filter(|(_, ran)| !ran);
    if let (true, Some((step, _))) = (run.recorded.observations.is_whole(), idle.next()) {
        let number = step.saturating_add(1);
        let title = format!(
            "no member was started after step {number} (swap), so the new binary never ran"
        );
        missing.push(Finding::new(title, vec![]));
    }
    let answered =
        |asked: &Request, class| class == Class::Ok && !matches!(asked, Request::Watch(_));
    let mut traffic = run.traffic().iter();
    if run.about.clients
        && run.recorded.history.is_whole()
        && !traffic.any(|op| answered(op.request, op.class))
    {
        let title = "no client request succeeded";
        missing.push(Finding::new(title, vec![]));
    }
    missing
}

/// The step indexes of each round (repetition of the scenario's steps) that started. Always includes the first round.
fn started_rounds(about: &About, noted: &BTreeSet<usize>) -> Vec<Range<usize>> {
    let last = noted.range(..about.steps).next_back().copied().unwrap_or(0);
    let mut rounds = Vec::new();
    let mut start = 0;
    for next in about.rounds.iter().copied().chain([about.steps]) {
        if start > 0 && start > last {
            break;
        }
        rounds.push(start..next);
        start = next;
    }
    rounds
}

/// Withdraws violations that injected bit flips may explain, and returns whether there were any.
///
/// These are the violations seen after any member first read flipped bits. Crashes of members that read none, and
/// violations attributed to a known bug, still count.
pub(super) fn discount_bit_flips(checks: &mut [CheckReport], run: &Run<'_>) -> bool {
    let damaged = damaged(run);
    let Some(since) = damaged.values().min().copied() else {
        return false;
    };
    let names: Vec<_> = damaged.keys().collect();
    let why = format!("as the plan flipped bits in data that {} read", and(&names));
    let mut any = false;
    // A scenario's limits state how the store must react to the damage.
    for check in checks
        .iter_mut()
        .filter(|check| check.guarantee != Guarantee::Limits)
    {
        let ends = check.guarantee == Guarantee::ProcessStaysUp;
        let mut doubted = false;
        for finding in &mut check.findings {
            let others = ends && !finding.odd.iter().any(|odd| damaged.contains_key(&**odd));
            let is_new = finding.kind.is_some() && finding.issue.is_none();
            if is_new && !others && seen_after(run, finding, since) {
                finding.kind = None;
                doubted = true;
            }
        }
        any |= doubted;
        let is_proof = |finding: &Finding| finding.kind.is_some();
        check.findings.sort_by_key(|finding| !is_proof(finding));
        if doubted && !check.findings.iter().any(is_proof) {
            check.verdict = Verdict::Inconclusive;
            check.rest = None;
            let title = format!("{why}, this is not a violation: {}", check.summary);
            check.findings.insert(0, Finding::new(&title, vec![]));
            check.summary = title;
        }
    }
    any
}

/// The members that read data with injected bit flips, each with the time of the first such read. That time is recorded
/// with the process's exit. Without such a record, as in an interrupted run, the time of the step is used.
fn damaged<'a>(run: &Run<'a>) -> BTreeMap<&'a str, u64> {
    let mut damaged = BTreeMap::new();
    for record in &run.recorded.faults.list {
        let FaultRecord::Fault {
            step,
            at,
            targets,
            phase: FaultPhase::Begin,
            ..
        } = record
        else {
            continue;
        };
        if !run.about.flips.contains(step) {
            continue;
        }
        for member in targets {
            let own = || run.processes().filter(|event| event.member == *member);
            let noted = own().last().is_some_and(|last| {
                last.event != ProcessEventKind::Started && !last.causes.is_empty()
            });
            let causes = own().flat_map(|event| &event.causes);
            let read = causes.filter(|cause| cause.how == How::Damaged);
            let since = if noted {
                read.map(|cause| cause.at).min()
            } else {
                Some(*at)
            };
            if let Some(since) = since {
                let first = damaged.entry(member.as_str()).or_insert(since);
                *first = since.min(*first);
            }
        }
    }
    damaged
}

/// Whether any evidence for a finding was seen at or after `since`.
fn seen_after(run: &Run<'_>, finding: &Finding, since: u64) -> bool {
    let answered = |id| run.op(id).and_then(|op| op.ret);
    finding.at.is_none_or(|at| at >= since)
        || finding.cited().filter_map(answered).any(|at| at >= since)
}
