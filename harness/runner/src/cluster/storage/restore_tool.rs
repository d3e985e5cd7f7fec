//! Runs `snapshot restore` of the user's own `etcdutl` or `etcdctl`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use datadir::Peer;
use failpoints::process::TimedCommand;
use nix::unistd::{AccessFlags, access};

use super::restore::RestoredCluster;
use crate::cluster::logs;

/// How long the tool may take for one member, unless the data is large.
pub(in crate::cluster) const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A tool that prints more bytes than this is killed.
const OUTPUT_MAX: u64 = 16 << 20;

/// Finds the tool in `PATH`, or by its path from the working directory. Does not run it.
pub(in crate::cluster) fn find(tool: &str) -> anyhow::Result<PathBuf> {
    let path = deploy::find_program(tool, Path::new(""))?;
    ensure!(
        access(&path, AccessFlags::X_OK).is_ok(),
        "{tool:?} is not executable: name an etcdutl or etcdctl binary"
    );
    Ok(path)
}

pub(in crate::cluster) fn command(
    tool: &str,
    snapshot: &Path,
    cluster: &RestoredCluster,
    voter: &Peer,
) -> anyhow::Result<Command> {
    let peers: Vec<_> = cluster
        .voters
        .iter()
        .map(|peer| format!("{}={}", peer.name, peer.peer_urls[0]))
        .collect();
    let mut command = Command::new(find(tool)?);
    command
        .args(["snapshot", "restore"])
        .arg(snapshot)
        .args(["--name", &voter.name])
        .args(["--initial-cluster", &peers.join(",")])
        .args(["--initial-cluster-token", &cluster.token])
        .args(["--initial-advertise-peer-urls", &voter.peer_urls[0]])
        .env_remove("ETCDCTL_API");
    Ok(command)
}

/// Lets the command create the directory `data`, and writes its output to `log`.
pub(in crate::cluster) fn run(
    mut command: Command,
    data: &Path,
    log: &Path,
    limit: Duration,
) -> anyhow::Result<()> {
    let tool = command.get_program().display().to_string();
    let output = File::create(log)?;
    command
        .arg("--data-dir")
        .arg(data)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?);
    let child =
        TimedCommand::spawn(&mut command, limit).with_context(|| format!("cannot start {tool}"))?;
    let printed_too_much = || output.metadata().map(|file| file.len() > OUTPUT_MAX);
    let problem = match child.wait_unless(printed_too_much)? {
        Some(status) if !status.success() => format!("failed ({status})"),
        Some(_) if data.join("member").is_dir() => return Ok(()),
        Some(_) => "wrote no data directory".to_owned(),
        None if printed_too_much()? => format!("printed more than {} MiB", OUTPUT_MAX >> 20),
        None => format!("did not exit within {}", humantime::format_duration(limit)),
    };
    let mut parts = vec![format!("{tool} {problem}")];
    parts.extend(logs::exit_cause(log, 0));
    bail!("{}; its output is in {}", parts.join(": "), log.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_that_fails_hangs_or_does_nothing_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        for (script, limit, expected) in [
            ("exit 3", TIME_LIMIT, "failed (exit status: 3)"),
            ("true", TIME_LIMIT, "wrote no data directory"),
            (
                "sleep 60",
                Duration::from_millis(50),
                "did not exit within 50ms",
            ),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            let error = run(
                command,
                &dir.path().join("data"),
                &dir.path().join("log"),
                limit,
            )
            .unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
