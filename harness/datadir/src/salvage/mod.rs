//! Recovers a member's data into a new snapshot that `etcdutl snapshot restore` accepts.
//!
//! 1. [`load`] reads the database. If part of the key tree is lost, [`scan`] searches the file for its leaves.
//! 2. [`apply`] applies the WAL entries after the consistent index, as etcd would at its next start.
//! 3. A WAL that starts at the first entry is also applied to an empty store. It has checksums and the database has
//!    none, so the result verifies the database, or replaces it.
//! 4. [`continuation`] applies the later entries of other members' WALs.
//! 5. Unless step 3 has verified it, [`verify`] compares the result with other members' databases and with backups.
//!
//! The new file gets a valid checksum whatever it holds, so all that is lost, doubtful or unverified must be reported.
//!
//! Damaged input is handled as follows:
//!
//! * The last WAL entries are applied even if they are not known to be committed. Of a damaged WAL, the entries before
//!   the damage are applied.
//! * A request is omitted if it is unknown, or if members or releases disagree on whether to reject it.
//! * A backup with a wrong or missing checksum is used, but any value may be wrong. Bytes after the checksum are
//!   dropped.
//! * If a meta page is damaged, the data is used, but the last transaction may be wrong.
//! * Lost leaves and damaged rows are replaced by old copies, if the file has any. Otherwise the rows are missing.
//! * If a restored member has lost its database, its whole WAL is applied to a backup from before the restore. The
//!   result is exact if the member was restored from that backup, without `--bump-revision`.
//! * The first member's data is kept if another input differs, or has later writes that no WAL leads to. It is also
//!   kept if the member was removed, has a `CORRUPT` alarm, or has wrong data.

mod apply;
mod contents;
mod continuation;
mod inventory;
mod leaves;
mod load;
mod rows;
mod scan;
#[cfg(test)]
mod tests;
mod verify;
mod wal;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use self::contents::Contents;
pub use self::continuation::MemberWal;
use self::continuation::{continue_with, last_valid_index};
pub use self::inventory::{ExclusiveData, Inventory};
use self::load::load;
use self::verify::compare_with_references;
pub use self::verify::{Evidence, Reference};
use self::wal::{AppliedEntries, apply_tail, is_whole, replay};
use crate::writer::Writer;
use crate::{Database, Error, Wal};

const LISTED_MAX: usize = 10;
const UNVERIFIED_DATA: &str = "Keys, values, leases, users and roles may have changed on disk: bbolt has no checksums for them, and no second source confirms them. Also pass another member's data directory, or a backup that is newer than the start of the WAL.";

const ASSUMED_RESTORE: &str = "The WAL starts at a restore, and all of it is applied to the backup. That is exact only if the cluster was restored from this backup, without --bump-revision.";

/// The result of salvaging a database.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// The number of key revisions copied.
    pub revisions: u64,
    /// The first few errors about lost or doubtful data. `damages` counts all of them.
    pub damaged: Vec<Error>,
    pub damages: u64,
}

impl Salvaged {
    fn report(&mut self, error: Error) {
        self.damages += 1;
        if self.damaged.len() < LISTED_MAX {
            self.damaged.push(error);
        }
    }

    fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::from_iter(self.damaged.iter().map(ToString::to_string));
        if let unlisted @ 1.. = self.damages - self.damaged.len() as u64 {
            sentences.push(format!("Further damaged places: {unlisted}."));
        }
        sentences
    }
}

/// The evidence, besides the structure of the files, that the salvaged values are the ones that were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verification {
    /// The values are unverified: bbolt has no checksums for data, and the WAL does not reach back to the first entry.
    #[default]
    None,
    SnapshotChecksum,
    /// Applying the whole WAL gives the same data.
    WalReplay,
    /// The member or backup with this name has the same data as the salvaged snapshot, after applying the same WAL
    /// entries.
    Reference(String),
}

