//! Finds and signals the descendants of a process. A signal to its process group misses those that call setsid(2), as
//! all of PostgreSQL's do.

use std::fs::{read_dir, read_to_string};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::{Process, Stat, all_processes};

/// How long killed processes may take to exit.
const EXIT_LIMIT: Duration = Duration::from_secs(20);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The descendants of `root`, parents first, including zombies. Skips the children of a descendant for which
/// `includes_children` returns false. A process that is started or orphaned meanwhile may be missed.
pub fn descendants(root: i32, includes_children: impl Fn(i32) -> bool) -> Vec<Descendant> {
    let (mut found, mut next) = (children(root), 0);
    while let Some(pid) = found.get(next).map(Descendant::pid) {
        if includes_children(pid) {
            found.extend(children(pid));
        }
        next += 1;
    }
    found
}

fn children(parent: i32) -> Vec<Descendant> {
    let stats = child_candidates(parent).into_iter().filter_map(stat_of);
    let children = stats.filter(|stat| stat.ppid == parent);
    Vec::from_iter(children.map(|stat| Descendant {
        pid: stat.pid,
        name: stat.comm,
        start_time: stat.starttime,
    }))
}

/// The children of all of a process's threads, or every process if the kernel lacks `CONFIG_PROC_CHILDREN`.
fn child_candidates(parent: i32) -> Vec<i32> {
    if !Path::new("/proc/thread-self/children").exists() {
        let processes = all_processes().into_iter().flatten().flatten();
        return processes.map(|process| process.pid).collect();
    }
    let threads = read_dir(format!("/proc/{parent}/task"))
        .into_iter()
        .flatten()
        .flatten();
    // Each pid is followed by a space.
    let lists = String::from_iter(
        threads.flat_map(|thread| read_to_string(thread.path().join("children"))),
    );
    lists.split_whitespace().flat_map(str::parse).collect()
}

fn stat_of(pid: i32) -> Option<Stat> {
    Process::new(pid).ok()?.stat().ok()
}

/// The descendants of a process. They are killed when this is dropped.
#[derive(Debug, Default)]
pub struct Descendants(Vec<Descendant>);

/// A process that [`descendants`] found.
#[derive(Debug)]
pub struct Descendant {
    pid: i32,
    name: String,
    /// Distinguishes the process from a later one with the same pid.
    start_time: u64,
}

impl Descendant {
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The name of its command, without arguments.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn stat(&self) -> Option<Stat> {
        stat_of(self.pid).filter(|stat| stat.starttime == self.start_time)
    }

    fn is_alive(&self) -> bool {
        self.stat()
            .is_some_and(|stat| !matches!(stat.state, 'Z' | 'X'))
    }

    /// Sends a signal, unless the process is gone.
    pub fn signal(&self, signal: Signal) {
        if self.stat().is_some() {
            // It may exit at any time.
            let _ = kill(Pid::from_raw(self.pid), signal);
        }
    }
}

impl Descendants {
    /// Sends SIGSTOP to every descendant of `root`, which the caller has paused.
    pub fn pause(&mut self, root: i32) {
        self.0.retain(Descendant::is_alive);
        self.signal(Signal::SIGSTOP);
        // A process may fork before it stops, so repeat until a pass finds nothing new.
        loop {
            // A known process may have been orphaned, so it is searched too.
            let known = Vec::from_iter(self.0.iter().map(Descendant::pid).chain([root]));
            let found = known.iter().flat_map(|pid| children(*pid));
            let new = Vec::from_iter(found.filter(|child| !known.contains(&child.pid)));
            if new.is_empty() {
                return;
            }
            for child in new {
                child.signal(Signal::SIGSTOP);
                self.0.push(child);
            }
        }
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    pub fn kill(&self) {
        self.signal(Signal::SIGKILL);
    }

    fn signal(&self, signal: Signal) {
        self.0.iter().for_each(|process| process.signal(signal));
    }

    /// Kills the processes, and waits until they have exited.
    pub async fn kill_and_wait(self) {
        self.kill();
        let start = Instant::now();
        while self.0.iter().any(Descendant::is_alive) && start.elapsed() < EXIT_LIMIT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_child_of_another_thread_is_found() {
        let search = std::thread::spawn(|| {
            let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
            let found = descendants(std::process::id().cast_signed(), |_| true);
            child.kill().unwrap();
            child.wait().unwrap();
            found
                .iter()
                .any(|process| process.pid == child.id().cast_signed())
        });
        assert!(search.join().unwrap());
    }

    #[tokio::test]
    async fn a_grandchild_in_another_session_is_killed() {
        let script = "setsid sh -c 'sleep 1000 & echo $!; wait' & wait";
        let mut command = Command::new("sh");
        let mut root = command
            .args(["-c", script])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(root.stdout.take().unwrap()).lines();
        let grandchild: i32 = lines.next().unwrap().unwrap().parse().unwrap();
        let mut descendants = Descendants::default();
        descendants.pause(root.id().cast_signed());
        assert!(descendants.0.iter().any(|found| found.pid == grandchild));
        descendants.kill_and_wait().await;
        root.wait().unwrap();
        assert!(
            lines.next().is_none(),
            "every writer of the pipe has exited"
        );
    }
}
