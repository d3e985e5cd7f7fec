//! Decides how many runs `--jobs auto` starts, within the limits of the machine and of the process's cgroup.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long processor use is measured before more runs start.
pub(crate) const SAMPLE: Duration = Duration::from_millis(500);
/// `--jobs auto` starts a run for each multiple of this many CPUs that were idle during the last measurement.
const MIN_IDLE: f64 = 0.4;
const MAX_RUNS_PER_PROCESSOR: usize = 4;
/// Memory that is reserved for each run: three members, their clients and the checker.
const BYTES_PER_RUN: u64 = 512 << 20;
/// Disk space a member needs: etcd preallocates WAL files of 64 MiB each, two at a time.
pub(crate) const MEMBER_BYTES: u64 = 160 << 20;
/// Disk space that is reserved for each run, which may have five members.
const DISK_BYTES_PER_RUN: u64 = 5 * MEMBER_BYTES;
const TICKS_PER_SECOND: f64 = 100.0;

pub(crate) struct Capacity {
    root: PathBuf,
    /// The number of parallel runs that is always allowed: one per CPU in the affinity mask and the cgroup's quota.
    processors: usize,
    max_runs: usize,
    /// The number of additional parallel runs for which there is spare CPU time.
    extra: usize,
    sampled: Instant,
    idle: IdleCounters,
}

/// Cumulative counters from which idle CPU time is computed.
#[derive(Clone, Copy)]
struct IdleCounters {
    /// Idle seconds of the processors that this process may run on.
    machine: Option<f64>,
    /// The cgroup's quota in processors, and the processor seconds that it has used.
    quota: Option<(f64, f64)>,
}

impl Capacity {
    pub(crate) fn new() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self::at(Path::new("/"), processors)
    }

    fn at(root: &Path, processors: usize) -> Self {
        let by_memory = available_memory(root).map_or(u64::MAX, |bytes| bytes / BYTES_PER_RUN);
        let by_memory = usize::try_from(by_memory).unwrap_or(usize::MAX).max(1);
        Self {
            root: root.to_owned(),
            processors,
            max_runs: by_memory.min(MAX_RUNS_PER_PROCESSOR * processors),
            extra: 0,
            sampled: Instant::now(),
            idle: IdleCounters::read(root),
        }
    }

    pub(crate) fn has_room(&mut self, running: usize) -> bool {
        let elapsed = self.sampled.elapsed();
        if elapsed >= SAMPLE {
            self.sample(running, elapsed.as_secs_f64());
        }
        let has_memory = || available_memory(&self.root).is_none_or(|bytes| bytes >= BYTES_PER_RUN);
        running == 0 || running < self.max_runs.min(self.processors + self.extra) && has_memory()
    }

    fn sample(&mut self, running: usize, seconds: f64) {
        let (before, now) = (self.idle, IdleCounters::read(&self.root));
        (self.sampled, self.idle) = (Instant::now(), now);
        let machine = now.machine.zip(before.machine).map(|(a, b)| a - b);
        let quota = now
            .quota
            .zip(before.quota)
            .map(|((limit, used), (_, before))| limit * seconds - (used - before));
        // Without any measurement only `max_runs` applies.
        let idle = machine.into_iter().chain(quota).reduce(f64::min);
        let room = idle.map_or(1, |idle| (idle / (MIN_IDLE * seconds)) as usize);
        self.extra = if room == 0 {
            self.extra.saturating_sub(1)
        } else {
            // A run is busiest while its members start, so at most one for each processor starts at a time.
            (running + room.min(self.processors)).saturating_sub(self.processors)
        };
    }
}

/// Whether the disk has room for one more run. A run that has just started has not taken its space yet, so the free space
/// before the first run counts too. A single run always starts, and reports a full disk itself.
pub(crate) fn has_disk_space(running: usize, free_at_start: u64, free: u64) -> bool {
    running == 0
        || (running as u64) < free_at_start / DISK_BYTES_PER_RUN && free >= DISK_BYTES_PER_RUN
}

impl IdleCounters {
    fn read(root: &Path) -> Self {
        Self {
            machine: idle_seconds(root),
            quota: quota_and_usage(root),
        }
    }
}

fn read(dir: &Path, file: &str) -> Option<String> {
    std::fs::read_to_string(dir.join(file)).ok()
}

fn number(dir: &Path, file: &str) -> Option<u64> {
    read(dir, file)?.trim().parse().ok()
}

fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let value = text.lines().find_map(|line| line.strip_prefix(key));
    value.map(str::trim)
}

