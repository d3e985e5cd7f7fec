//! Members' data: simulated disks, damage to files, restores, defects and the recordings for crash states.

pub(super) mod damage;
mod data_size;
pub(super) mod database;
pub(super) mod defects;
pub(super) mod disks;
mod evidence;
pub(super) mod files;
mod flip_bit;
pub(super) mod recording;
pub(super) mod restore;
pub(super) mod restore_tool;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use client::recorder::Recorder;
use failpoints::disk::RuleId;

use self::damage::Damages;
use self::defects::DefectSearch;
use self::disks::Disks;
use self::files::Alterations;
use self::flip_bit::tear_at_sector;
use self::recording::Recordings;
use super::Options;
use super::ends::{InjectedDiskFault, InjectedFaults};
use super::host::Host;
use super::member::Member;
use super::roster::Roster;

pub struct Storage {
    data_bytes: AtomicU64,
    /// The number of times that members were restored from a snapshot.
    restores: Arc<AtomicU64>,
    damages: Damages,
    defects: DefectSearch,
    options: Arc<Options>,
    recorder: Recorder,
    host: Arc<Host>,
    /// The last reference to be dropped, which kills the members.
    roster: Arc<Roster>,
    /// Declared after `host` and `roster`, so that no member is recorded once the files are gone.
    recordings: Option<Recordings>,
    /// The simulated disks. Declared after `host` and `roster`, so that members are dropped before their disks.
    disks: Option<Disks>,
}

/// The faults of one member's disk and files.
#[derive(Default)]
pub(super) struct MemberStorage {
    /// Injected disk errors that can also affect the member after a restart.
    failing: Vec<Arc<InjectedDiskFault>>,
    /// The bits that were flipped in the member's WAL, by file and offset.
    flipped: BTreeSet<(PathBuf, usize)>,
    /// Whether the member has been started with a corrupted WAL.
    damaged: bool,
    /// Whether an injected fault may have torn one of the member's disk writes.
    cut_short: bool,
    /// The active `slow_fsync` faults of the member's disk, with their delays.
    slow_fsyncs: Vec<(RuleId, Duration)>,
    alterations: Alterations,
}

impl MemberStorage {
    /// Tells a new process's fault list about the disk errors that outlast a restart.
    pub(super) fn begin(&mut self, injected: &InjectedFaults) {
        self.failing.retain(|failing| !failing.is_cleared());
        for failing in &self.failing {
            injected.disk(failing.clone());
        }
        self.damaged |= !self.flipped.is_empty();
    }

    pub(super) fn note_short_write(&mut self) {
        self.cut_short = true;
    }

    pub(super) fn has_slow_fsync(&self) -> bool {
        !self.slow_fsyncs.is_empty()
    }

    pub(super) fn has_disk_error(&self) -> bool {
        self.failing.iter().any(|failing| !failing.is_cleared())
    }

    pub(super) fn has_flipped_wal(&self) -> bool {
        let mut flipped = self.flipped.iter();
        flipped.any(|(path, _)| path.parent().is_some_and(|dir| dir.ends_with("wal")))
    }
}

impl Storage {
    pub(super) fn new(
        disks: Option<Disks>,
        recordings: Option<Recordings>,
        options: Arc<Options>,
        recorder: Recorder,
        host: Arc<Host>,
        roster: Arc<Roster>,
    ) -> Self {
        Self {
            data_bytes: AtomicU64::new(0),
            restores: Arc::default(),
            damages: Damages::new(recorder.clone()),
            defects: DefectSearch::new(&options),
            options,
            recorder,
            host,
            roster,
            recordings,
            disks,
        }
    }

    pub(super) fn damages(&self) -> &Damages {
        &self.damages
    }

    pub(super) fn end_defect_search(&self) {
        self.defects.end();
    }

    /// The mount namespace in which members see their simulated disks.
    pub(super) fn namespace(&self) -> Option<PathBuf> {
        self.disks.as_ref().map(Disks::namespace)
    }

    /// Mounts the simulated disk of a member that will be added, if the plan has disks.
    pub(super) async fn add(&self, name: &str, member: &Member) -> anyhow::Result<()> {
        if let Some(disks) = &self.disks {
            disks.mount(name, &member.data_dir()).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        if let Some(disks) = &self.disks {
            disks.unmount(name).await?;
        }
        Ok(())
    }

    /// Zeroes the partly written sector of a torn write, before the member starts again.
    pub(super) async fn align_torn_write(
        &self,
        name: &str,
        member: &mut Member,
    ) -> anyhow::Result<()> {
        if std::mem::take(&mut member.storage.cut_short) {
            let data = match &self.disks {
                Some(disks) => disks.of(name).await?.outside(),
                None => member.data_dir(),
            };
            tokio::task::spawn_blocking(move || tear_at_sector(&data)).await??;
        }
        Ok(())
    }

    /// The path at which the harness sees a member's data directory, also on a simulated disk.
    pub(crate) async fn visible_data_dir(&self, name: &str) -> anyhow::Result<PathBuf> {
        match &self.disks {
            Some(disks) => Ok(disks.of(name).await?.outside()),
            None => Ok(self.roster.member(name).await?.data_dir()),
        }
    }
}
