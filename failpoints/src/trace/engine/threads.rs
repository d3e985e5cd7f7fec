//! Attaches to, interrupts, resumes and detaches from threads.

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::unistd::Pid;

use super::points::MemoryFile;
use super::thread::{State, Thread, state, tracer_of};
use super::tracee::Tracee;
use crate::trace::sys::{self, Resume};
use crate::trace::wire::Rejection;

impl Tracee {
    /// Attaches (`PTRACE_SEIZE`) to every thread that is not traced yet.
    ///
    /// Children of seized threads are attached automatically. Children of other threads appear only in /proc, so it is
    /// rescanned until no new thread appears. Returns whether any thread had been untraced.
    pub(super) fn seize(&mut self) -> Result<bool, Rejection> {
        let mut options = Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_TRACEEXEC
            | Options::PTRACE_O_TRACESYSGOOD;
        if self.recorder.is_some() {
            // Children inherit the filter, and no filtered call works without a tracer.
            options |= Options::PTRACE_O_TRACESECCOMP
                | Options::PTRACE_O_TRACEFORK
                | Options::PTRACE_O_TRACEVFORK
                | Options::PTRACE_O_EXITKILL;
        }
        let mut has_attached = false;
        loop {
            let mut found = false;
            let listed = std::fs::read_dir(format!("/proc/{}/task", self.pid));
            for entry in listed.map_err(|_| Rejection::Ended)?.flatten() {
                let Some(tid) = entry.file_name().to_str().and_then(|s| s.parse().ok()) else {
                    continue;
                };
                if self.threads.contains_key(&tid) {
                    continue;
                }
                match ptrace::seize(Pid::from_raw(tid), options) {
                    Ok(()) => has_attached = true,
                    Err(Errno::EPERM) if tracer_of(self.pid, tid) == Some(own_pid()) => {}
                    // The thread is exiting.
                    Err(_) if !matches!(state(self.pid, tid), Some(s) if !"ZXx".contains(s)) => {
                        continue;
                    }
                    Err(errno) => {
                        return Err(Rejection::Kernel(explain_seize_error(self.pid, tid, errno)));
                    }
                }
                found = true;
                self.threads.insert(tid, Thread::new());
            }
            if !found {
                break;
            }
        }
        if self.threads.is_empty() {
            return Err(Rejection::Ended);
        }
        if !self.memory.is_open() {
            let memory = MemoryFile::open(self.pid);
            self.memory = memory.map_err(|e| {
                Rejection::Kernel(format!("cannot open /proc/{}/mem: {e}", self.pid))
            })?;
        }
        Ok(has_attached)
    }

    pub(super) fn interrupt(&mut self, tid: i32) {
        let Some(thread) = self.threads.get_mut(&tid) else {
            return;
        };
        if !thread.interrupted && matches!(thread.state, State::Running | State::Listening) {
            // This fails only if the thread has exited, which waitpid also reports.
            let _ = ptrace::interrupt(Pid::from_raw(tid));
            thread.interrupted = true;
        }
    }

    /// Resumes a stopped thread, delivering `signal` unless it is 0.
    pub(super) fn resume(&mut self, tid: i32, signal: i32) {
        if self.detaching {
            return self.detach_thread(tid, signal);
        }
        let syscalls = self.arms.values().any(|armed| !armed.calls.is_empty());
        let Some(thread) = self.threads.get_mut(&tid) else {
            return;
        };
        thread.state = State::Running;
        let is_recorded = self
            .recorder
            .as_ref()
            .is_some_and(|recorder| recorder.awaits(tid));
        let how = if syscalls && !thread.is_of_child || is_recorded || thread.at_exit.is_some() {
            Resume::ToSyscall
        } else {
            Resume::Run
        };
        // This fails only if the thread was killed, which waitpid also reports.
        let _ = sys::resume(tid, how, signal);
    }

    /// Leaves a thread stopped by job control, such as SIGSTOP, and asks the kernel to report when it continues
    /// (`PTRACE_LISTEN`).
    pub(super) fn listen(&mut self, tid: i32) {
        if self.detaching {
            return self.detach_thread(tid, 0);
        }
        if let Some(thread) = self.threads.get_mut(&tid) {
            thread.state = State::Listening;
            let _ = sys::resume(tid, Resume::Listen, 0);
        }
    }

    /// Detaches from a stopped thread. If a breakpoint trap or a system call modification is still pending, resumes the
    /// thread instead, so that it is detached at its next stop.
    fn detach_thread(&mut self, tid: i32, signal: i32) {
        let Some(thread) = self.threads.get_mut(&tid) else {
            return;
        };
        thread.state = State::Running;
        // The thread is about to stop again anyway.
        thread.interrupted = true;
        let _ = if thread.at_exit.is_some() {
            sys::resume(tid, Resume::ToSyscall, signal)
        } else if sys::may_trap(tid) {
            sys::resume(tid, Resume::Run, signal)
        } else {
            self.threads.remove(&tid);
            sys::resume(tid, Resume::Detach, signal)
        };
    }
}

fn own_pid() -> i32 {
    nix::unistd::getpid().as_raw()
}

/// Explains why PTRACE_SEIZE failed, and what to do.
fn explain_seize_error(pid: i32, tid: i32, errno: Errno) -> String {
    let seize = format!("ptrace(PTRACE_SEIZE) of thread {tid}: {errno}");
    if let Some(other) = tracer_of(pid, tid).filter(|other| *other != 0) {
        return format!("{seize}: process {other} traces it already (a debugger or strace?)");
    }
    let scope = std::fs::read_to_string("/proc/sys/kernel/yama/ptrace_scope");
    match scope.as_deref().map(str::trim) {
        Ok(scope @ ("1" | "2" | "3")) => format!(
            "{seize}: kernel.yama.ptrace_scope is {scope}; set it to 0, or run as root (3 needs a reboot)"
        ),
        _ => {
            format!("{seize}: run as the same user or as root, with CAP_SYS_PTRACE in a container")
        }
    }
}
