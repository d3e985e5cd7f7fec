//! Probes the machine for what a plan needs beyond processes and loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use scenarios::plan::{Action, Binding, Network, Place, Plan, PlantedBy};

/// A kind of fault that some machines do not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Breakpoints in members: ptrace.
    Symbols,
    /// Stops at members' system calls: ptrace.
    Syscalls,
    /// Members in network namespaces: root, and ip(8).
    Namespaces,
    /// Disks of our own below members' data: FUSE and mount namespaces.
    Disk,
}

impl Capability {
    /// All of them, in the order of `gauntlet doctor`.
    pub const ALL: [Self; 4] = [Self::Symbols, Self::Syscalls, Self::Disk, Self::Namespaces];

    /// The name, as in messages and the doctor's list.
    pub fn name(self) -> &'static str {
        match self {
            Self::Symbols => "faults at functions",
            Self::Syscalls => "faults at system calls",
            Self::Disk => "disks that lose power",
            Self::Namespaces => "network namespaces",
        }
    }

    /// What to do where it is off.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Symbols | Self::Syscalls => {
                "ptrace must be allowed: in a container --cap-add=SYS_PTRACE, on a host kernel.yama.ptrace_scope below 3"
            }
            Self::Disk => {
                "root and /dev/fuse are needed: in a container --cap-add=SYS_ADMIN --device=/dev/fuse"
            }
            Self::Namespaces => {
                "root and ip(8) are needed: in a container --cap-add=SYS_ADMIN --cap-add=NET_ADMIN, package iproute2"
            }
        }
    }

    /// Tries it, for real. Gives what was seen.
    pub fn probe(self, launcher: &Path) -> Result<String, String> {
        let launcher = launcher.to_owned();
        let seen = match self {
            Self::Namespaces => "packets between two of them were dropped",
            Self::Symbols | Self::Syscalls => "armed, hit and detached",
            Self::Disk => "mounted, written, lost and checked",
        };
        alone(async move {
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

/// Runs to its end on a thread and a runtime of its own: the caller may be inside a runtime.
fn alone<T: Send + 'static>(
    tried: impl Future<Output = Result<T, String>> + Send + 'static,
) -> Result<T, String> {
    let thread = std::thread::spawn(move || {
        let runtime = crate::run::runtime(1).map_err(|error| format!("no runtime: {error}"))?;
        runtime.block_on(tried)
    });
    let tried = thread.join();
    tried.unwrap_or_else(|_| Err("the attempt panicked".into()))
}

pub fn needed(plan: &Plan) -> BTreeSet<Capability> {
    let mut needed = BTreeSet::new();
    if let Some(planted) = &plan.planted
        && matches!(planted.by, PlantedBy::Skip { .. })
    {
        needed.insert(Capability::Symbols);
    }
    if plan.cluster.network == Network::Namespaces {
        needed.insert(Capability::Namespaces);
    }
    needed.extend(plan.cluster.disk.map(|_| Capability::Disk));
    for step in &plan.steps {
        if let Action::Arm(arm) = &step.action {
            needed.extend(match arm.binding(&plan.store) {
                Ok(Binding::Place(Place::Symbol { .. })) => Some(Capability::Symbols),
                Ok(Binding::Place(Place::Syscall { .. })) => Some(Capability::Syscalls),
                Ok(Binding::Point(_)) | Err(_) => None,
            });
        }
    }
    needed
}

/// Open files of a run without its clients: five members of etcd behind proxies took 211.
const FILES: u64 = 300;

/// Open files that runs side by side share, where the machine allows so many.
const FILES_MOST: u64 = 1 << 16;

/// Raises the limit of open files, and says if a run may need more than is allowed: clients without a
/// socket would ask nothing.
fn too_few_files(plan: &Plan) -> Option<String> {
    // A client's connection takes two more in a proxy.
    let clients = plan.traffic.clients.len() + plan.traffic.watchers.len();
    let needed = FILES + 3 * clients as u64;
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    let most = hard.min(FILES_MOST);
    let raised = soft >= most || setrlimit(Resource::RLIMIT_NOFILE, most, hard).is_ok();
    let allowed = if raised { soft.max(most) } else { soft };
    (allowed < needed).then(|| {
        format!("open files: the run may need {needed}, `ulimit -n` allows {hard}: raise it")
    })
}

/// Why a plan cannot be run on this machine, if it cannot: one line for each thing that is off. Each is
/// tried once per process, when the first plan needs it.
pub fn missing(plan: &Plan, launcher: &Path) -> Vec<String> {
    static TRIED: Mutex<BTreeMap<Capability, Result<String, String>>> = Mutex::new(BTreeMap::new());
    let mut missing = Vec::from_iter(too_few_files(plan));
    let mut tried = TRIED.lock().unwrap_or_else(PoisonError::into_inner);
    for capability in needed(plan) {
        let tried = tried.entry(capability);
        if let Err(why) = tried.or_insert_with(|| capability.probe(launcher)) {
            missing.push(format!("{}: {why}", capability.name()));
        }
    }
    missing
}
