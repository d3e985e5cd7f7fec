//! Checks whether the machine has the privileges and kernel features that a plan needs, such as ptrace or FUSE.

use std::collections::BTreeSet;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use scenarios::plan::{Action, Binding, ListenerKind, Network, Place, Plan, PlantedBy, StoreKind};

use crate::cluster::{bind, has_ipv6_loopback, stage_denial};
pub use crate::system::capability::Capability;

/// The capabilities that a plan needs, if a store with failpoints has all that the plan names.
pub fn needed(plan: &Plan) -> BTreeSet<Capability> {
    needed_with(plan, None)
}

fn needed_with(plan: &Plan, binary: Option<&Path>) -> BTreeSet<Capability> {
    let mut needed = BTreeSet::new();
    if let Some(planted) = &plan.planted
        && matches!(planted.by, PlantedBy::Skip { .. })
    {
        needed.insert(Capability::Symbols);
    }
    if plan.has_delays() {
        needed.insert(Capability::Symbols);
    }
    if plan.cluster.network == Network::Namespaces {
        needed.insert(Capability::Namespaces);
    }
    needed.extend(plan.cluster.disk.map(|_| Capability::Disk));
    if plan.cluster.crash_states > 0 || plan.cluster.shrink || shifts_local_clocks(plan) {
        needed.insert(Capability::Syscalls);
    }
    for step in &plan.steps {
        if let Action::Arm(arm) = &step.action
            && arm.kill_stage().is_none()
        {
            let binding = match binary {
                Some(binary) => bind(arm, &plan.store, binary),
                None => arm.binding(&plan.store),
            };
            needed.extend(match binding {
                Ok(Binding::Place(Place::Symbol { .. })) => Some(Capability::Symbols),
                Ok(Binding::Place(Place::Syscall { .. })) => Some(Capability::Syscalls),
                Ok(Binding::Point(_)) | Err(_) => None,
            });
        }
    }
    needed
}

/// The file descriptors that a run needs in addition to those of its clients. Five etcd members behind proxies used
/// 211.
const BASE_FILES: u64 = 300;

/// The open-file limit to request, if the machine allows it. Concurrent runs share it.
const FILES_TARGET: u64 = 1 << 16;

/// The advised limit is a multiple of this, so that it also suffices for other seeds and scenarios.
const ADVISED_FILES_STEP: u64 = 1024;

/// Raises the open-file limit, and returns an error message if the run may still exceed it. Clients that cannot open
/// a socket would send no requests.
fn too_few_files(plan: &Plan) -> Option<String> {
    // Each client connection uses two more descriptors in a proxy.
    let clients = plan.traffic.clients.len() + plan.traffic.watchers.len();
    let needed = BASE_FILES + 3 * clients as u64;
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    let most = hard.min(FILES_TARGET);
    let raised = soft >= most || setrlimit(Resource::RLIMIT_NOFILE, most, hard).is_ok();
    let allowed = if raised { soft.max(most) } else { soft };
    (allowed < needed).then(|| {
        let advised = needed.next_multiple_of(ADVISED_FILES_STEP);
        format!("open files: runs may need {advised}, `ulimit -n` allows {hard}: raise it")
    })
}

/// Names a limit on `/livez` or `/readyz`, if the store is a release of etcd without them.
fn missing_endpoint(plan: &Plan) -> Option<String> {
    let version: semver::Version = plan
        .store
        .version
        .parse()
        .ok()
        .filter(|_| plan.store.kind == StoreKind::Etcd)?;
    let lacks_them = matches!(
        (version.major, version.minor, version.patch),
        (3, 4, ..29) | (3, 5, ..11)
    );
    let mut names = plan
        .limits
        .iter()
        .filter(|limit| limit.releases.is_none())
        .filter_map(|limit| limit.measure.as_deref());
    let name = names.find(|name| lacks_them && ["livez_ok", "readyz_ok"].contains(name))?;
    Some(format!(
        "{name}: etcd has that endpoint since 3.4.29 and 3.5.11; add releases = \">=3.5.11\" to the limit"
    ))
}

/// A store of commands may be remote, and then shifts its clocks by its own command.
fn shifts_local_clocks(plan: &Plan) -> bool {
    plan.shifts_clocks() && plan.store.kind != StoreKind::Command
}

fn wrapper_with_clocks(plan: &Plan) -> Option<String> {
    let mut stores = std::iter::once(&plan.store).chain(&plan.swaps);
    (shifts_local_clocks(plan) && stores.any(|store| store.is_wrapper))
        .then(|| "clock faults: the store is a wrapper; pass its own executable".into())
}

fn denied_clocks(plan: &Plan) -> Option<String> {
    if !shifts_local_clocks(plan) {
        return None;
    }
    let why = failpoints::clock::probe().err()?;
    Some(format!("clock faults: {why}"))
}

fn denied_ipv6(plan: &Plan) -> Option<String> {
    (plan.cluster.listeners.contains(&ListenerKind::Ipv6) && !has_ipv6_loopback()).then(|| {
        "cluster.listeners needs the address ::1, which this machine lacks: enable IPv6".into()
    })
}

fn missing_failpoints(plan: &Plan) -> Option<String> {
    let is_stock = std::iter::once(&plan.store)
        .chain(&plan.swaps)
        .all(|store| store.spec.starts_with("etcd@") && !store.points);
    let sets_failpoint = plan
        .steps
        .iter()
        .any(|step| matches!(step.action, Action::Gofail { .. }));
    (is_stock && sets_failpoint).then(|| {
        "failpoints: a release of etcd has none; add +gofail to its version, or use arm".into()
    })
}

/// Returns one line for each thing that the store or this machine lacks to run the plan.
pub fn missing(plan: &Plan, launcher: &Path) -> Vec<String> {
    [missing_in_store(plan), denied(plan, None, launcher)].concat()
}

pub(crate) fn missing_in_store(plan: &Plan) -> Vec<String> {
    let missing = [
        missing_endpoint(plan),
        missing_failpoints(plan),
        wrapper_with_clocks(plan),
    ];
    missing.into_iter().flatten().collect()
}

/// The cause and the remedy for each thing that the plan needs and this machine denies, if members start from `binary`.
/// Each capability is probed once per process, when a plan first needs it.
pub(crate) fn denied(plan: &Plan, binary: Option<&Path>, launcher: &Path) -> Vec<String> {
    let resources = [too_few_files(plan), denied_clocks(plan), denied_ipv6(plan)];
    let capabilities = needed_with(plan, binary).into_iter();
    let capabilities = capabilities.map(|capability| capability.denial(launcher));
    resources
        .into_iter()
        .chain(capabilities)
        .flatten()
        .collect()
}

/// Why this machine denies a kill at a stage that the binary has. The run goes on, and kills at a random time instead.
pub(crate) fn denied_stages(plan: &Plan, binary: &Path, launcher: &Path) -> Option<String> {
    let mut kills = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Arm(arm) if arm.kill_stage().is_some() => Some(arm),
        _ => None,
    });
    kills.find_map(|kill| stage_denial(kill, &plan.store, binary, launcher))
}
