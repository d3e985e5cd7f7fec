//! Damages, copies and replaces the data directories of members.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use checker::history::{FaultAction, FileChange, FileEvent, ObservationRecord};
use failpoints::Pattern;
use nix::unistd::{Whence, lseek};
use scenarios::plan::{Damage, DamageFiles, FileChoice, StoreKind};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use walkdir::WalkDir;

use super::Storage;
use super::damage::{self, DATABASE, Extent, Recovery};
use super::database::hash_content;
use crate::cluster::find_mut;
use crate::cluster::member::{Lineage, Member};

/// The size of the block that [`Damage::Zero`] overwrites.
const BLOCK: u64 = 4096;

/// The number of files that a step's record names. The rest are counted.
const LISTED_MAX: usize = 8;

/// The copies that can undo the changes of a member's data directory.
#[derive(Default)]
pub(in crate::cluster) struct Alterations {
    /// The directory as it was before the first alteration.
    original: Option<Original>,
    /// The latest copy that `copy_files` made.
    copy: Option<DirectoryCopy>,
}

struct DirectoryCopy {
    dir: TempDir,
    damage: Vec<damage::Damage>,
}

struct Original {
    copy: DirectoryCopy,
    copied_at: u64,
    /// Whether the member has served since, so that the copy may lack what it acknowledged.
    is_outdated: bool,
}

/// What `damage_files` did to one directory.
#[derive(Debug)]
struct DamageDone {
    /// The files that were changed or removed.
    paths: Vec<PathBuf>,
    description: String,
}

impl Alterations {
    pub(in crate::cluster) fn note_served(&mut self) {
        if let Some(original) = &mut self.original {
            original.is_outdated = true;
        }
    }
}

impl Storage {
    /// Copies a member's directory. A running member is paused meanwhile, so the copy is what a crash could leave.
    pub(crate) async fn copy_files(&self, name: &str) -> anyhow::Result<()> {
        let must_pause = self.roster.is_running(name).await && !self.roster.is_paused(name).await;
        if must_pause {
            self.host.pause(name).await?;
        }
        let copy = self.copy_of(name).await;
        if must_pause {
            self.host.resume(name).await?;
        }
        self.roster.member(name).await?.storage.alterations.copy = Some(copy?);
        Ok(())
    }

    async fn copy_of(&self, name: &str) -> anyhow::Result<DirectoryCopy> {
        let data = self.roster.member(name).await?.data_dir();
        let dir = TempDir::with_prefix_in("copy", data.parent().context("no member directory")?)?;
        let damage = self.damages.of(name);
        spawn_blocking(move || copy_dir(&data, dir.path()).map(|()| DirectoryCopy { dir, damage }))
            .await?
    }

    /// Prepares to change a stopped member's directory, and returns its path. After the action `by`, it may refuse to start.
    pub(in crate::cluster) async fn alter(
        &self,
        name: &str,
        by: Option<FaultAction>,
    ) -> anyhow::Result<PathBuf> {
        ensure!(
            !self.host.runs_on(name).await?,
            "{name} is running: kill or terminate it first"
        );
        // Once a member has recovered from its alterations, its current files are the ones to return to.
        let is_altered = self.is_altered(name);
        let has_original = |member: &Member| {
            let original = member.storage.alterations.original.as_ref();
            original
                .is_some_and(|original| is_altered || member.is_restored() || !original.is_outdated)
        };
        let has_original = self.roster.of(name, has_original).await == Some(true);
        let original = if has_original {
            None
        } else {
            Some(Original {
                copy: self.copy_of(name).await?,
                copied_at: self.recorder.clock().now(),
                is_outdated: false,
            })
        };
        let mut members = self.roster.lock().await;
        let initial_cluster = self.roster.initial_cluster(&members);
        let member = find_mut(&mut members, name)?;
        self.damages.set_altered(name, by);
        member.storage.alterations.original =
            original.or(member.storage.alterations.original.take());
        // A member without a WAL must join the cluster, not found another.
        (member.initial_cluster, member.existing) = (initial_cluster, true);
        Ok(member.data_dir())
    }

