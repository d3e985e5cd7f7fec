//! Parses client events in the formats of Jepsen and related tools.

use std::io::BufRead;

use super::edn::{Form, Reader};
use super::log::{self, LogLines};
use super::{Format, ImportError, Position};

/// The values of `:f` in the workloads that can be checked.
pub(super) const CLIENT_FUNCTIONS: [&str; 10] = [
    "read", "write", "cas", "txn", "add", "enqueue", "dequeue", "drain", "acquire", "release",
];

pub(super) fn is_nemesis(process: &str) -> bool {
    process.contains("nemesis")
}

pub(super) struct Event {
    pub place: Position,
    pub process: u64,
    pub kind: Kind,
    pub f: String,
    pub value: Form,
    pub error: Option<Form>,
}

impl Event {
    pub(super) fn is_error(&self, name: &str) -> bool {
        self.error.as_ref().and_then(Form::word) == Some(name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub(super) fn of(name: &str, place: Position) -> Result<Self, ImportError> {
        Ok(match name {
            "invoke" => Self::Invoke,
            "ok" => Self::Ok,
            "fail" => Self::Fail,
            "info" => Self::Info,
            other => {
                return Err(place.error(format!(
                    "unknown type :{other}: expected :invoke, :ok, :fail or :info"
                )));
            }
        })
    }
}

/// Calls `each` for every client event, in the order of the file, until it returns false. The nemesis's events are
/// ignored. Returns where the file is truncated, if it is.
pub(super) fn events(
    input: impl BufRead,
    format: Format,
    each: impl FnMut(Event) -> Result<bool, ImportError>,
) -> Result<Option<ImportError>, ImportError> {
    match format {
        Format::JepsenLog => log::read(input, &mut LogLines::default(), each),
        Format::JepsenJson => maps(Reader::of_json(input), each),
        _ => maps(Reader::new(input), each),
    }
}

fn maps(
    mut reader: Reader<impl BufRead>,
    mut each: impl FnMut(Event) -> Result<bool, ImportError>,
) -> Result<Option<ImportError>, ImportError> {
    let mut cut = None;
    while let Some((place, form)) = reader.next_until_cut(&mut cut)? {
        let Form::Map(_) = form else {
            return Err(place.error("expected an event: a map with :process, :type and :f"));
        };
        let process = match form.get("process") {
            Some(&Form::Int(process)) => u64::try_from(process).ok(),
            // Some tools write JSON numbers as strings.
            Some(Form::String(name)) if name.parse::<u64>().is_ok() => name.parse().ok(),
            Some(Form::Keyword(name) | Form::String(name)) => {
                if is_nemesis(name) || !is_client_event(&form) {
                    continue;
                }
                return Err(place.error(format!(
                    "process {name:?} performs a client operation: a client's :process must be a whole number"
                )));
            }
            _ => None,
        };
        let process = process.ok_or_else(|| {
            place.error("an event needs a :process: a keyword, or a whole number from 0 on, without a decimal point")
        })?;
        let word = |name: &str| form.get(name).and_then(Form::word);
        let require = |name: &str| place.error(format!("an event needs a keyword :{name}"));
        let value = form.get("value").cloned().unwrap_or(Form::Nil);
        let event = Event {
            place,
            process,
            kind: Kind::of(word("type").ok_or_else(|| require("type"))?, place)?,
            f: match word("f") {
                Some(f) => f.to_owned(),
                // Elle does not require `:f`.
                None if is_transaction(&value) => "txn".to_owned(),
                None => return Err(require("f")),
            },
            value,
            error: form.get("error").filter(|e| **e != Form::Nil).cloned(),
        };
        if !each(event)? {
            return Ok(None);
        }
    }
    Ok(cut)
}

fn is_client_event(event: &Form) -> bool {
    let function = event.get("f").and_then(Form::word);
    function.is_some_and(|name| CLIENT_FUNCTIONS.contains(&name))
        || event.get("value").is_some_and(is_transaction)
}

/// Whether a value is a list of micro-operations.
pub(super) fn is_transaction(value: &Form) -> bool {
    let Form::Vector(ops) = value else {
        return false;
    };
    let name = |op: &Form| match op {
        Form::Vector(parts) => parts.first().and_then(Form::word).map(is_micro_op),
        _ => None,
    };
    ops.first().and_then(name) == Some(true)
}

fn is_micro_op(name: &str) -> bool {
    ["append", "r", "w", "read", "write"].contains(&name)
}
