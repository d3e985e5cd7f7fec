//! Exits from any thread, and leaves no child process or temporary file behind.
//!
//! Other threads must not see the clean-up: they would report a killed member as a crash, or a removed file as damage.
//! So the process first executes itself again, which stops all other threads and keeps the pid and the children
//! (execve(2)).

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getpid};

use super::tree::{Descendant, POLL_INTERVAL, descendants};
use super::{DROP_TIMEOUT, temporary};

const SUBCOMMAND: &str = "__exit";

/// Whether this executable calls [`exit_main`]. If not, it cleans up while its other threads are running.
static HAS_EXIT_MAIN: AtomicBool = AtomicBool::new(false);

/// A way to exit that kills the processes started since its creation, and removes every
/// [`Temporary`](super::Temporary) file.
#[derive(Debug)]
pub struct CleanExit {
    /// The children that existed before. They are the user's, as in `etcd & exec gauntlet`.
    inherited: Vec<i32>,
}

impl CleanExit {
    /// Call this before any child is started.
    pub fn prepare() -> Self {
        let children = descendants(getpid().as_raw(), |_| false);
        Self {
            inherited: children.iter().map(Descendant::pid).collect(),
        }
    }

    pub fn exit(&self, code: u8) -> ! {
        let paths = temporary::paths();
        // Both settings survive execve(2). The first makes orphaned descendants children of this process.
        let _ = set_child_subreaper(true);
        let _ = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block();
        if HAS_EXIT_MAIN.load(Ordering::Relaxed) {
            let inherited = Vec::from_iter(self.inherited.iter().map(i32::to_string)).join(",");
            let _ = Command::new("/proc/self/exe")
                .args([SUBCOMMAND, &code.to_string(), &inherited])
                .args(paths.iter())
                .exec();
        }
        self.clean_up_and_exit(&paths, code)
    }

    fn clean_up_and_exit(&self, paths: &[PathBuf], code: u8) -> ! {
        let start = Instant::now();
        while self.kill_descendants() && start.elapsed() < DROP_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
        temporary::remove(paths);
        std::process::exit(code.into())
    }

    /// Kills or reaps the descendants that were not inherited, and returns whether there were any.
    fn kill_descendants(&self) -> bool {
        let is_own = |pid| !self.inherited.contains(&pid);
        let mut processes = descendants(getpid().as_raw(), is_own);
        processes.retain(|process| is_own(process.pid()));
        for process in &processes {
            process.signal(Signal::SIGKILL);
            let _ = waitpid(Pid::from_raw(process.pid()), Some(WaitPidFlag::WNOHANG));
        }
        !processes.is_empty()
    }
}

/// Cleans up and exits if this process was started as `… __exit <code> <inherited pids> <path>…`; otherwise returns.
pub(super) fn exit_main() {
    HAS_EXIT_MAIN.store(true, Ordering::Relaxed);
    let args = Vec::from_iter(std::env::args_os().skip(1));
    if let [subcommand, code, inherited, paths @ ..] = &args[..]
        && subcommand == SUBCOMMAND
        && let Ok(code) = code.to_string_lossy().parse()
    {
        let inherited = inherited
            .to_string_lossy()
            .split(',')
            .flat_map(str::parse)
            .collect();
        let paths = Vec::from_iter(paths.iter().map(PathBuf::from));
        CleanExit { inherited }.clean_up_and_exit(&paths, code);
    }
}
