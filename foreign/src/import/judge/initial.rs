//! Handles registers that have a value before the first operation.

use std::collections::HashSet;

use crate::Error;
use crate::import::{Atom, Objects, Values};
use crate::models::{Access, CasRegisterOp, Value};
use checker::verdict::{CheckReport, Verdict};

/// Parses `--initial`: an integer, `nil`, `:keyword`, or a quoted or unquoted string.
pub(super) fn value(text: &str, values: &mut Values) -> Value {
    if text == "nil" {
        return None;
    }
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let quoted = text.strip_prefix('"').and_then(|t| t.strip_suffix('"'));
    Some(values.intern(match text.strip_prefix(':') {
        Some(keyword) => Atom::Keyword(keyword.to_owned()),
        None => Atom::Text(quoted.unwrap_or(text).to_owned()),
    }))
}

/// Determines the registers' initial value. Tests usually set it outside the history, so if a register's
/// first result is a value that was never written, the user must pass `--initial`.
pub(super) fn of_transactions(
    all: &mut Objects<Vec<Access>>,
    given: Option<&str>,
) -> Result<Value, Error> {
    if let Some(given) = given {
        return Ok(value(given, &mut all.values));
    }
    let (mut written, mut settled) = (HashSet::new(), HashSet::new());
    let mut invoked = all.operations.iter().peekable();
    let mut returned = Vec::from_iter(all.operations.iter().filter(|op| op.ret.is_some()));
    returned.sort_by_key(|op| op.ret);
    for operation in returned {
        while let Some(earlier) = invoked.next_if(|op| Some(op.call) <= operation.ret) {
            let writes = earlier.op.iter().filter(|access| access.is_write);
            written.extend(writes.map(|access| (access.key, access.value)));
        }
        for access in &operation.op {
            if settled.insert(access.key)
                && let Some(seen) = access.value
                && !written.contains(&(access.key, access.value))
            {
                let (key, seen) = (all.values.atom(access.key), all.values.atom(seen));
                return Err(Error::Unfit(format!(
                    "{key} was read as {seen} before that was written: pass the registers' initial value, \
                     --initial '{seen}' or --initial nil"
                )));
            }
        }
    }
    Ok(None)
}

/// Suggests `--initial` if the violation involves a value that was never written, read before any write completed.
pub(super) fn hint(all: &Objects<CasRegisterOp>, report: &mut CheckReport) {
    let Some(finding) = report.findings.first_mut() else {
        return;
    };
    if report.verdict != Verdict::Violated {
        return;
    }
    let found = finding.operations.iter().find_map(|&index| {
        let index = usize::try_from(index).ok()?;
        let seen = match all.operations[index].op {
            CasRegisterOp::Read(Some(seen)) => seen,
            CasRegisterOp::Cas {
                from: Some(from),
                done: Some(true),
                ..
            } => from,
            _ => return None,
        };
        is_from_before(all, index, seen).then_some(seen)
    });
    if let Some(seen) = found {
        let seen = all.values.atom(seen);
        finding.explanation.push(format!(
            "No operation wrote {seen}. If it was the register's initial value, pass --initial '{seen}'"
        ));
    }
}

/// Whether an operation read a value that no operation wrote, before any write had completed: probably the register's
/// initial value.
fn is_from_before(all: &Objects<CasRegisterOp>, index: usize, seen: i64) -> bool {
    let began = all.operations[index].call;
    let mut others = all.operations.iter().zip(&all.objects);
    !others.any(|(other, object)| {
        let written = match other.op {
            CasRegisterOp::Write(value) => value,
            CasRegisterOp::Cas { to, done, .. } if done != Some(false) => to,
            _ => return false,
        };
        *object == all.objects[index]
            && (written == Some(seen) || other.ret.is_some_and(|ret| ret < began))
    })
}
