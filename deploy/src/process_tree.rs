//! Signals the descendants of a process. A signal to its process group misses those that call setsid(2), as all of
//! PostgreSQL's do.

use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::{Process, Stat, all_processes};

/// How long killed processes may take to exit.
const EXIT_LIMIT: Duration = Duration::from_secs(20);

/// The descendants of a process. They are killed when this is dropped.
#[derive(Debug, Default)]
pub struct Descendants(Vec<Descendant>);

#[derive(Debug)]
struct Descendant {
    pid: i32,
    /// Distinguishes the process from a later one with the same pid.
    start_time: u64,
}

impl Descendant {
    fn is_alive(&self) -> bool {
        let stat = Process::new(self.pid).and_then(|process| process.stat());
        stat.is_ok_and(|stat| stat.starttime == self.start_time && !matches!(stat.state, 'Z' | 'X'))
    }

    fn signal(&self, signal: Signal) {
        if self.is_alive() {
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
            let is_known = |pid| pid == root || self.0.iter().any(|known| known.pid == pid);
            let processes = all_processes().into_iter().flatten().flatten();
            let stats = processes.filter_map(|process| process.stat().ok());
            let children: Vec<Stat> = stats
                .filter(|stat| is_known(stat.ppid) && !is_known(stat.pid))
                .collect();
            if children.is_empty() {
                return;
            }
            for stat in children {
                let (pid, start_time) = (stat.pid, stat.starttime);
                let child = Descendant { pid, start_time };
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
            tokio::time::sleep(Duration::from_millis(5)).await;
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
