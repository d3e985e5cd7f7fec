//! Runs external commands with limits on time and output size.

use std::io::{self, Read};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use failpoints::process::TimedCommand;

const TAIL_BYTES: usize = 256 * 1024;
/// Limits on how much of stderr an error message includes.
const TAIL_LINES: usize = 6;
const TAIL_CHARS: usize = 900;
/// How long to wait for an output stream to close after the command has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("`{program}` could not be started: {source}")]
    NotStarted { program: String, source: io::Error },
    #[error("`{program}` timed out after {limit_s} s{}", tail(.stderr))]
    TimedOut {
        program: String,
        limit_s: u64,
        stderr: String,
    },
    #[error("`{program}` failed ({status}){}", tail(.stderr))]
    Failed {
        program: String,
        status: ExitStatus,
        stderr: String,
    },
}

/// A shell script that ties a command's life to this process. It starts a background watchdog and then execs its
/// arguments. The watchdog kills the process group when standard input closes, which happens when this process exits.
const KILL_WITH_PARENT: &str = r#"exec 3<&0 </dev/null
{ read -r _ <&3; kill -KILL 0; } >/dev/null 2>&1 &
exec 3<&-
exec "$@""#;

/// Runs `command` in its own process group, and kills the group after `limit`. Any exit status is accepted.
pub(crate) fn run(command: &mut Command, limit: Duration) -> Result<CommandOutput, CommandError> {
    let program = describe(command);
    command.stdin(Stdio::null());
    finish(command, program, limit)
}

/// Like [`run_ok`], for long-running commands: the group is also killed if this process exits for any reason.
pub(crate) fn run_tied_to_parent(
    command: &Command,
    limit: Duration,
) -> Result<CommandOutput, CommandError> {
    let program = describe(command);
    let mut bound = Command::new("/bin/sh");
    bound.args(["-c", KILL_WITH_PARENT, "sh"]);
    bound.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => bound.env(name, value),
            None => bound.env_remove(name),
        };
    }
    if let Some(dir) = command.get_current_dir() {
        bound.current_dir(dir);
    }
    bound.stdin(Stdio::piped());
    succeeded(finish(&mut bound, program.clone(), limit)?, program)
}

fn finish(
    command: &mut Command,
    program: String,
    limit: Duration,
) -> Result<CommandOutput, CommandError> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let not_started = |source| CommandError::NotStarted {
        program: program.clone(),
        source,
    };
    let mut child = TimedCommand::spawn(command, limit).map_err(not_started)?;
    let (stdout, stderr) = child.take_output();
    let (stdout, stderr) = (stdout.map(OutputCapture::of), stderr.map(OutputCapture::of));
    let status = child.wait().map_err(not_started)?;
    let stdout = stdout.map(OutputCapture::finish).unwrap_or_default();
    let stderr = stderr.map(OutputCapture::finish).unwrap_or_default();
    match status {
        Some(status) => Ok(CommandOutput {
            status,
            stdout,
            stderr,
        }),
        None => Err(CommandError::TimedOut {
            program,
            limit_s: limit.as_secs(),
            stderr,
        }),
    }
}

/// Like [`run`], but an exit status other than 0 is an error.
pub(crate) fn run_ok(
    command: &mut Command,
    limit: Duration,
) -> Result<CommandOutput, CommandError> {
    succeeded(run(command, limit)?, describe(command))
}

fn succeeded(finished: CommandOutput, program: String) -> Result<CommandOutput, CommandError> {
    if finished.status.success() {
        return Ok(finished);
    }
    Err(CommandError::Failed {
        program,
        status: finished.status,
        stderr: finished.stderr,
    })
}

/// Formats the last lines of a command's output as a suffix for a message. Empty if there was no output.
pub(crate) fn tail(output: &str) -> String {
    let output = crate::http::without_credentials(output);
    let lines: Vec<&str> = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let last = lines[lines.len().saturating_sub(TAIL_LINES)..].join(" / ");
    let skipped = last.chars().count().saturating_sub(TAIL_CHARS);
    let last: String = last.chars().skip(skipped).collect();
    if last.is_empty() {
        last
    } else {
        format!(": {last}")
    }
}

fn describe(command: &Command) -> String {
    let words: Vec<_> = std::iter::once(command.get_program())
        .chain(command.get_args().take(3))
        .map(|word| word.to_string_lossy())
        .collect();
    words.join(" ")
}