/// The idle time since boot of the processors in the affinity mask: `proc_stat(5)`.
fn idle_seconds(root: &Path) -> Option<f64> {
    let status = read(root, "proc/self/status")?;
    let ranges = field(&status, "Cpus_allowed_list:")?.split(',');
    let ranges = ranges.map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    });
    let ranges = ranges.collect::<Option<Vec<_>>>()?;
    let stat = read(root, "proc/stat")?;
    let ticks = stat.lines().filter_map(|line| {
        let mut columns = line.split_whitespace();
        let cpu: u32 = columns.next()?.strip_prefix("cpu")?.parse().ok()?;
        let idle: f64 = columns.nth(3)?.parse().ok()?;
        let is_allowed = ranges.iter().any(|range| range.contains(&cpu));
        is_allowed.then_some(idle)
    });
    Some(ticks.reduce(|sum, idle| sum + idle)? / TICKS_PER_SECOND)
}

/// The process's cgroup and its ancestors, in the unified hierarchy and in that of a version 1 controller. In a container
/// the path may be the host's, and only the mount point itself exists.
fn cgroups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let listed = read(root, "proc/self/cgroup").unwrap_or_default();
    let mut dirs = Vec::new();
    for line in listed.lines() {
        let mut columns = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (columns.next(), columns.next()) else {
            continue;
        };
        if controllers.is_empty() || controllers.split(',').any(|name| name == controller) {
            let mount = root.join("sys/fs/cgroup").join(controllers);
            let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
            dirs.extend(ancestors.map(|ancestor| mount.join(ancestor)));
        }
    }
    dirs
}

/// What is left of a cgroup's memory limit. Its usage includes the page cache, which the kernel evicts on demand. Files
/// in tmpfs cannot be evicted, and are not on the lists of file pages.
fn memory_left(dir: &Path) -> Option<u64> {
    // In version 1, only the `total_` counters include the cgroup's descendants.
    let (limit, usage, prefix) = match number(dir, "memory.max") {
        Some(limit) => (limit, "memory.current", ""),
        None => (
            number(dir, "memory.limit_in_bytes")?,
            "memory.usage_in_bytes",
            "total_",
        ),
    };
    let stat = read(dir, "memory.stat").unwrap_or_default();
    let counter = |name| {
        field(&stat, &format!("{prefix}{name} "))?
            .parse::<u64>()
            .ok()
    };
    let counters = ["active_file", "inactive_file", "slab_reclaimable"];
    let reclaimable = counters.into_iter().filter_map(counter).sum();
    let used = number(dir, usage).unwrap_or(0).saturating_sub(reclaimable);
    Some(limit.saturating_sub(used))
}

/// The memory that new processes can get without swapping, within the limits of the cgroup and its ancestors.
pub(crate) fn available_memory(root: &Path) -> Option<u64> {
    let info = read(root, "proc/meminfo").unwrap_or_default();
    let kib = field(&info, "MemAvailable:")
        .and_then(|text| text.strip_suffix(" kB")?.parse::<u64>().ok());
    let dirs = cgroups(root, "memory");
    let left = dirs.iter().filter_map(|dir| memory_left(dir));
    left.chain(kib.map(|kib| kib << 10)).min()
}

