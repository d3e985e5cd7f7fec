//! Predicts how one member starts, by taking the steps that etcd takes.
//!
//! A member is predicted to start only if every WAL entry that it has yet to apply is understood. An unknown request,
//! field or value, or a downgrade, makes the result inconclusive. The prediction is also unknown if the release may
//! overlook the damage, or notices it only when it hears from the leader.
//!
//! A half-written last WAL record is healthy unless it is known to be committed, and so are files that etcd ignores,
//! such as `db.tmp.*` and `._*`. A WAL that lacks entries which the database has applied is always a finding, unless
//! the files look like a copy of a running member. The leader might repair that WAL, but until then the member can vote
//! for a candidate that lacks acknowledged writes.
//!
//! Sources: `NewServer` in `etcdserver/server.go` of 3.4 and 3.5, and `etcdserver/bootstrap.go` of 3.6 and 3.7.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use checker::history::words::count;
use datadir::{
    Database, DefectKind, EntryKind, Error, Member, Membership, Meta, RowKind, SnapFile,
    WAL_FILE_BYTES, Wal, WalEnd, snap_files,
};
use reports::inspection::{Answer, FindingKind, InputKind};
use semver::Version;

use crate::configuration::{self, Configuration};
use crate::member::{Branch, InspectedMember, describe_error, parse_branch};
use crate::release::{self, Target};
use crate::startup_bugs::{self, StartupFiles};

const PAGE_BYTES: u64 = 4096;
const SECTOR_BYTES: u64 = 512;
/// Generous limits for recognising files that were copied from a running member: how long the copy can take, and how
/// many entries the member can apply per second.
const COPY_TIME_MAX: Duration = Duration::from_secs(3600);
const ENTRIES_PER_SECOND_MAX: u64 = 100_000;

/// Reads the member's metadata and WAL. Fails only if the input is a single file that is not a database, or belongs
/// to the embedded store.
pub(crate) fn open(member: &mut InspectedMember) -> Result<(), Error> {
    let Some(layout) = member.layout.clone() else {
        return Ok(());
    };
    match member.wal_dir.as_deref().map(Wal::open) {
        Some(Ok(wal)) => {
            member.id = Some(wal.member_id).filter(|id| *id != 0);
            member.report.last_entry = wal.last();
            member.wal = Some(wal);
        }
        Some(Err(error)) => member.unreadable(&error),
        None => {}
    }
    match Database::open(&layout.database) {
        Ok(database) => {
            let has_checksum = database.checksum.is_some() || database.extra_bytes() > 0;
            if has_checksum && member.wal.is_none() {
                member.report.input = InputKind::Snapshot;
            }
            read_meta(member, &database);
        }
        Err(Error::NotEtcd { path, .. }) if is_redb(&path) => {
            let why = "this is a redb database, as the embedded store writes; inspect reads only etcd's files".into();
            return Err(Error::NotEtcd { path, why });
        }
        Err(error) if !member.is_data_dir() => return Err(error),
        Err(_) => {}
    }
    Ok(())
}

fn is_redb(path: &Path) -> bool {
    let mut magic = [0; 9];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut magic));
    read.is_ok() && magic == *b"redb\x1a\n\xa9\r\n"
}

fn read_meta(member: &mut InspectedMember, database: &Database) {
    member.meta = Meta::read(database).unwrap_or_default();
    member.membership = Membership::read(database).unwrap_or_default();
    member.configuration = Configuration::new(member.membership.clone(), None);
    let meta = &member.meta;
    member.branch = parse_branch(&meta.cluster_version).or(parse_branch(&meta.storage_version));
    let versions = [&meta.storage_version, &meta.cluster_version];
    let version = versions
        .into_iter()
        .find(|version| parse_branch(version).is_some());
    member.report.release = version.cloned().unwrap_or_default();
    member.report.noted = meta.consistent_index;
    member.report.size = database.size();
    let counters = &mut member.report.counters;
    counters.scheduled_compaction = meta.scheduled_compaction;
    counters.finished_compaction = meta.finished_compaction;
    counters.auth_revision = auth_revision(database);
}

