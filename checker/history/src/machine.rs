//! Problems of the test machine that make a member fail through no fault of the store.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MachineProblem {
    DiskFull,
    TooManyOpenFiles,
    OutOfMemory,
    TooManyThreads,
    AddressInUse,
    /// A SIGKILL or SIGXCPU that the plan did not send.
    Killed,
}

/// Error messages of the C library and of Go's and Rust's runtimes, in lower case.
const MESSAGES: [(&str, MachineProblem); 15] = [
    ("file too large", MachineProblem::DiskFull),
    ("no space left on device", MachineProblem::DiskFull),
    ("disk quota exceeded", MachineProblem::DiskFull),
    ("too many open files", MachineProblem::TooManyOpenFiles),
    (
        "no file descriptors available",
        MachineProblem::TooManyOpenFiles,
    ),
    ("out of memory", MachineProblem::OutOfMemory),
    ("cannot allocate memory", MachineProblem::OutOfMemory),
    ("memory allocation of ", MachineProblem::OutOfMemory),
    (
        "fatal error: failed to reserve",
        MachineProblem::OutOfMemory,
    ),
    (
        "failed to create new os thread",
        MachineProblem::TooManyThreads,
    ),
    ("fatal error: newosproc", MachineProblem::TooManyThreads),
    ("pthread_create failed", MachineProblem::TooManyThreads),
    ("failed to spawn thread", MachineProblem::TooManyThreads),
    ("address already in use", MachineProblem::AddressInUse),
    ("address in use", MachineProblem::AddressInUse),
];

impl MachineProblem {
    /// The problem that a line of a member's log reports, if any.
    pub fn in_log_line(line: &str) -> Option<Self> {
        let line = line.to_ascii_lowercase();
        let mut messages = MESSAGES.into_iter();
        messages.find_map(|(message, problem)| line.contains(message).then_some(problem))
    }

    /// The limit on processes or memory that one of gauntlet's own errors or panics reports, if any.
    pub fn in_own_error(message: &str) -> Option<Self> {
        // `fork` and `pthread_create` fail with EAGAIN.
        if message.contains("Resource temporarily unavailable") {
            Some(Self::TooManyThreads)
        } else {
            message
                .contains("Cannot allocate memory")
                .then_some(Self::OutOfMemory)
        }
    }

    /// The problem and its remedy, for a member of this name.
    pub fn describe(self, member: &str) -> String {
        match self {
            Self::DiskFull => format!(
                "the machine's disk was full for {member}, and no fault filled it; free some space or pass --out, and check `ulimit -f`"
            ),
            Self::TooManyOpenFiles => {
                format!("{member} ran out of file descriptors; raise `ulimit -n`")
            }
            Self::OutOfMemory => {
                format!(
                    "the machine had no memory left for {member}; run fewer jobs at a time, and check `ulimit -v` and `ulimit -d`"
                )
            }
            Self::TooManyThreads => format!(
                "the machine did not let {member} create a thread or process; raise `ulimit -u` or the limit on pids, and check `ulimit -v` and `ulimit -d`"
            ),
            Self::AddressInUse => {
                format!("another process had taken an address of {member}; run it again")
            }
            Self::Killed => format!(
                "{member} was killed by a signal that the plan did not send, such as the SIGKILL of the kernel's OOM killer; see `dmesg` and `ulimit -t`"
            ),
        }
    }
}

/// A machine problem that affected one process of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exhaustion {
    pub at: u64,
    pub member: String,
    pub pid: u32,
    pub problem: MachineProblem,
    /// The log line or measurement that shows the problem.
    pub evidence: String,
}
