//! Finds the defects in the files of one member, between its exit and its restart.
//!
//! At that moment, the damage of a bug in recovery is still at the end of the database, where it can be told from any other
//! divergence: the last entry is missing, or entries beyond the consistent index are present. After a restart, it is only one
//! more difference between members.

use std::path::Path;

use checker::history::{DefectSymptom, EffectKind};
use datadir::{Database, Entry, Error, Member, SnapshotRecord, Wal};

use crate::member::parse_branch;
use crate::replay::{self, ReplaySource, Verification};

/// Checks a stopped member's data directory. `is_forced` says whether it will start with `--force-new-cluster`.
///
/// Returns an [`EffectKind::Defect`] for each defect, and [`EffectKind::ReadFiles`] if the WAL could be replayed.
/// If the files may still hide a defect, it also returns [`EffectKind::UnreadFiles`].
pub fn find_defects(data_dir: &Path, is_forced: bool) -> Result<Vec<EffectKind>, Error> {
    let member = Member::from_database(Database::find(data_dir)?)?;
    let wal = Wal::open(&data_dir.join("member/wal"))?;
    let mut effects = latent_defects(data_dir, &member)?;

    let applied = member.meta.consistent_index;
    let snapshot = wal.snapshots.last().map_or(0, |record| record.index);
    if applied < snapshot {
        let received = data_dir.join(format!("member/snap/{snapshot:016x}.snap.db"));
        if !received.exists() {
            effects.push(defect(DefectSymptom::StaleDatabase, Some(applied + 1)));
        }
        return Ok(effects);
    }
    if applied > wal.last() {
        return Ok(effects);
    }

    if is_forced {
        effects.extend(dropped_entry(&member, &wal)?);
    }

    // Even if a forced start cuts the applied entries from the WAL, the database keeps their writes.
    let committed = wal.commit.clamp(applied, wal.last());
    let source = ReplaySource {
        wal: &wal,
        committed,
        is_3_7: parse_branch(&member.meta.cluster_version) >= Some((3, 7)),
        has_one_voter: member.voters()? <= 1,
    };
    let plain = replay::verify(&member, &source)?;
    let (wal, verification) = match replay::verify_with_dropped(&member, &source, &plain)? {
        Some(applied) => (applied.wal, applied.verification),
        None => (wal, plain),
    };
    let Some(replay) = &verification.replay else {
        return Ok(effects);
    };
    match index_defect(&member, &wal, &verification)? {
        Some(found) => effects.push(found),
        None if may_hide_index_defect(&wal, applied)? => effects.push(EffectKind::UnreadFiles),
        None => {}
    }

    let index = if is_forced { committed } else { wal.last() };
    for entry in wal.entries(index + 1..=wal.last()) {
        let entry = entry?;
        if replay::may_change_data(&entry) {
            effects.push(defect(DefectSymptom::UncommittedWrites, Some(entry.index)));
            break;
        }
    }
    let mut revision = replay.revision_after(index);
    if replay.mismatch.is_some_and(|entry| entry < applied) {
        // A database that got ahead of its WAL earlier stays ahead.
        revision += (member.revision()? - replay.revision_after(applied)).max(0);
    }
    effects.push(EffectKind::ReadFiles { index, revision });
    Ok(effects)
}

/// Returns an [`EffectKind::SavedOlderSnapshot`] for each snapshot record that follows a newer one in a member's WAL.
pub fn find_older_snapshots(data_dir: &Path) -> Result<Vec<EffectKind>, Error> {
    let wal = Wal::open(&data_dir.join("member/wal"))?;
    let mut newest = 0;
    let mut effects = Vec::new();
    for SnapshotRecord { index, .. } in wal.snapshots {
        if index < newest {
            effects.push(EffectKind::SavedOlderSnapshot { index });
        }
        newest = newest.max(index);
    }
    Ok(effects)
}

fn defect(symptom: DefectSymptom, entry: Option<u64>) -> EffectKind {
    EffectKind::Defect { symptom, entry }
}

/// Finds a write after the WAL's commit index that the database already has.
fn dropped_entry(member: &Member, wal: &Wal) -> Result<Option<EffectKind>, Error> {
    for entry in wal.entries(wal.commit.saturating_add(1)..=wal.last()) {
        let entry = entry?;
        // etcd 3.4, which stores no term, saves leases and compactions without advancing the consistent index.
        let is_applied = entry.index <= member.meta.consistent_index
            || member.meta.term == 0 && lacks_effect(member, &entry)? == Some(false);
        if is_applied && replay::may_change_data(&entry) {
            return Ok(Some(defect(DefectSymptom::DroppedEntry, Some(entry.index))));
        }
    }
    Ok(None)
}

/// The states of a database that agree with the WAL, but that some releases load wrongly.
fn latent_defects(data_dir: &Path, member: &Member) -> Result<Vec<EffectKind>, Error> {
    let mut defects = Vec::new();
    let last_row = member.revisions()?.last().transpose()?;
    let loaded = last_row.map_or(1, |row| row.main);
    if member.meta.scheduled_compaction > loaded.max(member.meta.finished_compaction) {
        defects.push(defect(DefectSymptom::RevisionBehind, None));
    }
    if member.leases()?.iter().any(|id| *id < 0) {
        defects.push(defect(DefectSymptom::NegativeLease, None));
    }
    if data_dir.join("member/snap/db.tmp").exists() {
        defects.push(defect(DefectSymptom::LeftoverCopy, None));
    }
    Ok(defects)
}

/// Finds a database that has more or less than its consistent index says, and is right otherwise.
fn index_defect(
    member: &Member,
    wal: &Wal,
    verification: &Verification,
) -> Result<Option<EffectKind>, Error> {
    let applied = member.meta.consistent_index;
    let Some(replay) = &verification.replay else {
        return Ok(None);
    };
    let (revision, expected) = (member.revision()?, replay.revision_after(applied));
    let is_lost = match replay.mismatch {
        // An earlier difference has another cause.
        Some(entry) if entry != applied => false,
        Some(_) if revision > expected => {
            // Some entries, such as deletes, change nothing the second time.
            let is_harmful = verification.divergence.is_some();
            return Ok(is_harmful.then(|| defect(DefectSymptom::AppliedTwice, Some(applied + 1))));
        }
        Some(_) => revision < expected,
        None => match wal.entry(applied)? {
            Some(entry) => {
                !replay.is_rejected(applied) && lacks_effect(member, &entry)? == Some(true)
            }
            None => false,
        },
    };
    Ok(is_lost.then(|| defect(DefectSymptom::LostEntry, Some(applied))))
}

/// Whether the database lacks the effect of a grant, a revocation or a compaction. `None` for any other entry.
fn lacks_effect(member: &Member, entry: &Entry) -> Result<Option<bool>, Error> {
    let request = entry.request().unwrap_or_default();
    Ok(if let Some(grant) = request.lease_grant {
        Some(!member.leases()?.contains(&grant.id))
    } else if let Some(revoke) = request.lease_revoke {
        Some(member.leases()?.contains(&revoke.id))
    } else if let Some(compaction) = request.compaction {
        Some((member.meta.compacted() + 1..=member.revision()?).contains(&compaction.revision))
    } else {
        None
    })
}

/// Whether an entry from the consistent index on changes accounts or alarms, which a replay does not compare.
fn may_hide_index_defect(wal: &Wal, applied: u64) -> Result<bool, Error> {
    for entry in wal.entries(applied..=wal.last()) {
        if let Some(request) = entry?.request()
            && (replay::changes_auth(&request) || replay::changes_alarms(&request))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
