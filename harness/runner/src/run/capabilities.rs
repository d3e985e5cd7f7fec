//! Checks whether the machine has the privileges and kernel features that a plan needs, such as ptrace or FUSE.

use std::collections::BTreeSet;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use scenarios::plan::{Action, Binding, Network, Place, Plan, PlantedBy, StoreKind};

use crate::cluster::bind;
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
        format!("open files: the run may need {needed}, `ulimit -n` allows {hard}: raise it")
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

fn missing_clocks(plan: &Plan) -> Option<String> {
    if !shifts_local_clocks(plan) {
        return None;
    }
    if std::iter::once(&plan.store)
        .chain(&plan.swaps)
        .any(|store| store.is_wrapper)
    {
        return Some("clock faults: the store is a wrapper; pass its own executable".into());
    }
    failpoints::clock::probe()
        .err()
        .map(|why| format!("clock faults: {why}"))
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

/// Returns one line for each thing that this machine lacks to run the plan. Each capability is probed once per
/// process, when a plan first needs it.
pub fn missing(plan: &Plan, launcher: &Path) -> Vec<String> {
    missing_with(plan, None, launcher)
}

/// Like [`missing`], for members that start from `binary`.
pub(crate) fn missing_with(plan: &Plan, binary: Option<&Path>, launcher: &Path) -> Vec<String> {
    let mut missing = Vec::from_iter(
        too_few_files(plan)
            .into_iter()
            .chain(missing_endpoint(plan))
            .chain(missing_failpoints(plan))
            .chain(missing_clocks(plan)),
    );
    for capability in needed_with(plan, binary) {
        if let Err(why) = capability.probe_once(launcher) {
            missing.push(format!("{}: {why}", capability.name()));
        }
    }
    missing
}
