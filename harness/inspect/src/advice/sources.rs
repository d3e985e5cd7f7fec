//! Lists the data that a repair can start from: each input's database, continued with every WAL entry that follows it.

use std::cmp::Reverse;

use checker::history::words::count;
use datadir::{Error, ExclusiveData, Inventory, Recovered, Wal};
use reports::inspection::{FindingKind, Wrong};

use crate::member::InspectedMember;
use crate::replay::{changes_auth, overwritten_keys};
use crate::salvage::Inputs;

/// The data that one input recovers.
pub(super) struct Source<'m> {
    pub(super) member: &'m InspectedMember,
    /// The other member whose WAL has the last entries.
    pub(super) continued_with: Option<&'m InspectedMember>,
    pub(super) recovered: Recovered,
    inventory: Inventory,
}

impl<'m> Source<'m> {
    /// With `may_rebuild`, a replay of the whole WAL replaces a database that contradicts it, as in a salvage.
    pub(super) fn read(
        member: &'m InspectedMember,
        members: &'m [InspectedMember],
        may_rebuild: bool,
    ) -> Result<Self, Error> {
        let inputs = Inputs::new(member, members);
        let (recovered, inventory) = inputs.preview(may_rebuild)?;
        Ok(Self {
            member,
            continued_with: inputs.continued_with(&recovered),
            recovered,
            inventory,
        })
    }

    pub(super) fn revision(&self) -> i64 {
        self.recovered.report.revision
    }

    /// Whether a WAL shows that the data is wrong.
    pub(super) fn is_refuted(&self) -> bool {
        self.member.has(FindingKind::DataDiffers)
            && !self.recovered.is_rebuilt
            && !self.member.may_outlive_its_wal()
    }

    /// Whether a difference from another source may be damage, rather than a write.
    pub(super) fn is_doubtful(&self) -> bool {
        self.is_refuted() || self.recovered.is_damaged || self.recovered.assumes_restore
    }

    /// Whether Raft indexes mean the same in both sources.
    pub(super) fn shares_log_with(&self, other: &Self) -> bool {
        let owner = |source: &Self| source.continued_with.unwrap_or(source.member);
        // A WAL with the next entry would have continued a database of its own log.
        let was_rejected = |source: &Self, other: &Self| {
            let index = source.recovered.applied_index;
            let has_next = |wal: &Wal| wal.covers(index, index.saturating_add(1));
            owner(source).wal.is_none() && owner(other).wal.as_ref().is_some_and(has_next)
        };
        owner(self).shares_log_with(owner(other))
            && !was_rejected(self, other)
            && !was_rejected(other, self)
    }

    pub(super) fn is_ahead_of(&self, other: &Self) -> bool {
        self.shares_log_with(other) && self.recovered.applied_index > other.recovered.applied_index
    }

    /// Whether this source may have writes that `other` has never applied.
    pub(super) fn may_have_more_than(&self, other: &Self) -> bool {
        let has_reapplied = matches!(
            self.member.report.wrong,
            Some(Wrong::Twice { .. } | Wrong::Again { .. })
        );
        !self.shares_log_with(other)
            || self.is_ahead_of(other)
            || self.revision() > other.revision()
                && (!has_reapplied || self.member.wal.as_ref().is_some_and(Wal::is_forced))
    }

    /// What this source has, and `other` lacks.
    pub(super) fn exclusive_data(&self, other: &Self) -> ExclusiveData {
        if std::ptr::eq(self, other) {
            return ExclusiveData::default();
        }
        self.inventory
            .exclusive_data(&other.inventory, self.shares_log_with(other))
    }

    /// What this backup has and `restored` lacks, apart from what the entries since the restore have changed. Entries
    /// that cannot be read excuse nothing.
    pub(super) fn unrestored_data(&self, restored: &Self) -> ExclusiveData {
        let exclusive = self.exclusive_data(restored);
        let files = (&self.member.store, &restored.member.store);
        let ((Some(backup), Some(database)), Some(wal), false) =
            (files, &restored.member.wal, exclusive.is_empty())
        else {
            return exclusive;
        };
        let last = restored.recovered.applied_index;
        let overwritten = overwritten_keys(backup, database, wal, last).unwrap_or_default();
        let shares_log = self.shares_log_with(restored);
        let mut lost =
            (self.inventory).exclusive_data_except(&restored.inventory, shares_log, &overwritten);
        let entries = wal.entries(wal.first()..=last).flatten();
        let mut requests = entries.filter_map(|entry| entry.request());
        // Leases expire, so only their keys count.
        lost.has_other_changes &= !self.inventory.has_same_accounts(&restored.inventory)
            && !requests.any(|request| changes_auth(&request));
        lost
    }

    /// Whether this source differs from `chosen` by more than lag, so that its member needs the chosen data.
    pub(super) fn has_diverged_from(&self, chosen: &Self) -> bool {
        let is_comparable =
            chosen.member.is_data_dir() && !chosen.is_doubtful() && !chosen.is_ahead_of(self);
        self.member.conflicts.contains(&chosen.member.position)
            || is_comparable
                && self.member.is_data_dir()
                && !self.member.is_faulty()
                && chosen.exclusive_data(self).keys > 0
    }

    pub(super) fn describe(&self) -> String {
        let wal = self
            .continued_with
            .map(|other| format!(" with the WAL of {}", other.name()));
        let state = if self.is_refuted() {
            ", wrong by the WAL"
        } else if self.recovered.is_damaged {
            ", damaged"
        } else if self.recovered.is_rebuilt {
            ", rebuilt from its WAL"
        } else {
            ""
        };
        let keys = count(self.recovered.report.keys, "key");
        format!(
            "{}{} (revision {}, {keys}{state})",
            self.member.name(),
            wal.unwrap_or_default(),
            self.revision()
        )
    }
}

/// Reads the sources among `inputs`. A backup that a newer one contains is left out, so that a directory of backups
/// needs the memory of one. Fails if an input that may have data cannot be read.
pub(super) fn list<'m>(
    inputs: &[&'m InspectedMember],
    members: &'m [InspectedMember],
) -> Result<Vec<Source<'m>>, Error> {
    let mut inputs = inputs.to_vec();
    inputs.retain(|input| input.layout.is_some());
    inputs.sort_by_key(|input| {
        let age = (!input.is_data_dir()).then_some(Reverse(input.report.revision));
        (age, input.name())
    });
    let mut sources: Vec<Source> = Vec::new();
    for input in inputs {
        let source = match Source::read(input, members, input.is_faulty()) {
            Err(Error::NotEtcd { .. }) => continue,
            source => source?,
        };
        let is_superseded = sources.iter().any(|newer| {
            !newer.member.is_data_dir()
                && !newer.is_doubtful()
                && input.conflicts.is_empty()
                && source.exclusive_data(newer).is_empty()
        });
        if !is_superseded {
            sources.push(source);
        }
    }
    Ok(sources)
}
