//! Estimates what a large preload needs, so that a run that cannot fit is not started.

use std::path::Path;

use checker::history::Preload;
use scenarios::plan::{Action, Plan, StoreKind};

use super::MEMBER_BYTES;
use crate::system::capacity::available_memory;
use crate::workload::preload::{ENTRY_OVERHEAD, layout};

/// etcd's default `--quota-backend-bytes`.
const DEFAULT_QUOTA: u64 = 2 << 30;

/// etcd keeps this many Raft entries in memory before its last snapshot.
const CATCH_UP_ENTRIES: u64 = 5_000;

/// The memory of one key in etcd's index.
const INDEX_BYTES: u64 = 200;

const BBOLT_PAGE: u64 = 4_096;

/// The bytes that are available to a run; `None` if unknown or unlimited.
struct Room {
    disk: Option<u64>,
    memory: Option<u64>,
}

/// Describes the quota, if it is too small for the plan's preload.
pub(crate) fn quota_shortage(plan: &Plan) -> Option<String> {
    if !plan.traffic.has_large_preload() {
        return None;
    }
    let preload = layout(plan);
    let remedy = "raise --quota-backend-bytes in cluster.flags";
    describe_shortage(
        &preload,
        "quota",
        database_bytes(&preload),
        quota(plan)?,
        remedy,
    )
}

/// Describes each resource of this machine that is too small for the plan's preload.
pub(crate) fn shortages(plan: &Plan, out: &Path) -> Vec<String> {
    if !plan.traffic.has_large_preload() {
        return Vec::new();
    }
    let stat = nix::sys::statvfs::statvfs(out).ok();
    let room = Room {
        disk: stat.map(|stat| stat.blocks_available() * stat.fragment_size()),
        memory: available_memory(Path::new("/")),
    };
    shortages_in(plan, &room)
}

fn shortages_in(plan: &Plan, room: &Room) -> Vec<String> {
    let preload = layout(plan);
    let needs = [
        (
            "disk space",
            disk_bytes(plan, &preload),
            room.disk,
            "choose another disk with --out",
        ),
        (
            "memory",
            memory_bytes(plan, &preload),
            room.memory,
            "use a larger machine or container",
        ),
    ];
    let shortages = needs
        .into_iter()
        .filter_map(|(what, needed, available, remedy)| {
            describe_shortage(&preload, what, needed, available?, remedy)
        });
    shortages.collect()
}

fn describe_shortage(
    preload: &Preload,
    what: &str,
    needed: u64,
    available: u64,
    remedy: &str,
) -> Option<String> {
    (available < needed).then(|| {
        format!(
            "{} keys of {} bytes need about {} MiB of {what}, but {} MiB are available: reduce traffic.preload, or {remedy}",
            preload.keys,
            preload.padding,
            needed >> 20,
            available >> 20
        )
    })
}

/// The smallest quota among the initial members, which receive the preload.
fn quota(plan: &Plan) -> Option<u64> {
    (1..=plan.cluster.members)
        .filter_map(|number| quota_of(plan, &format!("m{number}")))
        .min()
}

fn quota_of(plan: &Plan, member: &str) -> Option<u64> {
    let quota = match plan
        .cluster
        .parsed_flags_of(member)
        .number::<i64>("quota-backend-bytes")
    {
        None | Some(0) => DEFAULT_QUOTA,
        Some(bytes) => u64::try_from(bytes).ok()?,
    };
    (plan.store.kind == StoreKind::Etcd).then_some(quota)
}

fn entry_bytes(preload: &Preload) -> u64 {
    u64::from(preload.padding) + u64::from(ENTRY_OVERHEAD)
}

/// A leaf of etcd's database is filled to 90%, holds at least two keys, and takes whole pages.
fn database_bytes(preload: &Preload) -> u64 {
    let per_leaf = (BBOLT_PAGE * 9 / 10 / entry_bytes(preload)).max(2);
    let leaf = (per_leaf * entry_bytes(preload)).next_multiple_of(BBOLT_PAGE);
    u64::from(preload.keys).div_ceil(per_leaf) * leaf
}

/// Each member's WAL and database, a database for a new member, and a copy for a defragmentation or a snapshot.
fn disk_bytes(plan: &Plan, preload: &Preload) -> u64 {
    let members = u64::from(plan.cluster.members);
    let mut steps = plan.steps.iter();
    let grows = steps.any(|step| matches!(step.action, Action::MemberAdd { .. }));
    let wal = MEMBER_BYTES + u64::from(preload.keys) * entry_bytes(preload);
    members * wal + (members + u64::from(grows) + 1) * database_bytes(preload)
}

/// Each member's index and Raft log, doubled by Go's garbage collector. The kernel can evict the mapped database.
fn memory_bytes(plan: &Plan, preload: &Preload) -> u64 {
    let keys = u64::from(preload.keys);
    let entries = plan.cluster.snapshot_count.saturating_add(CATCH_UP_ENTRIES);
    let in_log = keys.min(entries.saturating_mul(preload.batch.into()));
    2 * u64::from(plan.cluster.members) * (keys * INDEX_BYTES + in_log * entry_bytes(preload))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gigabyte() -> Plan {
        let scenario = scenarios::find("kubernetes-scale").unwrap();
        scenarios::plan(&scenario, 1, &Default::default()).unwrap()
    }

    #[test]
    fn each_shortage_is_named_with_its_figures() {
        let lacking = |plan: &Plan, disk: u64, memory: u64| {
            let (disk, memory) = (Some(disk << 30), Some(memory << 30));
            shortages_in(plan, &Room { disk, memory }).concat()
        };
        let mut plan = gigabyte();
        assert_eq!(lacking(&plan, 9, 7), "");
        assert!(lacking(&plan, 4, 7).contains("MiB of disk space, but 4096 MiB"));
        assert!(lacking(&plan, 9, 2).contains("MiB of memory, but 2048 MiB"));
        plan.traffic.preload_keys *= 3;
        assert_eq!(lacking(&plan, 99, 99), "");
        assert!(
            quota_shortage(&plan)
                .unwrap()
                .contains("2929 MiB of quota, but 2048 MiB")
        );
        plan.cluster.flags.push("--quota-backend-bytes=-1".into());
        assert_eq!(quota_shortage(&plan), None);
    }

    #[test]
    fn batches_respect_the_limits_of_requests() {
        let mut plan = gigabyte();
        assert_eq!(layout(&plan).batch, 128);
        for (flag, batch) in [("--max-txn-ops=10", 10), ("--max-request-bytes=40000", 3)] {
            plan.cluster.flags.push(flag.into());
            assert_eq!(layout(&plan).batch, batch);
        }
    }
}
