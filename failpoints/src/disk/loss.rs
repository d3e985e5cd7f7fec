//! Simulates a power loss: decides which unsynced data survives.

use std::collections::HashMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::content::{Action, Record, WriteOutcome};
use super::files::report_ranges;
use super::journal::Change;
use super::report::{FileLoss, MAX_LISTED, PowerLoss};
use super::tree::{Ino, ROOT};
use super::volume::{Namespace, Volume};
use crate::rng::SplitMix64;

/// Selects the unsynced writes that survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Survival {
    /// No unsynced write survives.
    SyncedOnly,
    /// All writes before a random point survive, as do some 512-byte sectors of the write at that point.
    Torn,
    /// A random subset of the writes survives: whole writes for odd seeds, some of their 512-byte sectors for even
    /// seeds. Directory operations survive up to a random point, or individually with
    /// [`Strict`](super::Metadata::Strict) metadata.
    Subset,
}

/// The unit that a disk writes atomically, in bytes.
const SECTOR: u64 = 512;

/// Keeps a random subset of a write's sectors. Other kinds of change are lost entirely.
fn tear(record: &Record, rng: &mut SplitMix64) -> WriteOutcome {
    let Action::Write { at, data } = &record.action else {
        return WriteOutcome::Lost;
    };
    let range = *at..*at + data.len() as u64;
    let parts: Vec<_> = sectors(range.clone()).filter(|_| rng.coin()).collect();
    let left: u64 = parts.iter().map(|part| part.end - part.start).sum();
    match left {
        0 => WriteOutcome::Lost,
        left if left == range.end - range.start => WriteOutcome::Survived,
        _ => WriteOutcome::Torn(parts),
    }
}

/// Splits a range at sector boundaries.
pub(super) fn sectors(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let mut at = range.start;
    std::iter::from_fn(move || {
        let start = at;
        at = range.end.min((start / SECTOR + 1) * SECTOR);
        (start < range.end).then_some(start..at)
    })
}

/// The parameters of one power loss, which decide the outcome for each write.
pub(super) struct LossPlan {
    survival: Survival,
    /// Whether the writes that survive the power loss may be torn, so that only some of their sectors survive.
    tears: bool,
    /// All unsynced changes before this sequence number survive the power loss.
    cutoff: u64,
    /// Files whose data was written to disk because of a rename, each with the sequence number up to which its writes
    /// survive.
    flushed: HashMap<Ino, u64>,
    rng: SplitMix64,
}

impl LossPlan {
    /// `kept` are the directory operations that survive.
    pub(super) fn new<'a>(
        survival: Survival,
        (seed, rng): (u64, SplitMix64),
        cutoff: u64,
        kept: impl Iterator<Item = &'a Change>,
    ) -> Self {
        let flushed = kept
            .filter_map(|change| Some((change.flush?, change.seq)))
            .collect();
        Self {
            survival,
            tears: seed.is_multiple_of(2),
            cutoff,
            flushed,
            rng,
        }
    }

    pub(super) fn outcome(&mut self, ino: Ino, record: &Record) -> WriteOutcome {
        // Sample even for flushed records, so that flushing does not shift the later random values.
        let outcome = match self.survival {
            Survival::SyncedOnly => WriteOutcome::Lost,
            Survival::Torn if record.seq < self.cutoff => WriteOutcome::Survived,
            Survival::Torn if record.seq == self.cutoff => tear(record, &mut self.rng),
            Survival::Torn => WriteOutcome::Lost,
            Survival::Subset => match (self.rng.coin(), self.tears) {
                (false, _) => WriteOutcome::Lost,
                (true, false) => WriteOutcome::Survived,
                (true, true) => tear(record, &mut self.rng),
            },
        };
        match self.flushed.get(&ino) {
            Some(seq) if record.seq <= *seq => WriteOutcome::Survived,
            _ => outcome,
        }
    }
}

