//! Starts and exits of member processes, and whether the plan explains an exit.

use serde::{Deserialize, Serialize};

const SIGINT: i32 = 2;
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// An action of the plan or the harness that can cause a process to exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// When the action first took effect, in nanoseconds since the run's start.
    pub at: u64,
    pub how: How,
    /// The name of the fault or of the action.
    pub by: String,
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

/// Whether the log shows a programming error, such as a nil pointer or an index out of range.
fn is_programming_error(says: impl Fn(&str) -> bool) -> bool {
    !says("[signal SIGBUS") && PROGRAMMING_ERRORS.into_iter().any(says)
}

impl How {
    /// Whether this cause can make a process log this message and exit.
    pub fn explains(self, words: &str) -> bool {
        self.fits(|some| words.contains(some))
    }

    fn fits(self, says: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Killed => false,
            // etcd verifies its files during a graceful shutdown if its assertions are enabled.
            Self::Stopped => !says(VERIFICATION_FAILED),
            Self::Removed | Self::Failed | Self::Damaged => !is_programming_error(says),
            // The messages of etcd's `ValidateClusterAndAssignIDs` and its caller. With assertions enabled, etcd exits
            // before it logs them, because it has no WAL to verify yet.
            Self::Unheard => {
                says("member count is unequal")
                    || says("validating peerURLs")
                    || says(VERIFICATION_FAILED) && says("member/wal: no such file")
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

    /// Whether the plan or the harness caused this event.
    pub fn is_planned(&self) -> bool {
        match self.causes.as_slice() {
            // Old records and those from other tools have no causes.
            [] => self.planned,
            _ => self.excuse().is_some(),
        }
    }

    /// The most recent action of the plan or the harness that explains this process's exit, if any.
    pub fn excuse(&self) -> Option<&Cause> {
        let killed = self.event == ProcessEventKind::Signalled { signal: SIGKILL };
        let says = |words: &str| self.last_lines.iter().any(|line| line.contains(words));
        let explains = |how| match (how, killed) {
            (How::Killed, killed) => killed,
            (How::Stopped, _) => true,
            (how, killed) => !killed && how.fits(says),
        };
        let mut causes = self.causes.iter().rev();
        causes.find(|cause| self.event != ProcessEventKind::Started && explains(cause.how))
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
    /// For an exit: the earlier planned actions that can have caused it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<Cause>,
    /// For an exit that no signal explains: the last log lines, starting at the last fatal line if there is one.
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
        assert!(excused(exited, &[How::Failed, How::Stopped], nil));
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
