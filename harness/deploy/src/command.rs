//! Runs the short-lived commands in a `cmd-file:` store file, such as `setup`, each with a time limit.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow, bail};
use failpoints::process::TimedCommand;
use tokio::sync::RwLock;

use crate::text::{Text, Variables};

/// A command that prints more bytes than this is killed.
const OUTPUT_MAX: u64 = 1 << 30;

/// How many bytes from the end of a command's output are logged, and quoted in an error.
const TAIL_BYTES: usize = 2_000;

/// So much is masked before the tail is cut from it, so that the cut splits no secret.
const MASKED_BYTES: u64 = 64 << 10;

/// A short-lived command in a `cmd-file:` store file, such as `setup`. It is split using shell quoting rules, but runs
/// without a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    program: PathBuf,
    arguments: Vec<Text>,
}

impl Hook {
    /// Parses a command. A relative path of its program is relative to `dir`.
    pub(crate) fn parse(
        command: &str,
        placeholders: &[String],
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let words = shlex::split(command).context("the command has an unclosed quote")?;
        let (program, arguments) = words.split_first().context("the command is empty")?;
        let arguments = arguments.iter().map(|word| Text::parse(word, placeholders));
        Ok(Self {
            arguments: arguments.collect::<Result<_, _>>()?,
            program: find_program(program, dir)?,
        })
    }

    pub(crate) fn uses(&self, placeholder: &str) -> bool {
        self.arguments.iter().any(|word| word.uses(placeholder))
    }

    pub(crate) fn command(&self, variables: &Variables) -> Command {
        let mut command = Command::new(&self.program);
        command.args(self.arguments.iter().map(|word| word.fill_from(variables)));
        command
    }
}

/// Finds an executable by its name in `PATH`, or by its path relative to `dir` or else to the working directory.
pub fn find_program(name: &str, dir: &Path) -> anyhow::Result<PathBuf> {
    let candidates = if name.contains('/') {
        vec![dir.join(name), name.into()]
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        Vec::from_iter(std::env::split_paths(&path).map(|dir| dir.join(name)))
    };
    let found = candidates.into_iter().find(|path| path.is_file());
    let found = found.and_then(|path| std::path::absolute(path).ok());
    found.with_context(|| {
        format!("there is no program {name:?}: pass its path, or a name that is in PATH")
    })
}

/// A command that has exited.
pub(crate) struct Finished {
    label: String,
    pub(crate) status: ExitStatus,
    pub(crate) stdout: File,
    stderr_tail: String,
}

impl Finished {
    /// Fails unless the command exited with status 0.
    pub(crate) fn check(self) -> anyhow::Result<Self> {
        if self.status.success() {
            Ok(self)
        } else {
            Err(self.error())
        }
    }

    pub(crate) fn error(&self) -> anyhow::Error {
        let (label, status) = (&self.label, self.status);
        let message = format!(
            "the command `{label}` failed ({status}) {}",
            self.stderr_tail
        );
        anyhow!(message.trim_end().to_owned())
    }

    pub(crate) fn has_error_output(&self) -> bool {
        !self.stderr_tail.is_empty()
    }

    pub(crate) fn has_output(&mut self) -> bool {
        !read_tail(&mut self.stdout).is_empty()
    }
}

/// Runs commands, and logs their results.
pub(crate) struct Executor {
    /// The working directory of commands.
    dir: PathBuf,
    timeout: Duration,
    log: PathBuf,
    /// A lock on which each running command holds a read guard, so that taking the write guard waits for all of them.
    running: Arc<RwLock<()>>,
}

impl Executor {
    pub(crate) fn new(dir: PathBuf, timeout: Duration, log: PathBuf) -> Self {
        let running = Arc::default();
        Self {
            dir,
            timeout,
            log,
            running,
        }
    }

    /// Runs a command to its end, even if the future is dropped. Fails if it cannot start or exceeds the time limit.
    /// Only the label is logged, since arguments may contain passwords.
    pub(crate) async fn run(
        &self,
        label: String,
        mut command: Command,
    ) -> anyhow::Result<Finished> {
        command.current_dir(&self.dir);
        let guard = self.running.clone().read_owned().await;
        let (timeout, log) = (self.timeout, self.log.clone());
        let task = tokio::task::spawn_blocking(move || {
            let began = SystemTime::now();
            let finished = execute(&label, command, timeout);
            append_to_log(&log, &label, began, &finished);
            drop(guard);
            finished
        });
        task.await?
    }

