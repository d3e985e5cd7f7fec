//! Detects runs that did not complete their plan. A guarantee that was not tested cannot be said to hold.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::history::StepOutcome;
use crate::history::{FaultAction, FaultRecord, FileChange, How, ProcessEventKind, Request};
use crate::run::RecordedStep;
use crate::run::{Class, Run, released};
use crate::verdict::{Circumstances, Finding, constant_words};

const FAILURE_LINES_MAX: usize = 8;

/// The number of failed steps whose messages are carried into later segments.
const CARRIED_FAILURES_MAX: usize = 20;

/// How much of its plan a run has completed, over all segments so far.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PlanProgress {
    rounds: usize,
    complete_rounds: usize,
    steps: usize,
    failed_steps: usize,
    failures: Vec<String>,
    /// The number of steps without a result, and the first of them.
    silent_steps: usize,
    first_silent: Option<usize>,
    has_response: bool,
    /// When each member first read flipped bits.
    damaged: BTreeMap<String, u64>,
}

/// The results of a segment's steps.
#[derive(Default)]
struct StepResults {
    noted: BTreeSet<usize>,
    failed: BTreeMap<usize, String>,
    first_failure: Circumstances,
    /// The steps that were skipped before any had failed. `skipped` has the later ones.
    skipped_first: Vec<Finding>,
    skipped: Vec<Finding>,
    early_ends: Vec<Finding>,
    /// The step indexes of each round (repetition of the scenario's steps) that started and is over.
    rounds: Vec<Range<usize>>,
    /// The round that goes on in the next segment.
    open_round: Option<Range<usize>>,
}

impl StepResults {
    fn of(run: &Run<'_>) -> Self {
        let mut results = Self::default();
        let carried = run.earlier.end.map(|_| run.earlier.open_faults);
        // The first round always starts.
        let mut started = BTreeSet::from_iter(carried.is_none().then_some(0));
        let mut ended: Vec<_> = run
            .steps()
            .iter()
            .filter(|step| step.ended.is_some())
            .collect();
        ended.sort_by_key(|step| step.position);
        for step in ended {
            let RecordedStep {
                index,
                action,
                detail,
                ..
            } = *step;
            let is_skipped = step.outcome == StepOutcome::Skipped;
            if is_skipped && Some(step.position) >= carried {
                let is_end = matches!(
                    step.kind(),
                    Some(FaultAction::Run | FaultAction::FailedStart)
                );
                let findings = if is_end {
                    &mut results.early_ends
                } else if results.failed.is_empty() {
                    &mut results.skipped_first
                } else {
                    &mut results.skipped
                };
                findings.push(Finding::new(detail, vec![]));
            }
            if step.outcome.is_failure() {
                if results.failed.is_empty() {
                    // Further lines quote the member's log.
                    let reason = detail.lines().next().unwrap_or_default();
                    action.clone_into(&mut results.first_failure.step);
                    results.first_failure.observed = constant_words(reason);
                }
                let why = format!("step {} ({action}): {detail}", index.saturating_add(1));
                results.failed.entry(index).or_insert(why);
            }
            results.noted.insert(index);
            // A hit, or the lack of one, may refer to a step of an earlier segment.
            let may_be_late = is_skipped || step.kind() == Some(FaultAction::Hit);
            if index < run.about.steps && (carried.is_none() || !may_be_late) {
                started.insert(index);
            }
        }
        if let (Some(first), Some(last)) = (started.first(), started.last()) {
            let ends = [&[0], &run.about.rounds[..], &[run.about.steps]].concat();
            let rounds = ends.windows(2).map(|ends| ends[0]..ends[1]);
            results
                .rounds
                .extend(rounds.filter(|round| round.end > *first && round.start <= *last));
        }
        if is_within_round(run) {
            results.open_round = results.rounds.pop();
        }
        results
    }
}

/// The first line of a failed step's detail, without the words that introduce the further lines.
pub fn failure_reason(detail: &str) -> &str {
    let first = detail.lines().next().unwrap_or_default();
    released::without_log_introduction(first.trim_end_matches(':'))
}

/// Whether the segment ends while faults may be active.
fn is_within_round(run: &Run<'_>) -> bool {
    run.boundary().is_some_and(|boundary| !boundary.healed)
}

