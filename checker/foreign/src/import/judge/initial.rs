//! Handles registers that have a value before the first operation.

use std::collections::{HashMap, HashSet};

use super::{Options, judge};
use crate::Error;
use crate::import::{Atom, History, Objects, Values};
use checker::verdict::{CheckReport, Verdict};
use linearizability::models::{Access, CasRegisterOp, Value};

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

/// Suggests `--initial` for a violated history that holds from another value, or that starts with an unwritten one.
pub(super) fn hint(history: &History, options: &Options<'_>, report: &mut CheckReport) {
    let (History::Registers(all), Verdict::Violated, Some(finding)) =
        (history, report.verdict, report.findings.first_mut())
    else {
        return;
    };
    let Some(FirstValue {
        value,
        is_unwritten,
    }) = first_value(all)
    else {
        return;
    };
    let value = all.values.atom(value).to_string();
    let from_value = Options {
        initial: Some(&value),
        ..*options
    };
    let holds = may_start_with_value(all)
        && judge(history, &from_value).is_ok_and(|judged| judged.verdict() == Verdict::Holds);
    let evidence = match (is_unwritten, holds) {
        (true, true) => format!(
            "No operation wrote {value} before it was read, and the history holds from that value"
        ),
        (true, false) => format!("No operation wrote {value} before it was read"),
        (false, true) => format!("The history holds from the value {value}"),
        (false, false) => return,
    };
    finding.explanation.push(format!(
        "{evidence}. If it was the register's initial value, pass --initial '{value}'"
    ));
}

/// A value seen by an operation that was invoked before any write of its register had completed.
struct FirstValue {
    value: i64,
    /// Whether the operation returned before any write of the value was invoked.
    is_unwritten: bool,
}

/// The earliest such value that is unwritten, or else the earliest.
fn first_value(all: &Objects<CasRegisterOp>) -> Option<FirstValue> {
    let operations = || all.operations.iter().zip(&all.objects);
    let mut first_call = HashMap::new();
    let mut first_return = HashMap::new();
    for (operation, object) in operations() {
        let Some(value) = written(&operation.op) else {
            continue;
        };
        first_call.entry((object, value)).or_insert(operation.call);
        if let Some(ret) = operation.ret {
            let first = first_return.entry(object).or_insert(ret);
            *first = ret.min(*first);
        }
    }
    let candidates = operations().filter_map(|(operation, object)| {
        let value = match operation.op {
            CasRegisterOp::Read(value) => value?,
            CasRegisterOp::Cas {
                from,
                done: Some(true),
                ..
            } => from?,
            _ => return None,
        };
        let ret = operation.ret?;
        let is_early = first_return
            .get(object)
            .is_none_or(|first| operation.call <= *first);
        let is_unwritten = first_call
            .get(&(object, Some(value)))
            .is_none_or(|call| ret < *call);
        is_early.then_some(FirstValue {
            value,
            is_unwritten,
        })
    });
    candidates.min_by_key(|candidate| !candidate.is_unwritten)
}

/// False if only an empty start explains a read of `nil`, which saves a second check.
fn may_start_with_value(all: &Objects<CasRegisterOp>) -> bool {
    let ops = || all.operations.iter().map(|operation| &operation.op);
    !ops().any(|op| matches!(op, CasRegisterOp::Read(None)))
        || ops().any(|op| written(op) == Some(None))
}

/// The value that an operation may have written.
fn written(op: &CasRegisterOp) -> Option<Value> {
    match *op {
        CasRegisterOp::Write(value) => Some(value),
        CasRegisterOp::Cas { to, done, .. } if done != Some(false) => Some(to),
        _ => None,
    }
}
