//! Selects the holds of `delay_threads` that may have caused a violation.
//!
//! A storm holds threads at hundreds of lines per second, and nearly all of those holds are harmless. So a hold counts only
//! if it overlapped the wrong operation on its member. If many did, none of them is evidence, and they are only counted.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use checker::history::{HeldThread, ProcessEventKind};

use super::{ContextEvent, Relevance};
use crate::Proof;
use crate::recorded::Recorded;
use crate::story::violation::Violation;

const LINES_MAX: usize = 4;

/// A hold that ended longer before a crash was in another call.
const SAME_CALL_NS: u64 = 100_000_000;

pub(super) fn events(recorded: &Recorded<'_>, violation: &Violation<'_>) -> Vec<ContextEvent> {
    describe(match violation.first_proof() {
        Some(proof) => during_proof(recorded.run.holds(), proof),
        None if violation.crash_window.is_some() => Vec::new(),
        None => in_crashed_call(recorded, violation),
    })
}

/// The holds during the wrong request or, if it is not known which one is wrong, during any.
fn during_proof<'a>(
    holds: impl Iterator<Item = &'a HeldThread>,
    proof: &Proof,
) -> Vec<&'a HeldThread> {
    let requests = proof
        .wrong_response()
        .map_or(&proof.requests[..], std::slice::from_ref);
    let overlaps = |held: &&HeldThread| {
        requests.iter().any(|request| {
            request.member == held.member
                && held.at <= request.until.unwrap_or(request.from)
                && request.from <= held.until
        })
    };
    holds.filter(overlaps).collect()
}

/// The last holds of the process that crashed, in the functions of its stack trace.
fn in_crashed_call<'a>(recorded: &Recorded<'a>, violation: &Violation<'_>) -> Vec<&'a HeldThread> {
    let ([member], Some(at)) = (violation.members.as_slice(), violation.finding.at) else {
        return Vec::new();
    };
    let starts = recorded.run.processes().filter(|event| {
        event.member == *member && event.event == ProcessEventKind::Started && event.at <= at
    });
    let started = starts.last().map_or(0, |start| start.at);
    let mut holds = recorded.run.holds_before(at);
    holds.retain(|held| {
        let mut frames = violation.frames.iter();
        held.member == *member
            && held.at >= started
            && held.until + SAME_CALL_NS >= at
            && frames.any(|frame| frame.symbol() == held.function)
    });
    holds
}

/// An event for the longest hold at each line, or a single one if there are too many lines.
fn describe(mut holds: Vec<&HeldThread>) -> Vec<ContextEvent> {
    let length = |held: &HeldThread| held.until.saturating_sub(held.at);
    holds.sort_by_key(|held| Reverse(length(held)));
    let mut lines = BTreeSet::new();
    holds.retain(|held| lines.insert(&held.line));
    if holds.len() > LINES_MAX {
        let members: BTreeSet<_> = holds.iter().map(|held| held.member.clone()).collect();
        return vec![ContextEvent {
            at: holds.iter().map(|held| held.at).min().unwrap_or_default(),
            members: members.into_iter().collect(),
            text: format!("had threads held at {} lines", holds.len()),
            detail: "gauntlet shrink finds those that the failure needs".into(),
            ..ContextEvent::default()
        }];
    }
    let describe_one = |held: &HeldThread| ContextEvent {
        at: held.at,
        members: vec![held.member.clone()],
        text: format!(
            "was held for {} ms at {} in {}",
            length(held).div_ceil(1_000_000),
            held.line,
            held.function
        ),
        relevance: Relevance::Severe,
        ..ContextEvent::default()
    };
    holds.into_iter().map(describe_one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::Request;

    const MS: u64 = 1_000_000;

    fn hold(member: &str, line: u64, from_ms: u64) -> HeldThread {
        HeldThread {
            member: member.into(),
            function: "f".into(),
            line: format!("a.go:{line}"),
            at: from_ms * MS,
            until: (from_ms + 10) * MS,
            ..HeldThread::default()
        }
    }

    fn texts(holds: &[HeldThread]) -> Vec<String> {
        let request = |member: &str, from_ms: u64, odd| Request {
            member: member.into(),
            from: from_ms * MS,
            until: Some((from_ms + 50) * MS),
            odd,
            ..Request::default()
        };
        let proof = Proof {
            requests: vec![request("m1", 0, false), request("m2", 100, true)],
            ..Proof::default()
        };
        let events = describe(during_proof(holds.iter(), &proof));
        events.into_iter().map(|event| event.text).collect()
    }

    #[test]
    fn a_hold_is_shown_only_if_it_overlapped_the_wrong_request_on_its_member() {
        let holds = [
            hold("m1", 1, 0),
            hold("m1", 2, 100),
            hold("m2", 3, 0),
            hold("m2", 4, 95),
            hold("m2", 4, 120),
            hold("m2", 5, 151),
        ];
        assert_eq!(texts(&holds), ["was held for 10 ms at a.go:4 in f"]);
    }

    #[test]
    fn many_overlapping_holds_are_only_counted() {
        let holds: Vec<_> = (0..20).map(|line| hold("m2", line, 100)).collect();
        assert_eq!(texts(&holds), ["had threads held at 20 lines"]);
    }
}