impl PlanProgress {
    fn of(run: &Run<'_>, results: &StepResults) -> Self {
        let mut progress = run.carried::<Self>().cloned().unwrap_or_default();
        for round in &results.rounds {
            let failed = Vec::from_iter(
                results
                    .failed
                    .range(round.clone())
                    .map(|(_, why)| why.clone()),
            );
            let is_silent =
                |step: &usize| run.recorded.faults.is_whole() && !results.noted.contains(step);
            let silent = Vec::from_iter(round.clone().filter(is_silent));
            progress.rounds += 1;
            progress.complete_rounds += usize::from(failed.is_empty() && silent.is_empty());
            progress.steps += round.len();
            progress.failed_steps += failed.len();
            progress.failures.extend(failed);
            progress.silent_steps += silent.len();
            progress.first_silent = progress.first_silent.or(silent.first().copied());
        }
        let mut traffic = run.traffic().iter();
        progress.has_response |=
            traffic.any(|op| op.class == Class::Ok && !matches!(op.request, Request::Watch(_)));
        progress
    }

    fn failure_finding(&self) -> Option<Finding> {
        let mut lines = self.failures.iter().flat_map(|why| why.lines());
        let first = failure_reason(lines.next()?);
        let title = match self.failed_steps {
            1 => format!("a step of the plan failed: {first}"),
            more => format!("{more} steps of the plan failed, first {first}"),
        };
        // The title counts all failures. Most of the later ones only follow from the first.
        let shown = lines.by_ref().take(FAILURE_LINES_MAX);
        let mut details: Vec<_> = shown.map(str::to_owned).collect();
        if lines.next().is_some() {
            details.push("faults.jsonl has the remaining failures".into());
        }
        Some(Finding::new(title, details))
    }

    fn silence_finding(&self) -> Option<Finding> {
        let title = format!(
            "faults.jsonl has no result for {} of the plan's {} steps, starting with step {}",
            self.silent_steps,
            self.steps,
            self.first_silent?.saturating_add(1),
        );
        Some(Finding::new(title, vec![]))
    }
}

/// The progress up to the end of a sealed segment, and the records of the round that goes on after it.
pub(crate) fn carry(run: &Run<'_>) -> (PlanProgress, Vec<FaultRecord>) {
    let results = StepResults::of(run);
    let mut progress = PlanProgress::of(run, &results);
    progress.failures.truncate(CARRIED_FAILURES_MAX);
    let damaged = flipped(run).into_iter();
    progress.damaged = damaged
        .map(|(member, at)| (member.to_owned(), at))
        .collect();
    let open = results.open_round.unwrap_or_default();
    let is_open = |record: &&FaultRecord| matches!(record, FaultRecord::Fault { step, .. } if open.contains(step));
    let records = run.recorded.faults.list.iter().filter(is_open);
    (progress, records.cloned().collect())
}

/// Whether a step of the last round failed, and another was never run.
pub(super) fn has_given_up(run: &Run<'_>) -> bool {
    let results = StepResults::of(run);
    results.rounds.last().is_some_and(|round| {
        results.failed.range(round.clone()).next().is_some()
            && round.clone().any(|step| !results.noted.contains(&step))
    })
}

/// Findings for everything that the plan requires and that did not happen. Whether enough rounds and requests succeeded
/// is decided for the whole run, in its last segment.
pub(super) fn missing(run: &Run<'_>) -> Vec<Finding> {
    let mut results = StepResults::of(run);
    let mut progress = PlanProgress::of(run, &results);
    let is_last = run.boundary().is_none();
    let lacks_response = is_last && run.about.clients && !progress.has_response;
    if !is_last || 2 * progress.complete_rounds > progress.rounds {
        progress = PlanProgress::default();
    }
    let unplanned = results.failed.split_off(&run.about.steps);
    progress.failed_steps += unplanned.len();
    progress.failures.extend(unplanned.into_values());

    // Causes precede their consequences.
    let mut missing = results.early_ends;
    missing.extend(results.skipped_first);
    if let Some(mut finding) = progress.failure_finding() {
        finding.facts.circumstances = results.first_failure;
        missing.push(finding);
    }
    missing.extend(results.skipped);
    missing.extend(progress.silence_finding());
    if run.recorded.observations.is_whole()
        && !is_within_round(run)
        && let Some((step, _)) = run.swaps().into_iter().find(|(_, ran)| !ran)
    {
        let number = step.saturating_add(1);
        let title = format!(
            "no member was started after step {number} (swap), so the new binary never ran"
        );
        missing.push(Finding::new(title, vec![]));
    }
    if lacks_response && run.recorded.history.is_whole() {
        missing.push(Finding::new("no client request succeeded", vec![]));
    }
    missing
}

