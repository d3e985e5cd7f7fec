//! The summary of another tool's history.

use checker::run::OperationId;
use checker::verdict::{Finding, Verdict};

use super::proof::REQUESTS_MAX;
use super::violation::Violation;
use super::{DatabaseEvidence, Guarantees, Proof, Request, Story, sentence};
use crate::imported::{ANY_MEMBER, History, Operation, marked_operation};
use crate::recorded::{Recorded, who};
use crate::{capital, clip, shorten};

/// Keeps long values from filling the first screen. The explanation has more of them.
const CHARS_MAX: usize = 240;

pub(crate) fn of(recorded: &Recorded<'_>, history: &History) -> Story {
    let mut story = Story {
        verdict: history.verdict,
        guarantees: Guarantees::of(recorded.report.judgement),
        ..Story::default()
    };
    let Some(violation) = Violation::of(recorded, &DatabaseEvidence::default()) else {
        story.sentence = match history.verdict {
            Verdict::Holds => "The history passed.",
            Verdict::Violated => "The history violates a guarantee.",
            Verdict::Inconclusive => "The check is inconclusive.",
            Verdict::NotRun => "Nothing was checked.",
        }
        .to_owned();
        let deciding = history
            .checks
            .iter()
            .filter(|check| check.verdict == history.verdict);
        let summaries: Vec<_> = deciding
            .map(|check| capital(&clip(&check.summary)) + ".")
            .collect();
        story.about = summaries.join(" ");
        return story;
    };
    story.sentence = shorten(&sentence::broken(recorded, &violation), CHARS_MAX);
    story.since = violation.since;
    story.proof = violation
        .proof
        .or_else(|| prove(violation.finding, &history.operations));
    for request in story.proof.iter_mut().flat_map(|proof| &mut proof.requests) {
        request.text = recorded.name_client(&request.text);
    }
    if let Some(proof) = &mut story.proof
        && proof.members().contains(&ANY_MEMBER)
    {
        // The members are unknown, so each client gets a lane.
        for request in &mut proof.requests {
            if let Some(op) = request
                .operation
                .and_then(|id| recorded.run.op(OperationId::History(id)))
            {
                request.member = recorded.name_client(&who(op));
            }
        }
    }
    story
}

/// The checker's explanation of the headline.
pub(crate) fn explanation<'a>(recorded: &Recorded<'a>) -> &'a [String] {
    sentence::leading(recorded.report.judgement).map_or(&[], |(_, finding)| &finding.explanation)
}

/// The operation at which the order ends is marked.
fn prove(finding: &Finding, operations: &[Operation]) -> Option<Proof> {
    let mut requests: Vec<_> = finding
        .operations
        .iter()
        .filter_map(|index| Some(to_request(*index, operations.get(*index as usize)?)))
        .collect();
    requests.sort_by_key(|request| (request.until, request.operation));
    requests.dedup();
    let count = requests.len();
    let lead = match count {
        0 => return None,
        1 => return Some(prove_single(finding.operations[0], operations)),
        2..=REQUESTS_MAX => format!("These {count} results cannot all be true."),
        _ => format!("{count} results cannot all be true. These are the last {REQUESTS_MAX}."),
    };
    requests.drain(..count.saturating_sub(REQUESTS_MAX));
    let marked = marked_operation(finding, operations).map(|index| index as u64);
    for request in &mut requests {
        request.odd = request.operation == marked;
    }
    Some(Proof::new(lead, requests))
}

/// A single result contradicts the state that earlier operations left, so the last of those are shown with it.
fn prove_single(index: u64, operations: &[Operation]) -> Proof {
    const EARLIER_MAX: usize = 2;
    let wrong = &operations[index as usize];
    let mut earlier: Vec<_> = (0..)
        .zip(operations)
        .filter(|(_, other)| {
            other.keys == wrong.keys
                && other.describe_failure().is_none()
                && other.ret < Some(wrong.call)
        })
        .collect();
    earlier.sort_by_key(|(_, other)| other.ret);
    let last = &earlier[earlier.len().saturating_sub(EARLIER_MAX)..];
    let mut requests: Vec<_> = last
        .iter()
        .map(|(index, other)| to_request(*index, other))
        .collect();
    requests.push(to_request(index, wrong).wrong());
    let lead = "No order of the earlier and concurrent operations allows this result.";
    Proof::new(lead.to_owned(), requests)
}

fn to_request(index: u64, operation: &Operation) -> Request {
    let mut text = shorten(&operation.text, CHARS_MAX);
    if let Some(failure) = operation.describe_failure() {
        text += &format!(": {failure}");
    }
    Request {
        member: format!("process {}", operation.process),
        from: operation.call,
        until: operation.ret,
        text,
        odd: false,
        operation: Some(index),
    }
}
