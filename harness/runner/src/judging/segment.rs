//! Loads one segment of a run for checking. A short run is a single segment.
//!
//! A large preload is written in transactions of up to 128 keys, before the watchers start. A read records each range
//! of intact keys as one digest, and up to 20 corrupt values. A finding counts such a range as one key, and may shorten
//! preloaded values. The keys inside digests are counted separately, as `digested key-value`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::dialect::Numbering;
use anyhow::{Context as _, ensure};
use checker::history::{Folder, ObservationRecord, Reader, Record, StreamRecord as _};
use checker::measure::{Measurements, SegmentSummary, Totals};
use checker::run::{Recorded, Run, WalEntry};
use checker::segments::{Carryover, conclude, ends_run};
use checker::verdict::Judgement;
use scenarios::plan::Plan;
use tracing::debug;

use super::{Evidence, conformance, judge_segment, plan_in, search, wal};
use crate::judging::measurements::limit_settings;
use crate::judging::sealed::{START_COMPRESSED, SegmentStart, kept};
use crate::system::usage::usage;

pub(super) struct Segment {
    pub plan: Plan,
    pub recorded: Recorded,
    /// The histories that a restore from a backup or a forced start has discarded.
    pub abandoned: Vec<Recorded>,
    pub start: Option<SegmentStart>,
    /// The stored evidence from the WALs.
    pub wal: Option<Vec<WalEntry>>,
    /// `None` for an archive.
    pub dir: Option<PathBuf>,
    /// How revisions were renumbered, up to the end of this segment.
    numbering: Numbering,
    /// The minor version of the records' format.
    minor: Option<u32>,
    /// The time limit of the search.
    pub timeout: Duration,
}

/// Which verdicts of a long run's sealed segments to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealed {
    /// The verdicts from the time of the run.
    Stored,
    /// New verdicts, for all segments that still have their records.
    Rechecked,
}

pub(crate) struct CheckedSegment {
    /// The judgement of the run up to the end of this segment.
    pub judgement: Judgement,
    pub summary: SegmentSummary,
    /// `None` if this segment ends the run.
    pub next: Option<SegmentStart>,
    wal: Vec<WalEntry>,
}

pub(crate) fn judge_sealed(
    dir: &Path,
    start: Option<SegmentStart>,
) -> anyhow::Result<CheckedSegment> {
    let checked = Segment::read(dir, Folder::Dir(dir), start, search::TIMEOUT)?.check()?;
    wal::store(dir, &checked.wal)?;
    Ok(checked)
}

impl Segment {
    /// Loads the segment that decides a run's verdict: the first that fails, or else the last.
    pub(super) fn decisive(
        dir: &Path,
        folder: Folder<'_>,
        sealed: Sealed,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let mut chain = match folder {
            Folder::Dir(dir) => kept(dir),
            Folder::Files(_) => Vec::new(),
        };
        let mut stored = SegmentStart::read(folder)?;
        // A run that was killed while it sealed a segment still has that segment's start at its top.
        let newest = chain.last().map_or(0, |(number, _)| *number);
        stored.take_if(|start| start.checker.sealed < newest);
        if sealed == Sealed::Stored {
            let unchecked = usize::from(stored.is_none());
            chain.drain(..chain.len().saturating_sub(unchecked));
        }
        let mut derived: Option<SegmentStart> = None;
        for (number, dir) in chain {
            debug!(number, "checking a sealed segment");
            let (folder, name) = (Folder::Dir(&dir), || dir.display().to_string());
            // Users may have deleted segments.
            let start = match derived.filter(|start| start.checker.sealed + 1 == number) {
                None => SegmentStart::read(folder).with_context(name)?,
                start => start,
            };
            let segment = Self::read(&dir, folder, start, timeout)
                .map_err(|error| usage(format!("{}: {error:#}", name())))?;
            derived = segment.check().with_context(name)?.next;
            if derived.is_none() {
                return Ok(segment);
            }
        }
        let starts = stored.into_iter().chain(derived);
        let start = starts.max_by_key(|start| start.checker.sealed);
        Self::read(dir, folder, start, timeout)
    }

