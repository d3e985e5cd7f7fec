//! Runs a short-lived command with a timeout.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::{Descendants, Stopwatch};

/// How long to retry starting a program that is still open for writing (`ETXTBSY`).
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(20);

/// A command in its own process group, which Ctrl-C in a terminal does not reach. If the command is still running when
/// this is dropped, the group and the command's other descendants are killed.
#[derive(Debug)]
pub struct TimedCommand {
    child: Child,
    started: Stopwatch,
    timeout: Duration,
}

impl TimedCommand {
    /// Starts the command, retrying on `ETXTBSY`: a program that this process just wrote may briefly still be open for
    /// writing in a child that another thread is forking.
    pub fn spawn(command: &mut Command, timeout: Duration) -> io::Result<Self> {
        command.process_group(0);
        let first_attempt = Instant::now();
        let child = loop {
            match command.spawn() {
                Err(error)
                    if error.kind() == io::ErrorKind::ExecutableFileBusy
                        && first_attempt.elapsed() < BUSY_TIMEOUT =>
                {
                    thread::sleep(POLL_MAX);
                }
                outcome => break outcome?,
            }
        };
        Ok(Self {
            child,
            started: Stopwatch::start(),
            timeout,
        })
    }

    /// Takes the output streams that are piped. A piped standard input stays open until the command has exited.
    pub fn take_output(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Waits for the command to exit. At the timeout, kills its process group and returns `None`.
    pub fn wait(self) -> io::Result<Option<ExitStatus>> {
        self.wait_unless(|| Ok(false))
    }

    /// Like [`wait`](Self::wait), but also kills the group as soon as `must_stop` returns true.
    pub fn wait_unless(
        mut self,
        mut must_stop: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<Option<ExitStatus>> {
        loop {
            let status = self.child.try_wait()?;
            let elapsed = self.started.running();
            if status.is_some() || elapsed >= self.timeout || must_stop()? {
                return Ok(status);
            }
            thread::sleep((elapsed / 50).clamp(POLL_MIN, POLL_MAX));
        }
    }
}

impl Drop for TimedCommand {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // The child has not been reaped, so its process group ID cannot have been reused.
            let pid = self.child.id().cast_signed();
            let _ = killpg(Pid::from_raw(pid), Signal::SIGSTOP);
            let mut descendants = Descendants::default();
            descendants.pause(pid);
            descendants.kill();
            let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
            // The child may have left its group.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str, timeout: Duration) -> TimedCommand {
        TimedCommand::spawn(Command::new("sh").args(["-c", script]), timeout).unwrap()
    }

    #[test]
    fn returns_the_exit_status() {
        let status = sh("exit 7", Duration::MAX).wait().unwrap();
        assert_eq!(status.unwrap().code(), Some(7));
    }

    #[test]
    fn kills_a_child_in_another_session() {
        use std::io::{BufRead as _, BufReader};
        let mut shell = Command::new("sh");
        shell
            .args([
                "-c",
                "setsid sh -c 'echo started; sleep 20; echo survived' & wait",
            ])
            .stdout(std::process::Stdio::piped());
        let mut command = TimedCommand::spawn(&mut shell, Duration::ZERO).unwrap();
        let mut lines = BufReader::new(command.take_output().0.unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        drop(command);
        assert!(lines.next().is_none());
    }

    #[test]
    fn kills_at_the_timeout_or_on_request() {
        for (timeout, must_stop) in [(Duration::ZERO, false), (Duration::MAX, true)] {
            let command = sh("exec sleep 60", timeout);
            let process = format!("/proc/{}", command.child.id());
            assert_eq!(command.wait_unless(|| Ok(must_stop)).unwrap(), None);
            assert!(!std::path::Path::new(&process).exists());
        }
    }
}
