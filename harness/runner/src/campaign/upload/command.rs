//! Runs `--upload-command`.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

const POLL: Duration = Duration::from_millis(20);

/// Runs the command with `sh`. The file and its name are passed in the environment, so the shell never parses them.
/// Errors omit the command, which may hold a credential.
pub(super) fn run(line: &str, file: &Path, name: &str, timeout: Duration) -> anyhow::Result<()> {
    let mut shell = Command::new("/bin/sh")
        .args(["-c", line])
        .env("GAUNTLET_UPLOAD_FILE", file)
        .env("GAUNTLET_UPLOAD_NAME", name)
        .stdin(Stdio::null())
        .stdout(std::io::stderr())
        .process_group(0)
        .spawn()
        .context("cannot start /bin/sh for --upload-command")?;
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(status) = shell.try_wait()? {
            anyhow::ensure!(status.success(), "--upload-command ended with {status}");
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    killpg(Pid::from_raw(shell.id().cast_signed()), Signal::SIGKILL)?;
    shell.wait()?;
    let timeout = humantime::format_duration(timeout);
    anyhow::bail!("--upload-command was killed after {timeout}; --upload-timeout sets the limit")
}
