//! Reads Jepsen's logs: lines such as `0 :invoke :cas [2 4]`, alone or after one of Jepsen's loggers.
//!
//! A log also has other lines, which are ignored. Ignoring an event could turn a violation into a pass, so a line
//! that looks like a client's event and cannot be read as one is an error.

use std::borrow::Cow;
use std::io::{BufRead, Read as _};

use super::edn::{Form, Reader};
use super::events::{CLIENT_FUNCTIONS, Event, Kind, is_nemesis};
use super::{FORM_MAX, ImportError, Position};

/// The loggers that old and current versions of Jepsen log events with.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];
const TYPES: [&str; 4] = ["invoke", "ok", "fail", "info"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogLines {
    /// Lines that were read as events.
    pub events: u64,
    /// All lines, including those of the nemesis and other loggers.
    pub total: u64,
}

pub fn log_lines(input: impl BufRead) -> Result<LogLines, ImportError> {
    let mut lines = LogLines::default();
    read(input, &mut lines, |_| Ok(true))?;
    Ok(lines)
}

/// Calls `each` for every event until it returns false. A last line without a line break counts as truncated, since the
/// rest of a number may be missing; its position is then returned.
pub(super) fn read(
    mut input: impl BufRead,
    lines: &mut LogLines,
    mut each: impl FnMut(Event) -> Result<bool, ImportError>,
) -> Result<Option<ImportError>, ImportError> {
    let mut bytes = Vec::new();
    let mut follows_event = false;
    loop {
        let line = lines.total + 1;
        let start = Position { line, column: 1 };
        bytes.clear();
        let mut limited = (&mut input).take(FORM_MAX as u64 + 1);
        let read = limited.read_until(b'\n', &mut bytes);
        let read = read.map_err(|error| start.error(format!("cannot be read: {error}")))?;
        if read == 0 {
            return Ok(None);
        }
        reject_carriage_returns(&bytes, start)?;
        if read > FORM_MAX {
            return Err(start.error(format!("a line is longer than {FORM_MAX} bytes")));
        }
        lines.total = line;
        if !bytes.ends_with(b"\n") {
            let what = "the last line is unterminated: if nothing is missing, add a line break";
            return Ok(Some(start.cut(what)));
        }
        let decoded = String::from_utf8_lossy(&bytes);
        let text = normalize(&decoded);
        let message = event_text(&text);
        let ignored = &text[..text.len() - message.map_or(0, str::len)];
        reject_hidden_event(ignored, start)?;
        if std::mem::replace(&mut follows_event, message.is_some()) {
            reject_wrapped_number(&text, start)?;
        }
        let Some(message) = message else { continue };
        let column = ignored.len() as u64 + 1;
        let place = Position { line, column };
        if let Cow::Owned(_) = decoded {
            return Err(place.error("not UTF-8"));
        }
        lines.events += 1;
        if !each(parse_event(message, place)?)? {
            return Ok(None);
        }
    }
}

pub(super) fn has_event(line: &str) -> bool {
    let line = normalize(line);
    event_text(&line).is_some() || resembles_event(&line)
}

/// Removes what terminals, editors and web pages add: colour codes and, outside strings, invisible characters.
/// Other kinds of space become plain spaces.
fn normalize(line: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~' | b'\t' | b'\n' | b'\r');
    if line.bytes().all(is_plain) {
        return Cow::Borrowed(line);
    }
    let (mut text, mut in_string) = (String::with_capacity(line.len()), false);
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\x1b' if characters.next_if_eq(&'[').is_some() => {
                // Parameters, then one final character.
                while characters
                    .next_if(|next| (' '..='?').contains(next))
                    .is_some()
                {}
                characters.next();
            }
            '"' => {
                in_string = !in_string;
                text.push('"');
            }
            '\\' => text.extend(Some('\\').into_iter().chain(characters.next())),
            _ if in_string => text.push(character),
            _ if character.is_whitespace() => text.push(' '),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\0' => {}
            _ => text.push(character),
        }
    }
    Cow::Owned(text)
}

/// The part of a line after the name of Jepsen's logger; all of it if there is none.
fn message(line: &str) -> &str {
    let logged = LOGGERS.iter().find_map(|name| line.split_once(name));
    let message = logged.map_or(line, |(_, message)| {
        message.trim_start_matches([':', '-', ' ', '\t'])
    });
    message.trim_start()
}

/// The part of a log line from the process number on, if the line is a Jepsen event.
fn event_text(line: &str) -> Option<&str> {
    let message = message(line);
    let (process, rest) = message.split_once(char::is_whitespace)?;
    let is_event = process.parse::<u64>().is_ok() && rest.trim_start().starts_with(':');
    is_event.then_some(message)
}

