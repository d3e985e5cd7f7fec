//! The state of one traced thread, and what `/proc` reports about it.

use std::time::{Duration, Instant};

use crate::trace::{ArmId, Returns};

/// What is done when a changed system call ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum AtExit {
    Answer(i64),
    /// Its third argument is put back; the kernel's ABI preserves it.
    Third(u64),
}

/// One arm's hold of one thread.
pub(super) struct Hold {
    pub(super) arm: ArmId,
    pub(super) name: String,
    pub(super) since: Instant,
    pub(super) until: Instant,
    /// Processor time of the whole process when it began.
    pub(super) cpu: Duration,
}

/// A held thread: by whom, and what is left to do.
pub(super) struct Held {
    pub(super) holds: Vec<Hold>,
    pub(super) next: Next,
}

/// How a thread goes on from a point.
pub(super) enum Next {
    /// Executes the function, or leaves it at once.
    Code {
        address: u64,
        skip: Option<(Returns, bool)>,
    },
    /// Enters or leaves the system call, changed.
    Syscall(Change),
}

/// What is changed of a system call.
#[derive(Default)]
pub(super) struct Change {
    pub(super) at_exit: Option<AtExit>,
    /// Entry: it is not made.
    pub(super) suppress: bool,
    /// Entry: it writes no more than this.
    pub(super) count: Option<u64>,
    /// Exit: what it answers.
    pub(super) answer: Option<i64>,
}

pub(super) enum State {
    Running,
    /// In a group-stop that is not ours to end.
    Listening,
    /// At a point, until its holds end.
    Held(Box<Held>),
    /// Stopped with its news in the queue, while the world stops.
    Parked,
    /// At a point, killed.
    Doomed,
}

pub(super) struct Thread {
    pub(super) state: State,
    /// A stop was asked for that has not come yet.
    pub(super) interrupted: bool,
    /// What is left to do when its system call ends.
    pub(super) at_exit: Option<AtExit>,
}

impl Thread {
    pub(super) fn new() -> Self {
        Self {
            state: State::Running,
            interrupted: false,
            at_exit: None,
        }
    }
}

/// The process's start time (proc_pid_stat(5), field 22); none if it is gone.
pub(super) fn birth(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(") ")?;
    if rest.starts_with(['Z', 'X']) {
        return None;
    }
    rest.split(' ').nth(19)?.parse().ok()
}

/// A thread's state (proc_pid_stat(5), field 3).
pub(super) fn state(pid: i32, tid: i32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// The process that traces a thread; 0 if none does.
pub(super) fn tracer_of(pid: i32, tid: i32) -> Option<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("TracerPid:"))?;
    line.trim().parse().ok()
}
