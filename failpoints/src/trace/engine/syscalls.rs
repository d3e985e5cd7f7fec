//! Handles system call stops: matches them against armed faults and modifies the calls.

use std::time::Duration;

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::holds::Decision;
use super::paths::errno_of;
use super::thread::{AtExit, ResumeAction, SyscallChange};
use super::tracee::Tracee;
use super::{frames, paths};
use crate::recording::monotonic_ns;
use crate::trace::sys::{self, SyscallSide};
use crate::trace::{Act, Edge, Event, Returns};

impl Tracee {
    pub(super) fn on_syscall(&mut self, tid: i32) {
        let (number, args, side) = match sys::syscall_side(tid) {
            Ok(SyscallSide::Entry { number, args }) => (number, args, Edge::Entry),
            Ok(SyscallSide::Exit) => match self.on_exit(tid) {
                Some((number, args)) => (number, args, Edge::Return),
                None => return self.resume(tid, 0),
            },
            Ok(SyscallSide::Neither) | Err(_) => return self.resume(tid, 0),
        };
        self.at_syscall(tid, number, args, side);
    }

    /// Handles a thread's return from a system call, finishing any modification begun when it entered the call. Returns
    /// the call's number and arguments if any fault is armed on system call returns.
    fn on_exit(&mut self, tid: i32) -> Option<(u64, [u64; 6])> {
        self.record_return(tid);
        let thread = self
            .threads
            .get_mut(&tid)
            .filter(|thread| !thread.is_of_child)?;
        let at_exit = thread.at_exit.take();
        let armed_on_return = self.arms.values().any(|armed| armed.is_at(Edge::Return));
        if at_exit.is_none() && !armed_on_return {
            return None;
        }
        let thread = Pid::from_raw(tid);
        let mut registers = ptrace::getregs(thread).ok()?;
        match at_exit {
            Some(AtExit::ReturnValue(result)) => registers.rax = result.cast_unsigned(),
            Some(AtExit::ThirdArgument(third)) => registers.rdx = third,
            None => {}
        }
        if at_exit.is_some() {
            ptrace::setregs(thread, registers).ok()?;
        }
        let r = &registers;
        let args = [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9];
        armed_on_return.then_some((r.orig_rax, args))
    }

    fn at_syscall(&mut self, tid: i32, number: u64, args: [u64; 6], side: Edge) {
        let arms = self.arms.iter_mut();
        let matching: Vec<_> = arms
            .filter(|(_, armed)| armed.is_at(side) && armed.calls.contains(&number))
            .collect();
        if self.detaching || matching.is_empty() {
            return self.resume(tid, 0);
        }
        let paths = paths::paths(self.pid, &self.memory, number, &args);
        let mut decision = Decision::default();
        let mut change = SyscallChange::default();
        for (id, armed) in matching {
            let path = match &armed.pattern {
                None => paths.first(),
                Some(pattern) => match pattern.find(&paths) {
                    None => continue,
                    found => found,
                },
            };
            let callers = &armed.arm.called_from;
            let has_caller = |registers: libc::user_regs_struct| {
                frames::called_from(&self.memory, false, registers.rsp, registers.rbp, callers)
            };
            if !callers.is_empty() && !ptrace::getregs(Pid::from_raw(tid)).is_ok_and(has_caller) {
                continue;
            }
            let rest = armed.cut.take_if(|fd| *fd == args[0]);
            let (count, acted) = armed.count();
            self.out.event(Event::Hit {
                arm: *id,
                name: armed.arm.name.clone(),
                tid,
                number: count,
                acted: acted || rest.is_some(),
                monotonic_ns: monotonic_ns(),
                path: path.cloned(),
            });
            if let (Some(_), Act::Short { errno, .. }) = (rest, &armed.arm.act) {
                if armed.arm.act.kills() {
                    decision.kill = true;
                } else {
                    change.fail(errno, side);
                }
                continue;
            }
            match &armed.arm.act {
                _ if !acted => {}
                Act::Kill => decision.kill = true,
                Act::Hold { for_ms } => {
                    let limit = Duration::from_millis(*for_ms);
                    decision.holds.push((*id, armed.arm.name.clone(), limit));
                }
                Act::Skip { returns } => {
                    change.suppress = true;
                    change.at_exit = Some(AtExit::ReturnValue((*returns == Returns::One).into()));
                }
                Act::Fail { errno } => change.fail(errno, side),
                Act::Short { bytes, .. } if args[2] > *bytes => {
                    change.count = Some(*bytes);
                    armed.cut = Some(args[0]);
                }
                Act::Short { .. } | Act::Report => {}
            }
        }
        self.apply_decision(tid, decision, ResumeAction::Syscall(change));
    }

    /// Modifies the system call that a stopped thread is about to make or has just made.
    pub(super) fn change_syscall(&mut self, tid: i32, change: SyscallChange) {
        if !change.suppress && change.count.is_none() && change.result.is_none() {
            return;
        }
        let thread = Pid::from_raw(tid);
        let Ok(mut registers) = ptrace::getregs(thread) else {
            return;
        };
        let mut at_exit = change.at_exit;
        if change.suppress {
            // An invalid system call number makes the kernel skip the call.
            registers.orig_rax = u64::MAX;
        } else if let Some(count) = change.count {
            at_exit = Some(AtExit::ThirdArgument(registers.rdx));
            registers.rdx = count;
        }
        if let Some(result) = change.result {
            registers.rax = result.cast_unsigned();
        }
        if ptrace::setregs(thread, registers).is_ok()
            && let Some(thread) = self.threads.get_mut(&tid)
        {
            thread.at_exit = at_exit;
        }
    }
}

impl SyscallChange {
    fn fail(&mut self, errno: &str, side: Edge) {
        // The name was validated when the fault was armed.
        let result = -i64::from(errno_of(errno).unwrap_or(Errno::EIO) as i32);
        match side {
            Edge::Entry => {
                self.suppress = true;
                self.at_exit = Some(AtExit::ReturnValue(result));
            }
            Edge::Return => self.result = Some(result),
        }
    }
}