/// The result of salvaging a member's database and WAL.
#[derive(Debug, Default)]
pub struct SalvageReport {
    /// The store's revision in the new snapshot.
    pub revision: i64,
    /// The numbers of current keys and of all stored key revisions.
    pub keys: usize,
    pub revisions: u64,
    /// The number of writes that were taken from the WAL.
    pub wal_writes: u64,
    pub verification: Verification,
    /// Whether an alarm is active. A restored cluster inherits it.
    pub has_alarm: bool,
    /// What is lost or doubtful, one sentence each.
    pub problems: Vec<String>,
    /// What could not be verified from the files, and how the user can verify it.
    pub unverified: Vec<String>,
}

impl SalvageReport {
    /// Whether the files prove that nothing is lost or changed.
    pub fn is_complete(&self) -> bool {
        self.problems.is_empty() && self.unverified.is_empty()
    }

    /// Records that `contents` matches `expected`, which comes from an independent source.
    fn confirm(&mut self, verification: Verification, contents: &Contents, expected: &Contents) {
        self.verification = verification;
        let users = contents.users_with_other_hashes(expected);
        if let Some(first) = users.first() {
            self.unverified.push(format!(
                "The password hashes of {} of its users, such as {first}, differ from their second source. That is normal for passwords that were set on etcd 3.4, where each member computes its own hash. Check that these users can log in after the restore.",
                users.len()
            ));
        }
    }
}

/// Copies every usable row of a database to a new file. [`salvage_files`] also applies the WAL.
/// Fails if the file exists or cannot be written.
pub fn salvage(database: &Database, to: &Path) -> Result<Salvaged, Error> {
    let writer = Writer::create(to).map_err(Error::io(to))?;
    let copy = || {
        let (contents, mut salvaged) = load(database, false)?;
        salvaged.revisions = contents.write(writer)?;
        Ok(salvaged)
    };
    copy().map_err(|error: io::Error| {
        let _ = std::fs::remove_file(to);
        Error::io(to)(error)
    })
}

/// Salvages a database file, which may be missing, and its WAL into `out`, an empty file that is open for reading and
/// writing. Fails with [`Error::NotEtcd`] if there is nothing to salvage.
pub fn salvage_files(
    database: &Path,
    wal_dir: Option<&Path>,
    evidence: &Evidence<'_>,
    out: File,
) -> Result<SalvageReport, Error> {
    let input = SalvageInput {
        database,
        wal_dir,
        evidence,
        wals: &[],
        may_rebuild: true,
    };
    Ok(input.write(out)?.report)
}

/// The files from which data is recovered.
pub struct SalvageInput<'s> {
    /// A database file, which may be missing, and the WAL that belongs to it.
    pub database: &'s Path,
    pub wal_dir: Option<&'s Path>,
    pub evidence: &'s Evidence<'s>,
    /// The WALs of all members. The data is continued with those that follow it.
    pub wals: &'s [MemberWal<'s>],
    /// Whether a replay of the whole WAL may verify or replace the database.
    pub may_rebuild: bool,
}

/// How far a salvage gets, and from which files.
#[derive(Debug, Default)]
pub struct Recovered {
    pub report: SalvageReport,
    /// The index of the last entry that the data includes.
    pub applied_index: u64,
    /// The position in [`SalvageInput::wals`] of the last WAL that continued the data.
    pub continued_with: Option<usize>,
    /// Whether the data comes from a damaged database, so that rows may be lost or stale.
    pub is_damaged: bool,
    /// Whether a replay of the whole WAL replaced the database.
    pub is_rebuilt: bool,
    /// Whether a backup was taken to be the one from which the cluster was restored.
    pub assumes_restore: bool,
    /// Why the applied entries may have had another effect in etcd, one sentence each.
    pub assumptions: Vec<String>,
}

