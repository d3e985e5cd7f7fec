//! The result of restarting members from the states that a crash could have left.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Loss, MachineProblem, MissingSync, is_default};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashStates {
    /// The recorded operations that changed a file or made it durable.
    pub operations: u64,
    /// The states that were derived from them.
    pub states: u64,
    /// The states from which a member was restarted and judged.
    pub restarted: u64,
    /// How many of those resulted from a second crash, during a recovery.
    pub second_crashes: u64,
    /// The votes, append responses and acknowledged changes that were compared with what was durable.
    pub promises: u64,
    /// The different shapes that the members' states have. From format 1.17 on, as are the next five fields.
    #[serde(skip_serializing_if = "is_default")]
    pub shapes: u64,
    /// The shapes of which a state was restarted and judged.
    #[serde(skip_serializing_if = "is_default")]
    pub restarted_shapes: u64,
    /// The commits of databases that were compared with another at the same consistent index.
    #[serde(skip_serializing_if = "is_default")]
    pub commits: u64,
    /// Why some commits were not compared, if any were not.
    #[serde(skip_serializing_if = "is_default")]
    pub without_commits: String,
    /// The renames that were checked for missing syncs.
    #[serde(skip_serializing_if = "is_default")]
    pub renames: u64,
    /// Describes each missing sync from whose state a member recovered.
    #[serde(skip_serializing_if = "is_default")]
    pub harmless_syncs: Vec<String>,
    /// The constants that were changed in the members' memory.
    pub shrunk: Vec<String>,
    /// The numbers of chosen states that were not compared with the cluster, by reason. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub uncompared: Vec<(Uncompared, u64)>,
    /// Those of them in which the member was not seen to start, by the reason's text.
    pub not_judged: BTreeMap<String, u64>,
    /// The others, which were judged only by whether the member started.
    pub not_compared: BTreeMap<String, u64>,
    /// Why the messages to peers were not judged, if they were not.
    #[serde(skip_serializing_if = "is_default")]
    pub without_promises: String,
    /// Whether restarted members were compared only by their keys, because the store is not etcd. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub compares_only_keys: bool,
    /// Why the recording ended before the run, if it did.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_early: String,
    /// Why the search is incomplete, such as a write that the recording could not see.
    #[serde(skip_serializing_if = "is_default")]
    pub inconclusive: String,
    /// Whether a signal ended the restarts before all sampled states had their turn. From format 1.18 on.
    #[serde(skip_serializing_if = "is_default")]
    pub was_interrupted: bool,
    /// Listed only under the strict model. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_syncs: Vec<MissingSync>,
    pub windows: Vec<CrashWindow>,
    pub strips: Vec<CrashStrip>,
}

/// Why a restarted member was not compared with the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Uncompared {
    /// It had acknowledged and served nothing before the crash.
    NoData,
    Removed,
    /// A store other than etcd waits for its peers, or has a CORRUPT alarm.
    DoesNotServeAlone,
    /// The records lack keys, as with a preload.
    KeysNotRecorded,
    /// Its keys differ from those of one valid order of the history, and there may be others.
    KeysAmbiguous,
    NoLog,
    NoReference,
    /// It may have elected itself, or expired a lease.
    ReadTooLate,
    /// It did not serve in time, and was waiting for a processor or the disk.
    Starved,
    /// gauntlet was suspended while the member ran. From format 1.18 on.
    Suspended,
    Machine {
        problem: MachineProblem,
    },
    Unreadable {
        error: String,
    },
    /// Too many earlier members did not serve in time. A newer format's reasons are read as this one.
    #[serde(other)]
    NotTried,
}

impl Uncompared {
    /// Whether the member was seen to start.
    pub fn has_started(&self) -> bool {
        matches!(
            self,
            Self::NoData
                | Self::DoesNotServeAlone
                | Self::KeysNotRecorded
                | Self::KeysAmbiguous
                | Self::NoLog
        )
    }
}

impl fmt::Display for Uncompared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoData => "it had no data yet",
            Self::Removed => "the member was not part of the cluster",
            Self::DoesNotServeAlone => "it does not serve without its peers",
            Self::KeysNotRecorded => "the history does not determine its keys",
            Self::KeysAmbiguous => {
                "its keys are unexpected, but a timed-out write or an expiry may explain them"
            }
            Self::NoLog => "the cluster's log could not be rebuilt",
            Self::NoReference => "a member that never crashed could not be read",
            Self::ReadTooLate | Self::Starved => "the machine was too slow",
            Self::Suspended => "gauntlet was suspended",
            Self::Machine {
                problem: MachineProblem::DiskFull,
            } => "the temporary directory was full: free some space in TMPDIR",
            Self::Machine { problem } => return f.write_str(&problem.describe("the member")),
            Self::Unreadable { error } => error,
            Self::NotTried => "earlier members did not serve in time",
        })
    }
}

