//! Parses one log line: JSON, logfmt, or text that starts with a timestamp.

use reports::LogLevel;
use serde_json::{Map, Value};

use super::time::{self as log_time, Stamp};

#[derive(Debug)]
pub struct Line {
    pub(crate) stamp: Option<Stamp>,
    pub level: LogLevel,
    pub message: String,
    /// The other structured fields. They may contain secrets.
    pub(crate) fields: Map<String, Value>,
}

impl Line {
    /// `None` for invalid JSON, and for text without a timestamp.
    pub fn parse(line: &str) -> Option<Self> {
        if line.starts_with('{') {
            let fields = serde_json::from_str(line).ok()?;
            Some(from_fields(fields, log_time::of(line)))
        } else if line.starts_with("time=") || line.starts_with("ts=") {
            Some(parse_logfmt(line))
        } else {
            parse_text(line)
        }
    }

    /// The text of the `error` field.
    pub fn error(&self) -> Option<&str> {
        self.fields.get("error")?.as_str()
    }
}

/// Removes the first of these fields that exists, and returns its value as text.
pub(crate) fn take_field(fields: &mut Map<String, Value>, names: &[&str]) -> Option<String> {
    match names.iter().find_map(|name| fields.remove(*name))? {
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

fn parse_logfmt(line: &str) -> Line {
    let words = shlex::Shlex::new(line);
    let fields = words.filter_map(|word| {
        let (name, value) = word.split_once('=')?;
        Some((name.to_owned(), value.into()))
    });
    from_fields(fields.collect(), None)
}

fn from_fields(mut fields: Map<String, Value>, stamp: Option<Stamp>) -> Line {
    let time = take_field(&mut fields, &["ts", "time", "timestamp"]);
    Line {
        stamp: time.and_then(|time| stamp.or_else(|| log_time::parse(&time, false))),
        level: take_field(&mut fields, &["level"])
            .and_then(|word| level(&word))
            .unwrap_or_default(),
        message: take_field(&mut fields, &["msg", "message"]).unwrap_or_default(),
        fields,
    }
}

/// Parses `2026-12-17 07:42:01.123456 W | …`, `raft2026/12/17 07:42:01 INFO: …` and `2026-12-17T07:42:01Z WARN …`.
fn parse_text(line: &str) -> Option<Line> {
    let (first, rest) = split_word(line.strip_prefix("raft").unwrap_or(line));
    let (stamp, rest) = if let Some(stamp) = log_time::parse(first, false) {
        (stamp, rest)
    } else {
        let (time, rest) = split_word(rest);
        let text = format!("{} {time}", first.replace('/', "-"));
        (log_time::parse(&text, true)?, rest)
    };
    let (word, message) = split_word(rest);
    let (level, message) = level(word).map_or((LogLevel::Info, rest), |level| (level, message));
    Some(Line {
        stamp: Some(stamp),
        level,
        message: message.trim_start_matches("| ").to_owned(),
        fields: Map::new(),
    })
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn level(word: &str) -> Option<LogLevel> {
    let word = word.trim_matches(['[', ']', ':']).to_ascii_lowercase();
    Some(match word.as_str() {
        "d" | "debug" | "t" | "trace" => LogLevel::Debug,
        "i" | "info" | "n" => LogLevel::Info,
        "w" | "warn" | "warning" => LogLevel::Warn,
        "e" | "error" => LogLevel::Error,
        "c" | "f" | "critical" | "fatal" | "panic" | "dpanic" => LogLevel::Fatal,
        _ => return None,
    })
}