impl Volume {
    /// Discards the unsynced data that does not survive, and makes the rest durable.
    /// No other operation may be in progress.
    pub(super) fn lose(&self, survival: Survival, seed: u64) -> io::Result<PowerLoss> {
        let mut report = PowerLoss {
            unsynced: self.unsynced(),
            ..PowerLoss::default()
        };
        let mut space = self.space();
        let space = &mut *space;
        let mut rng = SplitMix64::new(seed);
        let cutoff = match survival {
            Survival::Torn => space.pick_cutoff(&mut rng),
            _ => 0,
        };
        let spared: Vec<bool> = match survival {
            Survival::SyncedOnly => vec![false; space.journal.len()],
            Survival::Torn => space.journal.iter().map(|it| it.seq < cutoff).collect(),
            Survival::Subset => space.journal.subset(&mut rng),
        };
        let total = space.journal.len() as u64;
        let kept = space.journal.take(&spared);
        report.changes_kept = kept.len() as u64;
        report.changes_lost = total - report.changes_kept;
        let mut plan = LossPlan::new(survival, (seed, rng), cutoff, kept.iter());
        for change in kept {
            for edit in &change.edits {
                space.durable.apply(edit);
            }
            if report.survived.len() < MAX_LISTED {
                report.survived.push(change.what);
            }
        }
        space.durable.prune();
        self.lose_contents(space, &mut plan, &mut report)?;
        self.backing
            .rebuild(&space.current, &space.durable, |ino| {
                let kind = space.inodes.get(&ino)?.kind;
                Some((kind, space.modes.get(&ino).copied().unwrap_or(0o755)))
            })?;
        space.current = space.durable.clone();
        let all = space.journal.len();
        let _lost = space.journal.take(&vec![true; all]);
        let inodes: Vec<Ino> = space.inodes.keys().copied().collect();
        for ino in inodes {
            if ino != ROOT && space.current.links(ino) == 0 {
                if let Some(inode) = space.inodes.get(&ino) {
                    let mut data = inode.data();
                    data.gone = true;
                    data.file = None;
                }
                space.drop_unused(ino);
            }
        }
        Ok(report)
    }

    fn lose_contents(
        &self,
        space: &Namespace,
        plan: &mut LossPlan,
        report: &mut PowerLoss,
    ) -> io::Result<()> {
        for inode in space.dirty() {
            let mut data = inode.data();
            let Some(file) = data.file.clone() else {
                continue;
            };
            let before = data.content.held();
            let loss = data.content.lose(&file, self.options.metadata, |record| {
                plan.outcome(inode.ino, record)
            })?;
            self.update_held_bytes(before, 0);
            data.blocks = super::holes::allocated(&file)?;
            let [lost, kept, torn] = loss.counts;
            report.writes_lost += lost;
            report.writes_kept += kept;
            report.writes_torn += torn;
            if report.files.len() < MAX_LISTED {
                let path = |path: std::path::PathBuf| path.display().to_string();
                report.files.push(FileLoss {
                    path: match space.current.path(inode.ino) {
                        Some(found) => path(found),
                        None => format!("(unlinked, inode {})", inode.ino),
                    },
                    found: space.durable.path(inode.ino).map(path),
                    size: data.content.size(),
                    lost: report_ranges(&loss.lost),
                    survived: report_ranges(&loss.survived),
                });
            }
            data.close_idle();
        }
        Ok(())
    }
}

impl Namespace {
    /// Picks the point before which all unsynced changes survive a power loss: the sequence number of a random change,
    /// or `u64::MAX` if all survive.
    fn pick_cutoff(&self, rng: &mut SplitMix64) -> u64 {
        let mut seqs: Vec<u64> = self.journal.iter().map(|change| change.seq).collect();
        for inode in self.inodes.values() {
            seqs.extend(inode.data().content.records().map(|record| record.seq));
        }
        seqs.sort_unstable();
        let index = rng.below(seqs.len() as u64 + 1) as usize;
        seqs.get(index).copied().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_split_at_sector_boundaries() {
        let cutoff: Vec<_> = sectors(500..1100).collect();
        assert_eq!(cutoff, [500..512, 512..1024, 1024..1100]);
        assert_eq!(sectors(5..5).count(), 0);
    }

    #[test]
    fn torn_writes_are_deterministic_for_a_seed() {
        let record = Record {
            seq: 1,
            action: Action::Write {
                at: 100,
                data: vec![0; 20_000],
            },
        };
        let again = || tear(&record, &mut SplitMix64::new(7));
        assert_eq!(again(), again());
        assert!(matches!(again(), WriteOutcome::Torn(_)));
    }
}
