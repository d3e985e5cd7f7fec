//! Runs `--upload-command`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use failpoints::process::TimedCommand;

/// Runs the command with `sh`. The file and its name are passed in the environment, so the shell never parses them.
/// Errors omit the command, which may hold a credential.
pub(super) fn run(line: &str, file: &Path, name: &str, timeout: Duration) -> anyhow::Result<()> {
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", line])
        .env("GAUNTLET_UPLOAD_FILE", file)
        .env("GAUNTLET_UPLOAD_NAME", name)
        .stdin(Stdio::null())
        .stdout(std::io::stderr());
    let shell = TimedCommand::spawn(&mut shell, timeout)
        .context("cannot start /bin/sh for --upload-command")?;
    if let Some(status) = shell.wait()? {
        anyhow::ensure!(status.success(), "--upload-command ended with {status}");
        return Ok(());
    }
    let timeout = humantime::format_duration(timeout);
    anyhow::bail!("--upload-command was killed after {timeout}; --upload-timeout sets the limit")
}
