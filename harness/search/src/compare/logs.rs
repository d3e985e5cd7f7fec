//! Counts the errors in members' logs by message.
//!
//! A warning with an `error` field counts as an error. The new build is worse if it logs a new error, or an old one
//! over ten times as often.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use checker::history::limits::LOG_START_BYTES;
use reports::LogLevel;
use runner::log_lines::Line;

/// Limits on the number and length of distinct messages.
const MESSAGES_MAX: usize = 200;
const MESSAGE_CHARS_MAX: usize = 120;

/// For each error message in the logs of a run's members: the number of lines with it, and the first of them as an
/// example. Fails if a log cannot be read, or if no member has a log.
pub(crate) fn errors(run: &Path) -> io::Result<BTreeMap<String, (u32, String)>> {
    let mut errors = BTreeMap::new();
    for log in open_logs(run)? {
        for line in BufReader::new(log.take(LOG_START_BYTES)).split(b'\n') {
            let Some((message, example)) = parse_error(&String::from_utf8_lossy(&line?)) else {
                continue;
            };
            if errors.len() < MESSAGES_MAX || errors.contains_key(&message) {
                errors.entry(message).or_insert((0, example)).0 += 1;
            }
        }
    }
    Ok(errors)
}

fn open_logs(run: &Path) -> io::Result<Vec<File>> {
    let mut logs = Vec::new();
    for member in std::fs::read_dir(run.join("members"))? {
        match File::open(member?.path().join("log")) {
            Ok(log) => logs.push(log),
            // A member that never started has no log.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) => {}
            Err(error) => return Err(error),
        }
    }
    if logs.is_empty() {
        return Err(io::Error::other("no member has a log"));
    }
    Ok(logs)
}

/// If a log line reports an error, returns two strings: the message with its numbers masked, for grouping, and the
/// original message with its `error` field, as an example. etcd logs most errors as warnings with an `error` field.
fn parse_error(line: &str) -> Option<(String, String)> {
    // Most lines are not errors, and parsing them would take longer than checking the run.
    if line.contains(r#""level":"info""#) || line.contains(r#""level":"debug""#) {
        return None;
    }
    // The ID of an error of logrus includes its fields.
    if line.starts_with("time=")
        && let Some((_, fields)) = line.split_once(" level=error ")
    {
        return Some((without_numbers(fields), format!("{fields:.300}")));
    }
    let parsed = Line::parse(line)?;
    let message = parsed.message.as_str();
    let error = parsed.error();
    let is_error =
        parsed.level >= LogLevel::Error || parsed.level == LogLevel::Warn && error.is_some();
    if !is_error || message.is_empty() {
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
            (
                r#"time="2024-01-01T10:00:00Z" level=error msg="lost" key=1"#,
                Some(r#"msg="lost" N"#),
            ),
            (r#"{"level":"INFO","msg":"started"}"#, None),
            (r#"{"level":"error","ms"#, None),
        ] {
            let message = parse_error(line).map(|(message, _)| message);
            assert_eq!(message.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn an_unreadable_log_is_not_a_clean_one() {
        let run = tempfile::tempdir().unwrap();
        let members = run.path().join("members");
        assert!(errors(run.path()).is_err());
        std::fs::create_dir_all(members.join("m1")).unwrap();
        std::fs::create_dir_all(members.join("m2")).unwrap();
        assert!(errors(run.path()).is_err());
        std::fs::write(members.join("m1/log"), "").unwrap();
        assert!(errors(run.path()).unwrap().is_empty());
        std::fs::create_dir(members.join("m2/log")).unwrap();
        assert!(errors(run.path()).is_err());
    }
}
