//! Members' data on disks that lose power and fail.
//!
//! A disk is mounted over its own data directory, in the mount namespace that members are started
//! in: they see the mount there, and everybody else the plain files below, whole at any time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use checker::history::How;
use failpoints::disk::{Disk, DiskServer, Effect, Metadata, Options, PowerLoss, RuleId, Survival};
use failpoints::process::SignalError;
use scenarios::plan::DiskFault;
use tokio::sync::Mutex;

use super::ends::Failing;
use super::processes::make_private;
use super::{Cluster, find_mut};

/// How long a killed member may take to end once its disk has lost power.
const END_LIMIT: Duration = Duration::from_secs(20);

/// A store that writes less than this and never syncs keeps no data on its disk, at most a pid file.
const USED_FROM_BYTES: u64 = 512;

/// The disks of a cluster, and the process that serves them.
pub(super) struct Disks {
    server: DiskServer,
    options: Options,
    mounted: Mutex<BTreeMap<String, Disk>>,
}

impl Disks {
    pub(super) async fn start(launcher: &Path, metadata: Metadata) -> anyhow::Result<Self> {
        Ok(Self {
            server: DiskServer::start(launcher).await?,
            options: Options {
                metadata,
                ..Options::default()
            },
            mounted: Mutex::default(),
        })
    }

    pub(super) fn namespace(&self) -> std::path::PathBuf {
        self.server.namespace()
    }

    /// Puts a disk below a member's data directory.
    pub(super) async fn mount(&self, member: &str, data: &Path) -> anyhow::Result<()> {
        // etcd wants its data directory to be nobody else's business.
        make_private(data)?;
        let disk = self.server.mount(member, data, data, self.options).await?;
        self.mounted.lock().await.insert(member.to_owned(), disk);
        Ok(())
    }

    pub(super) async fn of(&self, member: &str) -> anyhow::Result<Disk> {
        let mounted = self.mounted.lock().await;
        let disk = mounted.get(member).cloned();
        disk.ok_or_else(|| anyhow!("{member} has no disk"))
    }

    /// Takes every fault back and makes everything durable.
    pub(super) async fn heal(&self) -> anyhow::Result<()> {
        let mounted: Vec<Disk> = self.mounted.lock().await.values().cloned().collect();
        for disk in mounted {
            disk.heal().await?;
        }
        Ok(())
    }
}

impl Cluster {
    fn disks(&self) -> anyhow::Result<&Disks> {
        let disks = self.inner.disks.as_ref();
        disks.ok_or_else(|| anyhow!("members have no disks: the plan has no disk in [cluster]"))
    }

    /// Fails if the member has served requests without using its simulated disk.
    pub(crate) async fn check_disk_is_used(&self, name: &str) -> anyhow::Result<()> {
        if self.of(name, |member| member.has_served).await != Some(true) {
            return Ok(());
        }
        let stats = self.disks()?.of(name).await?.stats().await?;
        if stats.syncs == 0 && stats.written < USED_FROM_BYTES {
            bail!(
                "{name} does not write to its simulated disk; have the store keep its data in {{data_dir}}"
            );
        }
        Ok(())
    }

    /// The number of operations that the member's simulated disk has served; 0 if it has none.
    pub(super) async fn count_disk_operations(&self, name: &str) -> anyhow::Result<u64> {
        let Some(disks) = &self.inner.disks else {
            return Ok(0);
        };
        let stats = disks.of(name).await?.stats().await?;
        Ok(stats.reads + stats.writes + stats.syncs)
    }