    fn read(
        dir: &Path,
        folder: Folder<'_>,
        mut start: Option<SegmentStart>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let (plan, mut recorded) = (plan_in(dir, folder)?, Recorded::read_in(folder)?);

        let sealed = start.as_ref().map_or(0, |start| start.checker.sealed);
        if let Some(ObservationRecord::Continued { sealed: needed }) = recorded
            .observations
            .list
            .iter()
            .find(|record| matches!(record, ObservationRecord::Continued { .. }))
        {
            ensure!(
                *needed == sealed,
                usage(format!(
                    "{} holds segment {} of a long run, but not the {START_COMPRESSED} that belongs to it; check the whole run directory as it was written",
                    dir.display(),
                    needed.saturating_add(1)
                ))
            );
        }
        if let Some(start) = &mut start {
            recorded.expand_large_data(Some(&mut start.checker));
        }
        let mut numbering = Numbering::default();
        if let Some(start) = &mut start {
            start.measured.prepend_to(&mut recorded);
            numbering = std::mem::take(&mut start.numbering);
        }
        // The histories may use the same revision for different writes, so each is renumbered by itself.
        let mut abandoned = recorded.split_discarded();
        for abandoned in &mut abandoned {
            crate::dialect::normalise(&plan, abandoned);
        }
        let earlier = start.as_ref().map(|start| &start.checker);
        crate::dialect::normalise_segment(&plan, &mut recorded, earlier, &mut numbering);
        Ok(Self {
            plan,
            abandoned,
            recorded,
            start,
            wal: wal::read_stored(folder)?,
            dir: match folder {
                Folder::Dir(dir) => Some(dir.to_owned()),
                Folder::Files(_) => None,
            },
            numbering,
            minor: format_minor(folder),
            timeout,
        })
    }

    pub(super) fn pair(&self) -> Run<'_> {
        self.pair_records(&self.recorded)
    }

    pub(super) fn pair_records<'a>(&'a self, recorded: &'a Recorded) -> Run<'a> {
        let mut run = Run::of(recorded, conformance::about(&self.plan, recorded));
        if let Some(start) = &self.start {
            run.continue_from(&start.checker);
        }
        run.wal = self.wal.clone().unwrap_or_default();
        run.conformance = conformance::of(&self.plan);
        let since = if self.plan.is_hunt() || run.has_external_clients() {
            9
        } else {
            8
        };
        run.conformance.records_watch_protocol = self.minor >= Some(since);
        run.conformance.format_minor = self.minor;
        run
    }

    pub(super) fn earlier_totals(&self) -> Totals {
        self.start
            .as_ref()
            .map(|start| start.measured.clone())
            .unwrap_or_default()
    }

    /// Measures the run up to the end of this segment.
    pub(super) fn measure(&self, run: &Run<'_>) -> Measurements {
        checker::measure::measure(run, &self.earlier_totals())
    }

    fn check(&self) -> anyhow::Result<CheckedSegment> {
        self.recorded.judgeable()?;
        let mut run = self.pair();
        let own = judge_segment(self, &mut run, Evidence::new());
        let checker = Carryover::after(&run, &own).filter(|_| !ends_run(&own));
        Ok(CheckedSegment {
            summary: reports::summarize_segment(&self.plan, &run, &own),
            next: checker.map(|checker| SegmentStart {
                checker,
                numbering: self.numbering.clone(),
                measured: self
                    .earlier_totals()
                    .after(&run, &limit_settings(&self.plan)),
            }),
            wal: run.wal.clone(),
            judgement: conclude(&run, own),
        })
    }
}

fn format_minor(folder: Folder<'_>) -> Option<u32> {
    let reader = Reader::<_, Record>::new(folder.open(Record::NAME).ok()?).ok()?;
    Some(reader.header().minor)
}
