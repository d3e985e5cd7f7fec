//! Faults at an exact point of a running, stock binary: at a function, or at a
//! system call on a path.
//!
//! A [`Tracer`] is a process of its own (`… __trace`), one for each process it
//! traces: ptrace(2) binds a tracee to one thread, and the waits of a tracer
//! and of the harness would steal each other's news. It seizes the process
//! only while something is armed, and detaches with the last arm, leaving
//! no breakpoint and no stopped thread behind.
//!
//! # Code points
//!
//! An address becomes an `int3` byte, which costs nothing until it is hit. To
//! step over one, every other thread is stopped, so that none slips past.
//! **If a tracer is itself killed by SIGKILL, the kernel detaches but leaves the
//! breakpoints.** The harness starts another at once to clear them; a thread
//! that hits one within these milliseconds, or that was held at one, ends the
//! process by SIGTRAP. If the harness is killed, the tracer clears them itself.
//!
//! A Go function whose stack is too small jumps to `morestack` and starts
//! again. Such a second start is the same call: after each hit the tracer
//! single-steps the stack check at the function's start, with signals held
//! back, and so knows whether the function went on or will start again in the
//! same goroutine. A start that follows a check that failed is not counted.
//!
//! # Holding a Go thread
//!
//! A thread held in user code keeps its P, and a stop-the-world waits for it:
//! start the member with `GOMAXPROCS=8 GOGC=off`. A thread held in a system
//! call gives its P away. [`Event::Released`] says whether others advanced.
//!
//! # System calls
//!
//! While a [`Point::Syscall`] is armed, every system call of every thread stops
//! twice, whatever it is. That costs; code points do not.
//!
//! # What ends what
//!
//! Dropping the [`Tracer`], or the harness's end, disarms all. If the tracer
//! process is killed, held threads go on. If the traced process executes
//! another program, all arms are gone ([`Event::Exec`]).
//!
//! Linux on x86-64 only; elsewhere [`Tracer::start`] answers
//! [`TraceError::Unsupported`].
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

use serde::{Deserialize, Serialize};

pub use client::{Tracer, Tracers};
pub use probe::{probe_code, probe_syscalls};
pub use sys::let_anyone_trace;

/// Becomes a tracer if this process was started as one
/// (`… __trace <parent pid> <pid> …`), else returns.
///
/// Call it first in `main`, next to
/// [`launcher_main`](crate::process::launcher_main).
pub fn tracer_main() {
    let Some(args) = crate::helper::arguments(wire::MARK) else {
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

/// Names an arm for as long as its [`Tracer`] lives; never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ArmId(pub(crate) u64);

/// What to do, where, and at which hit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arm {
    pub name: String,
    pub point: Point,
    /// The first hit that is acted on, from 1.
    pub hit: u64,
    /// How many hits are acted on; 0 means all from then on. Others are reported only, but for those after the last hold
    /// at a code point: its breakpoints are taken out, since each hit stops all threads.
    pub times: u64,
    /// Code points only: hits count only if one of the 32 nearest return
    /// addresses on the stack is in one of these. Any caller if empty. Needs
    /// frame pointers, which Go on amd64 has since 1.7.
    pub called_from: Vec<Range<u64>>,
    pub act: Act,
    /// Code points only: each address counts once, and its breakpoint is taken out then. [`Event::Reached`] says which
    /// it was. So thousands of them cost next to nothing once what runs often was hit.
    pub once: bool,
    /// Results after the first of a skipped function are 0, as Go has them in further registers. Code
    /// in C has none, and keeps what is its caller's in one of these.
    pub go: bool,
}

impl Arm {
    /// An arm that acts on every hit, from any caller.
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

/// Where an [`Arm`] is hit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// A thread is about to execute the instruction at one of these.
    Code {
        /// Absolute addresses in the traced process, not offsets in a file.
        addresses: Vec<u64>,
        /// They are functions' entries. Needed for [`Act::Skip`], and for
        /// counting a call once whose stack has to grow.
        entry: bool,
    },
    /// A thread enters or leaves a system call.
    Syscall {
        /// Names as in syscalls(2): `write`, `fdatasync`, `renameat`.
        calls: Vec<String>,
        /// A glob on the path of the file descriptor or of any path argument,
        /// or on the address of a `connect` (`127.0.0.1:2380`). Without a `/`
        /// it is matched against the last component. Any if none.
        path: Option<String>,
        at: Edge,
    },
}

/// Which end of a function or system call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Edge {
    /// Before anything of it is done. Go's stack growth runs a function's first
    /// instruction a second time.
    #[default]
    Entry,
    /// When all of it is done. The thread does not know the result yet.
    Return,
}

