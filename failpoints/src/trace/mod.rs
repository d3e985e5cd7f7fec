//! Injects faults into a running, unmodified binary at a function or at a system call on a path.
//!
//! Each traced process gets its own [`Tracer`] process (`… __trace`), because ptrace(2) binds a tracee to one thread,
//! and because a tracer and the harness would consume each other's wait statuses. The tracer is attached only while a
//! fault is armed. It detaches when the last one is disarmed, leaving no breakpoint and no stopped thread.
//! Only a tracer that [records](crate::recording) stays attached.
//!
//! # Code points
//!
//! A breakpoint is an `int3` byte, which costs nothing until it is hit. To step over one, the tracer stops all other
//! threads so that none can miss it.
//! **If a tracer is killed by SIGKILL, the kernel detaches but leaves the breakpoints.** The harness immediately
//! starts another tracer to remove them. A thread that hits one during those milliseconds, or that was held at one,
//! crashes the process with SIGTRAP. If the harness is killed, the tracer removes them itself.
//!
//! A Go function whose stack is too small jumps to `morestack` and restarts. The restart belongs to the same call and
//! is not counted as a hit. To detect it, the tracer single-steps through the function's stack check after each hit,
//! with signals blocked, and records whether the function will restart in the same goroutine.
//!
//! # Holding a Go thread
//!
//! A thread held in user code keeps its P (the Go scheduler's processor), and a stop-the-world pause waits for it, so
//! start the member with `GOMAXPROCS=8 GOGC=off`. A thread held in a system call releases its P. [`Event::Released`]
//! reports whether other threads made progress.
//!
//! # System calls
//!
//! While a [`Point::Syscall`] is armed, every system call of every thread stops twice, whether or not it matches. This
//! slows the process down; code points do not.
//!
//! # Cleanup
//!
//! All faults are disarmed when the [`Tracer`] is dropped, the harness exits, or the traced process execs another
//! program ([`Event::Exec`]). If the tracer process is killed, held threads resume.
//!
//! Linux on x86-64 only; elsewhere [`Tracer::start`] returns [`TraceError::Unsupported`].
//!
//! Sources: ptrace(2), proc(5), signal(7), Go's `cmd/internal/obj/x86/obj6.go`
//! (stack check) and `src/cmd/compile/abi-internal.md` (goroutine in R14).

mod client;
#[cfg(target_arch = "x86_64")]
mod engine;
mod probe;
mod sys;
mod wire;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use client::{Tracer, Tracers};
pub use probe::{probe_code, probe_syscalls};
pub use sys::let_anyone_trace;

/// Runs a tracer if this process was started as one (`… __trace <parent pid> <pid> …`); otherwise returns.
///
/// Call it first in `main`, next to [`launcher_main`](crate::process::launcher_main).
pub fn tracer_main() {
    let Some(args) = crate::helper::arguments(wire::SUBCOMMAND) else {
        return;
    };
    let mut args = args.peekable();
    if args.peek().is_some_and(|arg| arg == wire::TARGET) {
        probe::target();
    }
    #[cfg(target_arch = "x86_64")]
    engine::main(args);
    #[cfg(not(target_arch = "x86_64"))]
    std::process::exit(2);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ArmId(pub(crate) u64);

/// A fault to arm: its location, its action, and the hits on which it triggers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arm {
    pub name: String,
    pub point: Point,
    /// The number of the first hit that triggers the action, counted from 1. A hit is a thread reaching the point.
    pub hit: u64,
    /// The number of hits that trigger the action; 0 means no limit. Other hits are only reported. A fault that holds
    /// threads at a breakpoint removes the breakpoint after its last hold, because every hit stops all threads.
    pub times: u64,
    /// Restricts a fault to certain callers: a hit counts only if one of the 32 innermost return addresses on the
    /// stack is in one of these ranges. Empty means any caller. Needs frame pointers, which Go on amd64 has had since
    /// 1.7.
    pub called_from: Vec<Range<u64>>,
    pub act: Act,
    /// Whether to report each address only once, with [`Event::Reached`], and then remove its breakpoint. Thousands of
    /// breakpoints then cost almost nothing once the hot code has been hit. Does not apply to system calls.
    pub once: bool,
    /// Whether the function to skip is a Go function. If so, skipping it also zeroes every result register except the
    /// first. A C function's caller expects one of those registers to be preserved.
    pub go: bool,
}

impl Arm {
    /// A fault that triggers on every hit, from any caller.
    pub fn new(name: impl Into<String>, point: Point, act: Act) -> Self {
        Self {
            name: name.into(),
            point,
            hit: 1,
            times: 0,
            called_from: Vec::new(),
            act,
            once: false,
            go: false,
        }
    }
}

/// The settings of [`Tracer::delay`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Delays {
    pub seed: u64,
    /// The longest hold.
    pub longest: Duration,
    /// How many threads may be held at once.
    pub threads: u32,
    /// The sum of all holds, in percent of the elapsed time.
    pub budget_percent: u32,
    /// The same for the holds of one goroutine.
    pub goroutine_budget_percent: u32,
    /// The start and end of the function that calls the handlers of requests. If it is known, only they get the longest holds.
    pub request_handler: Option<(u64, u64)>,
}

