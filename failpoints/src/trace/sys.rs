//! The few system calls that nix does not offer as safe functions.

#![allow(unsafe_code)]

/// Allows any process of the same user to trace this process, also after exec.
///
/// Yama's `ptrace_scope` 1 allows only ancestors, but a tracer is a sibling. Does nothing if the kernel lacks Yama.
/// Source: prctl(2) `PR_SET_PTRACER`.
pub fn let_anyone_trace() {
    // SAFETY: this operation takes integers only and touches no memory.
    unsafe { libc::prctl(libc::PR_SET_PTRACER, libc::PR_SET_PTRACER_ANY, 0, 0, 0) };
}

#[cfg(target_arch = "x86_64")]
pub(super) use x86_64::{
    Resume, SyscallSide, may_trap, resume, set_signal_mask, signal_mask, syscall_side, wait,
};

#[cfg(target_arch = "x86_64")]
mod x86_64 {
    use std::ffi::c_void;
    use std::ptr;

    use nix::errno::Errno;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(in super::super) enum Resume {
        Run,
        ToSyscall,
        Step,
        Listen,
        Detach,
    }

    /// waitpid(2) with `__WALL`: the next wait status of thread `tid`, or of any traced thread if `tid` is -1.
    /// Uses libc directly, because nix rejects real-time signals.
    ///
    /// Returns `None` if `block` is false and no status is pending.
    pub(in super::super) fn wait(tid: i32, block: bool) -> Result<Option<(i32, i32)>, Errno> {
        let flags = libc::__WALL | if block { 0 } else { libc::WNOHANG };
        loop {
            let mut status = 0;
            // SAFETY: `status` is a valid place for an int during the call.
            match unsafe { libc::waitpid(tid, &raw mut status, flags) } {
                0 => return Ok(None),
                -1 if Errno::last() == Errno::EINTR => {}
                -1 => return Err(Errno::last()),
                tid => return Ok(Some((tid, status))),
            }
        }
    }

    /// Resumes a stopped thread, delivering `signal` unless it is 0. Uses libc directly to support real-time signals.
    pub(in super::super) fn resume(tid: i32, how: Resume, signal: i32) -> Result<(), Errno> {
        let request = match how {
            Resume::Run => libc::PTRACE_CONT,
            Resume::ToSyscall => libc::PTRACE_SYSCALL,
            Resume::Step => libc::PTRACE_SINGLESTEP,
            Resume::Listen => libc::PTRACE_LISTEN,
            Resume::Detach => libc::PTRACE_DETACH,
        };
        // SAFETY: these requests take an integer as data and touch no memory.
        Errno::result(unsafe {
            libc::ptrace(request, tid, ptr::null_mut::<c_void>(), i64::from(signal))
        })
        .map(drop)
    }

    const MASK_BYTES: usize = size_of::<u64>();

    /// The signal mask of a stopped thread. Bit 0 stands for signal 1.
    pub(in super::super) fn signal_mask(tid: i32) -> Result<u64, Errno> {
        let mut mask = 0_u64;
        // SAFETY: the kernel writes exactly `MASK_BYTES` bytes to `mask`.
        Errno::result(unsafe {
            libc::ptrace(libc::PTRACE_GETSIGMASK, tid, MASK_BYTES, &raw mut mask)
        })
        .map(|_| mask)
    }

    pub(in super::super) fn set_signal_mask(tid: i32, mask: u64) -> Result<(), Errno> {
        // SAFETY: the kernel reads exactly `MASK_BYTES` bytes from `mask`.
        Errno::result(unsafe {
            libc::ptrace(libc::PTRACE_SETSIGMASK, tid, MASK_BYTES, &raw const mask)
        })
        .map(drop)
    }

    /// Whether a stopped thread has a pending SIGTRAP, from a breakpoint that it has hit but not yet reported.
    pub(in super::super) fn may_trap(tid: i32) -> bool {
        const MAX_PEEKED: usize = 16;
        // SAFETY: both are plain old data, for which zeroes are valid.
        let (mut range, mut infos): (libc::ptrace_peeksiginfo_args, [libc::siginfo_t; MAX_PEEKED]) =
            unsafe { std::mem::zeroed() };
        range.nr = MAX_PEEKED as i32;
        // SAFETY: the kernel reads `range` and writes at most `range.nr` elements, which is the length of `infos`.
        let found = unsafe {
            libc::ptrace(
                libc::PTRACE_PEEKSIGINFO,
                tid,
                &raw const range,
                infos.as_mut_ptr(),
            )
        };
        let found = usize::try_from(found).unwrap_or(0);
        infos[..found.min(MAX_PEEKED)]
            .iter()
            .any(|info| info.si_signo == libc::SIGTRAP)
    }

    /// Whether a thread at a system call stop is entering or leaving the call.
    #[derive(Clone, Copy, Debug)]
    pub(in super::super) enum SyscallSide {
        Entry { number: u64, args: [u64; 6] },
        Exit,
        Neither,
    }

    /// Whether a stopped thread is entering or leaving a system call. Uses `PTRACE_GET_SYSCALL_INFO` (Linux 5.3 or
    /// newer).
    pub(in super::super) fn syscall_side(tid: i32) -> Result<SyscallSide, Errno> {
        let info = nix::sys::ptrace::syscall_info(nix::unistd::Pid::from_raw(tid))?;
        Ok(match info.op {
            libc::PTRACE_SYSCALL_INFO_ENTRY => {
                // SAFETY: `op` says that the kernel filled in this variant.
                let entry = unsafe { info.u.entry };
                SyscallSide::Entry {
                    number: entry.nr,
                    args: entry.args,
                }
            }
            libc::PTRACE_SYSCALL_INFO_EXIT => SyscallSide::Exit,
            _ => SyscallSide::Neither,
        })
    }
}