    /// Returns a description of the damage.
    pub(crate) async fn damage_files(
        &self,
        name: &str,
        damage: &DamageFiles,
    ) -> anyhow::Result<String> {
        let data = self.alter(name, Some(FaultAction::DamageFiles)).await?;
        let step = damage.clone();
        let (done, has_same_content) = spawn_blocking(move || {
            let content = hash_content(&data);
            let done = damage_dir(&data, &step);
            (done, content.is_some() && content == hash_content(&data))
        })
        .await?;
        let done = done.with_context(|| format!("cannot damage the files of {name}"))?;
        let damages = &self.damages;
        for path in done.paths {
            if damage.how == Damage::Remove {
                damages
                    .recover(name, Recovery::Removed(&path), None)
                    .await?;
                continue;
            }
            if path.ends_with("snap/db") {
                self.record_files(name, FileChange::DamagedDatabase).await?;
            }
            let extent = if self.options.store.kind == StoreKind::Embedded {
                Extent::Checksummed
            } else if path == Path::new(DATABASE) && has_same_content {
                Extent::Structure
            } else {
                Extent::Content
            };
            if !damage::is_read_at_start(&path) {
                damages.add(name, damage::Damage::File { path, extent });
            }
        }
        Ok(format!("{name}: {}", done.description))
    }

    pub(crate) async fn record_files(&self, name: &str, change: FileChange) -> anyhow::Result<()> {
        let recorder = &self.recorder;
        let event = FileEvent::new(recorder.clock().now(), name, change);
        recorder.observe(ObservationRecord::Files(event)).await?;
        Ok(())
    }

    pub(crate) async fn roll_back(&self, name: &str) -> anyhow::Result<()> {
        let copy = self
            .roster
            .of(name, |member| {
                let copy = member.storage.alterations.copy.as_ref()?;
                Some((copy.dir.path().to_owned(), copy.damage.clone()))
            })
            .await;
        let (copy, damage) = copy
            .flatten()
            .with_context(|| format!("no earlier step has done copy_files on {name}"))?;
        let data = self.alter(name, Some(FaultAction::RollBack)).await?;
        spawn_blocking(move || {
            ensure!(
                !have_same_files(&copy, &data)?,
                "the directory has not changed since its copy, so the step had no effect"
            );
            replace_dir(&copy, &data)
        })
        .await??;
        let damages = &self.damages;
        damages.return_to(name, damage).await?;
        damages.set_altered(name, Some(FaultAction::RollBack));
        Ok(())
    }

    /// Gives a stopped member the directory that it had before its first alteration. That ends the excuse for its
    /// exits, unless it thereby loses entries that it has acknowledged since.
    pub(crate) async fn undo_alterations(&self, name: &str) -> anyhow::Result<()> {
        let (original, data) = {
            let member = &mut *self.roster.member(name).await?;
            member.lineage = Lineage::Original;
            (
                member.storage.alterations.original.take(),
                member.data_dir(),
            )
        };
        let Some(original) = original else {
            return Ok(());
        };
        let Original {
            copy: DirectoryCopy { dir, damage },
            copied_at,
            is_outdated,
        } = original;
        let acknowledged = self.last_entry(name).await;
        spawn_blocking(move || replace_dir(dir.path(), &data)).await??;
        let (by, change) = if is_outdated || acknowledged > self.last_entry(name).await {
            (Some(FaultAction::RollBack), FileChange::Unprotected)
        } else {
            (None, FileChange::PutBack { copied_at })
        };
        self.record_files(name, change).await?;
        self.damages.return_to(name, damage).await?;
        self.damages.set_altered(name, by);
        Ok(())
    }

    /// The members that may refuse to run on their altered files.
    pub(crate) async fn altered(&self) -> Vec<String> {
        let mut names = self.roster.names_where(Member::is_present).await;
        names.retain(|name| self.is_altered(name));
        names
    }

    fn is_altered(&self, name: &str) -> bool {
        use damage::Damage::{Altered, File};
        let damages = &self.damages;
        damages.has(name, |damage| matches!(damage, Altered(_) | File { .. }))
    }

    /// Whether a voter has damage that is over if it serves.
    pub(crate) async fn may_recover_by_serving(&self, name: &str) -> bool {
        let damages = &self.damages;
        damages.has(name, damage::Damage::ends_by_serving)
            && self.roster.of(name, Member::is_voter).await == Some(true)
    }

    /// The term and index of the last entry in a member's WAL. `None` if it has no WAL in etcd's format.
    pub(crate) async fn last_entry(&self, name: &str) -> Option<(u64, u64)> {
        Some(self.wal_position(name).await?.last)
    }

    pub(crate) async fn has_wal(&self, name: &str) -> bool {
        self.wal_dir(name).await.is_some_and(|dir| dir.is_dir())
    }

