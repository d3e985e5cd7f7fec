//! Counts the errors in members' logs by message.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

use checker::history::limits::LOG_START_BYTES;
use serde_json::Value;

/// Limits on the number and length of distinct messages.
const MESSAGES_MAX: usize = 200;
const MESSAGE_CHARS_MAX: usize = 120;

/// For each error message in the logs of a run's members: the number of lines with it, and the first of them as an
/// example.
pub(crate) fn errors(run: &Path) -> BTreeMap<String, (u32, String)> {
    let mut errors = BTreeMap::new();
    let members = std::fs::read_dir(run.join("members")).into_iter().flatten();
    let logs = members.filter_map(|member| File::open(member.ok()?.path().join("log")).ok());
    for log in logs {
        let lines = BufReader::new(log.take(LOG_START_BYTES)).split(b'\n');
        for line in lines.map_while(Result::ok) {
            let Some((message, example)) = parse_error(&String::from_utf8_lossy(&line)) else {
                continue;
            };
            if errors.len() < MESSAGES_MAX || errors.contains_key(&message) {
                errors.entry(message).or_insert((0, example)).0 += 1;
            }
        }
    }
    errors
}

/// If a log line reports an error, returns two strings: the message with its numbers masked, for grouping, and the
/// original message with its `error` field, as an example. etcd logs most errors as warnings with an `error` field.
fn parse_error(line: &str) -> Option<(String, String)> {
    if !line.starts_with('{') {
        // The text formats of etcd 3.4 and of logrus.
        let markers = [" E | ", " C | ", " level=error "];
        let (_, message) = markers.iter().find_map(|marker| line.split_once(marker))?;
        return Some((without_numbers(message), format!("{message:.300}")));
    }
    // Most lines are not errors, and parsing them would take longer than checking the run.
    if line.contains(r#""level":"info""#) || line.contains(r#""level":"debug""#) {
        return None;
    }
    let fields: Value = serde_json::from_str(line).ok()?;
    let (message, error) = (fields["msg"].as_str()?, fields["error"].as_str());
    if fields["level"].as_str()?.starts_with("warn") && error.is_none() {
        return None;
    }
    let example = error.map_or(message.to_owned(), |error| format!("{message}: {error}"));
    Some((without_numbers(message), format!("{example:.300}")))
}

/// Replaces each word that contains a digit by `N`, which removes IDs, ports, times and paths of run directories.
pub(crate) fn without_numbers(text: &str) -> String {
    let words = text.split_whitespace();
    let words = words.map(|word| {
        if word.contains(|char: char| char.is_ascii_digit()) {
            "N"
        } else {
            word
        }
    });
    let text = Vec::from_iter(words).join(" ");
    text.chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_warnings_with_an_error_are_counted_without_their_numbers() {
        for (line, expected) in [
            (r#"{"level":"error","msg":"lost 8e9e05c5"}"#, Some("lost N")),
            (
                r#"{"level":"warn","msg":"no sync","error":"EIO"}"#,
                Some("no sync"),
            ),
            (r#"{"level":"warn","msg":"apply took too long"}"#, None),
            (r#"{"level":"info","msg":"stopped","error":"EOF"}"#, None),
            (
                "2024-01-01 10:00:00 E | wal: torn at 12",
                Some("wal: torn at N"),
            ),
            ("2024-01-01 10:00:00 I | wal: opened", None),
            (r#"{"level":"error","ms"#, None),
        ] {
            let message = parse_error(line).map(|(message, _)| message);
            assert_eq!(message.as_deref(), expected, "{line}");
        }
    }
}
