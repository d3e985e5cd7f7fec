//! Puts members' data on simulated disks that can lose power and fail.
//!
//! A disk is mounted over the member's data directory, in the mount namespace in which members run. Only members see
//! the mount. Other processes see the underlying files, which are always complete.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use checker::history::{EffectKind, How};
use failpoints::disk::{Disk, DiskServer, Effect, Metadata, Options, PowerLoss, RuleId, Survival};
use failpoints::process::SignalError;
use scenarios::plan::DiskFault;
use tokio::sync::Mutex;

use super::Storage;
use super::damage::{Damage, is_read_at_start};
use crate::cluster::ends::InjectedDiskFault;
use crate::cluster::launch::make_private;
use crate::cluster::{Life, record_effect};

/// How long a killed member may take to exit after its disk has lost power.
const EXIT_LIMIT: Duration = Duration::from_secs(20);

/// A store that writes fewer bytes than this and never syncs is not using its simulated disk for data.
const USED_FROM_BYTES: u64 = 512;

pub(in crate::cluster) struct Disks {
    server: DiskServer,
    options: Options,
    mounted: Mutex<BTreeMap<String, Disk>>,
}

impl Disks {
    pub(in crate::cluster) async fn start(
        launcher: &Path,
        metadata: Metadata,
    ) -> anyhow::Result<Self> {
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

    pub(in crate::cluster) async fn mount(&self, member: &str, data: &Path) -> anyhow::Result<()> {
        // etcd expects its data directory to have mode 0700.
        make_private(data)?;
        let disk = self.server.mount(member, data, data, self.options).await?;
        self.mounted.lock().await.insert(member.to_owned(), disk);
        Ok(())
    }

    pub(super) async fn unmount(&self, member: &str) -> anyhow::Result<()> {
        let disk = self.of(member).await?;
        self.mounted.lock().await.remove(member);
        Ok(disk.unmount().await?)
    }

    pub(super) async fn of(&self, member: &str) -> anyhow::Result<Disk> {
        let mounted = self.mounted.lock().await;
        let disk = mounted.get(member).cloned();
        disk.ok_or_else(|| anyhow!("{member} has no disk"))
    }

    pub(super) async fn heal(&self) -> anyhow::Result<()> {
        let mounted: Vec<Disk> = self.mounted.lock().await.values().cloned().collect();
        for disk in mounted {
            disk.heal().await?;
        }
        Ok(())
    }
}

/// The changes that a power loss undid. Its report describes directory operations as `create PATH`, `mkdir PATH` or `rename OLD -> PATH`.
fn effect_of(loss: &PowerLoss) -> EffectKind {
    let unsynced = &loss.unsynced;
    let names = unsynced
        .changes
        .iter()
        .filter(|change| !loss.survived.contains(change))
        .filter_map(|change| match change.split_once(' ')? {
            ("create" | "mkdir", path) => Some(path),
            ("rename", paths) => Some(paths.split_once(" -> ")?.1),
            _ => None,
        });
    let data = unsynced.files.iter().map(|file| file.path.clone());
    let is_complete = unsynced.omitted == 0;
    EffectKind::LostPower {
        names: is_complete.then(|| names.map(str::to_owned).collect()),
        data: is_complete.then(|| data.collect()),
    }
}

impl Storage {
    fn disks(&self) -> anyhow::Result<&Disks> {
        let disks = self.disks.as_ref();
        disks.ok_or_else(|| anyhow!("members have no simulated disks: set disk in [cluster]"))
    }

    /// Fails if the member has served requests without using its simulated disk.
    pub(crate) async fn check_disk_is_used(&self, name: &str) -> anyhow::Result<()> {
        if self
            .roster
            .of(name, |member| member.lifecycle.has_served())
            .await
            != Some(true)
        {
            return Ok(());
        }
        let stats = self.disks()?.of(name).await?.stats().await?;
        if stats.syncs == 0 && stats.written < USED_FROM_BYTES {
            bail!(
                "{name} does not write to its simulated disk; configure the store to keep its data in {{data_dir}}"
            );
        }
        Ok(())
    }

    /// The number of operations that the member's simulated disk has served; 0 if it has none.
    pub(in crate::cluster) async fn count_disk_operations(
        &self,
        name: &str,
    ) -> anyhow::Result<u64> {
        let Some(disks) = &self.disks else {
            return Ok(0);
        };
        let stats = disks.of(name).await?.stats().await?;
        Ok(stats.reads + stats.writes + stats.syncs)
    }

