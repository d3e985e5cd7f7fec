//! Applies faults to threads that stopped at an armed breakpoint or system call, and resumes the threads.

use std::time::{Duration, Instant};

use libc::user_regs_struct;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

use super::delays::Holder;
use super::frames::{self, Memory};
use super::thread::{Held, Hold, ResumeAction, State};
use super::tracee::Tracee;
use crate::recording::monotonic_ns;
use crate::trace::{Act, ArmId, Event, ReleasedBy, Returns};

/// While a fault keeps one thread stopped, the other threads count as making progress only if they use more CPU time
/// than this. The tracer's own interruptions can cause smaller amounts.
const NOISE: Duration = Duration::from_micros(50);

impl Tracee {
    pub(super) fn cpu(&self) -> Duration {
        let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(self.pid));
        let time = clock.and_then(clock_gettime);
        time.map_or(Duration::ZERO, Duration::from)
    }

    /// The earliest time at which a fault must release a thread, or set a breakpoint again.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let held = self
            .threads
            .values()
            .filter_map(|thread| match &thread.state {
                State::Held(held) => held.holds.iter().map(|hold| hold.until).min(),
                _ => None,
            });
        let sites = self
            .arms
            .values()
            .filter_map(|armed| armed.delays.as_ref()?.next_due());
        held.chain(sites).min()
    }

    pub(super) fn set_due_sites(&mut self) {
        let now = Instant::now();
        for (id, armed) in &mut self.arms {
            let Some(delays) = &mut armed.delays else {
                continue;
            };
            for site in delays.pop_paused(now) {
                self.points.remove_at(*id, site, &self.memory);
            }
            while let Some(site) = delays.pop_due(now) {
                // It fails only if the process is gone.
                let _ = self.points.add(*id, &[site], false, &self.memory);
            }
        }
    }

    pub(super) fn end_due_holds(&mut self) {
        let now = Instant::now();
        self.end_holds(ReleasedBy::Limit, |_, hold| hold.until <= now);
    }

    pub(super) fn release(&mut self, arm: ArmId, why: ReleasedBy) {
        self.end_holds(why, |_, hold| hold.arm == arm);
    }

    pub(super) fn release_all(&mut self, why: ReleasedBy) {
        self.end_holds(why, |_, _| true);
    }

    pub(super) fn release_thread(&mut self, tid: i32, why: ReleasedBy) {
        self.end_holds(why, |held, _| held == tid);
    }

    fn end_holds(&mut self, why: ReleasedBy, ends: impl Fn(i32, &Hold) -> bool) {
        let mut ended = Vec::new();
        let mut free = Vec::new();
        for (&tid, thread) in &mut self.threads {
            let State::Held(held) = &mut thread.state else {
                continue;
            };
            ended.extend(
                held.holds
                    .extract_if(.., |hold| ends(tid, hold))
                    .map(|h| (tid, h)),
            );
            if held.holds.is_empty() {
                free.push(tid);
            }
        }
        if !ended.is_empty() {
            let cpu = self.cpu();
            for (tid, hold) in ended {
                let armed = self.arms.get_mut(&hold.arm);
                if let Some(delays) = armed.and_then(|armed| armed.delays.as_mut()) {
                    delays.release();
                }
                // The CPU clock reads zero after the process has exited.
                let others = cpu.saturating_sub(hold.cpu);
                self.out.event(Event::Released {
                    arm: hold.arm,
                    name: hold.name,
                    tid,
                    held_ns: nanoseconds(hold.since.elapsed()),
                    others_cpu_ns: nanoseconds(others),
                    advanced: others > NOISE,
                    why,
                });
            }
        }
        for tid in free {
            let Some(thread) = self.threads.get_mut(&tid) else {
                continue;
            };
            let state = std::mem::replace(&mut thread.state, State::Killed);
            if let (State::Held(held), false) = (state, why == ReleasedBy::Death) {
                self.resume_from_point(tid, held.next);
            }
        }
    }

    /// Resumes a thread from a failpoint with the action chosen when it stopped.
    pub(super) fn resume_from_point(&mut self, tid: i32, next: ResumeAction) {
        match next {
            ResumeAction::Code {
                address,
                skip: None,
            } => self.step_over(tid, address),
            ResumeAction::Code {
                skip: Some(returns),
                ..
            } => {
                self.skip_function(tid, returns);
                self.resume(tid, 0);
            }
            ResumeAction::Syscall(change) => {
                self.change_syscall(tid, change);
                self.resume(tid, 0);
            }
        }
    }

    /// Skips a function: makes a thread at the function's entry return to the caller.
    fn skip_function(&self, tid: i32, (returns, go): (Returns, bool)) {
        let thread = Pid::from_raw(tid);
        let Ok(mut registers) = ptrace::getregs(thread) else {
            return;
        };
        let Some(back) = self.memory.word(registers.rsp) else {
            return;
        };
        registers.rip = back;
        registers.rsp += 8;
        if returns != Returns::Nothing {
            registers.rax = u64::from(returns == Returns::One);
            if go {
                // Zero the other result registers, in Go's order; a nil error occupies two.
                registers.rbx = 0;
                registers.rcx = 0;
                registers.rdi = 0;
                registers.rsi = 0;
                registers.r8 = 0;
                registers.r9 = 0;
                registers.r10 = 0;
                registers.r11 = 0;
            }
        }
        // It fails only if the thread was killed.
        let _ = ptrace::setregs(thread, registers);
    }
}

