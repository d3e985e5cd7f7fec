//! Converts a log line to an entry of a report.

use reports::{LogEntry, LogEvent};
use serde_json::Value;

use super::secrets::may_be_hidden;
use crate::log_lines::time::{self as log_time, Stamp};
use crate::log_lines::{Line, take_field};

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
    let (stamp, mut entry) = match Line::parse(line) {
        Some(parsed) => (parsed.stamp?, to_entry(parsed)),
        // Secrets cannot be found reliably in text that is still escaped.
        None if line.starts_with('{') => {
            let entry = LogEntry {
                message: "(an incomplete or very long line)".into(),
                ..LogEntry::default()
            };
            (log_time::of(line)?, entry)
        }
        None => return None,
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

fn to_entry(line: Line) -> LogEntry {
    let mut fields = line.fields;
    let mut entry = LogEntry {
        level: line.level,
        caller: take_field(&mut fields, &["caller"]),
        message: line.message,
        ..LogEntry::default()
    };
    let trace = take_field(&mut fields, &["stacktrace"]);
    let pairs = fields.iter().map(|(name, value)| match value {
        Value::String(text) if !text.is_empty() && !may_be_hidden(name) => {
            format!("{name}={}", text.replace('\n', " "))
        }
        other => format!("{name}={other}"),
    });
    let mut pairs = Vec::from_iter(pairs);
    // A long request must not push the other fields out of view.
    pairs.sort_by_key(|pair| pair.len() > 200);
    entry.fields = pairs.join(" ");
    entry.fields.extend(trace.map(|trace| format!("\n{trace}")));
    entry
}

#[cfg(test)]
mod tests {
    use reports::LogLevel;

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