    /// Whether a `slow_fsync` fault is delaying an fsync that the member began at least `min_age` ago.
    pub(in crate::cluster) async fn is_stuck_in_fsync(
        &self,
        name: &str,
        min_age: Duration,
    ) -> anyhow::Result<bool> {
        let faults = self
            .roster
            .of(name, |member| member.storage.slow_fsyncs.clone())
            .await;
        for (rule, delay) in faults.unwrap_or_default() {
            let acted = self.disks()?.of(name).await?.acted(rule).await?;
            let mut ages = acted.into_iter().flat_map(|(first, last)| [first, last]);
            if ages.any(|age| (min_age..delay).contains(&age)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Cuts the power to these members at once: freezes their disks, kills them, and then discards unsynced data.
    /// Returns what each member lost.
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
            // A member that is not running still loses its unsynced data.
            let Ok(handle) = self.host.plan_end(name, How::Killed, "power_loss").await else {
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
            record_effect(&self.recorder, name, effect_of(&lost_here)).await?;
            lost.push((name.clone(), lost_here));
        }
        for (name, handle) in ends {
            let end = tokio::time::timeout(EXIT_LIMIT, handle.exit()).await;
            end.with_context(|| format!("{name} did not exit after its disk had lost power"))?;
        }
        Ok(lost)
    }

    /// Injects a fault into a member's disk. Once the fault has been triggered, an exit of the member is expected.
    pub(crate) async fn arm_disk(&self, name: &str, fault: &DiskFault) -> anyhow::Result<RuleId> {
        let disk = self.disks()?.of(name).await?;
        let member = &mut *self.roster.member(name).await?;
        let injected = member.running.as_ref().map(|running| &running.injected);
        let _injecting = match injected {
            Some(injected) => Some(injected.injecting().await),
            None => None,
        };
        let rule = disk.arm(fault.rule.clone()).await?;
        let how = match fault.rule.kind {
            Effect::SlowFsync { for_ms } => {
                let delay = Duration::from_millis(for_ms);
                member.storage.slow_fsyncs.push((rule, delay));
                return Ok(rule);
            }
            Effect::BitFlip { .. } => How::Damaged,
            Effect::Eio { .. } | Effect::Enospc { .. } => How::Failed,
        };
        let failing = Arc::new(InjectedDiskFault {
            how,
            by: fault.fault.clone(),
            disk,
            rule,
            is_of_files_read_at_start: is_read_at_start(Path::new(&fault.rule.paths.to_string())),
            final_hits: OnceLock::new(),
        });
        if let Some(injected) = injected {
            injected.disk(failing.clone());
        }
        if how == How::Damaged {
            self.damages.add(name, Damage::FlippedReads(failing));
        } else {
            member.storage.failing.push(failing);
        }
        Ok(rule)
    }

    /// Clears a disk fault. Returns the number of operations it affected, or `None` if it was already cleared.
    pub(crate) async fn clear_disk(&self, name: &str, rule: RuleId) -> anyhow::Result<Option<u64>> {
        self.prepare_clearing(|member, other| member == name && other == rule)
            .await;
        Ok(self.disks()?.of(name).await?.clear(rule).await?)
    }

    /// Remembers when the selected disk faults first and last affected I/O. Call this before clearing them.
    async fn prepare_clearing(&self, which: impl Fn(&str, RuleId) -> bool) {
        for (name, member) in &mut *self.roster.lock().await {
            member
                .storage
                .slow_fsyncs
                .retain(|(rule, _)| !which(name, *rule));
            let mut faults = member.storage.failing.clone();
            for damage in self.damages.of(name) {
                if let Damage::FlippedReads(fault) = damage {
                    faults.push(fault);
                }
            }
            for fault in faults.iter().filter(|fault| which(name, fault.rule)) {
                fault.mark_cleared().await;
            }
            self.damages.forget_idle_faults(name);
        }
    }

    /// The active `slow_fsync` faults of the members that have not been removed.
    pub(crate) async fn slow_fsyncs(&self) -> Vec<(String, RuleId)> {
        let mut faults = Vec::new();
        for (name, member) in &*self.roster.lock().await {
            if member.life() != Life::Removed {
                faults.extend(
                    member
                        .storage
                        .slow_fsyncs
                        .iter()
                        .map(|(rule, _)| (name.clone(), *rule)),
                );
            }
        }
        faults
    }

    pub(crate) async fn disk_hits(&self, name: &str, rule: RuleId) -> anyhow::Result<u64> {
        let hits = self.disks()?.of(name).await?.hits(rule).await?;
        Ok(hits.unwrap_or(0))
    }

    pub(crate) async fn sync_disk(&self, name: &str) -> anyhow::Result<()> {
        Ok(self.disks()?.of(name).await?.sync().await?)
    }

    pub(crate) async fn heal_disks(&self) -> anyhow::Result<()> {
        if let Some(disks) = &self.disks {
            self.prepare_clearing(|_, _| true).await;
            disks.heal().await?;
        }
        Ok(())
    }
}
