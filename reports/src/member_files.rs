//! The parts of the members' logs and data directories that a report shows.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What the harness read from `members/` of a run directory. Secrets are already removed, but the text is unescaped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFiles {
    /// The log entries of all members, ordered by time.
    pub logs: Vec<LogEntry>,
    /// The number of log entries omitted because of the size limit. Those nearest to the findings are kept.
    pub omitted_log_lines: usize,
    /// The Raft entries around a divergence, ordered by index.
    pub raft_entries: Vec<RaftEntry>,
    /// The goroutines of hung members, ordered by member.
    pub stacks: Vec<StackGroup>,
}

/// A log line, with the lines without a timestamp that follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// Nanoseconds since the start of the run.
    pub at: u64,
    pub member: String,
    pub level: LogLevel,
    /// The source location, such as `mvcc/kvstore.go:393`.
    pub caller: Option<String>,
    pub message: String,
    /// The structured fields as `name=value` on one line, followed by any further lines, such as a stack trace.
    pub fields: String,
    pub event: Option<LogEvent>,
}

impl LogEntry {
    /// What repetitions of a message have in common: the start of its text and of its error, without numbers, IDs and
    /// quoted text.
    pub fn kind(&self) -> String {
        let unquoted = self.message.split('"').next().unwrap_or_default();
        let (_, error) = self.fields.split_once("error=").unwrap_or_default();
        let error = error
            .split_whitespace()
            .take_while(|word| !word.contains(['=', '"']));
        let words = unquoted.split_whitespace().chain(error);
        let constant = words.filter(|word| !word.contains(|char: char| char.is_ascii_digit()));
        constant.flat_map(str::chars).take(100).collect()
    }

    /// Splits `fields` into the structured fields and the further lines.
    pub(crate) fn split_fields(&self) -> (&str, &str) {
        self.fields.split_once('\n').unwrap_or((&self.fields, ""))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    Debug,
    #[default]
    Info,
    Warn,
    Error,
    /// A panic or a fatal error.
    Fatal,
}

impl LogLevel {
    pub fn label(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }
}

/// A change of a member's state that a log entry reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogEvent {
    SnapshotSaved,
    SnapshotSent,
    SnapshotInstalled,
    Compaction,
    Defragmentation,
    Election,
    Alarm,
    /// The member loaded its state from disk after a restart.
    Recovery,
    /// The member deleted an old WAL file.
    WalPurged,
}

impl LogEvent {
    pub fn label(self) -> &'static str {
        match self {
            Self::SnapshotSaved => "snapshot saved",
            Self::SnapshotSent => "snapshot sent",
            Self::SnapshotInstalled => "snapshot installed",
            Self::Compaction => "compaction",
            Self::Defragmentation => "defragmentation",
            Self::Election => "election",
            Self::Alarm => "alarm",
            Self::Recovery => "recovery",
            Self::WalPurged => "WAL file purged",
        }
    }
}

/// An entry of the members' WALs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftEntry {
    pub index: u64,
    pub term: u64,
    /// When a member first reported the entry as applied, in nanoseconds since the start of the run.
    pub at: Option<u64>,
    /// The members whose WAL has the entry.
    pub members: Vec<String>,
    /// A description of the entry's request.
    pub text: String,
    /// Whether the members' data first differs at this entry.
    pub is_divergent: bool,
}

/// Goroutines of a hung member that have the same state and stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackGroup {
    pub member: String,
    pub count: usize,
    /// Go's name for the state, such as `select`.
    pub state: String,
    pub is_blocked_on_lock: bool,
    /// The innermost frames, without those of Go's runtime.
    pub frames: Vec<StackFrame>,
}

impl StackGroup {
    /// The innermost three functions outside package `sync`, each followed by its caller.
    pub(crate) fn callers(&self) -> String {
        let functions = self.frames.iter().map(|frame| frame.function.as_str());
        let own = functions.filter(|function| !function.starts_with("sync."));
        Vec::from_iter(own.take(3)).join(" ← ")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StackFrame {
    pub function: String,
    /// The source file and line.
    pub location: String,
}

impl fmt::Display for StackFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.function, self.location)
    }
}