pub(super) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The combined actions of all faults that a thread has hit.
#[derive(Default)]
pub(super) struct Decision {
    pub(super) kill: bool,
    pub(super) holds: Vec<(ArmId, String, Duration)>,
}

impl Tracee {
    pub(super) fn hit(&mut self, tid: i32, address: u64, registers: &user_regs_struct) {
        if let Some(goroutine) = self.goroutine(address, registers)
            && self.restarting.remove(&(goroutine, address))
        {
            return self.step_over(tid, address);
        }
        let mut decision = Decision::default();
        let mut skip = None;
        let at_boundary = self.points.is_at_boundary(address);
        for id in self.points.arms(address) {
            let Some(armed) = self.arms.get_mut(&id) else {
                continue;
            };
            let callers = &armed.arm.called_from;
            let (stack, frame) = (registers.rsp, registers.rbp);
            if !callers.is_empty()
                && !frames::called_from(&self.memory, at_boundary, stack, frame, callers)
            {
                continue;
            }
            if armed.arm.once {
                self.out.event(Event::Reached { arm: id, address });
                self.points.remove_at(id, address, &self.memory);
                continue;
            }
            if let Some(delays) = &mut armed.delays {
                self.points.remove_at(id, address, &self.memory);
                let is_handler = delays.request_handler().is_some_and(|caller| {
                    frames::called_from(&self.memory, at_boundary, stack, frame, &[caller])
                });
                let holder = if is_handler {
                    Holder::RequestHandler
                } else {
                    // Every release of Go keeps the running goroutine in the last word of thread-local storage.
                    let goroutine = self.memory.word(registers.fs_base.wrapping_sub(8));
                    Holder::Goroutine(goroutine.unwrap_or_default())
                };
                let Some(hold) = delays.hit(address, holder, Instant::now()) else {
                    continue;
                };
                self.out.event(Event::Reached { arm: id, address });
                decision.holds.push((id, armed.arm.name.clone(), hold));
            }
            let (number, acted) = armed.count();
            self.out.event(Event::Hit {
                arm: id,
                name: armed.arm.name.clone(),
                tid,
                number,
                acted,
                monotonic_ns: monotonic_ns(),
                path: None,
            });
            match armed.arm.act {
                _ if !acted => {}
                Act::Kill => decision.kill = true,
                Act::Hold { for_ms } => {
                    let limit = Duration::from_millis(for_ms);
                    decision.holds.push((id, armed.arm.name.clone(), limit));
                    if armed.acted == armed.arm.times {
                        self.points.remove(id, &self.memory);
                    }
                }
                Act::Skip { returns } => skip = Some((returns, armed.arm.go)),
                Act::Report | Act::Fail { .. } | Act::Short { .. } => {}
            }
        }
        self.apply_decision(tid, decision, ResumeAction::Code { address, skip });
    }

    /// Applies the triggered faults to a stopped thread: kills the process, keeps the thread stopped, or resumes it.
    pub(super) fn apply_decision(&mut self, tid: i32, decision: Decision, next: ResumeAction) {
        let cpu = if decision.holds.is_empty() {
            Duration::ZERO
        } else {
            self.cpu()
        };
        let Some(thread) = self.threads.get_mut(&tid) else {
            return;
        };
        if decision.kill {
            // The thread stays stopped until it dies.
            thread.state = State::Killed;
            self.killed = true;
            let _ = kill(Pid::from_raw(self.pid), Signal::SIGKILL);
            return;
        }
        if decision.holds.is_empty() {
            return self.resume_from_point(tid, next);
        }
        let since = Instant::now();
        let holds = decision.holds.into_iter();
        let holds = holds.map(|(arm, name, limit)| Hold {
            arm,
            name,
            since,
            until: since + limit,
            cpu,
        });
        thread.state = State::Held(Box::new(Held {
            holds: holds.collect(),
            next,
        }));
    }
}
