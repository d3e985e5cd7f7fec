//! Parses one log line: JSON, logfmt, or text that starts with a timestamp.

use reports::{LogEntry, LogEvent, LogLevel};
use serde_json::{Map, Value};

use crate::log_lines::time::{self as log_time, Stamp};

/// Parts of etcd's log messages, and the events that they report.
const EVENTS: [(&str, LogEvent); 19] = [
    ("saved snapshot", LogEvent::SnapshotSaved),
    ("sending database snapshot", LogEvent::SnapshotSent),
    ("start to send database snapshot", LogEvent::SnapshotSent),
    ("applying snapshot", LogEvent::SnapshotInstalled),
    ("applied snapshot", LogEvent::SnapshotInstalled),
    ("finished applying incoming", LogEvent::SnapshotInstalled),
    ("finished scheduled compaction", LogEvent::Compaction),
    ("resume scheduled compaction", LogEvent::Compaction),
    ("defragmenting", LogEvent::Defragmentation),
    ("starting to defragment", LogEvent::Defragmentation),
    ("became leader at term", LogEvent::Election),
    ("stepped down to follower", LogEvent::Election),
    ("alarm raised", LogEvent::Alarm),
    ("raised by peer", LogEvent::Alarm),
    ("Recovering WAL from scratch", LogEvent::Recovery),
    ("recovered v2 store from snapshot", LogEvent::Recovery),
    ("recovered store from snapshot", LogEvent::Recovery),
    ("found orphaned", LogEvent::Recovery),
    ("repaired WAL", LogEvent::Recovery),
];

/// Returns the line's timestamp, and its entry without a time or a member. `None` if the line has no timestamp.
pub(super) fn parse(line: &str) -> Option<(Stamp, LogEntry)> {
    let (stamp, mut entry) = if line.starts_with('{') {
        parse_json(line)?
    } else if line.starts_with("time=") || line.starts_with("ts=") {
        parse_logfmt(line)?
    } else {
        parse_text(line)?
    };
    // Quoted text can be a client's key.
    let unquoted = entry.message.split('"').next().unwrap_or_default();
    let event = EVENTS.iter().find(|(text, _)| unquoted.contains(text));
    // etcd purges snapshots with the same message.
    let is_wal_purge = unquoted.contains("purged") && line.contains(".wal");
    entry.event = event
        .map(|(_, event)| *event)
        .or(is_wal_purge.then_some(LogEvent::WalPurged));
    Some((stamp, entry))
}

fn parse_json(line: &str) -> Option<(Stamp, LogEntry)> {
    let stamp = log_time::of(line);
    let Ok(fields) = serde_json::from_str(line) else {
        // Secrets cannot be found reliably in text that is still escaped.
        let entry = LogEntry {
            message: "(an incomplete or very long line)".into(),
            ..LogEntry::default()
        };
        return Some((stamp?, entry));
    };
    from_fields(fields, stamp)
}

fn parse_logfmt(line: &str) -> Option<(Stamp, LogEntry)> {
    let words = shlex::Shlex::new(line);
    let fields = words.filter_map(|word| {
        let (name, value) = word.split_once('=')?;
        Some((name.to_owned(), value.into()))
    });
    from_fields(fields.collect(), None)
}

fn from_fields(mut fields: Map<String, Value>, stamp: Option<Stamp>) -> Option<(Stamp, LogEntry)> {
    let mut take = |names: &[&str]| match names.iter().find_map(|name| fields.remove(*name))? {
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    };
    let time = take(&["ts", "time", "timestamp"])?;
    let stamp = stamp.or_else(|| log_time::parse(&time, false))?;
    let mut entry = LogEntry {
        level: take(&["level"])
            .and_then(|word| level(&word))
            .unwrap_or_default(),
        caller: take(&["caller"]),
        message: take(&["msg", "message"]).unwrap_or_default(),
        ..LogEntry::default()
    };
    let trace = take(&["stacktrace"]);
    let pairs = fields.iter().map(|(name, value)| match value {
        Value::String(text) if !text.is_empty() && !super::secrets::may_be_hidden(name) => {
            format!("{name}={}", text.replace('\n', " "))
        }
        other => format!("{name}={other}"),
    });
    let mut pairs = Vec::from_iter(pairs);
    // A long request must not push the other fields out of view.
    pairs.sort_by_key(|pair| pair.len() > 200);
    entry.fields = pairs.join(" ");
    entry.fields.extend(trace.map(|trace| format!("\n{trace}")));
    Some((stamp, entry))
}

/// Parses `2026-12-17 07:42:01.123456 W | …`, `raft2026/12/17 07:42:01 INFO: …` and `2026-12-17T07:42:01Z WARN …`.
fn parse_text(line: &str) -> Option<(Stamp, LogEntry)> {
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
    let entry = LogEntry {
        level,
        message: message.trim_start_matches("| ").to_owned(),
        ..LogEntry::default()
    };
    Some((stamp, entry))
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
        "c" | "f" | "fatal" | "panic" | "dpanic" => LogLevel::Fatal,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_gives_a_time_a_level_and_a_message() {
        for line in [
            r#"{"level":"warn","ts":"1970-01-01T01:00:09.000+0100","msg":"alarm raised"}"#,
            r#"{"level":"warn","msg":"alarm raised","ts":9.0}"#,
            r#"{"time":"1970-01-01T00:00:09Z","level":"WARN","message":"alarm raised"}"#,
            r#"time="1970-01-01T00:00:09Z" level=warning msg="alarm raised""#,
            "1970-01-01 00:00:09.000000 W | alarm raised",
            "raft1970/01/01 00:00:09 WARN: alarm raised",
            "1970-01-01T00:00:09.000Z\twarn\talarm raised",
        ] {
            let (stamp, entry) = parse(line).expect(line);
            let expected = LogEntry {
                level: LogLevel::Warn,
                message: "alarm raised".into(),
                event: Some(LogEvent::Alarm),
                ..LogEntry::default()
            };
            assert_eq!((stamp.unix_ns, entry), (9_000_000_000, expected), "{line}");
        }
        assert_eq!(parse("goroutine 1 [running]:"), None);
    }

    #[test]
    fn only_the_purge_of_a_wal_file_is_an_event() {
        for (path, event) in [
            ("wal/0-0.wal", Some(LogEvent::WalPurged)),
            ("snap/2-9.snap", None),
        ] {
            let line = format!(r#"{{"ts":9.0,"msg":"purged","path":"/m1/member/{path}"}}"#);
            assert_eq!(parse(&line).unwrap().1.event, event);
        }
    }

    #[test]
    fn a_key_is_not_taken_for_an_event() {
        let line =
            r#"1970-01-01 00:00:09.000000 W | etcdserver: request "alarm raised" took too long"#;
        assert_eq!(parse(line).unwrap().1.event, None);
    }
}
