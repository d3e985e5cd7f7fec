//! Separates Go's report of a panic or fatal error from the log lines that interrupt it.
//!
//! The runtime prints a report in many writes, several for each line, while other goroutines go on logging. A logger
//! writes a whole entry at once. So each line of the output is a part of a report's line, a log line, or the first
//! followed by the second. After a log line, the report continues where it stopped.

use std::collections::VecDeque;
use std::iter::Peekable;

/// The line prefixes with which Go's runtime starts a crash report. The embedded store imitates it.
const REPORT_PREFIXES: [&str; 8] = [
    "panic:",
    "fatal error:",
    "runtime: failed",
    "SIGABRT",
    "SIGBUS",
    "SIGFPE",
    "SIGILL",
    "SIGSEGV",
];

/// The prefixes of a report's later lines, apart from empty lines and function calls.
const CONTINUATIONS: [&str; 7] = [
    "\t",
    "[",
    "goroutine ",
    "created by ",
    "...",
    "runtime",
    "PC=",
];

/// The start of a line of zap's console format. `#` stands for one digit, and `*` for the rest of a timestamp.
const CONSOLE_HEADER: &str = "####-##-##T##:##:##*\t";

/// The starts of other loggers' lines. `?` stands for a capital letter.
const HEADERS: [&str; 8] = [
    // capnslog, Raft and gRPC in etcd 3.4
    "####-##-## ##:##:##.###### ? | ",
    "raft####/##/## ##:##:## ?",
    "INFO: ####/##/## ##:##:## ",
    "WARNING: ####/##/## ##:##:## ",
    "ERROR: ####/##/## ##:##:## ",
    // Go's `log`, logrus and `slog`
    "####/##/## ##:##:## ",
    "time=\"####-##-##T##:##:##*\" level=",
    "time=####-##-##T##:##:##* level=",
];

/// A report is over after this many log lines. They are those of the member's next process.
const HELD_LINES_MAX: usize = 1_000;

/// Whether a line is the first of a crash report of Go's runtime.
pub fn starts_report(line: &str) -> bool {
    REPORT_PREFIXES
        .iter()
        .any(|prefix| line.starts_with(prefix))
}

/// Whether this is the first line of a report, and its end follows in a later line.
pub fn starts_interrupted_report(line: &str) -> bool {
    starts_report(line) && find_log_line(line).is_some()
}

/// Whether the text starts as a logger's line does.
pub(crate) fn is_log_line(text: &str) -> bool {
    let is_json = text.starts_with(r#"{"level":""#)
        || text.starts_with(r#"{"time":""#) && text.contains(r#","level":""#);
    is_json
        || has_header(text, CONSOLE_HEADER)
        || HEADERS.iter().any(|header| has_header(text, header))
}

fn has_header(text: &str, header: &str) -> bool {
    let mut bytes = text.bytes().peekable();
    header.bytes().all(|expected| match expected {
        b'#' => bytes.next().is_some_and(|byte| byte.is_ascii_digit()),
        b'?' => bytes.next().is_some_and(|byte| byte.is_ascii_uppercase()),
        b'*' => {
            while bytes
                .next_if(|byte| b"0123456789.:+-Z".contains(byte))
                .is_some()
            {}
            true
        }
        _ => bytes.next() == Some(expected),
    })
}

/// The offset at which a log line starts in a line of output.
pub(crate) fn find_log_line(line: &str) -> Option<usize> {
    let mut offsets = line.char_indices().map(|(offset, _)| offset);
    offsets.find(|offset| is_log_line(&line[*offset..]))
}

/// Whether two lines are a frame of the stack trace in a console log entry. Unlike the runtime, zap prints neither
/// arguments nor offsets.
fn is_logged_frame(function: &str, location: &str) -> bool {
    let is_word = |text: &str| !text.is_empty() && !text.contains(char::is_whitespace);
    let file_and_line = location
        .strip_prefix('\t')
        .and_then(|rest| rest.rsplit_once(':'));
    is_word(function)
        && !function.ends_with(')')
        && find_log_line(function).is_none()
        && file_and_line.is_some_and(|(file, line)| is_word(file) && line.parse::<u32>().is_ok())
}

fn may_continue_report(line: &str) -> bool {
    line.is_empty()
        || line.ends_with(')')
        || CONTINUATIONS.iter().any(|prefix| line.starts_with(prefix))
}

/// Yields the lines of a process's output, with each crash report as the runtime printed it. The log lines that
/// interrupted a report follow it. All other lines are unchanged.
pub fn untangle<I: IntoIterator<Item = String>>(lines: I) -> impl Iterator<Item = String> {
    Untangled {
        lines: lines.into_iter().fuse().peekable(),
        ready: VecDeque::new(),
        report: None,
    }
}

struct Untangled<I: Iterator> {
    lines: Peekable<I>,
    ready: VecDeque<String>,
    report: Option<OpenReport>,
}

/// A report that may have more lines.
#[derive(Default)]
struct OpenReport {
    /// The start of a line that was interrupted.
    partial: String,
    /// The log lines since the report's start.
    held: Vec<String>,
    /// Whether the previous line of output ended with a log line.
    is_after_log: bool,
    /// Whether that log entry may continue with a stack trace.
    is_in_console_entry: bool,
}

impl<I: Iterator<Item = String>> Untangled<I> {
    fn end_report(&mut self) {
        if let Some(report) = self.report.take() {
            if !report.partial.is_empty() {
                self.ready.push_back(report.partial);
            }
            self.ready.extend(report.held);
        }
    }

    fn read(&mut self, mut line: String) {
        let is_mid_line = (self.report.as_ref()).is_some_and(|report| !report.partial.is_empty());
        if !is_mid_line && starts_report(&line) {
            self.end_report();
            self.report = Some(OpenReport::default());
        }
        let Some(report) = &mut self.report else {
            return self.ready.push_back(line);
        };

        if report.is_in_console_entry
            && let Some(location) = self.lines.next_if(|next| is_logged_frame(&line, next))
        {
            report.held.extend([line, location]);
        } else if let Some(offset) = find_log_line(&line) {
            let logged = line.split_off(offset);
            report.partial.push_str(&line);
            report.is_after_log = true;
            report.is_in_console_entry = has_header(&logged, CONSOLE_HEADER);
            report.held.push(logged);
        } else if is_mid_line || !report.is_after_log || may_continue_report(&line) {
            self.ready
                .push_back(std::mem::take(&mut report.partial) + &line);
            report.is_after_log = false;
            report.is_in_console_entry = false;
        } else {
            report.held.push(line);
            return self.end_report();
        }
        if report.held.len() >= HELD_LINES_MAX {
            self.end_report();
        }
    }
}

impl<I: Iterator<Item = String>> Iterator for Untangled<I> {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        while self.ready.is_empty() {
            let Some(line) = self.lines.next() else {
                self.end_report();
                break;
            };
            self.read(line);
        }
        self.ready.pop_front()
    }
}
