//! Finds the lines of a process's output that say why it failed.

use checker::history::crash_report::untangle;
use checker::history::is_panic_line;
use checker::history::words::printable;
use serde_json::Value;

const LINE_CHARS_MAX: usize = 600;

/// The messages with which Go's `flag` package and etcd reject a command line.
const FLAG_ERRORS: [&str; 7] = [
    "flag provided but not defined",
    "unknown flag",
    "invalid value \"",
    "invalid boolean value",
    "flag needs an argument",
    "failed to verify flags",
    "error verifying flags",
];

/// The message that etcd, with assertions enabled, logs between the error that stopped it and its fatal line.
const VERIFICATION_ERROR: &str = "verification of persisted state failed";

/// Words that mark an unstructured line as an error message.
const ERROR_WORDS: [&str; 12] = [
    "error",
    "fatal",
    "fail",
    "cannot",
    "can't",
    "could not",
    "unable",
    "not found",
    "no such",
    "denied",
    "missing",
    "invalid",
];

/// Whether the line rejects a flag or its value.
pub fn is_flag_error(line: &str) -> bool {
    !is_indented(line) && FLAG_ERRORS.iter().any(|text| line.contains(text))
}

/// Recognises the lines of a usage text, given all lines in order.
#[derive(Default)]
pub struct UsageText {
    inside: bool,
}

impl UsageText {
    pub fn contains(&mut self, line: &str) -> bool {
        let start = line.trim_start().get(..5);
        if start.is_some_and(|start| start.eq_ignore_ascii_case("usage")) {
            self.inside = true;
            return true;
        }
        if line.starts_with('{') {
            self.inside = false;
        }
        self.inside && !is_error_message(line) && !is_flag_error(line)
    }
}

/// Picks the few lines of a process's output that best explain its failure.
///
/// These are the error about a rejected flag, or the first crash or fatal line with the error before it. If there is
/// neither, they are the first and last messages, ignoring usage text and stack traces.
pub fn failure_cause(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let mut usage = UsageText::default();
    let (mut first_plain, mut last_error, mut last) = (None, None, None);
    let lines = lines.into_iter().map(|line| line.as_ref().to_owned());
    let mut lines = untangle(lines).enumerate();
    while let Some((number, line)) = lines.next() {
        let line = line.as_str();
        if usage.contains(line) || line.trim().is_empty() {
            continue;
        }
        let (level, text) = parse(line);
        if is_flag_error(line) {
            return vec![text];
        }
        if line.starts_with("thread '") && line.contains("panicked at") {
            let message = lines.next().map(|(_, next)| shorten(next.as_ref()));
            return std::iter::once(text).chain(message).collect();
        }
        if is_crash(line, level.as_deref()) {
            let before = last_error.map(|(_, text)| text);
            return before.into_iter().chain([text]).collect();
        }
        if is_indented(line) && last.is_some() {
            continue;
        }
        if line.contains(VERIFICATION_ERROR) {
            continue;
        }
        let entry = Some((number, text));
        if level.as_deref() == Some("error") || level.is_none() && is_error_message(line) {
            last_error.clone_from(&entry);
        }
        if level.is_none() && first_plain.is_none() {
            first_plain.clone_from(&entry);
        }
        last = entry;
    }
    let mut found: Vec<_> = [first_plain, last_error, last]
        .into_iter()
        .flatten()
        .collect();
    found.sort();
    found.dedup();
    found.into_iter().map(|(_, text)| text).collect()
}

fn is_crash(line: &str, level: Option<&str>) -> bool {
    match level {
        Some(level) => ["fatal", "panic", "dpanic"].contains(&level),
        // The second form is that of etcd 3.4's default logger.
        None => is_panic_line(line) || line.contains(" C | "),
    }
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn is_error_message(line: &str) -> bool {
    let lowercase = line.to_lowercase();
    !is_indented(line) && ERROR_WORDS.iter().any(|word| lowercase.contains(word))
}

/// The level of a structured log line, and the text to show: its message and error, without the stack trace.
fn parse(line: &str) -> (Option<String>, String) {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(line) else {
        return (None, shorten(line));
    };
    let mut take = |name| match fields.remove(name) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    };
    let (Some(level), Some(mut text)) = (take("level"), take("msg")) else {
        return (None, shorten(line));
    };
    if let Some(error) = take("error") {
        text = format!("{text}: {error}");
    }
    for name in ["ts", "caller", "logger", "stacktrace"] {
        fields.remove(name);
    }
    if !fields.is_empty() {
        text = format!("{text} {}", Value::Object(fields));
    }
    let text = shorten(&format!("{level}: {text}"));
    (Some(level), text)
}

fn shorten(line: &str) -> String {
    let mut short: String = line.trim().chars().take(LINE_CHARS_MAX).collect();
    if short.len() < line.trim().len() {
        short.push('…');
    }
    printable(&short)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "{\"level\":\"info\",\"msg\":\"no error so far\"}\n";
    const USAGE: &str =
        "Usage:\n\n  etcd [flags]\n    Fails on error.\n\nMember:\n  etcd grpc-proxy\n";
    const STACK: &str = "\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:9 +0x1\n";

    fn cause(parts: &[&str]) -> Vec<String> {
        failure_cause(parts.concat().lines())
    }

    #[test]
    fn a_rejected_flag_is_shown_without_the_usage_text() {
        for error in [
            "flag provided but not defined: -x",
            "invalid value \"a\" for flag -max-wals: parse error",
        ] {
            assert_eq!(cause(&[error, "\n", USAGE]), [error]);
        }
        let invalid =
            r#"{"level":"warn","ts":"1","msg":"failed to verify flags","error":"too long"}"#;
        assert_eq!(
            cause(&[INFO, invalid]),
            ["warn: failed to verify flags: too long"]
        );
    }

    #[test]
    fn a_crash_is_shown_without_its_stack() {
        for crash in ["panic: no disk", "SIGILL: illegal instruction"] {
            assert_eq!(cause(&[INFO, crash, "\n", STACK]), [crash]);
        }
        let rust = "thread 'main' panicked at a.rs:1:1:\nno disk\nstack backtrace:\n   0: main\n";
        assert_eq!(cause(&[rust])[1], "no disk");
    }

    #[test]
    fn a_fatal_line_comes_with_the_error_before_it() {
        let error = "{\"level\":\"error\",\"msg\":\"bootstrap failed\",\"error\":\"full\"}\n";
        let fatal = r#"{"level":"fatal","msg":"failed","path":"d","stacktrace":"main.main"}"#;
        let repeated = format!("{{\"level\":\"error\",\"msg\":\"{VERIFICATION_ERROR}\"}}\n");
        assert_eq!(
            cause(&[error, INFO, &repeated, fatal]),
            [
                "error: bootstrap failed: full",
                r#"fatal: failed {"path":"d"}"#
            ]
        );
    }

    #[test]
    fn a_message_of_a_wrapper_is_found_before_or_after_other_output() {
        let library = "etcd: error while loading shared libraries: libx.so";
        assert_eq!(cause(&[library]), [library]);
        assert_eq!(cause(&["set TOKEN first\n", USAGE]), ["set TOKEN first"]);
        assert_eq!(cause(&[USAGE, "no such host\n"]), ["no such host"]);
        assert_eq!(
            cause(&["start\n", "cannot read key\n", &"cleaning\n".repeat(50)]),
            ["start", "cannot read key", "cleaning"]
        );
        assert!(cause(&["\n"]).is_empty());
    }
}