fn auth_revision(database: &Database) -> Option<u64> {
    let mut rows = database.rows("auth").ok()?.map_while(Result::ok);
    let row = rows.find(|row| row.key() == b"authRevision")?;
    row.value().try_into().ok().map(u64::from_be_bytes)
}

/// Checks the member's own files. `cluster_branch` is assumed if they do not state a version.
pub(crate) fn check(
    member: &mut InspectedMember,
    release: Option<&Version>,
    cluster_branch: Option<Branch>,
) -> Result<(), Error> {
    let Some(layout) = member.layout.clone() else {
        return Ok(());
    };
    let Some(wal) = member.wal.take() else {
        check_database(
            member,
            &layout.database,
            Target::new(release, cluster_branch),
        );
        release::check_version(member, release);
        return Ok(());
    };
    let snap_dir = layout.database.parent().unwrap_or(Path::new("."));
    let snap = newest_snap_file(member, snap_dir, &wal);
    let snap_branch = snap
        .as_ref()
        .and_then(|snap| parse_branch(&snap.cluster_version));
    member.branch = member.branch.or(snap_branch).or(cluster_branch);
    let target = Target::new(release, member.branch);
    let branch = target.branch();
    // Since 3.7, etcd does not read snapshot files.
    let start = if branch >= Some((3, 7)) {
        wal.snapshots.last().copied()
    } else {
        snap.as_ref().map(|snap| snap.record)
    };
    let start = start.unwrap_or_default().index;

    let received = snap_dir.join(format!("{start:016x}.snap.db"));
    let uses_received =
        start > member.meta.consistent_index && layout.database.exists() && received.is_file();
    let path = if uses_received {
        &received
    } else {
        &layout.database
    };
    if uses_received {
        member.note(
            "etcd will replace its database with the snapshot that it received from the leader",
        );
        if let Ok(database) = Database::open(path) {
            read_meta(member, &database);
        }
    }
    let has_database = check_database(member, path, target);
    let is_wal_usable = check_wal_end(member, &wal, path);
    if is_wal_usable && check_wal_start(member, &wal, start, branch) {
        check_database_age(member, has_database, &wal, start);
    } else if !has_database && member.doubts.is_empty() {
        let text = "its database is missing or empty".into();
        member
            .find(FindingKind::DatabaseMissing, text, "")
            .right_data(Answer::No);
    }
    if is_wal_usable {
        let files = StartupFiles {
            wal: &wal,
            snap_dir,
            start,
            uses_received,
        };
        startup_bugs::check(member, &files, target)?;
    }
    check_proxy_dir(member, layout.member_dir.as_deref());
    member.report.files.push(describe_wal(&wal));
    let stored = member.membership.clone();
    configuration::resolve(member, &wal, snap.as_ref(), target)?;
    check_unapplied_entries(member, &wal, target)?;
    member.wal = Some(wal);
    release::check_version(member, release);
    release::check_upgrade(member, release, snap.as_ref(), &stored)
}

