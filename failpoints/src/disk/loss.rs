//! Simulates a power loss: decides which unsynced data survives.

use std::collections::HashMap;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::content::{Action, Fate, Record};
use super::files::named;
use super::report::{FileLoss, MOST_NAMED, PowerLoss};
use super::tree::{Ino, ROOT};
use super::volume::{Space, Volume};
use crate::draw::Draw;

/// Which un-synced writes survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Survival {
    /// None.
    SyncedOnly,
    /// All up to a drawn moment, and of the write at that moment some 512-byte sectors.
    Torn,
    /// Some of them in any order: whole, or with every other seed some 512-byte sectors of them.
    /// Changes of names survive up to a drawn one, or each by itself where names are
    /// [`Strict`](super::Metadata::Strict).
    Subset,
}

/// What a disk writes at least.
const SECTOR: u64 = 512;

/// Some sectors of a record. Only writes tear.
fn tear(record: &Record, draw: &mut Draw) -> Fate {
    let Action::Write { at, data } = &record.action else {
        return Fate::Lost;
    };
    let range = *at..*at + data.len() as u64;
    let parts: Vec<_> = sectors(range.clone()).filter(|_| draw.coin()).collect();
    let left: u64 = parts.iter().map(|part| part.end - part.start).sum();
    match left {
        0 => Fate::Lost,
        left if left == range.end - range.start => Fate::Survived,
        _ => Fate::Torn(parts),
    }
}

/// A range in pieces that end with a sector.
fn sectors(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let mut at = range.start;
    std::iter::from_fn(move || {
        let start = at;
        at = range.end.min((start / SECTOR + 1) * SECTOR);
        (start < range.end).then_some(start..at)
    })
}

/// What survives, before single writes are looked at.
struct Verdict {
    survival: Survival,
    /// Whether writes of a subset are torn as well.
    tears: bool,
    /// The moment up to which everything survives.
    cut: u64,
    /// Files the journal has written already, up to this moment.
    flushed: HashMap<Ino, u64>,
    draw: Draw,
}

impl Verdict {
    fn fate(&mut self, ino: Ino, record: &Record) -> Fate {
        // Drawn in any case, so that one draw does not move the others.
        let fate = match self.survival {
            Survival::SyncedOnly => Fate::Lost,
            Survival::Torn if record.seq < self.cut => Fate::Survived,
            Survival::Torn if record.seq == self.cut => tear(record, &mut self.draw),
            Survival::Torn => Fate::Lost,
            Survival::Subset => match (self.draw.coin(), self.tears) {
                (false, _) => Fate::Lost,
                (true, false) => Fate::Survived,
                (true, true) => tear(record, &mut self.draw),
            },
        };
        match self.flushed.get(&ino) {
            Some(seq) if record.seq <= *seq => Fate::Survived,
            _ => fate,
        }
    }
}

impl Volume {
    /// Takes what is not durable, but for what survives; that is durable then.
    /// Nothing else may be under way.
    pub(super) fn lose(&self, survival: Survival, seed: u64) -> io::Result<PowerLoss> {
        let mut report = PowerLoss {
            unsynced: self.unsynced(),
            ..PowerLoss::default()
        };
        let mut space = self.space();
        let space = &mut *space;
        let mut draw = Draw::new(seed);
        let cut = match survival {
            Survival::Torn => space.moment(&mut draw),
            _ => 0,
        };
        let spared: Vec<bool> = match survival {
            Survival::SyncedOnly => vec![false; space.journal.len()],
            Survival::Torn => space.journal.iter().map(|it| it.seq < cut).collect(),
            Survival::Subset => space.journal.subset(&mut draw),
        };
        let total = space.journal.len() as u64;
        let kept = space.journal.take(&spared);
        report.changes_kept = kept.len() as u64;
        report.changes_lost = total - report.changes_kept;
        let mut verdict = Verdict {
            survival,
            tears: seed.is_multiple_of(2),
            cut,
            flushed: HashMap::new(),
            draw,
        };
        for change in kept {
            if let Some(ino) = change.flush {
                verdict.flushed.insert(ino, change.seq);
            }
            for edit in &change.edits {
                space.durable.apply(edit);
            }
            if report.survived.len() < MOST_NAMED {
                report.survived.push(change.what);
            }
        }
        space.durable.prune();
        self.lose_contents(space, &mut verdict, &mut report)?;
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
        space: &Space,
        verdict: &mut Verdict,
        report: &mut PowerLoss,
    ) -> io::Result<()> {
        for inode in space.dirty() {
            let mut data = inode.data();
            let Some(file) = data.file.clone() else {
                continue;
            };
            let before = data.content.held();
            let loss = data
                .content
                .lose(&file, |record| verdict.fate(inode.ino, record))?;
            self.released(before, 0);
            data.blocks = super::holes::allocated(&file)?;
            let [lost, kept, torn] = loss.counts;
            report.writes_lost += lost;
            report.writes_kept += kept;
            report.writes_torn += torn;
            if report.files.len() < MOST_NAMED {
                let path = |path: std::path::PathBuf| path.display().to_string();
                report.files.push(FileLoss {
                    path: match space.current.path(inode.ino) {
                        Some(found) => path(found),
                        None => format!("(unlinked, inode {})", inode.ino),
                    },
                    found: space.durable.path(inode.ino).map(path),
                    size: data.content.size(),
                    lost: named(&loss.lost),
                    survived: named(&loss.survived),
                });
            }
            data.close_idle();
        }
        Ok(())
    }
}

impl Space {
    /// A moment among those at which something un-synced happened, or after
    /// the last.
    fn moment(&self, draw: &mut Draw) -> u64 {
        let mut moments: Vec<u64> = self.journal.iter().map(|change| change.seq).collect();
        for inode in self.inodes.values() {
            moments.extend(inode.data().content.records().map(|record| record.seq));
        }
        moments.sort_unstable();
        let index = draw.below(moments.len() as u64 + 1) as usize;
        moments.get(index).copied().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_end_at_multiples() {
        let cut: Vec<_> = sectors(500..1100).collect();
        assert_eq!(cut, [500..512, 512..1024, 1024..1100]);
        assert_eq!(sectors(5..5).count(), 0);
    }

    #[test]
    fn tearing_is_a_matter_of_the_seed() {
        let record = Record {
            seq: 1,
            action: Action::Write {
                at: 100,
                data: vec![0; 20_000],
            },
        };
        let again = || tear(&record, &mut Draw::new(7));
        assert_eq!(again(), again());
        assert!(matches!(again(), Fate::Torn(_)));
    }
}
