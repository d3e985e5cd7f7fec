//! Starts, waits for and stops the user's test command, through a [supervisor](crate::tester::supervisor).

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, bail};
use reports::test_result::CommandEnd;
use runner::system::signals;
use runner::system::usage::usage;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use crate::tester::supervisor;
use crate::tester::supervisor::Notice;

/// How long processes may take to die after SIGKILL.
const KILL_LIMIT: Duration = Duration::from_secs(10);

/// The maximum number of process names in a report.
const PROCESSES_MAX: usize = 20;

/// The user's test command, while it runs. Dropping it kills all of its processes.
pub(crate) struct RunningCommand {
    program: String,
    supervisor: Child,
    notices: Lines<BufReader<OwnedReadHalf>>,
    orders: OwnedWriteHalf,
}

impl RunningCommand {
    /// Starts the user's test command, with `env` added to gauntlet's environment. With `reserve_stdout`, all its
    /// output goes to standard error.
    pub(crate) fn start(
        words: &[String],
        env: Vec<(&str, OsString)>,
        reserve_stdout: bool,
    ) -> anyhow::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(supervisor::SUBCOMMAND).args(words).envs(env);
        command.stdin(OwnedFd::from(theirs)).process_group(0);
        if reserve_stdout {
            command.stdout(std::io::stderr());
        }
        let supervisor = command
            .spawn()
            .context("cannot start the command's supervisor")?;
        ours.set_nonblocking(true)?;
        let (notices, orders) = UnixStream::from_std(ours)?.into_split();
        Ok(Self {
            program: words.first().cloned().unwrap_or_default(),
            supervisor,
            notices: BufReader::new(notices).lines(),
            orders,
        })
    }

    /// Waits until the test command exits, the time limit is reached or gauntlet receives a signal. In the last two
    /// cases the command is still running.
    pub(crate) async fn wait(&mut self, limit: Duration) -> anyhow::Result<CommandEnd> {
        let line = tokio::select! {
            biased;
            line = self.notices.next_line() => line?,
            signal = wait_for_signal() => return Ok(CommandEnd::Interrupted { signal: signal.into() }),
            () = tokio::time::sleep(limit) => {
                return Ok(CommandEnd::TimedOut { limit_ms: u64::try_from(limit.as_millis())? });
            }
        };
        match line.as_deref().and_then(Notice::parse) {
            Some(Notice::Exited(code)) => Ok(CommandEnd::Exited { code }),
            Some(Notice::Signalled(signal)) => Ok(CommandEnd::Signalled { signal }),
            Some(Notice::NotStarted(why)) => {
                Err(usage(format!("cannot start {}: {why}", self.program)))
            }
            None => bail!(
                "gauntlet's helper process that supervises {} exited unexpectedly",
                self.program
            ),
        }
    }

    /// The names of the test command's processes. Their arguments are omitted, because they may hold passwords.
    pub(crate) fn process_names(&self) -> Vec<String> {
        let processes =
            failpoints::process::descendants(self.supervisor.id().cast_signed(), |_| true);
        processes
            .into_iter()
            .take(PROCESSES_MAX)
            .map(|process| process.name().to_owned())
            .collect()
    }

    /// Sends SIGTERM to the remaining processes, and SIGKILL to those that have not exited after `grace`.
    pub(crate) async fn stop(mut self, grace: Duration) {
        let _deferred = signals::defer_exit(Duration::MAX);
        // The supervisor has already exited if no process remains.
        let _ = self.orders.write_all(b"T").await;
        let mut has_exited = self.wait_for_supervisor(grace).await;
        if !has_exited {
            let _ = self.orders.shutdown().await;
            has_exited = self.wait_for_supervisor(KILL_LIMIT).await;
        }
        if has_exited {
            let _ = self.supervisor.wait();
        }
    }

    async fn wait_for_supervisor(&mut self, limit: Duration) -> bool {
        let closed = async { while let Ok(Some(_)) = self.notices.next_line().await {} };
        timeout(limit, closed).await.is_ok()
    }
}

/// Waits for Ctrl-C or SIGTERM, unless one has already arrived, and returns its name.
pub(crate) async fn wait_for_signal() -> &'static str {
    let mut signals = signals::held();
    let name = signals
        .wait_for(|name| !name.is_empty())
        .await
        .map(|name| *name);
    match name {
        Ok(name) => name,
        Err(_) => std::future::pending().await,
    }
}
