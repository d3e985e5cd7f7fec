//! Starts and exits of member processes, and whether the plan explains an exit.

use serde::{Deserialize, Serialize};

use crate::crash_report::starts_report;

const SIGINT: i32 = 2;
const SIGKILL: i32 = 9;
const SIGSEGV: i32 = 11;
const SIGTERM: i32 = 15;

/// SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE and SIGSEGV.
const CRASH_SIGNALS: [i32; 6] = [4, 5, 6, 7, 8, SIGSEGV];

/// The exit statuses of Go's and Rust's runtimes after a panic.
const PANIC_STATUSES: [i32; 2] = [2, 101];

/// An action of the plan or the harness that can cause a process to exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// When the action first took effect, in nanoseconds since the run's start.
    pub at: u64,
    pub how: How,
    /// The name of the fault or of the action.
    pub by: String,
}

impl Cause {
    /// The [`by`](Self::by) of [`How::Untraced`].
    pub const TRACER_EXIT: &str = "the exit of its tracer";

    /// Whether this cause can make a process log this line and exit.
    pub fn explains(&self, line: &str) -> bool {
        self.how.explains(line)
    }

    /// If the process was started on a data directory that it may reject in any way, says what the plan did.
    pub fn alteration(&self) -> Option<&'static str> {
        match self.how {
            How::FilesDamaged => Some("damaged its files"),
            How::RolledBack => Some("rolled back its files"),
            How::StartedAfterRemoval => Some("restarted it after its removal"),
            _ => None,
        }
    }
}

/// The way in which an action can cause a process to exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    Killed,
    Stopped,
    Removed,
    /// A read, write, sync or other system call failed or was incomplete.
    Failed,
    /// Bits were flipped in data that the process read.
    Damaged,
    /// The member was started before every peer had applied its MemberAdd. It exits if it contacts such a peer.
    Unheard,
    /// A failpoint made the process panic.
    Panicked,
    /// The process's tracer died. Breakpoints that are left behind can crash it in any way.
    Untraced,
    /// The process was started on files that a step had damaged or removed.
    FilesDamaged,
    /// The process was started on an earlier copy of its files.
    RolledBack,
    StartedAfterRemoval,
}

/// Messages with which the Go and Rust runtimes report a programming error. A disk error on a memory-mapped file causes
/// a similar crash, but with `SIGBUS`, and is not a programming error.
const PROGRAMMING_ERRORS: [&str; 21] = [
    "panic: runtime error: ",
    "panic: interface conversion: ",
    "panic: assignment to entry in nil map",
    "panic: close of closed channel",
    "panic: close of nil channel",
    "panic: send on closed channel",
    "panic: sync: ",
    "panic: reflect",
    "fatal error: concurrent map",
    "fatal error: all goroutines are asleep",
    "fatal error: sync: ",
    "fatal error: stack overflow",
    "fatal error: unexpected signal",
    "SIGSEGV: segmentation violation",
    "panic: index out of bounds",
    "panic: range ",
    "panic: slice index",
    "panic: attempt to ",
    "panic: called `Option::unwrap()`",
    "panic: called `Option::expect()`",
    "panic: internal error: entered unreachable code",
];

/// The fatal line of etcd's assertions on its data directory.
const VERIFICATION_FAILED: &str = r#""msg":"Verification failed""#;

/// Whole fields of the fatal lines with which a sound store may end a shutdown. etcd's `main` can see its listeners fail
/// before it sees the server stop (server/etcdmain/etcd.go), and older releases of kine report their canceled context.
const SHUTDOWN_ERRORS: [&str; 3] = [
    r#""msg":"listener failed""#,
    r#""msg":"context canceled""#,
    r#""error":"context canceled""#,
];

