//! The unsynced changes that a crash can lose.

use serde::{Deserialize, Serialize};

use super::{CrashWindow, FileOperation};

/// Functions through which many different operations pass, without any trailing number.
const GENERAL_FUNCTIONS: [&str; 10] = [
    "Commit",
    "End",
    "ForceCommit",
    "Sync",
    "Unlock",
    "deferwrap",
    "func",
    "run",
    "start",
    "sync",
];

/// The least that a crash must lose to leave a bad state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    /// A kill suffices.
    Nothing,
    /// This directory operation, or the file's data from this operation on.
    Change(FileOperation),
}

/// A kind of change that was not yet durable at a rename, a removal, the sync of another file, or an acknowledgement.
/// Most are harmless.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MissingSync {
    pub change: String,
    pub before: String,
}

impl MissingSync {
    pub fn new(change: &str, before: &str) -> Self {
        Self {
            change: change.into(),
            before: before.into(),
        }
    }
}

impl FileOperation {
    pub fn changes_data(&self) -> bool {
        matches!(self.verb.as_str(), "write" | "truncate" | "allocate")
    }

    /// The path with a `*` for each part that differs between runs.
    pub fn path_pattern(&self) -> String {
        let mut pattern = String::new();
        for part in self.path.split_inclusive(['/', '.']) {
            let name = part.trim_end_matches(['/', '.']);
            let has_number = name.contains(|letter: char| letter.is_ascii_digit());
            pattern += if has_number { "*" } else { name };
            pattern += &part[name.len()..];
        }
        pattern
    }

    /// The innermost function that says why the operation was made.
    pub fn caller(&self) -> Option<&str> {
        self.functions.iter().map(String::as_str).find(|function| {
            let name = function.rsplit('.').next().unwrap_or_default();
            let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
            // The package `schema` only encodes rows.
            !stem.is_empty()
                && !GENERAL_FUNCTIONS.contains(&stem)
                && !function.starts_with("schema.")
        })
    }

    /// The words followed by the [caller](Self::caller), if there is one.
    pub fn with_caller(&self, words: &str) -> String {
        match self.caller() {
            Some(function) => format!("{words} in {function}"),
            None => words.to_owned(),
        }
    }

    /// Names the change in the same way in all runs and builds, such as "the rename to member/wal/*.wal".
    pub fn change(&self) -> String {
        let noun = match self.verb.as_str() {
            _ if self.changes_data() => "the unsynced data of",
            "rename" => "the rename to",
            "remove" => "the removal of",
            _ => "the creation of",
        };
        format!("{noun} {}", self.path_pattern())
    }

    /// Like [`Self::change`], with the function that made a directory operation.
    pub fn change_with_caller(&self) -> String {
        match self.functions.first() {
            Some(function) if !self.changes_data() => format!("{} in {function}", self.change()),
            _ => self.change(),
        }
    }
}

impl CrashWindow {
    pub fn lost_change(&self) -> Option<&FileOperation> {
        match &self.lost {
            Some(Loss::Change(change)) => Some(change),
            _ => None,
        }
    }

    /// Sentences about what the crash must lose, and on which file systems it can.
    pub fn describe_loss(&self) -> Option<String> {
        let change = self.lost_change();
        let model = match change {
            None if !self.needs_strict_model => return None,
            Some(_) if !self.needs_strict_model => {
                "The default disk model, which follows ext4, allows that."
            }
            Some(change) if change.changes_data() => {
                "This needs the strict disk model: it can happen on XFS, and on ext4 only with noauto_da_alloc."
            }
            _ => {
                "This needs the strict disk model: it can happen on file systems that reorder directory operations, such as \
                 btrfs and ext2, but not on ext4 with its journal."
            }
        };
        Some(match change {
            Some(change) => format!("The crash loses {}. {model}", change.change_with_caller()),
            None => model.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_named_without_the_numbers_in_its_path() {
        for (verb, path, expected) in [
            ("rename", "wal/000a-001f.wal", "the rename to wal/*.wal"),
            (
                "write",
                "snap/db.tmp.81",
                "the unsynced data of snap/db.tmp.*",
            ),
        ] {
            let operation = FileOperation {
                verb: verb.into(),
                path: path.into(),
                ..FileOperation::default()
            };
            assert_eq!(operation.change(), expected);
        }
    }
}