    /// Whether a `slow_fsync` fault is holding a call of the member that began at least `min_age` ago.
    pub(super) async fn is_stuck_in_fsync(
        &self,
        name: &str,
        min_age: Duration,
    ) -> anyhow::Result<bool> {
        let faults = self.of(name, |member| member.slow_fsyncs.clone()).await;
        for (rule, delay) in faults.unwrap_or_default() {
            let acted = self.disks()?.of(name).await?.acted(rule).await?;
            let mut ages = acted.into_iter().flat_map(|(first, last)| [first, last]);
            if ages.any(|age| (min_age..delay).contains(&age)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes the power from members at the same time: all their disks are frozen, all are killed,
    /// and then what was not synced is lost. Gives what each lost.
    pub async fn power_loss(
        &self,
        names: &[String],
        survival: Survival,
        seed: u64,
    ) -> anyhow::Result<Vec<(String, PowerLoss)>> {
        let disks = self.disks()?;
        let mut off = Vec::new();
        for name in names {
            off.push((name, disks.of(name).await?));
        }
        for (_, disk) in &off {
            disk.freeze().await?;
        }
        let mut ends = Vec::new();
        for name in names {
            // One that does not run loses what it left un-synced all the same.
            let Ok(handle) = self.plan_end(name, How::Killed, "power_loss").await else {
                continue;
            };
            match handle.kill() {
                Ok(()) => ends.push((name, handle)),
                Err(SignalError::Ended { .. }) => {}
                Err(error) => bail!("cannot kill {name}: {error}"),
            }
        }
        let mut lost = Vec::new();
        for ((name, disk), number) in off.into_iter().zip(0..) {
            let lost_here = disk.power_loss(survival, seed.wrapping_add(number)).await?;
            lost.push((name.clone(), lost_here));
        }
        for (name, handle) in ends {
            let end = tokio::time::timeout(END_LIMIT, handle.exit()).await;
            end.with_context(|| format!("{name} did not end after its disk had lost power"))?;
        }
        Ok(lost)
    }

    /// Makes a member's disk fail as the fault says. Once it has, the member may end by itself: that is what an
    /// error of its disk is for.
    pub async fn arm_disk(&self, name: &str, fault: &DiskFault) -> anyhow::Result<RuleId> {
        let disk = self.disks()?.of(name).await?;
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        let doings = member.running.as_ref().map(|running| &running.doings);
        let _injecting = match doings {
            Some(doings) => Some(doings.injecting().await),
            None => None,
        };
        let rule = disk.arm(fault.rule.clone()).await?;
        let how = match fault.rule.kind {
            Effect::SlowFsync { for_ms } => {
                let delay = Duration::from_millis(for_ms);
                member.slow_fsyncs.push((rule, delay));
                return Ok(rule);
            }
            Effect::BitFlip { .. } => How::Damaged,
            Effect::Eio { .. } | Effect::Enospc { .. } => How::Failed,
        };
        let failing = Arc::new(Failing {
            how,
            by: fault.fault.clone(),
            disk,
            rule,
            over: OnceLock::new(),
        });
        if let Some(doings) = doings {
            doings.disk(failing.clone());
        }
        member.failing.push(failing);
        Ok(rule)
    }

    /// Takes a fault of a disk back. Gives how many operations it acted on; none where it was taken
    /// back before.
    pub async fn clear_disk(&self, name: &str, rule: RuleId) -> anyhow::Result<Option<u64>> {
        self.note_failing(|member, failing| member == name && failing.rule == rule)
            .await;
        Ok(self.disks()?.of(name).await?.clear(rule).await?)
    }

    /// Keeps what faults that are taken back have acted on.
    async fn note_failing(&self, which: impl Fn(&str, &Failing) -> bool) {
        for (name, member) in &*self.inner.members.lock().await {
            for failing in member.failing.iter().filter(|one| which(name, one)) {
                failing.is_over().await;
            }
        }
    }

    /// How many operations a fault of a disk acted on so far.
    pub async fn disk_hits(&self, name: &str, rule: RuleId) -> anyhow::Result<u64> {
        let hits = self.disks()?.of(name).await?.hits(rule).await?;
        Ok(hits.unwrap_or(0))
    }

    /// Takes every fault of every disk back, and makes everything durable.
    pub async fn heal_disks(&self) -> anyhow::Result<()> {
        if let Some(disks) = &self.inner.disks {
            self.note_failing(|_, _| true).await;
            disks.heal().await?;
        }
        Ok(())
    }
}