    pub(crate) async fn wal_position(&self, name: &str) -> Option<WalPosition> {
        let dir = self.wal_dir(name).await?;
        let wal = spawn_blocking(move || datadir::Wal::open(&dir));
        let wal = wal.await.ok()?.ok()?;
        Some(WalPosition {
            last: (wal.last_term(), wal.last()),
            commit: wal.commit,
        })
    }

    async fn wal_dir(&self, name: &str) -> Option<PathBuf> {
        let data_dir = self.roster.of(name, Member::data_dir).await?;
        Some(self.readable_dir(name, data_dir).await.join("member/wal"))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct WalPosition {
    /// The term and index of the last entry.
    pub(crate) last: (u64, u64),
    pub(crate) commit: u64,
}

/// The paths of the regular files below `root`, relative to it and sorted.
pub(in crate::cluster) fn list_files(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in WalkDir::new(root) {
        let entry = entry.with_context(|| format!("cannot read {}", root.display()))?;
        if entry.file_type().is_file() {
            files.push(entry.relative_path().to_owned());
        }
    }
    files.sort();
    Ok(files)
}

/// Copies the files below a directory, without their holes and preallocated space.
fn copy_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    for path in list_files(from)? {
        copy_file(&from.join(&path), &to.join(&path))?;
    }
    Ok(())
}

/// Copies a file without its holes and preallocated space, and creates the copy's directories.
pub(in crate::cluster) fn copy_file(from: &Path, to: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(to.parent().unwrap_or(to))?;
    let (mut source, mut copy) = (File::open(from)?, File::create(to)?);
    let metadata = source.metadata()?;
    copy.set_len(metadata.len())?;
    copy.set_permissions(metadata.permissions())?;
    for extent in data_extents(&source)? {
        source.seek(SeekFrom::Start(extent.start))?;
        copy.seek(SeekFrom::Start(extent.start))?;
        std::io::copy(&mut (&source).take(extent.end - extent.start), &mut copy)?;
    }
    Ok(())
}

/// The parts of a file that are neither holes nor preallocated.
pub(in crate::cluster) fn data_extents(file: &File) -> anyhow::Result<Vec<Range<u64>>> {
    let mut extents = Vec::new();
    let mut end = 0;
    while let Ok(start) = lseek(file, end, Whence::SeekData) {
        end = lseek(file, start, Whence::SeekHole)?;
        extents.push(start.cast_unsigned()..end.cast_unsigned());
    }
    Ok(extents)
}

fn have_same_files(one: &Path, other: &Path) -> anyhow::Result<bool> {
    let digests = |root: &Path| {
        let digest = |path: PathBuf| {
            let (file, mut digest) = (File::open(root.join(&path))?, DefaultHasher::new());
            let mut used = BufReader::new((&file).take(used_length(&file)?));
            while let chunk @ [_, ..] = used.fill_buf()? {
                digest.write(chunk);
                let length = chunk.len();
                used.consume(length);
            }
            anyhow::Ok((path, digest.finish()))
        };
        list_files(root)?
            .into_iter()
            .map(digest)
            .collect::<anyhow::Result<Vec<_>>>()
    };
    Ok(digests(one)? == digests(other)?)
}

fn replace_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(to)?;
    crate::cluster::launch::make_private(to)?;
    copy_dir(from, to)
}

fn damage_dir(data: &Path, damage: &DamageFiles) -> anyhow::Result<DamageDone> {
    let (pattern, all) = (Pattern::new(&damage.paths)?, list_files(data)?);
    // A pattern that names a directory selects everything in it.
    let matching = Vec::from_iter(
        all.iter()
            .filter(|path| path.ancestors().any(|part| pattern.matches(part))),
    );
    let chosen = match (damage.files, matching.as_slice()) {
        (_, []) => {
            let listed = Vec::from_iter(
                all.iter()
                    .take(LISTED_MAX)
                    .map(|path| path.display().to_string()),
            );
            bail!(
                "no file matches {:?}; the directory has {}",
                damage.paths,
                listed.join(", ")
            )
        }
        (FileChoice::All, all) => all,
        (FileChoice::First, all) => &all[..1],
        (FileChoice::Last, all) => &all[all.len() - 1..],
    };
    let mut done = Vec::new();
    let mut paths = Vec::new();
    for &path in chosen {
        let description = damage_file(data, path, damage.how, damage.at)?;
        if description.is_some() {
            paths.push(path.clone());
        }
        done.extend(description);
    }
    ensure!(
        !done.is_empty(),
        "the files that match {:?} have no data",
        damage.paths
    );
    if done.len() > LISTED_MAX {
        let more = done.split_off(LISTED_MAX).len();
        done.push(format!("and {more} more"));
    }
    Ok(DamageDone {
        paths,
        description: done.join(", "),
    })
}