/// Checks the entries that etcd applies at its next start. If it cannot apply one, it fails at every start, so each must
/// be understood.
fn check_unapplied_entries(
    member: &mut InspectedMember,
    wal: &Wal,
    target: Target,
) -> Result<(), Error> {
    let mut configuration = member.configuration.clone();
    let committed = member.committed_in(wal);
    for entry in wal.entries(member.meta.consistent_index.saturating_add(1)..=wal.last()) {
        let entry = entry?;
        if entry.index > committed {
            configuration.apply(&entry);
        }
        let is_understood = match entry.kind() {
            EntryKind::Ordinary => true,
            EntryKind::NeedsVersion(version) => {
                parse_branch(&version).is_some_and(|needed| match target {
                    Target::Release(_) => Some(needed) <= target.branch(),
                    // The member that logged the entry may already run a newer release than its files state.
                    Target::Branch(_) | Target::Unknown => true,
                })
            }
            EntryKind::NeedsMember(id) => {
                let Membership { peers, removed } = configuration.membership();
                peers.is_empty() || peers.contains_key(&id) || removed.contains(&id)
            }
            _ => false,
        };
        if !is_understood {
            member.doubt(format_args!(
                "it has yet to apply WAL entry {}, a request whose effect gauntlet does not model. If etcd does not start, use --salvage",
                entry.index
            ));
            member.starts(Answer::Unknown).right_data(Answer::Unknown);
            break;
        }
    }
    Ok(())
}

fn check_proxy_dir(member: &mut InspectedMember, member_dir: Option<&Path>) {
    if member_dir.is_some_and(|dir| dir.with_file_name("proxy").exists()) {
        let text = "its data directory has both `member` and `proxy`".into();
        let etcd_error = "invalid datadir; both member and proxy directories exist";
        member
            .find(FindingKind::ProxyDir, text, etcd_error)
            .starts(Answer::No);
    }
}

fn describe_wal(wal: &Wal) -> String {
    let files = match wal.files.len() {
        1 => "1 WAL file".into(),
        count => format!("{count} WAL files"),
    };
    if wal.first() <= wal.last() {
        format!("{files} (entries {} to {})", wal.first(), wal.last())
    } else {
        format!("{files} (no entries)")
    }
}

/// The newest readable snapshot file that the WAL has a record of.
fn newest_snap_file(member: &mut InspectedMember, dir: &Path, wal: &Wal) -> Option<SnapFile> {
    for path in snap_files(dir) {
        let name = path.file_name().unwrap_or_default().display().to_string();
        match SnapFile::open(&path) {
            Ok(snap) if wal.snapshots.contains(&snap.record) => {
                member.report.files.push(name);
                return Some(snap);
            }
            Err(error @ Error::Io { .. }) => member.unreadable(&error),
            Err(error) if !name.starts_with('.') => {
                member.note(format!("{}; etcd ignores it", describe_error(&error)));
            }
            _ => {}
        }
    }
    None
}

