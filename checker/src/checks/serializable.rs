//! Serializable: a member's answers to local reads never go back.
//!
//! Evidence: every answered range, put, delete and transaction, and the starts and ends of
//! processes. While its process runs, a member only applies more: a local read sent after an answer
//! of this member is at that answer's revision at least. A process that starts anew may know less for
//! a while, so nothing is asked across that. The linearizability check compares the content of local
//! reads with the state at their revision.

use std::collections::BTreeMap;

use super::findings::{Findings, Found};
use crate::history::words::{count, ms};
use crate::history::{Request, Response};
use crate::model::is_serializable;
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> Found {
    let mut changes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for event in run.processes() {
        changes.entry(&event.member).or_default().push(event.at);
    }
    // By member and process: its answers, each with the time it arrived and its revision.
    let mut lives: BTreeMap<(&str, usize), Vec<Answer<'_>>> = BTreeMap::new();
    let mut findings = Findings::default();
    let mut has_local_reads = false;
    for op in &run.ops {
        let (Some(revision), Some(ret), Class::Ok) = (op.revision(), op.ret, op.class) else {
            continue;
        };
        if !is_of_keys(op) {
            continue;
        }
        has_local_reads |= is_local(op);
        let local = usize::from(is_local(op));
        if run.left_out.contains(op.id) {
            findings.not_judged(local, "local read", "already reported by `linearizable`");
            continue;
        }
        let process = |at| match changes.get(op.member) {
            Some(changes) => changes.iter().filter(|change| **change <= at).count(),
            None => 0,
        };
        // An answer that arrived around the end of its process may be of either.
        if process(op.call) == process(ret) {
            let life = lives.entry((op.member, process(ret))).or_default();
            life.push(Answer { op, ret, revision });
        } else {
            findings.not_judged(local, "local read", "concurrent with a restart");
        }
    }
    if !has_local_reads {
        return Found::NotRun("no member was asked for a local read in this run");
    }

    let mut reads = 0;
    for answers in lives.values_mut() {
        answers.sort_by_key(|answer| answer.ret);
        let mut local: Vec<_> = answers.iter().filter(|a| is_local(a.op)).collect();
        local.sort_by_key(|answer| answer.op.call);
        let mut before = answers.iter().peekable();
        let mut newest: Option<&Answer<'_>> = None;
        let mut back = Vec::new();
        for read in local {
            while let Some(answer) = before.next_if(|answer| answer.ret < read.op.call) {
                if newest.is_none_or(|newest| answer.revision > newest.revision) {
                    newest = Some(answer);
                }
            }
            if newest.is_some() {
                reads += 1;
            } else {
                findings.not_judged(1, "local read", "the first response of a process");
            }
            back.extend(
                newest
                    .filter(|newest| newest.revision > read.revision)
                    .map(|n| (n, read)),
            );
        }
        if let Some((newest, read)) = back.first() {
            findings.broken(
                FindingKind::WentBack,
                went_back(newest, read, back.len() - 1),
            );
        }
    }
    findings.judged(reads, "local read");
    let holds = format!("{} never went back on a member", count(reads, "local read"));
    findings.found(holds, &[("local_reads", reads as u64)])
}

struct Answer<'a> {
    op: &'a Op<'a>,
    ret: u64,
    revision: i64,
}

/// True for answers that state the member's own revision.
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

fn went_back(newest: &Answer<'_>, read: &Answer<'_>, more: usize) -> Finding {
    let member = read.op.member;
    let (before, after) = (newest.revision, read.revision);
    let title =
        format!("{member} went back from revision {before} to {after} while its process ran");
    let (name, at) = (newest.op.name(), ms(newest.ret));
    Finding::new(title, Vec::new())
        .because(format!(
            "{member} had answered the {name} at {at} with revision {before}."
        ))
        .because(format!(
            "The local read {} was sent to it later, at {}, and was answered at revision {after}.",
            read.op.name(),
            ms(read.op.call),
        ))
        .by_rule("A member that runs only applies more.")
        .citing([newest.op.id, read.op.id])
        .accusing(&[member])
        .of_revisions(&[before, after])
        .seen(read.ret)
        .again(more)
}