/// Returns a description of the damage, or `None` if the file has no data to damage.
fn damage_file(
    data: &Path,
    path: &Path,
    how: Damage,
    percent: u64,
) -> anyhow::Result<Option<String>> {
    let (full, name) = (data.join(path), path.display());
    let file = File::options().read(true).write(true).open(&full)?;
    let used = used_length(&file)?;
    let at = used * percent.min(99) / 100;
    Ok(Some(match how {
        Damage::Remove => {
            fs::remove_file(&full)?;
            // Only empty directories can be removed.
            let mut dirs = full.ancestors().skip(1).take_while(|dir| *dir != data);
            let _ = dirs.try_for_each(fs::remove_dir);
            format!("removed {name}")
        }
        _ if used == 0 => return Ok(None),
        Damage::Truncate => {
            file.set_len(at)?;
            format!("truncated {name} at byte {at} of {used}")
        }
        Damage::Flip => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            file.write_all_at(&[byte[0] ^ 1], at)?;
            format!("flipped a bit of {name} at byte {at} of {used}")
        }
        Damage::Zero => {
            let start = at - at % BLOCK;
            file.write_all_at(&vec![0; BLOCK.min(used - start) as usize], start)?;
            format!("zeroed a block of {name} at byte {start} of {used}")
        }
    }))
}

/// A file's length without the zeros at its end. etcd preallocates its files.
fn used_length(file: &File) -> std::io::Result<u64> {
    let (zeros, mut chunk) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    let mut end = file.metadata()?.len();
    while end > 0 {
        let start = end.saturating_sub(chunk.len() as u64);
        let part = &mut chunk[..(end - start) as usize];
        file.read_exact_at(part, start)?;
        if *part != zeros[..part.len()] {
            return Ok(start + part.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["member/snap/db", "member/wal/0.wal", "member/wal/1.wal"];

    /// A directory whose files have 10,000 bytes of data, and zeros up to 1 MiB.
    fn data_dir() -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        for path in FILES.map(|path| dir.path().join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, [7; 10_000]).unwrap();
            File::options()
                .write(true)
                .open(path)
                .unwrap()
                .set_len(1 << 20)
                .unwrap();
        }
        dir
    }

    fn damage(dir: &TempDir, paths: &str, how: &str, files: &str) -> anyhow::Result<String> {
        let step = serde_json::json!({"target": "all", "paths": paths, "how": how, "files": files, "at": 50});
        damage_dir(dir.path(), &serde_json::from_value(step).unwrap()).map(|done| done.description)
    }

    #[test]
    fn damage_is_placed_within_the_data_and_a_copy_undoes_it() {
        let (dir, copy) = (data_dir(), tempfile::tempdir().unwrap());
        let read = || FILES.map(|path| fs::read(dir.path().join(path)).unwrap());
        let before = read();
        copy_dir(dir.path(), copy.path()).unwrap();
        assert_eq!(
            damage(&dir, "db", "flip", "all").unwrap(),
            "flipped a bit of member/snap/db at byte 5000 of 10000"
        );
        damage(&dir, "*.wal", "zero", "first").unwrap();
        damage(&dir, "member/wal/*", "truncate", "last").unwrap();
        let [db, first, last] = read();
        assert_eq!((&db[4999..5002], last.len()), (&[7, 6, 7][..], 5000));
        assert_eq!(
            [first[4095], first[4096], first[8191], first[8192]],
            [7, 0, 0, 7]
        );
        replace_dir(copy.path(), dir.path()).unwrap();
        assert!(read() == before);
    }

    #[test]
    fn a_removal_takes_emptied_directories_and_a_wrong_pattern_lists_the_files() {
        let dir = data_dir();
        damage(&dir, "wal", "remove", "all").unwrap();
        assert!(!dir.path().join("member/wal").exists());
        let error = damage(&dir, "*.snap", "remove", "all").unwrap_err();
        assert_eq!(
            error.to_string(),
            "no file matches \"*.snap\"; the directory has member/snap/db"
        );
        damage(&dir, "*", "remove", "all").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
