//! Single-steps a thread past a breakpoint and, at the entry of a Go function, past the stack growth check.

use std::time::{Duration, Instant};

use libc::user_regs_struct;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::frames::Memory;
use super::prologue::{Goroutine, StackCheck};
use super::stops::{TRAP_TRACE, WaitEvent};
use super::thread;
use super::thread::State;
use super::tracee::Tracee;
use crate::trace::sys::{self, Resume};

/// The maximum number of single steps after a breakpoint. Go's stack growth check always has fewer instructions.
const MAX_STEPS: usize = 24;

/// Signals raised by an instruction itself. Blocking them would make the kernel kill the process.
const SYNCHRONOUS: [i32; 6] = [
    libc::SIGTRAP,
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGILL,
    libc::SIGFPE,
    libc::SIGSYS,
];

enum StepOutcome {
    /// The thread is past the breakpoint, and past Go's stack growth check if the function has one.
    Past,
    /// The thread jumped to Go's `morestack` to grow its stack, so the function will restart and hit the breakpoint
    /// again.
    Restarts,
    Stopped(i32),
    Gone,
}

impl Tracee {
    /// Resumes a thread that is stopped at a breakpoint.
    pub(super) fn step_over(&mut self, tid: i32, address: u64) {
        if !self.points.is_set(address) {
            // Disarmed while the thread was held.
            return self.resume(tid, 0);
        }
        let check = self.points.check(address).cloned();
        let Ok(registers) = ptrace::getregs(Pid::from_raw(tid)) else {
            return;
        };
        let goroutine = self.goroutine(address, &registers);

        self.stop_world(tid);
        self.points.write_byte(address, true, &self.memory);
        // Block signals while stepping: Go's asyncPreempt handler could return the thread to the entry, which would
        // look like a new call.
        let mask = sys::signal_mask(tid);
        if let Ok(mask) = mask {
            let all_but = SYNCHRONOUS
                .iter()
                .fold(!0, |all, n| all & !(1_u64 << (n - 1)));
            let _ = sys::set_signal_mask(tid, mask | all_but);
        }
        let outcome = self.step(tid, address, check.as_ref());
        if let Ok(mask) = mask {
            let _ = sys::set_signal_mask(tid, mask);
        }
        self.points.write_byte(address, false, &self.memory);
        // Handle the wait statuses that were queued in the meantime.
        self.world_stops = false;
        self.mark_pending();
        match outcome {
            StepOutcome::Past => self.resume(tid, 0),
            StepOutcome::Restarts => {
                if let Some(goroutine) = goroutine {
                    self.restarting.insert((goroutine, address));
                }
                self.resume(tid, 0);
            }
            StepOutcome::Stopped(status) => self.on_status(tid, status),
            StepOutcome::Gone => {}
        }
    }

    fn step(&mut self, tid: i32, address: u64, check: Option<&StackCheck>) -> StepOutcome {
        let thread = Pid::from_raw(tid);
        let mut steps = 0;
        while steps < MAX_STEPS {
            if sys::resume(tid, Resume::Step, 0).is_err() {
                return StepOutcome::Gone;
            }
            let Some(status) = self.wait_for_step(tid) else {
                return StepOutcome::Gone;
            };
            match WaitEvent::of(status) {
                WaitEvent::Exited(_) | WaitEvent::Signaled(_) => {
                    self.on_status(tid, status);
                    return StepOutcome::Gone;
                }
                // An earlier interrupt arrived; the thread has not moved.
                WaitEvent::Interrupted => continue,
                WaitEvent::Trap
                    if ptrace::getsiginfo(thread).is_ok_and(|i| i.si_code == TRAP_TRACE) => {}
                _ => return StepOutcome::Stopped(status),
            }
            steps += 1;
            let (Some(check), Ok(registers)) = (check, ptrace::getregs(thread)) else {
                return StepOutcome::Past;
            };
            if check.grows.contains(&registers.rip) {
                return StepOutcome::Restarts;
            }
            if !(address..check.end).contains(&registers.rip) {
                return StepOutcome::Past;
            }
        }
        StepOutcome::Past
    }

    /// Waits for the status of a single-stepped thread.
    ///
    /// Polls instead of blocking for the thread group leader, whose exit is reported only after all other threads have
    /// been reaped.
    fn wait_for_step(&mut self, tid: i32) -> Option<i32> {
        let leader = tid == self.pid;
        loop {
            match sys::wait(tid, !leader) {
                Ok(Some((_, status))) => return Some(status),
                Ok(None) if !matches!(thread::state(tid, tid), None | Some('Z' | 'X')) => {
                    let soon = Instant::now() + Duration::from_millis(1);
                    super::wait(self, false, Some(soon));
                    while let Ok(Some(_)) = self.signals.read_signal() {}
                    self.mark_pending();
                }
                _ => return None,
            }
        }
    }

    /// The address of the running goroutine's `g` struct, if `address` is the entry of a Go function with a stack
    /// growth check.
    pub(super) fn goroutine(&self, address: u64, registers: &user_regs_struct) -> Option<u64> {
        match self.points.check(address)?.goroutine {
            Goroutine::R14 => Some(registers.r14),
            Goroutine::Local(offset) => self.memory.word(registers.fs_base.wrapping_add(offset)),
        }
    }

    /// Stops all threads other than `except`, and queues their wait statuses to be handled later.
    fn stop_world(&mut self, except: i32) {
        self.world_stops = true;
        let others: Vec<i32> = self
            .threads
            .keys()
            .copied()
            .filter(|t| *t != except)
            .collect();
        for tid in others {
            if matches!(self.threads[&tid].state, State::Running) {
                self.interrupt(tid);
            }
        }
        // A thread that does not stop is in the kernel, and will stop before its next instruction.
        let _ = self.wait_until_stopped();
    }
}
