//! The process between gauntlet and the user's test command. It ensures that none of the command's processes survives.
//!
//! It is a subreaper (prctl(2), `PR_SET_CHILD_SUBREAPER`), so processes remain its descendants even if they start a
//! session of their own. Its standard input is a socket to gauntlet. It writes one [`Notice`] to that socket. It sends
//! SIGTERM to all descendants when it reads a byte, and SIGKILL when the socket closes, as it does however gauntlet
//! dies. It exits when it has no descendant left.

use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use failpoints::process::descendants;
use nix::errno::Errno;
use nix::sys::prctl::{set_child_subreaper, set_name};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::{Pid, getpid};

pub(crate) const SUBCOMMAND: &str = "__supervise";

/// The interval between rounds of SIGKILL. A process may fork while a round is sent.
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// The supervisor's message to gauntlet about the outcome of the user's test command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Exited(i32),
    Signalled(String),
    NotStarted(String),
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited {code}"),
            Self::Signalled(signal) => write!(f, "signalled {signal}"),
            Self::NotStarted(why) => write!(f, "not-started {why}"),
        }
    }
}

impl Notice {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ')? {
            ("exited", code) => code.parse().ok().map(Self::Exited),
            ("signalled", signal) => Some(Self::Signalled(signal.into())),
            ("not-started", why) => Some(Self::NotStarted(why.into())),
            _ => None,
        }
    }
}

/// Supervises the test command and exits if this process was started as a supervisor; otherwise returns. Call it in
/// `main` before any thread is started.
pub fn supervisor_main() {
    let mut args = std::env::args_os().skip(1);
    if args.next().is_some_and(|first| first == SUBCOMMAND) {
        let result = supervise(args.next().unwrap_or_default(), args);
        std::process::exit(i32::from(result.is_err()));
    }
}

fn supervise(program: OsString, args: impl Iterator<Item = OsString>) -> io::Result<()> {
    let mut socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let orders = socket.try_clone()?;
    set_child_subreaper(true)?;
    set_name(c"supervisor")?;
    let mut command = Command::new(program);
    let command = match command
        .args(args)
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()
    {
        Ok(child) => Pid::from_raw(child.id().cast_signed()),
        Err(error) => return writeln!(socket, "{}", Notice::NotStarted(error.to_string())),
    };
    // Blocked only now, because a child inherits the mask.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    std::thread::Builder::new().spawn(move || follow_orders(orders))?;
    loop {
        let notice = match wait() {
            Ok(WaitStatus::Exited(pid, code)) if pid == command => Notice::Exited(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == command => {
                Notice::Signalled(signal.to_string())
            }
            Err(Errno::ECHILD) => return Ok(()),
            _ => continue,
        };
        // If gauntlet is gone, the other thread kills the remaining processes.
        let _ = socket.write_all(format!("{notice}\n").as_bytes());
    }
}

fn follow_orders(mut socket: File) {
    while socket.read_exact(&mut [0]).is_ok() {
        signal_descendants(Signal::SIGTERM);
    }
    loop {
        signal_descendants(Signal::SIGKILL);
        std::thread::sleep(KILL_INTERVAL);
    }
}

fn signal_descendants(signal: Signal) {
    // A gauntlet that acts as etcd stops its own members. It would take their early exit for a crash.
    let executable = |process: &str| std::fs::read_link(format!("/proc/{process}/exe")).ok();
    let includes_children =
        |pid: i32| signal == Signal::SIGKILL || executable(&pid.to_string()) != executable("self");
    for process in descendants(getpid().as_raw(), includes_children) {
        process.signal(signal);
    }
}
