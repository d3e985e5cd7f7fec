//! Salvages one member, and adds the doubts that its diagnosis raises.

use std::fs::File;
use std::path::{Path, PathBuf};

use datadir::{Error, Layout, SalvageReport, salvage_files};
use reports::inspection::{FindingKind, Inspection, Verdict};

use crate::{Options, inspect_with};

/// The WAL directory of a data directory, or next to a database in one.
pub(crate) fn wal_dir_of(source: &Path) -> Option<PathBuf> {
    let member_dir = |path: &Path| Layout::find(path).ok()?.member_dir;
    let dir = member_dir(source).or_else(|| member_dir(&source.canonicalize().ok()?))?;
    Some(dir.join("wal")).filter(|dir| dir.is_dir())
}

/// Salvages a data directory, database or backup into `out`, an empty file that is open for reading and writing.
/// Fails with [`Error::NotEtcd`] if there is nothing to salvage.
pub fn salvage_member(
    source: &Path,
    wal_dir: Option<&Path>,
    out: File,
) -> Result<SalvageReport, Error> {
    let own_wal_dir = wal_dir_of(source);
    let mut report = salvage_files(
        &Layout::find(source)?.database,
        wal_dir.or(own_wal_dir.as_deref()),
        out,
    )?;
    let options = Options {
        wal_dirs: wal_dir.map(Path::to_owned).into_iter().collect(),
        ..Options::default()
    };
    let doubts = match inspect_with(&[source.to_owned()], &options) {
        Ok(found) => doubts_about_data(&found, report.is_complete()),
        Err(error) if report.is_complete() => vec![format!("{error}.")],
        Err(_) => Vec::new(),
    };
    let doubts = doubts
        .iter()
        .map(|doubt| format!("`gauntlet inspect` reports: {doubt}"));
    report.problems.extend(doubts);
    Ok(report)
}

/// The findings that can affect the salvaged data. Damage is repeated only if the salvage itself noticed none.
fn doubts_about_data(found: &Inspection, is_complete: bool) -> Vec<String> {
    let is_doubt = |kind| match kind {
        FindingKind::DataDiffers | FindingKind::BucketDiffers => true,
        // The rest of the cluster went on without this member, or the member's data failed etcd's own check.
        FindingKind::Removed | FindingKind::CorruptAlarm => true,
        // These concern the start of this member, or are repaired by applying the WAL.
        FindingKind::DatabaseStale
        | FindingKind::SnapshotMissing
        | FindingKind::StaleMembers
        | FindingKind::NoSpaceAlarm
        | FindingKind::WrongRelease => false,
        _ => is_complete,
    };
    let findings = Vec::from_iter(found.members.iter().flat_map(|member| &member.findings));
    if findings.is_empty() && found.verdict == Verdict::Differ {
        return found.findings();
    }
    let doubts = findings
        .into_iter()
        .filter(|finding| is_doubt(finding.kind));
    doubts.map(|finding| format!("{}.", finding.text)).collect()
}
