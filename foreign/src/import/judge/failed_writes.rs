//! Points to a write that a Jepsen history records as `:fail`, but whose value an impossible read returned.
//!
//! A client that records a timeout as `:fail` is the most common cause of such a read. Failed operations are not part of
//! a history, so the file is read a second time, with their outcomes taken as unknown.

use std::collections::HashSet;
use std::io::{self, BufRead};

use checker::verdict::{Finding, Verdict};

use super::Judged;
use super::words::Describe;
use crate::import::jepsen::{Failures, read};
use crate::import::{Format, History, Objects, workload};
use crate::models::{
    Access, CasRegister, CasRegisterOp, MultiRegister, Queue, QueueOp, Set, SetOp, VersionedOp,
    VersionedRegister,
};

/// Extends the explanation of a violation. `open` must return the history's file from its start on each call.
#[doc(hidden)]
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

/// The values that an operation reads and writes, each with its register's key, or 0 if the object has no keys.
trait Accesses {
    fn read(&self) -> Vec<(i64, i64)>;
    fn written(&self) -> Vec<(i64, i64)>;
}

fn without_key(values: impl IntoIterator<Item = i64>) -> Vec<(i64, i64)> {
    values.into_iter().map(|value| (0, value)).collect()
}

impl Accesses for CasRegisterOp {
    fn read(&self) -> Vec<(i64, i64)> {
        without_key(match *self {
            Self::Read(value)
            | Self::Cas {
                from: value,
                done: Some(true),
                ..
            } => value,
            _ => None,
        })
    }

    fn written(&self) -> Vec<(i64, i64)> {
        without_key(match *self {
            Self::Read(_)
            | Self::Cas {
                done: Some(false), ..
            } => None,
            Self::Write(value) | Self::Cas { to: value, .. } => value,
        })
    }
}

impl Accesses for VersionedOp {
    fn read(&self) -> Vec<(i64, i64)> {
        self.parts().1.read()
    }

    fn written(&self) -> Vec<(i64, i64)> {
        self.parts().1.written()
    }
}

impl Accesses for Vec<Access> {
    fn read(&self) -> Vec<(i64, i64)> {
        let reads = self.iter().filter(|access| !access.is_write);
        reads
            .filter_map(|access| Some((access.key, access.value?)))
            .collect()
    }

    fn written(&self) -> Vec<(i64, i64)> {
        let writes = self.iter().filter(|access| access.is_write);
        writes
            .filter_map(|access| Some((access.key, access.value?)))
            .collect()
    }
}

impl Accesses for SetOp {
    fn read(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Read(elements) => without_key(elements.iter().copied()),
            _ => Vec::new(),
        }
    }

    fn written(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Add(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }
}

impl Accesses for QueueOp {
    fn read(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Dequeue(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }

    fn written(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Enqueue(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }
}
