//! Serializable: a member's local reads never return an older revision.
//!
//! Evidence: every successful range, put, delete and transaction, and process starts and exits. A running member's
//! revision never decreases, so a local read sent after one of its responses must have at least that response's
//! revision. A restarted member may be behind for a while, so responses are not compared across restarts. The
//! linearizability check compares the content of local reads with the state at their revision.

use std::collections::BTreeMap;

use super::findings::Findings;
use crate::history::words::{count, timestamp};
use crate::history::{Request, Response};
use crate::model::is_serializable;
use crate::run::{Class, Op, OptionalRule, Run};
use crate::verdict::{Finding, FindingKind, Gap};

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    if !run.applies(OptionalRule::LocalReads) {
        return findings.not_run("members of a running cluster may restart unobserved");
    }
    let mut changes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for event in run.all_processes() {
        changes.entry(&event.member).or_default().push(event.at);
    }
    // The responses of each process of each member.
    let mut by_process: BTreeMap<(&str, usize), Vec<TimedResponse<'_>>> = BTreeMap::new();
    let mut has_local_reads = false;
    let is_subject = |op: &Op<'_>| is_local(op) && !run.was_judged(op);
    for op in run.all_ops() {
        let (Some(revision), Some(ret), Class::Ok) = (op.revision(), op.ret, op.class) else {
            continue;
        };
        if !is_of_keys(op) {
            continue;
        }
        has_local_reads |= is_subject(op);
        let local = usize::from(is_subject(op));
        if run.left_out.doubts(op.id) {
            findings.not_judged(
                Gap::Reported,
                local,
                "local read",
                "already reported by `linearizable`",
            );
            continue;
        }
        let process = |at| match changes.get(op.member) {
            Some(changes) => changes.iter().filter(|change| **change <= at).count(),
            None => 0,
        };
        // A request that overlaps a restart may have been served by either process.
        if process(op.call) == process(ret) {
            let life = by_process.entry((op.member, process(ret))).or_default();
            life.push(TimedResponse { op, ret, revision });
        } else {
            findings.not_judged(
                Gap::Ambiguous,
                local,
                "local read",
                "concurrent with a restart",
            );
        }
    }
    if !has_local_reads {
        return findings.not_run("no serializable read was sent in this run");
    }

    let mut reads = 0;
    for responses in by_process.values_mut() {
        responses.sort_by_key(|response| response.ret);
        let mut local: Vec<_> = responses.iter().filter(|a| is_subject(a.op)).collect();
        local.sort_by_key(|response| response.op.call);
        let mut before = responses.iter().peekable();
        let mut newest: Option<&TimedResponse<'_>> = None;
        let mut of_process = Findings::default();
        for read in local {
            while let Some(response) = before.next_if(|response| response.ret < read.op.call) {
                if newest.is_none_or(|newest| response.revision > newest.revision) {
                    newest = Some(response);
                }
            }
            if newest.is_some() {
                reads += 1;
            } else {
                findings.not_judged(
                    Gap::NothingToJudge,
                    1,
                    "local read",
                    "it was the member's first response since it started",
                );
            }
            if let Some(newest) = newest.filter(|newest| newest.revision > read.revision) {
                of_process.add_response(FindingKind::WentBack, read.op, || went_back(newest, read));
            }
        }
        findings.add_all(of_process, |_, finding| finding);
    }
    findings.judged(reads, "local read");
    let holds = format!("{} never went back on a member", count(reads, "local read"));
    findings.finish(holds, &[("local_reads", reads as u64)])
}

struct TimedResponse<'a> {
    op: &'a Op<'a>,
    ret: u64,
    revision: i64,
}

/// Whether this is a key-value request, whose response header has the responding member's own revision.
fn is_of_keys(op: &Op<'_>) -> bool {
    matches!(
        op.response(),
        Some(Response::Range(_) | Response::Put(_) | Response::Delete(_) | Response::Txn(_))
    )
}

fn is_local(op: &Op<'_>) -> bool {
    match op.request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => is_serializable(txn),
        _ => false,
    }
}

fn went_back(newest: &TimedResponse<'_>, read: &TimedResponse<'_>) -> Finding {
    let member = read.op.member;
    let (before, after) = (newest.revision, read.revision);
    let title =
        format!("{member} went back from revision {before} to {after} while its process ran");
    let (name, at) = (newest.op.name(), timestamp(newest.ret));
    Finding::new(title, Vec::new())
        .because(format!(
            "{member} had responded to the {name} at {at} with revision {before}."
        ))
        .because(format!(
            "The local read {} was sent to it later, at {}, and returned revision {after}.",
            read.op.name(),
            timestamp(read.op.call),
        ))
        .by_rule("The revision of a running member never decreases.")
        .citing([newest.op.id, read.op.id])
        .accusing(&[member])
        .of_revisions(&[before, after])
        .seen(read.ret)
}
