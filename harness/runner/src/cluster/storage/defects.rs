//! Records the defects in the files from which a member restarts.
//!
//! The files are copied in the background as soon as the member exits, so that its restart need not wait. The copy is checked
//! while the run goes on, and is then deleted. A restart that gets no record counts as unchecked, so no error here fails a run.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use anyhow::ensure;
use checker::history::{DefectSymptom, Effect, EffectKind, ObservationRecord};
use failpoints::process::Temporary;
use scenarios::bugs;
use scenarios::plan::StoreKind;
use tempfile::TempDir;
use tokio::sync::OnceCell;
use tokio::task::{JoinSet, spawn_blocking};
use tracing::debug;

use super::Storage;
use super::files::{copy_file, data_extents, list_files};
use crate::cluster::Options;
use crate::cluster::member::Member;

/// The most data that is copied and checked at one restart, in a member's database and WAL together.
const COPIED_BYTES_MAX: u64 = 32 << 20;

/// The search for defects in a cluster's files.
pub(in crate::cluster) struct DefectSearch {
    /// The symptoms of the known bugs that the members can have. On a release without the bug, the same files are sound.
    symptoms: Vec<DefectSymptom>,
    /// Whether the run's last processes are being killed, which no restart follows.
    is_over: Arc<AtomicBool>,
    /// The members in whose files a defect has been found.
    defective: Arc<Mutex<Vec<String>>>,
    checks: Mutex<JoinSet<anyhow::Result<()>>>,
}

impl DefectSearch {
    pub(in crate::cluster) fn new(options: &Options) -> Self {
        let of_store = bugs::of_store(&options.store);
        let can_occur = |bug: &&bugs::Bug| {
            let is_planted = |planted: &scenarios::plan::Planted| planted.issue == bug.id;
            of_store.iter().any(|(listed, _)| listed == bug)
                || options.planted.as_ref().is_some_and(is_planted)
                || !options.swaps.is_empty()
        };
        let symptoms = bugs::record()
            .iter()
            .filter(can_occur)
            .filter_map(|bug| Some(bug.defect.as_ref()?.symptom))
            .filter(|symptom| symptom.is_in_files() && options.store.kind != StoreKind::Embedded);
        Self {
            symptoms: symptoms.collect(),
            is_over: Arc::default(),
            defective: Arc::default(),
            checks: Mutex::default(),
        }
    }

    pub(in crate::cluster) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    fn needs_files(&self, is_forced: bool) -> bool {
        use DefectSymptom::{DroppedEntry, UncommittedWrites};
        let mut symptoms = self.symptoms.iter();
        symptoms.any(|symptom| is_forced || !matches!(symptom, UncommittedWrites | DroppedEntry))
    }
}

/// The files that one process leaves.
pub(in crate::cluster) struct LeftFiles {
    data_dir: PathBuf,
    /// Holds `None` if the files could not be copied, or the restart has taken the copy.
    copy: OnceCell<Mutex<Option<FilesCopy>>>,
}

impl LeftFiles {
    async fn copy_once(&self) -> &Mutex<Option<FilesCopy>> {
        let copy = || async { Mutex::new(FilesCopy::of(&self.data_dir).await) };
        self.copy.get_or_init(copy).await
    }

    /// A copy of the files as they are now. A power loss or a step may have changed them since the exit.
    async fn take_copy(&self) -> Option<FilesCopy> {
        let slot = self.copy_once().await;
        let copy = slot.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        if list_needed(&self.data_dir).ok()? == copy.files {
            Some(copy)
        } else {
            FilesCopy::of(&self.data_dir).await
        }
    }
}

struct FilesCopy {
    dir: Temporary<TempDir>,
    files: Vec<FileVersion>,
}

#[derive(PartialEq)]
struct FileVersion {
    /// Relative to the data directory.
    path: PathBuf,
    bytes: u64,
    modified: SystemTime,
}

impl FilesCopy {
    async fn of(data_dir: &Path) -> Option<Self> {
        let data_dir = data_dir.to_owned();
        let copy = spawn_blocking(move || Self::create(&data_dir)).await.ok()?;
        copy.inspect_err(|error| debug!("a member's files were not copied: {error:#}"))
            .ok()
    }

    fn create(data_dir: &Path) -> anyhow::Result<Self> {
        let files = list_needed(data_dir)?;
        let mut bytes = 0;
        for file in &files {
            let extents = data_extents(&File::open(data_dir.join(&file.path))?)?;
            bytes += extents
                .iter()
                .map(|part| part.end - part.start)
                .sum::<u64>();
        }
        ensure!(bytes <= COPIED_BYTES_MAX, "they have {bytes} bytes");
        let dir = Temporary::create(tempfile::tempdir)?;
        for file in &files {
            copy_file(&data_dir.join(&file.path), &dir.path().join(&file.path))?;
        }
        Ok(Self { dir, files })
    }
}