/// Reads a stream to its end on a thread, so that a full pipe never blocks the command and a
/// descendant that keeps the pipe open never blocks the caller.
struct OutputCapture {
    captured: Arc<Mutex<Vec<u8>>>,
    ended: Receiver<()>,
}

impl OutputCapture {
    fn of(mut stream: impl Read + Send + 'static) -> Self {
        let captured = Arc::new(Mutex::new(Vec::new()));
        let (sender, ended) = mpsc::channel();
        let sink = Arc::clone(&captured);
        thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                match stream.read(&mut buffer) {
                    Ok(0) => break,
                    Ok(read) => {
                        let mut sink = sink.lock().unwrap_or_else(PoisonError::into_inner);
                        sink.extend_from_slice(&buffer[..read]);
                        if sink.len() > 2 * TAIL_BYTES {
                            let excess = sink.len() - TAIL_BYTES;
                            sink.drain(..excess);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(_) => break,
                }
            }
            let _ = sender.send(());
        });
        Self { captured, ended }
    }

    fn finish(self) -> String {
        let _ = self.ended.recv_timeout(DRAIN_TIMEOUT);
        let captured = self.captured.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&captured).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::time::Instant;

    use super::*;

    /// A time limit that only a failing test reaches.
    const PATIENCE: Duration = Duration::from_secs(120);

    fn sh(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn a_failure_carries_the_end_of_stderr() {
        let error = run_ok(
            &mut sh("echo first >&2; echo the reason >&2; exit 7"),
            PATIENCE,
        )
        .unwrap_err();
        let output = error.to_string();
        assert!(
            output.contains("the reason") && output.contains('7'),
            "{output}"
        );
    }

    #[test]
    fn a_command_that_hangs_is_killed_with_its_children() {
        let started = Instant::now();
        let hang = |limit| match run(&mut sh("sleep 600 & echo $! >&2; wait"), limit) {
            Err(CommandError::TimedOut { stderr, .. }) => stderr,
            other => panic!("{other:?}"),
        };
        // On a busy machine, a short limit may pass before the shell has started its child.
        let limits = [300, 3_000, 30_000].map(Duration::from_millis).into_iter();
        let stderr = limits.map(hang).find(|pid| !pid.is_empty()).unwrap();
        assert!(started.elapsed() < PATIENCE);
        let grandchild = format!("/proc/{}/cmdline", stderr.trim());
        let gone = || std::fs::read(&grandchild).unwrap_or_default().is_empty();
        while !gone() {
            assert!(started.elapsed() < PATIENCE, "{grandchild}");
            thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn tied_command_reports_its_own_exit_and_dies_with_its_parent() {
        let bound = |script| run_tied_to_parent(&sh(script), PATIENCE);
        let started = Instant::now();
        assert_eq!(bound("cat; echo done").unwrap().stdout, "done\n");
        let output = bound("echo the reason >&2; exit 7")
            .unwrap_err()
            .to_string();
        assert!(
            output.contains("`sh -c") && output.contains("the reason"),
            "{output}"
        );

        let spawn_tied = |script| {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", KILL_WITH_PARENT, "sh", "sh", "-c", script]);
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            command.process_group(0).spawn().unwrap()
        };
        let mut child = spawn_tied("true");
        let _input = child.stdin.take();
        let (send, output) = std::sync::mpsc::channel();
        thread::spawn(move || send.send(child.wait_with_output().unwrap()));
        let output = output.recv_timeout(PATIENCE);
        assert!(output.is_ok(), "the watching child holds a stream open");

        let mut child = spawn_tied("sleep 600 & echo $!; wait");
        let mut grandchild = [0; 16];
        let read = child
            .stdout
            .as_mut()
            .unwrap()
            .read(&mut grandchild)
            .unwrap();
        let grandchild = String::from_utf8_lossy(&grandchild[..read])
            .trim()
            .to_owned();
        drop(child.stdin.take());
        assert!(!child.wait().unwrap().success());
        let path = format!("/proc/{grandchild}/cmdline");
        while !std::fs::read(&path).unwrap_or_default().is_empty() {
            assert!(started.elapsed() < PATIENCE, "{path}");
            thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn endless_output_is_bounded() {
        let finished = run(&mut sh("yes | head -c 5000000"), PATIENCE).unwrap();
        assert!(finished.status.success());
        assert!(finished.stdout.len() <= 2 * TAIL_BYTES);
    }
}