/// Consecutive operations after which a crash has the same bad result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashWindow {
    pub member: String,
    /// What went wrong in the window's *example*: the one bad state that is reported, and may be kept.
    pub problem: CrashProblem,
    /// The operation that the example's crash follows, with the time of that crash. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub example: Option<FileOperation>,
    /// How to see the problem of a kept state without gauntlet, if that is possible. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub query: Option<CrashQuery>,
    /// The kinds of crash that left bad states, such as `kill`.
    pub crashes: Vec<String>,
    /// The number of bad states that were found.
    pub bad_states: u64,
    /// The number of steps that had begun before the first of them.
    pub steps_before: u64,
    pub first: FileOperation,
    pub last: FileOperation,
    /// Whether the states next to the window were judged too. Otherwise it may be wider.
    pub is_exact: bool,
    /// For a window within a recovery: the kind of the earlier crash, and the operation that it followed.
    #[serde(skip_serializing_if = "is_default")]
    pub first_crash: Option<(String, FileOperation)>,
    /// Whether the cluster may have had only one voter. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub has_one_voter: Option<bool>,
    /// The most changes that were acknowledged one after another while none of them was durable. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub loss_depth: usize,
    /// What went wrong when the member was started in the same way on an intact directory, if anything.
    #[serde(skip_serializing_if = "is_default")]
    pub failed_control: Option<CrashProblem>,
    /// `None` if neither a kill nor the loss of one change was seen to suffice. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub lost: Option<Loss>,
    /// Whether the same crash is harmless or impossible under the default model of the disk. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_strict_model: bool,
    /// A sentence that names the rows in which the window's commit differs from another at the same index. From format 1.17 on.
    #[serde(skip_serializing_if = "is_default")]
    pub wrong_rows: String,
    /// The member of that other commit or snapshot, if either can be the wrong one. From format 1.17 on.
    #[serde(skip_serializing_if = "is_default")]
    pub tied_with: Option<String>,
    /// Whether the run directory has one of the bad states.
    pub is_kept: bool,
    /// The operations before and in the window. Long windows have only their ends.
    pub around: Vec<FileOperation>,
}

impl CrashStates {
    pub fn add_uncompared(&mut self, reason: &Uncompared) {
        match self
            .uncompared
            .iter_mut()
            .find(|(other, _)| other == reason)
        {
            Some((_, count)) => *count += 1,
            None => self.uncompared.push((reason.clone(), 1)),
        }
        let by_text = if reason.has_started() {
            &mut self.not_compared
        } else {
            &mut self.not_judged
        };
        *by_text.entry(reason.to_string()).or_default() += 1;
    }

    /// The window that a finding of this kind, member and time reports.
    pub fn window(&self, kind: &str, members: &[String], at: Option<u64>) -> Option<&CrashWindow> {
        self.windows.iter().find(|window| {
            window.problem.kind == kind
                && members.contains(&window.member)
                && at == Some(window.at())
        })
    }
}

impl CrashWindow {
    /// The time of the window's end. For a window within a recovery, that of the first crash.
    pub fn at(&self) -> u64 {
        self.first_crash
            .as_ref()
            .map_or(self.last.at, |(_, before)| before.at)
    }

    /// Whether a crash does the harm. Otherwise the recording itself is wrong, and no restart needs to show that.
    pub fn is_about_crash(&self) -> bool {
        !["wrong-commit", "wrong-snapshot", "missing-sync"].contains(&self.problem.kind.as_str())
    }

    /// The operation that the reported crash follows.
    pub fn crashed_after(&self) -> &FileOperation {
        self.example.as_ref().unwrap_or(&self.first)
    }

    /// The time of the reported crash. For a window within a recovery, that of the first crash.
    pub fn crashed_at(&self) -> u64 {
        self.first_crash
            .as_ref()
            .map_or(self.crashed_after().at, |(_, before)| before.at)
    }
}

/// A search in the output of etcdctl, or in etcd's log, whose result is wrong on a kept state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashQuery {
    /// The member accepts Raft messages only with this ID, in hexadecimal.
    pub cluster_id: String,
    /// The arguments of etcdctl. Empty if the log is searched.
    pub etcdctl: Vec<String>,
    /// A pattern for `grep -o`.
    pub pattern: String,
    /// What it matches on the kept state, and on a sound member. Either may be empty.
    pub wrong: String,
    pub right: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashProblem {
    /// The name of the kind of finding.
    pub kind: String,
    /// The part of the member's state that is wrong.
    #[serde(skip_serializing_if = "is_default")]
    pub field: String,
    /// What the member did, as a sentence.
    pub text: String,
    /// The Raft index at which it differs from the reference. From format 1.11 on.
    #[serde(skip_serializing_if = "is_default")]
    pub index: Option<u64>,
    /// The last log lines of a member that exited.
    #[serde(skip_serializing_if = "is_default")]
    pub lines: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileOperation {
    /// Counts the operations of a process, from 1.
    pub number: u64,
    pub at: u64,
    /// For example `write`, `sync` or `rename`.
    pub verb: String,
    pub path: String,
    /// The earlier path, if it is a rename. From format 1.17 on.
    #[serde(skip_serializing_if = "is_default")]
    pub renamed_from: String,
    /// The store's functions that made the call, innermost first.
    pub functions: Vec<String>,
    /// Whether any of its crash states was bad; `None` if none was judged.
    #[serde(skip_serializing_if = "is_default")]
    pub is_bad: Option<bool>,
}

/// The operations of one process. Each has one character in both texts, or several share one if there are many.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashStrip {
    pub member: String,
    pub from: u64,
    pub until: u64,
    pub operations: u64,
    /// `w` for a write, `s` for a sync and `d` for a directory operation.
    pub verbs: String,
    /// `x` for a bad state, `o` if all judged states were good, and `.` if none was judged.
    pub results: String,
}