/// The lowest processor quota, and the processor seconds used by the cgroup that has it.
fn quota_and_usage(root: &Path) -> Option<(f64, f64)> {
    let version_2 = |dir: &Path| {
        let (max, stat) = (read(dir, "cpu.max")?, read(dir, "cpu.stat")?);
        let (quota, period) = max.trim().split_once(' ')?;
        let used: f64 = field(&stat, "usage_usec")?.parse().ok()?;
        Some((
            quota.parse::<f64>().ok()? / period.parse::<f64>().ok()?,
            used / 1e6,
        ))
    };
    let version_1 = |dir: &Path| {
        let quota = number(dir, "cpu.cfs_quota_us")? as f64;
        let period = number(dir, "cpu.cfs_period_us")? as f64;
        // `cpuacct` is usually mounted together with `cpu`.
        let separate = || {
            number(
                cgroups(root, "cpuacct")
                    .iter()
                    .find(|dir| dir.join("cpuacct.usage").exists())?,
                "cpuacct.usage",
            )
        };
        let used = number(dir, "cpuacct.usage").or_else(separate)?;
        Some((quota / period, used as f64 / 1e9))
    };
    let dirs = cgroups(root, "cpu");
    let quotas = dirs
        .iter()
        .filter_map(|dir| version_2(dir).or_else(|| version_1(dir)));
    quotas.min_by(|a, b| a.0.total_cmp(&b.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, files: &[(&str, &str)]) {
        for (path, text) in files {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn this_machine_reports_idle_time() {
        assert!(idle_seconds(Path::new("/")).is_some());
    }

    #[test]
    fn a_memory_limit_bounds_the_runs() {
        for (cgroup, file, limit, runs) in [
            ("0::/pod/hunt", "pod/memory.max", "2147483648\n", 4),
            ("0::/", "memory.max", "1000\n", 1),
            ("0::/", "memory.max", "max\n", 64),
            (
                "4:memory:/on/the/host",
                "memory/memory.limit_in_bytes",
                "1073741824",
                2,
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = format!("sys/fs/cgroup/{file}");
            write(root.path(), &[("proc/self/cgroup", cgroup), (&file, limit)]);
            assert_eq!(Capacity::at(root.path(), 16).max_runs, runs, "{limit}");
        }
    }

    #[test]
    fn memory_in_use_counts_against_a_limit_but_the_page_cache_does_not() {
        let version_2 = [
            ("proc/self/cgroup", "0::/pod/job"),
            ("sys/fs/cgroup/pod/job/memory.max", "800\n"),
            ("sys/fs/cgroup/pod/job/memory.current", "100\n"),
            ("sys/fs/cgroup/pod/memory.max", "1000\n"),
            (
                "sys/fs/cgroup/pod/memory.stat",
                "anon 500\nfile 380\nshmem 100\ninactive_file 200\nactive_file 80\nslab_reclaimable 20\n",
            ),
        ];
        let version_1 = [
            ("proc/self/cgroup", "4:memory:/on/the/host\n0::/"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n"),
            (
                "sys/fs/cgroup/memory/memory.stat",
                "inactive_file 1\ntotal_cache 400\ntotal_inactive_file 200\ntotal_active_file 100\n",
            ),
        ];
        for (files, usage) in [
            (&version_2[..], "sys/fs/cgroup/pod/memory.current"),
            (&version_1[..], "sys/fs/cgroup/memory/memory.usage_in_bytes"),
        ] {
            let root = tempfile::tempdir().unwrap();
            write(root.path(), files);
            write(root.path(), &[("proc/meminfo", "MemAvailable: 1000 kB")]);
            for (used, available) in [("900\n", 400), ("1400\n", 0)] {
                write(root.path(), &[(usage, used)]);
                assert_eq!(available_memory(root.path()), Some(available), "{usage}");
            }
        }
    }

    #[test]
    fn further_runs_wait_for_free_memory_and_disk_space() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), &[("proc/meminfo", "MemAvailable: 1100000 kB")]);
        let mut capacity = Capacity::at(root.path(), 16);
        assert_eq!(
            [0, 1, 2].map(|running| capacity.has_room(running)),
            [true, true, false]
        );
        write(root.path(), &[("proc/meminfo", "MemAvailable: 1000 kB")]);
        assert_eq!(
            [0, 1].map(|running| capacity.has_room(running)),
            [true, false]
        );
        assert_eq!(
            [0, 1, 2].map(|running| has_disk_space(running, 2 << 30, 2 << 30)),
            [true, true, false]
        );
        assert_eq!(
            [0, 1].map(|running| has_disk_space(running, 2 << 30, 0)),
            [true, false]
        );
    }

    /// Whether a third run starts after a second in which the counters in `file` went from 0 to `after`.
    fn grows(limits: &[(&str, &str)], file: &str, format: &str, after: &str) -> bool {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), limits);
        write(root.path(), &[(file, &format.replace('N', "0"))]);
        let mut capacity = Capacity::at(root.path(), 2);
        write(root.path(), &[(file, &format.replace('N', after))]);
        capacity.sample(2, 1.0);
        capacity.extra > 0
    }

    #[test]
    fn more_idle_time_starts_more_runs() {
        for (idle_ticks, extra) in [(30, 0), (50, 1), (130, 3), (390, 4)] {
            let root = tempfile::tempdir().unwrap();
            write(
                root.path(),
                &[
                    ("proc/self/status", "Cpus_allowed_list: 0-3"),
                    ("proc/stat", "cpu0 0 0 0 0"),
                ],
            );
            let mut capacity = Capacity::at(root.path(), 4);
            write(
                root.path(),
                &[("proc/stat", &format!("cpu0 0 0 0 {idle_ticks}"))],
            );
            capacity.sample(4, 1.0);
            assert_eq!(capacity.extra, extra, "{idle_ticks}");
        }
    }

    #[test]
    fn a_used_up_quota_allows_no_further_run() {
        let v2 = [
            ("proc/self/cgroup", "0::/"),
            ("sys/fs/cgroup/cpu.max", "200000 100000\n"),
        ];
        let stat = "sys/fs/cgroup/cpu.stat";
        assert!(grows(&v2, stat, "usage_usec N", "500000"));
        assert!(!grows(&v2, stat, "usage_usec N", "1900000"));
        let v1 = [
            ("proc/self/cgroup", "2:cpuacct:/\n1:cpu:/"),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "200000"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
        ];
        let usage = "sys/fs/cgroup/cpuacct/cpuacct.usage";
        assert!(grows(&v1, usage, "N", "500000000"));
        assert!(!grows(&v1, usage, "N", "1900000000"));
    }

    #[test]
    fn only_processors_in_the_affinity_mask_count_as_idle() {
        let stat = "cpu  0 0 0 N\ncpu0 0 0 0 0\ncpu1 0 0 0 0\ncpu2 0 0 0 N\n";
        for (mask, expected) in [("0-1", false), ("0,2", true)] {
            let status = format!("Cpus_allowed_list:\t{mask}\n");
            let limits = [("proc/self/status", status.as_str())];
            assert_eq!(grows(&limits, "proc/stat", stat, "100"), expected);
        }
    }
}