/// The effect of an armed fault on the thread that hits it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Act {
    /// SIGKILL to the whole process while the thread is stopped at the point:
    /// it never goes on.
    Kill,
    /// The thread stays stopped; all others run on. Ends by the limit,
    /// [`Tracer::release`], [`Tracer::disarm`] or the tracer's end.
    Hold {
        /// At most this long, in milliseconds.
        for_ms: u64,
    },
    /// A function's entry: returns to the caller at once. A system call's
    /// entry: it is not made.
    ///
    /// Results of Go before 1.17, and of assembly functions, are on the stack,
    /// where this cannot put them: take functions without results there.
    Skip { returns: Returns },
    /// Nothing: hits are counted and reported.
    Report,
    /// System calls only: it fails. At entry it is not made; at return it was
    /// made, and only the answer is replaced.
    Fail {
        /// The error's name, for example `EIO`.
        errno: String,
    },
    /// Entry of `write`, `pwrite64`, `sendto` only: writes at most so many
    /// bytes. Go writes the rest by another call, and that fails.
    Short {
        bytes: u64,
        /// The error's name for the next such call on the same file descriptor,
        /// or `KILL`: the process is killed before it.
        errno: String,
    },
}

impl Act {
    /// Whether the process is killed.
    pub fn kills(&self) -> bool {
        match self {
            Self::Kill => true,
            Self::Short { errno, .. } => errno == "KILL",
            _ => false,
        }
    }

    /// Whether the process may end of it: it is killed, or a system call of its fails, and a store that cannot
    /// write its log has to stop.
    pub fn can_end(&self) -> bool {
        matches!(self, Self::Kill | Self::Fail { .. } | Self::Short { .. })
    }
}

/// The result of a skipped function: its first, an integer. A Go binary does not
/// say whether a function has results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Returns {
    #[default]
    Nothing,
    /// No error, false, nil.
    Zero,
    /// True.
    One,
}

/// What happened in the traced process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A thread reached an armed point.
    Hit {
        arm: ArmId,
        name: String,
        tid: i32,
        /// Which hit of this arm it was, from 1.
        number: u64,
        /// Whether it was acted on (see [`Arm::hit`] and [`Arm::times`]).
        acted: bool,
        /// When, by CLOCK_MONOTONIC, in nanoseconds.
        monotonic_ns: u64,
        /// The system call's path or address, if it has one.
        path: Option<String>,
    },
    /// A thread first reached an address of an arm that counts each [once](Arm::once).
    Reached { arm: ArmId, address: u64 },
    /// A held thread goes on, or is gone.
    Released {
        /// The arm that held it.
        arm: ArmId,
        name: String,
        tid: i32,
        /// How long it was held, in nanoseconds.
        held_ns: u64,
        /// What the process's other threads used of the processor meanwhile,
        /// in nanoseconds.
        others_cpu_ns: u64,
        /// Whether that is more than the tracer's own stops account for.
        advanced: bool,
        why: ReleasedBy,
    },
    /// The process executed another program: every arm is gone.
    Exec,
    /// The process ended while something was armed.
    Ended {
        /// Its exit code, if it ended by itself.
        code: Option<i32>,
        /// The signal that ended it, if one did.
        signal: Option<i32>,
    },
    /// Events were dropped because they arrived faster than they were read.
    Lost { count: u64 },
    /// The tracer process is gone.
    TracerEnded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleasedBy {
    Limit,
    /// [`Tracer::release`].
    Release,
    /// [`Tracer::disarm`], or the end of the tracer.
    Disarm,
    Death,
}

/// Why something could not be traced.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// Not on this kind of machine.
    #[error("tracing needs Linux on x86-64; this is {0}")]
    Unsupported(&'static str),
    /// The tracer process could not be started.
    #[error("cannot start the tracer {path}: {source}")]
    Start { path: PathBuf, source: io::Error },
    /// It started, but did not answer as a tracer.
    #[error("{path} did not act as a tracer: does its main call tracer_main() first?")]
    NotATracer { path: PathBuf },
    /// The process to trace is not there any more.
    #[error("process {pid} has ended")]
    Ended { pid: i32 },
    /// The tracer process is gone.
    #[error("the tracer of process {pid} is gone")]
    TracerEnded {
        /// The pid of the traced process.
        pid: i32,
    },
    /// The arm makes no sense.
    #[error("arm `{name}`: {reason}")]
    BadArm { name: String, reason: String },
    #[error("tracing process {pid}: {reason}")]
    Refused {
        pid: i32,
        /// What, and what to do about it.
        reason: String,
    },
}