    /// Waits until no command is running.
    pub(crate) async fn wait_idle(&self) {
        drop(self.running.write().await);
    }
}

fn execute(label: &str, mut command: Command, timeout: Duration) -> anyhow::Result<Finished> {
    // A pipe would stay open in any daemon that the command starts.
    let (stdout, mut stderr) = (tempfile::tempfile()?, tempfile::tempfile()?);
    command
        .stdin(Stdio::null())
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?);
    let child = TimedCommand::spawn(&mut command, timeout);
    let child = child.with_context(|| format!("cannot start the command `{label}`"))?;
    let printed_too_much = || -> std::io::Result<bool> {
        Ok(stdout.metadata()?.len() + stderr.metadata()?.len() > OUTPUT_MAX)
    };
    if let Some(status) = child.wait_unless(printed_too_much)? {
        return Ok(Finished {
            label: label.to_owned(),
            status,
            stdout,
            stderr_tail: read_tail(&mut stderr),
        });
    }
    let problem = if printed_too_much()? {
        format!("printed more than {} MiB", OUTPUT_MAX >> 20)
    } else {
        let limit = humantime::format_duration(timeout);
        format!("did not exit within {limit} (`timeout` in the store file)")
    };
    let message = format!(
        "the command `{label}` {problem}. {}",
        read_tail(&mut stderr)
    );
    bail!(message.trim_end().to_owned())
}

fn read_tail(file: &mut File) -> String {
    let mut tail = Vec::new();
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let start = SeekFrom::Start(length.saturating_sub(MASKED_BYTES));
    // Output that cannot be read only makes a message shorter.
    let _ = (file.seek(start)).and_then(|_| file.take(MASKED_BYTES).read_to_end(&mut tail));
    let masked = crate::secrets::mask(&String::from_utf8_lossy(&tail));
    let start = masked.ceil_char_boundary(masked.len().saturating_sub(TAIL_BYTES));
    masked[start..].trim().to_owned()
}

fn append_to_log(log: &Path, label: &str, began: SystemTime, result: &anyhow::Result<Finished>) {
    let outcome = match result {
        Ok(finished) => format!("{} {}", finished.status, finished.stderr_tail),
        Err(error) => format!("{error:#}"),
    };
    let time = humantime::format_rfc3339_millis(began);
    let millis = began.elapsed().unwrap_or_default().as_millis();
    let entry = format!("{time} {label} ({millis} ms): {}\n", outcome.trim_end());
    // Healing must go on even if the disk is full.
    let _ = trim_log(log, LOG_BYTES_MAX);
    let file = OpenOptions::new().create(true).append(true).open(log);
    let _ = file.and_then(|mut file| file.write_all(entry.as_bytes()));
}

const LOG_BYTES_MAX: u64 = 4 << 20;

/// Discards the older half of a log that is larger than `bytes_max`.
fn trim_log(log: &Path, bytes_max: u64) -> std::io::Result<()> {
    if log.metadata()?.len() <= bytes_max {
        return Ok(());
    }
    let text = std::fs::read(log)?;
    let mut parts = text[text.len() / 2..].splitn(2, |byte| *byte == b'\n');
    std::fs::write(log, parts.nth(1).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_keeps_its_newest_lines() {
        let log = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&log, "one\ntwo\nthree\nfour\n").unwrap();
        for _ in 0..2 {
            trim_log(log.path(), 10).unwrap();
            assert_eq!(std::fs::read_to_string(&log).unwrap(), "four\n");
        }
    }

    async fn run(dir: &Path, script: &str, timeout: Duration) -> anyhow::Result<Finished> {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let executor = Executor::new(dir.to_owned(), timeout, dir.join("log"));
        executor.run("pause m2".into(), command).await?.check()
    }

    #[tokio::test]
    async fn a_failure_is_reported_with_the_commands_message() {
        let dir = tempfile::tempdir().unwrap();
        let failed = run(dir.path(), "echo no route >&2; exit 3", Duration::MAX).await;
        let message = failed.err().unwrap().to_string();
        assert!(message.contains("`pause m2` failed (exit status: 3) no route"));
        let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
        assert!(log.contains("pause m2") && !log.contains("echo"), "{log}");
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        let hung = run(dir.path(), "sleep 1000", Duration::from_millis(50)).await;
        let message = hung.err().unwrap().to_string();
        assert!(message.contains("did not exit within 50ms"), "{message}");
    }
}