/// Checks the database's pages and rows. Returns false if the file is missing or empty.
fn check_database(member: &mut InspectedMember, path: &Path, target: Target) -> bool {
    let is_absent = match path.metadata() {
        Ok(metadata) => metadata.is_file() && metadata.len() == 0,
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    if is_absent {
        return false;
    }
    let database = match Database::open(path) {
        Ok(database) => database,
        Err(error @ Error::Io { .. }) => {
            member.unreadable(&error);
            return true;
        }
        Err(_) => {
            let text = "both meta pages of its database are damaged".into();
            member.find(FindingKind::DatabaseDamaged, text, "invalid database");
            member.starts(Answer::No).right_data(Answer::No);
            return true;
        }
    };
    let name = path.file_name().unwrap_or_default().display().to_string();
    member.report.files.insert(0, name);
    if database.torn {
        member.note("one of its two meta pages is invalid, as in a copy taken during a write, so the other is used");
    }
    if !member.is_data_dir() {
        check_backup(member, &database);
    }
    let checked = database
        .check()
        .map_err(|defect| (Some(defect.kind), defect.error));
    let opened = checked.and_then(|size_in_use| {
        let store = Member::from_database(database).map_err(|error| (None, error))?;
        let revision = store.revision().map_err(|error| (None, error))?;
        Ok((store, revision, size_in_use))
    });
    match opened {
        Ok((store, revision, size_in_use)) => {
            (member.report.revision, member.report.size_in_use) = (revision, size_in_use);
            member.store = Some(store);
        }
        Err((_, error @ Error::Io { .. })) => member.unreadable(&error),
        Err((kind, error)) => {
            let fatal = match kind {
                Some(DefectKind::Tree) if target.checks_pages() => {
                    Some((describe_error(&error), "failed to get all reachable pages"))
                }
                Some(DefectKind::Content) => find_fatal_row(member, path, target),
                _ => None,
            };
            let (text, etcd_error, starts) = match fatal {
                Some((text, etcd_error)) => (text, etcd_error, Answer::No),
                None => (describe_error(&error), "", Answer::Unknown),
            };
            member
                .find(FindingKind::DatabaseDamaged, text, etcd_error)
                .starts(starts);
            member.right_data(Answer::No);
        }
    }
    true
}

/// Describes a row that the target cannot decode at startup, together with etcd's error.
fn find_fatal_row(
    member: &InspectedMember,
    path: &Path,
    target: Target,
) -> Option<(String, &'static str)> {
    let checks_types = target.branch().is_some_and(|branch| branch < (3, 7));
    let rows = Database::open(path).ok()?.undecodable_rows(checks_types);
    // A restore replaces the rows about the cluster.
    let is_kept =
        |kind| member.is_data_dir() || !matches!(kind, RowKind::Membership | RowKind::Downgrade);
    let mut kept = rows.iter().filter(|row| is_kept(row.kind));
    kept.find_map(|row| Some((describe_error(&row.error), target.decoding_error(row.kind)?)))
}

/// Checks what `etcdutl snapshot restore` checks.
fn check_backup(member: &mut InspectedMember, database: &Database) {
    const NO_HASH: &str = "snapshot missing hash but --skip-hash-check=false";
    const WRONG_HASH: &str = "expected sha256";
    member.extra_bytes = database.extra_bytes();
    if member.extra_bytes > 0 {
        let text = format!(
            "the snapshot is complete and its checksum is right, but the file has {} after the checksum, so etcd does not restore it",
            count(member.extra_bytes as usize, "extra byte")
        );
        // The restore recognises a checksum by the file's size.
        let is_aligned = member.extra_bytes.is_multiple_of(SECTOR_BYTES);
        let etcd_error = if is_aligned { WRONG_HASH } else { NO_HASH };
        member
            .find(FindingKind::BackupDamaged, text, etcd_error)
            .starts(Answer::No);
        return;
    }
    let allocated = database.page_count().saturating_mul(database.page_size());
    let is_aligned = database.size().is_multiple_of(database.page_size());
    let (text, etcd_error) = match database.checksum {
        Some(true) => return,
        Some(false) => (
            "the snapshot's checksum is wrong: the file was truncated or damaged after it was saved",
            WRONG_HASH,
        ),
        None if database.size() < allocated => (
            "the file is truncated, so it has no valid checksum",
            NO_HASH,
        ),
        None if !is_aligned => (
            "the file has all its pages, but no valid checksum follows them: its end is cut off, damaged, or has extra bytes",
            NO_HASH,
        ),
        // A member's database has room to grow, whereas a snapshot ends with its last page.
        None if database.size() == allocated && !database.path().ends_with("db") => (
            "the file has no checksum: it is a snapshot that was cut short, or a copy of a member's database. Restoring it needs --skip-hash-check",
            NO_HASH,
        ),
        None => {
            member.note(
                "it is a database without a checksum, so restoring it needs --skip-hash-check",
            );
            member.leave_unchecked("no WAL was read, so later writes may be missing");
            member.starts(Answer::Unknown);
            return;
        }
    };
    member.find(FindingKind::BackupDamaged, text.into(), etcd_error);
    member.starts(Answer::No).right_data(Answer::Unknown);
}

/// Checks that no entries are lost at the end of the WAL. Returns false if etcd cannot read the WAL.
fn check_wal_end(member: &mut InspectedMember, wal: &Wal, database: &Path) -> bool {
    let cause = wal
        .end_error
        .as_ref()
        .map(describe_error)
        .unwrap_or_default();
    let (last, applied) = (wal.last(), member.meta.consistent_index);
    if wal.end == WalEnd::Corrupt {
        let text = format!("its WAL cannot be read after entry {last}: {cause}");
        member.find(FindingKind::WalDamaged, text, "walpb: crc mismatch");
        member.starts(Answer::No);
        return false;
    }
    if wal.member_id == 0 {
        let text = "its WAL is empty or has lost its first records, so it has no member ID".into();
        member.find(FindingKind::WalDamaged, text, "cannot use none as id");
        member.starts(Answer::No);
        return false;
    }
    let offset = match &wal.end_error {
        Some(Error::Damaged { at, .. }) => *at,
        _ => 0,
    };
    let lost_until = applied.max(wal.commit).max(wal.commit_after_end);
    match wal.end {
        // A copy that overtakes the writer has zeros from the end of a record to the end of its page.
        WalEnd::Hole { data_offset }
            if !offset.is_multiple_of(SECTOR_BYTES) && data_offset % PAGE_BYTES < 4 =>
        {
            member.doubt(format_args!(
                "{cause}. Either the file was copied during a write, or the disk lost one: stop the member and copy it again"
            ));
            member.starts(Answer::Unknown);
        }
        WalEnd::Clean
            if applied > last && wal.commit <= last && is_live_copy(database, wal, applied) =>
        {
            member.note(format!(
                "its WAL ends at entry {last}, before its consistent index {applied}, as in a copy of a running member. Do not start etcd on this copy"
            ));
            member.leave_unchecked(
                "if it is not a copy of a running member, the end of its WAL is lost",
            );
            member.takes_writes(Answer::Unknown);
        }
        _ if lost_until > last => {
            let proof = if applied > last {
                format!("before its database's consistent index {applied}")
            } else {
                format!("although entries up to {lost_until} were committed")
            };
            let (kind, cause) = match wal.end {
                WalEnd::Clean => (
                    FindingKind::WalTruncated,
                    "the rest is lost, or it was copied before the database".into(),
                ),
                WalEnd::Truncated | WalEnd::EmptyFile => (FindingKind::WalTruncated, cause),
                _ => (FindingKind::WalDamaged, cause),
            };
            let text = format!("its WAL ends at entry {last}, {proof}: {cause}");
            member
                .find(kind, text, "tocommit is out of range")
                .starts(Answer::Unknown);
            if member.membership.voters().count() == 1 && applied > last {
                member.takes_writes(Answer::No);
            }
        }
        WalEnd::Clean | WalEnd::Corrupt => {}
        WalEnd::FlippedLength | WalEnd::EmptyFile => {
            let text = format!("its WAL cannot be read after entry {last}: {cause}");
            member
                .find(FindingKind::WalDamaged, text, "")
                .starts(Answer::Unknown);
        }
        WalEnd::Truncated if offset >= WAL_FILE_BYTES => {
            member.doubt("its last WAL file is full, so a newer one may be missing, with acknowledged writes");
            member.right_data(Answer::Unknown);
        }
        WalEnd::Truncated if !is_repaired(wal, offset) => {
            member.doubt(format_args!(
                "{cause}. Acknowledged writes after entry {last} may be lost. If this is a copy, copy the file again"
            ));
            member.right_data(Answer::Unknown);
        }
        WalEnd::Truncated => {
            member.note(format!(
                "its WAL ends after entry {last} without preallocated space, because etcd has repaired it"
            ));
            member.leave_unchecked(format_args!("whether its WAL had entries after {last}"));
        }
        WalEnd::Torn | WalEnd::Hole { .. } => {
            member.note("the last record of its WAL is torn, as after a power loss; etcd discards it at startup");
        }
    }
    true
}

/// Whether etcd itself truncated the last WAL file at a record boundary, to repair it. etcd keeps a copy of the
/// original file when it does.
fn is_repaired(wal: &Wal, end: u64) -> bool {
    wal.files.last().is_some_and(|file| {
        let length = file.path.metadata().map(|metadata| metadata.len());
        file.path.with_extension("wal.broken").exists() && length.is_ok_and(|length| length == end)
    })
}

/// Whether the files' modification times suggest a copy of a running member, in which the WAL was copied first and the
/// database, at index `applied`, soon after.
fn is_live_copy(database: &Path, wal: &Wal, applied: u64) -> bool {
    let modified = |path: &Path| path.metadata().ok()?.modified().ok();
    let interval = || {
        let wal_time = modified(&wal.files.last()?.path)?;
        modified(database)?.duration_since(wal_time).ok()
    };
    interval().is_some_and(|interval| {
        interval <= COPY_TIME_MAX
            && applied - wal.last() <= (interval.as_secs() + 1) * ENTRIES_PER_SECOND_MAX
    })
}

/// Checks that the WAL continues from the snapshot at index `start`. Returns whether it does.
fn check_wal_start(
    member: &mut InspectedMember,
    wal: &Wal,
    start: u64,
    branch: Option<Branch>,
) -> bool {
    let first_file = wal.files.iter().rposition(|file| file.index <= start);
    if let Some(first_file) = first_file.filter(|_| wal.covers(start, wal.last())) {
        let mut pairs = wal.files[first_file..].windows(2);
        // etcd does not check the file after sequence number 0.
        let Some(pair) = pairs.find(|pair| {
            pair[0].sequence != 0 && pair[0].sequence.wrapping_add(1) != pair[1].sequence
        }) else {
            return true;
        };
        let text = format!(
            "the WAL file after number {:x} is missing",
            pair[0].sequence
        );
        member.find(FindingKind::WalDamaged, text, "wal: file not found");
        member.starts(Answer::No);
        return false;
    }
    if !member.doubts.is_empty() {
        return false;
    }
    let first = wal.first();
    let text = if start > 0 {
        format!(
            "its WAL has no entries between its snapshot at entry {start} and entry {first}: a WAL file or a newer *.snap file is missing"
        )
    } else if wal.snapshots.iter().any(|record| record.index > 0) && branch < Some((3, 7)) {
        format!(
            "its WAL starts at entry {first}, and no usable *.snap file covers the entries before it"
        )
    } else {
        format!(
            "its WAL starts at entry {first} and has no snapshot record: an older WAL file is missing"
        )
    };
    let etcd_error = if first_file.is_some() {
        "wal: slice bounds out of range"
    } else {
        "wal: file not found"
    };
    member
        .find(FindingKind::SnapshotMissing, text, etcd_error)
        .starts(Answer::No);
    false
}

/// Checks that the database has every entry up to the snapshot at index `start`.
fn check_database_age(member: &mut InspectedMember, has_database: bool, wal: &Wal, start: u64) {
    const NO_SNAPSHOT: &str =
        "failed to find database snapshot file (snap: snapshot file doesn't exist)";
    let applied = member.meta.consistent_index;
    if !has_database && start == 0 && !wal.is_restored() {
        let text =
            "its database is missing or empty; at startup, etcd rebuilds all keys from the WAL";
        member.find(FindingKind::DatabaseRebuilt, text.into(), "");
    } else if !has_database {
        let text = format!(
            "its database is missing or empty, and etcd starts from its snapshot at entry {start}"
        );
        member.find(FindingKind::DatabaseMissing, text, NO_SNAPSHOT);
        member
            .starts(if start == 0 {
                Answer::Unknown
            } else {
                Answer::No
            })
            .right_data(Answer::No);
    } else if applied < start && member.store.is_some() {
        let text = format!(
            "its database is older than its last Raft snapshot: the consistent index is {applied}, and the snapshot is at entry {start}"
        );
        member
            .find(FindingKind::DatabaseStale, text, NO_SNAPSHOT)
            .starts(Answer::No);
    }
}