/// Whether a log line reports a fatal error, a panic or a data race. Recognises both of etcd's loggers and the Go
/// runtime: `"level":"fatal"`, `F | …`, `panic: …`, `fatal error: …`.
pub fn is_fatal_line(line: &str) -> bool {
    line.starts_with("panic:")
        || line.starts_with("fatal error:")
        || crate::data_race::starts_race(line)
        || line.contains(r#""level":"fatal""#)
        || line.contains(r#""level":"panic""#)
        || line.contains(r#""level":"dpanic""#)
        || line
            .get(20..)
            .is_some_and(|rest| rest.contains(" F | ") || rest.contains(" C | "))
}

/// Whether a log line starts the report of a panic or a fatal signal, unlike an error that a program exits with.
pub fn is_panic_line(line: &str) -> bool {
    starts_report(line)
        || line.starts_with("thread '") && line.contains("panicked at")
        || line.contains(r#""level":"panic""#)
}

/// Whether a fatal line can be part of an orderly shutdown.
fn is_orderly(line: &str) -> bool {
    !is_panic_line(line) && SHUTDOWN_ERRORS.iter().any(|error| line.contains(error))
}

/// Whether the log shows a programming error, such as a nil pointer or an index out of range.
fn is_programming_error(says: impl Fn(&str) -> bool) -> bool {
    !says("[signal SIGBUS") && PROGRAMMING_ERRORS.into_iter().any(says)
}

impl How {
    /// Whether this cause can make a process log this message and exit.
    pub fn explains(self, words: &str) -> bool {
        match self {
            Self::Stopped | Self::Removed => is_orderly(words),
            _ => self.fits(|some| words.contains(some)),
        }
    }

    /// Whether this cause can make a process fail with the log that `says` searches.
    fn fits(self, says: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Killed | Self::Stopped | Self::Removed => false,
            Self::Failed | Self::Damaged => !is_programming_error(says),
            // The messages of etcd's `ValidateClusterAndAssignIDs` and its caller. With assertions enabled, etcd exits
            // before it logs them, because it has no WAL to verify yet.
            Self::Unheard => {
                says("member count is unequal")
                    || says("validating peerURLs")
                    || says("cannot fetch cluster info")
                    // etcd also says this if no peer responds to its request for their versions.
                    || says("incompatible with current running cluster")
                    || says(VERIFICATION_FAILED) && says("member/wal: no such file")
            }
            Self::Untraced | Self::FilesDamaged | Self::RolledBack | Self::StartedAfterRemoval => {
                true
            }
            Self::Panicked => says("failpoint panic"),
        }
    }
}

impl ProcessEvent {
    /// Whether the process was terminated by a signal that another process sent. This includes SIGINT and SIGTERM,
    /// which etcd handles and then raises again.
    pub fn is_termination_request(&self) -> bool {
        matches!(
            self.event,
            ProcessEventKind::Signalled {
                signal: SIGINT | SIGKILL | SIGTERM
            }
        )
    }

    /// Whether the status is that of a graceful shutdown. etcd raises SIGTERM again once it has shut down, and exits with
    /// 0 after its removal.
    pub fn is_clean(&self) -> bool {
        self.event == ProcessEventKind::Exited { code: 0 } || self.event.signal() == Some(SIGTERM)
    }

    /// Whether the process died of a panic or a fatal signal, which a wrong command line does not explain.
    pub fn has_panicked(&self) -> bool {
        self.event.has_crash_signal() || self.last_lines.iter().any(|line| is_panic_line(line))
    }

    /// Whether the process ended in a way that no request to shut down explains: with a fatal line, a panic or a fatal
    /// signal. An exit without last lines was forced by the harness, or recorded by a release that kept none.
    pub fn is_crash(&self) -> bool {
        if self.is_clean() || self.last_lines.is_empty() {
            return false;
        }
        let lines = self.last_lines.iter();
        let mut fatal = lines
            .filter(|line| is_fatal_line(line) || is_panic_line(line))
            .peekable();
        if fatal.peek().is_some() {
            return !fatal.all(|line| is_orderly(line));
        }
        self.event.has_crash_signal()
            || matches!(self.event, ProcessEventKind::Exited { code } if PANIC_STATUSES.contains(&code))
    }

    /// Whether the plan or the harness caused this event.
    pub fn is_planned(&self) -> bool {
        match self.causes.as_slice() {
            // Old records and those from other tools have no causes.
            [] => self.planned,
            _ => self.excuse().is_some(),
        }
    }

    /// Whether a new member exited because its peers did not give it a current member list.
    pub fn is_failed_join(&self) -> bool {
        self.excuse().is_some_and(|cause| cause.how == How::Unheard)
    }

    /// The most recent action of the plan or the harness that explains this process's exit, if any.
    pub fn excuse(&self) -> Option<&Cause> {
        let killed = self.event == ProcessEventKind::Signalled { signal: SIGKILL };
        let says = |words: &str| self.last_lines.iter().any(|line| line.contains(words));
        let explains = |cause: &&Cause| match cause.how {
            How::Killed => killed,
            How::Stopped => killed || !self.is_crash(),
            How::Removed => !killed && !self.is_crash(),
            How::Untraced => true,
            How::FilesDamaged | How::RolledBack | How::StartedAfterRemoval => !killed,
            how => !killed && self.event.signal() != Some(SIGSEGV) && how.fits(says),
        };
        let mut causes = self.causes.iter().rev();
        causes.find(|cause| self.event != ProcessEventKind::Started && explains(cause))
    }

    /// Whether a problem of the machine can explain this exit: it was not planned, no fault had injected errors,
    /// and the log does not show a programming error such as a nil pointer.
    pub fn may_be_machine_problem(&self) -> bool {
        let logged = |text: &str| self.last_lines.iter().any(|line| line.contains(text));
        !self.is_planned()
            && self.causes.iter().all(|cause| cause.how != How::Failed)
            && !is_programming_error(logged)
    }

    /// Whether this line is among the process's last log lines.
    pub fn logged(&self, line: &str) -> bool {
        self.last_lines.iter().any(|last| last == line)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProcessEvent {
    pub at: u64,
    pub member: String,
    pub pid: u32,
    pub event: ProcessEventKind,
    /// Whether the plan or the harness caused this event, as determined at recording time; see
    /// [`is_planned`](ProcessEvent::is_planned).
    pub planned: bool,
    /// For an exit: the earlier planned actions that can have caused it, without those whose effect was over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<Cause>,
    /// The last log lines of an exit, or its last fatal line with the first stack trace. Empty if the process shut down
    /// cleanly after SIGTERM, or if the harness forced the exit before the process began to report a crash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub last_lines: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ProcessEventKind {
    Started,
    Exited { code: i32 },
    Signalled { signal: i32 },
}

impl ProcessEventKind {
    /// The signal that ended the process. A shell that wraps the store reports it in its own status.
    fn signal(self) -> Option<i32> {
        match self {
            Self::Signalled { signal } => Some(signal),
            Self::Exited { code } if code > 128 => Some(code - 128),
            _ => None,
        }
    }

    /// Whether the process died of a signal such as SIGSEGV or SIGABRT.
    pub fn has_crash_signal(self) -> bool {
        (self.signal()).is_some_and(|signal| CRASH_SIGNALS.contains(&signal))
    }
}

/// A member that was removed from the cluster and kept running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoExit {
    /// When the harness stopped waiting for the member to exit.
    pub at: u64,
    pub member: String,
    /// When the cluster acknowledged the removal.
    pub removed_at: u64,
    /// Why the member could not exit, if the harness knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<ExitObstacle>,
}

impl ExitObstacle {
    /// A clause about the member.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Unaware => "it had not learned of its removal",
            Self::Paused => "it was paused",
            Self::Network => "it could not reach all of its peers",
            Self::ArmedFault => "a fault was armed in its process",
            Self::Machine => "the machine was too slow",
            Self::SlowFsync => "the plan delayed its fsync calls",
        }
    }
}

/// The reason why a removed member could not exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExitObstacle {
    /// The member has not logged that it learned of its removal.
    Unaware,
    Paused,
    /// A fault was active on the member's links, or on a peer that it may be waiting for.
    Network,
    /// A fault was armed in the member's process.
    ArmedFault,
    /// The member was starved of CPU time, or the machine's real disk was slow.
    Machine,
    /// The plan delays the member's fsync calls. It must still exit: a member is often removed because its disk is
    /// stuck.
    SlowFsync,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(event: ProcessEventKind, causes: &[How], says: &str) -> ProcessEvent {
        let cause = |(at, how): (u64, &How)| Cause {
            at,
            how: *how,
            by: "fault".into(),
        };
        ProcessEvent {
            at: 9,
            member: "m1".into(),
            pid: 1,
            event,
            planned: true,
            causes: (1..).zip(causes).map(cause).collect(),
            last_lines: vec![says.into()],
        }
    }

    #[test]
    fn a_failed_verification_is_explained_only_by_a_failed_join() {
        let line =
            |error| format!(r#"{{"level":"fatal",{VERIFICATION_FAILED},"error":"{error}"}}"#);
        let index = line("backend.ConsistentIndex (9) must be <= WAL.HardState.commit (8)");
        assert!(!How::Stopped.explains(&index) && !How::Unheard.explains(&index));
        assert!(How::Unheard.explains(&line("open data/member/wal: no such file or directory")));
    }

    #[test]
    fn a_shutdown_is_judged_by_how_the_process_ended() {
        let code = |code| ProcessEventKind::Exited { code };
        let signal = |signal| ProcessEventKind::Signalled { signal };
        let fatal = |message| format!(r#"{{"level":"fatal","msg":"{message}"}}"#);
        for (event, line, is_planned) in [
            (code(0), "closed etcd server", true),
            (signal(SIGTERM), "closed etcd server", true),
            (code(143), "Terminated", true),
            (code(255), "Connection closed", true),
            (code(1), &fatal("listener failed"), true),
            (code(1), &fatal("context canceled"), true),
            (code(1), r#"level=fatal msg="context canceled""#, true),
            (
                code(1),
                &fatal(r#"stopped","error":"context canceled"#),
                true,
            ),
            (
                code(1),
                &fatal(r#"failed","error":"context canceled: data lost"#),
                false,
            ),
            (code(1), &fatal("failed to sync: context canceled"), false),
            (code(1), &fatal("failed to close the WAL"), false),
            (code(2), "panic: context canceled", false),
            (code(2), "panic: failed to find local ID", false),
            (code(2), "SIGSEGV: segmentation violation", false),
            (code(1), "thread 'main' panicked at a.rs:1:1:", false),
            (code(2), "closing", false),
            (code(101), "closing", false),
            (code(139), "closing", false),
            (signal(6), "closing", false),
        ] {
            for how in [How::Stopped, How::Removed] {
                let exit = end(event, &[how], line);
                assert_eq!(exit.is_planned(), is_planned, "{exit:?}");
            }
        }
    }

    #[test]
    fn an_exit_that_the_harness_forced_is_not_a_crash() {
        let mut quit = end(ProcessEventKind::Exited { code: 2 }, &[How::Stopped], "");
        let mut trapped = quit.clone();
        quit.last_lines.clear();
        trapped.causes[0].how = How::Untraced;
        assert!(quit.is_planned() && trapped.is_planned());
        assert!(trapped.causes[0].explains("fatal error: unexpected signal"));
    }

    #[test]
    fn exit_is_planned_only_if_a_cause_explains_it() {
        let killed = ProcessEventKind::Signalled { signal: SIGKILL };
        let exited = ProcessEventKind::Exited { code: 2 };
        let nil = "panic: runtime error: invalid memory address or nil pointer dereference";
        let io = r#"{"level":"fatal","msg":"failed to save","error":"input/output error"}"#;
        let excused = |event, causes: &[How], says| end(event, causes, says).is_planned();

        assert!(excused(killed, &[How::Killed], ""));
        assert!(
            !excused(exited, &[How::Killed], nil),
            "killed after it had panicked"
        );
        assert!(excused(exited, &[How::Failed], io));
        assert!(!excused(exited, &[How::Failed], nil));
        assert!(
            !excused(killed, &[How::Failed], ""),
            "somebody else killed it"
        );
        assert!(excused(exited, &[How::Failed, How::Stopped], io));
        assert!(!excused(exited, &[How::Failed, How::Stopped], nil));
        assert!(!excused(exited, &[How::Unheard], io));
        assert!(excused(
            exited,
            &[How::Unheard],
            "error validating peerURLs: member count is unequal"
        ));
        assert!(excused(
            exited,
            &[How::Panicked],
            "panic: failpoint panic: {}"
        ));
        assert!(excused(exited, &[], nil), "as an old record says");

        let both = end(exited, &[How::Failed, How::Killed], io);
        assert_eq!(both.excuse().map(|cause| cause.how), Some(How::Failed));
        let mut mapped = end(exited, &[How::Failed], nil);
        mapped.last_lines.push("[signal SIGBUS: bus error".into());
        assert!(
            mapped.is_planned(),
            "a read through memory that the disk failed"
        );
    }
}
