//! Points to a write that a Jepsen history records as `:fail`, but whose value an impossible read returned.
//!
//! A client that records a timeout as `:fail` is the most common cause of such a read. Failed operations are not part of
//! a history, so the file is read a second time, with their outcomes taken as unknown.

use std::collections::HashSet;
use std::io::{self, BufRead};

use checker::verdict::{Finding, Verdict};

use super::Judged;
use super::accesses::Accesses;
use super::words::Describe;
use crate::import::jepsen::{Failures, read};
use crate::import::{Format, History, Objects, workload};
use linearizability::models::{CasRegister, MultiRegister, Queue, Set, VersionedRegister};

/// Extends the explanation of a violation. `open` must return the history's file from its start on each call.
pub fn cite_failed_write<R: BufRead>(
    history: &History,
    format: Format,
    open: impl Fn() -> io::Result<R>,
    judged: &mut Judged,
) {
    let is_jepsen = matches!(
        format,
        Format::JepsenEdn | Format::JepsenLog | Format::JepsenJson
    );
    let is_described = !matches!(history, History::Mutexes(_) | History::ListAppend(_));
    if !is_jepsen || !is_described || judged.report.verdict != Verdict::Violated {
        return;
    }
    let read_again = || {
        let workload = workload(open().ok()?, format).ok()?;
        read(open().ok()?, format, workload, Failures::Unknown).ok()
    };
    let (Some(finding), Some(with_failed)) = (judged.report.findings.first_mut(), read_again())
    else {
        return;
    };
    let line = match (history, &with_failed) {
        (History::Registers(checked), History::Registers(all)) => {
            describe::<CasRegister>(checked, all, finding)
        }
        (History::VersionedRegisters(checked), History::VersionedRegisters(all)) => {
            describe::<VersionedRegister>(checked, all, finding)
        }
        (History::MultiRegisters(checked), History::MultiRegisters(all)) => {
            describe::<MultiRegister>(checked, all, finding)
        }
        (History::Sets(checked), History::Sets(all)) => describe::<Set>(checked, all, finding),
        (History::Queues(checked), History::Queues(all)) => {
            describe::<Queue>(checked, all, finding)
        }
        _ => None,
    };
    finding.explanation.splice(..0, line);
}

/// Describes the last write of a value that the impossible operation read, if that write failed.
fn describe<M: Describe<Op: Accesses>>(
    checked: &Objects<M::Op>,
    all: &Objects<M::Op>,
    finding: &Finding,
) -> Option<String> {
    let reader = *finding.operations.last()? as usize;
    let mut unexplained: HashSet<_> = checked.operations[reader].op.read().into_iter().collect();
    let checked_lines: HashSet<_> = checked.origins.iter().map(|origin| origin.call).collect();
    for (index, operation) in all.operations.iter().enumerate().rev() {
        if all.objects[index] != checked.objects[reader]
            || Some(operation.call) > checked.operations[reader].ret
        {
            continue;
        }
        let origin = all.origins[index];
        for value in operation.op.written() {
            if unexplained.remove(&value) && !checked_lines.contains(&origin.call) {
                return Some(format!(
                    "The value is from {origin}: process {} {}, which is recorded as :fail. If it may have \
                     taken effect, as after a timeout, record it as :info.",
                    origin.process,
                    M::describe(&operation.op, false, &all.values)
                ));
            }
        }
    }
    None
}
