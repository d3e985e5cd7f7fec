//! Verifies salvaged data against other members' databases and against backups.
//!
//! Lease TTLs of up to 75 s are not compared, because etcd itself may raise them. Nor are the hashes of passwords that
//! were set on etcd 3.4, because each member computes its own.

use std::io;

use super::apply::{Applier, Effect};
use super::contents::Contents;
use super::load::load;
use super::{SalvageReport, Verification};
use crate::{Database, Wal};

/// What the files of other members and backups contribute to a salvage.
#[derive(Default)]
pub struct Evidence<'e> {
    /// The WAL entries up to this index are known to be committed, even if the member's saved commit index is lower.
    pub commit: u64,
    pub references: Vec<Reference<'e>>,
}

/// A database of the same cluster that is not a copy of the salvaged file: another member's, or a backup.
pub struct Reference<'r> {
    pub name: &'r str,
    pub database: &'r Database,
    /// The WAL of the member that this database belongs to, and the highest committed index in that WAL.
    pub wal: Option<(&'r Wal, u64)>,
}

/// Compares the salvaged `contents` with other members' databases and backups until one matches. Each is first advanced
/// to the same consistent index by applying WAL entries.
pub(super) fn compare_with_references(
    contents: &Contents,
    wal: Option<&Wal>,
    references: &[Reference<'_>],
    report: &mut SalvageReport,
) -> io::Result<()> {
    let Some(target) = contents.applied_index else {
        return Ok(());
    };
    let (mut mismatches, mut too_old) = (Vec::new(), Vec::new());
    for reference in references {
        let (mut expected, salvaged) = load(reference.database, true)?;
        let (Some(stored), 0) = (expected.applied_index, salvaged.damages) else {
            continue;
        };
        let wals = [reference.wal, wal.map(|wal| (wal, target))];
        let is_unambiguous = advance(&mut expected, wals.into_iter().flatten(), target)?;
        let name = reference.name;
        if expected.applied_index < Some(target) {
            too_old.push(format!(
                "{name} is too old to compare with: it ends at entry {stored}, and the WAL no longer has the next one."
            ));
            continue;
        }
        match expected.first_difference(contents)? {
            None => {
                report.confirm(
                    Verification::Reference(name.to_owned()),
                    contents,
                    &expected,
                );
                return Ok(());
            }
            Some(difference) if is_unambiguous && expected.applied_index == Some(target) => {
                mismatches.push(format!("The data differs from {name} in {difference}."));
            }
            Some(_) => {}
        }
    }
    report.problems.extend(mismatches);
    report.unverified.extend(too_old);
    Ok(())
}

/// Applies the committed entries up to index `target`, taking them from any WAL that has the next entry. Returns
/// whether all members apply these entries in the same way.
fn advance<'w>(
    contents: &mut Contents,
    wals: impl Iterator<Item = (&'w Wal, u64)>,
    target: u64,
) -> io::Result<bool> {
    let mut applied = contents.applied_index.unwrap_or(0);
    let mut applier = Applier::new(contents);
    let mut is_unambiguous = true;
    for (wal, committed) in wals {
        let last = committed.min(target);
        if applied < last && wal.covers(applied, last) {
            for entry in wal.entries(applied + 1..=last) {
                let effect = applier.apply(&entry.map_err(io::Error::other)?)?;
                is_unambiguous &= !matches!(effect, Effect::Ambiguous(_));
            }
            applied = last;
        }
    }
    Ok(is_unambiguous)
}
