//! Runs a plan's script, and counts how often it reproduces the failure.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use checker::history::words::count;
use failpoints::ports::{self, PortLease};
use failpoints::process::{Temporary, TimedCommand};
use runner::system::signals;
use serde::Serialize;

use super::script::Script;

const RUNS_MAX: u64 = 5;
/// A script is not run again if this many runs have not reproduced the failure.
const MISSES_MAX: u64 = 3;
/// How long one run may take beyond its planned traffic.
const OVERHEAD_LIMIT: Duration = Duration::from_secs(240);
const PORT_ATTEMPTS: usize = 100;

/// The results of running a script.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ScriptRuns {
    /// The number of runs that finished in time.
    runs: u64,
    reproduced: u64,
    could_not_run: u64,
    /// The output of a run: one that reproduced the failure, if there is one.
    pub(super) output: Vec<String>,
}

impl fmt::Display for ScriptRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.runs == 0 {
            return f.write_str("is untested: no run of it finished in time");
        }
        write!(
            f,
            "reproduced the failure in {} of {}",
            self.reproduced,
            count(self.runs as usize, "run")
        )?;
        if self.could_not_run > 0 {
            write!(f, " ({} inconclusive)", self.could_not_run)?;
        }
        Ok(())
    }
}

impl ScriptRuns {
    pub(crate) fn has_reproduced(&self) -> bool {
        self.reproduced > 0
    }

    /// Runs a script on an etcd binary a few times, until the deadline or a signal.
    pub(super) fn measure(script: &Script, etcd: &Path, deadline: Instant) -> anyhow::Result<Self> {
        let mut results = Self::default();
        while results.runs
            < if results.reproduced > 0 {
                RUNS_MAX
            } else {
                MISSES_MAX
            }
        {
            let Some((code, output)) = run(script, etcd, deadline)? else {
                break;
            };
            if results.reproduced == 0 {
                let lines = output
                    .lines()
                    .filter(|line| !line.starts_with("Logs and data:"));
                results.output = lines.map(str::to_owned).collect();
            }
            results.runs += 1;
            match code {
                0 => {}
                1 => results.reproduced += 1,
                _ => results.could_not_run += 1,
            }
        }
        Ok(results)
    }
}

/// Returns the script's exit code and output, or `None` if it had to be killed.
fn run(script: &Script, etcd: &Path, deadline: Instant) -> anyhow::Result<Option<(i32, String)>> {
    let time = deadline.saturating_duration_since(Instant::now());
    let dir = Temporary::create(|| tempfile::TempDir::with_prefix("gauntlet-script-"))?;
    let (file, output) = (dir.path().join(super::SCRIPT), dir.path().join("output"));
    std::fs::write(&file, &script.text)?;
    let ports = consecutive_ports(script.ports)?;
    let mut bash = Command::new("bash");
    bash.arg(file)
        .env("ETCD", etcd)
        .env("PORT", ports[0].port().to_string())
        .env("TMPDIR", dir.path())
        .stdin(Stdio::null())
        .stdout(File::create(&output)?)
        .stderr(Stdio::null());
    let running =
        match TimedCommand::spawn(&mut bash, time.min(script.traffic_time + OVERHEAD_LIMIT)) {
            Ok(running) => running,
            Err(error) => return Ok(Some((2, format!("COULD NOT RUN: bash: {error}")))),
        };
    let status = running.wait_unless(|| Ok(signals::received().is_some()))?;
    let output = String::from_utf8_lossy(&std::fs::read(output)?).into_owned();
    Ok(status
        .and_then(|status| status.code())
        .map(|code| (code, output)))
}

fn consecutive_ports(count: u16) -> anyhow::Result<Vec<PortLease>> {
    // Unsuitable ports stay leased, so that each attempt starts at another one.
    let mut unsuitable = Vec::new();
    for _ in 0..PORT_ATTEMPTS {
        let mut leases = vec![ports::lease()?];
        let first = leases[0].port();
        leases.extend((1..count).map_while(|offset| ports::claim(first.checked_add(offset)?).ok()));
        if leases.len() >= count.into() {
            return Ok(leases);
        }
        unsuitable.append(&mut leases);
    }
    anyhow::bail!("the script needs {count} consecutive free ports; stop other runs and try again")
}