/// The files below `member`, except Raft's snapshots, of which there can be thousands.
fn list_needed(data_dir: &Path) -> anyhow::Result<Vec<FileVersion>> {
    let mut files = Vec::new();
    for name in list_files(&data_dir.join("member"))? {
        if name.extension().is_none_or(|extension| extension != "snap") {
            let path = Path::new("member").join(name);
            let metadata = data_dir.join(&path).metadata()?;
            files.push(FileVersion {
                path,
                bytes: metadata.len(),
                modified: metadata.modified()?,
            });
        }
    }
    Ok(files)
}

impl Storage {
    /// Prepares to copy the files of a process that is about to start. The future copies them, once the process has exited.
    pub(in crate::cluster) async fn track_files(
        &self,
        name: &str,
        member: &Member,
    ) -> (Arc<LeftFiles>, impl Future<Output = ()> + use<>) {
        let files = Arc::new(LeftFiles {
            data_dir: self.readable_dir(name, member.data_dir()).await,
            copy: OnceCell::new(),
        });
        let is_needed = self.defects.needs_files(false);
        let is_over = self.defects.is_over.clone();
        let tracked = Arc::downgrade(&files);
        let copy_early = async move {
            if let Some(files) = tracked.upgrade()
                && is_needed
                && !is_over.load(Ordering::Relaxed)
            {
                files.copy_once().await;
            }
        };
        (files, copy_early)
    }

    /// Where to read a member's `data_dir`. A read through a simulated disk would meet its faults.
    pub(in crate::cluster) async fn readable_dir(&self, name: &str, data_dir: PathBuf) -> PathBuf {
        if let Some(disks) = &self.disks
            && let Ok(disk) = disks.of(name).await
        {
            return disk.backing().to_owned();
        }
        data_dir
    }

    /// The effects that a member's WAL shows. Empty if it cannot be read.
    pub(in crate::cluster) async fn effects_in_wal(
        &self,
        name: &str,
    ) -> anyhow::Result<Vec<Effect>> {
        let data_dir = self.roster.member(name).await?.data_dir();
        let data_dir = self.readable_dir(name, data_dir).await;
        let found = spawn_blocking(move || inspect::find_older_snapshots(&data_dir)).await?;
        let kinds = found.unwrap_or_else(|error| {
            debug!("the WAL of {name} was not read: {error}");
            Vec::new()
        });
        let now = self.recorder.clock().now();
        Ok(kinds
            .into_iter()
            .map(|kind| Effect::new(now, name, kind))
            .collect())
    }

    /// Starts to check the files from which a member is about to restart. Files that a step has damaged prove no bug.
    pub(in crate::cluster) async fn check_left_files(
        &self,
        name: &str,
        member: &Member,
        is_forced: bool,
    ) {
        let search = &self.defects;
        let Some(previous) = &member.running else {
            return;
        };
        if !search.needs_files(is_forced) || self.damages.has(name, |_| true) {
            return;
        }
        let (Some(exit), Some(copy)) = (previous.end().await, previous.files.take_copy().await)
        else {
            return;
        };
        let symptoms = search.symptoms.clone();
        let defective = search.defective.clone();
        let recorder = self.recorder.clone();
        let check = async move {
            let found = spawn_blocking(move || inspect::find_defects(copy.dir.path(), is_forced));
            let effects = found.await?.unwrap_or_else(|error| {
                debug!("the files of {} were not checked: {error}", exit.member);
                Vec::new()
            });
            for effect in effects {
                // A dropped entry harms only later members. It is recorded on every release, in case a build lacks the fix.
                if let EffectKind::Defect { symptom, .. } = &effect
                    && *symptom != DefectSymptom::DroppedEntry
                {
                    if !symptoms.contains(symptom) {
                        continue;
                    }
                    let mut defective = defective.lock().unwrap_or_else(PoisonError::into_inner);
                    defective.push(exit.member.clone());
                }
                let effect = Effect::new(exit.at, &exit.member, effect);
                recorder.observe(ObservationRecord::Effect(effect)).await?;
            }
            Ok(())
        };
        let mut checks = search.checks.lock().unwrap_or_else(PoisonError::into_inner);
        checks.spawn(check);
    }

    /// These members without those that are known to have a defect, unless that leaves none.
    pub(crate) fn prefer_sound(&self, members: Vec<String>) -> Vec<String> {
        let defective = &self.defects.defective;
        let defective = defective.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sound = members.clone();
        sound.retain(|member| !defective.contains(member));
        if sound.is_empty() { members } else { sound }
    }

    /// Waits until the files of all restarts so far have their records.
    pub(in crate::cluster) async fn finish_file_checks(&self) -> anyhow::Result<()> {
        let checks = &self.defects.checks;
        let mut checks =
            std::mem::take(&mut *checks.lock().unwrap_or_else(PoisonError::into_inner));
        while let Some(check) = checks.join_next().await {
            check??;
        }
        Ok(())
    }
}
