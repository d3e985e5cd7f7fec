//! Explains linearizability violations in sentences.

mod branch;
mod evidence;
pub(super) mod kind;
mod replay;

use super::calls::NEVER;
use super::facts::Facts;
use super::operation::{Op, Operation, OperationId, Operations};
use super::revisions::Revisions;
use super::search::SearchInput;
use crate::history::words::timestamp;
use crate::history::{Bytes, Request, TxnOp};
use crate::verdict::Finding;

/// The maximum number of keys listed in a sentence.
const KEYS_MAX: usize = 3;

#[derive(Clone, Copy)]
pub(super) struct Explainer<'a, 's> {
    pub operations: &'s Operations<'a>,
    pub revisions: &'s Revisions,
    pub facts: &'s Facts<'a>,
}

impl<'a, 's> Explainer<'a, 's> {
    pub(super) fn of(input: SearchInput<'a, 's>) -> Self {
        Self {
            operations: input.operations,
            revisions: input.revisions,
            facts: input.facts,
        }
    }

    pub(super) fn op(&self, op: Op) -> &Operation<'a> {
        &self.operations.all[op]
    }

    /// Describes an operation, for example `c3's put of k/5 through m2`.
    fn name(&self, op: Op) -> String {
        let operation = self.op(op);
        let who = operation
            .client
            .map_or("the harness".to_owned(), |client| format!("c{client}"));
        let through = match operation.member {
            "" => String::new(),
            member => format!(" through {member}"),
        };
        format!("{who}'s {}{through}", what(operation.request))
    }

    /// Describes an operation's timing, for example `invoked at 1.012000 s, returned at 1.013500 s`.
    fn times(&self, op: Op) -> String {
        let operation = self.op(op);
        let call = timestamp(operation.call);
        if operation.ret == NEVER {
            format!("invoked at {call}, result unknown")
        } else {
            format!(
                "invoked at {call}, returned at {}",
                timestamp(operation.ret)
            )
        }
    }

    fn full(&self, op: Op) -> String {
        format!("{} ({})", self.name(op), self.times(op))
    }

    /// Builds a finding, taking its members, keys, revisions and time from `ops`. If the explanation has several lines,
    /// the last states the rule that was broken.
    fn finding(&self, title: String, explanation: Vec<String>, ops: &[Op]) -> Finding {
        let mut finding = Finding::new(title, explanation);
        finding.facts.rule = finding
            .explanation
            .len()
            .checked_sub(1)
            .filter(|last| *last > 0);
        for op in ops {
            let operation = self.op(*op);
            match operation.id {
                OperationId::History(id) => push_once(&mut finding.operations, id),
                OperationId::Observation(id) => push_once(&mut finding.observations, id),
            }
            push_once(&mut finding.members, operation.member.to_owned());
            for key in keys(operation.request) {
                push_once(&mut finding.keys, key);
            }
            if let Some(revision) = operation.proves_revision() {
                push_once(&mut finding.revisions, revision);
            }
            if operation.ret != NEVER {
                finding.at = finding.at.max(Some(operation.ret));
            }
        }
        finding
    }
}

pub(super) fn push_once<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// Moves the key whose key-value is wrong before the other keys of the cited requests.
fn mark_wrong_key(finding: &mut Finding, key: String) {
    finding.keys.retain(|other| *other != key);
    finding.keys.insert(0, key);
}

/// Describes a request, for example `put of k/5`.
fn what(request: &Request) -> String {
    match request {
        Request::Range(range) => {
            let local = if range.serializable {
                "serializable "
            } else {
                ""
            };
            let at = match range.revision {
                1.. => format!(" at revision {}", range.revision),
                _ => String::new(),
            };
            format!("{local}range of {}{at}", span(&range.key, &range.range_end))
        }
        Request::Put(put) => format!("put of {}", put.key),
        Request::Delete(delete) => format!("delete of {}", span(&delete.key, &delete.range_end)),
        Request::Txn(_) => {
            let keys = keys(request);
            if keys.is_empty() {
                return "txn".to_owned();
            }
            let more = if keys.len() > KEYS_MAX { ", …" } else { "" };
            format!(
                "txn on {}{more}",
                keys[..keys.len().min(KEYS_MAX)].join(", ")
            )
        }
        Request::Compact { revision, .. } => format!("compaction to revision {revision}"),
        Request::LeaseGrant { id, .. } => format!("grant of lease {id:x}"),
        Request::LeaseRevoke { id } => format!("revocation of lease {id:x}"),
        other => other.kind().to_owned(),
    }
}

fn span(key: &Bytes, end: &Bytes) -> String {
    match end.as_slice() {
        [] => key.to_string(),
        [0] if matches!(key.as_slice(), [] | [0]) => "every key".to_owned(),
        [0] => format!("{key} and all after it"),
        _ if *end == key.prefix_end() => format!("all keys with prefix {key}"),
        _ => format!("{key} to {end}"),
    }
}

fn keys(request: &Request) -> Vec<String> {
    let mut found = Vec::new();
    match request {
        Request::Range(range) => found.push(range.key.to_string()),
        Request::Put(put) => found.push(put.key.to_string()),
        Request::Delete(delete) => found.push(delete.key.to_string()),
        Request::Txn(txn) => txn.ops().for_each(|op| {
            let key = match op {
                TxnOp::Range(range) => &range.key,
                TxnOp::Put(put) => &put.key,
                TxnOp::Delete(delete) => &delete.key,
                TxnOp::Txn(_) => return,
            };
            push_once(&mut found, key.to_string());
        }),
        _ => {}
    }
    found
}