/// Rejects a line in which a carriage return separates an event from more text.
fn reject_carriage_returns(line: &[u8], place: Position) -> Result<(), ImportError> {
    let parts = line.trim_ascii_end().rsplit(|byte| *byte == b'\r');
    let mut followed = parts.skip(1);
    if !followed.any(|part| has_event(&String::from_utf8_lossy(part))) {
        return Ok(());
    }
    Err(place.error(
        "lines end with carriage returns alone: convert them to line feeds, as `tr '\\r' '\\n'` does",
    ))
}

fn reject_hidden_event(text: &str, place: Position) -> Result<(), ImportError> {
    if !resembles_event(text) {
        return Ok(());
    }
    let excerpt: String = text.trim().chars().take(120).collect();
    Err(place.error(format!(
        "{excerpt:?} looks like an event but cannot be read: put each event on its own line, as in \
         `0 :ok :read 1`, with at most Jepsen's log prefix before it, or delete the line"
    )))
}

/// Rejects a line of only digits that follows an event, since it may be the rest of the event's value after line
/// wrapping.
fn reject_wrapped_number(text: &str, place: Position) -> Result<(), ImportError> {
    let text = text.trim();
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(());
    }
    Err(place
        .error("this number may belong to the event above: join the two lines, or delete this one"))
}

/// Whether an event's meaning depends on its value. Jepsen logs `nil` for "no value", so if such an event has no value
/// at all, the line is damaged.
fn needs_value(kind: Kind, function: &str) -> bool {
    let has_argument = ["write", "cas", "add", "enqueue"].contains(&function);
    match kind {
        Kind::Invoke => has_argument || function == "txn",
        Kind::Ok => !has_argument && !["acquire", "release"].contains(&function),
        Kind::Fail | Kind::Info => false,
    }
}

/// Whether text contains a client's event in any spelling. Maps in Jepsen's analysis quote events, and do not count.
fn resembles_event(text: &str) -> bool {
    let message = message(text);
    let is_logged_map = message.starts_with(['{', '#'])
        && !text.starts_with(char::is_whitespace)
        && message.contains(":process ")
        && message.contains(":type :")
        && !message.contains(":nemesis")
        && !message.contains(":valid?");
    let words = text.split(|character: char| !character.is_alphanumeric() && character != '-');
    let mut previous = ["", ""];
    is_logged_map
        || words.filter(|word| !word.is_empty()).any(|function| {
            let [process, kind] = previous;
            previous = [kind, function];
            are_event_words(text, process, kind, function)
        })
}

/// Whether three consecutive words of `text` look like an event, such as `0 :invoke :read`. To rule out prose, two of
/// these must also hold: the process is numbered, the other words are keywords, and the function is known.
fn are_event_words(text: &str, process: &str, kind: &str, function: &str) -> bool {
    let is_among = |names: &[&str], word| names.iter().any(|name| name.eq_ignore_ascii_case(word));
    // `INFO` is the level of a log line, and `:type :ok` is part of a map.
    if !is_among(&TYPES, kind) || kind == "INFO" || process == "type" || is_nemesis(process) {
        return false;
    }
    let is_keyword =
        |word: &str| text[..word.as_ptr().addr() - text.as_ptr().addr()].ends_with(':');
    let signs = [
        process.ends_with(char::is_numeric),
        is_keyword(kind) && is_keyword(function),
        is_among(&CLIENT_FUNCTIONS, function),
    ];
    signs.into_iter().filter(|sign| *sign).count() >= 2
}

fn parse_event(message: &str, place: Position) -> Result<Event, ImportError> {
    let mut reader = Reader::at(message.as_bytes(), place);
    let mut expect = |what: &str| {
        let form = reader.next_in_fragment()?;
        form.ok_or_else(|| place.error(format!("expected {what} in this line")))
    };
    let (process, kind, f) = (
        expect("a process")?,
        expect("a type")?,
        expect("an operation")?,
    );
    let (Form::Int(process), Some(kind)) = (process, kind.word()) else {
        return Err(place.error("the process number is too large"));
    };
    let kind = Kind::of(kind, place)?;
    let function = f.word().unwrap_or("nil");
    let mut value = match reader.next_in_fragment()? {
        None if needs_value(kind, function) => {
            return Err(place.error(format!(
                "this :{function} has no value: if the line was wrapped, join it with the next; otherwise add nil"
            )));
        }
        value => value.unwrap_or(Form::Nil),
    };
    let rest = String::from_utf8_lossy(reader.rest().trim_ascii());
    // A lost line break joins two events.
    reject_hidden_event(&rest, place)?;
    let mut error = match rest.strip_prefix(':') {
        _ if rest.is_empty() => None,
        Some(name) => Some(Form::Keyword(name.to_owned())),
        None => Some(Form::String(rest.into_owned())),
    };
    if let (Kind::Fail | Kind::Info, None, Form::Keyword(_)) = (kind, &error, &value) {
        // Old logs have the error in place of the value.
        error = Some(std::mem::replace(&mut value, Form::Nil));
    }
    Ok(Event {
        place,
        process: process.cast_unsigned(),
        kind,
        f: function.to_owned(),
        value,
        error,
    })
}