impl SalvageInput<'_> {
    /// Writes the data to `out` as a snapshot, like [`salvage_files`].
    pub fn write(&self, out: File) -> Result<Recovered, Error> {
        self.recover(|contents, wal, mut recovered| {
            let report = &mut recovered.report;
            if report.verification == Verification::None {
                compare_with_references(&contents, wal, &self.evidence.references, report)?;
            }
            if report.verification == Verification::None {
                report.unverified.insert(0, UNVERIFIED_DATA.into());
            }
            report.revisions = contents.write(Writer::new(out)?)?;
            Ok(recovered)
        })
    }

    /// Lists the writes that [`Self::write`] would recover.
    pub fn preview(&self) -> Result<(Recovered, Inventory), Error> {
        self.recover(|contents, _, recovered| {
            let inventory = Inventory::of(&contents, !recovered.is_damaged)?;
            Ok((recovered, inventory))
        })
    }

    /// Passes the recovered data and the last WAL that was applied to `finish`.
    fn recover<T>(
        &self,
        finish: impl FnOnce(Contents<'_>, Option<&Wal>, Recovered) -> io::Result<T>,
    ) -> Result<T, Error> {
        let mut recovered = Recovered::default();
        let (database, wal) = self.open(&mut recovered.report)?;
        let apply = || {
            let wal = wal.as_ref();
            let (mut contents, mut applied) =
                combine(self, database.as_ref(), wal, &mut recovered)?;
            let continuation = continue_with(&mut contents, wal, self.wals, &mut applied)?;
            let assumed_restore = continuation
                .assumes_restore
                .then(|| ASSUMED_RESTORE.to_owned());
            recovered.assumptions = applied.doubts[..applied.ambiguities].to_vec();
            recovered.assumptions.extend(assumed_restore.clone());
            recovered.assumes_restore = continuation.assumes_restore;
            recovered.continued_with = continuation.last_wal;
            recovered.applied_index = contents.applied_index.unwrap_or(0);
            let report = &mut recovered.report;
            report
                .problems
                .extend(applied.doubts.into_iter().chain(assumed_restore));
            report.wal_writes = applied.writes;
            report.revision = contents.revision;
            report.keys = contents.live_keys().count();
            report.has_alarm = !contents.bucket("alarm").is_empty();
            let last_wal = continuation
                .last_wal
                .map(|position| self.wals[position].wal);
            finish(contents, last_wal.or(wal), recovered)
        };
        apply().map_err(Error::io(Path::new("salvage")))
    }

    /// Opens the database and its WAL. Fails unless there is a database, or a WAL that can replace it.
    fn open(&self, report: &mut SalvageReport) -> Result<(Option<Database>, Option<Wal>), Error> {
        let wal = self.wal_dir.map(Wal::open).transpose().unwrap_or_else(|error| {
            report.problems.push(format!(
                "The WAL cannot be read ({error}). Writes that were acknowledged but not yet saved in the database are lost, if there are any."
            ));
            None
        });
        let database = match open_database(self.database, wal.as_ref()) {
            Ok(database) => Some(database),
            Err(error) if wal.as_ref().is_some_and(is_whole) => {
                report.problems.push(format!("{error}."));
                None
            }
            Err(error) => {
                let wal = wal.map_or(
                    "",
                    |_| ", and the WAL does not reach back to the first entry",
                );
                return Err(Error::NotEtcd {
                    path: self.database.to_owned(),
                    why: format!("nothing can be salvaged: {}{wal}", cause(&error)),
                });
            }
        };
        let checksum = |database: &Database| match database.extra_bytes() {
            0 => database.checksum,
            _ => Some(true),
        };
        match database.as_ref().map(checksum) {
            Some(Some(true)) => report.verification = Verification::SnapshotChecksum,
            Some(None) if self.wal_dir.is_none() => report.problems.push(
                "There is no WAL (member/wal, or --wal-dir), and no snapshot checksum. Writes that were acknowledged but not yet saved in the database are lost, if there are any.".into(),
            ),
            _ => {}
        }
        Ok((database, wal))
    }
}

