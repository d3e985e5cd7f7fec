//! Tests whether the machine allows a kind of fault.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use checker::history::MachineProblem;

/// A kind of fault that some machines do not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Breakpoints in member processes. Needs ptrace.
    Symbols,
    /// Stopping members at system calls. Needs ptrace.
    Syscalls,
    /// Running members in network namespaces. Needs root and ip(8).
    Namespaces,
    /// Simulated disks for members' data directories. Needs FUSE and mount namespaces.
    Disk,
}

impl Capability {
    /// All capabilities, in the order in which `gauntlet doctor` lists them.
    pub const ALL: [Self; 4] = [Self::Symbols, Self::Syscalls, Self::Disk, Self::Namespaces];

    pub fn name(self) -> &'static str {
        match self {
            Self::Symbols => "faults at functions",
            Self::Syscalls => "faults at system calls",
            Self::Disk => "disks that lose power",
            Self::Namespaces => "network namespaces",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Symbols | Self::Syscalls => {
                "ptrace must be allowed: in a container --cap-add=SYS_PTRACE, on a host kernel.yama.ptrace_scope 0 or 1 (2 needs root)"
            }
            Self::Disk => "root and /dev/fuse are needed: in a container --privileged",
            Self::Namespaces => {
                "root and ip(8) are needed: in a container --privileged, package iproute2"
            }
        }
    }

    /// The cause and the remedy, if the machine denies this capability.
    pub fn denial(self, launcher: &Path) -> Option<String> {
        let why = self.probe_once(launcher).err()?;
        let remedy = match MachineProblem::in_own_error(&why) {
            Some(problem) => problem.describe("gauntlet"),
            None if self == Self::Symbols && !cfg!(target_arch = "x86_64") => {
                "they need x86-64".to_owned()
            }
            None => self.remedy().to_owned(),
        };
        // `gauntlet doctor` has the probe's own error, which is long and names a pid.
        Some(format!("{} are denied; {remedy}", self.name()))
    }

    /// Like [`Self::probe`], but remembers the result for the life of the process.
    pub(crate) fn probe_once(self, launcher: &Path) -> Result<String, String> {
        static RESULTS: Mutex<BTreeMap<Capability, Result<String, String>>> =
            Mutex::new(BTreeMap::new());
        let mut results = RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
        results
            .entry(self)
            .or_insert_with(|| self.probe(launcher))
            .clone()
    }

    /// Tests the capability by using it, and describes what the test did.
    pub fn probe(self, launcher: &Path) -> Result<String, String> {
        let launcher = launcher.to_owned();
        let seen = match self {
            Self::Namespaces => "packets between two namespaces were dropped",
            Self::Symbols | Self::Syscalls => "armed, hit and detached",
            Self::Disk => "mounted, written, lost and checked",
        };
        block_on_new_thread(async move {
            match self {
                Self::Namespaces => failpoints::netns::probe(&launcher).await,
                Self::Symbols => failpoints::trace::probe_code(&launcher).await,
                Self::Syscalls => failpoints::trace::probe_syscalls(&launcher).await,
                Self::Disk => failpoints::disk::probe(&launcher).await,
            }
        })?;
        Ok(seen.into())
    }
}

/// Runs a future to completion on its own thread and runtime, since the caller may be inside a runtime.
pub(crate) fn block_on_new_thread<T: Send + 'static>(
    tried: impl Future<Output = Result<T, String>> + Send + 'static,
) -> Result<T, String> {
    let thread = std::thread::spawn(move || {
        let runtime = super::runtime(1).map_err(|error| format!("no runtime: {error}"))?;
        runtime.block_on(tried)
    });
    let tried = thread.join();
    tried.unwrap_or_else(|_| Err("the attempt panicked".into()))
}
