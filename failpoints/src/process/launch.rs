//! The launcher: sets up a child process between fork and exec.
//!
//! `PR_SET_PDEATHSIG` and `setpgid` must be called in the child. Doing so between fork and exec needs unsafe code, so
//! the spawner instead starts this executable again, which makes both calls and then execs the member under the same
//! pid.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, dup2_stdin, getppid, setpgid};

use crate::recording::filter::{self, Filter};

pub(super) const SUBCOMMAND: &str = "__launch";

/// How the launcher prepares the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Plain,
    /// The member stops for its parent at exec, before its first instruction.
    Paused,
    /// Like `Paused`, with [`Filter::Record`].
    Recorded,
    /// With [`Filter::SkipSyncs`].
    Unsynced,
    UnsyncedPaused,
}

impl Mode {
    pub(super) fn argument(self) -> Option<&'static str> {
        match self {
            Self::Plain => None,
            Self::Paused => Some("--paused"),
            Self::Recorded => Some("--recorded"),
            Self::Unsynced => Some("--unsynced"),
            Self::UnsyncedPaused => Some("--unsynced-paused"),
        }
    }

    pub(super) fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::Recorded | Self::UnsyncedPaused)
    }
}

/// The byte that the launcher sends to its parent just before exec. If it never arrives, the executable did not call
/// [`launcher_main`].
pub(super) const READY: u8 = b'R';

/// Execs the member if this process was started as a launcher
/// (`… __launch <parent pid> [<mode>] [<namespace file>…] -- <binary> <argument>…`); otherwise returns.
///
/// Call it first in `main`, before any thread, runtime or argument parser. It requests SIGKILL on the parent's death,
/// creates its own process group, checks that the parent is still alive, enters the namespaces, allows a sibling
/// process to trace it, and execs the binary with `/dev/null` as standard input.
///
/// Sources: prctl(2) `PR_SET_PDEATHSIG` (kept across execve, lost for set-uid binaries), setpgid(2), setns(2).
pub fn launcher_main() {
    crate::netns::helper_main();
    super::exit::exit_main();
    let mut args = std::env::args_os().skip(1);
    if args.next().as_deref() != Some(OsStr::new(SUBCOMMAND)) {
        return;
    }
    // Standard input is the spawner's pipe; the duplicate closes at exec.
    let mut report = match io::stdin().as_fd().try_clone_to_owned() {
        Ok(pipe) => File::from(pipe),
        Err(error) => fail(None, &format!("cannot keep the report pipe: {error}")),
    };
    match become_member(args, &mut report) {
        Ok(never) => match never {},
        Err(reason) => fail(Some(report), &reason),
    }
}

fn become_member(
    mut args: impl Iterator<Item = OsString>,
    report: &mut File,
) -> Result<std::convert::Infallible, String> {
    let parent = args
        .next()
        .and_then(|pid| pid.to_str()?.parse().ok())
        .map(Pid::from_raw)
        .ok_or("the parent's pid is missing")?;
    let mut args = args.peekable();
    let mut modes = [
        Mode::Paused,
        Mode::Recorded,
        Mode::Unsynced,
        Mode::UnsyncedPaused,
    ]
    .into_iter();
    let mode = modes.find(|mode| {
        args.next_if(|arg| arg.to_str() == mode.argument())
            .is_some()
    });
    let mode = mode.unwrap_or(Mode::Plain);
    let mut namespaces = Vec::new();
    loop {
        let arg = args.next().ok_or("`--` is missing")?;
        if arg == OsStr::new("--") {
            break;
        }
        namespaces.push(PathBuf::from(arg));
    }
    let binary = PathBuf::from(args.next().ok_or("the binary is missing")?);

    set_pdeathsig(Signal::SIGKILL).map_err(|e| format!("prctl(PR_SET_PDEATHSIG): {e}"))?;
    setpgid(Pid::from_raw(0), Pid::from_raw(0)).map_err(|e| format!("setpgid: {e}"))?;
    if getppid() != parent {
        return Err(format!("the parent process {parent} has exited"));
    }
    enter(&namespaces)?;
    crate::trace::let_anyone_trace();
    let null = File::open("/dev/null").map_err(|e| format!("/dev/null: {e}"))?;
    dup2_stdin(&null).map_err(|e| format!("dup2: {e}"))?;
    report
        .write_all(&[READY])
        .map_err(|e| format!("cannot write to the report pipe: {e}"))?;
    match mode {
        Mode::Recorded => filter::install(Filter::Record).map_err(|e| format!("seccomp: {e}"))?,
        // Without the filter, the member is only slower.
        Mode::Unsynced | Mode::UnsyncedPaused => drop(filter::install(Filter::SkipSyncs)),
        Mode::Plain | Mode::Paused => {}
    }
    if mode.is_paused() {
        // If tracing is not allowed, the parent's SIGSTOP stops the member slightly later.
        let _ = nix::sys::ptrace::traceme();
    }
    let error = Command::new(&binary).args(args).exec();
    Err(format!("{}: {error}", binary.display()))
}

/// Enters the namespaces, then restores the working directory, which entering a mount namespace resets to `/`.
fn enter(namespaces: &[PathBuf]) -> Result<(), String> {
    if namespaces.is_empty() {
        return Ok(());
    }
    let cwd = std::env::current_dir().map_err(|e| format!("no working directory: {e}"))?;
    for path in namespaces {
        File::open(path)
            .and_then(|file| Ok(setns(file, CloneFlags::empty())?))
            .map_err(|e| format!("cannot enter the namespace {}: {e}", path.display()))?;
    }
    std::env::set_current_dir(&cwd).map_err(|e| format!("{}: {e}", cwd.display()))
}

fn fail(report: Option<File>, reason: &str) -> ! {
    match report {
        Some(mut pipe) => {
            let _ = pipe.write_all(reason.as_bytes());
        }
        None => eprintln!("launcher: {reason}"),
    }
    std::process::exit(127)
}
