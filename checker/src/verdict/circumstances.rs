//! The details that tell failures of one kind apart. They are equal in all runs that have the same failure.

use serde::{Deserialize, Serialize};

use crate::history::{CrashWindow, FileOperation, Loss, is_default};

/// Every field is empty if it does not apply to the failure, and in verdicts before format 1.12.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Circumstances {
    /// When a member crashed or hung.
    #[serde(skip_serializing_if = "is_default")]
    pub phase: Option<FailurePhase>,
    /// How a process exited, such as `status 2`.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: String,
    /// Whether the process exited without a panic or a fatal line. Its last log line then says nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub is_silent: bool,
    /// Whether the crashing function is below the log lines that run directories before format 1.13 have. IDs made from
    /// those lack it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_site_deep: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub window: Option<Box<WindowIdentity>>,
    /// The action of a step that failed, or `start` if a member exited at its first start without a crash.
    #[serde(skip_serializing_if = "is_default")]
    pub step: String,
    /// What an expectation or a failed step observed, without numbers.
    #[serde(skip_serializing_if = "is_default")]
    pub observed: String,
    /// The functions in which goroutines of hung members were waiting for locks.
    #[serde(skip_serializing_if = "is_default")]
    pub blocked: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailurePhase {
    /// The cluster never served clients.
    Startup,
    Serving,
    /// The member was being stopped or removed.
    Shutdown,
}

/// A window of bad crash states. Unrelated bugs end in the same panic, so a window is identified by what its crash must
/// lose and, if a kill suffices, by the operations at its ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WindowIdentity {
    pub(crate) lost: Lost,
    pub(crate) needs_strict_model: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Lost {
    Unknown,
    Nothing {
        ends: [FileChange; 2],
        /// If false, `ends` are merely operations within the window.
        is_exact: bool,
    },
    /// The unsynced data of a file.
    Data(String),
    /// A directory operation. Its loss has many symptoms, depending on what the member has done since.
    Name(FileChange),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileChange {
    pub(crate) what: String,
    /// Innermost first; empty if the binary has no symbols.
    pub(crate) callers: Vec<String>,
}

impl WindowIdentity {
    pub fn of(window: &CrashWindow) -> Self {
        let change = |operation: &FileOperation, what| FileChange {
            what,
            callers: operation.functions.clone(),
        };
        let lost = match &window.lost {
            Some(Loss::Nothing) => Lost::Nothing {
                ends: [&window.first, &window.last].map(|end| change(end, end.path_pattern())),
                is_exact: window.is_exact,
            },
            Some(Loss::Change(lost)) if lost.changes_data() => Lost::Data(lost.change()),
            Some(Loss::Change(lost)) => Lost::Name(change(lost, lost.change())),
            _ => Lost::Unknown,
        };
        Self {
            lost,
            needs_strict_model: window.needs_strict_model,
        }
    }

    /// Names each operation by its innermost caller that two builds have in common, so that a refactoring does not make an
    /// old window look new.
    pub fn keep_common_caller(&mut self, is_common: impl Fn(&String) -> bool) {
        let changes = match &mut self.lost {
            Lost::Nothing { ends, .. } => ends.as_mut_slice(),
            Lost::Name(change) => std::slice::from_mut(change),
            Lost::Unknown | Lost::Data(_) => return,
        };
        for change in changes {
            change.callers.retain(&is_common);
            change.callers.truncate(1);
        }
    }
}

/// Removes what differs from run to run in a message: indexes, addresses, IDs, durations and members' names.
pub fn constant_words(text: &str) -> String {
    let mut words = Vec::new();
    let mut follows_number = false;
    for word in text.split(|letter: char| !letter.is_alphanumeric() && letter != '_') {
        let is_number = word.contains(|letter: char| letter.is_ascii_digit());
        let is_unit = follows_number && matches!(word, "µs" | "ms" | "s");
        if !word.is_empty() && !is_number && !is_unit {
            words.push(word);
        }
        follows_number = is_number;
    }
    words.join(" ")
}
