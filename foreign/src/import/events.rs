//! The events of clients, in each of the ways that Jepsen and its relatives write them.

use std::borrow::Cow;
use std::io::{BufRead, Read};

use super::edn::{Form, Reader};
use super::{FORM_MAX, Format, ImportError, Place};

/// One event of a client.
pub(super) struct Event {
    pub place: Place,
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

/// `invoke`, `ok`, `fail` or `info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    fn of(name: &str, place: Place) -> Result<Self, ImportError> {
        Ok(match name {
            "invoke" => Self::Invoke,
            "ok" => Self::Ok,
            "fail" => Self::Fail,
            "info" => Self::Info,
            other => {
                return Err(place.error(format!(
                    "no type :{other} is known: :invoke, :ok, :fail or :info is due here"
                )));
            }
        })
    }
}

/// Calls for each event of a client, in the order of the file. Events of others, such as the
/// nemesis, are passed over. Ends early when `each` says so; gives where the file was cut short.
pub(super) fn events(
    input: impl BufRead,
    format: Format,
    each: impl FnMut(Event) -> Result<bool, ImportError>,
) -> Result<Option<ImportError>, ImportError> {
    match format {
        Format::JepsenLog => lines(input, each),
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
            return Err(place.error("an event is due here: a map with :process, :type and :f"));
        };
        let process = match form.get("process") {
            Some(&Form::Int(process)) => u64::try_from(process).ok(),
            // Some write JSON whose numbers are text.
            Some(Form::String(name)) if name.parse::<u64>().is_ok() => name.parse().ok(),
            Some(Form::Keyword(_) | Form::String(_)) => continue,
            _ => None,
        };
        let process = process
            .ok_or_else(|| place.error("an event needs a :process, a number or a keyword"))?;
        let word = |name: &str| form.get(name).and_then(Form::word);
        let due = |name: &str| place.error(format!("an event needs a keyword :{name}"));
        let value = form.get("value").cloned().unwrap_or(Form::Nil);
        let event = Event {
            place,
            process,
            kind: Kind::of(word("type").ok_or_else(|| due("type"))?, place)?,
            f: match word("f") {
                Some(f) => f.to_owned(),
                // Elle does not ask for it.
                None if is_transaction(&value) => "txn".to_owned(),
                None => return Err(due("f")),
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

/// Reads lines such as `0 :invoke :cas [2 4]`, alone or after one of Jepsen's loggers; other lines are
/// passed over. A last line without its end counts as cut short: the rest of a number may be missing.
fn lines(
    mut input: impl BufRead,
    mut each: impl FnMut(Event) -> Result<bool, ImportError>,
) -> Result<Option<ImportError>, ImportError> {
    let mut bytes = Vec::new();
    for line in 1.. {
        let start = Place { line, column: 1 };
        bytes.clear();
        let mut limited = (&mut input).take(FORM_MAX as u64 + 1);
        let read = limited.read_until(b'\n', &mut bytes);
        match read.map_err(|error| start.error(format!("cannot be read: {error}")))? {
            0 => break,
            read if read > FORM_MAX => {
                return Err(start.error(format!("a line of more than {FORM_MAX} bytes")));
            }
            _ => {}
        }
        if !bytes.ends_with(b"\n") {
            let what = "the last line has no end: if nothing is missing, add a line break";
            return Ok(Some(start.cut(what)));
        }
        let text = String::from_utf8_lossy(&bytes);
        let Some(message_text) = message(&text) else {
            continue;
        };
        let place = Place {
            line,
            column: (text.len() - message_text.len()) as u64 + 1,
        };
        if let Cow::Owned(_) = text {
            return Err(place.error("not UTF-8"));
        }
        if let Some(event) = of_message(message_text, place)?
            && !each(event)?
        {
            return Ok(None);
        }
    }
    Ok(None)
}

/// The loggers that operations go to, of old and today's Jepsen.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];

/// What a line says of an event, if that is what it is about: a process, and what became of its
/// operation.
pub(super) fn message(line: &str) -> Option<&str> {
    let mut logged = LOGGERS.iter().filter_map(|name| line.split_once(name));
    let message_text = logged.next().map_or(line, |(_, message_text)| {
        message_text.trim_start_matches([':', '-', ' ', '\t'])
    });
    let message_text = message_text.trim_start();
    let (process, rest) = message_text.split_once(char::is_whitespace)?;
    let is_event = process.parse::<u64>().is_ok() && rest.trim_start().starts_with(':');
    is_event.then_some(message_text)
}

fn of_message(message_text: &str, place: Place) -> Result<Option<Event>, ImportError> {
    let mut reader = Reader::at(message_text.as_bytes(), place);
    let mut due = |what: &str| {
        let form = reader.one()?;
        form.ok_or_else(|| place.error(format!("{what} is due in this line")))
    };
    let (process, kind, f) = (due("a process")?, due("a type")?, due("an operation")?);
    let (Form::Int(process), Some(kind)) = (process, kind.word()) else {
        return Ok(None);
    };
    let kind = Kind::of(kind, place)?;
    let mut value = reader.one()?.unwrap_or(Form::Nil);
    let rest = reader.rest().trim_ascii();
    let mut error = match rest.strip_prefix(b":") {
        _ if rest.is_empty() => None,
        Some(name) => Some(Form::Keyword(String::from_utf8_lossy(name).into_owned())),
        None => Some(Form::String(String::from_utf8_lossy(rest).into_owned())),
    };
    if let (Kind::Fail | Kind::Info, None, Form::Keyword(_)) = (kind, &error, &value) {
        // Old logs have the cause in the place of the value.
        error = Some(std::mem::replace(&mut value, Form::Nil));
    }
    Ok(Some(Event {
        place,
        process: process.cast_unsigned(),
        kind,
        f: f.word().unwrap_or("nil").to_owned(),
        value,
        error,
    }))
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