/// An error's message without its path.
fn cause(error: &Error) -> String {
    match error {
        Error::Io { source, .. } => source.to_string(),
        Error::NotEtcd { why, .. } | Error::Damaged { why, .. } => why.clone(),
    }
}

/// Opens the database that etcd would start from. If the member received a snapshot from the leader and crashed before
/// installing it, that snapshot is used instead of the member's own database.
fn open_database(path: &Path, wal: Option<&Wal>) -> Result<Database, Error> {
    let own = Database::open(path).or_else(|error| Database::open_without_meta(path).ok_or(error));
    let received = || -> Option<PathBuf> {
        let index = wal?.snapshots.last()?.index;
        let meta = own.as_ref().ok().map(crate::Meta::read);
        let is_current = matches!(meta, Some(Ok(meta)) if meta.consistent_index >= index);
        (!is_current).then(|| path.with_file_name(format!("{index:016x}.snap.db")))
    };
    match received().map(|path| Database::open(&path)) {
        Some(Ok(database)) => Ok(database),
        _ => own,
    }
}

/// Combines a database and its own WAL, of which at least one exists.
fn combine<'d>(
    input: &SalvageInput<'_>,
    database: Option<&'d Database>,
    wal: Option<&Wal>,
    recovered: &mut Recovered,
) -> io::Result<(Contents<'d>, AppliedEntries)> {
    let (report, commit) = (&mut recovered.report, input.evidence.commit);
    let (mut stored, salvaged) = match database {
        Some(database) => load(database, wal.is_some())?,
        None => (Contents::new(None)?, Salvaged::default()),
    };
    report.problems.extend(salvaged.sentences());
    let is_intact = database.is_some() && salvaged.damages == 0;
    recovered.is_damaged = !is_intact;
    let Some(wal) = wal else {
        return Ok((stored, AppliedEntries::default()));
    };
    let last = last_valid_index(
        wal,
        commit.max(stored.applied_index.unwrap_or(0)),
        input.wals,
    );
    let reaches_database = stored.applied_index <= Some(wal.last());
    let tail = apply_tail(&mut stored, wal, last, commit)?;

    let mut chosen = (stored, tail);
    if input.may_rebuild && is_whole(wal) {
        let stored = &chosen.0;
        let mut rebuilt = Contents::new(None)?;
        let applied = replay(&mut rebuilt, wal, last, commit)?;
        let has_lost_entries = wal.is_forced() && rebuilt.revision < stored.revision;
        let is_usable = (reaches_database || rebuilt.revision >= stored.revision)
            && (!is_intact || applied.ambiguities == 0)
            && !has_lost_entries
            && rebuilt.has_written_most_keys_of(stored);
        match rebuilt.first_difference(stored)? {
            None if is_intact => {
                report.confirm(Verification::WalReplay, stored, &rebuilt);
                if reaches_database && applied.ambiguities == 0 {
                    (chosen.1.doubts, chosen.1.ambiguities) = (applied.doubts, 0);
                }
            }
            difference if is_usable => {
                let reason = match difference.filter(|_| is_intact) {
                    Some(difference) => format!("The database does not match the WAL in {difference}"),
                    None => "The database is not intact".into(),
                };
                report.problems.push(format!(
                    "{reason}, so the snapshot was rebuilt from the WAL, which has every entry from 1 to {}. No second source confirms the result.",
                    wal.last()
                ));
                report.verification = Verification::WalReplay;
                rebuilt.take_cluster_buckets(stored);
                chosen = (rebuilt, applied);
                (recovered.is_rebuilt, recovered.is_damaged) = (true, false);
            }
            Some(difference) if is_intact && reaches_database => report.problems.push(format!(
                "The database does not match the WAL in {difference}. The database was kept, because the WAL alone does not determine its contents."
            )),
            _ => {}
        }
    }
    Ok(chosen)
}