/// The members that read data with injected bit flips, each with the time of the first such read. That time is recorded
/// with the process's exit, or when the flips are over. Without such a record, as in an interrupted run, the time of the step is used.
pub(super) fn flipped<'a>(run: &Run<'a>) -> BTreeMap<&'a str, u64> {
    let earlier = run
        .carried::<PlanProgress>()
        .into_iter()
        .flat_map(|earlier| &earlier.damaged);
    let mut damaged = BTreeMap::from_iter(earlier.map(|(member, at)| (member.as_str(), *at)));
    let mut reads = run.file_events();
    reads.retain(|event| event.change == FileChange::ReadFlippedBits);
    for step in run.steps() {
        let Some(began) = step.began else {
            continue;
        };
        if !run.about.flips.contains(&step.index) {
            continue;
        }
        for member in step.targets {
            let own = || run.processes().filter(|event| event.member == *member);
            let noted = own().last().is_some_and(|last| {
                last.event != ProcessEventKind::Started && !last.causes.is_empty()
            });
            let causes = own().flat_map(|event| &event.causes);
            let read = causes.filter(|cause| cause.how == How::Damaged);
            let ended = reads.iter().filter(|event| event.member == *member);
            let since = if noted {
                read.map(|cause| cause.at)
                    .chain(ended.map(|event| event.at))
                    .min()
            } else {
                Some(began)
            };
            if let Some(since) = since {
                let first = damaged.entry(member.as_str()).or_insert(since);
                *first = since.min(*first);
            }
        }
    }
    damaged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Boundary, FaultPhase, ObservationRecord};
    use crate::run::{About, Recorded, Records};
    use crate::segments::Carryover;

    /// The findings of a run with two steps in each round. Each word is a step that succeeds, one that fails (`!3`), or
    /// a boundary: `healed` or `within`.
    fn findings(script: &str) -> Vec<String> {
        let (mut titles, mut faults) = (Vec::new(), Vec::new());
        let mut earlier: Option<Carryover> = None;
        for word in script.split(' ').chain(["end"]) {
            if let Ok(step) = word.trim_start_matches('!').parse() {
                let phase = if word.starts_with('!') {
                    FaultPhase::Failed
                } else {
                    FaultPhase::End
                };
                let (action, detail) = ("kill".into(), "why".into());
                faults.push(FaultRecord::Fault {
                    step,
                    at: 0,
                    action,
                    targets: vec![],
                    phase,
                    detail,
                });
                continue;
            }
            let boundary = ObservationRecord::Boundary(Boundary {
                healed: word == "healed",
                ..Boundary::default()
            });
            let recorded = Recorded {
                history: Records::whole(Vec::new()),
                faults: Records::whole(faults),
                observations: Records::whole(Vec::from_iter((word != "end").then_some(boundary))),
                started_unix_ns: None,
            };
            let about = About {
                steps: 8,
                rounds: vec![2, 4, 6],
                ..About::default()
            };
            let mut next = Carryover::default();
            let mut run = Run::of(&recorded, about);
            if let Some(earlier) = &earlier {
                run.continue_from(earlier);
            }
            titles.extend(missing(&run).into_iter().map(|finding| finding.title));
            (next.plan, next.faults) = carry(&run);
            drop(run);
            faults = next.faults.clone();
            earlier = Some(next);
        }
        titles
    }

    #[test]
    fn rounds_are_counted_once_over_all_segments() {
        for script in [
            "within 0 within within 1 healed healed",
            "0 !1 healed 2 3 4 within 5",
            "0 1 healed 6 7 healed 6 !7",
        ] {
            assert_eq!(findings(script), [""; 0], "{script}");
        }
        let failed = "a step of the plan failed: step 1 (kill): why";
        assert_eq!(findings("!0 within 1 within 2 3 within healed"), [failed]);
        assert!(
            findings("0 1 healed 2 within")[0].contains("no result for 1 of the plan's 4 steps")
        );
    }
}
