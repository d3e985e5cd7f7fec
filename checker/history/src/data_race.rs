//! Reads the reports of Go's race detector.
//!
//! A report has two memory accesses, each with its stack, and then says where their goroutines were created. The
//! process goes on running, and its log lines can interrupt the report anywhere. A run records the accesses as one
//! fatal log line, whose text has line breaks.

use std::fmt;

use super::crash_report::{find_log_line, starts_report};
use super::go_trace::{Frame, parse_frames};

const HEADER: &str = "WARNING: DATA RACE";
const LAST_LINE: &str = "==================";

/// The rest of a longer report is not kept.
const REPORT_BYTES_MAX: usize = 128 << 10;

/// Whether a line is the start of a report, or all of one.
pub fn starts_race(line: &str) -> bool {
    line.starts_with(HEADER)
}

/// Whether a line comes after the accesses of the report that precedes it.
pub fn ends_race(line: &str) -> bool {
    line.starts_with("Goroutine ") || line.starts_with(LAST_LINE) || starts_report(line)
}

/// Yields the lines of a process's output, with the accesses of each report as one line. The log lines that interrupted
/// a report precede it.
pub fn join_races(lines: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    let mut lines = lines.fuse().peekable();
    let mut report = String::new();
    std::iter::from_fn(move || {
        loop {
            let is_open = !report.is_empty();
            let is_over = |line: &String| {
                ends_race(line) || starts_race(line) || report.len() > REPORT_BYTES_MAX
            };
            if is_open && lines.peek().is_none_or(is_over) {
                return Some(std::mem::take(&mut report).trim_end().to_owned());
            }
            let mut line = lines.next()?;
            if !is_open && !starts_race(&line) {
                return Some(line);
            }
            let logged = find_log_line(&line).map(|offset| line.split_off(offset));
            report.push_str(&line);
            if logged.is_some() {
                return logged;
            }
            report.push('\n');
        }
    })
}

/// One of the two accesses of a data race.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// `read` or `write`.
    pub kind: &'static str,
    /// The stack, innermost call first. It omits Go's standard library, unless it has nothing else.
    pub frames: Vec<Frame>,
}

impl Access {
    fn parse(paragraph: &str) -> Option<Self> {
        let mut lines = paragraph.lines().skip_while(|line| starts_race(line));
        let (kind, _) = lines.next()?.split_once(" at 0x")?;
        let is_write = kind.to_lowercase().ends_with("write");
        let mut frames = parse_frames(lines);
        if !frames.iter().all(Frame::is_standard_library) {
            frames.retain(|frame| !frame.is_standard_library());
        }
        Some(Self {
            kind: if is_write { "write" } else { "read" },
            frames,
        })
    }
}

/// The alternate form has the function's file and line.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a {} in ", self.kind)?;
        match self.frames.first() {
            Some(frame) if f.alternate() => frame.fmt(f),
            Some(frame) => f.write_str(frame.symbol()),
            None => f.write_str("an unknown function"),
        }
    }
}

/// The accesses of a report, with a read first. Their order does not depend on which of them came first. There are fewer
/// than two if the report was cut short, or if a release of gauntlet recorded only its first line.
pub fn accesses(report: &str) -> Vec<Access> {
    let paragraphs = report.split("\n\n");
    let mut accesses: Vec<_> = paragraphs.filter_map(Access::parse).take(2).collect();
    accesses.sort_by_cached_key(ToString::to_string);
    accesses
}

/// A line that identifies a data race. It is the same for all callers of the two functions.
pub fn race_message(report: &str) -> String {
    let accesses = accesses(report);
    let accesses: Vec<_> = accesses.iter().map(ToString::to_string).collect();
    if accesses.is_empty() {
        return HEADER.to_owned();
    }
    format!("{HEADER}: {}", accesses.join(" and "))
}
