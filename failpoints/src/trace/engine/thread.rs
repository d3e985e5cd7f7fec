//! The state of one traced thread, and what `/proc` reports about it.

use std::time::{Duration, Instant};

use crate::trace::{ArmId, Returns};

/// The register change to apply when a modified system call returns.
#[derive(Clone, Copy, Debug)]
pub(super) enum AtExit {
    ReturnValue(i64),
    /// Restores the call's third argument register to this value, because the program expects a system call to preserve
    /// it.
    ThirdArgument(u64),
}

/// One fault that keeps one thread stopped.
pub(super) struct Hold {
    pub(super) arm: ArmId,
    pub(super) name: String,
    pub(super) since: Instant,
    pub(super) until: Instant,
    /// The CPU time that the whole process had used when the fault stopped this thread.
    pub(super) cpu: Duration,
}

/// A thread that faults keep stopped, and the action to take when they release it.
pub(super) struct Held {
    pub(super) holds: Vec<Hold>,
    pub(super) next: ResumeAction,
}

/// The action with which a thread resumes from a failpoint.
pub(super) enum ResumeAction {
    /// The thread executes the function, or returns from it immediately.
    Code {
        address: u64,
        skip: Option<(Returns, bool)>,
    },
    /// The thread enters or leaves the system call, with a modification.
    Syscall(SyscallChange),
}

#[derive(Default)]
pub(super) struct SyscallChange {
    pub(super) at_exit: Option<AtExit>,
    /// Whether to skip the system call. Applies when the thread enters the call.
    pub(super) suppress: bool,
    /// The maximum number of bytes that the system call may write. Applies when the thread enters the call.
    pub(super) count: Option<u64>,
    /// The value that replaces the system call's return value.
    pub(super) result: Option<i64>,
}

pub(super) enum State {
    Running,
    /// The thread is stopped by job control, such as SIGSTOP (a ptrace group-stop). The tracer must not resume it.
    Listening,
    /// The thread is stopped at a failpoint until every fault that holds it releases it.
    Held(Box<Held>),
    /// The thread is stopped with its wait status queued, while another thread is single-stepped.
    Parked,
    /// The thread is stopped at a failpoint with SIGKILL pending.
    Killed,
}

pub(super) struct Thread {
    pub(super) state: State,
    /// Whether the tracer has sent `PTRACE_INTERRUPT` and the thread has not stopped yet.
    pub(super) interrupted: bool,
    /// The change to apply when the current system call returns.
    pub(super) at_exit: Option<AtExit>,
    /// Whether the thread belongs to a child process, which is recorded but has no faults.
    pub(super) is_of_child: bool,
}

impl Thread {
    pub(super) fn new() -> Self {
        Self {
            state: State::Running,
            interrupted: false,
            at_exit: None,
            is_of_child: false,
        }
    }
}

/// The process's start time (proc_pid_stat(5), field 22); `None` if it has exited.
pub(super) fn start_time(pid: i32) -> Option<u64> {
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

/// Whether a thread is in a system call that creates a thread, or has begun to run again (proc_pid_syscall(5)).
pub(super) fn may_be_cloning(pid: i32, tid: i32) -> bool {
    let call = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/syscall"));
    let call = call.unwrap_or_default();
    let number = call.split(' ').next().and_then(|text| text.parse().ok());
    matches!(number, Some(libc::SYS_clone | libc::SYS_clone3)) || call.starts_with("running")
}

/// The process that traces a thread; 0 if none does.
pub(super) fn tracer_of(pid: i32, tid: i32) -> Option<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("TracerPid:"))?;
    line.trim().parse().ok()
}