/// The code location or system call at which a fault triggers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// A thread is about to execute the instruction at one of these addresses.
    Code {
        /// Absolute addresses in the traced process, not offsets in a file.
        addresses: Vec<u64>,
        /// Whether the addresses are function entries. Required for [`Act::Skip`], and to count a call only once if its
        /// stack has to grow.
        entry: bool,
    },
    /// A thread enters or leaves a system call.
    Syscall {
        /// Names as in syscalls(2): `write`, `fdatasync`, `renameat`.
        calls: Vec<String>,
        /// A glob on the path of the file descriptor or of any path argument, or on the address of a `connect`
        /// (`127.0.0.1:2380`). Without a `/` it is matched against the last component. `None` matches any call.
        path: Option<String>,
        at: Edge,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Edge {
    /// Before the function or system call runs. If Go has to grow the stack, a function's first instruction runs twice.
    #[default]
    Entry,
    /// After the function or system call has run, but before the caller sees the result.
    Return,
}

/// The effect of an armed fault on the thread that hits it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Act {
    /// Sends SIGKILL to the process while the thread is stopped, so that the thread never gets past the point.
    Kill,
    /// Keeps the thread stopped while the others run, until the time limit, [`Tracer::release`], [`Tracer::disarm`] or
    /// the tracer's exit.
    Hold { for_ms: u64 },
    /// At a function's entry, returns to the caller immediately. At a system call's entry, skips the call.
    ///
    /// Go before 1.17 and assembly functions return results on the stack, which this cannot set. In those cases, skip
    /// only functions without results.
    Skip { returns: Returns },
    /// Injects no fault: only counts and reports the threads that reach the point.
    Report,
    /// System calls only: returns an error. At entry, the call is skipped; at return, it has taken effect and only its
    /// return value is replaced.
    Fail {
        /// The error's name, for example `EIO`.
        errno: String,
    },
    /// Shortens a `write`, `pwrite64` or `sendto` to at most `bytes` bytes, at the call's entry. Go then writes the
    /// rest with a second call, which the tracer fails.
    Short {
        bytes: u64,
        /// The name of the error for the next write to the same file descriptor, or `KILL` to kill the process before
        /// that write.
        errno: String,
    },
}

impl Act {
    /// Whether the action kills the process.
    pub fn kills(&self) -> bool {
        match self {
            Self::Kill => true,
            Self::Short { errno, .. } => errno == "KILL",
            _ => false,
        }
    }

    /// Whether the action may make the process exit: it kills the process or fails a system call, and a store that
    /// cannot write its WAL has to stop.
    pub fn can_end(&self) -> bool {
        matches!(self, Self::Kill | Self::Fail { .. } | Self::Short { .. })
    }

    /// The error that the action injects, if any.
    pub fn error(&self) -> Option<std::io::Error> {
        let (Self::Fail { errno } | Self::Short { errno, .. }) = self else {
            return None;
        };
        engine::errno_of(errno).ok().map(Into::into)
    }
}

/// The first result of a skipped function, as an integer: zero for nil, false or no error, and one for true. It must be
/// specified, because a Go binary does not record whether a function has results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Returns {
    #[default]
    Nothing,
    Zero,
    One,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A thread reached the breakpoint or system call of an armed fault.
    Hit {
        arm: ArmId,
        name: String,
        tid: i32,
        /// The number of this hit of the fault, counted from 1.
        number: u64,
        /// Whether the hit triggered the action (see [`Arm::hit`] and [`Arm::times`]).
        acted: bool,
        /// The CLOCK_MONOTONIC time of the hit, in nanoseconds.
        monotonic_ns: u64,
        /// The system call's path or address, if it has one.
        path: Option<String>,
    },
    /// A thread reached one of a fault's addresses for the first time. Sent only for faults with [`once`](Arm::once)
    /// set.
    Reached {
        arm: ArmId,
        address: u64,
    },
    /// A thread that a fault kept stopped has resumed or exited.
    Released {
        arm: ArmId,
        name: String,
        tid: i32,
        held_ns: u64,
        /// The CPU time that the process's other threads used while this thread was stopped, in nanoseconds.
        others_cpu_ns: u64,
        /// Whether the other threads made progress: their CPU time exceeds the overhead of the tracer's stops.
        advanced: bool,
        why: ReleasedBy,
    },
    /// The process exec'd another program, which disarms all faults.
    Exec,
    /// The process exited while a fault was armed.
    Ended {
        code: Option<i32>,
        signal: Option<i32>,
    },
    /// Events were dropped because they arrived faster than they were read.
    Lost {
        count: u64,
    },
    TracerEnded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleasedBy {
    Limit,
    /// The thread was released by [`Tracer::release`].
    Release,
    /// The thread was released by [`Tracer::disarm`], or by the tracer's exit.
    Disarm,
    Death,
}

#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    #[error("tracing needs Linux on x86-64; this is {0}")]
    Unsupported(&'static str),
    #[error("cannot start the tracer {path}: {source}")]
    Start { path: PathBuf, source: io::Error },
    /// The process started but did not respond as a tracer.
    #[error("{path} did not act as a tracer: does its main call tracer_main() first?")]
    NotATracer { path: PathBuf },
    #[error("process {pid} has exited")]
    Ended { pid: i32 },
    #[error("the tracer of process {pid} has exited")]
    TracerEnded { pid: i32 },
    #[error("failpoint `{name}`: {reason}")]
    BadArm { name: String, reason: String },
    #[error("tracing process {pid}: {reason}")]
    Refused {
        pid: i32,
        /// A description of the failure and its remedy.
        reason: String,
    },
}
