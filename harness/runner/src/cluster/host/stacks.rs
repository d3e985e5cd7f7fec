//! Takes the goroutine stacks of a hung member before it is killed.
//!
//! On SIGQUIT, Go's runtime prints all stacks to standard error and exits without running the program's code. Unlike
//! a request to pprof, this needs no flag, and works before the member listens and after it has closed its ports.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use checker::history::EffectKind;
use failpoints::process::{Handle, descendants};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{Host, starved};
use crate::cluster::member::Member;
use crate::cluster::{functions, record_effect};
use crate::judging::blocked_functions;

/// The first line of a dump.
const HEADER: &[u8] = b"SIGQUIT: quit\n";

/// How long a process may take to print its stacks, and again to exit if it then has to be killed.
const DUMP_LIMIT: Duration = Duration::from_secs(5);

/// Enough for about 10,000 goroutines. The oldest, which run the server's loops, are printed first.
const DUMP_BYTES_MAX: u64 = 32 << 20;

impl Host {
    /// Notes that a member's current process has missed a time limit. Unless it serves again, its goroutine stacks are
    /// written to `members/<name>/stacks` before it is killed.
    pub async fn mark_hung(&self, name: &str) {
        if let Some(member) = self.roster.lock().await.get_mut(name) {
            member.set_hung(true);
        }
    }

    /// Marks the members that have never served as hung.
    pub(crate) async fn mark_unserved_hung(&self) {
        for member in self.roster.lock().await.values_mut() {
            if member.is_present() && !member.lifecycle.has_served() {
                member.set_hung(true);
            }
        }
    }

    /// Stops a member that does not serve, and records whether it has the deadlock in which goroutines waited in these
    /// functions.
    pub(crate) async fn identify_deadlock(
        &self,
        name: &str,
        known: &[String],
    ) -> anyhow::Result<()> {
        self.mark_hung(name).await;
        let blocked = self.take_stacks(name, "the end of the run").await;
        if blocked.is_some_and(|blocked| is_same_deadlock(known, &blocked)) {
            record_effect(&self.recorder, name, EffectKind::RepeatedDeadlock).await?;
        }
        Ok(())
    }

    /// Whether a member runs, and its threads are neither busy nor waiting for the machine.
    pub(crate) async fn is_idle(&self, name: &str) -> bool {
        match self.process(name).await {
            Some(process) => process.is_running() && starved::is_idle(&process).await,
            None => false,
        }
    }

    /// If a member is a hung Go program, makes it exit and saves its stacks. `by` is recorded as the cause of the
    /// exit. Returns whether the member was stopped.
    pub(in crate::cluster) async fn quit_if_hung(&self, name: &str, by: &str) -> bool {
        self.take_stacks(name, by).await.is_some()
    }

    /// Returns the functions in which the member was waiting for locks, or `None` if it was not stopped.
    async fn take_stacks(&self, name: &str, by: &str) -> Option<BTreeSet<String>> {
        let hung = |member: &Member| {
            let running = member.running.as_ref()?;
            let parts = (
                running.process.handle(),
                running.injected.clone(),
                member.log(),
            );
            (running.is_hung && !member.paused).then_some(parts)
        };
        let (process, injected, log) = self.roster.of(name, hung).await??;
        let pid = find_go_process(&process).await?;
        let from = std::fs::metadata(&log).map_or(0, |log| log.len());
        injected.record_quit(by);
        // The process may exit by itself before either signal.
        let _ = kill(pid, Signal::SIGQUIT);
        if timeout(DUMP_LIMIT, process.exit()).await.is_err() {
            let _ = process.kill();
            let _ = timeout(DUMP_LIMIT, process.exit()).await;
        }
        let save = move || {
            move_dump(&log, from, DUMP_BYTES_MAX)?;
            io::Result::Ok(blocked_functions(&log.with_file_name("stacks")))
        };
        let mut blocked = BTreeSet::new();
        // The run fails elsewhere if the recorder is gone.
        match spawn_blocking(save).await {
            Ok(Ok(functions)) => blocked = functions,
            Ok(Err(error)) => {
                let note = format!("the goroutine stacks of {name} were not saved: {error}");
                let _ = self.recorder.note(note).await;
            }
            Err(_) => {}
        }
        if !blocked.is_empty() {
            let functions = blocked.iter().cloned().collect();
            let _ = record_effect(&self.recorder, name, EffectKind::Deadlocked { functions }).await;
        }
        Some(blocked)
    }
}

/// The goroutines of a deadlock's cycle are the same in each run. Which others queue behind them depends on the requests and
/// on the time that has passed.
fn is_same_deadlock(known: &[String], blocked: &BTreeSet<String>) -> bool {
    let shared = known.iter().filter(|name| blocked.contains(*name)).count();
    2 * shared > known.len().min(blocked.len())
}

/// The innermost Go program among a running process and its descendants, since a wrapper may have started the store.
/// Other programs would dump core on SIGQUIT.
async fn find_go_process(process: &Handle) -> Option<Pid> {
    let root = process.pid();
    let is_go = |pid: &i32| {
        let binary = std::fs::read_link(format!("/proc/{pid}/exe"));
        binary.is_ok_and(|binary| functions::of(&binary).is_ok())
    };
    let search = move || {
        let inner = descendants(root, |_| true).into_iter().rev();
        inner.map(|child| child.pid()).chain([root]).find(is_go)
    };
    let pid = spawn_blocking(search).await.ok()??;
    process.is_running().then_some(Pid::from_raw(pid))
}

/// Moves the dump that follows the offset `from` out of a log and into the file `stacks` beside it. In the log, its
/// function names could match a limit or the signature of a known bug.
fn move_dump(log: &Path, from: u64, bytes_max: u64) -> io::Result<()> {
    let mut file = File::options().read(true).write(true).open(log)?;
    file.seek(SeekFrom::Start(from))?;
    let mut tail = Vec::new();
    (&file).take(bytes_max).read_to_end(&mut tail)?;
    let start = tail.windows(HEADER.len()).position(|bytes| bytes == HEADER);
    let start = start.ok_or_else(|| io::Error::other("it printed none after SIGQUIT"))?;
    file.set_len(from + start as u64)?;
    std::fs::write(log.with_file_name("stacks"), &tail[start..])
}

#[cfg(test)]
mod tests {
    use std::fs::{read_to_string, write};

    use super::*;

    #[test]
    fn deadlocks_are_the_same_if_most_of_their_functions_are() {
        let known = ["a", "b", "c", "d"].map(str::to_owned);
        for (blocked, expected) in [("ab", true), ("abx", true), ("axy", false), ("", false)] {
            let blocked = blocked.chars().map(String::from).collect();
            assert_eq!(is_same_deadlock(&known, &blocked), expected, "{blocked:?}");
        }
    }

    #[test]
    fn only_the_dump_leaves_the_log_and_it_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let (log, stacks) = (dir.path().join("log"), dir.path().join("stacks"));
        let lines = "SIGQUIT: quit\nlate\n";
        write(&log, lines).unwrap();
        move_dump(&log, 14, 31).unwrap_err();
        assert_eq!(read_to_string(&log).unwrap(), lines);
        assert!(!stacks.exists());

        write(
            &log,
            format!("{lines}SIGQUIT: quit\ngoroutine 1\ngoroutine 2\n"),
        )
        .unwrap();
        move_dump(&log, 14, 31).unwrap();
        assert_eq!(read_to_string(&log).unwrap(), lines);
        assert_eq!(
            read_to_string(&stacks).unwrap(),
            "SIGQUIT: quit\ngoroutine 1\n"
        );
    }
}
